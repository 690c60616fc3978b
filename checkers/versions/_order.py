"""The compiled functions that compute the order of versions. `_versions` explains the rules and the names."""

from __future__ import annotations

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers._common.register_columns import RegisterArrays
from splitbrain.checkers.versions._columns import VersionOrder
from splitbrain.harness.support.kernels.dispatch import njit

LAST_NUMBER = np.iinfo(np.int64).max


@njit(cache=True, nogil=True)
def find_version_intervals(
    operations: RegisterArrays,
) -> tuple[NDArray[np.int64], NDArray[np.int64], NDArray[np.int64], NDArray[np.bool_]]:
    """Find the interval in which each version took effect. Return four arrays:

    - per version, the operation that wrote it, or -1;
    - per version, the event at which that write began;
    - per version, the event by which it had certainly taken effect;
    - per key, whether some value was written more than once.
    """
    key, observed, written, start, finish = (
        operations.key, operations.observed, operations.written, operations.start, operations.finish
    )  # fmt: skip
    keys, values, horizon = operations.keys, operations.values, operations.horizon
    writer = np.full(values, -1, np.int64)
    since = np.full(values, -1, np.int64)
    by = np.full(values, horizon, np.int64)
    by[:keys] = -1
    repeated = np.zeros(keys, np.bool_)
    for i in range(len(key)):
        value = written[i]
        if value >= 0:
            if value < keys or writer[value] >= 0 or observed[i] == value:
                repeated[key[i]] = True
            else:
                writer[value] = i
                since[value] = start[i]
                by[value] = min(by[value], finish[i])
        if observed[i] >= keys:
            by[observed[i]] = min(by[observed[i]], finish[i])
    # Observing the result of a cas also proves that the version it expected took effect.
    for value in range(keys, values):
        made = value
        while writer[made] >= 0:
            source = observed[writer[made]]
            if source < keys or by[source] <= by[made]:
                break
            by[source] = by[made]
            made = source
    return writer, since, by, repeated


@njit(cache=True, nogil=True)
def find_overwrites(
    order: VersionOrder, observed: NDArray[np.int64], numbered_versions: NDArray[np.int64], horizon: int
) -> tuple[NDArray[np.int64], NDArray[np.int64], NDArray[np.int64], NDArray[np.int64]]:
    """Find when each version was overwritten. Return four arrays, indexed by version:

    - the event by which it had certainly been overwritten, or `horizon` (the number of events);
    - the version that had overwritten it by then, or -1;
    - the least version number among the versions that overwrote it;
    - the earliest event at which it may have been overwritten.

    `observed` has the version that each operation read or expected. `numbered_versions` lists the versions
    that have version numbers, sorted by key and number.
    """
    repeated, key, writer, since, by, number = order
    keys, values = len(repeated), len(key)
    over = np.full(values, horizon, np.int64)
    over_by = np.full(values, -1, np.int64)
    next_number = np.full(values, LAST_NUMBER, np.int64)
    maybe_over = np.full(values, horizon, np.int64)

    # Sweep backwards. Per key, track which of the versions that begin later takes effect first, and the two
    # earliest starts of the versions that have not yet taken effect.
    begins = np.full(horizon, -1, np.int64)
    ends = np.full(horizon, -1, np.int64)  # a list of versions by event
    following = np.full(values, -1, np.int64)
    there = np.full(keys, horizon, np.int64)
    there_first = np.full(keys, -1, np.int64)
    least_number = np.full(keys, LAST_NUMBER, np.int64)
    began = np.full((keys, 2), horizon, np.int64)
    for version in range(keys, values):
        if writer[version] < 0 or repeated[key[version]]:
            continue
        begins[since[version]] = version
        if by[version] < horizon:
            following[version] = ends[by[version]]
            ends[by[version]] = version
        else:
            _update_two_smallest_values(began[key[version]], since[version])
    for event in range(horizon - 1, -1, -1):
        version = begins[event]
        if version >= 0:
            k = key[version]
            maybe_over[version] = began[k, 1] if began[k, 0] == event else began[k, 0]
            if by[version] < there[k]:
                there[k], there_first[k] = by[version], version
            if 0 <= number[version] < least_number[k]:
                least_number[k] = number[version]
        version = ends[event]
        while version >= 0:
            k = key[version]
            over[version], over_by[version] = there[k], there_first[k]
            next_number[version] = least_number[k]
            _update_two_smallest_values(began[k], since[version])
            version = following[version]
    for k in range(keys):
        if not repeated[k]:
            over[k], over_by[k], next_number[k] = there[k], there_first[k], least_number[k]
            maybe_over[k] = began[k, 0]

    for version in range(keys, values):  # a cas overwrites the version that it expects
        if writer[version] >= 0 and not repeated[key[version]] and by[version] < horizon:
            source = observed[writer[version]]
            if source >= 0 and by[version] < over[source]:
                over[source], over_by[source] = by[version], version
            if source >= 0 and 0 <= number[version] < next_number[source]:
                next_number[source] = number[version]

    first, first_at, k = horizon, -1, -1  # a greater number overwrites a smaller one
    for i in range(len(numbered_versions) - 1, -1, -1):
        version = numbered_versions[i]
        if key[version] != k:
            first, first_at, k = horizon, -1, key[version]
        elif number[numbered_versions[i + 1]] > number[version]:
            next_number[version] = min(next_number[version], number[numbered_versions[i + 1]])
        if first < over[version]:
            over[version], over_by[version] = first, first_at
        if by[version] < first:
            first, first_at = by[version], version
    return over, over_by, next_number, maybe_over


@njit(cache=True, nogil=True)
def _update_two_smallest_values(pair: NDArray[np.int64], value: int) -> None:
    """Update `pair`, which holds the two smallest values so far in ascending order, with a new value."""
    if value < pair[0]:
        pair[1] = pair[0]
        pair[0] = value
    elif value < pair[1]:
        pair[1] = value


@njit(cache=True, nogil=True)
def count_versions_behind(
    order: VersionOrder,
    value: NDArray[np.int64],
    start: NDArray[np.int64],
    finish: NDArray[np.int64],
    horizon: int,
) -> tuple[NDArray[np.int64], NDArray[np.int64]]:
    """Return lower and upper bounds on how many newer versions existed at the time of each read.

    Read i returned the version `value[i]`, and ran from event `start[i]` to event `finish[i]`. `horizon` is
    the number of events.

    The function sweeps over the events once. Each key's versions are ranked by the start of their writes, and
    a Fenwick tree over the ranks counts the versions that have certainly taken effect.
    """
    repeated, key, writer, since, by, _ = order
    keys, versions = len(repeated), len(key)
    begins = np.full(horizon, -1, np.int64)
    ends, following = np.full(horizon, -1, np.int64), np.full(versions, -1, np.int64)
    size = np.zeros(keys + 1, np.int64)
    for version in range(keys, versions):
        if writer[version] < 0 or repeated[key[version]]:
            continue
        begins[since[version]] = version
        size[key[version] + 1] += 1
        if by[version] < horizon:
            following[version] = ends[by[version]]
            ends[by[version]] = version
    offset = np.cumsum(size)
    tree = np.zeros(offset[keys] + 1, np.int64)
    begun, there = np.zeros(keys, np.int64), np.zeros(keys, np.int64)
    rank = np.zeros(versions, np.int64)  # from 1
    begun_by, there_since = np.zeros(versions, np.int64), np.zeros(versions, np.int64)
    opens, closes = np.full(horizon, -1, np.int64), np.full(horizon, -1, np.int64)
    for i in range(len(value)):
        opens[start[i]], closes[finish[i]] = i, i
    least, most = np.zeros(len(value), np.int64), np.zeros(len(value), np.int64)
    for event in range(horizon):
        version = begins[event]
        if version >= 0:
            k = key[version]
            begun[k] += 1
            rank[version], there_since[version] = begun[k], there[k]
        i = opens[event]
        if i >= 0 and by[value[i]] < event:
            k = key[value[i]]
            count, at = there[k], begun_by[value[i]]
            while at > 0:  # subtract the versions that began before the value took effect
                count -= tree[offset[k] + at - 1]
                at -= at & -at
            least[i] = count
        version = ends[event]
        while version >= 0:
            k = key[version]
            begun_by[version] = begun[k]
            there[k] += 1
            at = rank[version]
            while at <= size[k + 1]:
                tree[offset[k] + at - 1] += 1
                at += at & -at
            version = following[version]
        i = closes[event]
        if i >= 0:
            k = key[value[i]]
            most[i] = begun[k] - there_since[value[i]] - (1 if value[i] >= keys else 0)
    return least, most
