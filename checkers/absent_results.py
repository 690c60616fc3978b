"""Checks imported histories in which some operations are `ok` without a result.

Verifies
    what the wrapped checker verifies, on the results that the file has. A violation among them stands.

Does not verify
    the absent results (`History.absent_results`). A client saw them, and any of them may show a violation, so
    a pass becomes unknown. That of plain `kafka` stays if only polls lack results, because it needs other
    polls to show each message. A violation is unknown if it needs a timeout that is recorded as `fail` to
    have had no effect.

Algorithm and source
    `harness.history.absent_results` has already taken the unknown results out of the history.

Complexity
    That of the wrapped checker.
"""

from __future__ import annotations

from dataclasses import dataclass

import msgspec
import numpy as np

from splitbrain.checkers import Checker
from splitbrain.harness.history import FAIL, History, words
from splitbrain.harness.history.absent_results import describe_absent_results
from splitbrain.harness.history.table import READS
from splitbrain.harness.verdict import Evidence, Verdict

_POLLING = frozenset({"poll", "drain", "txn", "commit"})
"""Plain `kafka` does not use the result of a commit."""


@dataclass(frozen=True, slots=True)
class AbsentResultWrapper:
    """A wrapper of a checker that withholds its pass if the history lacks results."""

    checker: Checker
    tolerates_polls: bool = False
    """Whether a pass stays if only polls lack results."""

    @property
    def name(self) -> str:
        return self.checker.name

    def check(self, history: History) -> Verdict:
        verdict = self.checker.check(history)
        if verdict.valid == "invalid" and (relaxed := _reopen_failed_timeouts(history)):
            found, verdict = verdict, self.checker.check(relaxed)
            if verdict.valid != "invalid":
                doubt = "Not decided: a timeout is recorded as fail, and not as info. If none took effect"
                return Verdict(checker=found.checker, valid="unknown", summary=f"{doubt}: {found.summary}")
        events = history.absent_results
        if not len(events):
            return verdict
        absent, details = describe_absent_results(history), {"absent results": len(events)}
        are_polls = {history.fs[f] for f in set(history.f[events].tolist())} <= _POLLING
        is_tolerated = self.tolerates_polls and are_polls
        if verdict.valid == "invalid":
            doubts = (
                [] if is_tolerated else [Evidence(kind="absent-results", summary=f"Not decided: {absent}.")]
            )
            return msgspec.structs.replace(verdict, doubts=[*verdict.doubts, *doubts])
        if verdict.valid == "unknown" or is_tolerated:
            summary = f"{verdict.summary} Note that {absent}."
            return msgspec.structs.replace(verdict, summary=summary, details=verdict.details | details)
        summary = f"Not decided: {absent}. The other operations pass."
        return Verdict(checker=verdict.checker, valid="unknown", summary=summary, details=details)


def _reopen_failed_timeouts(history: History) -> History | None:
    """Return the history with `info` for each update that failed with a timeout, or None if there is none."""
    operations = history.operations
    is_update = np.array([f not in READS for f in history.fs], np.bool_)[operations.f]
    failed = operations.take(is_update & (operations.outcome == FAIL))
    pairs = ((history.ops[a], history.ops[b]) for a, b in np.column_stack([failed.invoke, failed.complete]))
    if not (timeouts := [pair for pair in pairs if words.is_timeout(pair[1].code or pair[1].error)]):
        return None
    ops, replace = [*history.ops], msgspec.structs.replace
    for process, (begun, ended) in enumerate(timeouts, int(history.process.max()) + 1):
        ops[begun.index] = replace(begun, process=process, first_process=begun.client)
        ops[ended.index] = replace(ended, type="info", process=process, first_process=begun.client)
    return History(ops, source=history.source, lines=history.lines, by_time=history.by_time)
