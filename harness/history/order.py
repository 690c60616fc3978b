"""Orders the events of a file whose lines are not sorted by time.

Concatenated client logs, and logs written when operations end, are ordered only by their timestamps. The
timestamps can be trusted if they never go back within a process.

A coarse clock gives many events the same timestamp. If several processes each complete one operation and
invoke another at one timestamp, no total order expresses exactly what is known, namely that each process ran
sequentially. `order_by_time` then picks an arbitrary order, or the opposite one with `other`.
`order_treating_ties_as_concurrent` assumes less than is known: that all these operations overlap. A violation
in the loose order is a violation in every order (`checkers.coarse_clocks`).
"""

from __future__ import annotations

import numpy as np
from numpy.typing import NDArray

from splitbrain.harness.history.cells import Integers, narrow, sort_positions
from splitbrain.harness.history.op import FAIL, INVOKE, OK

Order = NDArray[np.int64]
"""A permutation of events: their positions, earliest first."""


def order_by_time(
    time: NDArray[np.int64],
    process: Integers,
    type_: NDArray[np.int8],
    *,
    reverse_process_ties: bool = False,
) -> Order:
    """Return the event indices sorted by time, with invocations first among equal timestamps.

    Remaining ties are broken by process number: ascending, or descending if `reverse_process_ties` is true.
    Return an empty array if the timestamps of some process decrease.
    """
    own = sort_positions(process)
    processes, times = process[own], time[own]
    same = processes[1:] == processes[:-1]
    if (same & (times[1:] < times[:-1])).any():
        return np.empty(0, np.int64)
    del own, processes, times
    order, ties = sort_and_find_ties(time)
    own = order[ties][sort_positions(process[order[ties]])]
    time, process = time[own], process[own].astype(np.int64)
    # Events of one process with equal timestamps keep their order. Otherwise operations overlap as much as
    # possible: an invocation that is its process's first event at that time sorts first, and a completion
    # that is its last sorts last. The remaining events are grouped by process, which orders the fewest pairs
    # of operations.
    first = np.ones(len(own), np.bool_)
    first[1:] = (process[1:] != process[:-1]) | (time[1:] > time[:-1])
    last = np.roll(first, -1)
    begins = type_[own] == INVOKE
    rank = np.where(first & begins, 0, np.where(last & ~begins, 2, 1))
    turn = np.where(rank == 1, -process if reverse_process_ties else process, 0)
    order[ties] = own[np.lexsort((narrow(turn), narrow(rank), time))]
    return order


def find_previous_events(process: Integers) -> Integers:
    """Return the position of the previous event of each event's process, or -1 for its first."""
    process = narrow(process)
    order = sort_positions(process)
    previous = np.empty(len(order), np.min_scalar_type(~len(order)))
    previous[order[1:]] = order[:-1]
    grouped = process[order]
    previous[order[:1]] = previous[order[1:][grouped[1:] != grouped[:-1]]] = -1
    return previous


def sort_and_find_ties(time: Integers) -> tuple[Order, NDArray[np.int64]]:
    """Return the positions that sort the times stably, and the places in that order of repeated times."""
    order = np.argsort(time, kind="stable")
    times = time[order]
    is_repeated = times[1:] == times[:-1]
    return order, np.flatnonzero(np.append(is_repeated, False) | np.append(False, is_repeated))


def order_treating_ties_as_concurrent(
    time: NDArray[np.int64], process: NDArray[np.int64], type_: NDArray[np.int8]
) -> Order:
    """Return the event indices, reordered so that operations with equal timestamps count as concurrent.

    Wherever equal timestamps hide the true order, all invocations are moved before all completions. This can
    make operations of one process overlap. Return an empty array if no timestamp is ambiguous.

    The events must already be sorted by `order_by_time`.
    """
    clients = np.flatnonzero(process >= 0)
    if not len(clients):
        return np.empty(0, np.int64)
    who = process[clients]
    starts = np.flatnonzero(np.diff(time[clients], prepend=-1))  # the first event of each timestamp
    moment = np.repeat(np.arange(len(starts)), np.diff(starts, append=len(clients)))
    places = np.arange(len(clients))
    begins = type_[clients] == INVOKE
    ends = (type_[clients] == OK) | (type_[clients] == FAIL)
    first_end = np.minimum.reduceat(np.where(ends, places, len(clients)), starts)[moment]
    last_begin = np.maximum.reduceat(np.where(begins, places, -1), starts)[moment]
    # One process may complete an operation and invoke the next. If two do, their order is arbitrary.
    involved = (ends & (places < last_begin)) | (begins & (places > first_end))
    least = np.minimum.reduceat(np.where(involved, who, who.max() + 1), starts)
    most = np.maximum.reduceat(np.where(involved, who, -1), starts)
    made_up = time[clients[starts[least < most]]]
    if not len(made_up):
        return np.empty(0, np.int64)
    return np.lexsort((np.isin(time, made_up) & (type_ != INVOKE), time))
