"""Reruns a problem for `splitbrain keep`, to learn which faults it needs and how often its script fails.

Half of the budget goes to trials, and the rest to measurements. However short it is, one round of each runs.
Only a round on damaged images is abandoned at last, because those may be awaited for minutes.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable

from splitbrain.harness.campaigns.keeping.candidates import Candidates, get_experiment
from splitbrain.harness.campaigns.keeping.experiments import Experiment
from splitbrain.harness.campaigns.keeping.images import ImageExperiment
from splitbrain.harness.campaigns.keeping.problem import Problem
from splitbrain.harness.campaigns.shrinking.candidates import Candidate
from splitbrain.harness.campaigns.shrinking.parallel import run_search
from splitbrain.harness.campaigns.shrinking.search import Budget, Search
from splitbrain.harness.execution.pool import ExperimentPool, Observation
from splitbrain.harness.reading.kept.needs import format_needs
from splitbrain.harness.workers.cutoff import compute_overtime_seconds

_ATTEMPTS = 3
"""Few failures show in every run."""
_PROGRESS_SECONDS = 15.0
_IMAGE_ROUND_SECONDS = 120.0


def rerun_problem(
    problem: Problem,
    candidates: Candidates,
    pool: ExperimentPool,
    seconds: float,
    measurements: int,
    say: Callable[[str], None],
) -> tuple[Experiment, tuple[int, int], list[Observation]]:
    """Return the best experiment, its failures and runs, and what all reruns have shown.

    The keys and the faults that they show are added to `problem`. Raises RerunsCannotStart.
    """
    whole, *others = candidates.whole

    def list_smaller(best: Candidate) -> list[Candidate]:
        return [one for one in best.list_smaller() if one.faults or problem.without_faults != "passed"]

    budget = Budget(seconds, _ATTEMPTS, measurements, measuring_share=0.5, round_size=pool.slots)
    search = Search([whole, *list_smaller(whole), *others], budget, list_smaller)
    if candidates.has_failed:
        search.add_result(whole, "failed")
    observations = {}
    began = printed = time.monotonic()
    round_seconds = _IMAGE_ROUND_SECONDS if isinstance(whole.experiment, ImageExperiment) else math.inf
    grace_seconds = compute_overtime_seconds(seconds, 0.0)
    for ended in run_search(search, pool, problem.find_key, grace_seconds, round_seconds):
        for rerun, seen in ended:
            observations[rerun], printed = seen, time.monotonic()
            if (key := problem.find_key(seen)) is not None:
                problem.add_related_keys(seen)
                problem.sightings.append(seen.labels[key])
                # A proof needs each fault to fire, so those that had not fired before the failure must go.
                idle = seen.idle.get(key, frozenset())
                if not rerun.is_measurement and (trimmed := rerun.candidate.trim(idle)):
                    search.add_result(trimmed, "failed")
            faults = format_needs([sorted(candidates.constant.union(rerun.candidate.kinds))])
            say(f"{'measuring' if rerun.is_measurement else 'trying'} {faults}: {seen.describe()}")
        if time.monotonic() - printed > _PROGRESS_SECONDS:
            printed = time.monotonic()
            why = "; the entry needs a round of trials and one of measurements, even after the budget"
            say(f"{pool.describe_running()}{why if printed > began + seconds else ''}")
    if pool.running:
        say(f"out of time, with {pool.describe_running()}; unfinished reruns do not count")
    for rerun in search.list_measurements():
        if rerun in observations:
            problem.add_related_keys(observations[rerun])
    measured = search.count_measurements()
    return get_experiment(search.measured), (measured.failures, measured.runs), [*observations.values()]
