"""Checks that every read of a counter lies within the bounds that the additions allow.

Verifies
    for each key, that every successful read lies between these bounds:
    - lower: the increments acknowledged before the read began, plus the decrements that may have been applied
      before it ended;
    - upper: the increments that may have been applied before the read ended, plus the decrements acknowledged
      before it began.
    A failed addition was not applied, and an indeterminate one may have been. With `StaleCounter`, a read may
    miss any addition until the counter has converged. `FinalCounter` judges only the final reads.

Does not verify
    that reads agree with each other. For that, check linearizability with `--model=counter`. The verdict is
    unknown if no read succeeded, or if floating-point rounding can explain the error
    (`checkers._common.decimals`).

Algorithm and source
    Jepsen's `checker/counter`, extended to decrements.

Complexity
    O(operations x log operations).
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

import msgspec
import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers._common import describe
from splitbrain.checkers._common.decimals import (
    compute_max_rounding_error,
    is_number,
    to_exact_number,
    to_json_number,
)
from splitbrain.checkers._common.initial_values import expand_initial_option
from splitbrain.checkers._common.register_columns import NotARegister
from splitbrain.harness.history import FAIL, OK, History
from splitbrain.harness.verdict import Evidence, Models, Validity, Verdict

EVIDENCE_MAX = 5


@dataclass(frozen=True, slots=True)
class Counter:
    """Checks that every read of a counter lies within the bounds that the additions allow.

    `initial` is the initial value of all counters, or a map from key to initial value. If `stale_reads` is
    true, a read may miss any addition.

    `converges` is the number of seconds that replicas get to catch up. If it is set, the checker finds the
    last addition to any counter in the history, and ignores all reads until `converges` seconds after it.
    """

    initial: Any = None
    converges: float | None = None
    stale_reads: bool = False

    @property
    def name(self) -> str:
        return "counter"

    def check(self, history: History) -> Verdict:
        return self._check_reads(history, True)

    def _check_reads(self, history: History, is_judged: NDArray[np.bool_] | bool) -> Verdict:
        operations = history.operations
        certain = (operations.outcome == OK) & (not self.stale_reads)
        fs = [history.fs[f] for f in operations.f]
        if strange := set(fs) - {"add", "read"}:
            return self._build_unknown_verdict(
                f"Not judged: a counter has add and read, not {', '.join(sorted(strange))}."
            )
        amounts, results = history.arguments(operations), history.results(operations)
        adds = np.array([f == "add" for f in fs], np.bool_) & (operations.outcome != FAIL)
        reads = np.array([f == "read" for f in fs], np.bool_) & (operations.outcome == OK) & is_judged
        if self.converges is not None and adds.any():
            last = int(np.maximum(operations.invoke, operations.complete)[adds].max())  # some never completed
            reads &= history.time[operations.invoke] >= history.time[last] + round(self.converges * 1e9)
        for row in np.flatnonzero(adds | reads).tolist():
            value = amounts[row] if adds[row] else results[row]
            if not is_number(value):
                return self._build_unknown_verdict(
                    f"Not judged: {describe.describe_operation(history, row)}: that is no number."
                )
        if not reads.any():
            late = "" if self.converges is None else f", {self.converges:g} s after the last addition"
            return self._build_unknown_verdict(
                f"There is nothing to judge: no read succeeded{late}.", reads=0
            )
        try:
            first = expand_initial_option(history, self.initial)
        except NotARegister as error:
            return self._build_unknown_verdict(f"Not judged: {error}.")
        evidence: list[Evidence] = []
        wrong = doubtful = 0
        by_key = np.argsort(operations.key, kind="stable")
        for rows in np.split(by_key, np.flatnonzero(np.diff(operations.key[by_key])) + 1):
            added = rows[adds[rows]]
            which = rows[reads[rows]]
            if not len(which):
                continue
            key = int(operations.key[rows[0]])
            low, high = _compute_allowed_range_per_read(
                _to_lossless_array([amounts[row] for row in added]),
                operations.invoke[added],
                np.where(certain[added], operations.complete[added], -1),
                operations.invoke[which],
                operations.complete[which],
            )
            seen = _to_lossless_array([results[row] for row in which])
            held = to_exact_number(first.get(key) or 0)
            low, high = low + held, high + held
            outside: NDArray[np.bool_] = (seen < low) | (seen > high)
            numbers = [*(amounts[row] for row in added), *(results[row] for row in which)]
            if outside.any() and (slack := compute_max_rounding_error(numbers, len(numbers))):
                proven = (seen < low - slack) | (seen > high + slack)
                doubtful += int((outside & ~proven).sum())
                outside = proven
            out = np.flatnonzero(outside)
            wrong += len(out)
            for at in out[: EVIDENCE_MAX - len(evidence)].tolist():
                row = int(which[at])
                least, most = to_json_number(low[at]), to_json_number(high[at])
                bounds = f"at least {least} and at most {most} had been added"
                if held:
                    bounds = f"it held at least {least} and at most {most}, of which {first[key]} at first"
                evidence.append(
                    Evidence(
                        kind="out-of-bounds",
                        summary=f"{describe.describe_operation(history, row)}, but {bounds}.",
                        operations=describe.list_event_indices(history, [row]),
                        key=history.keys[key],
                        details={"kind": "Out of bounds"},
                    )
                )
        total = int(reads.sum())
        doubts: list[Evidence] = []
        if doubtful:
            reason = (
                f"Not decided: {doubtful} of {total} reads are out of bounds by so little that rounding may "
                "explain it. Use whole numbers."
            )
            doubts.append(Evidence(kind="rounding", summary=reason))
        valid: Validity = "valid"
        subject = "The only read is" if total == 1 else f"All {total} reads are"
        summary = f"{subject} within the bounds of what was added."
        if wrong:
            valid = "invalid"
            summary = f"{wrong} of {total} reads are out of bounds: {evidence[0].summary}"
        elif doubts:
            valid = "unknown"
            summary = doubts[0].summary
        return Verdict(
            checker=self.name,
            valid=valid,
            summary=summary,
            evidence=evidence,
            doubts=doubts,
            details={"reads": total, "adds": int(adds.sum()), "out of bounds": wrong},
        )

    def _build_unknown_verdict(self, summary: str, **details: int) -> Verdict:
        return Verdict(checker=self.name, valid="unknown", summary=summary, details=dict(details))


@dataclass(frozen=True, slots=True)
class FinalCounter:
    """Checker of a counter that only promises to converge. `initial` is as for `Counter`.

    A read is final if it is its process's last of the key, and began after every addition had ended or
    crashed.
    """

    initial: Any = None

    @property
    def name(self) -> str:
        return "counter"

    def check(self, history: History) -> Verdict:
        operations = history.operations
        is_add = np.array([f == "add" for f in history.fs], np.bool_)[operations.f]
        quiet_from = np.maximum(operations.invoke, operations.complete)[is_add].max(initial=-1)
        late = np.flatnonzero(operations.invoke > quiet_from).tolist()
        last = {(operations.process[row], operations.key[row]): row for row in late}
        is_final = np.zeros(len(operations), np.bool_)
        is_final[list(last.values())] = True
        verdict = Counter(self.initial)._check_reads(history, is_final)
        if verdict.details.get("reads") == 0:
            summary = "There is nothing to judge: no process ended with a read after the last addition."
        else:
            summary = f"Only final reads are judged. {verdict.summary}"
        return msgspec.structs.replace(verdict, summary=summary)


@dataclass(frozen=True, slots=True)
class StaleCounter:
    """Checker of a counter whose replicas may lag. Stale reads give the verdict `allowed`, and are shown as
    evidence.

    Reads must be exact from `converges` seconds after the last addition. If `converges` is None, replicas may
    lag for any time, so a counter that is still behind at the end gives `unknown`.
    """

    converges: float | None = None

    @property
    def name(self) -> str:
        return "counter"

    def check(self, history: History) -> Verdict:
        if (prefix := Counter(stale_reads=True).check(history)).valid != "valid":
            return prefix
        final = Counter(converges=self.converges or 0.0).check(history)
        if final.valid == "invalid" and self.converges is None:
            if final.details["out of bounds"] == final.details["reads"]:
                summary = f"The final reads lack additions, which may be lost or only late: {final.summary}"
                return msgspec.structs.replace(final, valid="unknown", summary=summary)
        elif final.valid != "valid":
            return final
        fresh = Counter().check(history)
        if fresh.valid != "invalid":
            return fresh
        return msgspec.structs.replace(
            fresh,
            valid="allowed",
            summary=f"Reads were stale, and no addition is lost. {fresh.summary}",
            models=Models(promised=["consistent-prefix"], broken=["linearizable"]),
        )


def _to_lossless_array(values: list[Any]) -> NDArray[Any]:
    """Convert numbers to an array that can be summed without rounding or overflow.

    The array has the type int64 if that is safe, and otherwise holds Python integers and fractions.
    """
    if float in set(map(type, values)):
        return np.array(list(map(to_exact_number, values)), object)
    return np.array(values, object if sum(map(abs, values)) >= 1 << 62 else np.int64)


def _compute_allowed_range_per_read(
    amount: NDArray[Any],
    add_invoked: NDArray[np.int64],
    add_completed: NDArray[np.int64],
    read_invoked: NDArray[np.int64],
    read_completed: NDArray[np.int64],
) -> tuple[NDArray[Any], NDArray[Any]]:
    """Return the least and the greatest value that each read may return, for a counter that starts at 0.

    Addition i adds `amount[i]`. It was invoked at event `add_invoked[i]` and completed at event
    `add_completed[i]`, which is -1 if its outcome is unknown. `read_invoked` and `read_completed` have the
    same two events for each read.
    """

    def sum_additions_before(
        effective_at: NDArray[np.int64], is_counted: NDArray[np.bool_], events: NDArray[np.int64]
    ) -> NDArray[Any]:
        """Return, for each event in `events`, the sum of the additions that took effect before that event.

        Only the additions in the mask `is_counted` count. Addition i is assumed to take effect at event
        `effective_at[i]`.
        """
        rows = np.flatnonzero(is_counted)
        rows = rows[np.argsort(effective_at[rows])]
        gained = np.zeros(len(rows) + 1, amount.dtype if len(amount) else np.int64)
        gained[1:] = np.cumsum(amount[rows])
        return gained[np.searchsorted(effective_at[rows], events)]

    certain = add_completed >= 0
    up, down = amount > 0, amount < 0
    low = sum_additions_before(add_completed, certain & up, read_invoked) + sum_additions_before(
        add_invoked, down, read_completed
    )
    high = sum_additions_before(add_invoked, up, read_completed) + sum_additions_before(
        add_completed, certain & down, read_invoked
    )
    return low, high
