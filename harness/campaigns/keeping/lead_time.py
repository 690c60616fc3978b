"""Gives the script of a loss enough time around its faults to show which writes survive them."""

from __future__ import annotations

import math
from bisect import bisect_left
from collections.abc import Iterable

from msgspec.structs import replace

from splitbrain.harness.campaigns.shrinking.steps import copy_with_steps, sum_step_delay_seconds
from splitbrain.harness.reading.kept.extent import Loss, compute_limit_seconds
from splitbrain.harness.records.standings import Needs
from splitbrain.harness.scenarios.scenario import Scenario

_LEAD_SECONDS_MIN, _TAIL_SECONDS = 4.0, 3.0
"""The time before a script's first fault, and after its last. No further round fits into the latter."""
_SLOW_ROUNDS_MAX = 3
"""A script with more rounds depends on its many chances, so only its first round waits."""
_SURVIVORS_MIN = 5
"""Fewer old writes may have survived by chance."""


def estimate_age_seconds(losses: Iterable[Loss], needs: Needs) -> float:
    """Return the greatest age of a lost write, in the runs in which older ones have survived."""
    partial = (loss for loss in losses if bisect_left(loss.survived, loss.lost[0]) >= _SURVIVORS_MIN)
    ages = (loss.measure(loss.lost[:1], needs)[0].age for loss in partial)
    return max(filter(math.isfinite, ages), default=0.0)


def add_lead_time(scenario: Scenario, age_seconds: float) -> Scenario:
    """Return a script in which a loss that is far older than `age_seconds` would show."""
    if scenario.script is None or not scenario.script.steps:
        return scenario
    first, *rest = steps = scenario.script.steps
    lead = max(first.after, _LEAD_SECONDS_MIN, float(math.ceil(2 * compute_limit_seconds(age_seconds))))
    slow = [replace(first, after=lead), *rest]
    rounds = math.ceil((scenario.time_limit - first.after) / max(sum_step_delay_seconds(steps), 1.0))
    if rounds > _SLOW_ROUNDS_MAX and lead > first.after:
        slow, rounds = slow + steps * (rounds - 1), 1
    seconds = sum_step_delay_seconds(scenario.script.background + slow * max(rounds, 1)) + _TAIL_SECONDS
    return replace(copy_with_steps(scenario, slow), time_limit=round(seconds, 1))
