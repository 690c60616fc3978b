"""Takes the permitted losses out of an application's violations, one by one.

Rules
-----
1. A loss explains only a missing ID, or a deleted one that is back, and only if it covers that operation. The
   operation then counts as timed out, and the checks are judged again.
2. A row of a check that must return nothing may be the trace of a lost write, or of any other bug. It is
   excused if another check shows that its operation was lost. It counts if no loss covers any of its
   operations. Otherwise it is in doubt.
"""

from __future__ import annotations

from collections.abc import Sequence, Set

from msgspec.structs import replace

from splitbrain.harness.errors import ErrorCode
from splitbrain.harness.history import History
from splitbrain.harness.reading.judge import causes
from splitbrain.harness.reading.judge.losses import list_lost_writes
from splitbrain.harness.reading.judge.weakening import Loss
from splitbrain.harness.records.checker import Checker
from splitbrain.harness.verdict import ROWS, Evidence, Verdict

_MAY_FOLLOW_LOSS = (
    "A loss that `unless` permits may have left these rows, but so may a bug. Return the operation's ID in "
    "each row, and add a check with `at_least_once` that lists the work which may be lost."
)


def is_application(history: History, found: Verdict) -> bool:
    """Return whether the verdict is about an application's checks."""
    return found.checker == "invariant" and "check" in history.fs


def check_without_losses(
    checker: Checker, history: History, found: Verdict, losses: Sequence[Loss]
) -> Verdict:
    """Return the verdict on what remains of `found` without the writes that the losses permit."""
    calls = ((invoke, done or invoke) for invoke, done in history.pairs() if invoke.f == "submit")
    covered = {end.index for invoke, end in calls if any(loss.covers(invoke, end) for loss in losses)}
    named = (index for one in found.evidence for index in list_lost_writes(one))
    lost = covered.intersection(named)
    rest = checker.check(_withdraw_acknowledgements(history, lost)) if lost else found
    if rest.valid != "invalid":
        return rest
    unexplained = [one for one in rest.evidence if not _is_in_each_row(lost, one)]
    doubted = [one for one in unexplained if _may_be_in_each_row(covered, one)]
    if counted := [one for one in unexplained if one not in doubted]:
        return replace(_narrow(rest, counted), doubts=[*rest.doubts, *doubted])
    if doubted:
        return causes.doubt(_narrow(rest, doubted), "unnamed-loss", _MAY_FOLLOW_LOSS)
    return causes.keep_doubts(rest, rest.doubts) or replace(rest, valid="allowed")


def _withdraw_acknowledgements(history: History, completions: Set[int]) -> History:
    ops, process = [*history.ops], int(history.process.max(initial=0))
    for invoke, done in history.pairs():
        if done and done.index in completions:
            process += 1  # a process ends with such an operation
            ops[invoke.index] = replace(invoke, process=process)
            ops[done.index] = replace(done, type="info", process=process, code=ErrorCode.INDETERMINATE)
    return History(ops)


def _is_in_each_row(completions: Set[int], evidence: Evidence) -> bool:
    return ROWS in evidence.details and not any(map(completions.isdisjoint, evidence.details[ROWS]))


def _may_be_in_each_row(completions: Set[int], evidence: Evidence) -> bool:
    """Return the same as `_is_in_each_row`, given that a row without an ID may be about any operation."""
    rows = evidence.details.get(ROWS)
    return rows is not None and not any(row and completions.isdisjoint(row) for row in rows)


def _narrow(verdict: Verdict, evidence: list[Evidence]) -> Verdict:
    summary = " ".join(one.summary for one in (*evidence, *verdict.doubts))
    return replace(verdict, summary=summary, evidence=evidence)
