"""Judges one trial as evidence for a hunt, and as a cell of its checklist.

Rules
-----
1. A cell passes if the promises hold and the service returns.
2. A cell is known if it has only open failures, or an outage that is itself exempted or that an earlier
   release stored as a finding. Other findings and exemptions explain no outage.
3. A cell whose fault missed has tested nothing, whatever its outcome. A failure counts even then.
4. A hunt aims faults at every node, also at one that nothing replaces. Unless the system declares a failover,
   an outage during such a fault is a measurement, and costs no verdict. No declaration covers the
   cells that cut only some of a node's links.
"""

from __future__ import annotations

from typing import Literal

from msgspec.structs import replace

from splitbrain.harness.faults.timeline import find_last_heal_time_ns
from splitbrain.harness.history import History
from splitbrain.harness.reading.judge.judgement import decide
from splitbrain.harness.records.failure_kinds import NOT_RECOVERED
from splitbrain.harness.store import KEPT, Results
from splitbrain.harness.store.night import STOPPED, EntryRecord
from splitbrain.harness.verdict import Verdict

CellStatus = Literal["failed", "known", "passed", "no verdict", "missed", "not tried"]
"""The stronger evidence comes first."""

_NO_FAILOVER = "No operation succeeded during the faults. The system promises no failover."


def judge_cell(entry: EntryRecord) -> CellStatus:
    if not entry.trial_runs:
        has_begun = entry.state == "interrupted" and entry.reason_code != STOPPED
        return "no verdict" if has_begun else "not tried"
    run = entry.trial_runs[0]
    trial = run.trial
    assert trial is not None
    if run.is_red:
        return "failed"
    if run.counted_outcome not in KEPT:
        return "missed" if trial.exercise and trial.exercise.has_missed else "no verdict"
    if run.is_open:
        return "known"
    if trial.exercise and not trial.exercise.faults:
        return "missed"
    if trial.impact and not trial.impact.has_returned:
        is_explained = entry.is_advisory or any(one.key == NOT_RECOVERED for one in trial.impact.damage)
        return "known" if run.outcome == "allowed" and is_explained else "no verdict"
    return "passed"


def is_about_unserved_majority(verdict: Verdict) -> bool:
    return any(evidence.kind == "majority-unserved" for evidence in verdict.evidence)


def accept_missing_failover(results: Results, history: History) -> None:
    """Apply rule 4 to a trial's results, unless its faults met a system that had never served."""
    if any(map(is_about_unserved_majority, results.verdicts)) and _has_served_before_heal(history):
        results.verdicts = [
            replace(one, valid="valid", summary=_NO_FAILOVER) if is_about_unserved_majority(one) else one
            for one in results.verdicts
        ]
        decision = decide(results.verdicts, results.problems, safety_only=False)
        if results.outcome == "unknown" and decision.outcome in (*KEPT, "unknown"):
            results.outcome, results.summary = decision.outcome, decision.summary


def _has_served_before_heal(history: History) -> bool:
    heal_ns = find_last_heal_time_ns(history) or 0
    return any(event.type == "ok" and event.time < heal_ns for event in history.ops)
