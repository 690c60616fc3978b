"""Clocks that are wrong: `clock`.

A simulated node's wall clock jumps, while its monotonic clock runs fast or slow. That of a real node jumps,
or drifts away, or jumps there and back all the time (a strobe): one of these each time. Its offset is read
once a second, from outside, and called `check-offsets` as in Jepsen.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict
from random import Random
from typing import Any

from splitbrain.harness import generator as gen
from splitbrain.harness.faults.timeline import CHECK_OFFSETS
from splitbrain.harness.generator import Operation, nanoseconds
from splitbrain.harness.test import Environment, Mark, Package
from splitbrain.harness.worlds import RIGHT, InjectionError, Skew
from splitbrain.nemesis import targets
from splitbrain.nemesis.schedule import Timing, faults

RATES = (0.85, 1.15)
"""How fast clocks run: within what a leader's lease allows for (half a heartbeat timeout)."""

OFFSETS = (0.1, 3.0, 3600.0, -0.1, -3.0, -3600.0)
"""Seconds that wall clocks are off."""

DRIFTS = (0.5, 0.05, -0.05, -0.5)
"""Seconds that they go off further in each second."""

PERIODS = (0.001, 0.03, 1.0)
"""Seconds between two jumps of a strobe."""

KINDS = {"jump": "clock offset", "drift": "clock drift", "strobe": "clock strobe"}
"""What may be wrong with a real node's clock, and what its world must be able to do for it."""

_TARGETS = ("one", "majority", "all")


class Clock:
    """The nemesis: `start-clock` sets clocks off on a target's nodes, `stop-clock` sets all right.

    A target may be followed by one of `KINDS`. `check-offsets` reads the clocks that have been off.
    Belongs to one run: it remembers which these are.
    """

    fs = frozenset({"start-clock", "stop-clock", CHECK_OFFSETS})

    def __init__(self) -> None:
        self._touched: set[str] = set()

    async def invoke(self, environment: Environment, operation: Operation) -> Any:
        cluster = environment.cluster
        if operation.f == CHECK_OFFSETS:
            return {"offsets": await self._offsets(environment)}
        if operation.f == "stop-clock":
            for node in cluster.nodes:
                await cluster.set_clock(node, RIGHT)
            return {}
        note: dict[str, Any] = {}
        if isinstance(operation.value, Mapping):
            skews = {node: Skew(**clock) for node, clock in operation.value["clocks"].items()}
        else:
            target, kind = (operation.value, None) if isinstance(operation.value, str) else operation.value
            nodes, note = await targets.processes(environment, target)
            skews = {node: _drawn(environment.random, kind, cluster.capabilities) for node in nodes}
        self._touched.update(skews)
        for node, skew in skews.items():
            await cluster.set_clock(node, skew)
        return {"clocks": {node: _told(skew) for node, skew in skews.items()}, **note}

    async def _offsets(self, environment: Environment) -> dict[str, float]:
        """By how many seconds each is off; without those that do not run, or are paused."""
        found = {}
        for node in environment.cluster.nodes:
            if node in self._touched:
                with suppress(InjectionError):  # its machine is gone, and the run tells that
                    offset = await environment.cluster.read_clock(node)
                    if offset is not None:
                        found[node] = round(offset, 6)
        return found


def _drawn(random: Random, kind: str | None, able: frozenset[str]) -> Skew:
    match kind:
        case "jump":
            return Skew(random.choice(OFFSETS))
        case "drift":
            return Skew(drift=random.choice(DRIFTS))
        case "strobe":
            return Skew(strobe=random.choice(OFFSETS), period=random.choice(PERIODS))
    offset, rate = random.choice(OFFSETS), round(random.uniform(*RATES), 3)
    return Skew(offset if "clock offset" in able else 0.0, rate=rate if "clock rate" in able else 1.0)


def _told(skew: Skew) -> dict[str, float]:
    """What the history says of it: offset and rate, and whatever else is wrong."""
    return {name: value for name, value in asdict(skew).items() if value or name in ("offset", "rate")}


def clock(nodes: int, timing: Timing, random: Random, able: frozenset[str]) -> Package:
    """Clocks that are wrong, over the time limit; all are right at the end of each."""
    kinds = [kind for kind, capability in KINDS.items() if capability in able]
    specifications: Sequence[Any] = [[target, kind] for kind in kinds for target in _TARGETS]
    if "clock rate" in able and not KINDS.keys() & set(timing.targets):
        specifications = _TARGETS
    readings = [
        Operation(CHECK_OFFSETS, time=nanoseconds(second)) for second in range(1, int(timing.time_limit))
    ]
    schedule = faults("clock", specifications or _TARGETS, timing, random)
    return Package(
        name="clock",
        capabilities=frozenset() if kinds or "clock rate" in able else frozenset({"clock offset"}),
        nemesis=Clock(),
        generator=gen.any_of(schedule, readings) if "clock reading" in able else schedule,
        final_generator=Operation("stop-clock"),
        marks=(Mark("clock", frozenset({"start-clock"}), frozenset({"stop-clock"}), "#386cb0"),),
    )
