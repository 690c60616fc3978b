"""Takes the faults that a kept failure needs out of a plan, and leaves as much of the plan as possible."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from msgspec.structs import replace

from splitbrain.harness.faults.kinds import KILL, get_fault_kind
from splitbrain.harness.faults.plan import RELATIVE_ROLES, FaultOption, FaultPlan, Place, PlannedFault
from splitbrain.harness.reading.kept.needs import label_planned_fault, may_match, split_label
from splitbrain.harness.records.options import Roles
from splitbrain.harness.store import TestRecord


def may_meet_need(plan: FaultPlan, need: str, roles: Roles) -> bool:
    """Return whether a run of this plan may have a fault that meets the need."""
    places = (plan.moment, *(fault.trigger.at for fault in plan.faults))
    return (
        bool(plan.mixture)
        or any(_is_needed(fault, [need], roles) for fault in plan.faults)
        or any(_kills_for_need(place, [need]) for place in places)
    )


def remove_needed_faults(
    plan: FaultPlan, needs: Collection[str], record: TestRecord, wanted: Collection[str] = ()
) -> FaultPlan:
    """Return the plan without anything that may meet one of the needs. It must not be a mixture.

    A fault that draws its victim or its operation is confined to the others, preferably those with the
    `wanted` labels.
    """
    faults = [rest for fault in plan.faults for rest in _confine(fault, needs, record, wanted)]
    names = {fault.name for fault in faults}
    has_actions = any(get_fault_kind(fault.kind).operator_action for fault in faults)

    def keep_place(place: Place | None) -> Place | None:
        is_gone = place is not None and place.event == "action" and not has_actions
        return None if is_gone or not faults or _kills_for_need(place, needs) else place

    def detach(fault: PlannedFault) -> PlannedFault:
        trigger, victims = fault.trigger, fault.victims
        if trigger.at and not keep_place(trigger.at):
            trigger = replace(trigger, at=None, seen_on=(), timeout=None)
        if trigger.anchor and trigger.anchor not in names:
            trigger = replace(trigger, during="", after="", start=None)
            victims = tuple(victim for victim in victims if victim not in RELATIVE_ROLES)
        return replace(fault, trigger=trigger, victims=victims)

    return replace(plan, faults=tuple(map(detach, faults)), moment=keep_place(plan.moment))


def _confine(
    fault: PlannedFault, needs: Collection[str], record: TestRecord, wanted: Collection[str]
) -> Iterator[PlannedFault]:
    roles = record.roles
    if not _is_needed(fault, needs, roles):
        yield fault
        return
    fault = fault.to_planned_fault() if isinstance(fault, FaultOption) else fault
    parts = [*map(split_label, sorted(wanted))]
    choices = fault.variants or [name for effect, name, _ in parts if effect == fault.kind and name]
    variants = [name for name in choices if not _is_needed(replace(fault, variants=(name,)), needs, roles)]
    if variants:
        yield replace(fault, variants=tuple(variants))
        return
    if fault.trigger.at and fault.trigger.at.is_armed:  # its place belongs to one service
        return
    possible = label_planned_fault(fault, roles)
    for node in (
        replicas[0] for replicas in roles.services.values() if replicas and replicas[0] in record.nodes
    ):
        aimed = replace(fault, victims=(node,), name="")
        labels = label_planned_fault(aimed, roles)
        is_survived = fault.kind in roles.survives.get(node, [fault.kind])
        is_wanted = not labels.isdisjoint(wanted) if wanted else is_survived
        if is_wanted and labels <= possible and not _is_needed(aimed, needs, roles):
            yield aimed


def _is_needed(fault: PlannedFault, needs: Collection[str], roles: Roles) -> bool:
    return any(may_match(need, label) for label in label_planned_fault(fault, roles) for need in needs)


def _kills_for_need(place: Place | None, needs: Collection[str]) -> bool:
    """A fault that awaits an election causes one, by killing the leader."""
    return (
        place is not None and place.event == "election" and any(may_match(need, KILL.name) for need in needs)
    )
