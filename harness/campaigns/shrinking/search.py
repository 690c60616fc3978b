"""The search for the faults that a failure needs. It runs nothing, and has no clock.

A hunt, `keep` and `shrink` each give it candidates and a `Budget`, perform the reruns that it chooses, and
report the results. `harness.reading.confirmation` says how a result counts.

Rules
-----
1. The *best* candidate is the cheapest one that has failed, by default the first with the fewest faults. Only
   a failure is evidence: it shows that a set of faults is enough. A pass rules nothing out.
2. *Trials* look for a better one: at first the given candidates, and then those with some of the best one's
   faults. A candidate is tried while it has attempts left, and a few more failures would make it the best.
3. Candidates take turns, and none is tried twice at once. A pass moves a candidate back, and others with the
   same kinds of fault a little. One that is too long for the remaining time gives way to a shorter one.
4. A rerun that has missed a fault is tried next without it. What the fault waited for, such as a line in a
   log, may have come from the faults that were left out.
5. *Measurements* are further runs of the best candidate, or else of the first, less the faults that it keeps
   missing. They start when no trial is due, or at the budget's interval. The trial that made a candidate the
   best has failed by definition, so they give a fairer rate. It is unbiased only if the `Cost` ignores
   results. That of `shrink` prefers scripts that fail often, so its rate is optimistic.
"""

from __future__ import annotations

import math
import statistics
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from itertools import takewhile

from splitbrain.harness.campaigns.shrinking.candidates import Candidate
from splitbrain.harness.reading.confirmation import Repetition, RerunResult

_FURTHER_FAILURES: list[RerunResult] = ["failed"] * 3
"""The "few more failures" of rule 2."""
_FAILURE_TURNS, _SIMILAR_PASS_TURNS, _POSITION_TURNS = -2.0, 0.25, 0.25
"""What moves a candidate back in the order of rule 3, in units of one of its own attempts."""

Cost = Callable[[Candidate, Repetition, float], tuple[float, ...]]
"""Ranks a candidate that has failed, given its results and a rerun's `Search.overhead`. The lowest wins."""


@dataclass(frozen=True)
class Budget:
    """What a search may spend."""

    seconds: float = 0.0
    """The whole time. `Search.choose` is told how much of it is left."""
    attempts: float = 1
    """How often a candidate is tried if it keeps passing."""
    measurements: int = 0
    """How often the best candidate is measured."""
    measuring_share: float = 0.0
    """The last part of the time, in which no trial starts."""
    measuring_interval: float = math.inf
    """Once trials have taken this many times as long as a measurement, one goes before further trials."""
    runs_max: float = math.inf
    round_size: int = 0
    """This many trials, and as many measurements, run however short the time is."""


@dataclass(eq=False)
class Rerun:
    """One run of a candidate, as a trial or as a measurement."""

    candidate: Candidate
    is_measurement: bool = False
    result: RerunResult | None = None
    """None while it is running."""


def _deduplicate(candidates: Iterable[Candidate]) -> list[Candidate]:
    unique: dict[bytes, Candidate] = {}
    for candidate in candidates:
        unique.setdefault(candidate.key, candidate)
    return [*unique.values()]


def count_faults(candidate: Candidate, results: Repetition, overhead: float) -> tuple[float, ...]:
    """Return the default `Cost`. Of two candidates with the same faults, the one that waits for less wins."""
    return len(candidate.faults), -len(candidate.idle)


@dataclass
class Search:
    """The state of one search."""

    first: Sequence[Candidate]
    """What to try until a rerun fails, the most promising first."""
    budget: Budget
    list_next: Callable[[Candidate], Iterable[Candidate]] = Candidate.list_smaller
    """Returns what to try while a candidate is the best."""
    cost: Cost = count_faults
    overhead: float = 6.0
    """The seconds that a rerun takes beyond its main phase. This is a guess until one has ended."""
    best: Candidate | None = field(default=None, init=False)
    reruns: list[Rerun] = field(default_factory=list, init=False)

    def __post_init__(self) -> None:
        self._queue, self._retries = _deduplicate(self.first), list[Candidate]()
        self._known: dict[bytes, Candidate] = {}
        self._results = defaultdict[bytes, Repetition](Repetition)
        self._overheads: list[float] = []
        self._rescue: Candidate | None = None
        """The retry of the candidate that is to be measured."""

    @property
    def measured(self) -> Candidate:
        """The candidate that measurements run."""
        has_only_missed = not self.count(self.first[0]).runs
        return self.best or (self._rescue if has_only_missed else None) or self.first[0]

    @property
    def is_finished(self) -> bool:
        """Whether no trial is left."""
        return not self._list_due()

    @property
    def has_run_rounds(self) -> bool:
        """Whether the reruns that the budget guarantees have ended."""
        size = min(self.budget.round_size, self.budget.measurements)
        is_rescuing = any(one.result is None and self._is_rescue(one.candidate) for one in self.reruns)
        return self.count_measurements().attempts >= size and not is_rescuing

    def count(self, candidate: Candidate) -> Repetition:
        return self._results[candidate.key]

    def list_measurements(self) -> list[Rerun]:
        key = self.measured.key
        return [rerun for rerun in self.reruns if rerun.is_measurement and rerun.candidate.key == key]

    def count_measurements(self) -> Repetition:
        """Count the measurements before the first unfinished one. The quick ones are no fair sample."""
        ended = takewhile(lambda rerun: rerun.result, self.list_measurements())
        return Repetition([rerun.result for rerun in ended if rerun.result])

    def choose(self, seconds_left: float) -> Rerun | None:
        """Return the rerun to start now, or None if none is due that fits into the time."""
        if len(self.reruns) >= self.budget.runs_max:
            return None
        trial, measurement = self._choose_trial(seconds_left), self._choose_measurement(seconds_left)
        trials = takewhile(lambda rerun: not rerun.is_measurement, reversed(self.reruns))
        tried = sum(rerun.candidate.seconds for rerun in trials)
        is_measuring = self.best and tried >= self.budget.measuring_interval * (self.best.seconds + 1)
        if rerun := (measurement or trial) if is_measuring else (trial or measurement):
            self.reruns.append(rerun)
        return rerun

    def learn(
        self, rerun: Rerun, result: RerunResult, seconds: float, missed: frozenset[str] = frozenset()
    ) -> None:
        """Note the end of a rerun that took `seconds`. `missed` names the faults that never fired in it."""
        rerun.result, candidate = result, rerun.candidate
        self._overheads.append(max(0.0, seconds - candidate.seconds))
        self.overhead = statistics.median(self._overheads)
        retry = candidate.trim(missed) if result == "no verdict" and not candidate.idle else None
        if retry and retry.faults:
            self._retries.append(retry)
            if candidate.key == self.measured.key:
                self._rescue = retry
        self.add_result(candidate, result)

    def add_result(self, candidate: Candidate, result: RerunResult) -> None:
        """Count a result, which may be from before this search."""
        self._known.setdefault(candidate.key, candidate)
        self.count(candidate).results.append(result)
        failed = [one for one in (self.best, *self._known.values()) if one and self.count(one).failures]
        best = min(failed, key=lambda one: self.cost(one, self.count(one), self.overhead), default=None)
        if best is not None and best is not self.best:
            self.best, self._queue = best, _deduplicate([*failed, *self.list_next(best)])

    def _choose_trial(self, seconds_left: float) -> Rerun | None:
        budget, running = self.budget, {rerun.candidate.key for rerun in self.reruns if rerun.result is None}
        for candidate in (one for one in self._list_due() if one.key not in running):
            seconds = candidate.seconds + self.overhead
            fits = seconds_left > max(seconds, seconds / 2 + budget.measuring_share * budget.seconds)
            if fits or len(self.reruns) < budget.round_size or self._is_rescue(candidate):
                return Rerun(candidate)
        return None

    def _is_rescue(self, candidate: Candidate) -> bool:
        """Return whether a retry is guaranteed too. A script that keeps missing would get no rate at all."""
        if not (self.budget.round_size and self._rescue and self._rescue.key == candidate.key):
            return False
        return not (self.count(candidate).attempts or self.count_measurements().failures)

    def _choose_measurement(self, seconds_left: float) -> Rerun | None:
        if self.best is None and any(not (one.result or one.is_measurement) for one in self.reruns):
            return None
        candidate, count = self.measured, len(self.list_measurements())
        fits = candidate.seconds + self.overhead < seconds_left or count < self.budget.round_size
        return Rerun(candidate, is_measurement=True) if fits and count < self.budget.measurements else None

    def _list_due(self) -> list[Candidate]:
        """Return the candidates of rule 2, in the order of their turns."""
        passes, unit = Counter[tuple[str, ...]](), self.first[0].seconds + self.overhead + 1
        for rerun in self.reruns:
            kinds = rerun.candidate.kinds
            if not rerun.is_measurement and rerun.result != "no verdict":
                passes[kinds] = 0 if rerun.result == "failed" else passes[kinds] + 1

        def rank(position: int, candidate: Candidate) -> float:
            results = self.count(candidate)
            if candidate in self._retries and not results.attempts:
                return -math.inf
            turns = results.attempts + _FAILURE_TURNS * results.failures
            turns += _SIMILAR_PASS_TURNS * passes[candidate.kinds]
            return turns * (candidate.seconds + self.overhead + 1) / unit + _POSITION_TURNS * position

        queue = enumerate((*self._retries, *self._queue))
        ranks = {
            candidate: rank(position, candidate) for position, candidate in queue if self._is_due(candidate)
        }
        return sorted(ranks, key=ranks.__getitem__)

    def _is_due(self, candidate: Candidate) -> bool:
        results, best = self.count(candidate), self.best
        if results.attempts >= (candidate.attempts_max or self.budget.attempts):
            return False
        if best is None:
            return True
        possible = self.cost(candidate, Repetition(results.results + _FURTHER_FAILURES), self.overhead)
        return candidate.key != best.key and possible < self.cost(best, self.count(best), self.overhead)
