"""Counts the outcomes of each function.

Verifies
    that every function succeeded at least once. Otherwise, or if there are no operations, the verdict is
    unknown. Jepsen calls such a history invalid, but a cas may rightly never succeed, and a system that
    refuses everything violates no safety property. A function that the system does not support is reported,
    and does not affect the verdict.

Does not verify
    any promise.

Algorithm and source
    Counting, as in Jepsen's `checker/stats`.

Complexity
    O(operations).
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

import numpy as np

from splitbrain.harness.errors import ErrorCode
from splitbrain.harness.history import FAIL, INFO, OK, OPEN, History
from splitbrain.harness.support.terminal import inflect
from splitbrain.harness.verdict import Validity, Verdict

_OUTCOMES = {"ok": OK, "fail": FAIL, "info": INFO, "open": OPEN}


@dataclass(frozen=True, slots=True)
class Stats:
    """A checker that counts the outcomes of each function, and requires each to succeed at least once."""

    @property
    def name(self) -> str:
        return "stats"

    def check(self, history: History) -> Verdict:
        operations = history.operations
        counts: dict[str, dict[str, int]] = {}
        for f in np.unique(operations.f).tolist():
            mine = operations.outcome[operations.f == f]
            counts[history.fs[f]] = {
                name: int((mine == code).sum()) for name, code in _OUTCOMES.items() if (mine == code).any()
            }
        never = [f for f, outcomes in counts.items() if not outcomes.get("ok")]
        lacking = (
            sorted({op.f for op in history.ops if op.error_code == ErrorCode.UNSUPPORTED} & {*never})
            if never
            else []
        )
        never = [f for f in never if f not in lacking]
        details: dict[str, Any] = {"counts": counts}
        valid: Validity = "valid"
        if not counts:
            valid, summary = "unknown", "No client did anything."
        elif never:
            valid = "unknown"
            tried = ", ".join(f"{f} ({sum(counts[f].values())} tried)" for f in never)
            summary = f"Never succeeded: {tried}."
        else:
            ok = int((operations.outcome == OK).sum())
            summary = f"{ok} of {len(operations)} {inflect('operation', len(operations))} succeeded."
        if lacking:
            details["untested"] = (
                f"The system has no {', '.join(lacking)}: only the other operations were tested."
            )
            summary += f" {details['untested']}"
        return Verdict(checker=self.name, valid=valid, summary=summary, details=details)
