"""Builds the faults of a run, whether options, a plan or `swarm` have chosen them.

Each fault gets a track with its given or drawn times (`nemesis.tracks`), and a series of turns without times.
`harness.run.scheduler` decides which of the two it performs, by the series' `timing`.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from random import Random

from msgspec import structs

from splitbrain.harness import generator as gen
from splitbrain.harness.faults.kinds import get_fault_kind
from splitbrain.harness.faults.kinds.record import JITTER, PLANNED_FAULT, PLANNED_SECONDS
from splitbrain.harness.faults.plan import FaultPlan, NemesisError, PlannedFault, Trigger
from splitbrain.harness.generator import Generator, Operation, nanoseconds
from splitbrain.harness.test import FaultSeries, Package
from splitbrain.harness.worlds.capabilities import CLIENT_LINKS
from splitbrain.nemesis import moments, planned
from splitbrain.nemesis.aiming import AimedFault, PlanNemesis
from splitbrain.nemesis.composition import compose
from splitbrain.nemesis.drawing import compute_shortest_seconds, draw_schedule, schedule_readings
from splitbrain.nemesis.offers import CONSTANT, Offer
from splitbrain.nemesis.schedule import FaultTiming, list_operations
from splitbrain.nemesis.sequences import ROLLING
from splitbrain.nemesis.tracks import Track, schedule_tracks


@dataclass(frozen=True)
class FaultSource:
    """A fault of a plan, with its nemesis and targets, and all that is needed to draw its times."""

    position: int
    fault: PlannedFault
    offer: Offer
    timing: FaultTiming
    stream: str
    """The name of its random streams."""
    is_option: bool
    """Whether the run has only plain options. Each kind then has one fault, which needs no label."""

    @cached_property
    def package(self) -> Package:
        package = self.offer.package
        if self.fault.hits_client_links:
            return replace(package, capabilities=package.capabilities | {CLIENT_LINKS})
        return package

    def draw_round(self, number: int) -> list[Operation]:
        """Return the faults of a round, with their times."""
        stream = self.stream if self.is_option else f"{self.stream}/{number}"
        return draw_schedule(self.offer.targets, self.timing, Random(stream))

    def draw_turns(self, number: int) -> list[Operation]:
        """Return each target once, with the length that its fault has if nothing ends it sooner."""
        timing = replace(self.timing, is_cycled=True, short_reigns=False)
        targets = self.offer.targets.select_for_use_alone()  # turns do not overlap
        faults = draw_schedule(targets, timing, Random(f"{self.stream}/{number}"))
        return list_operations(gen.any_of(faults, schedule_readings(targets, timing)))


def build_faults(
    plan: FaultPlan, parts: Sequence[FaultSource | Package], *, name: str, skipped: Mapping[str, str]
) -> Package:
    """Combine the faults, which are in the order of their healing, into one package.

    A `Package` among them only contributes its nemesis. Raises NemesisError if `--moment` does not fit the
    faults.
    """
    has_only_options = plan.has_only_options
    sources = [part for part in parts if isinstance(part, FaultSource)]
    packages = [part.package if isinstance(part, FaultSource) else part for part in parts]
    one_of_each_kind = {package.kinds: package for package in packages}
    whole = compose([*one_of_each_kind.values()], name=name, skipped=skipped)
    faults = _inherit_moment(plan, [source.fault for source in sources])
    if has_only_options:
        _require_action_and_fault(plan, faults)

    entries = [*zip(sources, faults, strict=True)]
    if not has_only_options:
        entries.sort(key=lambda entry: entry[0].position)
    aimed: dict[str, AimedFault] = {}
    tracks, series = [], []
    for source, fault in entries:
        if fit := source.offer.fit_to_faults:
            fit(compute_shortest_seconds(source.draw_round(0), source.timing))
        one = _aim(source, fault)
        aimed[one.label] = one
        tracks.append(_build_track(source, one))
        series.append(_build_series(source, one))

    asked = [frozenset({label}) for label, one in aimed.items() if not one.fault.is_optional]
    if len(asked) < len(aimed):
        asked.append(frozenset(aimed))
    # The nemesis of an option chooses its own victims, so it needs help only to wait for a moment.
    needing_aim = {label: one for label, one in aimed.items() if one.fault.trigger.at or not has_only_options}
    unused = [] if has_only_options else _iter_unused_options(plan)
    return replace(
        whole,
        capabilities=whole.capabilities.union(*(package.capabilities for package in packages)),
        nemesis=PlanNemesis(whole.nemesis, needing_aim) if needing_aim else whole.nemesis,
        generator=schedule_tracks(tracks, shuffles_ties=has_only_options) if tracks else gen.EXHAUSTED,
        asked=tuple(asked),
        series=series,
        rotations=frozenset(label for label, one in aimed.items() if _is_rotation(one.fault)),
        skipped={**skipped, **dict.fromkeys(unused, "each fault of the plan has its own")},
    )


def assign_timings(plan: FaultPlan, series: Sequence[FaultSeries], *, is_drawn: bool) -> list[FaultSeries]:
    """Return the series, each with what times it. `is_drawn` says that the seed draws the plan's times."""
    overlaps = bool(plan.moment or plan.images or (is_drawn and plan.mixture)) or any(
        planned.is_sequence(fault) or fault.trigger.at or fault.trigger.during or fault.is_irregular
        for fault in plan.faults
    )

    def assign(one: FaultSeries) -> FaultSeries:
        fault, has_run_times = one.fault, plan.interval or plan.duration
        if fault.until:
            return replace(one, timing="until")
        has_own_times = fault.every or fault.duration or fault.times or fault.trigger != Trigger()
        loses_nodes = one.kind.isolates_nodes and not (fault.links or fault.hits_client_links)
        may_add_faults = loses_nodes and not (has_own_times or fault.is_irregular)
        is_run_open = not (has_run_times or plan.moment or plan.images)
        one = replace(one, may_test_availability=may_add_faults and is_run_open)
        # In a mixture, one kind of restart is as good as the next for seeing a recovery from them.
        if overlaps or CONSTANT in fault.variants or (plan.mixture and one.kind.needs_restart):
            return replace(one, timing="overlapping")
        is_given = has_run_times or plan.mixture or planned.is_exact(fault)
        return replace(one, timing="given" if is_given else "open")

    return [*map(assign, series)]


def _aim(source: FaultSource, fault: PlannedFault) -> AimedFault:
    package = source.package
    if source.is_option:
        [kind] = package.kinds
        return AimedFault(fault, package.nemesis, kind, lengthens_run=True)
    label = fault.get_label(package.name, source.position)
    is_exact = planned.is_exact(fault)
    fields = {
        PLANNED_FAULT: label,
        PLANNED_SECONDS: is_exact and not fault.until and fault.duration,
        JITTER: fault.trigger.at and fault.trigger.at.jitter,
    }
    given = {name: value for name, value in fields.items() if value}
    return AimedFault(fault, package.nemesis, label, fields=given, is_exact=is_exact)


def _build_track(source: FaultSource, aimed: AimedFault) -> Track:
    readings = schedule_readings(source.offer.targets, source.timing)

    def draw_round(number: int) -> Generator:
        faults = source.draw_round(number)
        return gen.any_of([*map(aimed.name_victims, faults)], readings)

    fault = aimed.fault
    [kind] = source.package.kinds
    # A late operation postpones the rest of a track that keeps its lengths. A late reading must not do that.
    keeps_given_length = bool(source.timing.duration) and not readings
    return Track(
        gen.EXHAUSTED if fault.trigger.anchor else draw_round(0),
        key=aimed.label,
        kind=kind,
        find_watch=aimed.find_watch,
        is_exact=planned.is_exact(fault),
        keeps_lengths=keeps_given_length or not source.is_option,
        holds_back_others=get_fault_kind(kind).holds_back_others(fault.variants),
        name=fault.name,
        trigger=fault.trigger,
        draw_round=draw_round,
        ends_with_anchor=planned.ends_with_anchor(fault),
        starts_left=fault.times or math.inf,
        late_ns=nanoseconds(planned.get_start_seconds(fault)),
        may_start=not fault.trigger.anchor,
    )


def _build_series(source: FaultSource, aimed: AimedFault) -> FaultSeries:
    def draw(number: int) -> list[Operation]:
        return [*map(aimed.name_victims, source.draw_turns(number))]

    fault = aimed.fault
    [kind] = source.package.kinds
    may_repeat = fault.trigger == Trigger() and not fault.times
    if source.is_option and fault.trigger.timeout is not None:
        may_repeat = True  # without a timeout, it would wait for its moment in vain when it is alone
    return FaultSeries(
        name=aimed.label,
        key=aimed.label,
        kind=get_fault_kind(kind),
        fault=fault,
        draw=draw,
        may_repeat=may_repeat,
        find_watch=aimed.find_watch,
    )


def _is_rotation(fault: PlannedFault) -> bool:
    """Return whether the fault hits every server in turn if the run is long enough."""
    return ROLLING in fault.variants and not (fault.all_victims or fault.times or fault.trigger.anchor)


def _inherit_moment(plan: FaultPlan, faults: Sequence[PlannedFault]) -> list[PlannedFault]:
    """Give `--moment` to those of the faults that have no place of their own."""
    actions = [get_fault_kind(fault.kind).operator_action for fault in faults]

    def inherit(fault: PlannedFault, is_action: bool) -> PlannedFault:
        given = moments.build_trigger(plan.moment, is_action, actions) if plan.moment else None
        if given is None or fault.trigger.at:
            return fault
        trigger = structs.replace(fault.trigger, at=given.at, timeout=given.timeout, seen_on=given.seen_on)
        return structs.replace(fault, trigger=trigger)

    return [*map(inherit, faults, actions)]


def _require_action_and_fault(plan: FaultPlan, faults: Sequence[PlannedFault]) -> None:
    if plan.moment is None or plan.moment.event != moments.ACTION:
        return
    actions = [get_fault_kind(fault.kind).operator_action for fault in faults]
    if all(actions) or not any(actions):
        raise NemesisError(
            "the trigger `action` needs an operator's action and a fault: maintenance,kill:one"
        )


def _iter_unused_options(plan: FaultPlan) -> Iterator[str]:
    faults = plan.faults
    if plan.moment and _inherit_moment(plan, faults) == [*faults]:
        yield "--moment"
    if plan.interval and all(one.every or one.trigger.anchor or planned.has_start(one) for one in faults):
        yield "--interval"
    if plan.duration and all(one.duration or planned.ends_with_anchor(one) for one in faults):
        yield "--fault-duration"
