"""Reduces the `kv` model (get, put and append of strings) to registers, which `_zones` decides.

Theory
------
Call the strings that are put or appended under a key *pieces*, and assume that no piece is a prefix of
another. Then a string that was read splits into pieces in only one way: an optional put, followed by appends.
The reads form a tree, with a node for each prefix that ends at the end of a piece. Assume also that no piece
is put twice, or is both put and read as an append to the empty string. Then the object is in each node's
state only once, and moves from there to the next node or to a state that is never read.

If a piece was put or appended only once, the operation that created its node is known. A put is a write of
the node, and an append is a compare-and-set from the parent node. An operation that created no node was never
observed. It came after all reads before the next put, or at the end, and is a write of a value that is never
read. The history is linearizable iff these registers are. If several operations may have created a node,
some assignment of operations to nodes must give linearizable registers.

A piece that was read at more positions than it was written was applied twice, or in two different orders.
That is a violation.

Complexity: O(n + total length of the reads) for each of at most CHOICES_MAX assignments. If a read extends
the previous one, only the new part is parsed.
"""

from __future__ import annotations

import itertools
import math
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers._common.register_columns import RegisterOperations
from splitbrain.checkers._common.register_kinds import CAS, READ, WRITE
from splitbrain.harness.history import INFO, History

CHOICES_MAX = 256

Rows = NDArray[np.int64]


@dataclass(frozen=True, slots=True)
class MisplacedAppend:
    """A violation in which reads show an appended string at more positions than it was written.

    For example, "x" was appended once, but one read returned "ax" and another "bx". Operations are rows of
    `History.operations`.
    """

    key: int
    writers: list[int]
    """All operations that put or appended the piece."""
    reads: tuple[int, int]
    """Two reads that saw the piece at different positions. They may be the same read."""
    after: tuple[str, str]
    """The text before the piece in each of the two reads."""
    all_reads: Sequence[int] = ()
    """A read for each position of the string, if it was written several times."""
    positions: int = 2


@dataclass(frozen=True, slots=True)
class TranslatedKvKeys:
    """The keys of a `kv` history (get, put, append), rewritten as register histories where possible.

    A key is in `known` if only one operation can have written each string that was read, and in `choices` if
    several can. It is in `two_places` if reads show an append at more positions than it was written. It is
    in `left` if it needs the general linearizability search.
    """

    known: list[RegisterOperations]
    """At most one `RegisterOperations`, with all keys on which the creator of every node is known."""
    choices: dict[int, list[RegisterOperations]]
    """For each key with several possible assignments, one register per assignment."""
    texts: list[str]
    """The string for each value id."""
    two_places: list[MisplacedAppend]
    left: list[tuple[int, Rows]]
    """The keys whose strings cannot be split, with their operations. They are left to the search."""


@dataclass(frozen=True, slots=True)
class _KvOperations:
    """The gets, puts and appends on one key, as parallel lists."""

    rows: Rows
    """Positions in `History.operations`."""
    f: list[str]
    value: list[Any]
    """The string that each operation put, appended or read."""
    start: list[int]
    finish: list[int]


def translate_kv_to_registers(history: History, by_key: Iterable[tuple[int, Rows]]) -> TranslatedKvKeys:
    """Translate each key's get, put and append operations to register operations, where possible."""
    found = TranslatedKvKeys([], {}, [""] * len(history.keys), [], [])
    known: _Columns = []
    for key, mine in by_key:
        ways = _translate_key_to_register_operations(key, _collect_kv_operations(history, mine), found)
        if ways is None:
            found.left.append((key, mine))
        elif len(ways) == 1:
            known += ways[0]
        elif ways:
            found.choices[key] = [_build_registers(history, way, len(found.texts)) for way in ways]
    if known:
        found.known.append(_build_registers(history, known, len(found.texts)))
    return found


_Columns = list[tuple[int, int, int, int, int]]
"""Register operations as (row, kind, key, observed, written)."""


def _build_registers(history: History, columns: _Columns, values: int) -> RegisterOperations:
    operations = history.operations
    table = np.array(sorted(columns), np.int64).reshape(-1, 5)
    row = table[:, 0].copy()
    crashed = operations.outcome[row] >= INFO
    return RegisterOperations(
        row=row,
        kind=table[:, 1].astype(np.int8),
        key=table[:, 2].astype(np.int32),
        observed=table[:, 3].copy(),
        written=table[:, 4].copy(),
        start=operations.invoke[row],
        finish=np.where(crashed, len(history), operations.complete[row]),
        keys=len(history.keys),
        values=values,
        horizon=len(history),
    )


def _collect_kv_operations(history: History, rows: Rows) -> _KvOperations:
    mine = history.operations.take(rows)
    f = [history.fs[code] for code in mine.f.tolist()]
    arguments, results = history.arguments(mine), history.results(mine)
    value = [results[at] if one == "get" else arguments[at] for at, one in enumerate(f)]
    finish = np.where(mine.outcome >= INFO, len(history), mine.complete)
    return _KvOperations(rows, f, value, mine.invoke.tolist(), finish.tolist())


def _translate_key_to_register_operations(
    key: int, calls: _KvOperations, translated: TranslatedKvKeys
) -> list[_Columns] | None:
    """Translate one key's gets, puts and appends to register operations. Return every possible translation.

    A get becomes a read, a put becomes a write, and an append that was read becomes a compare-and-set. There
    are several translations if equal strings were appended, because a read does not show which append came
    first.

    Return [] if a string was read at more positions than it was written, and record that violation in
    `translated`. Return None if the key needs the general search, because the reads cannot be split
    unambiguously into the written strings, or because there are too many translations.
    """
    if not all(isinstance(value, str) for value in calls.value):
        return None
    writers: dict[str, list[int]] = {}
    for at, (f, value) in enumerate(zip(calls.f, calls.value, strict=True)):
        if f != "get":
            writers.setdefault(value, []).append(at)
    put = {value for f, value in zip(calls.f, calls.value, strict=True) if f == "put"}
    appended = {value for f, value in zip(calls.f, calls.value, strict=True) if f == "append"}
    if len(put) < calls.f.count("put") or not _is_prefix_free(writers):
        return None
    tree = _PrefixTree(key, put, appended, translated.texts)
    nodes = [
        tree.add_read(value) if f == "get" else -1 for f, value in zip(calls.f, calls.value, strict=True)
    ]
    choices = []
    for piece, occurrences in tree.places.items():
        behind = [place for place in occurrences if tree.before[place] != key]
        if piece in put and piece in appended and len(behind) < len(occurrences):
            return None  # the object may have been in that state twice
        if len(behind) > len(writers[piece]) - (piece in put) or len(occurrences) > len(writers[piece]):
            # Equal strings that were written n times explain n positions, so the evidence needs one more.
            occurrences = (behind + occurrences)[:2] if len(writers[piece]) == 1 else behind + occurrences
            translated.two_places.append(
                _build_misplaced_append(key, calls, tree, nodes, writers[piece], occurrences)
            )
            return []
        if math.perm(len(writers[piece]), len(occurrences)) > CHOICES_MAX:
            return None
        choices.append(tree.list_possible_writer_assignments(occurrences, writers[piece], calls, nodes))
    if math.prod(map(len, choices)) > CHOICES_MAX:
        return None
    unread_values = {}
    for at, f in enumerate(calls.f):
        if f != "get":
            unread_values[at] = len(translated.texts)
            translated.texts.append(calls.value[at])
    ways = []
    for choice in itertools.product(*choices):
        made = dict(itertools.chain.from_iterable(choice))
        columns: _Columns = []
        for at, row in enumerate(calls.rows.tolist()):
            node = made.get(at)
            if calls.f[at] == "get":
                columns.append((row, READ, key, nodes[at], -1))
            elif node is not None and calls.f[at] == "append":
                columns.append((row, CAS, key, tree.before[node], node))
            else:
                columns.append((row, WRITE, key, -1, unread_values[at] if node is None else node))
        ways.append(columns)
    return ways


def _is_prefix_free(values: Iterable[str]) -> bool:
    """Return whether no value is empty or a prefix of another."""
    ordered = sorted(values)
    return all(ordered) and not any(
        later.startswith(earlier) for earlier, later in itertools.pairwise(ordered)
    )


def _build_misplaced_append(
    key: int,
    calls: _KvOperations,
    tree: _PrefixTree,
    node_read_by_call: Sequence[int],
    writers: Sequence[int],
    occurrences: Sequence[int],
) -> MisplacedAppend:
    saw = [
        next(
            at for at, node in enumerate(node_read_by_call) if node >= 0 and place in tree.walk_to_root(node)
        )
        for place in occurrences
    ]
    return MisplacedAppend(
        key=key,
        writers=[int(calls.rows[at]) for at in writers],
        reads=(int(calls.rows[saw[0]]), int(calls.rows[saw[1]])),
        after=(tree.texts[tree.before[occurrences[0]]], tree.texts[tree.before[occurrences[1]]]),
        all_reads=sorted({int(calls.rows[at]) for at in saw}),
        positions=len(set(occurrences)),
    )


class _PrefixTree:
    """A prefix tree of the strings that were read from one key.

    If "a" and "b" were appended and "ab" was read, the tree is "" -> "a" -> "ab". Nodes are integer ids.
    """

    def __init__(self, key: int, put: set[str], appended: set[str], texts: list[str]) -> None:
        self.key = key
        self.first = put | appended
        """The pieces with which a string can begin."""
        self.further = appended
        self.texts = texts
        self.lengths = sorted({len(piece) for piece in self.first})
        self.nodes: dict[str, int] = {"": key}
        self.before: dict[int, int] = {}
        """The parent of each node. The parent of a put is the initial node."""
        self.places: dict[str, list[int]] = {}
        """For each piece, the nodes that end with it."""
        self.last = ""

    def add_read(self, text: str) -> int:
        """Add a string that was read to the tree, and return its node.

        If the string cannot be split into written strings, its node has no parent and no writer.
        """
        if text in self.nodes:
            return self.nodes[text]
        at = len(self.last) if text.startswith(self.last) else 0
        node = self.nodes[text[:at]]
        while at < len(text):
            pieces = self.further if at else self.first
            end = next((at + n for n in self.lengths if text[at : at + n] in pieces), len(text) + 1)
            if end > len(text):
                return self._add_node(text)
            whole = text[:end]
            above, node = node, self.nodes[whole] if whole in self.nodes else self._add_node(whole)
            if node not in self.before:
                self.before[node] = above
                self.places.setdefault(text[at:end], []).append(node)
            at = end
        self.last = text
        return node

    def _add_node(self, text: str) -> int:
        node = self.nodes[text] = len(self.texts)
        self.texts.append(text)
        return node

    def walk_to_root(self, node: int) -> Iterator[int]:
        """Yield the node and then its ancestors."""
        yield node
        while node in self.before:
            node = self.before[node]
            yield node

    def list_possible_writer_assignments(
        self,
        occurrences: Sequence[int],
        writers: Sequence[int],
        calls: _KvOperations,
        node_read_by_call: Sequence[int],
    ) -> list[list[tuple[int, int]]]:
        """For a string that was written several times, list the ways to match its writes to its occurrences.

        For example, if "x" was appended twice and "xyx" was read, either append may have added the first "x".

        `occurrences` are the tree nodes that end with the string. `writers` are the indices in `calls` of the
        string's puts and appends. `node_read_by_call` has the tree node that each call read, or -1. Each way
        is a list of (write, node) pairs. Ways that contradict real time are left out, unless all do.
        """
        ways = [
            list(zip(chosen, occurrences, strict=True))
            for chosen in itertools.permutations(writers, len(occurrences))
            if all(
                calls.f[maker] == "append" or self.before[place] == self.key
                for maker, place in zip(chosen, occurrences, strict=True)
            )
        ]
        if len(ways) < 2:
            return ways
        # A node was created after every read of an ancestor began, and before every read that includes it
        # ended.
        window = {}
        for place in occurrences:
            older = set(self.walk_to_root(self.before[place]))
            begin = max(
                (calls.start[at] for at, node in enumerate(node_read_by_call) if node in older), default=-1
            )
            end = min(
                calls.finish[at]
                for at, node in enumerate(node_read_by_call)
                if node >= 0 and place in self.walk_to_root(node)
            )
            window[place] = begin, end
        fitting = [
            way
            for way in ways
            if all(
                calls.finish[at] > window[place][0] and calls.start[at] < window[place][1]
                for at, place in way
            )
        ]
        return fitting or ways
