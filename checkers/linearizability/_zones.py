"""Checks linearizability of registers with unique written values in linear time, using zones.

Source: P. Gibbons, E. Korach, "Testing Shared Memories", SIAM J. Computing 26(4), 1997, section 4 (reads and
writes, with a known read mapping). The extension to compare-and-set and the crash reduction are proved here.

Theory
------
Assume that every value is written at most once, so that each read identifies its write. A write and its reads
form a *cluster*. In any linearization, a cluster's operations are adjacent, with the write first. A
successful cas reads one cluster's value and writes the next one's, so these two clusters are adjacent too.
Clusters linked by cas form a *block*: a plain write or the initial value, its reads, a cas, its reads, and so
on. Without cas, every block is a single cluster.

*Inside a block* the order is fixed, except that reads of one value may be permuted. It agrees with real time
iff no operation finishes before one of an earlier step starts.

*Between blocks*, let f be the earliest finish and s the latest start in a block. A must precede B iff some
operation of A finishes before some operation of B starts, that is, iff f(A) < s(B). Two blocks conflict if
each must precede the other. If no two conflict, there is no longer cycle either. To see this, let A have the
least f on a shortest cycle, with P before A and Q before P. Then f(A) <= f(Q) < s(P), so A must precede P,
and they conflict. So the history is linearizable iff every block is consistent inside and no two conflict.

A block's *zone* is the interval between f and s. It is forward if f < s, and backward otherwise. Two blocks
conflict iff their zones are both forward and overlap, or a backward zone lies inside a forward one (Gibbons &
Korach). The initial value's block begins with a write that finishes before all events.

*Crashed operations* (exact for unique values). A crashed write or cas whose value is never observed is
dropped, because omitting it changes no observation. If its value is observed, it took effect before the first
observer finished, so it is treated as finishing there. A crashed cas that is kept is itself an observer, so
the rule applies along chains of them.

The widest violation on a key is reported: the one with the most events between the operation that completed
and the operation that later ignored it.

Complexity: O(n) time and memory for n operations on any number of keys. All zone boundaries are events, so
one sweep over the events replaces a sort.
"""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers._common.allocation import allocate, allocate_indices
from splitbrain.checkers._common.hashing import hash_to_slot
from splitbrain.checkers._common.register_columns import RegisterOperations
from splitbrain.checkers._common.register_kinds import CAS, FAILED_CAS, READ, WRITE
from splitbrain.checkers._common.scalars import view
from splitbrain.harness.support.kernels.dispatch import njit

NO_VIOLATION, PHANTOM, TWO_SUCCESSORS, CYCLE, ORDER, CONFLICT = range(6)
"""The result for a key, with the operations that show it (see `check_zones`):

- PHANTOM: [observer] of a value that was never written;
- TWO_SUCCESSORS: [cas, cas] that both replaced the same value;
- CYCLE: [cas] on a circular chain of compare-and-sets;
- ORDER: [finished, started], where the first finished before the second started but must follow it;
- CONFLICT: [f(A), s(A), f(B), s(B)] of two blocks that must each precede the other.
"""


Bytes = NDArray[np.int8]
Shorts = NDArray[np.int32]
Ints = NDArray[np.int64]


@njit(cache=True, nogil=True)
def intern_values(key: NDArray[np.int32], value: NDArray[np.int64]) -> NDArray[np.int64]:
    """Return a dense id for each (key, value) pair, numbered in order of first appearance."""
    capacity = 16
    while capacity < 2 * len(key):
        capacity *= 2
    slots = np.full(capacity, -1, np.int64)  # id
    first = np.empty(len(key), np.int64)  # position of an id's first pair
    ids = np.empty(len(key), np.int64)
    count = 0
    for i in range(len(key)):
        slot = hash_to_slot(value[i], key[i], capacity - 1)
        while slots[slot] >= 0:
            other = first[slots[slot]]
            if value[other] == value[i] and key[other] == key[i]:
                break
            slot = (slot + 1) & (capacity - 1)
        if slots[slot] < 0:
            slots[slot] = count
            first[count] = i
            count += 1
        ids[i] = slots[slot]
    return ids


def drop_uncheckable_operations(
    kind: Bytes, key: Shorts, observed: Ints, written: Ints, key_count: int, value_count: int
) -> tuple[NDArray[np.bool_], Bytes, Ints, Ints]:
    """Remove what `check_zones` cannot handle: failed compare-and-sets, and values written more than once.

    The arguments are the fields of `RegisterOperations`, and are not modified. Return a mask of the affected
    keys, which need a further check, and new `kind`, `observed` and `written` columns. In those, each removed
    value is replaced by -1.
    """
    part = np.zeros(key_count, np.bool_)
    is_repeated, is_failed = (
        _find_repeated_values(observed, written, key_count, value_count),
        kind == FAILED_CAS,
    )
    if not (is_repeated.any() or is_failed.any()):
        return part, kind, observed, written
    saw_repeated, wrote_repeated = is_repeated[observed] & ~is_failed, is_repeated[written]
    part[key[is_failed | saw_repeated | wrote_repeated]] = True
    kind = np.where(wrote_repeated, np.int8(READ), np.where(saw_repeated, np.int8(WRITE), kind))
    return part, kind, np.where(is_failed | saw_repeated, -1, observed), np.where(wrote_repeated, -1, written)


@njit(cache=True, nogil=True)
def _find_repeated_values(
    observed: Ints, written: Ints, key_count: int, value_count: int
) -> NDArray[np.bool_]:
    """Return a mask of the values that are written more than once. An extra entry, for -1, is False."""
    is_written, is_repeated = np.zeros(value_count + 1, np.bool_), np.zeros(value_count + 1, np.bool_)
    for i in range(len(written)):
        value = written[i]
        # The initial values count as written, and a cas from a value to itself as a second write.
        is_repeated[value] = is_written[value] | (value < key_count) | (value == observed[i])
        is_written[value] = True
    is_repeated[-1] = False
    return is_repeated


def check_zones(columns: RegisterOperations) -> tuple[Bytes, Shorts, Ints]:
    """Check in linear time that each register is linearizable. No value may be written twice.

    Return three arrays:

    - for each key, a result code such as NO_VIOLATION or CONFLICT;
    - for each key, up to four operations that prove the violation, padded with -1. In a CONFLICT, a first
      entry of -1 stands for the initial value;
    - for each operation, its effective finish. A crashed write finishes when its value is first observed, or
      at `horizon` if it never is.
    """
    found: tuple[Bytes, Shorts, Ints] = _check_zones_compiled(
        columns.kind, columns.key, columns.observed, columns.written, columns.start, columns.finish,
        columns.keys, columns.values, columns.horizon,
    )  # fmt: skip
    return found


def extract_contradicting_pair(result_code: int, proof_operations: Sequence[int]) -> tuple[int, int]:
    """Return the two operations (earlier, later) that contradict each other in a linearizability violation.

    `earlier` completed, and `later` then ignored its effect. `earlier` is -1 if `later` would be illegal at
    any time, like a read of a value that was never written. `result_code` and `proof_operations` are what
    `check_zones` returned for the key.
    """
    if result_code == CONFLICT:
        return proof_operations[2], proof_operations[1]
    return (
        (proof_operations[0], proof_operations[1])
        if result_code in (TWO_SUCCESSORS, ORDER)
        else (-1, proof_operations[0])
    )


@njit(cache=True, nogil=True)
def _check_zones_compiled(
    kind: Bytes,
    key: Shorts,
    observed: Ints,
    written: Ints,
    start: Ints,
    finish: Ints,
    key_count: int,
    value_count: int,
    horizon: int,
) -> tuple[Bytes, Shorts, Ints]:
    """Check that each register is linearizable. This is the compiled body of `check_zones`.

    The arguments are the fields of `RegisterOperations`. Return each key's result code, the operations that
    prove each key's violation, and each operation's effective finish.
    """
    kind, key, observed, written = view(kind), view(key), view(observed), view(written)
    start, finish = view(start), view(finish)
    found = view(np.zeros(key_count, np.int8))
    shown = np.full((key_count, 4), -1, np.int32)
    count = len(kind)

    # Reads and writes alternate unpredictably, so this loop avoids branches: value -1 has an extra entry.
    writer = view(allocate_indices(value_count + 1))
    deadline = allocate(value_count + 1, np.int32)  # the first finish of an observer
    deadline[:] = horizon
    deadline = view(deadline)
    ends, observers, observer_count = view(allocate(count, np.int64)), view(allocate(count, np.int32)), 0
    for i in range(count):
        value, end = observed[i], finish[i]
        writer[written[i]], ends[i], observers[observer_count] = i, end, i
        deadline[value] = min(deadline[value], end)
        observer_count += int(value >= 0)

    # The crash reduction: ends[i] is where operation i finishes, horizon if it is dropped.
    for i in range(count):
        j = i
        while j >= 0 and finish[j] == horizon and written[j] >= 0 and deadline[written[j]] < ends[j]:
            ends[j] = deadline[written[j]]
            if kind[j] != CAS or deadline[observed[j]] <= ends[j]:
                break
            deadline[observed[j]] = ends[j]
            j = writer[observed[j]]

    # Clusters: the earliest finish and latest start of each value's reads, and the cas that replaced it.
    early = view(allocate_indices(value_count))
    late = view(allocate_indices(value_count))
    # Their times are copied, because looking them up by operation would miss the processor's cache.
    early_finish, late_start = allocate(value_count, np.int32), view(allocate_indices(value_count))
    early_finish[:] = horizon
    early_finish = view(early_finish)
    successor = view(allocate_indices(value_count))
    for i in observers[:observer_count]:
        k, value = key[i], observed[i]
        if found[k] != NO_VIOLATION or ends[i] == horizon:
            continue
        if value >= key_count and writer[value] < 0:
            found[k] = PHANTOM
            shown[k, 0] = i
        elif kind[i] == CAS:
            if successor[value] >= 0:
                found[k] = TWO_SUCCESSORS
                shown[k, 0], shown[k, 1] = successor[value], i
            successor[value] = i
        else:
            first, last = early[value], late[value]
            early[value] = i if ends[i] < early_finish[value] else first
            late[value] = i if start[i] > late_start[value] else last
            early_finish[value] = min(early_finish[value], ends[i])
            late_start[value] = max(late_start[value], start[i])

    # Blocks: from each root along the successors. zone_at[event] is the block whose zone begins there.
    in_block = view(np.zeros(value_count, np.bool_))
    first_finish = view(allocate_indices(value_count))  # by root: the operation with f, and the one with s
    last_start = view(allocate_indices(value_count))
    zone_at = view(allocate_indices(horizon))
    reach = view(allocate_indices(key_count))  # the end of the key's last forward zone, and its block
    reaching = view(allocate_indices(key_count))
    widest = view(np.zeros(key_count, np.int32))
    for root in range(value_count):
        writes = writer[root]
        if root >= key_count and (writes < 0 or kind[writes] == CAS or ends[writes] == horizon):
            continue
        k = root if root < key_count else key[writes]
        if found[k] != NO_VIOLATION and found[k] != ORDER:
            continue
        low, low_at = (-1, -1) if root < key_count else (ends[writes], writes)
        high, high_at = (-1, -1) if root < key_count else (start[writes], writes)
        value, sound = root, True
        while True:
            in_block[value] = True
            first, last = early[value], late[value]
            if early_finish[value] < high:
                sound = False
                if high - early_finish[value] > widest[k]:
                    found[k], widest[k] = ORDER, high - early_finish[value]
                    shown[k, 0], shown[k, 1] = first, high_at
            if early_finish[value] < low:
                low, low_at = early_finish[value], first
            if late_start[value] > high:
                high, high_at = late_start[value], last
            cas = successor[value]
            if cas < 0:
                break
            if ends[cas] < high:
                sound = False
                if high - ends[cas] > widest[k]:
                    found[k], widest[k] = ORDER, high - ends[cas]
                    shown[k, 0], shown[k, 1] = cas, high_at
            if ends[cas] < low:
                low, low_at = ends[cas], cas
            if start[cas] > high:
                high, high_at = start[cas], cas
            value = written[cas]
            if in_block[value]:
                break
        first_finish[root], last_start[root] = low_at, high_at
        early_finish[root], late_start[root] = low, high  # from here on, those of the whole block
        if not sound:
            continue
        if low >= 0:
            zone_at[min(low, high)] = root
        elif high >= 0:
            reach[k], reaching[k] = high, root
    for i in range(count):
        if (
            kind[i] == CAS
            and found[key[i]] == NO_VIOLATION
            and written[i] >= 0
            and ends[i] < horizon
            and not in_block[written[i]]
        ):
            found[key[i]] = CYCLE
            shown[key[i], 0] = i

    # The sweep. The zones are first moved to the front, again without a branch.
    zone_count = 0
    for root in zone_at:
        zone_at[zone_count] = root
        zone_count += int(root >= 0)
    for root in zone_at[:zone_count]:
        k = root if root < key_count else key[writer[root]]
        if found[k] != NO_VIOLATION and found[k] != ORDER and found[k] != CONFLICT:
            continue
        low, high = early_finish[root], late_start[root]
        if reach[k] - low > widest[k]:
            other = reaching[k]
            found[k], widest[k] = CONFLICT, reach[k] - low
            shown[k, 0], shown[k, 1] = first_finish[other], last_start[other]
            shown[k, 2], shown[k, 3] = first_finish[root], last_start[root]
        is_further = int(high > max(low, reach[k]))
        reach[k] += is_further * (high - reach[k])
        reaching[k] += is_further * (root - reaching[k])
    return np.asarray(found), shown, np.asarray(ends)
