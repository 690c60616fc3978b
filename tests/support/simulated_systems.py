"""Runs a generator against common systems in virtual time, as `jepsen.generator.test` does."""

import itertools
from collections.abc import Iterable

from msgspec.structs import replace

from splitbrain.harness.generator import Source
from splitbrain.harness.generator.simulate import simulate
from splitbrain.harness.history import NEMESIS, Op, OpType


def _make_completion(invocation: Op, latency: int, outcome: OpType) -> Op:
    kind: OpType = "info" if invocation.process == NEMESIS else outcome
    return replace(invocation, index=0, time=invocation.time + latency, type=kind)


def simulate_instant_successes(
    source: Source, *, concurrency: int = 3, seed: int = 45100, limit: int = 1_000_000
) -> list[Op]:
    """Simulate the source against a system in which every operation succeeds instantly."""
    return simulate_successes(source, latency=0, concurrency=concurrency, seed=seed, limit=limit)


def simulate_successes(
    source: Source,
    *,
    latency: int = 10,
    concurrency: int = 3,
    seed: int = 45100,
    limit: int = 1_000_000,
) -> list[Op]:
    """Simulate the source against a system in which every operation succeeds after `latency` nanoseconds."""
    return simulate(
        source,
        lambda invocation: _make_completion(invocation, latency, "ok"),
        concurrency=concurrency,
        seed=seed,
        limit=limit,
    )


def simulate_mixed_outcomes(
    source: Source,
    *,
    latency: int = 10,
    concurrency: int = 3,
    seed: int = 45100,
    limit: int = 1_000_000,
) -> list[Op]:
    """Simulate the source with each thread's outcomes cycling through `fail`, `info` and `ok`.

    Every operation takes `latency` nanoseconds.
    """
    outcomes: dict[int | str, itertools.cycle[OpType]] = {}

    def complete_with_next_outcome(invocation: Op) -> Op:
        process = invocation.process
        thread = process if isinstance(process, str) else process % concurrency
        cycle = outcomes.setdefault(thread, itertools.cycle(("fail", "info", "ok")))
        return _make_completion(invocation, latency, next(cycle))

    return simulate(source, complete_with_next_outcome, concurrency=concurrency, seed=seed, limit=limit)


def filter_invocations(events: Iterable[Op]) -> list[Op]:
    """Return the events that begin an operation, including the nemesis's."""
    begun: list[Op] = []
    nemesis_busy = False
    for event in events:
        if event.process == NEMESIS:
            nemesis_busy = not nemesis_busy
            if nemesis_busy:
                begun.append(event)
        elif event.type == "invoke":
            begun.append(event)
    return begun
