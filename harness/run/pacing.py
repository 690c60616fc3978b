"""Gives the clients' operations their rate and their bursts."""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol, runtime_checkable

from splitbrain.harness import generator as gen
from splitbrain.harness.generator import Generator
from splitbrain.harness.generator.timing import stagger_bursts
from splitbrain.harness.run.throttle import Throttle
from splitbrain.harness.test import Test

_PEAK_NS = 6_000_000_000
"""How long the peak rate lasts: an election, and the service after it. A longer wait is for a system that is
late, and full processors would excuse that."""

_CROWD_CLIENTS, _CROWD_RATE = 100, 1000
"""From so many clients and operations a second on, they start in bursts."""

CLIENTS_STREAM = "clients"
"""The name of the workload's random stream."""


@runtime_checkable
class SendsBursts(Protocol):
    """A workload whose operations start several at a time, so that they contend at any rate."""

    def get_burst_size(self, test: Test) -> int: ...


def pace_clients(
    test: Test,
    source: gen.Source,
    get_change_ns: Callable[[], int] = lambda: 0,
    throttle: Throttle | None = None,
) -> Generator:
    """Return the workload's operations at the test's rate, and at its peak rate after the last change."""
    peak_speed = max(1.0, (test.peak_rate or 0) / test.rate)

    def get_speed(time_ns: int) -> float:
        speed = peak_speed if time_ns < get_change_ns() + _PEAK_NS else 1.0
        return speed if throttle is None else speed * throttle.speed

    is_steady = peak_speed == 1 and throttle is None
    paced = stagger_bursts(1 / test.rate, get_burst_size(test), source, None if is_steady else get_speed)
    return gen.with_own_random_stream(CLIENTS_STREAM, paced)


def get_burst_size(test: Test) -> int:
    """Return how many of the workload's operations start at a time."""
    if isinstance(test.workload, SendsBursts):
        return test.workload.get_burst_size(test)
    # A busy event loop cannot time single operations at a high rate, and would send a fraction of them.
    return test.concurrency // 4 if has_crowd(test) else 1


def has_crowd(test: Test) -> bool:
    """Return whether the clients are so many and so fast that they may saturate the event loop."""
    return test.concurrency >= _CROWD_CLIENTS and test.rate >= _CROWD_RATE
