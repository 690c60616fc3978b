"""Draws the trials that test `loses`: one fault, after writes that are old enough to have to survive it.

In other trials, the faults come so early and so often that the exemption may cover every write.
"""

from __future__ import annotations

from collections.abc import Iterator
from random import Random
from typing import NamedTuple

from splitbrain.harness.faults.kinds import KILL, POWER
from splitbrain.harness.faults.plan import FaultPlan, PlannedFault, Trigger
from splitbrain.harness.faults.plan_text import parse_plan
from splitbrain.harness.hunt.draw import Settings, draw_in_space, fix_trial
from splitbrain.harness.hunt.experience import TrialStatistics
from splitbrain.harness.hunt.space import TrialSpace
from splitbrain.harness.night.plan import PlanError, Trial
from splitbrain.harness.systems import Exemption

OLD_WRITES = "old-writes"

_OLD_WRITES_SECONDS = 14.0
"""How long clients write what must survive. The judge doubts the last ten on a busy machine."""
_CRASH_SECONDS = 1.0
_AFTER_FAULT_SECONDS = 3.0
_OVERHEAD_SECONDS = 20.0
"""About how long it takes to start and check a trial."""


class LateFault(NamedTuple):
    """The only fault of a trial whose main phase lasts `seconds`."""

    workload: str
    fault: PlannedFault
    seconds: float


def list_late_faults(space: TrialSpace) -> list[LateFault]:
    """Return the faults that test each bound on a loss, if the user's time limit has room for them."""
    limit = space.given.time_limit if "time_limit" in space.given.given else None
    return [late for late in _plan_late_faults(space) if limit is None or late.seconds <= limit]


def explain_absence(space: TrialSpace, budget_seconds: float) -> dict[str, str]:
    """Return the entry for `HuntRecord.left_out`, if no trial can be long enough to test some bound."""
    possible = list_late_faults(space)
    for late in _plan_late_faults(space):
        if late not in possible or late.seconds + _OVERHEAD_SECONDS > budget_seconds:
            option = "--budget" if late in possible else "--time-limit"
            return {"durability": f"a trial needs {late.seconds:g} s to test `loses`; raise {option}"}
    return {}


def draw_durability_trial(
    space: TrialSpace, seed: int, settings: Settings, experience: TrialStatistics
) -> Trial | None:
    """Draw a trial with the late fault whose turn it is, or return None if that cannot run."""
    choices = list_late_faults(space)
    late = choices[experience.trials_by_plan[OLD_WRITES] % len(choices)]
    nodes = Random(f"{seed}/{OLD_WRITES}").choice(space.nodes)
    fixed = fix_trial(space, late.workload, nodes, FaultPlan((late.fault,)), late.seconds)
    try:
        trial = draw_in_space(fixed, seed, settings, experience)
    except PlanError:
        return None
    trial.entry.plan_names = [OLD_WRITES]
    return trial


def _plan_late_faults(space: TrialSpace) -> Iterator[LateFault]:
    for kind in (POWER.name, KILL.name):
        for workload, exemption in space.bounded_losses:
            is_exempt = kind == POWER.name or exemption.after != "power cut"
            victims = _choose_victims(space, exemption, kind)
            if is_exempt and victims and workload in space.workloads:
                start = (exemption.window_seconds or 0.0) + _OLD_WRITES_SECONDS
                duration = space.fault_seconds if exemption.after == "failover" else _CRASH_SECONDS
                fault = PlannedFault(
                    kind,
                    victims,
                    trigger=Trigger(start=start, is_start_movable=True),
                    duration=duration,
                    times=1,
                )
                yield LateFault(workload, fault, start + duration + _AFTER_FAULT_SECONDS)


def _choose_victims(space: TrialSpace, exemption: Exemption, kind: str) -> tuple[str, ...]:
    """Return the targets of the fault, or none if the hunt may not inject it at a time of its choice."""
    if space.given.given & {"moment", "interval", "fault_duration"}:
        return ()
    if "nemesis" in space.given.given:
        plan = parse_plan(space.given.nemesis, space.given.moment)
        if kind not in plan.kinds or not plan.has_only_options:
            return ()
        if targets := plan.list_words(kind):
            own = (name for name in targets if name in map(space.services.get, exemption.nodes))
            return (next(own, targets[0]),)
    elif not all(kind in kinds for kinds in space.kinds.values()):
        return ()
    survivors = tuple(node for node in exemption.nodes if space.survival.is_survived(node, kind))
    if exemption.after != "failover":
        return survivors if exemption.nodes else ("all",)
    if space.has_leader:
        return ("leader",)
    return survivors[:1] if exemption.nodes else ("one",)
