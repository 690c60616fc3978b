"""The requirement that each kind of operation is served as before after the last heal.

Rules
-----
1. A failure within the system's time to recover says nothing. Only *late* failures count against it.
   If that time is only a default, a success within the longest wait makes up for them.
2. A kind must succeed again, and get its earlier share of answers. `checkers._common.recovery` has the
   margin, and decides whether failures are too many for chance.
3. A workload may stop generating a kind, such as its set-up. That is reported, and costs the pass only if
   the workload requires the kind. But some kind must succeed after the last heal.
4. If several nodes performed a required kind before the faults, it must work again on each node. If only one
   did, that may have been a primary, which rightly refuses once it is deposed. Another kind keeps its
   share on each node if all nodes performed it.
5. A workload that declares no requirements may be older than the codes, and raise a plain `Refused` for an
   item that is sold out. Such refusals cost the pass, but are no failure. Timeouts and other codes are.
6. Errors that are as frequent without faults are only reported (`checkers.evidence.control`).
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace

from splitbrain.checkers._common import recovery
from splitbrain.checkers.evidence._attempts import Successes
from splitbrain.checkers.evidence._shortfall_watch import ShortfallWatch
from splitbrain.checkers.evidence._shortfalls import Stretch, iter_stretches
from splitbrain.checkers.evidence._subjects import Subject, Subjects
from splitbrain.checkers.evidence.requirement import (
    DRAWS_MAX,
    RUN_LONGER,
    Collector,
    Finding,
    ObservedRun,
    Progress,
    Requirement,
)
from splitbrain.checkers.service_account import DECLINES, classify_attempts
from splitbrain.harness.errors import ErrorCode
from splitbrain.harness.history import Op
from splitbrain.harness.support.terminal import pluralize

WRITING_TRANSACTION = "writing txn"

LATE_FAILURES_MIN = recovery.ATTEMPTS_MIN
"""How improbable a series of failures must be for a healthy system."""

_LISTED_MAX = 8
_USUAL_ERRORS = "usual-errors"
_SEVERITY = ("unrecovered", "missing", "untested")


def classify_operation(op: Op) -> str | None:
    """Return the operation's function. A `txn` with a micro-operation that writes is a kind of its own."""
    if op.f != "txn":
        return op.f
    micros = op.value if isinstance(op.value, list | tuple) else ()
    writes = any(isinstance(micro, list | tuple) and micro and micro[0] != "r" for micro in micros)
    return WRITING_TRANSACTION if writes else op.f


@dataclass(frozen=True)
class OperationsRecover(Requirement):
    """The requirement that each kind of operation that once worked also succeeds after the last heal.

    For example, `OperationsRecover(required=["buy"])`. The recovery keeps the clients running until that has
    happened, or the system's time to recover is over.
    """

    required: Sequence[str] = ()
    """The kinds that must succeed then. Another kind need not if the workload no longer sends it, or if
    the system only declines it with `ErrorCode.CONFLICT`, like the purchase of an item that is sold out."""
    classify: Callable[[Op], str | None] = classify_operation
    """Returns the kind of a completion, or None to ignore it. By default, the kind is the function."""
    grace_seconds: float = 0.0
    """How long operations may still fail after the recovery, such as until an abandoned lock expires."""
    on_every_node: bool = True
    """Whether the required kinds must work again on each node. False if clients compete, as for a lock."""
    may_be_sold_out: bool = False
    """Whether a `Refused` without a code may come from a healthy system, and so is no failure. The harness
    sets this for a workload that has no requirements."""

    def create_collector(self, progress: Progress) -> Collector:
        return ServiceCollector(self, progress)

    def check(self, run: ObservedRun) -> Iterator[Finding]:
        if run.heal_ns is None:
            yield Finding("untested", "recovery", "Recovery was not tested: a fault may have lasted.")
            return
        subjects = Subjects(self, run.list_earliest())
        attempts = classify_attempts(run.history, self.classify)
        bounds = run.compute_bounds(run.heal_ns, self.grace_seconds)
        found: dict[str, list[Finding]] = defaultdict(list)
        recovered, untried = [], []
        for subject, some in subjects.group(attempts).items():
            successes = Successes(subjects.select_needing_success(subject, some), bounds)
            if lack := self._find_lack(run, subject, successes):
                found[subject.kind].append(lack)
            elif not subject.node and successes.has_recovered:
                recovered.append(subject.kind)
            elif not subject.node and successes.successes:
                is_declined = some.between(run.heal_ns).has_code(*DECLINES).any()
                if is_declined and (declines := _describe_declines(run, self, subject.kind)):
                    found[subject.kind].append(declines)
                else:
                    untried.append(subject.kind)
        for subject, some in subjects.group_answers(attempts).items():
            for stretch in iter_stretches(some.between(run.heal_ns), subjects.get_standard(subject), bounds):
                if shortfall := self._describe_shortfall(run, subject, stretch, subjects):
                    found[subject.kind].append(shortfall)
        findings = _pick_most_severe(found)
        untried = [kind for kind in untried if kind not in findings]
        yield from findings.values()
        lacks = {finding.status for finding in findings.values()}
        lacking = {kind for kind, finding in findings.items() if finding.kind != _USUAL_ERRORS}
        if recovered := [kind for kind in recovered if kind not in lacking]:
            yield Finding(
                "tested",
                "recovery",
                f"The system was available for these operations{run.after_heal}: {_format_kinds(recovered)}.",
            )
        elif not (untried or lacks - {"untested"}):
            sentence = f"No operation took effect{run.after_heal}. {RUN_LONGER}"
            yield Finding("missing", "recovery", sentence, needs_recovery=True)
        if untried:
            sentence = f"Too few attempts after the last heal to test recovery: {_format_kinds(untried)}."
            yield Finding("untested" if recovered else "missing", "recovery", sentence, needs_recovery=True)

    def _describe_shortfall(
        self, run: ObservedRun, subject: Subject, stretch: Stretch, subjects: Subjects
    ) -> Finding | None:
        # Probes and final operations stop at their first success, so they cannot make up for their errors.
        if not (stretch.may_go_on or stretch.is_intermittent):
            return None
        if not ((judgement := stretch.judge()) or stretch.is_unresolved()):
            return None
        last, standard = stretch.errors.get_last_completion(run.history), stretch.standard
        earlier = (
            f", against {standard.answers:,} of {standard.attempts:,} at first" if standard.answers else ""
        )
        sentence = (
            f"Only {stretch.answers:,} of the last {len(stretch.attempts):,} {subject.describe()} were "
            f"served{earlier}; the errors were on {', '.join(stretch.errors.group_by_node())}. That lasted "
            f"{(last.time - stretch.since_ns) / 1e9:.1f} s{run.after_heal} "
            f"({run.describe_bound(self.grace_seconds)}); the last error: {last.error}."
        )
        comparison = run.without_faults.compare(stretch)
        sentence += comparison.sentence
        if comparison.result == "usual":
            return Finding("untested", _USUAL_ERRORS, f"Service without errors. {sentence}")
        verdict = comparison.revise(judgement)
        if verdict is None:
            sentence += " That is too little to blame the system: raise --time-limit or --rate."
        elif verdict == "doubtful" and comparison.result is None:
            sentence += f" {standard.explain_doubt()}"
        elif comparison.result is None and subjects.has_plain_refusals(stretch):
            sentence += _advise_on_refusals(run, last)
        finding = Finding(
            "missing", "recovery", sentence, True, last, control_seconds=comparison.needed_seconds
        )
        if verdict == "failed" and not subjects.may_be_sold_out(stretch):
            outage = run.measure_outage(stretch.since_ns, last.time, self.grace_seconds)
            return replace(finding, status="unrecovered", kind="not-recovered", outage=outage)
        return finding

    def _find_lack(self, run: ObservedRun, subject: Subject, attempts: Successes) -> Finding | None:
        kind, is_required = subject.kind, subject.kind in self.required
        if attempts.has_recovered and not is_required:
            return None
        if not attempts.has_stopped_working():
            is_doubtful = attempts.successes and (
                len(attempts.late) >= LATE_FAILURES_MIN or attempts.has_timed_out_late
            )
            if attempts.has_recovered or not (is_doubtful or (is_required and not subject.node)):
                return None
        if not attempts.failures:
            sentence = (
                f"No {kind} was attempted{run.after_heal}. If the workload stops sending it early, override "
                "`list_requirements`. Otherwise raise --rate or --concurrency."
            )
            return Finding("missing", "recovery", sentence, needs_recovery=True)
        last, nodes = attempts.failures.get_last_completion(run.history), attempts.failures.group_by_node()
        sentence = (
            f"No {kind} succeeded on {', '.join(nodes)} in "
            f"{pluralize(len(attempts.failures), 'attempt')} and "
            f"{(last.time - attempts.failing_since_ns) / 1e9:.1f} s{run.after_heal} "
            f"({run.describe_bound(self.grace_seconds)}); the last: {last.error}."
        )
        if not is_required and attempts.has_mostly(ErrorCode.MISMATCH):
            sentence += " Those are responses, but they do not show that it still works."
            return Finding("missing", "recovery", sentence, needs_recovery=True, example=last)
        if not is_required and attempts.has_mostly(ErrorCode.REFUSED):
            sentence += _advise_on_refusals(run, last)
            if self.may_be_sold_out:
                sentence += " Otherwise, override `list_requirements` to make this a failure."
                return Finding("missing", "recovery", sentence, needs_recovery=True, example=last)
            if run.was_undisturbed(attempts.last_success_ns, attempts.next_failure_ns):
                sentence += " That began far from any fault, so it is no failure to recover."
                return Finding("missing", "recovery", sentence, needs_recovery=True, example=last)
        if attempts.has_stopped_working():
            outage = run.measure_outage(attempts.failing_since_ns, last.time, self.grace_seconds)
            return Finding(
                "unrecovered", "not-recovered", sentence, needs_recovery=True, example=last, outage=outage
            )
        advice = " That is too few attempts to blame the system: raise --rate." if attempts.successes else ""
        return Finding("missing", "recovery", sentence + advice, needs_recovery=True, example=last)


def _advise_on_refusals(run: ObservedRun, refusal: Op) -> str:
    """Return how to declare a refusal as healthy, in the form in which the user has described the system."""
    if refusal.f in ("submit", "probe"):
        return " If a healthy system may refuse so, list that response under the operation's `conflict`."
    if run.recovery_origin:  # a store's system file has no such key
        return ""
    return " If a healthy system may refuse so, give that `Refused` the code `ErrorCode.CONFLICT`."


def _pick_most_severe(found: dict[str, list[Finding]]) -> dict[str, Finding]:
    """Return one finding for each kind. That on all kinds together is left out unless it shows more."""

    def rank(finding: Finding) -> int:
        return _SEVERITY.index(finding.status)

    # Once the control has excused one finding, it must be long enough for the next.
    seconds = max((one.control_seconds for some in found.values() for one in some), default=0)
    findings = {kind: replace(min(found[kind], key=rank), control_seconds=seconds) for kind in sorted(found)}
    if "" in findings and any(rank(one) <= rank(findings[""]) for kind, one in findings.items() if kind):
        del findings[""]
    return findings


def _describe_declines(run: ObservedRun, requirement: OperationsRecover, kind: str) -> Finding | None:
    """Return a finding if the kind has been declined ever since a fault began or ended."""
    answers = [
        op
        for _, op in run.iter_completed()
        if (op.type == "ok" or op.error_code == ErrorCode.CONFLICT) and requirement.classify(op) == kind
    ]
    effects = [(op.time, op.type == "ok") for op in answers]
    if (onset := recovery.find_lasting_declines(effects, run.list_fault_changes_ns())) is None:
        return None
    # A workload's CONFLICT is documented to mean "sold out", which is plausible for a key that had a buyer.
    sold = {
        op.key for _, op in run.iter_completed() if op.type != "fail" and requirement.classify(op) == kind
    }
    if sold.issuperset(op.key for op in answers[onset:]):
        return None
    sentence = (
        f"The system has {recovery.describe_declines(kind, effects, onset)}; "
        f"the last: {answers[-1].error}. If it was only sold out, make the item the operation's key."
    )
    return Finding("missing", "recovery", sentence, needs_recovery=True, example=answers[-1])


class ServiceCollector:
    """A collector that waits for successes and for the end of each shortfall.

    It gives up on a kind that is not required once the workload has stopped sending it.
    """

    def __init__(self, requirement: OperationsRecover, progress: Progress) -> None:
        self._requirement, self._progress = requirement, progress
        self._subjects = Subjects(requirement, progress.earliest or progress.baseline)
        self._required = [Subject(kind) for kind in requirement.required]
        self._undrawn = set(progress.functions)
        self._succeeded: set[Subject] = set()
        self._tried_at = {
            Subject(kind, node): 0
            for kind in requirement.required
            for node in self._subjects.nodes_by_kind.get(kind, ())
        }
        """For each subject without a success, the count of operations at its last attempt."""
        self._declined_at: dict[Subject, int] = {}
        """The same for each kind that has only been declined."""
        self._are_declines_suspect: bool | None = None
        self._count = 0
        self.shortfalls = ShortfallWatch(self._subjects, self._required, progress)

    def record(self, completion: Op) -> None:
        self._count += 1
        self.shortfalls.record(completion)
        for subject in self._subjects.list_subjects(completion):
            is_awaited = subject not in self._succeeded and completion.f in self._progress.functions
            if not self._subjects.needs_success(subject, completion):
                if is_awaited and not subject.node and completion.error_code in DECLINES:
                    self._declined_at[subject] = self._count
                continue
            self._undrawn.discard(completion.f)
            if completion.type == "ok":
                self._succeeded.add(subject)
                self._tried_at.pop(subject, None)
                self._declined_at.pop(subject, None)
            elif is_awaited:
                self._tried_at[subject] = self._count

    def is_complete(self) -> bool:
        if not self._succeeded.issuperset(self._required) or (self._undrawn and self._count < DRAWS_MAX):
            return False
        if self._is_still_sent(self._tried_at) or not self.shortfalls.is_complete():
            return False
        return not (self._is_still_sent(self._declined_at) and self._has_suspect_declines())

    def has_shortfall(self) -> bool:
        return self.shortfalls.has_shortfall()

    @property
    def served_ns(self) -> int:
        """When the last shortfall ended."""
        return self.shortfalls.served_ns

    def _is_still_sent(self, last_attempts: dict[Subject, int]) -> bool:
        return bool(last_attempts) and self._count < max(last_attempts.values()) + DRAWS_MAX

    def _has_suspect_declines(self) -> bool:
        """Return whether the declines would cost the pass. This reads the whole history, so only once."""
        if self._are_declines_suspect is None and self._progress.read_run is not None:
            run = self._progress.read_run()
            self._are_declines_suspect = any(
                _describe_declines(run, self._requirement, one.kind) for one in self._declined_at
            )
        return bool(self._are_declines_suspect)


def _format_kinds(kinds: Sequence[str]) -> str:
    more = len(kinds) - _LISTED_MAX
    return ", ".join(kinds[:_LISTED_MAX]) + (f" and {more} more" if more > 0 else "")
