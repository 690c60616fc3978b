"""Delays final reads until replicas that may lag have caught up."""

from __future__ import annotations

import math
from typing import Any

import msgspec

from splitbrain.checkers.convergence import Deadline, Goals, Key, find_last_change_ns, has_converged
from splitbrain.harness import generator as gen
from splitbrain.harness.generator import PENDING, Context, Generator, Operation, Source, Step
from splitbrain.harness.history import History, Op
from splitbrain.harness.run_view import RunView
from splitbrain.harness.systems import declared
from splitbrain.harness.test import Test

_ROUND_SECONDS = 1.0
_ROUNDS_MIN = 8


def is_eventual(test: RunView) -> bool:
    return test.promise is not None and test.promise.is_eventual


def get_convergence_deadline(test: RunView) -> Deadline:
    """Return how long replicas may lag after the last write: the promise's `staleness`, or the recovery."""
    if test.promise is not None and test.promise.staleness is not None:
        return Deadline(test.promise.staleness, declared.describe_origin("staleness", is_given=True))
    return Deadline(*test.declared.find_longest_recovery())


def compute_final_wait_seconds(test: Test) -> float:
    """Return how long the final reads may have to wait for replicas that lag."""
    return 0.0 if test.requires_fresh_reads else get_convergence_deadline(test).seconds


class PendingKeys:
    """The keys on which the nodes' last reads differ, or lack acknowledged writes."""

    def __init__(self, test: Test, history: History, goals: Goals) -> None:
        seconds = get_convergence_deadline(test).seconds
        self.due_ns = find_last_change_ns(history) + math.ceil(seconds * 1e9)
        self.pause_seconds = min(_ROUND_SECONDS, seconds / _ROUNDS_MIN)
        self._goals = goals
        self._values: dict[Key, dict[str | None, Any]] = {key: {} for key in goals}

    def record(self, completion: Op) -> None:
        if completion.type == "ok" and completion.key in self._values:
            self._values[completion.key][completion.node] = completion.value

    def list_pending_reads(self) -> list[Operation]:
        return [
            Operation("read", key=key)
            for key, values in self._values.items()
            if not has_converged([*values.values()], self._goals[key])
        ]


def read_after_staleness_bound(test: Test, reads: Source) -> Source:
    """Return a generator that runs `reads` on each thread, after a pause that lets stale replicas catch up.

    The pause lasts `test.promise.staleness` seconds, the most by which a read may lag behind the writes. If
    the system promises no such bound, there is no pause.
    """
    behind = 0.0 if test.promise is None else test.promise.staleness or 0.0
    return gen.each_thread(gen.concat(gen.sleep(behind), reads) if behind else reads)


def read_until_nodes_agree(test: Test, read: Operation) -> Source:
    """Return a generator that performs `read` on each thread, and repeats that while the results differ.

    It gives up after the system's time to recover. This is for reads that may lag without a bound.
    """
    reads = gen.until_ok(gen.repeat(read))
    again = gen.synchronize(gen.each_thread(gen.concat(gen.sleep(_ROUND_SECONDS), reads)))
    rounds = math.ceil(declared.find_longest_recovery(test.system, test.options)[0] / _ROUND_SECONDS)
    return _RoundsUntilAgreement(gen.to_generator(read_after_staleness_bound(test, reads)), again, rounds)


class _RoundsUntilAgreement(msgspec.Struct, frozen=True):
    current: Generator
    again: Generator
    rounds_left: int
    results: tuple[Any, ...] = ()
    """The distinct results of the current round."""

    def op(self, context: Context) -> Step:
        step = self.current.op(context)
        if isinstance(step, tuple):
            return step[0], msgspec.structs.replace(self, current=step[1])
        if step is not None or context.free != context.threads:
            return PENDING
        if len(self.results) < 2 or not self.rounds_left:
            return None
        return _RoundsUntilAgreement(self.again, self.again, self.rounds_left - 1).op(context)

    def update(self, context: Context, event: Op) -> Generator:
        is_new = event.type == "ok" and event.value not in self.results
        results = (*self.results, event.value) if is_new else self.results
        return msgspec.structs.replace(self, current=self.current.update(context, event), results=results)
