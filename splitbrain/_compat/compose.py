"""ba1630d's `checkers.compose`: several checkers as one."""

from __future__ import annotations

import traceback
from collections.abc import Sequence
from dataclasses import dataclass

import msgspec

from splitbrain.checkers import Checker
from splitbrain.harness.history import History
from splitbrain.harness.verdict import Verdict, pick_most_severe_validity

ADVICE = (
    "is deprecated: call each checker, and combine the results with "
    "splitbrain.harness.verdict.pick_most_severe_validity"
)


def guarded(checker: Checker, history: History) -> Verdict:
    """Return the checker's verdict, or `unknown` with the exception's text if it raises."""
    try:
        return checker.check(history)
    except Exception as error:
        return Verdict(
            checker=checker.name,
            valid="unknown",
            summary=f"The checker itself failed: {type(error).__name__}: {error}",
            details={"traceback": traceback.format_exc()},
            outcome="test",
        )


@dataclass(frozen=True, slots=True)
class Compose:
    """A checker that gives the worst verdict of `checkers`. `details["verdicts"]` has all of them."""

    checkers: Sequence[Checker]
    name: str = "all"

    def check(self, history: History) -> Verdict:
        verdicts = [guarded(checker, history) for checker in self.checkers]
        if not verdicts:
            return Verdict(checker=self.name, valid="unknown", summary="There was nothing to check with.")
        valid = pick_most_severe_validity(verdict.valid for verdict in verdicts)
        # A broken promise outranks a system that did not recover.
        deciding = min(
            (one for one in verdicts if one.valid == valid), key=lambda one: one.outcome != "safety"
        )
        return msgspec.structs.replace(
            deciding,
            checker=self.name,
            summary=f"{deciding.checker}: {deciding.summary}",
            details={"verdicts": [msgspec.to_builtins(verdict) for verdict in verdicts]},
        )
