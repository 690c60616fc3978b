"""Searches for a serial execution of register transactions that agrees with real time.

Such an execution satisfies every consistency model, so no dependency has to be inferred. A failed search
proves nothing.

Theory
------
A transaction may run once three groups have run: the transactions that completed before it began, the writers
of the values that it reads, and the other readers of the values that it overwrites. So the future depends
only on the set of transactions that have run, and the depth-first search remembers the sets that failed.

A transaction whose writes are never read blocks no other, so it runs as soon as it may, and no alternative is
tried. Among the others, the one that completed first is tried first.

Complexity: exponential in the number of concurrent transactions, but limited to a linear number of steps.
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers._common.hashing import hash_to_slot
from splitbrain.harness.support.kernels.dispatch import njit

UNLIMITED = 2**62 - 1
STEPS_PER_TRANSACTION = 200
"""The steps that the search earns whenever it gets further than before. A step examines one transaction."""
SAVED_STEPS_MAX = 500_000
"""The most steps that the search spends without getting further."""
_FAILED_SETS = 1 << 16

Ints = NDArray[np.int64]


class Accesses(NamedTuple):
    """The precondition and the effect of each micro-operation.

    A key's *pending reads* are the reads of its current value that have not run yet.
    """

    begin: Ints
    """Transaction t has the micro-operations `begin[t]:begin[t + 1]`."""
    key: Ints
    writer: Ints
    """The transaction that must have run before, or -1."""
    pending_max: Ints
    """The most pending reads that the key may have before the transaction."""
    pending_change: Ints


class Schedule(NamedTuple):
    """When each transaction may run."""

    invoke: Ints
    complete: Ints
    """UNLIMITED if the outcome is unknown."""
    rank: Ints
    """Distinct numbers, of which the lowest is tried first. UNLIMITED if no write is read."""
    following: Ints
    """A linked list of the transactions that have yet to run, by invocation. It begins and ends at -1."""


@njit(cache=True, nogil=True)
def search_serial_order(accesses: Accesses, schedule: Schedule, pending: Ints) -> tuple[bool, Ints]:
    """Return whether all transactions of `schedule` could run, and the position of each, from 1 up.

    `pending` has the number of reads of each key's initial state. It and `schedule.following` are modified.
    """
    begin, key, writer, pending_max, pending_change = accesses
    invoke, complete, rank, following = schedule
    position = np.zeros(len(following), np.int64)
    position[-1] = 1  # for accesses without a writer
    path, unlinked_from = np.zeros(len(following), np.int64), np.zeros(len(following), np.int64)
    failed = np.zeros(_FAILED_SETS, np.int64)  # a collision of hashes can only make the search fail
    set_hash, depth, depth_max, tried_rank = 1, 0, 0, -1
    steps = min(STEPS_PER_TRANSACTION * len(invoke), SAVED_STEPS_MAX)
    while following[-1] >= 0 and steps > 0:
        chosen, before, t, deadline = -1, -1, following[-1], UNLIMITED
        is_open = tried_rank < UNLIMITED and failed[set_hash % _FAILED_SETS] != set_hash
        while is_open and t >= 0 and invoke[t] < deadline:
            steps -= 1
            if rank[t] > tried_rank and (chosen < 0 or rank[t] < rank[chosen] or rank[t] == UNLIMITED):
                for i in range(begin[t], begin[t + 1]):
                    if position[writer[i]] == 0 or pending[key[i]] > pending_max[i]:
                        break
                else:
                    chosen, unlinked_from[depth] = t, before
                    is_open = rank[t] < UNLIMITED
            before, t, deadline = t, following[t], min(deadline, complete[t])
        if chosen >= 0:
            path[depth], following[unlinked_from[depth]] = chosen, following[chosen]
            position[chosen], tried_rank, direction = depth + 1, -1, 1
        elif depth > 0:
            failed[set_hash % _FAILED_SETS] = set_hash
            chosen = following[unlinked_from[depth - 1]] = path[depth - 1]
            position[chosen], tried_rank, direction = 0, rank[chosen], -1
        else:
            break
        for i in range(begin[chosen], begin[chosen + 1]):
            pending[key[i]] += direction * pending_change[i]
        set_hash ^= hash_to_slot(chosen + 1, chosen, UNLIMITED)
        depth += direction
        if depth > depth_max:
            depth_max, steps = depth, min(steps + STEPS_PER_TRANSACTION, SAVED_STEPS_MAX)
    return bool(following[-1] < 0), position
