"""Checks the bank workload: transfers move money between accounts, so the total never changes.

Verifies
    that no successful read (a map from account to balance) has one of these errors:
    - *wrong total*: the balances do not sum to the total;
    - *negative balance*: a balance is below zero, unless `negative_balances` is set;
    - *unknown account*: an account is not in the first read that completed;
    - *no balance*: a balance is not a number.
    Snapshot isolation rules out all of them, because a transfer is visible either completely or not at all.

Does not verify
    that a transfer took effect or was rightly refused, the individual balances, or that reads are fresh.
    The verdict is unknown if no read succeeded, or if floating-point rounding can explain a wrong total
    (`checkers._common.decimals`). It is also unknown if the reads show none of many transfers, because a
    store that drops every write also keeps its total.

Algorithm and source
    Jepsen's `tests/bank`, in elle-cli's variant: the accounts and the total default to those of the first
    read.

Complexity
    O(reads x accounts).
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from fractions import Fraction
from typing import Any

from splitbrain.checkers._common import describe
from splitbrain.checkers._common.decimals import (
    Number,
    compute_max_rounding_error,
    is_number,
    sum_exactly,
    to_exact_number,
    to_json_number,
)
from splitbrain.checkers._common.findings import select_examples
from splitbrain.harness.history import OK, History
from splitbrain.harness.verdict import Evidence, Validity, Verdict

EVIDENCE_MAX = 5
UNSEEN_MAX = 20
"""The number of transfers that may leave no trace in reads, because they cancel out or the reads are
stale."""
_ROUNDED = "Rounded"
"""The error kind of a wrong total that rounding can explain. It makes the verdict unknown."""


@dataclass(frozen=True, slots=True)
class Bank:
    """Checks that the balances in every read sum to `total`, which defaults to the sum in the first read."""

    total: float | None = None
    negative_balances: bool = False

    @property
    def name(self) -> str:
        return "bank"

    def check(self, history: History) -> Verdict:
        if strange := set(history.fs) & _list_invoked_functions(history) - {"read", "transfer"}:
            return _build_unknown_verdict(
                f"Not judged: a bank has read and transfer, not {', '.join(sorted(strange))}."
            )
        operations = history.operations
        reads = [
            (row, value)
            for row, value in enumerate(history.results(operations))
            if operations.outcome[row] == OK and history.fs[operations.f[row]] == "read"
        ]
        for row, value in reads:
            if not isinstance(value, dict):
                return _build_unknown_verdict(
                    f"Not judged: {describe.describe_operation(history, row)}: that is no map of balances."
                )
        if not reads:
            return _build_unknown_verdict("There is nothing to judge: no read succeeded.")
        _, first = min(reads, key=lambda read: int(operations.complete[read[0]]))
        accounts = set(first)
        total = (
            sum_exactly(_keep_only_numbers(first.values()))
            if self.total is None
            else to_exact_number(self.total)
        )
        additions = len(operations) + len(accounts)
        errors: dict[str, list[tuple[int, str]]] = {}
        for row, balances in reads:
            found = self._find_balance_error(balances, accounts, total, additions)
            if found is not None:
                errors.setdefault(found[0], []).append((row, found[1]))
        rounded = errors.pop(_ROUNDED, [])
        evidence = [
            Evidence(
                kind=describe.slugify(kind),
                summary=f"{kind}: {describe.format_process(history, row)} {what} "
                f"({describe.format_event_time(history, event)}).",
                operations=describe.list_event_indices(history, [row]),
                details={"kind": kind},
            )
            for kind, rows in errors.items()
            for row, what in rows[:2]
            for event in [int(operations.complete[row])]
        ]
        count = sum(map(len, errors.values()))
        doubts: list[Evidence] = []
        if rounded:
            row, what = rounded[0]
            reason = (
                f"Not decided: {describe.format_process(history, row)} {what}, "
                f"and {len(rounded)} of {len(reads)} reads "
                "are off by so little that rounding may explain it. Use whole numbers, such as cents."
            )
            doubts.append(Evidence(kind="rounding", summary=reason))
        valid: Validity = "valid"
        subject = "The only read sums" if len(reads) == 1 else f"All {len(reads)} reads sum"
        summary = f"{subject} to {to_json_number(total)}."
        if evidence:
            valid = "invalid"
            summary = f"{count} of {len(reads)} reads are wrong: {evidence[0].summary}"
        elif doubts:
            valid = "unknown"
            summary = doubts[0].summary
        elif (unseen := _count_transfers_missing_from_reads(history, reads)) > UNSEEN_MAX:
            valid = "unknown"
            summary = (
                f"Nothing was tested: all {len(reads)} reads show the same balances, although {unseen} "
                "transfers were acknowledged. Check that the client commits."
            )
        return Verdict(
            checker=self.name,
            valid=valid,
            summary=summary,
            evidence=select_examples(evidence, EVIDENCE_MAX),
            doubts=doubts,
            details={
                "reads": len(reads),
                "total": to_json_number(total),
                "errors": {kind: len(rows) for kind, rows in errors.items()},
            },
        )

    def _find_balance_error(
        self, balances: dict[Any, Any], accounts: set[Any], total: Number, additions: int
    ) -> tuple[str, str] | None:
        """Return (title, description) of the first error in one read's balances, or None if they are right.

        The read may show only known `accounts`, and its balances must be numbers that sum to `total`. They
        must not be negative, unless the checker was configured to allow that. `additions` is the number of
        floating-point additions so far, which bounds the rounding error of the sum.
        """
        if strangers := [account for account in balances if account not in accounts]:
            return "Unknown account", f"read {strangers[0]!r}, which the first read did not have"
        numbers = _keep_only_numbers(balances.values())
        if len(numbers) < len(balances):
            empty = next(
                account for account, balance in balances.items() if not _keep_only_numbers([balance])
            )
            return (
                "No balance",
                f"read {describe.format_value_shortened(balances[empty])} as the balance of account {empty}",
            )
        if (found := sum_exactly(numbers)) != total:
            off = abs(Fraction(found - total)) > compute_max_rounding_error(numbers, additions)
            what = f"read balances that sum to {to_json_number(found)}, not {to_json_number(total)}"
            return "Wrong total" if off else _ROUNDED, what
        if not self.negative_balances and (below := min(numbers, default=0)) < 0:
            return "Negative balance", f"read a balance of {below}"
        return None


def _count_transfers_missing_from_reads(history: History, reads: Sequence[tuple[int, Any]]) -> int:
    """Count the successful transfers that no read reflects, in a history whose reads are all identical.

    Return 0 if any two reads returned different balances. A transfer counts only if it completed before the
    last read began. `reads` has the row and the balances of each read.
    """
    if any(balances != reads[0][1] for _, balances in reads):
        return 0
    operations, rows = history.operations, [row for row, _ in reads]
    earlier = (operations.outcome == OK) & (operations.complete < operations.invoke[rows].max())
    return int(earlier.sum() - earlier[rows].sum())


def _list_invoked_functions(history: History) -> set[str]:
    """Return the functions that clients invoked."""
    return {history.fs[f] for f in set(history.operations.f.tolist())}


def _keep_only_numbers(values: Iterable[Any]) -> list[float]:
    return [value for value in values if is_number(value)]


def _build_unknown_verdict(summary: str) -> Verdict:
    return Verdict(checker="bank", valid="unknown", summary=summary)
