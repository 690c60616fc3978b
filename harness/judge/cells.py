"""Judges one trial as evidence for a hunt, and as a cell of its checklist.

Rules
-----
1. A cell passes if the promises hold and the service returns.
2. A cell is known if it has only open failures, or an outage that is itself exempted or is the finding of an
   advisory cell. Other findings and exemptions explain no outage.
3. A cell whose fault missed has tested nothing, whatever its outcome. A failure counts even then.
"""

from __future__ import annotations

from typing import Literal

from splitbrain.harness.store import KEPT
from splitbrain.harness.store.failure_kinds import NOT_RECOVERED
from splitbrain.harness.store.night import STOPPED, EntryRecord

CellStatus = Literal["failed", "known", "passed", "no verdict", "missed", "not tried"]
"""The stronger evidence comes first."""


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


def has_verdict(entry: EntryRecord) -> bool:
    return judge_cell(entry) in ("failed", "known", "passed")
