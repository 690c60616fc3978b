"""Checks for long forks: two reads that disagree about the order of two writes.

Verifies
    that within each group of keys that are read together, no read sees x but not y while another sees y but
    not x. Snapshot isolation guarantees this, but parallel snapshot isolation does not.

Does not verify
    other anomalies, or keys that are never read together. Each key must start empty and be written at most
    once, and each read must cover a whole group. Otherwise, or if no read succeeded, the verdict is unknown.

Algorithm and source
    Jepsen's `tests/long-fork`, which compares all pairs of reads. This checker sorts the reads by the number
    of writes that they saw, and compares adjacent ones.

Complexity
    O(reads x (keys of a group + log reads)).

An operation's value is a list of micro-operations: either one write `["w", key, value]`, or only reads `["r",
key, value]`. A read of nil means that the key was not written yet.
"""

from __future__ import annotations

from dataclasses import dataclass
from itertools import pairwise
from typing import Any

from splitbrain.checkers._common import describe
from splitbrain.harness.history import OK, History
from splitbrain.harness.support.terminal import inflect
from splitbrain.harness.verdict import Evidence, Verdict

EVIDENCE_MAX = 5


@dataclass(frozen=True, slots=True)
class LongFork:
    """Checks that no two reads see two writes in opposite orders, which is called a long fork.

    Every read must have `group_size` keys, or any number if that is 0.
    """

    group_size: int = 0

    @property
    def name(self) -> str:
        return "long-fork"

    def check(self, history: History) -> Verdict:
        try:
            groups = self._group_reads(history)
        except _UnsupportedHistory as why:
            return Verdict(checker=self.name, valid="unknown", summary=f"Not judged: {why}.")
        reads = sum(map(len, groups.values()))
        if not reads:
            summary = "There is nothing to judge: no read succeeded."
            return Verdict(checker=self.name, valid="unknown", summary=summary)
        evidence = [fork for group in groups.values() for fork in _find_long_forks(history, group)]
        return Verdict(
            checker=self.name,
            valid="invalid" if evidence else "valid",
            summary=f"{len(evidence)} long forks: {evidence[0].summary}"
            if evidence
            else (
                f"No long fork in {reads} {inflect('read', reads)} of "
                f"{len(groups)} {inflect('group', len(groups))} of keys."
            ),
            evidence=evidence[:EVIDENCE_MAX],
            details={"reads": reads, "groups": len(groups), "forks": len(evidence)},
        )

    def _group_reads(self, history: History) -> dict[tuple[str, ...], list[_Read]]:
        """Group the successful reads by the keys that they read. Raises _UnsupportedHistory."""
        operations = history.operations
        groups: dict[tuple[str, ...], list[_Read]] = {}
        written: dict[str, int] = {}
        values: dict[str, Any] = {}
        for row, (argument, result) in enumerate(
            zip(history.arguments(operations), history.results(operations), strict=True)
        ):
            ok = operations.outcome[row] == OK
            micro = result if ok else argument
            text = describe.describe_operation(history, row)
            if not _is_transaction(micro):
                raise _UnsupportedHistory(f"{text}: that is no list of reads and writes")
            if [f for f, _, _ in micro] == ["w"]:
                key = str(micro[0][1])
                if written.setdefault(key, row) != row:
                    raise _UnsupportedHistory(f"key {key} is written more than once: {text}")
            elif any(f != "r" for f, _, _ in micro):
                raise _UnsupportedHistory(f"{text}: a transaction is one write, or reads alone")
            elif ok and micro:
                seen = {str(key): value for _, key, value in micro}
                if self.group_size and len(seen) != self.group_size:
                    raise _UnsupportedHistory(
                        f"{text}: {len(seen)} {inflect('key', len(seen))}, and a group has {self.group_size}"
                    )
                for key, value in seen.items():
                    if value is not None and values.setdefault(key, value) != value:
                        raise _UnsupportedHistory(f"key {key} held both {values[key]} and {value}")
                groups.setdefault(tuple(sorted(seen)), []).append((row, seen))
        return groups


_Read = tuple[int, dict[str, Any]]
"""A read's row, and the value that it saw for each key."""


class _UnsupportedHistory(Exception):
    """The history does not have the form of the long-fork workload."""


def _is_transaction(value: Any) -> bool:
    return isinstance(value, list) and all(
        isinstance(micro, list) and len(micro) == 3 and isinstance(micro[0], str) for micro in value
    )


def _find_long_forks(history: History, reads: list[_Read]) -> list[Evidence]:
    """Return evidence of pairs of reads in which each saw a write that the other missed.

    All `reads` must be of the same keys. They are sorted by how many writes they saw, and only neighbours are
    compared: if any two reads conflict, two neighbours do.
    """
    order = sorted(reads, key=lambda read: sum(value is not None for value in read[1].values()))
    found = []
    for (one, less), (other, more) in pairwise(order):
        missed = [key for key, value in less.items() if value is not None and more[key] is None]
        gained = [key for key, value in more.items() if value is not None and less[key] is None]
        if missed:
            summary = (
                f"{describe.format_process(history, one)} saw {missed[0]} and not {gained[0]}, and "
                f"{describe.format_process(history, other)} saw {gained[0]} "
                f"and not {missed[0]}: they disagree which "
                "was written first."
            )
            found.append(
                Evidence(
                    kind="long-fork",
                    summary=summary,
                    operations=describe.list_event_indices(history, [one, other]),
                    details={"kind": "Long fork", "keys": [missed[0], gained[0]]},
                )
            )
    return found
