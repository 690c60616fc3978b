"""Finds by a few reruns which faults a problem needs, and how often its script fails.

Rules
-----
1. *Trials* choose the script, in the first half of the budget: no fault, each kind of fault alone, all of
   them, and all but one. `harness.confirmation` gives them their turns, and chooses the winner.
2. The rate comes only from *measurements*: further runs of the winner, which have no say in its choice. The
   run that made a script win has failed by definition, so it would make every script look more reliable.
3. The measurements do not stop because of their results, and each one that starts is awaited. A failure may
   end a run sooner or later than a pass.
4. However short the budget is, one round of trials and one of measurements run.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field

from splitbrain.harness.confirmation import Narrowing, Repetition, RerunResult, judge_rerun
from splitbrain.harness.keeping.candidates import Candidates
from splitbrain.harness.keeping.experiments import Experiment
from splitbrain.harness.keeping.pool import Ended, ExperimentPool, Labels, Observation
from splitbrain.harness.keeping.problem import Problem
from splitbrain.harness.kept.needs import format_needs

_TRIAL_SHARE = 0.5
_TRIES_MAX = 3
"""How often a script is tried if it keeps passing. Few failures show in every run."""
_FAILED_STARTS_MAX = 3
_PROGRESS_SECONDS = 15.0


class RerunsCannotStart(Exception):
    """No rerun got its cluster started. The message says why."""


@dataclass(frozen=True)
class _Candidate:
    experiment: Experiment
    faults: Labels = field(compare=False)
    """The suspects that it has."""
    attempts_max: int = field(default=_TRIES_MAX, compare=False)


@dataclass
class _Run:
    candidate: _Candidate
    is_measurement: bool = False
    seen: Observation | None = None


class RouteSearch:
    """The reruns of one problem. It adds the keys and the faults that they show to `problem`."""

    def __init__(self, problem: Problem, candidates: Candidates, say: Callable[[str], None]) -> None:
        self._problem, self._candidates, self._say = problem, candidates, say
        whole, *others = (_Candidate(script, frozenset(candidates.suspects)) for script in candidates.whole)
        first = [whole, *self._iter_smaller(whole), *others]
        self._narrowing = Narrowing(first, self._iter_smaller, whole if candidates.has_failed else None)
        self._runs: dict[int, _Run] = {}
        self._run_seconds = 0.0

    @property
    def experiment(self) -> Experiment:
        return self._best.experiment

    @property
    def repeats(self) -> tuple[int, int]:
        """How many measurements of `experiment` have failed, and how many had a verdict."""
        measured = Repetition([self._judge(run.seen) for run in self._list_measurements() if run.seen])
        return measured.failures, measured.runs

    def run(self, pool: ExperimentPool, budget: float, runs_max: int) -> None:
        """Spend about `budget` seconds, with up to `runs_max` measurements. Raises RerunsCannotStart."""
        began = printed = time.monotonic()
        while True:
            while pool.has_room:
                end = time.monotonic() - began + self._run_seconds
                is_first_round = len(self._runs) < pool.slots and not self._run_seconds
                may_try = is_first_round or end - self._run_seconds / 2 < _TRIAL_SHARE * budget
                run = self._choose_trial() if may_try else None
                run = run or self._choose_measurement(runs_max if end < budget else min(runs_max, pool.slots))
                if run is None:
                    break
                self._runs[pool.start(run.candidate.experiment)] = run
            if not pool.running:
                break
            for ended in pool.wait(1.0):
                self._learn(ended)
                printed = time.monotonic()
            self._check_starts(_FAILED_STARTS_MAX + pool.running)
            if time.monotonic() - printed > _PROGRESS_SECONDS:
                printed = time.monotonic()
                self._say(f"{pool.running} running")
        self._check_starts(1)
        for run in self._list_measurements():
            self._problem.add_keys(run.seen.labels if run.seen else ())

    @property
    def _best(self) -> _Candidate:
        return self._narrowing.best or self._narrowing.first[0]

    def _list_measurements(self) -> list[_Run]:
        return [run for run in self._runs.values() if run.is_measurement and run.candidate == self._best]

    def _choose_measurement(self, runs_max: int) -> _Run | None:
        is_trying = any(run.seen is None and not run.is_measurement for run in self._runs.values())
        if len(self._list_measurements()) >= runs_max or (is_trying and self._narrowing.best is None):
            return None
        return _Run(self._best, is_measurement=True)

    def _choose_trial(self) -> _Run | None:
        running = [run.candidate for run in self._runs.values() if run.seen is None]
        return next(map(_Run, self._narrowing.iter_due(running)), None)

    def _iter_smaller(self, failed: _Candidate) -> Iterator[_Candidate]:
        alone = [frozenset([label]) for label in self._candidates.suspects if label in failed.faults]
        for labels in dict.fromkeys([Labels(), *alone, *(failed.faults - left for left in reversed(alone))]):
            is_known = labels == failed.faults or (not labels and self._problem.without_faults == "passed")
            if not is_known and (experiment := self._candidates.build(labels)) is not None:
                yield _Candidate(experiment, labels, _TRIES_MAX if labels else 1)

    def _judge(self, seen: Observation) -> RerunResult:
        return judge_rerun(seen.outcome, has_key=self._problem.find_labels(seen) is not None)

    def _learn(self, ended: Ended) -> None:
        run = self._runs[ended.number]
        run.seen, self._run_seconds = ended.seen, ended.seconds
        if (labels := self._problem.find_labels(ended.seen)) is not None:
            self._problem.add_keys(ended.seen.labels)
            self._problem.sightings.append(labels)
        if not run.is_measurement:
            self._narrowing.learn(run.candidate, self._judge(ended.seen))
        faults = format_needs([sorted(run.candidate.faults | self._candidates.constant)])
        self._say(f"{'measuring' if run.is_measurement else 'trying'} {faults}: {ended.seen.describe()}")

    def _check_starts(self, least: int) -> None:
        ended = [run.seen for run in self._runs.values() if run.seen]
        if len(ended) >= least and all(seen.outcome == "setup failed" for seen in ended):
            raise RerunsCannotStart(ended[-1].summary)
