"""Decides which reruns confirm a failure, and how their results count. It runs nothing, and has no clock.

A driver asks what is due, runs that within its own budget, and reports the result. A parallel driver also
says what is running.

Rules
-----
1. A rerun without a verdict uses up an attempt, and counts neither for nor against the failure.
2. Until a rerun shows the failure, the first candidates are due. Then only those smaller than the best are.
3. The best candidate is the first that has failed with the fewest faults. A pass rules nothing out.
4. Candidates take turns, and none runs twice at once, because one failure is enough to choose it.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Generic, Literal, Protocol, TypeVar

from splitbrain.harness.records.world_traits import get_built_in_traits
from splitbrain.harness.store import FAILED, KEPT, Outcome
from splitbrain.harness.store.night import EntryRecord, RunRecord
from splitbrain.harness.store.repeats import ControlResult, FaultSet, Repeats

RerunResult = Literal["failed", "passed", "no verdict"]
"""What one rerun says about one failure."""


class RerunsCannotStart(Exception):
    """The clusters of reruns do not start, or their store cannot be written. The message says why."""


def judge_rerun(outcome: Outcome | None, *, has_key: bool, is_complete: bool = True) -> RerunResult:
    """Return a rerun's result, given whether it has the failure's key, and whether it could have shown it."""
    if outcome not in KEPT | FAILED or not (has_key or is_complete):
        return "no verdict"
    return "failed" if has_key else "passed"


def add_result(record: Repeats, faults: FaultSet, result: RerunResult) -> Repeats:
    """Return the contents of a repeats.json after one more rerun."""
    return record if result == "no verdict" else record.add_run(faults, has_failed=result == "failed")


def has_symptom(run: RunRecord, symptom: str) -> bool:
    return run.trial is not None and symptom in run.trial.symptoms


def judge_run(run: RunRecord, symptom: str) -> RerunResult:
    """Return what a hunt's rerun says about a symptom."""
    return judge_rerun(run.outcome, has_key=has_symptom(run, symptom))


def judge_control(run: RunRecord, symptom: str) -> ControlResult:
    if run.outcome in FAILED:
        return "same failure" if has_symptom(run, symptom) else "other failure"
    return "passed" if run.outcome in KEPT else "no verdict"


def count_repeats(entry: EntryRecord, symptom: str) -> tuple[Repeats, RunRecord | None]:
    """Return the counts of a trial's reruns, without links, and the run that failed with fewest faults."""
    controls = entry.list_checked_runs("control")
    record = Repeats(
        symptom=symptom,
        fault_count=entry.fault_count,
        without_faults=judge_control(controls[-1], symptom) if controls else "not run",
        is_out_of_time=symptom in entry.unfinished_causes,
        is_simulated=get_built_in_traits(entry.world).is_simulated,
    )
    runs = [(run, FaultSet(size=0, key="control")) for run in controls if has_symptom(run, symptom)]
    runs += [(run, run.faults) for run in entry.trial_runs[1:] if run.faults]
    failed: dict[str, RunRecord] = {}
    for run, faults in runs:
        result = judge_run(run, symptom)
        record = add_result(record, faults, result)
        if result == "failed":
            failed.setdefault(faults.key, run)
    return record, failed[record.smallest_set.key] if record.smallest_set else None


@dataclass
class Repetition:
    """The reruns of one script, seed or image."""

    results: list[RerunResult] = field(default_factory=list)

    @property
    def attempts(self) -> int:
        return len(self.results)

    @property
    def runs(self) -> int:
        """How many attempts came to a verdict."""
        return self.attempts - self.results.count("no verdict")

    @property
    def failures(self) -> int:
        return self.results.count("failed")


class Candidate(Protocol):
    """A way to rerun a failure with some of its faults. Equal candidates share their attempts."""

    @property
    def faults(self) -> Collection[object]: ...

    @property
    def attempts_max(self) -> int: ...


AnyCandidate = TypeVar("AnyCandidate", bound=Candidate)


@dataclass
class Narrowing(Generic[AnyCandidate]):
    """The search for the fewest faults with which a failure repeats."""

    first: Sequence[AnyCandidate]
    """What to try until a rerun fails, the most promising first."""
    list_smaller: Callable[[AnyCandidate], Iterable[AnyCandidate]] = lambda failed: ()
    """Returns what to try after a candidate has failed."""
    best: AnyCandidate | None = None
    measure: Callable[[AnyCandidate], tuple[int, ...]] = lambda candidate: (len(candidate.faults),)
    """Returns a candidate's size."""
    _ended: list[tuple[AnyCandidate, RerunResult]] = field(default_factory=list)

    def iter_due(self, running: Collection[AnyCandidate] = ()) -> Iterator[AnyCandidate]:
        """Yield the candidates that may start now, in the order of their turns."""
        tried = []
        for candidate in self.first if self.best is None else self.list_smaller(self.best):
            attempts = self._count(candidate).attempts
            if candidate in running or attempts >= candidate.attempts_max:
                continue
            if attempts:
                tried.append(candidate)
            else:
                yield candidate  # at once, because building the others may be slow
        yield from sorted(tried, key=lambda candidate: self._count(candidate).attempts)

    def learn(self, candidate: AnyCandidate, result: RerunResult) -> None:
        self._ended.append((candidate, result))
        if result == "failed" and (self.best is None or self.measure(candidate) < self.measure(self.best)):
            self.best = candidate

    def list_passed(self) -> list[AnyCandidate]:
        """Return the candidates that came to a verdict, and never showed the failure."""
        counts = ((candidate, self._count(candidate)) for candidate, _ in self._ended)
        return [candidate for candidate, count in counts if count.runs and not count.failures]

    def _count(self, candidate: AnyCandidate) -> Repetition:
        return Repetition([result for other, result in self._ended if other == candidate])
