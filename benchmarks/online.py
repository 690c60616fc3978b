"""Measure the time per event and the retained state of the online checkers.

    python benchmarks/online.py [--operations 200000] [--seed 7]

Prints one row per register history from `_histories`: the clients, keys and crash rate, the mean microseconds
per event (the best of three), and the number of values retained at the end. A second table has growing sets
that are read once in 15 operations, where the size of the responses dominates.
"""

from __future__ import annotations

import argparse
import gc
import random
import time
from collections.abc import Callable, Sequence

from _histories import Kind, generate, history

from splitbrain.checkers.linearizability.online import OnlineChecker, OnlineRegisterChecker
from splitbrain.checkers.online_set import OnlineSetChecker
from splitbrain.harness.history import Op


def adds_and_reads(adds: int, clients: int, seed: int) -> list[Op]:
    """Generate a set history with randomly interleaved clients. Each read returns all acknowledged
    elements."""
    chance = random.Random(seed)
    ops: list[Op] = []
    busy: dict[int, tuple[str, int | None]] = {}
    there: list[int] = []
    added = 0
    while added < adds or busy:
        process = chance.randrange(clients)
        begun = busy.pop(process, None)
        if begun is not None:
            f, element = begun
            if element is not None:
                there.append(element)
            ops.append(Op(len(ops), len(ops), "ok", process, f, None, element if f == "add" else list(there)))
        elif added < adds:
            f, element = ("read", None) if added % 15 == 14 else ("add", added)
            added += 1
            busy[process] = f, element
            ops.append(Op(len(ops), len(ops), "invoke", process, f, None, element))
    return ops


def measured(make: Callable[[], OnlineChecker], ops: Sequence[Op]) -> float:
    """Return the checker's mean time per event in microseconds, as the best of three runs."""
    seconds = []
    for _ in range(3):
        event = make().check_event
        gc.collect()
        began = time.perf_counter()
        for op in ops:
            assert event(op) is None
        seconds.append(time.perf_counter() - began)
    return min(seconds) / len(ops) * 1e6


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0] if __doc__ else None)
    parser.add_argument("--operations", type=int, default=200_000)
    parser.add_argument("--seed", type=int, default=7)
    options = parser.parse_args()

    print(f"{'clients':>8} {'keys':>5} {'crash':>6} {'events':>8} {'us/event':>9} {'kept':>6}")
    for clients in (10, 100):
        for keys in (1, 1000):
            for crash_rate in (0.0, 0.05):
                kind = Kind(options.operations, clients, keys, crash_rate, seed=options.seed)
                ops = list(history(generate(kind)).ops)
                cost = measured(OnlineRegisterChecker, ops)
                follower = OnlineRegisterChecker()
                for op in ops:
                    follower.check_event(op)
                print(
                    f"{clients:>8} {keys:>5} {crash_rate:>6.1%} {len(ops):>8} {cost:>9.2f} "
                    f"{follower.stored_version_count:>6}",
                    flush=True,
                )
    print(f"\n{'adds':>8} {'events':>8} {'us/event':>9}")
    for adds in (1000, 10_000):
        ops = adds_and_reads(adds, 10, options.seed)
        print(f"{adds:>8} {len(ops):>8} {measured(lambda: OnlineSetChecker(linearizable=True), ops):>9.2f}")


if __name__ == "__main__":
    main()
