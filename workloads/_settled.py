"""Delays final reads until replicas that may lag have caught up."""

from __future__ import annotations

from splitbrain.harness import generator as gen
from splitbrain.harness.generator import Source
from splitbrain.harness.test import Test


def read_after_staleness_bound(test: Test, reads: Source) -> Source:
    """Return a generator that runs `reads` on each thread, after a pause that lets stale replicas catch up.

    The pause lasts `test.promise.staleness` seconds, the most by which a read may lag behind the writes. If
    the system promises no such bound, there is no pause.
    """
    behind = 0.0 if test.promise is None else test.promise.staleness or 0.0
    return gen.each_thread(gen.concat(gen.sleep(behind), reads) if behind else reads)


# The name in earlier releases.
once_settled = read_after_staleness_bound
