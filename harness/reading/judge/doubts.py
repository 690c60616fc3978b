"""Doubts a missed time bound if the system may not be to blame. Such a run does not pass.

Rules
-----
1. A time bound holds in a healthy cluster. If a node had crashed or the system had not recovered, a verdict
   that rests only on such a bound is `unknown`. A crash does not excuse a bound that was missed well before.
2. The problems in `LIVENESS_EXCUSES` put every failure to recover in doubt too.
3. A checker's time bound cannot be extended. If one is missed on a saturated machine, the run has no verdict.
   The exceptions are a verdict with a control (`harness.verdict.CONTROLLED`), and an outage that the nodes'
   waits for a processor cannot explain (`harness.run.starvation`).
4. An application that is still not answering on a saturated machine may not have finished its work. So a
   check's unwanted rows and missing IDs prove nothing then. Nor do they under a very large clock skew.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import msgspec

from splitbrain.harness.errors import ErrorCode
from splitbrain.harness.faults.kinds.disks import CrashPointRecord
from splitbrain.harness.faults.kinds.processes import PowerRecord
from splitbrain.harness.faults.timeline import list_injected_faults
from splitbrain.harness.history import History
from splitbrain.harness.reading.judge.causes import UNTIMED_KINDS
from splitbrain.harness.reading.judge.outcomes import verdict_to_outcome
from splitbrain.harness.records.checker import Checker
from splitbrain.harness.store import Outcome, ProblemRecord
from splitbrain.harness.verdict import CONTROLLED, EXCUSED_BY, LIVENESS_EXCUSES, Excuse, Verdict

CROWDED = "A time bound was missed while the processors were saturated, which says nothing of the system"
SATURATION = ProblemRecord(kind="crowded", message=CROWDED, code="saturated")

_EXCUSE_REASONS = {
    "crash": "a node had crashed",
    "recovery": "the system had not recovered",
    "crowded": "the processors were saturated",
    "speed": "the cluster ran faster than normal",
    "client": "the client program had broken",
    "clock": "the heal had set a clock back",
    "switch": "splitbrain's own switch could not keep up with the traffic",
    "tracer": "the tracer may have crashed a node",
    "probe": "a health probe had restarted a node",
    "interrupted": "the run was interrupted before the longest wait was over",
}

PRECAUTIONS = ("speed", "clock", "switch")
"""The problems that count only in a run that has missed a time bound."""
ENDED_BY_RESTART = "ended-by-restart"
"""The code of another such problem: all errors ended when the client program was restarted."""
RESTART_PATIENCE_SECONDS = 3.0
"""How long a client program's errors must last before the run restarts it."""

OVERLOADED = "overloaded"
"""The status of a problem if the system still did not serve, and the processors were saturated."""

CLOCK_SKEW = "clock-skew"
"""The code of the problem that unfinished work may only be due after the run."""
_SKEWED = Excuse("doubt", CLOCK_SKEW, "This proves nothing, because a clock fault may have delayed the work.")

UNCLEAR_RESPONSES: Mapping[str | None, tuple[str, str]] = {
    ErrorCode.UNFAMILIAR_RESPONSE: (
        "giving responses whose meaning is not known",
        "the system's responses were not understood",
    ),
    ErrorCode.FOREIGN_VALUE: ("returning values that no client wrote", "the reads were not understood"),
    ErrorCode.LOGIN_REJECTED: ("rejecting the set-up's login", "the set-up's login was no longer valid"),
}
"""For the errors that a serving node may give: what the node kept doing, and why a verdict proves nothing."""

_UNFINISHED_KINDS = frozenset({"not-empty", "missing", "deleted", "replicas-differ"})

EXIT_SECONDS = 5.0
"""How long a crashing process may have been out of service before it exits."""

_TIMED = ("setup", "recovery", "no-success", "injection", "crowded")
"""The problems that a lack of time can cause."""


class TimingSensitiveChecker:
    """A wrapper for a checker whose violations may be caused by a slow machine instead of a bug.

    With `--speed`, the machine seems slower to the cluster. The wrapper therefore adds "speed" to the
    possible excuses of an invalid verdict, unless some of its evidence does not depend on timing.
    """

    def __init__(self, checker: Checker) -> None:
        self._checker = checker
        self.name = checker.name

    def check(self, history: History) -> Verdict:
        verdict = self._checker.check(history)
        if verdict.valid != "invalid" or any(one.kind in UNTIMED_KINDS for one in verdict.evidence):
            return verdict
        excuses = [*verdict.details.get(EXCUSED_BY, ()), "speed"]
        return msgspec.structs.replace(verdict, details={**verdict.details, EXCUSED_BY: excuses})


_PATHS_SHOWN = 5


def is_precaution(problem: ProblemRecord) -> bool:
    return problem.kind in PRECAUTIONS or problem.code == ENDED_BY_RESTART


def has_missed_time_bound(verdicts: Sequence[Verdict], problems: Sequence[ProblemRecord]) -> bool:
    """Return whether a lack of time can have caused any of the verdicts or problems."""
    return any(problem.kind in _TIMED for problem in problems) or any(
        map(_can_slowness_explain_verdict, verdicts)
    )


def drop_outdated_excuses(problems: Sequence[ProblemRecord]) -> Sequence[ProblemRecord]:
    """Return the problems without the excuse of one recovery, if another one failed on idle processors."""
    has_failed = any(problem.kind == "recovery" for problem in problems)
    return [problem for problem in problems if not (has_failed and problem.kind == "crowded")]


def can_saturation_explain(
    verdicts: Sequence[Verdict], problems: Sequence[ProblemRecord], outcome: Outcome
) -> bool:
    """Return whether saturated processors can explain a failure of a run with this outcome."""
    failed = [verdict for verdict in verdicts if verdict.valid == "invalid"]
    has_waited_in_vain = any(problem.kind == "recovery" for problem in problems)
    if has_waited_in_vain or all(verdict.details.get(CONTROLLED) for verdict in failed):
        return False
    return outcome == "no liveness" or any("crowded" in _list_excusing_problem_kinds(one) for one in failed)


def has_only_outages_in_doubt(verdicts: Sequence[Verdict], problems: Sequence[ProblemRecord]) -> bool:
    """Return whether the violations of safety, if any, count on a saturated machine too."""
    load = [SATURATION, *(one for one in problems if one.kind == "crowded")]
    return all(
        downgrade_unreliable_verdict(one, load) is one for one in verdicts if one.outcome != "liveness"
    )


def doubt_outages(
    verdicts: Sequence[Verdict], problems: Sequence[ProblemRecord]
) -> tuple[list[Verdict], list[ProblemRecord]]:
    """Return the verdicts and problems, with a doubt on each failure to recover if rule 2 applies."""
    doubt = _find_doubt(LIVENESS_EXCUSES, [one for one in problems if one.excuse is None])
    replace = msgspec.structs.replace
    return (
        [
            replace(one, excuse=one.excuse or doubt) if verdict_to_outcome(one) == "no liveness" else one
            for one in verdicts
        ],
        [replace(one, excuse=one.excuse or doubt) if one.kind == "recovery" else one for one in problems],
    )


def excuse_verdict(verdict: Verdict, problems: Sequence[ProblemRecord], history: History) -> Verdict:
    """Return the verdict, as `unknown` if a problem that arose early enough may have caused it."""
    return downgrade_unreliable_verdict(verdict, _drop_crashes_after_evidence(problems, verdict, history))


def downgrade_unreliable_verdict(verdict: Verdict, problems: Sequence[ProblemRecord]) -> Verdict:
    """Change an `invalid` verdict to `unknown` if a problem of the run may have caused it.

    Examples of such problems are a crashed node and an overloaded machine. The changed verdict keeps its
    evidence. Any other verdict is returned unchanged.
    """
    excuses = _list_excusing_problem_kinds(verdict)
    if may_show_unfinished_work(verdict) and any(one.status == OVERLOADED for one in problems):
        excuses = [*excuses, "crowded", "recovery"]
    is_skewed = may_show_unfinished_work(verdict) and any(one.code == CLOCK_SKEW for one in problems)
    if (doubt := _SKEWED if is_skewed else _find_doubt(excuses, problems)) is None:
        return verdict
    summary = f"{doubt.reason.removesuffix('.')}: {verdict.summary}"
    return msgspec.structs.replace(verdict, valid="unknown", summary=summary, excuse=doubt)


def _find_doubt(kinds: Sequence[str], problems: Sequence[ProblemRecord]) -> Excuse | None:
    """Return the doubt that a problem of one of these kinds raises, or None if there is no such problem."""
    for kind, reason in _EXCUSE_REASONS.items():
        if kind in kinds and (codes := {problem.code for problem in problems if problem.kind == kind}):
            if codes <= UNCLEAR_RESPONSES.keys():
                reason = next(why for code, (_, why) in UNCLEAR_RESPONSES.items() if code in codes)
            return Excuse("doubt", kind, f"This proves nothing, because {reason}.")
    return None


def may_show_unfinished_work(verdict: Verdict) -> bool:
    """Return whether an application's checks found only what its workers could still put right."""
    kinds = {evidence.kind for evidence in verdict.evidence}
    return verdict.valid == "invalid" and verdict.checker == "invariant" and kinds <= _UNFINISHED_KINDS


def _drop_crashes_after_evidence(
    problems: Sequence[ProblemRecord], verdict: Verdict, history: History
) -> Sequence[ProblemRecord]:
    """Return the problems, without node crashes that happened after the verdict's violations.

    A crash well after the last operation in the evidence cannot have caused them, so it must not excuse the
    verdict.
    """
    if "crash" not in _list_excusing_problem_kinds(verdict) or all(
        problem.at is None for problem in problems
    ):
        return problems
    if not verdict.evidence or not all(evidence.operations for evidence in verdict.evidence):
        return problems
    last = max(max(evidence.operations) for evidence in verdict.evidence)
    if any(invocation.index <= last and completion is None for invocation, completion in history.pairs()):
        return problems  # an operation that never completed may have become late at any time
    latest = history.ops[last].time / 1e9 + EXIT_SECONDS
    return [problem for problem in problems if problem.at is None or problem.at <= latest]


def _can_slowness_explain_verdict(verdict: Verdict) -> bool:
    """Return whether a slow machine could have caused the verdict.

    It could if the verdict reports a missed time bound, or nodes that did not serve requests.
    """
    if verdict.valid == "unknown":
        kinds = {evidence.kind for evidence in verdict.evidence}
        return verdict.outcome == "liveness" or "majority-unserved" in kinds
    return "speed" in _list_excusing_problem_kinds(verdict)


def _list_excusing_problem_kinds(verdict: Verdict) -> Sequence[str]:
    """Return the kinds of problem, such as "crash", that could explain the verdict's violations.

    If the run had such a problem, the verdict is not trusted, and becomes `unknown`.
    """
    if verdict.valid != "invalid":
        return ()
    excuses = verdict.details.get(EXCUSED_BY, ())
    if "crash" in excuses:
        excuses = [*excuses, "tracer"]
    return (
        [*excuses, "speed", "client", "clock", "tracer", "probe", "switch"]
        if "crowded" in excuses or verdict.outcome == "liveness"
        else excuses
    )


def doubt_unreached_files(history: History) -> Verdict | None:
    """Return a doubt if a node that promises durability had written files which its power cut spared."""
    records = (one.record for one in list_injected_faults(history))
    cuts = [one for one in records if isinstance(one, PowerRecord | CrashPointRecord)]
    nodes = sorted({node for cut in cuts for node in cut.unreached})
    paths = sorted({path for cut in cuts for some in cut.unreached.values() for path in some})
    if not paths:
        return None
    shown = ", ".join(paths[:_PATHS_SHOWN]) + (" and more" if paths[_PATHS_SHOWN:] else "")
    summary = (
        f"The power cuts of {', '.join(nodes)} did not reach what was written to {shown}, so they tested no "
        "durability of it. Keep all files that change under load in the working directory, `{data}` (in an "
        "adapter: `cluster.get_home_directory(node)/data`), and logs there or on the standard output. If the "
        'system does not promise durability, declare `unless = "power cut"`.'
    )
    return Verdict(checker="durability", valid="unknown", outcome="test", summary=summary)


def doubt_unsynced_disks(history: History) -> Verdict | None:
    """Return a doubt if a system that promises durability had synced no disk that a power cut hit."""
    cuts = [one.record for one in list_injected_faults(history) if isinstance(one.record, PowerRecord)]
    nodes = sorted({node for cut in cuts if cut.has_synced is False for node in cut.aimed_nodes})
    if not nodes or any(cut.has_synced for cut in cuts):
        return None
    summary = (
        f"Nothing on the disk of {', '.join(nodes)} was synced under load, so the power cuts tested no "
        "durability: the data may lie elsewhere, such as in /tmp. Keep it in the working directory, `{data}` "
        "(in an adapter: `cluster.get_home_directory(node)/data`), and sync it. If the system does not "
        'promise that, declare `unless = "power cut"`.'
    )
    return Verdict(checker="durability", valid="unknown", outcome="test", summary=summary)
