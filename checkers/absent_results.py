"""Checks imported histories in which some operations are `ok` without a result.

Verifies
    what the wrapped checker verifies, on the results that the file has. A violation among them stands.

Does not verify
    the absent results (`History.absent_results`). A client saw them, and any of them may show a violation, so
    a pass becomes unknown. That of plain `kafka` stays if only polls lack results, because it needs other
    polls to show each message.

Algorithm and source
    `harness.history.absent_results` has already taken the unknown results out of the history.

Complexity
    That of the wrapped checker.
"""

from __future__ import annotations

from dataclasses import dataclass

import msgspec

from splitbrain.checkers import Checker
from splitbrain.harness.history import INFO, History
from splitbrain.harness.history.absent_results import describe_absent_results
from splitbrain.harness.verdict import Evidence, Verdict

_POLLING = frozenset({"poll", "drain", "txn", "commit"})
"""Plain `kafka` does not use the result of a commit."""


@dataclass(frozen=True, slots=True)
class AbsentResultWrapper:
    """A wrapper of a checker that withholds its pass if the history lacks results."""

    checker: Checker
    tolerates_polls: bool = False
    """Whether a pass stays if only polls lack results."""
    by_process: bool = False
    """Whether the model tells processes apart. Then a violation does not stand after an operation became
    `info`, because the process went on under a new number."""

    @property
    def name(self) -> str:
        return self.checker.name

    def check(self, history: History) -> Verdict:
        verdict = self.checker.check(history)
        events = history.absent_results
        is_renumbered = self.by_process and (history.type[events] == INFO).any()
        if not len(events):
            return verdict
        absent, details = describe_absent_results(history), {"absent results": len(events)}
        are_polls = {history.fs[f] for f in set(history.f[events].tolist())} <= _POLLING
        is_tolerated = self.tolerates_polls and are_polls
        if verdict.valid == "invalid" and not is_renumbered:
            doubts = (
                [] if is_tolerated else [Evidence(kind="absent-results", summary=f"Not decided: {absent}.")]
            )
            return msgspec.structs.replace(verdict, doubts=[*verdict.doubts, *doubts])
        if verdict.valid == "unknown" or is_tolerated:
            summary = f"{verdict.summary} Note that {absent}."
            return msgspec.structs.replace(verdict, summary=summary, details=verdict.details | details)
        summary = f"Not decided: {absent}." + " The other operations pass." * (verdict.valid != "invalid")
        return Verdict(checker=verdict.checker, valid="unknown", summary=summary, details=details)
