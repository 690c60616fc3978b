"""Checks that the system recovered each time that its faults had ended, and stores the account of service.

Verifies
    that in each period without a fault, every operation was served as before by the deadline, whatever
    repaired it later. A recovery that the next fault interrupted before its deadline is reported as not seen.
    Shorter outages must not keep returning after the deadline.

Does not verify
    service during faults. A system that still serves worse when the run ends is reported by
    `checkers.evidence.operations`, for whose evidence the run has waited.

Algorithm and source
    The law of `checkers._common.recovery`, on each period of `checkers.service_account`.

Complexity
    O(n log n + periods x kinds of operation x nodes) for n operations.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from typing import Any

import msgspec

from splitbrain.checkers._common.recovery import ATTEMPTS_MIN
from splitbrain.checkers._watched_service import describe_new_errors, describe_watch
from splitbrain.checkers.deadlines import allow_for_backoff, list_setback_ends_ns
from splitbrain.checkers.evidence._relapses import Relapses
from splitbrain.checkers.evidence._shortfalls import Stretch, iter_stretches
from splitbrain.checkers.evidence._subjects import Subject, Subjects
from splitbrain.checkers.evidence.control import Comparison
from splitbrain.checkers.evidence.operations import OperationsRecover
from splitbrain.checkers.evidence.requirement import ObservedRun
from splitbrain.checkers.service_account import (
    ERROR,
    NEVER_NS,
    Attempts,
    Period,
    classify_attempts,
    get_service_account,
)
from splitbrain.checkers.service_record import (
    PERIODS,
    PERIODS_MAX,
    SERVICE,
    PeriodRecord,
    RecoveryStatus,
    record_period,
    select_requests,
)
from splitbrain.harness.faults.timeline import Fault
from splitbrain.harness.history import History
from splitbrain.harness.support.terminal import pluralize
from splitbrain.harness.verdict import (
    CONTROL_SECONDS,
    MISSED_DEADLINE,
    OUTAGE_PROVEN_AT,
    TESTED,
    UNTESTED,
    Evidence,
    Verdict,
)

_EVIDENCE_MAX = 5
_HANG_NS_MIN = 1_000_000_000
_LOAD_ANSWERS_MIN = 10
"""So many answers after an outage show that the load went on, and not just a final read's retries."""


@dataclass(slots=True)
class _Recovery:
    """What the subjects have shown about one period without a fault."""

    period: Period
    run: ObservedRun
    """The run, with the deadline of this period."""
    served_ns: int | None = None
    """When the last subject was served as before, or None if nothing was answered."""
    is_pending: bool = False
    has_failed: bool = False
    failures: list[Evidence] = field(default_factory=list)
    doubts: list[Evidence] = field(default_factory=list)
    usual: list[str] = field(default_factory=list)
    """The sentences on errors that are as frequent without faults."""
    control_seconds: int = 0

    @property
    def status(self) -> RecoveryStatus:
        if self.has_failed:
            return "failed"
        return "not seen" if self.is_pending or self.served_ns is None else "recovered"

    @property
    def seconds(self) -> float | None:
        if self.is_pending or self.served_ns is None:
            return None
        return round((self.served_ns - self.period.begin_ns) / 1e9, 3)

    @property
    def deadline_seconds(self) -> float:
        return max(self.run.recovery_seconds, self.run.recovery_limit_seconds)

    def compare(self, stretch: Stretch) -> Comparison:
        """Compare errors that the baseline would blame with those without faults."""
        comparison = self.run.without_faults.compare(stretch)
        self.control_seconds = max(self.control_seconds, comparison.needed_seconds)
        return comparison

    def add(self, evidence: Evidence, judgement: str, comparison: Comparison, doubt: str) -> None:
        """Add errors as a note, a failure or a doubt. `doubt` says why the baseline cannot decide."""
        evidence.summary += comparison.sentence
        if comparison.result == "usual":
            self.usual.append(f"Service without errors. {evidence.summary}")
        elif comparison.revise(judgement) == "failed":
            self.has_failed = True
            self.failures.append(evidence)
        else:
            summary = evidence.summary + f" {doubt}" * (comparison.result != "unknown")
            self.doubts.append(msgspec.structs.replace(evidence, kind="recovery", summary=summary))


@dataclass(frozen=True, slots=True)
class ServiceOverTime:
    """Checks every recovery of a run."""

    recovery_seconds: float
    requirements: Sequence[OperationsRecover] = (OperationsRecover(),)
    recovery_origin: str = ""
    """Where `recovery_seconds` comes from, such as "the default of `recovery`"."""
    recovery_limit_seconds: float = 0.0
    """If `recovery_seconds` is only a default, the time within which a later recovery still counts."""
    time_limit: float = NEVER_NS / 1e9
    """The end of the main phase. Probes and final reads follow, which are retried until they succeed."""
    client_restart_seconds: float | None = None
    """From when on the run restarts a failing client program. Errors that last until then may be its own."""
    is_advisory: bool = False
    """True for a stored run that could not collect evidence. A failure is then only reported."""
    is_required: bool = True
    """False for a replay, in which a doubt is only reported."""

    @property
    def name(self) -> str:
        return SERVICE

    def check(self, history: History) -> Verdict:
        recoveries = self._list_recoveries(history)
        kinds: dict[str, Attempts] = {}
        for requirement in self.requirements if recoveries else ():
            subjects = Subjects(requirement, recoveries[0].run.list_earliest())
            groups = subjects.group_answers(classify_attempts(history, requirement.classify))
            kinds |= {one.kind: some for one, some in groups.items() if one.kind and not one.node}
            for subject, attempts in groups.items():
                for recovery in recoveries:
                    self._judge(recovery, requirement, subjects, subject, attempts)
        failures = [one.failures[0] for one in recoveries if one.failures][:_EVIDENCE_MAX]
        doubts = [one.doubts[0] for one in recoveries if one.doubts and not one.failures][:_EVIDENCE_MAX]
        notes = _describe_unseen(history, recoveries) + [text for one in recoveries for text in one.usual][:1]
        if self.is_advisory or not (failures or self.is_required):
            notes += [one.summary for one in (failures or doubts)[:1]]
            failures, doubts = [], []
        details: dict[str, Any] = {PERIODS: msgspec.to_builtins(_record_periods(history, recoveries))}
        if notes:
            details[UNTESTED] = notes
        if seconds := max((one.control_seconds for one in recoveries), default=0):
            details[CONTROL_SECONDS] = seconds
        if failures:
            details[OUTAGE_PROVEN_AT] = failures[0].details["until"]
        elif recoveries:
            details[TESTED] = _describe_seen(history, [*kinds.values()], recoveries)
        evidence = failures or doubts
        return Verdict(
            checker=self.name,
            valid="invalid" if failures else "unknown" if doubts else "valid",
            outcome="liveness",
            summary=evidence[0].summary if evidence else _summarize(recoveries),
            evidence=evidence,
            details=details,
        )

    def _list_recoveries(self, history: History) -> list[_Recovery]:
        setbacks = list_setback_ends_ns(history)
        usual = ObservedRun(history, self.recovery_seconds, recovery_origin=self.recovery_origin)
        recoveries = []
        for position, period in enumerate(get_service_account(history).periods):
            if period.kind != "recovery":
                continue
            limit = self.recovery_limit_seconds
            if limit:
                limit = allow_for_backoff(history, limit, position)
            waits_ns = [until - period.begin_ns for at, until in setbacks if at <= period.begin_ns < until]
            if waits_ns:
                limit = max(limit, self.recovery_seconds) + round(max(waits_ns) / 1e9, 1)
            recoveries.append(_Recovery(period, replace(usual, recovery_limit_seconds=limit)))
        return recoveries

    def _judge(
        self,
        recovery: _Recovery,
        requirement: OperationsRecover,
        subjects: Subjects,
        subject: Subject,
        attempts: Attempts,
    ) -> None:
        """Add to the recovery what one subject's attempts show."""
        period, run = recovery.period, recovery.run
        if not (during := _select_attempts(attempts, period)):
            return
        if recovery.served_ns is None and (during.result != ERROR).any():
            everything = get_service_account(run.history).attempts.within(period)
            recovery.served_ns = _find_first_answer_ns(everything) or _find_first_answer_ns(during)
        bounds = run.compute_bounds(period.begin_ns, requirement.grace_seconds)
        stretches = [*iter_stretches(during, subjects.get_standard(subject), bounds)]
        for stretch in stretches:
            judgement = stretch.judge()
            if not (judgement or stretch.is_outage or stretch.is_significant):
                # A longer period might have shown that these errors are more than chance.
                is_new = stretch.is_intermittent and not stretch.standard.is_proven
                recovery.is_pending |= is_new and stretch.may_go_on and not self._is_last(recovery)
                continue
            comparison = recovery.compare(stretch) if judgement else Comparison()
            if comparison.result != "usual":
                recovery.is_pending |= stretch.may_go_on
                if recovery.served_ns is not None:
                    recovery.served_ns = max(recovery.served_ns, _find_end_of_recovery_ns(stretch))
            if judgement is None or self._is_in_final_operations(recovery, stretch):
                continue
            returned_ns = _find_first_answer_ns(attempts.between(int(stretch.attempts.began_ns[-1])))
            if self._may_be_client_program(returned_ns) or (
                returned_ns is None and subjects.may_be_sold_out(stretch)
            ):
                continue
            recovery.has_failed |= comparison.revise(judgement) == "failed"
            if self._is_last(recovery) and (stretch.may_go_on or stretch.is_intermittent):
                continue
            evidence = _build_evidence(recovery, requirement, subject, stretch, returned_ns)
            recovery.add(evidence, judgement, comparison, stretch.standard.explain_doubt())
        under_load = [
            one
            for one in stretches
            if one.later_answers >= _LOAD_ANSWERS_MIN or not self._is_in_final_operations(recovery, one)
        ]
        self._judge_relapses(recovery, requirement, subject, Relapses.find(during, under_load))

    def _judge_relapses(
        self, recovery: _Recovery, requirement: OperationsRecover, subject: Subject, relapses: Relapses
    ) -> None:
        baseline = get_service_account(recovery.run.history).periods[0]
        if (judgement := relapses.judge(baseline.end_ns)) is None:
            return
        stretch = relapses.join()
        is_open = judgement == "unresolved" and not self._is_last(recovery)
        comparison = Comparison() if is_open else recovery.compare(stretch)
        recovery.is_pending |= comparison.result != "usual"
        evidence = _build_evidence(recovery, requirement, subject, stretch, None)
        del evidence.details[MISSED_DEADLINE]  # each outage met it, so short bursts of load may explain them
        evidence.summary += (
            f" The errors came in {len(relapses.outages):,} outages, "
            f"the last at {relapses.outages[-1].since_ns / 1e9:.1f} s."
        )
        doubt = "The system may always have had them: start the faults later."
        if judgement == "unresolved":
            doubt = "The run ended before they were seen to stop: raise --time-limit."
        if not is_open:
            recovery.add(evidence, judgement, comparison, doubt)

    def _is_last(self, recovery: _Recovery) -> bool:
        """Return whether the run itself has waited for this recovery."""
        return recovery.period.end_ns >= max(int(recovery.run.history.time[-1]), self.time_limit * 1e9)

    def _is_in_final_operations(self, recovery: _Recovery, stretch: Stretch) -> bool:
        is_after_main_phase = int(stretch.attempts.began_ns[0]) >= self.time_limit * 1e9
        return is_after_main_phase and self._is_last(recovery) and not stretch.may_go_on

    def _may_be_client_program(self, returned_ns: int | None) -> bool:
        if self.client_restart_seconds is None or returned_ns is None:
            return False
        return returned_ns >= self.client_restart_seconds * 1e9


def _select_attempts(attempts: Attempts, period: Period) -> Attempts:
    """Return the attempts within the period, and those that hung in an outage until the next fault.

    Without the latter, a service that hangs could miss its deadline by one timeout.
    """
    during = attempts.within(period)
    if not during or during.result[-1] != ERROR:
        return during
    begun = attempts.between(period.begin_ns, period.end_ns + 1)
    last_answer_ns = during.ended_ns[during.result != ERROR].max(initial=0)
    has_hung = (begun.began_ns > last_answer_ns) & (begun.began_ns < period.end_ns - _HANG_NS_MIN)
    counted = begun.take((begun.ended_ns <= period.end_ns) | (has_hung & (begun.result == ERROR)))
    return replace(counted, ended_ns=counted.ended_ns.clip(max=period.end_ns))


def _find_end_of_recovery_ns(stretch: Stretch) -> int:
    """Return when the last failed attempt began, or 0 if the stretch is an outage after the recovery."""
    heal_ns, bound_ns, limit_ns = stretch.bounds
    last_ns = int(stretch.attempts.began_ns[-1])
    is_early = stretch.since_ns < heal_ns + bound_ns and last_ns < heal_ns + max(bound_ns, limit_ns)
    return last_ns if is_early or stretch.since_ns == heal_ns else 0


def _find_first_answer_ns(attempts: Attempts) -> int | None:
    answers_ns = attempts.ended_ns[attempts.result < ERROR]
    return int(answers_ns.min()) if len(answers_ns) else None


def _build_evidence(
    recovery: _Recovery,
    requirement: OperationsRecover,
    subject: Subject,
    stretch: Stretch,
    returned_ns: int | None,
) -> Evidence:
    period, history = recovery.period, recovery.run.history
    ended = stretch.errors.take(stretch.errors.ended_ns < period.end_ns)  # the next fault causes the others
    last = (ended or stretch.errors).get_last_completion(history)
    nodes = [*stretch.errors.group_by_node()]
    answered = f"only {stretch.answers:,}" if stretch.answers else "none"
    summary = (
        f"After {_name_cause(period)}, {answered} of {len(stretch.attempts):,} {subject.describe()} were "
        f"served on {', '.join(nodes)} in {(stretch.until_ns - stretch.since_ns) / 1e9:.1f} s without any "
        f"fault ({recovery.run.describe_bound(requirement.grace_seconds)}); the last error: {last.error}."
    )
    if returned_ns is not None and not stretch.answers:
        periods = get_service_account(history).periods
        later = [one for one in periods if period.end_ns <= one.begin_ns <= returned_ns and one.faults]
        repair = f", after {_name_cause(later[-1])}" if later else ""
        summary += f" Service returned only at {returned_ns / 1e9:.1f} s{repair}."
    return Evidence(
        kind="not-recovered",
        summary=summary,
        operations=[int(history.operations.invoke[(ended or stretch.errors).row[-1]]), last.index],
        details={
            "node": last.node,
            "nodes": nodes,
            "operation": subject.kind or None,
            "at": round(period.begin_ns / 1e9, 3),
            "since": round(stretch.since_ns / 1e9, 3),
            "until": stretch.until_ns / 1e9,
            "deadline": recovery.deadline_seconds + requirement.grace_seconds,
            MISSED_DEADLINE: recovery.run.measure_outage(
                stretch.since_ns, stretch.until_ns, requirement.grace_seconds
            ),
            "attempts": len(stretch.attempts),
            "answers": stretch.answers,
            "returned": None if returned_ns is None or stretch.answers else round(returned_ns / 1e9, 3),
        },
    )


def _name_cause(period: Period) -> str:
    if not period.faults:
        return f"the heal at {period.begin_ns / 1e9:.1f} s"
    first, *others = period.faults
    if len(others) > 1:
        return f"{_name_fault(first)} and {len(others):,} more faults"
    return " and ".join(map(_name_fault, period.faults))


def _name_fault(fault: Fault) -> str:
    victims = f" on {', '.join(sorted(fault.nodes))}" if fault.nodes else ""
    return f"the fault {fault.kind}{victims} at {fault.begin_ns / 1e9:.1f} s"


def _describe_seen(history: History, kinds: Sequence[Attempts], recoveries: Sequence[_Recovery]) -> list[str]:
    last = get_service_account(history).periods[-1]
    served = [
        replace(one.period, begin_ns=one.served_ns)
        for one in recoveries
        if one.served_ns is not None and not one.has_failed
        if one.period is last or not one.is_pending
    ]
    watch = describe_watch(kinds, last) if last is recoveries[-1].period else []
    return watch + describe_new_errors(history, kinds, served)


def _describe_unseen(history: History, recoveries: Sequence[_Recovery]) -> list[str]:
    """Return a sentence on the longest recovery that a fault interrupted, if there is one."""
    account = get_service_account(history)
    unseen = [
        one
        for one in recoveries
        if one.status == "not seen" and one.period is not account.periods[-1]
        if len(account.select(one.period)) >= ATTEMPTS_MIN
    ]
    if not unseen:
        return []
    longest = max(unseen, key=lambda one: one.period.seconds)
    why = f"it may take {longest.deadline_seconds:g} s"
    if longest.period.seconds > longest.deadline_seconds:
        why = "its errors were too few or too recent to judge"
    sentence = (
        f"The recovery from {_name_cause(longest.period)} was not seen: the system did not serve as "
        f"before when the next fault came {longest.period.seconds:.1f} s after the heal, and {why}."
    )
    if len(unseen) > 1:
        sentence += f" In all, {len(unseen):,} recoveries were not seen."
    return [sentence]


def _summarize(recoveries: Sequence[_Recovery]) -> str:
    if not recoveries:
        return "There was no recovery to judge."
    count = sum(one.status == "recovered" for one in recoveries)
    heals = pluralize(len(recoveries), "heal")
    return f"After {count:,} of {heals}, the system was seen to serve requests as before."


def _record_periods(history: History, recoveries: Sequence[_Recovery]) -> list[PeriodRecord]:
    account = get_service_account(history)
    periods = [period for period in account.periods if period.kind != "change"]
    by_period = {id(one.period): one for one in recoveries}
    first_failed = next((one.period for one in recoveries if one.has_failed), None)
    records, requests = [], select_requests(history)
    for position, period in enumerate(periods):
        if position < PERIODS_MAX or period is first_failed or period is periods[-1]:
            records.append(record := record_period(requests, period))
            if recovery := by_period.get(id(period)):
                record.recovery = recovery.status
                record.recovered = recovery.seconds
                record.deadline = recovery.deadline_seconds
    return records
