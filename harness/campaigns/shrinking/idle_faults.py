"""Finds the faults of a script that did not fire in a run, and takes them out.

A run cannot pass unless each fault fires, so one that fires only by luck costs most runs their verdict.
Faults go by the names of `harness.faults.replayed`.
"""

from __future__ import annotations

import math
from collections.abc import Collection

from msgspec.structs import replace

from splitbrain.harness.campaigns.shrinking.script_injection import list_required_faults
from splitbrain.harness.campaigns.shrinking.steps import copy_with_steps, get_script, select_fault_steps
from splitbrain.harness.faults.operations import is_fault_start
from splitbrain.harness.faults.replayed import list_missed_faults, name_fault
from splitbrain.harness.faults.timeline import list_injected_faults
from splitbrain.harness.history import History
from splitbrain.harness.reading.kept.needs import get_earliest_effect_seconds
from splitbrain.harness.scenarios.fault_script import LOG, ScriptStep
from splitbrain.harness.scenarios.scenario import Scenario

_REST_SECONDS = 2.0
"""The least time between two rounds of a script that no longer waits for a line."""


def name_step(step: ScriptStep) -> str:
    return name_fault(step.fault.kind, step.value, step.moment)


def list_idle_faults(scenario: Scenario, history: History, seconds: float = math.inf) -> frozenset[str]:
    """Return the faults that had not fired by a time of the script's run."""
    if scenario.script is None:
        return frozenset()
    early = [
        fault for fault in list_injected_faults(history) if get_earliest_effect_seconds(fault) <= seconds
    ]
    return frozenset(list_missed_faults(list_required_faults(scenario), early))


def is_dropped(step: ScriptStep, idle: Collection[str]) -> bool:
    """A fault whose line never came was injected anyway, so it loses only its wait."""
    return name_step(step) in idle and not step.moment.startswith(LOG)


def remove_idle_faults(scenario: Scenario, idle: Collection[str]) -> Scenario:
    steps, kept = [*get_script(scenario).steps], list[int]()
    for position, step in enumerate(steps):
        if not is_fault_start(step.f) or is_dropped(step, idle):
            continue
        if name_step(step) in idle:
            after = step.after if kept else max(step.after, _REST_SECONDS)
            steps[position] = replace(step, after=after, moment="", logger=None, delay=0.0, jitter=0.0)
        kept.append(position)
    return copy_with_steps(scenario, select_fault_steps(steps, kept))
