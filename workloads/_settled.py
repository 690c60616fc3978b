"""Delays final reads until replicas that may lag have caught up."""

from __future__ import annotations

import math
from typing import Any

import msgspec

from splitbrain.harness import generator as gen
from splitbrain.harness.generator import PENDING, Context, Generator, Operation, Source, Step
from splitbrain.harness.history import Op
from splitbrain.harness.test import Test

_ROUND_SECONDS = 1.0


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
    rounds = math.ceil(test.system.get_max_recovery_seconds(test.options) / _ROUND_SECONDS)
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


# The name in earlier releases.
once_settled = read_after_staleness_bound
