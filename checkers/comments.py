"""Checks the comments workload: a read that sees a write also sees all writes that preceded it.

Verifies
    that a read which sees a value also sees every value whose write completed before that value's write
    began. Strict serializability guarantees this, but linearizability of each key alone does not.

Does not verify
    values that were read but never written, the freshness of reads, or lost writes that no later write
    reveals. The verdict is unknown without a read and a write.

Algorithm and source
    Jepsen's "comments" test for CockroachDB, as implemented in elle-cli.

Complexity
    O(reads x writes).

The operations are `write` of a unique value, and `read` of all values. A value may be written again if its
write failed or was indeterminate.
"""

from __future__ import annotations

from bisect import bisect_left
from dataclasses import dataclass
from typing import Any

from splitbrain.checkers._common import describe
from splitbrain.harness.history import FAIL, OK, History
from splitbrain.harness.verdict import Evidence, Verdict

EVIDENCE_MAX = 5


@dataclass(frozen=True, slots=True)
class Comments:
    """Checks that a read which sees a write also sees all writes that completed before that write began."""

    @property
    def name(self) -> str:
        return "comments"

    def check(self, history: History) -> Verdict:
        operations = history.operations
        fs = [history.fs[f] for f in operations.f]
        if strange := set(fs) - {"write", "read"}:
            return self._build_unknown_verdict(
                f"Not judged: comments have write and read, not {', '.join(sorted(strange))}."
            )
        values = [_to_hashable(value) for value in history.arguments(operations)]
        # For each value: the first write that may have stored it, and the first acknowledged write.
        writer: dict[Any, int] = {}
        known: dict[Any, int] = {}
        for row, f in enumerate(fs):
            if f != "write":
                continue
            first = writer.setdefault(values[row], row)
            if operations.outcome[first] == FAIL != operations.outcome[row]:
                writer[values[row]] = row
            if operations.outcome[row] == OK:
                first = known.setdefault(values[row], row)
                if operations.complete[row] < operations.complete[first]:
                    known[values[row]] = row
        # Sort acknowledged writes by completion, so that those before any event form a prefix.
        over = sorted((int(operations.complete[row]), row, value) for value, row in known.items())
        ends = [end for end, _, _ in over]
        evidence: list[Evidence] = []
        wrong = reads = 0
        for row, value in enumerate(history.results(operations)):
            if fs[row] != "read" or operations.outcome[row] != OK:
                continue
            if not isinstance(value, list | tuple | None):
                return self._build_unknown_verdict(
                    f"Not judged: {describe.describe_operation(history, row)}: that is no set of values."
                )
            reads += 1
            seen = {_to_hashable(one) for one in value or ()}
            written = [one for one in seen if one in writer]
            if not written:
                continue
            last = max(written, key=lambda one: int(operations.invoke[writer[one]]))
            due = bisect_left(ends, int(operations.invoke[writer[last]]))
            missing = [by for _, by, one in over[:due] if one not in seen]
            if missing:
                wrong += 1
                if len(evidence) < EVIDENCE_MAX:
                    evidence.append(
                        self._build_missed_writes_evidence(history, row, values, missing, writer[last])
                    )
        if not reads or not writer:
            return self._build_unknown_verdict(
                "There is nothing to judge: no read succeeded, or nothing was written."
            )
        return Verdict(
            checker=self.name,
            valid="invalid" if wrong else "valid",
            summary=f"{wrong} of {reads} reads are wrong: {evidence[0].summary}"
            if wrong
            else f"All {reads} reads saw every write that preceded the writes they saw.",
            evidence=evidence,
            details={"reads": reads, "wrong": wrong},
        )

    def _build_missed_writes_evidence(
        self, history: History, read: int, values: list[Any], missing: list[int], later: int
    ) -> Evidence:
        """Build the evidence for a read that saw the write `later` but not the earlier writes in
        `missing`."""
        first = missing[0]
        more = f" (and {len(missing) - 1} more)" if len(missing) > 1 else ""
        return Evidence(
            kind="missing",
            summary=f"{describe.format_process(history, read)} saw "
            f"{values[later]} and not {values[first]}{more}, "
            f"which was written before: {describe.describe_operation(history, first)}, "
            f"then {describe.describe_operation(history, later)}.",
            operations=describe.list_event_indices(history, [first, later, read]),
            details={"kind": "Missing", "missing": len(missing)},
        )

    def _build_unknown_verdict(self, summary: str) -> Verdict:
        return Verdict(checker=self.name, valid="unknown", summary=summary)


def _to_hashable(value: Any) -> Any:
    """Return a hashable form of the value."""
    return value if isinstance(value, int | str | None) else str(value)
