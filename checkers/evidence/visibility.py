"""The requirement that reads see writes. A store that keeps nothing satisfies most weak models."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Iterator, Set
from dataclasses import dataclass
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
    """Whether a write from after the last heal must be seen too, by each node that keeps reading its key.
    The recovery waits for that."""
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
            if ever.caught_up:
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
            if healed.caught_up >= nodes:
                break
        yield self._describe_sightings(run, healed, where)

    def _describe_sightings(self, run: ObservedRun, sightings: _Sightings, where: str) -> Finding:
        made = f" made{run.after_heal}" if run.heal_ns else ""
        if not sightings.caught_up:
            return Finding(
                "missing", "unseen-writes", f"No read{where} saw a write{made}.", needs_recovery=True
            )
        for node, misses in sorted(sightings.misses.items()):
            # The recovery waits longer than this for a node, so a briefer lag began when the run was ending.
            seconds = (misses[-1].time - misses[0].time) / 1e9
            if len(misses) >= MISSES_MIN and seconds >= run.recovery_seconds / 2:
                sentence = (
                    f"{node} never caught up: its {len(misses):,} reads in {seconds:.1f} s saw none of the "
                    f"other nodes' writes{made}."
                )
                return Finding("missing", "node-behind", sentence, needs_recovery=True, example=misses[-1])
        whose = "other nodes' " if where else ""
        readers = ", ".join(sorted(sightings.caught_up))
        return Finding("tested", "unseen-writes", f"Reads on {readers} saw {whose}writes{made}.")


def _find_nodes_under_load(run: ObservedRun) -> set[str]:
    """Return the nodes with clients, except those that got one only after the others had finished."""
    history = run.history
    codes = history.node[history.operations.invoke].tolist()
    while codes and codes[-1] != codes[0]:
        codes.pop()
    return {str(history.nodes[code]) for code in set(codes)}


class _Sightings:
    """The nodes whose reads have seen, and have only missed, the writes of other nodes."""

    def __init__(self, list_accesses: Callable[[Op], Iterable[Access]], nodes: Set[str]) -> None:
        self.caught_up: set[str] = set()
        self.misses: dict[str, list[Op]] = {}
        """For each node that has not caught up, its reads of keys that another node had written."""
        self._list_accesses = list_accesses
        self._nodes = nodes
        self._count = 0
        self._key_writers: dict[Hashable, set[str]] = defaultdict(set)
        self._writers: dict[Hashable, set[str]] = defaultdict(set)
        self._readers: dict[Hashable, set[str]] = defaultdict(set)
        """By key and value, like `_writers`. A read may return before the write that it saw."""

    def record(self, completion: Op) -> None:
        self._count += 1
        if completion.type != "ok":
            return
        node = str(completion.node)
        for mode, key, values in self._list_accesses(completion):
            if mode == "r" and node in self.caught_up:
                continue
            if mode == "r" and self._has_other_node(self._key_writers[key], node):
                self.misses.setdefault(node, []).append(completion)
            for version in ((key, make_hashable(value)) for value in values if value is not None):
                if mode == "r":
                    self._readers[version].add(node)
                else:
                    self._writers[version].add(node)
                    self._key_writers[key].add(node)
                for reader in self._readers[version] if version in self._writers else ():
                    if self._has_other_node(self._writers[version], reader):
                        self.caught_up.add(reader)
                        self.misses.pop(reader, None)

    def is_complete(self) -> bool:
        has_asked_all = self.caught_up >= self._nodes or self._count >= DRAWS_MAX
        return bool(self.caught_up) and not self.misses and has_asked_all

    def _has_other_node(self, writers: Set[str], reader: str) -> bool:
        return bool(writers if len(self._nodes) < 2 else writers - {reader})
