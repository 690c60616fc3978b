"""Sets up the search of `splitbrain shrink`, whose result must be short and must also fail often.

A script's *yield* is the number of failures to expect in a replay, here including the clusters' starts. A
replay does not count those, which leaves a margin for the luck of the chosen script. Its cost is a penalty
for each fault, node and second, less the logarithm of the yield. The yield is capped, so of two reliable
scripts the simpler one wins. The estimate is pessimistic, and a script that has failed twice beats any that
has failed once. So a lucky script does not stay the best.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from functools import lru_cache

from msgspec.structs import replace

from splitbrain.harness.campaigns.shrinking.candidates import (
    DENSE_SECONDS_MIN,
    Candidate,
    ScriptBuilder,
    adopt_script,
)
from splitbrain.harness.campaigns.shrinking.script_runs import REPLAY_SECONDS, can_inject_script_faults
from splitbrain.harness.campaigns.shrinking.search import Budget, Search
from splitbrain.harness.campaigns.shrinking.steps import copy_with_steps, extend_to_active_faults, get_script
from splitbrain.harness.campaigns.shrinking.variants import build_stress_test, interleave, list_variants
from splitbrain.harness.reading.confirmation import Repetition
from splitbrain.harness.records.run import FailureRecord
from splitbrain.harness.scenarios.fault_script import RecordedStep
from splitbrain.harness.scenarios.scenario import Scenario

FAULTS_MAX = 5
"""A script with more faults wins only if it fails far more often."""

_YIELD_MAX = 4.0
"""A replay with this yield fails 98% of the time."""
_PROBABILITY_MAX = 0.8
"""The cap on estimates. Without it, a script would be ahead merely because it has been run more often."""


def list_first_scripts(
    base: Scenario, recorded: Sequence[RecordedStep], failure: FailureRecord
) -> list[Candidate]:
    """Return dense scripts of the most likely faults, and then a hunt's first candidates.

    The script of all `recorded` steps must be valid.
    """
    builder = ScriptBuilder(base, recorded, failure, is_dense=True)
    steps = [one.step for one in recorded]
    unaimed = copy_with_steps(base, [replace(step, leader=None) for step in steps])
    by_the_clock = builder.adopt(unaimed, builder.suspects)
    whole = builder.select(builder.before_failure) or by_the_clock
    assert whole is not None
    ranked = [one.position for one in whole.faults if not one.is_background]
    likely = interleave(
        (ranked[:size] for size in (1, 2, 3, 5)),
        (extend_to_active_faults(steps, sorted(ranked)[-size:]) for size in (1, 2, 3)),
    )
    first, *windows = (_select_positions(whole, positions) for positions in likely)
    # A race needs no fault. Its trial is also the cheapest, because the cluster does not have to recover.
    stress = adopt_script(
        build_stress_test(replace(base, time_limit=min(DENSE_SECONDS_MIN, base.time_limit)))
    )
    guesses = [one for one in ScriptBuilder(base, recorded, failure).list_first() if one.experiment]
    if not recorded:
        return [*filter(None, (stress, whole, *guesses))]
    alone = {one.kind: _select_positions(whole, [one.position]) for one in reversed(whole.faults)}
    # A fault that was lucky may never be lucky again, so harsher variants cannot wait for a first failure.
    others = interleave([*windows[3:], *_iter_windows(whole)], _iter_variants(first or whole), guesses)
    nearest = [first, stress, *windows[:3], *alone.values(), whole]
    if failure.at > recorded[-1].at:  # it showed only at the end, so any fault may be the cause
        nearest = [whole, *_iter_windows(whole), *nearest]
    return [*filter(None, (*nearest, *others, by_the_clock))]


def create_search(first: Sequence[Candidate], seconds: float, runs_max: int | None = None) -> Search:
    """Return a search that tries candidates for as long as they may beat the best one."""
    first = [*first, *first[0].list_smaller(), *_iter_variants(first[0])]
    budget = Budget(
        seconds,
        attempts=math.inf,
        measurements=20,
        measuring_share=0.15,
        measuring_interval=3,
        runs_max=runs_max or math.inf,
    )

    def list_next(best: Candidate) -> list[Candidate]:
        if len(best.faults) > FAULTS_MAX:
            return interleave(first, _iter_windows(best), best.list_smaller(), _iter_variants(best))
        return [*interleave(best.list_smaller(), _iter_variants(best)), *first]

    return Search(first, budget, list_next, _compute_cost)


def is_reliable(search: Search) -> bool:
    """Return whether a replay of the best script is at least 90% likely to show the failure."""
    best = search.best
    return best is not None and _estimate_yield(best, search.count(best), search.overhead) >= math.log(10)


def _iter_windows(long: Candidate) -> Iterator[Candidate]:
    """Yield each three consecutive faults of a long script, the latest first."""
    timed = sorted(one.position for one in long.faults if not one.is_background)
    for end in range(len(timed), 1, -2) if len(timed) > FAULTS_MAX else ():
        if window := _select_positions(long, timed[max(0, end - 3) : end]):
            yield window


def _select_positions(candidate: Candidate, positions: Sequence[int]) -> Candidate | None:
    return candidate.select(
        tuple(one for one in candidate.faults if one.is_background or one.position in positions)
    )


def _iter_variants(best: Candidate) -> Iterator[Candidate]:
    for script in list_variants(best.scenario):
        is_possible = script.nemesis == best.scenario.nemesis or can_inject_script_faults(script)
        if is_possible and (variant := adopt_script(script)):
            yield variant


def _compute_cost(candidate: Candidate, results: Repetition, overhead: float) -> tuple[float, ...]:
    penalty = _compute_penalty(candidate)
    return results.failures < 2, penalty - math.log(_estimate_yield(candidate, results, overhead))


@lru_cache(1024)
def _compute_penalty(candidate: Candidate) -> float:
    script = candidate.scenario
    faults = get_script(script).faults
    return (
        0.1 * len(faults)
        + 0.5 * (len(faults) > FAULTS_MAX)
        + 0.01 * sum(len(step.victims) for step in faults)
        + 0.02 * script.nodes
        + 0.03 * math.log(script.time_limit)
        + 0.01 * math.log(script.rate)
    )


def _estimate_yield(candidate: Candidate, results: Repetition, overhead: float) -> float:
    spare = max(0.0, REPLAY_SECONDS - candidate.seconds)
    runs = max(1.0, 0.5 + spare / (candidate.seconds + overhead))  # whole runs only
    probability = min(results.failures / (results.attempts + 1), _PROBABILITY_MAX)
    return min(-math.log(1 - probability) * runs, _YIELD_MAX)
