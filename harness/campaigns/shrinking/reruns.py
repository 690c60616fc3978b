"""Builds the long fault scripts that give a rare failure its best chance to repeat on real processes.

A seed repeats neither the nodes' roles nor the places that the faults hit, and gives a narrow race one more
chance. A script keeps both, and repeats the faults before the failure many times, with other waits each time.
"""

from __future__ import annotations

import math
from collections.abc import Container, Iterator, Sequence
from itertools import cycle, islice
from random import Random

from msgspec.structs import replace

from splitbrain.harness.campaigns.shrinking.steps import (
    copy_with_steps,
    extend_to_active_faults,
    select_fault_steps,
    sum_step_delay_seconds,
)
from splitbrain.harness.campaigns.shrinking.variants import copy_with_more_load
from splitbrain.harness.faults.operations import is_fault_start
from splitbrain.harness.records.run import FailureRecord
from splitbrain.harness.scenarios.fault_script import RecordedStep, ScriptStep, round_seconds
from splitbrain.harness.scenarios.scenario import Scenario

_ROUND_SIZES = (2, 1, 3, 5)
"""How many consecutive faults a round has, in turn."""
_ROUNDS_MAX = 16
_WAIT_FACTOR_MAX = 1.4
_REST_SECONDS_MIN, _REST_SECONDS_MAX = 0.2, 6.0
_LENGTH_FACTOR = 1.5
"""A script's main phase, in units of the failed run's."""


def list_rerun_scripts(
    base: Scenario, recorded: Sequence[RecordedStep], failure: FailureRecord
) -> list[Scenario]:
    """Return the scripts to try, in this order:

    1. the recorded faults up to the failure, and then rounds of the last few;
    2. only such rounds;
    3. all recorded faults in a loop, under more load.
    """
    recorded = bind_leaders_early(recorded, range(len(recorded)))
    steps = [one.step for one in recorded]
    starts = [position for position, step in enumerate(steps) if is_fault_start(step.f)]
    before = [position for position in starts if recorded[position].at <= failure.seen]
    longer = replace(base, time_limit=float(math.ceil(_LENGTH_FACTOR * base.time_limit)))
    busier = copy_with_more_load(longer)
    everything = copy_with_steps(busier, steps)
    if not before:  # a race, which needs no fault
        scripts = busier, everything, copy_with_more_load(busier)  # they may be equal, and each is a chance
        return [replace(script, entropy=base.entropy + number) for number, script in enumerate(scripts)]
    rounds = _draw_rounds(recorded, before, failure, Random(base.entropy))

    def fill_with_rounds(scenario: Scenario, chosen: list[ScriptStep]) -> Scenario:
        for more in islice(rounds, _ROUNDS_MAX):
            if chosen and sum_step_delay_seconds(chosen + more) > scenario.time_limit:
                break
            chosen += more
        return copy_with_steps(scenario, chosen)

    prefix = select_fault_steps(steps, before)
    return [fill_with_rounds(longer, prefix), fill_with_rounds(longer, []), everything]


def bind_leaders_early(recorded: Sequence[RecordedStep], kept: Container[int]) -> list[RecordedStep]:
    """Where two faults in a row hit the leader, look it up only for the first, so that both hit one node.

    `kept` has the positions of the faults that the script will have.
    """
    steps = [one.step for one in recorded]
    for position in reversed(range(1, len(steps))):
        if position - 1 not in kept or position not in kept:
            continue
        first, second = steps[position - 1 : position + 1]
        if first.victims == second.victims == [second.leader] and not (first.moment or second.moment):
            steps[position - 1] = replace(first, leader=second.leader)
            steps[position] = replace(second, leader=None)
    return [RecordedStep(one.at, step) for one, step in zip(recorded, steps, strict=True)]


def _draw_rounds(
    recorded: Sequence[RecordedStep], before: Sequence[int], failure: FailureRecord, random: Random
) -> Iterator[list[ScriptStep]]:
    """Yield the steps around the failure for ever. `before` has the positions of the faults before it."""
    steps = [one.step for one in recorded]
    # Damage may show long after its fault, which is most likely the one just before or after `failure.at`.
    earlier = sum(recorded[position].at <= failure.at for position in before)
    ends = cycle((earlier + 1, max(earlier, 1), len(before)))
    for size, end in zip(cycle(_ROUND_SIZES), ends):
        kept = extend_to_active_faults(steps, before[:end][-size:])
        first, *others = select_fault_steps(steps, kept)
        ended = recorded[kept[0]].at + sum_step_delay_seconds(others)
        rest = min(max(first.after, failure.at - ended, _REST_SECONDS_MIN), _REST_SECONDS_MAX)
        yield [_vary_waits(step, random) for step in (replace(first, after=rest), *others)]


def _vary_waits(step: ScriptStep, random: Random) -> ScriptStep:
    factor = _WAIT_FACTOR_MAX ** random.uniform(-1, 1)
    return replace(step, after=round_seconds(step.after * factor), delay=round_seconds(step.delay * factor))
