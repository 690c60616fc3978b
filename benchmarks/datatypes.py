"""Measure the time to check linearizability of queues, stacks, sets and mutexes.

    python -m benchmarks.datatypes [--operations 10000 100000 1000000] [--types queue stack ...] [--search]

Prints one row per history, with the seconds for the whole check including its evidence (the best of three,
without reading the history or loading compiled code). `--search` adds the time of the general search on the
same history, up to a minute. That search handles the models with no known near-linear algorithm.

Each history has N clients. Think time and latency are both exponential with a mean of 1 ms, so N/2 operations
are open at once. The linearization point is uniform in the operation's interval. An operation crashes with
probability p: its client waits 5 ms and continues as a new process. Of crashed operations, 50% are never
applied, 40% in time, and 10% late.

- Queues and stacks: half of the operations insert a unique element. A bad history swaps the results of two
  removals near the middle.
- Sets: equal shares of add, remove and contains on n/10 elements. Each update reports whether it changed the
  set. A bad history negates the result of one contains.
- Mutexes: acquire a free lock, or release a held one. A bad history turns every tenth release of its second
  half into an acquire.
"""

from __future__ import annotations

import argparse
import time
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import product
from typing import Any

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.linearizability.linearizable import Linearizable
from splitbrain.checkers.linearizability.models import Mutex, Queue, Set, Stack
from splitbrain.harness.history import History, Op, OpType
from splitbrain.harness.support.kernels import dispatch

SEARCH_SECONDS = 60.0


class SearchedQueue(Queue):
    """A subclass of the queue model. As a custom model, it is checked by the general search."""


class SearchedStack(Stack):
    """A subclass of the stack model, checked by the general search."""


class SearchedSet(Set):
    """A subclass of the set model, checked by the general search."""


class SearchedMutex(Mutex):
    """A subclass of the mutex model, checked by the general search."""


@dataclass(slots=True)
class Run:
    """Operations in the order of their linearization points."""

    begin: list[float]
    end: list[float]
    crashed: list[bool]
    applied: list[bool]
    chance: list[float]
    """A uniform random number for each operation."""
    f: list[str]
    argument: list[Any]
    result: list[Any]


def generate(
    type_: str, operations: int, *, clients: int, crash_rate: float, bad: bool, seed: int
) -> History:
    """Generate a history of about `operations` operations, as the module's docstring describes."""
    random = np.random.default_rng(seed)
    shape = (clients, operations // clients)
    latency = random.exponential(1e6, shape)
    crashed = random.random(shape) < crash_rate
    pause = np.where(crashed, 5e6, latency) + random.exponential(1e6, shape)
    begin = np.cumsum(pause, axis=1) - pause + random.exponential(1e6, (clients, 1))
    process = np.arange(clients)[:, None] + clients * (np.cumsum(crashed, axis=1) - crashed)
    fate = random.random(shape)
    point = np.where(crashed & (fate < 0.1), begin + 50 * latency, begin + latency * random.random(shape))
    end = begin + np.where(crashed, 5e6, latency)
    order = np.argsort(point, axis=None)

    def ordered(column: NDArray[Any]) -> list[Any]:
        return column.ravel()[order].tolist()  # type: ignore[no-any-return]

    none = [None] * len(order)
    run = Run(
        ordered(begin), ordered(end), ordered(crashed), ordered(~crashed | (fate < 0.5)),
        random.random(len(order)).tolist(), [""] * len(order), [*none], [*none],
    )  # fmt: skip
    TYPES[type_](run)
    if bad:
        SPOILED[type_](run)
    return _history(run, ordered(process))


def _history(run: Run, process: list[int]) -> History:
    count = len(process)
    times = np.array(run.begin + run.end)
    order = np.argsort(times, kind="stable")
    ops: list[Op] = []
    for index, (event, at) in enumerate(zip(order.tolist(), times[order].tolist(), strict=True)):
        op, ended = event % count, event >= count
        kind: OpType = "invoke" if not ended else "info" if run.crashed[op] else "ok"
        value = run.argument[op] if kind == "invoke" else run.result[op] if kind == "ok" else None
        ops.append(Op(index, int(at), kind, process[op], run.f[op], None, value))
    return History(ops)


# --- The objects ---------------------------------------------------------------------------------------


def _container(run: Run, put: str, take: str, taken: Callable[[deque[int]], int]) -> None:
    inside: deque[int] = deque()
    for i, chance in enumerate(run.chance):
        run.f[i] = put if chance < 0.5 else take
        if chance < 0.5:
            run.argument[i] = run.result[i] = i
            if run.applied[i]:
                inside.append(i)
        elif run.applied[i] and inside:
            run.result[i] = taken(inside)


def _set(run: Run) -> None:
    inside: set[int] = set()
    elements = max(len(run.f) // 10, 1)
    for i, chance in enumerate(run.chance):
        element, f = int(chance * 3 * elements) % elements, ("add", "remove", "contains")[int(chance * 3)]
        run.f[i], run.argument[i] = f, element
        run.result[i] = (element in inside) == (f != "add")
        if run.applied[i] and f != "contains" and run.result[i]:
            inside ^= {element}


def _mutex(run: Run) -> None:
    held = False
    for i in range(len(run.f)):
        run.f[i] = "release" if held else "acquire"
        held ^= run.applied[i]


TYPES: dict[str, Callable[[Run], None]] = {
    "queue": lambda run: _container(run, "enqueue", "dequeue", deque.popleft),
    "stack": lambda run: _container(run, "push", "pop", deque.pop),
    "set": _set,
    "mutex": _mutex,
}


def _exchange(run: Run, stack: bool) -> None:
    """Swap the results of two removals, so that the history is definitely not linearizable."""
    takes = [i for i, f in enumerate(run.f) if f in ("dequeue", "pop") and not run.crashed[i]]
    takes = [i for i in takes if run.result[i] is not None and not run.crashed[run.result[i]]]
    for at in range(len(takes) // 2, len(takes)):
        for other in takes[at + 1 : at + 500]:
            one = takes[at]
            # A queue removes the older element first, and a stack removes it second.
            older, newer = (other, one) if stack else (one, other)
            older_put, newer_put = run.result[older], run.result[newer]
            if (
                run.end[older_put] < run.begin[newer_put]
                and run.end[newer_put] < run.begin[one]
                and run.end[one] < run.begin[other]
            ):
                run.result[one], run.result[other] = run.result[other], run.result[one]
                return
    raise ValueError("no two takes that are certainly one after the other")


def _turn_contains(run: Run) -> None:
    """Negate the result of one contains that overlaps no other operation on its element."""
    by_element: dict[int, list[int]] = {}
    for i, element in enumerate(run.argument):
        by_element.setdefault(element, []).append(i)
    for i in range(len(run.f) // 2, len(run.f)):
        others = [one for one in by_element[run.argument[i]] if one != i]
        apart = all(run.end[one] < run.begin[i] or run.begin[one] > run.end[i] for one in others)
        if (
            run.f[i] == "contains"
            and not run.crashed[i]
            and apart
            and not any(run.crashed[one] for one in others)
        ):
            run.result[i] = not run.result[i]
            return
    raise ValueError("no contains without others at the same time")


def _acquire_again(run: Run) -> None:
    releases = [i for i in range(len(run.f) // 2, len(run.f)) if run.f[i] == "release"]
    for i in releases[::10]:
        run.f[i] = "acquire"


SPOILED: dict[str, Callable[[Run], None]] = {
    "queue": lambda run: _exchange(run, stack=False),
    "stack": lambda run: _exchange(run, stack=True),
    "set": _turn_contains,
    "mutex": _acquire_again,
}


# --- The table -----------------------------------------------------------------------------------------


def seconds(model: str, history: History, bad: bool, times: int = 3) -> str:
    """Return the best time of `times` checks as text, or "unknown" if the checker gave up."""
    taken: list[float] = []
    for _ in range(times):
        began = time.perf_counter()
        verdict = Linearizable(model, time_limit=SEARCH_SECONDS).check(history)
        taken.append(time.perf_counter() - began)
        if verdict.valid == "unknown":
            return "unknown"
        assert verdict.valid == ("invalid" if bad else "valid"), verdict.summary
    return f"{min(taken):.3f}"


def main(arguments: Sequence[str] | None = None) -> None:
    dispatch.disable_interpreter()
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0] if __doc__ else None)
    parser.add_argument("--operations", type=int, nargs="+", default=[10_000, 100_000, 1_000_000])
    parser.add_argument("--types", nargs="+", choices=TYPES, default=list(TYPES))
    parser.add_argument("--search", action="store_true")
    parser.add_argument("--seed", type=int, default=7)
    options = parser.parse_args(arguments)
    print("type   clients  crash  kind  operations  check s  search s")
    for type_, clients, crash_rate, bad in product(options.types, (10, 100), (0.0, 0.01), (False, True)):
        setting = {"clients": clients, "crash_rate": crash_rate, "bad": bad, "seed": options.seed}
        Linearizable(type_).check(generate(type_, 2_000, **setting))  # loads the kernels
        for operations in options.operations:
            history = generate(type_, operations, **setting)
            checked, searched = seconds(type_, history, bad), "-"
            if options.search:
                own = f"benchmarks.datatypes:Searched{type_.title()}"
                searched = seconds(own, history, bad, times=1)
            print(
                f"{type_:<6} {clients:>7} {crash_rate:>6.1%} {'bad' if bad else 'good':>5} "
                f"{len(history.operations):>11} {checked:>8} {searched:>9}",
                flush=True,
            )


if __name__ == "__main__":
    main()
