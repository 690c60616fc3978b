"""Follows the shortfalls during the last recovery, so that the run waits for what its verdict needs."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from splitbrain.checkers._common import recovery
from splitbrain.checkers.evidence._relapse_watch import RelapseWatch
from splitbrain.checkers.evidence._subjects import Subject, Subjects
from splitbrain.checkers.evidence.requirement import DRAWS_MAX, Progress
from splitbrain.harness.history import Op

_FAILING_DRAWS_MAX = 4 * DRAWS_MAX
"""A failing kind must be watched until its time is up, and chance may spare its node for long."""
_SEARCH_NS = 2_500_000_000
"""At a low rate, the longest wait for `recovery.ANSWERS_AFTER_FAULTS`."""
_SLOW_SEARCH_NS = 4 * _SEARCH_NS
"""The same while the answers are less than half as many as `_SEARCH_NS` had before the faults."""
_LATE_ERRORS = 25
"""So many errors after a deadline decide whether a shortfall has outlasted it."""


@dataclass(slots=True)
class _Tally:
    shortfall: recovery.Shortfall
    answers: int = 0
    errors_ns: list[int] = field(default_factory=list)
    """The times of the errors in the latest shortfall."""
    awaited_until: int = 0
    """The count of operations at which the workload is assumed to have stopped sending the subject."""


class ShortfallWatch:
    """The shortfalls of all subjects since the last heal."""

    def __init__(self, subjects: Subjects, required: Sequence[Subject], progress: Progress) -> None:
        self._subjects, self._required, self._progress = subjects, required, progress
        self._tallies: dict[Subject, _Tally] = {}
        self._was_answered: dict[tuple[Subject, str | None], bool] = {}
        self._count = 0
        self._first_answer_ns: int | None = None
        self._usual_answers = _count_usual_answers(progress.baseline)
        self.served_ns = 0
        """The time of the last error that chance does not explain."""
        self._relapses = RelapseWatch()
        for completions in progress.earlier_recoveries:
            for completion in completions:
                for subject, is_answer in self._read(completion):
                    self._watch_totals(subject, completion, is_answer=is_answer)
            self._relapses.begin_recovery()
        for completion in progress.latest:
            self.record(completion)

    def record(self, completion: Op) -> None:
        self._count += 1
        for subject, is_answer in self._read(completion):
            self._watch_totals(subject, completion, is_answer=is_answer)
            if is_answer and self._first_answer_ns is None:
                self._first_answer_ns = completion.time
            was_answered = self._was_answered.get((subject, completion.node), False)
            self._was_answered[subject, completion.node] = is_answer
            for one in (subject, *self._subjects.list_totals(subject, str(completion.node))):
                self._add(one, completion, is_answer=is_answer, was_answered=was_answered)

    def is_complete(self) -> bool:
        return not (self._list_awaited() or self._relapses.is_waiting())

    def awaits_relapse(self) -> bool:
        return self._relapses.is_waiting()

    def has_shortfall(self) -> bool:
        return any(tally.shortfall.debt for tally in self._list_awaited())

    def is_undecided(self, bound_ns: int, deadline_ns: int) -> bool:
        """Return whether errors have returned, and too few came after the deadline to judge them."""
        if self._relapses.has_series(bound_ns, deadline_ns):
            return False
        decided = [False] if self._relapses.is_waiting() else []
        for tally in self._list_awaited():
            if tally.shortfall.debt and tally.shortfall.relapses:
                due_ns = max(deadline_ns, tally.errors_ns[0] + bound_ns)
                late = sum(at_ns > due_ns for at_ns in tally.errors_ns[-_LATE_ERRORS:])
                decided.append(late == _LATE_ERRORS and tally.shortfall.is_significant)
        return bool(decided) and not any(decided)

    def _read(self, completion: Op) -> Iterator[tuple[Subject, bool]]:
        """Yield the subjects for which the completion counts, and whether it is an answer."""
        for subject in self._subjects.list_subjects(completion):
            if (is_answer := self._subjects.read_answer(subject, completion)) is not None:
                yield subject, is_answer

    def _watch_totals(self, subject: Subject, completion: Op, *, is_answer: bool) -> None:
        for total in self._subjects.list_totals(subject, str(completion.node)):
            self._relapses.record(total, completion.time, is_answer=is_answer)

    def _list_awaited(self) -> list[_Tally]:
        return [tally for tally in self._tallies.values() if self._count < tally.awaited_until]

    def _add(self, subject: Subject, completion: Op, *, is_answer: bool, was_answered: bool) -> None:
        if subject not in self._tallies:
            self._tallies[subject] = _Tally(recovery.Shortfall(self._subjects.get_standard(subject)))
        tally = self._tallies[subject]
        shortfall = tally.shortfall
        if is_answer:
            tally.answers += 1
            shortfall.record_answers(1)
        else:
            if not shortfall.debt:
                tally.errors_ns.clear()
            tally.errors_ns.append(completion.time)
            shortfall.record_error(is_relapse=was_answered)
            if shortfall.is_significant:
                self.served_ns = completion.time
        tally.awaited_until = 0
        if tally.answers or completion.f in self._progress.functions:
            if shortfall.is_suspicious:
                tally.awaited_until = self._count + _FAILING_DRAWS_MAX
            elif not (subject.kind and subject.node) and self._needs_more_answers(
                subject, tally, completion.time
            ):
                tally.awaited_until = self._count + DRAWS_MAX

    def _needs_more_answers(self, subject: Subject, tally: _Tally, now_ns: int) -> bool:
        is_in_debt = tally.shortfall.debt > 0
        has_relapsed = is_in_debt and tally.shortfall.relapses > 0
        has_few_answers = tally.answers < recovery.ANSWERS_AFTER_FAULTS
        if subject.node:  # the other nodes' answers say nothing about this one
            return has_relapsed or (tally.shortfall.relapses > 0 and has_few_answers)
        if subject.kind:
            is_watched = is_in_debt or subject in self._required
            return (is_watched and tally.answers < recovery.ATTEMPTS_MIN) or (
                has_relapsed and has_few_answers
            )
        search_ns = _SLOW_SEARCH_NS if 2 * tally.answers < self._usual_answers else _SEARCH_NS
        is_early = now_ns < (self._first_answer_ns or now_ns) + search_ns
        return has_relapsed or (self._progress.has_had_faults and has_few_answers and is_early)


def _count_usual_answers(baseline: Sequence[Op]) -> float:
    """Return how many successes came within `_SEARCH_NS` before the faults."""
    if not baseline:
        return 0.0
    return len(baseline) * _SEARCH_NS / max(baseline[-1].time - baseline[0].time, _SEARCH_NS)
