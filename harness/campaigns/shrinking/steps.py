"""Reads, selects and replaces the steps of a fault script."""

from __future__ import annotations

import math
from collections.abc import Collection, Sequence

from msgspec.structs import replace

from splitbrain.harness.faults.kinds import FaultId
from splitbrain.harness.faults.operations import is_fault_start
from splitbrain.harness.scenarios.fault_script import FaultScript, ScriptStep, round_seconds
from splitbrain.harness.scenarios.scenario import Scenario


def get_script(scenario: Scenario) -> FaultScript:
    assert scenario.script is not None
    return scenario.script


def sum_step_delay_seconds(steps: Sequence[ScriptStep]) -> float:
    """Return the seconds that one pass through `steps` takes, counting only their fixed delays.

    Waits for a triggering event, such as an election or a log line, are not included.
    """
    return sum(step.after + step.delay for step in steps)


def select_fault_steps(steps: Sequence[ScriptStep], kept: Collection[int]) -> list[ScriptStep]:
    """Reduce a script's `steps` to those that start or stop the faults selected by `kept`.

    `kept` has the indices, in `steps`, of the steps that start those faults. The selected faults keep their
    durations and their overlaps. While none of them is active, the waits of the removed steps are dropped.
    """
    result: list[ScriptStep] = []
    active: set[FaultId] = set()
    skipped, overlaps = 0.0, False
    for position, step in enumerate(steps):
        overlaps |= step.overlaps  # the step that a removed one did not wait for may depend on a later one
        if position in kept or (not is_fault_start(step.f) and any(map(step.ends, active))):
            after = round_seconds(step.after + skipped)
            result.append(replace(step, after=after, overlaps=overlaps and bool(result)))
            active = {fault for fault in active if not step.ends(fault)}
            active |= {step.fault} if position in kept else set()
            skipped, overlaps = 0.0, False
        elif active:
            skipped += step.after + step.delay
    return result


def extend_to_active_faults(steps: Sequence[ScriptStep], window: Sequence[int]) -> list[int]:
    """Extend `window`, the positions of consecutive starts, back to the oldest fault that is still active.

    A long partition may matter only together with the short faults that it spans.
    """
    if not window:
        return []
    active: dict[FaultId, int] = {}
    for position, step in enumerate(steps[: window[0] + 1]):
        if is_fault_start(step.f):
            active.setdefault(step.fault, position)
        else:
            active = {fault: start for fault, start in active.items() if not step.ends(fault)}
    return [one for one in range(min(active.values()), window[-1] + 1) if is_fault_start(steps[one].f)]


def copy_with_steps(scenario: Scenario, steps: Sequence[ScriptStep]) -> Scenario:
    """Return a copy of the scenario whose script has these steps.

    The time limit is raised if it is too short for one pass through them.
    """
    script = replace(get_script(scenario), steps=list(steps), runs=0, failures=0)
    seconds = max(scenario.time_limit, math.ceil(sum_step_delay_seconds(script.all_steps) + 1))
    return replace(scenario, script=script, time_limit=float(seconds))


def copy_with_counts(scenario: Scenario, failures: int, runs: int) -> Scenario:
    """Return a copy of the scenario whose script, if it has one, records how often it has failed."""
    return replace(
        scenario, script=scenario.script and replace(scenario.script, failures=failures, runs=runs)
    )
