"""Performs the reruns of a search in a pool of processes, until the search or its budget ends.

A rerun that is under way at the end is abandoned, unless it belongs to the budget's guaranteed rounds.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Iterator, Sequence

from splitbrain.harness.campaigns.shrinking.search import Rerun, Search
from splitbrain.harness.execution.pool import ExperimentPool, Observation
from splitbrain.harness.reading.confirmation import RerunsCannotStart

_FAILED_STARTS_MAX = 3


def run_search(
    search: Search,
    pool: ExperimentPool,
    has_failure: Callable[[Observation], object],
    grace_seconds: float = 0.0,
    round_seconds: float = math.inf,
) -> Iterator[list[tuple[Rerun, Observation]]]:
    """Yield the reruns that have just ended, about once a second. Raises RerunsCannotStart.

    Reruns may end `grace_seconds` after the budget. The guaranteed measurements get `round_seconds` more.
    """
    end = measuring_since = time.monotonic() + search.budget.seconds
    running: dict[int, Rerun] = {}
    observations: list[Observation] = []
    while True:
        while pool.has_room and (rerun := search.choose(end - time.monotonic())):
            assert rerun.candidate.experiment is not None
            running[pool.start(rerun.candidate.experiment)] = rerun
        if not search.list_measurements():
            measuring_since = max(end, time.monotonic())
        deadline = end + grace_seconds if search.has_run_rounds else measuring_since + round_seconds
        if not running or time.monotonic() > deadline:
            break
        ended = []
        for number, seen, seconds in pool.wait(1.0):
            done = running.pop(number)
            search.learn(done, seen.judge(has_key=bool(has_failure(seen))), seconds, seen.missed)
            ended.append((done, seen))
            observations.append(seen)
        yield ended
        if len(observations) >= _FAILED_STARTS_MAX + len(running):
            _require_starts(observations)
    _require_starts(observations)


def _require_starts(observations: Sequence[Observation]) -> None:
    unstarted = [seen for seen in observations if seen.outcome == "setup failed"]
    if 0 < len(observations) <= 2 * len(unstarted) and not any(seen.has_verdict for seen in observations):
        raise RerunsCannotStart(f"no rerun could start: {unstarted[-1].summary}")
