"""Checks imported histories in which some operations are `ok` without a result.

Verifies
    what the wrapped checker verifies, on the results that the file has. A violation among them stands.

Does not verify
    the absent results (`History.absent_results`). A client saw them, and any of them may show a violation, so
    a pass becomes unknown. Kafka's pass stays, because it needs other polls to show each message.

Algorithm and source
    `harness.history.absent_results` has already taken the unknown results out of the history.

Complexity
    That of the wrapped checker.
"""

from __future__ import annotations

from dataclasses import dataclass

import msgspec

from splitbrain.checkers import Checker
from splitbrain.harness.history import History
from splitbrain.harness.history.absent_results import describe_absent_results
from splitbrain.harness.verdict import Verdict


@dataclass(frozen=True, slots=True)
class AbsentResultWrapper:
    """A wrapper of a checker that withholds its pass if the history lacks results."""

    checker: Checker

    @property
    def name(self) -> str:
        return self.checker.name

    def check(self, history: History) -> Verdict:
        verdict = self.checker.check(history)
        if not len(history.absent_results) or verdict.valid == "invalid":
            return verdict
        absent, details = describe_absent_results(history), {"absent results": len(history.absent_results)}
        if verdict.valid == "unknown" or self.name == "kafka":
            summary = f"{verdict.summary} Note that {absent}."
            return msgspec.structs.replace(verdict, summary=summary, details=verdict.details | details)
        summary = f"Not decided: {absent}. The other operations pass."
        return Verdict(checker=verdict.checker, valid="unknown", summary=summary, details=details)
