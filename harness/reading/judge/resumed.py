"""The rules for a run that continues a crash image. They need only its history and its problems.

Rules
-----
1. The crash may have come before the first success of a rare operation, so `stats` does not count, provided
   that the run has read data from before the crash.
2. An exit ends the run before its final reads, without which a checker can take a lag for a loss. Only the
   exit counts then.
3. On some images, only an exit shows a bug, or only an exit or wrong data. Any other failure is in doubt.
4. A service that the crash has spared had to be started on its files. If it exits, the image proves nothing.

If the crash interrupts an adapter's maintenance operation, the operator's last steps may be missing. Wrong
data then counts only if the operation succeeds when it is repeated. If it interrupts a system file's
operation of several actions, only an exit counts.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from msgspec.structs import replace

from splitbrain.harness.faults.kinds.images import CrashImageRecord
from splitbrain.harness.faults.operations import FaultOperation, list_fault_operations
from splitbrain.harness.history import History
from splitbrain.harness.reading.judge.causes import doubt
from splitbrain.harness.reading.judge.outcomes import problem_to_outcome
from splitbrain.harness.reading.judge.refusals import REFUSED_CALL
from splitbrain.harness.store import FAILED, ProblemRecord
from splitbrain.harness.verdict import Excuse, Verdict

UNJUDGED, UNJUDGED_OUTAGES = "reads-unjudged", "outages-unjudged"
"""The codes of the two problems that invoke rule 3. Their `detail` is the reason."""

UNREAD = "unread"
"""The code of the problem that notes that a run has not judged the data from before the crash."""

_PROTECTED_EXIT = "protected-exit"
_EARLY_CRASH = Excuse("exemption", "early-crash", "The crash came before each operation had succeeded.")


class RunFacts(NamedTuple):
    verdicts: Sequence[Verdict]
    problems: Sequence[ProblemRecord]


def find_image_crash(history: History) -> FaultOperation | None:
    """Return the last crash of the image that the history continues, or None for an ordinary run."""
    starts = (operation for operation in reversed(list_fault_operations(history)) if operation.is_start)
    return next((start for start in starts if isinstance(start.record, CrashImageRecord)), None)


def has_read_earlier_data(history: History, count: int) -> bool:
    """Return whether an operation after the first `count` events got a value for a key that those have.

    An application's check reads all work, so it counts unless none of that was acknowledged before the crash.
    """
    has_work = "submit" not in history.fs or any(
        (op.f, op.type) == ("submit", "ok") for op in history.ops[:count]
    )
    if has_work and any((op.f, op.type) == ("check", "ok") for op in history.ops[count:]):
        return True
    keys = {event.key for event in history.ops[:count] if event.type == "invoke"}
    sent = {}
    for op in history.ops[count:]:
        if op.type == "invoke":
            sent[op.process] = op.value
        elif op.type == "ok" and op.key in keys and op.value not in (None, sent.get(op.process)):
            return True  # a write only returns what it has sent
    return False


def apply_image_rules(history: History, crash: FaultOperation, found: RunFacts) -> RunFacts:
    """Return the verdicts with their excuses, and the problems that count."""
    verdicts = found.verdicts
    problems = [problem for problem in found.problems if problem.code != "never-succeeded"]
    if exits := [
        problem for problem in problems if problem.kind == "crash" or problem.code == _PROTECTED_EXIT
    ]:
        violations = [verdict for verdict in verdicts if verdict.valid == "invalid"]
        others = [
            one for one in problems if one.kind in ("logged", "interrupted") or one.code == REFUSED_CALL
        ]
        return RunFacts(_doubt_all(violations, "a node had crashed"), _judge_exits(crash, exits) + others)
    limit = next((problem for problem in problems if problem.code in (UNJUDGED, UNJUDGED_OUTAGES)), None)
    if has_read_earlier_data(history, crash.begun.index):
        verdicts = [
            replace(verdict, excuse=_EARLY_CRASH)
            if (verdict.checker, verdict.valid) == ("stats", "unknown")
            else verdict
            for verdict in verdicts
        ]
    elif limit is None:
        problems.append(_note_unread_data("the workload read nothing that it had written before"))
    found = RunFacts(verdicts, [problem for problem in problems if problem is not limit])
    return found if limit is None else _apply_limit(found, limit)


def _judge_exits(crash: FaultOperation, exits: list[ProblemRecord]) -> list[ProblemRecord]:
    assert isinstance(crash.record, CrashImageRecord)
    for problem in exits:
        if problem.kind == "crash" and problem.node in crash.record.protected:
            message = f"{problem.node} must not be crashed, and did not run on a copy of its files"
            return [ProblemRecord(kind="harness", message=message, code=_PROTECTED_EXIT)]
    return exits


def _apply_limit(found: RunFacts, limit: ProblemRecord) -> RunFacts:
    why = limit.detail or limit.message
    violations = [verdict for verdict in found.verdicts if verdict.valid == "invalid"]
    failures = [
        problem
        for problem in found.problems
        if problem.kind not in ("logged", "untested") and problem_to_outcome(problem) in FAILED
    ]
    summaries = [*(verdict.summary for verdict in violations), *(problem.message for problem in failures)]
    if limit.kind == "untested":  # a stored run has the problem only if it was in doubt
        has_outage = bool(failures) or any(verdict.outcome == "liveness" for verdict in violations)
        if limit.code == UNJUDGED_OUTAGES and not has_outage:
            return found
        if not summaries:
            return RunFacts(found.verdicts, [*found.problems, _note_unread_data(why)])
        message = f"“{summaries[0]}” proves nothing, because {why}"
        limit = ProblemRecord(kind="harness", message=message, code=UNJUDGED, detail=why)
    interrupts = [problem for problem in found.problems if problem.kind == "interrupted"]
    return RunFacts(_doubt_all(violations, why), [limit, *interrupts])


def _doubt_all(violations: Sequence[Verdict], why: str) -> list[Verdict]:
    return [doubt(verdict, UNJUDGED, f"This proves nothing, because {why}.") for verdict in violations]


def _note_unread_data(why: str) -> ProblemRecord:
    return ProblemRecord(kind="untested", message=f"The data after the crash, because {why}.", code=UNREAD)
