"""Checks the sequential workload: a read that sees a client's later insert also sees its earlier ones.

Verifies
    each successful read `[key, values]`. One client inserts the parts of a key in order, and another reads
    them in reverse. Once a part is present, all following parts must be. Sequential consistency guarantees
    this, because one process made the inserts.

Does not verify
    any other aspect of sequential consistency, such as the order of different reads.

Algorithm and source
    Jepsen's "sequential" test for CockroachDB, as implemented in elle-cli.

Complexity
    O(reads x parts).
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from splitbrain.checkers._common import describe
from splitbrain.harness.history import OK, History
from splitbrain.harness.verdict import Evidence, Verdict

EVIDENCE_MAX = 5


@dataclass(frozen=True, slots=True)
class Sequential:
    """Checks that a read which sees a client's later insert also sees its earlier ones."""

    @property
    def name(self) -> str:
        return "sequential"

    def check(self, history: History) -> Verdict:
        operations = history.operations
        counts = dict.fromkeys(("all", "some", "none", "bad"), 0)
        evidence: list[Evidence] = []
        for row, value in enumerate(history.results(operations)):
            if operations.outcome[row] != OK or history.fs[operations.f[row]] != "read":
                continue
            if not isinstance(value, list) or len(value) != 2 or not isinstance(value[1], list):
                return self._build_unknown_verdict(
                    f"Not judged: {describe.describe_operation(history, row)}: that is no [key, values]."
                )
            key, parts = value
            there = [part is not None for part in parts]
            counts["all" if all(there) else "some" if any(there) else "none"] += 1
            if any(there) and not all(there[there.index(True) :]):
                counts["bad"] += 1
                if len(evidence) < EVIDENCE_MAX:
                    evidence.append(self._build_missed_insert_evidence(history, row, key, parts, there))
        reads = counts["all"] + counts["some"] + counts["none"]
        if not reads:
            return self._build_unknown_verdict("There is nothing to judge: no read succeeded.")
        return Verdict(
            checker=self.name,
            valid="invalid" if evidence else "valid",
            summary=f"{counts['bad']} of {reads} reads are wrong: {evidence[0].summary}"
            if evidence
            else f"All {reads} reads saw inserts in their order.",
            evidence=evidence,
            details=dict(counts),
        )

    def _build_missed_insert_evidence(
        self, history: History, row: int, key: Any, parts: list[Any], is_present: list[bool]
    ) -> Evidence:
        seen = is_present.index(True)
        missing = is_present.index(False, seen)
        return Evidence(
            kind="missing",
            summary=f"{describe.format_process(history, row)} read key {key}, "
            f"newest insert first: {parts}; it saw "
            f"number {len(parts) - seen} and not number {len(parts) - missing}, which was inserted before.",
            operations=describe.list_event_indices(history, [row]),
            details={"kind": "Missing"},
        )

    def _build_unknown_verdict(self, summary: str) -> Verdict:
        return Verdict(checker=self.name, valid="unknown", summary=summary)
