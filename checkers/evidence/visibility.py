"""The requirement that reads see writes. A store that keeps nothing satisfies most weak models."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Iterator, Set
from dataclasses import dataclass
from itertools import product
from typing import Any

from splitbrain.checkers._common.values import make_hashable
from splitbrain.checkers.evidence.requirement import (
    DRAWS_MAX,
    RUN_LONGER,
    Collector,
    Finding,
    ObservedRun,
    Progress,
    Requirement,
)
from splitbrain.harness.history import Op
from splitbrain.harness.support.terminal import pluralize

Access = tuple[str, Hashable, Iterable[Any]]
"""("w", key, values written) or ("r", key, values seen). None is no value."""

MISSES_MIN = 3
"""How many reads of a node must miss the new writes before the node counts as behind."""


def list_register_accesses(op: Op) -> Iterator[Access]:
    """Yield the access of a successful `read`, `write` or `cas`."""
    if op.f in ("read", "write", "cas"):
        yield "r" if op.f == "read" else "w", op.key, [op.value[1] if op.f == "cas" else op.value]


@dataclass(frozen=True)
class WritesAreSeen(Requirement):
    """The requirement that a read saw an acknowledged write, on another node if clients use several.

    For example:

        def list_accesses(op):
            yield ("w", "orders", [op.value]) if op.f == "buy" else ("r", "orders", op.value)

        WritesAreSeen(list_accesses)
    """

    list_accesses: Callable[[Op], Iterable[Access]] = list_register_accesses
    """Returns ("w", key, values written) and ("r", key, values seen) for an `ok` completion. The values of a
    key should be unique. The default knows `read`, `write` and `cas`."""
    after_heal: bool = True
    """Whether writes from after the last heal must be seen too, and reach each node that keeps reading their
    keys. The recovery waits for that."""
    grace_seconds: float = 0.0
    """How long reads may lag after the recovery."""

    def create_collector(self, progress: Progress) -> Collector | None:
        return _Sightings(self.list_accesses, progress.nodes) if self.after_heal else None

    def check(self, run: ObservedRun) -> Iterator[Finding]:
        heal_ns, nodes = run.heal_ns, _find_nodes_under_load(run)
        where = " on another node" if len(nodes) > 1 else ""
        ever = _Sightings(self.list_accesses, nodes)
        for _, op in run.iter_completed():
            ever.record(op)
            if ever.sources:
                break
        else:
            yield Finding(
                "missing", "unseen-writes", f"No read{where} saw an acknowledged write. {RUN_LONGER}"
            )
            return
        if not self.after_heal or heal_ns is None:
            yield Finding("tested", "unseen-writes", f"A read{where} saw an acknowledged write.")
            return
        healed = _Sightings(self.list_accesses, nodes)
        for _, op in run.iter_completed(heal_ns):
            healed.record(op)
            if healed.is_connected():
                break
        yield self._describe_sightings(run, healed, where)

    def _describe_sightings(self, run: ObservedRun, sightings: _Sightings, where: str) -> Finding:
        made = f" made{run.after_heal}" if run.heal_ns else ""
        if not sightings.sources:
            return Finding(
                "missing", "unseen-writes", f"No read{where} saw a write{made}.", needs_recovery=True
            )
        gaps: dict[str, list[Op]] = defaultdict(list)
        for (reader, writer), reads in sightings.misses.items():
            gaps[f"{reader} never caught up with the writes{made}"] += reads
            gaps[f"The writes via {writer}{made} never reached all nodes"] += reads
        for gap, misses in sorted(gaps.items(), key=lambda item: -len(item[1])):
            # The recovery waits longer than this for a node, so a briefer lag began when the run was ending.
            seconds = (max(op.time for op in misses) - min(op.time for op in misses)) / 1e9
            if len(misses) >= MISSES_MIN and seconds >= run.recovery_seconds / 2:
                sentence = f"{gap}: {pluralize(len(misses), 'read')} in {seconds:.1f} s missed them."
                return Finding("missing", "node-behind", sentence, needs_recovery=True, example=misses[-1])
        writers = ", ".join(sorted(set[str]().union(*sightings.sources.values())))
        readers = ", ".join(sorted(sightings.sources))
        return Finding(
            "tested", "unseen-writes", f"Clients at {readers} saw writes{made} by clients at {writers}."
        )


def _find_nodes_under_load(run: ObservedRun) -> set[str]:
    """Return the nodes with clients, except those that got one only after the others had finished."""
    history = run.history
    codes = history.node[history.operations.invoke].tolist()
    while codes and codes[-1] != codes[0]:
        codes.pop()
    return {str(history.nodes[code]) for code in set(codes)}


class _Sightings:
    """The flow of writes between nodes, as reads have shown it, and the reads that show a gap in it."""

    def __init__(self, list_accesses: Callable[[Op], Iterable[Access]], nodes: Set[str]) -> None:
        self.sources: dict[str, set[str]] = {}
        """For each node that has seen a write, the nodes whose writes reach it, also through others."""
        self.misses: dict[tuple[str, str], list[Op]] = {}
        """By reader and writer, the reads of a key whose last writer is not among the reader's sources."""
        self._list_accesses = list_accesses
        self._nodes = nodes
        self._count = 0
        self._last_writers: dict[Hashable, str | None] = {}
        self._writers: dict[Hashable, set[str]] = defaultdict(set)
        self._readers: dict[Hashable, set[str]] = defaultdict(set)
        """By key and value, like `_writers`. A read may return before the write that it saw."""

    def record(self, completion: Op) -> None:
        self._count += 1
        node = str(completion.node)
        for mode, key, values in self._list_accesses(completion) if completion.type == "ok" else ():
            versions = [(key, make_hashable(value)) for value in values if value is not None]
            if mode == "w":
                self._last_writers[key] = node if versions else None
            elif (writer := self._last_writers.get(key)) and self._is_new_source(node, writer):
                self.misses.setdefault((node, writer), []).append(completion)
            for version in versions:
                (self._writers if mode == "w" else self._readers)[version].add(node)
                for reader, writer in product(self._readers[version], self._writers.get(version, ())):
                    if self._is_new_source(reader, writer):
                        self._connect(reader, writer)

    def is_complete(self) -> bool:
        return self.is_connected() or (bool(self.sources) and not self.misses and self._count >= DRAWS_MAX)

    def is_connected(self) -> bool:
        """Return whether the writes of every node reach every node."""
        return all(self.sources.get(node, set()) >= self._nodes for node in self._nodes)

    def _is_new_source(self, reader: str, writer: str) -> bool:
        return (reader != writer or len(self._nodes) < 2) and writer not in self.sources.get(reader, ())

    def _connect(self, reader: str, writer: str) -> None:
        gained = {writer, *self.sources.get(writer, ())}
        self.sources.setdefault(reader, set())
        for node, sources in self.sources.items():
            if node == reader or reader in sources:
                sources |= gained
        self.misses = {pair: reads for pair, reads in self.misses.items() if self._is_new_source(*pair)}
