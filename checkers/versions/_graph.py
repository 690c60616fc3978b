"""A graph of constraints on the order of versions, and a search for cycles in it.

A vertex is a version, with the ids of `RegisterOperations`, or an auxiliary vertex for a moment in a key's
timeline or in a session's use of a key. An edge means "precedes". The constraints can be satisfied iff there
is no cycle. The auxiliary vertices keep the number of edges linear: everything before a moment precedes
everything after it.

An edge's label is the operation that requires it, as a position in the columns of `RegisterOperations`. The
label is -1 if real time, a version number or a cas requires the edge.

An edge with an owner holds only in that session's view. A cycle counts if it has at most one owner.
"""

from __future__ import annotations

from collections import defaultdict, deque
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers._common.register_columns import RegisterArrays
from splitbrain.checkers.versions._columns import VersionOrder
from splitbrain.checkers.versions._versions import VersionHistory
from splitbrain.harness.support.kernels.dispatch import njit

CYCLE_STARTS_MAX = 200
"""The maximum number of vertices from which the shortest cycle is searched."""

Column = NDArray[np.int64]


class Graph:
    """A directed graph in which a path from version A to version B means that A must be older than B.

    A version is one value of one key, and `versions` is the number of versions. Vertices 0 to `versions - 1`
    stand for the versions with those ids. Vertices with higher numbers are helper vertices, which let a few
    edges order many pairs of versions.
    """

    def __init__(self, versions: int) -> None:
        self.versions = versions
        self.vertices = versions
        self._parts: list[tuple[Column, Column, Column, Column]] = []

    def add_edges(
        self, source: Column, target: Column, label: Column, vertex_count: int, owner: Column | None = None
    ) -> None:
        """Add an edge from `source[i]` to `target[i]` with the label `label[i]`, for each i.

        `vertex_count` is the graph's total number of vertices, including any that these edges introduce.
        `owner[i]` is a session, or -1 if the edge holds for all.
        """
        self._parts.append((source, target, label, np.full(len(source), -1) if owner is None else owner))
        self.vertices = max(self.vertices, vertex_count)

    def copy(self) -> Graph:
        other = Graph(self.versions)
        other.vertices = self.vertices
        other._parts = list(self._parts)
        return other

    def find_short_cycle(self) -> list[tuple[int, int]]:
        """Return a short cycle as (version, label of the incoming edge) pairs, or [] if there is none."""
        source, target, label, owner = map(np.concatenate, zip(*self._parts, strict=True))
        left = mark_vertices_in_or_between_cycles(source, target, self.vertices)
        inside = np.flatnonzero(left[source] & left[target])
        owners = owner[inside]
        for session in np.unique(owners):
            view = inside[(owners < 0) | (owners == session)]
            if cycle := self._find_short_cycle_among(source[view], target[view], label[view]):
                return cycle
        return []

    def _find_short_cycle_among(self, source: Column, target: Column, label: Column) -> list[tuple[int, int]]:
        left = mark_vertices_in_or_between_cycles(source, target, self.vertices)
        inside = np.flatnonzero(left[source] & left[target])
        after: defaultdict[int, list[tuple[int, int]]] = defaultdict(list)
        columns = (column[inside].tolist() for column in (source, target, label))
        for one, other, why in zip(*columns, strict=True):
            after[one].append((other, why))
        shortest: list[tuple[int, int]] = []
        for start in sorted(after)[:CYCLE_STARTS_MAX]:
            found = [
                (vertex, why)
                for vertex, why in _find_shortest_cycle_through(start, after)
                if vertex < self.versions
            ]
            if found and (not shortest or len(found) < len(shortest)):
                shortest = found
        return shortest


def build_version_order_graph(versions: VersionHistory) -> Graph:
    """Build the graph of the constraints that follow from real time, compare-and-sets and version numbers."""
    columns = versions.registers
    graph = Graph(columns.values)
    every = np.arange(columns.values)
    usable = ~versions.repeated[versions.key]
    begun = every[usable & (versions.writer >= 0)]
    there = every[
        usable & (versions.by < versions.horizon) & ((versions.writer >= 0) | (every < columns.keys))
    ]
    version = np.concatenate([begun, there])
    at = np.concatenate([versions.since[begun], versions.by[there]])
    ends = np.arange(len(version)) >= len(begun)
    order = np.lexsort((at, versions.key[version]))
    graph.add_edges(
        *build_real_time_edges(versions.key[version][order], version[order], ends[order], graph.vertices)
    )

    made = np.flatnonzero((columns.written >= 0) & (columns.observed >= 0) & ~versions.repeated[columns.key])
    numbered = every[usable & (versions.number >= 0)]
    numbered = numbered[np.lexsort((versions.number[numbered], versions.key[numbered]))]
    before, after = numbered[:-1], numbered[1:]
    rises = (versions.key[before] == versions.key[after]) & (versions.number[before] < versions.number[after])
    source = np.concatenate([columns.observed[made], before[rises]])
    target = np.concatenate([columns.written[made], after[rises]])
    graph.add_edges(source, target, np.full(len(source), -1), graph.vertices)
    return graph


def _find_shortest_cycle_through(
    start: int, outgoing_edges: dict[int, list[tuple[int, int]]]
) -> list[tuple[int, int]]:
    """Return the shortest cycle through the vertex `start`, or [] if there is none.

    `outgoing_edges` maps each vertex to the (target, label) pairs of its outgoing edges. The cycle is a list
    of such pairs, whose last target is `start`.
    """
    came: dict[int, tuple[int, int]] = {}
    waiting = deque([start])
    while waiting:
        vertex = waiting.popleft()
        for target, label in outgoing_edges.get(vertex, ()):
            if target in came:
                continue
            came[target] = vertex, label
            if target == start:
                way = [(start, label)]
                while vertex != start:
                    way.append((vertex, came[vertex][1]))
                    vertex = came[vertex][0]
                return way[::-1]
            waiting.append(target)
    return []


@njit(cache=True, nogil=True)
def mark_vertices_in_or_between_cycles(
    source: Column, target: Column, vertex_count: int
) -> NDArray[np.bool_]:
    """Return a mask of the vertices that lie on a cycle, or on a path from one cycle to another.

    They are the ones that remain after repeatedly removing all sources, and then all sinks.
    """
    left = np.ones(vertex_count, np.bool_)
    for _ in range(2):
        waiting = np.zeros(vertex_count, np.int64)
        begin = np.zeros(vertex_count + 1, np.int64)
        for i in range(len(source)):
            if left[source[i]] and left[target[i]]:
                begin[source[i] + 1] += 1
                waiting[target[i]] += 1
        for vertex in range(vertex_count):
            begin[vertex + 1] += begin[vertex]
        fill = begin[:-1].copy()
        targets = np.empty(begin[vertex_count], np.int64)
        for i in range(len(source)):
            if left[source[i]] and left[target[i]]:
                targets[fill[source[i]]] = target[i]
                fill[source[i]] += 1
        free = np.empty(vertex_count, np.int64)
        count = 0
        for vertex in range(vertex_count):
            if left[vertex] and waiting[vertex] == 0:
                free[count] = vertex
                count += 1
        taken = 0
        while taken < count:
            vertex = free[taken]
            taken += 1
            left[vertex] = False
            for i in range(begin[vertex], begin[vertex + 1]):
                waiting[targets[i]] -= 1
                if waiting[targets[i]] == 0:
                    free[count] = targets[i]
                    count += 1
        source, target = target, source
    return left


@njit(cache=True, nogil=True)
def _append_to_growable_array(array: Column, count: int, value: int) -> Column:
    """Store `value` at index `count`, and return the array, which is reallocated if it was full."""
    if count == len(array):
        longer = np.empty(2 * count + 16, np.int64)
        longer[:count] = array
        array = longer
    array[count] = value
    return array


@njit(cache=True, nogil=True)
def build_real_time_edges(
    key: Column, version: Column, is_interval_end: NDArray[np.bool_], vertex_count: int
) -> tuple[Column, Column, Column, int]:
    """Build the edges for the rule: if version A took effect before the write of B began, A is older than B.

    `key`, `version` and `is_interval_end` are parallel arrays, sorted by key and time, with two entries per
    version. The entry where `is_interval_end` is false marks the start of the version's write. The other
    marks the time by which the version had taken effect. `vertex_count` is the graph's current number of
    vertices.

    Return the sources, targets and labels of the edges, and the new number of vertices.
    """
    size = 2 * len(key)
    source, target = np.empty(size, np.int64), np.empty(size, np.int64)
    count, moment = 0, -1
    for i in range(len(key)):
        if i == 0 or key[i] != key[i - 1]:
            moment = -1
        if is_interval_end[i]:
            if moment >= 0:
                source[count], target[count] = moment, vertex_count
                count += 1
            moment = vertex_count
            vertex_count += 1
            source[count], target[count] = version[i], moment
            count += 1
        elif moment >= 0:
            source[count], target[count] = moment, version[i]
            count += 1
    return source[:count], target[:count], np.full(count, -1, np.int64), vertex_count


@njit(cache=True, nogil=True)
def build_session_edges(
    sorted_operations: Column,
    session_key_id: Column,
    imposed_version: Column,
    constrained_version: Column,
    version_count: int,
    vertex_count: int,
) -> tuple[Column, Column, Column, int]:
    """Build the edges between versions that one session guarantee, such as read-your-writes, requires.

    The guarantee is given as two versions per operation, `imposed_version` and `constrained_version`, with -1
    for none. If operation i comes before operation j in the same session and on the same key,
    `constrained_version[j]` must not be older than `imposed_version[i]`. For read-your-writes,
    `imposed_version` is the version written and `constrained_version` is the version read.

    `session_key_id` has an id for each operation's (session, key), and `sorted_operations` lists the
    operations sorted by that id and then by time. `version_count` and `vertex_count` are the graph's numbers
    of versions and of vertices. Return the sources, targets and labels of the edges, and the new number of
    vertices.
    """
    source, target, label = np.empty(64, np.int64), np.empty(64, np.int64), np.empty(64, np.int64)
    count = 0
    where = np.full(
        version_count, -1, np.int64
    )  # a version's last position among `pushed`, if it is at this place
    pushed, moments = np.empty(len(sorted_operations), np.int64), np.empty(len(sorted_operations), np.int64)
    depth, begin = 0, 0
    for at in range(len(sorted_operations)):
        i = sorted_operations[at]
        if at == 0 or session_key_id[i] != session_key_id[sorted_operations[at - 1]]:
            begin = depth
        wanted = constrained_version[i]
        if wanted >= 0 and depth > begin:
            behind = depth - 1
            if where[wanted] >= begin:
                for later in range(where[wanted] + 1, depth):
                    source = _append_to_growable_array(source, count, pushed[later])
                    target = _append_to_growable_array(target, count, wanted)
                    label = _append_to_growable_array(label, count, i)
                    count += 1
                behind = where[wanted] - 1
            if behind >= begin:
                source = _append_to_growable_array(source, count, moments[behind])
                target = _append_to_growable_array(target, count, wanted)
                label = _append_to_growable_array(label, count, i)
                count += 1
        given = imposed_version[i]
        if given < 0 or (depth > begin and pushed[depth - 1] == given):
            continue
        source = _append_to_growable_array(source, count, given)
        target = _append_to_growable_array(target, count, vertex_count)
        label = _append_to_growable_array(label, count, i)
        count += 1
        if depth > begin:
            source = _append_to_growable_array(source, count, moments[depth - 1])
            target = _append_to_growable_array(target, count, vertex_count)
            label = _append_to_growable_array(label, count, i)
            count += 1
        where[given], pushed[depth], moments[depth] = depth, given, vertex_count
        depth += 1
        vertex_count += 1
    return source[:count], target[:count], label[:count], vertex_count


class WriteIndex(NamedTuple):
    """An index of the writes by session and key."""

    client: Column
    """The client of each operation."""
    session: Column
    """The same, except that a write which its client has abandoned is a session of its own."""
    position: Column
    """For each write, its position among the writes of its session."""
    place: Column
    """An id for each write's (session, key). All other operations of a session share one id."""
    place_rows: Column
    """The writes at each place, in order: place_rows[place_begin[p]:place_begin[p + 1]]."""
    place_begin: Column
    key_places: Column
    """The places of key k are key_places[key_begin[k]:key_begin[k + 1]]."""
    key_begin: Column
    kept: Column
    """A dense id for each version that some operation observes, or -1."""


@njit(cache=True, nogil=True)
def build_causal_edges(
    operations: RegisterArrays,
    observes: NDArray[np.bool_],
    order: VersionOrder,
    writes: WriteIndex,
    causal: bool,
) -> tuple[Column, Column, Column, Column]:
    """Build the edges between versions that PRAM or, with `causal`, causal consistency requires.

    An operation must not read or write a version that is older than a write which its session knows of. A
    session knows of its own earlier writes, of the writes that it read, and of the earlier writes of those
    writers. With `causal`, it also knows of everything that those writers knew of. `observes` marks the
    operations whose reads count. Edges that real time already implies are left out.

    Return four arrays with one entry per edge: its source, its target, the operation that requires it, and
    the operation through which the session learned of the source.
    """
    key, observed, written = operations.key, operations.observed, operations.written
    start, finish, horizon = operations.start, operations.finish, operations.horizon
    client, session, position, place, place_rows, place_begin, key_places, key_begin, kept = writes
    writer, since, by = order.writer, order.since, order.by
    sessions = session.max() + 1
    clock = np.zeros((sessions, sessions), np.int32)  # how many writes of each session each has seen
    through = np.full((sessions, sessions), -1, np.int64)  # the operation that last showed it more of them
    clocks = np.zeros((kept.max() + 1 if causal else 0, sessions), np.int32)  # of the past of each version
    complete = np.zeros(len(clocks), np.bool_)
    earlier_writes = np.zeros(len(session), np.int32)  # of each operation's client
    session_of_place = np.full(len(place_begin) - 1, -1, np.int64)
    for i in range(len(place)):
        session_of_place[place[i]] = session[i]
    source, target, label, via = (
        np.empty(64, np.int64), np.empty(64, np.int64), np.empty(64, np.int64), np.empty(64, np.int64)
    )  # fmt: skip
    count = 0
    opens, closes = np.full(horizon + 1, -1, np.int64), np.full(horizon + 1, -1, np.int64)
    for i in range(len(session)):
        opens[start[i]] = i
        closes[finish[i]] = i if finish[i] < horizon else -1
    for event in range(horizon):
        for i, is_end in ((opens[event], False), (closes[event], True)):
            if i < 0:
                continue
            s = client[i]
            if not is_end:
                earlier_writes[i] = clock[s, s]
            if is_end and observes[i] and writer[observed[i]] >= 0:
                author = writer[observed[i]]
                t = session[author]
                if causal:
                    _extend_clock_along_cas_chain(
                        observed[i], clocks, kept, complete, observed, writer, session, position
                    )
                    seen = clocks[kept[observed[i]]]
                    for other in range(sessions):
                        if seen[other] > clock[s, other]:
                            clock[s, other], through[s, other] = seen[other], i
                if position[author] + 1 > clock[s, t]:
                    clock[s, t], through[s, t] = position[author] + 1, i
                if earlier_writes[author] > clock[s, client[author]]:
                    clock[s, client[author]], through[s, client[author]] = earlier_writes[author], i
            if not is_end and written[i] >= 0 and causal and kept[written[i]] >= 0:
                clocks[kept[written[i]]] = clock[s]
            version = (observed[i] if observes[i] else -1) if is_end else written[i]
            if version >= 0:
                k = key[i]
                for at in range(key_begin[k], key_begin[k + 1]):
                    p = key_places[at]
                    limit = clock[s, session_of_place[p]]
                    # The last write at the place that is in the past.
                    low, high = place_begin[p], place_begin[p + 1]
                    while low < high:
                        middle = (low + high) // 2
                        if position[place_rows[middle]] < limit:
                            low = middle + 1
                        else:
                            high = middle
                    if low == place_begin[p]:
                        continue
                    before = written[place_rows[low - 1]]
                    if before != version and by[before] >= since[version]:
                        source = _append_to_growable_array(source, count, before)
                        target = _append_to_growable_array(target, count, version)
                        label = _append_to_growable_array(label, count, i)
                        via = _append_to_growable_array(via, count, through[s, session_of_place[p]])
                        count += 1
            if is_end and written[i] >= 0:
                clock[s, s] = position[i] + 1
    return source[:count], target[:count], label[:count], via[:count]


@njit(cache=True, nogil=True)
def _extend_clock_along_cas_chain(
    version: int,
    clocks: NDArray[np.int32],
    clock_row: Column,
    is_clock_complete: NDArray[np.bool_],
    observed: Column,
    writer: Column,
    session: Column,
    position: Column,
) -> None:
    """If a compare-and-set wrote `version`, merge the replaced version's vector clock into that of `version`.

    The replaced version may itself come from a compare-and-set, so the whole chain is followed. The clock of
    version v is `clocks[clock_row[v]]`, and `is_clock_complete[clock_row[v]]` records that this update has
    been done.

    `writer` has the operation that wrote each version. For each operation, `observed` has the version that it
    expected, `session` its session, and `position` its place among the writes of that session.
    """
    chain = [version]
    while True:
        source = observed[writer[chain[-1]]] if writer[chain[-1]] >= 0 else -1
        if source < 0 or is_clock_complete[clock_row[source]] or source in chain:
            break
        chain.append(source)
    for at in range(len(chain) - 1, -1, -1):
        made = chain[at]
        is_clock_complete[clock_row[made]] = True
        source = observed[writer[made]] if writer[made] >= 0 else -1
        if source >= 0 and writer[source] >= 0:
            mine, its = clocks[clock_row[made]], clocks[clock_row[source]]
            for other in range(len(mine)):
                mine[other] = max(mine[other], its[other])
            author = writer[source]
            mine[session[author]] = max(mine[session[author]], position[author] + 1)
