"""Builds the nemeses of a fault plan, and their schedule."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from itertools import starmap
from random import Random

from msgspec import structs

from splitbrain.harness.faults.kinds import STALLED_DISK, get_fault_kind
from splitbrain.harness.faults.plan import FaultOption, FaultPlan, InvalidFault, NemesisError, PlannedFault
from splitbrain.harness.faults.plan_text import format_plan, parse_plan
from splitbrain.harness.faults.survival import Survival
from splitbrain.harness.test import Package
from splitbrain.harness.worlds import shapes
from splitbrain.harness.worlds.capabilities import DISK_JOURNAL
from splitbrain.nemesis import custom
from splitbrain.nemesis.builder import FaultSource, assign_timings, build_faults
from splitbrain.nemesis.catalogue import list_all_factories, list_nemesis_factories
from splitbrain.nemesis.composition import (
    NONE,
    RUN_CAPABILITIES,
    describe_missing_capabilities,
)
from splitbrain.nemesis.disk import STALLED
from splitbrain.nemesis.factory import Factory
from splitbrain.nemesis.offers import NemesisOptions, UnknownTarget
from splitbrain.nemesis.planned import (
    compute_own_options,
    compute_own_timing,
    describe_services,
    fit_plan_to_run,
)
from splitbrain.nemesis.schedule import FaultTiming
from splitbrain.nemesis.swarm import build_swarm_package

_ENOUGH_NODES = 5
"""The cluster size at which two faults that hit one node each leave a majority."""

_LINK_CAPABILITIES = shapes.SHAPE_CAPABILITIES | {"cut", "resets"}
"""The capabilities that act on links. A single node has no links."""

_RIVALS = {
    "broken-disk": ("disk", "are the same disks"),
    "syscall-error": ("syscall", "wait for the same calls"),
}


def build_package(
    names: FaultPlan | str,
    *,
    capabilities: frozenset[str],
    nodes: int,
    timing: FaultTiming,
    seed: int,
    moment: str = "",
    forbidden: Mapping[str, str] | None = None,
) -> Package:
    """Build the nemeses and their schedule for a plan, or for the values of `--nemesis` and `--moment`.

    `forbidden` maps each disabled capability to advice on how to enable it.

    Raises NemesisError for an unknown name, or a fault that the world does not support.
    """
    plan = parse_plan(names, moment, timing.interval, timing.duration) if isinstance(names, str) else names
    timing = replace(timing, interval=plan.interval or 0.0, duration=plan.duration or 0.0)
    name, forbidden, given = names if isinstance(names, str) else format_plan(plan), forbidden or {}, plan
    if plan.images is not None:
        if lacking := frozenset({DISK_JOURNAL}) - capabilities:
            raise NemesisError(f"{plan.images.kind}: {describe_missing_capabilities(lacking, forbidden)}")
        live = build_package(
            structs.replace(plan, images=None),
            capabilities=capabilities,
            nodes=nodes,
            timing=timing,
            seed=seed,
            forbidden=forbidden,
        )
        series = assign_timings(plan, live.series, is_drawn=False)
        return replace(live, name=name, capabilities=live.capabilities | {DISK_JOURNAL}, series=series)
    with_links = capabilities  # the client has a link even to a single node
    if nodes < 2:
        capabilities -= _LINK_CAPABILITIES
    if plan.is_empty:
        return NONE
    places = (plan.moment, *(fault.trigger.at for fault in plan.faults))
    if "kill" in forbidden and any(place and place.event == "election" for place in places):
        raise NemesisError(f"an election may need a kill of the leader: {forbidden['kill']}")
    if plan.mixture == "swarm":
        return build_swarm_package(plan, capabilities, nodes, timing, seed, forbidden)
    skipped: dict[str, str] = {}
    if plan.mixture == "all":
        survival, unasked = Survival(timing.roles.survives), RUN_CAPABILITIES.keys() - capabilities
        kinds = [kind for kind in list_nemesis_factories() if kind not in unasked]
        if timing.nodes:
            skipped = {
                kind: why for kind in kinds if (why := survival.explain_unsurvived(timing.nodes, kind))
            }
        plan = structs.replace(plan, faults=tuple(FaultOption(kind) for kind in kinds if kind not in skipped))
    plan = fit_plan_to_run(plan, timing, capabilities)
    is_plain = plan.has_only_options
    faults = _list_faults_in_heal_order(plan)
    options = NemesisOptions(nodes, capabilities, nodes=timing.nodes, roles=timing.roles)
    taking_turns = [
        position
        for position, fault, factory in faults
        if nodes < _ENOUGH_NODES
        and timing.fault_seconds
        and _should_take_turns(fault)
        and factory(options, Random(0)).package.capabilities <= capabilities
    ]
    slots = {position: (number, len(taking_turns)) for number, position in enumerate(taking_turns)}

    def get_capabilities(fault: PlannedFault) -> frozenset[str]:
        return with_links if fault.hits_client_links else capabilities

    def build_source(position: int, fault: PlannedFault, factory: Factory) -> FaultSource:
        own_options = replace(options, capabilities=get_capabilities(fault), is_alone=len(faults) == 1)
        own_timing = replace(
            timing,
            short_reigns=timing.short_reigns and is_plain and not fault.variants,
            slot=slots.get(position, (0, 1)),
        )
        stream = f"{seed}/nemesis/{fault.kind}" if is_plain else f"{seed}/fault/{position}"
        try:
            offer = factory(compute_own_options(fault, own_options), Random(stream))
        except UnknownTarget as error:
            is_victim = not isinstance(fault, FaultOption) and {*given.faults[position].victims} & {
                *fault.variants
            }
            why = f"{fault.kind}: {error}" + (
                f", and the nodes {', '.join(timing.nodes)}" if is_victim else ""
            )
            why += describe_services(timing)
            raise _blame(plan, position, "target" if is_victim else "variant", why) from error
        return FaultSource(
            position, fault, offer, compute_own_timing(plan, fault, own_timing), stream, is_plain
        )

    chosen: list[FaultSource] = []
    in_part: dict[str, str] = {}
    for one in starmap(build_source, faults):
        kind, package = one.fault.kind, one.package
        lacking = package.capabilities - get_capabilities(one.fault)
        if nodes < 2 and lacking & _LINK_CAPABILITIES and not one.fault.hits_client_links:
            skipped[kind] = "links need at least 2 nodes (--nodes)"
        elif lacking:
            why = describe_missing_capabilities(lacking, forbidden)
            skipped[kind] = why + _suggest_milder_kind(kind, capabilities)
        else:
            chosen.append(one)
            if others := package.wants & forbidden.keys():
                in_part[f"a part of {kind}"] = describe_missing_capabilities(others, forbidden)
        if lacking and not is_plain:
            raise InvalidFault(one.position, "kind", f"{kind}: {skipped[kind]}; change the fault or the run")
    if skipped and not plan.mixture:
        raise NemesisError("; ".join(f"{kind}: {why}" for kind, why in skipped.items()))
    whole = build_faults(plan, chosen, name=name, skipped=skipped | in_part)
    return replace(
        whole,
        series=assign_timings(plan, whole.series, is_drawn=not timing.fault_seconds),
        has_overlaps=len(chosen) > max(1, len(taking_turns)),
    )


def _suggest_milder_kind(kind: str, capabilities: frozenset[str]) -> str:
    milder = get_fault_kind(kind).milder_kind
    if milder is None or not milder.needs <= capabilities:
        return ""
    return f"; {milder.name} works here, but leaves the disks alone"


def _should_take_turns(fault: PlannedFault) -> bool:
    """Return whether the fault can leave no majority together with another, and has no timing of its own."""
    kind = STALLED_DISK if STALLED in fault.variants else get_fault_kind(fault.kind)
    return not (kind.spares_majority or kind.operator_action or fault.every or fault.duration)


def _blame(plan: FaultPlan, position: int, key: str, why: str) -> NemesisError:
    return NemesisError(why) if plan.has_only_options else InvalidFault(position, key, why)


def _list_faults_in_heal_order(plan: FaultPlan) -> list[tuple[int, PlannedFault, Factory]]:
    """Return each fault with its position and its factory. Users' own nemeses come first.

    The options of a kind become one fault, whose variants are all their words.
    """
    known, kinds = list_all_factories(), plan.kinds
    found: dict[int | str, tuple[int, PlannedFault, Factory]] = {}
    for position, fault in enumerate(plan.faults):
        if fault.kind in _RIVALS and (rival := _RIVALS[fault.kind])[0] in kinds:
            raise _blame(plan, position, "kind", f"{rival[0]} and {fault.kind} {rival[1]}: name one of them")
        try:
            factory = known.get(fault.kind) or custom.load_user_nemesis_factory(fault.kind)
        except NemesisError as error:
            raise _blame(plan, position, "kind", str(error)) from error
        if isinstance(fault, FaultOption):
            words = (*found[fault.kind][1].variants, *fault.words) if fault.kind in found else fault.words
            found[fault.kind] = position, structs.replace(fault, victims=(), variants=words), factory
        else:
            found[position] = position, fault, factory
    return sorted(found.values(), key=lambda one: -1 if one[1].is_custom else [*known].index(one[1].kind))
