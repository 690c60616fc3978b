"""Judges a history that ends early, by a hunt's budget or by pytest's `-x`. Such a run never passes.

A wrong response stays a failure. What is only missing or late is in doubt, because the rest of the run might
have shown it. So is a kind of violation that splitbrain does not know, whose checker may need final reads.
An outage that had already outlasted its deadline stays a failure. So does everything in a history with a
control: that only begins after a whole run, so only the control was cut off.
"""

from __future__ import annotations

from collections.abc import Sequence

from splitbrain.harness.faults.operations import CONTROL
from splitbrain.harness.history import COMPARE, History
from splitbrain.harness.reading.judge import causes
from splitbrain.harness.records.failure_kinds import KINDS_BY_SOURCE, LOST_WRITE, get_row, join_key
from splitbrain.harness.records.run import CUT_OFF
from splitbrain.harness.store import ProblemRecord
from splitbrain.harness.verdict import EXCUSED_BY, OUTAGE_PROVEN_AT, Verdict

_SOUND_ON_PREFIX = ("linearizable", "transactions", "unique-ids", "bank", "counter", "lifecycle")
_ABSENCES = (LOST_WRITE, "missing-ids", "not-converged", "not-empty", "stream:vanished")


def is_sound_on_prefix(verdict: Verdict) -> bool:
    """Return whether the checker needs no final reads. Others can mistake a lag at the end for a loss."""
    return verdict.checker in _SOUND_ON_PREFIX or verdict.details.get("linearizable") is True


def doubt_if_cut_off(verdict: Verdict, problems: Sequence[ProblemRecord], history: History) -> Verdict:
    """Return the verdict without the violations that the early end of its run can explain."""
    if verdict.valid != "invalid" or all(problem.code != CUT_OFF for problem in problems):
        return verdict
    if OUTAGE_PROVEN_AT in verdict.details or any(begun.f == CONTROL for begun, _ in history.nemesis):
        return verdict
    if verdict.outcome != "liveness" and "recovery" not in verdict.details.get(EXCUSED_BY, ()):
        has_final_reads = any(begun.f == COMPARE for begun, _ in history.nemesis)
        if has_final_reads or is_sound_on_prefix(verdict):
            return verdict
        seen = (found.kind for found in verdict.evidence if found.kind)
        kinds = {kind for kind in seen if _is_wrong_response(verdict.checker, kind)}
        if definite := causes.keep_evidence(verdict, kinds | causes.UNTIMED_KINDS):
            return definite
    return causes.doubt(verdict, CUT_OFF, "This proves nothing, because the run was cut off before its end.")


def _is_wrong_response(checker: str, kind: str) -> bool:
    key = KINDS_BY_SOURCE.get(source := join_key(checker, kind), source)
    return bool(get_row(key).title) and key not in _ABSENCES
