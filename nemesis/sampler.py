"""Draws the fault plans of hunts and sweeps from the table in `named_plans`.

Rules
-----
1. A draw is a named plan, a combination of two, or a named plan with one field of one fault changed.
2. Each fault keeps its own timing and trigger, and a draw has one fault of a kind.
3. The more faults take nodes out, the longer are their gaps, so that the cluster still serves.
4. A plan whose faults may all miss gets a second one whose faults do not, so that its run has a verdict.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from random import Random

import msgspec
from msgspec.structs import replace

from splitbrain.harness.faults.kinds import CLOCK, MAINTENANCE, MEMBERSHIP, UPGRADE, get_fault_kind
from splitbrain.harness.faults.plan import FaultOption, FaultPlan, Place, PlannedFault, Trigger
from splitbrain.harness.faults.plan_text import parse_plan
from splitbrain.nemesis.named_plans import (
    BRIEF,
    LONG,
    NAMED_PLANS,
    QUIET,
    SHORT_QUIET,
    NamedPlan,
    Pick,
)
from splitbrain.nemesis.offers import CONSTANT, LEADER
from splitbrain.nemesis.sequences import SUCCESSIVE

SLOW_FAILOVER_SECONDS = 10.0
TURNS_MIN = 2.25
"""The fewest intervals in a run: a lead-in and two faults."""

_SUITED_FACTOR = 7
_COMBINE_CHANCE, _CHANGE_CHANCE = 1 / 4, 1 / 8
_SKEW_CHANCE = 1 / 3
"""How often the clocks are apart for a whole run. That takes no node out, so it hides few other bugs."""
_SECOND_PLAN_GAP = 0.5
"""The failovers that are added to the gaps of a combination's second plan."""
_JITTERS_SECONDS = (0.0, 0.003, 0.02, 0.1, 0.5)
"""The longest delay from a trigger to its fault. Some work takes a millisecond, and some a second."""
_OPERATIONS_MAX = 3


@dataclass(frozen=True, slots=True, kw_only=True)
class FaultSpace:
    """The faults that a system and a world allow, and what earlier runs have shown about them."""

    kinds: Mapping[str, float]
    """The possible kinds, each with a factor for its weight."""
    failover_seconds: float
    nodes: int
    has_leader: bool
    excluded: Collection[str] = ()
    """The named plans that must not be drawn, although their kinds are possible."""
    operations: Sequence[str] = ()
    shrinking_operations: Collection[str] = ()
    moments: Mapping[str, str] = field(default_factory=dict)
    """For each operation, a text that a node logs as it begins it."""
    interruptions: Mapping[str, int] = field(default_factory=dict)
    """For each operation, the number of runs that have aimed a fault at it."""
    uses: Mapping[str, int] = field(default_factory=dict)
    """For each operation, the number of runs that had it."""
    lacks_events: bool = False
    """Whether a declared event has yet to happen."""
    unreliable: Collection[str] = ()
    """The kinds that often have no effect. They are optional, and get a second plan."""
    outlasts_failovers: bool = False
    """Whether a fault that is not brief lasts at least `failover_seconds`. A shorter one would be long enough
    for the checker to expect progress, and too short for the system to make any."""
    can_transfer_leadership: bool = True


class DrawnPlan(msgspec.Struct, frozen=True):
    """A fault plan with its origin."""

    plan: FaultPlan
    names: tuple[str, ...] = ()
    """Its named plans, and then "change" if one field was changed. A user's plan has none."""

    @property
    def row(self) -> NamedPlan:
        """The named plan that decides the run's workload, load and length."""
        return NAMED_PLANS[self.names[0] if self.names else "mixture"]

    @property
    def intervals(self) -> list[float]:
        """The seconds between the starts of each repeated fault, beginning with those of `row`."""
        return [fault.every for fault in self.plan.faults if fault.every] or [self.plan.interval or 0.0]


class PlanSampler:
    """Draws plans within a `FaultSpace`."""

    def __init__(self, space: FaultSpace, random: Random) -> None:
        self._space = space
        self._random = random
        self._has_leader = space.has_leader and space.nodes > 1
        self._unit = space.failover_seconds or 1.0
        self._works = [one for one in space.operations if one not in space.shrinking_operations]
        # `upgrade` joins every plan, and a run in which no maintenance takes effect has no verdict.
        self._kinds = space.kinds.keys() - {UPGRADE.name, *[MAINTENANCE.name] * (not self._works)}

    def draw(self, quantile: float | None = None, name: str = "", *, may_vary: bool = True) -> DrawnPlan:
        """Draw a plan. It begins with the named plan `name`, if that is possible.

        Otherwise `quantile`, in [0, 1), is the position of its first named plan in the table. Without
        `may_vary`, it gets a second plan only if all of its faults may miss.
        """
        tickets, chance = self.list_tickets() or ["none"], self._random.random()
        position = self._random.random() if quantile is None else quantile
        first = self.draw_named(name if name in tickets else tickets[int(position * len(tickets))])
        return self._vary(first, chance) if may_vary else self._vary(first)

    def draw_with(self, labels: Sequence[str]) -> DrawnPlan:
        """Draw a plan with faults such as "kill" and "maintenance:backup", or any if the space lacks them."""
        parts = [label.partition(":") for label in labels]
        if not (kinds := sorted(self._kinds.intersection(kind for kind, _, _ in parts))):
            return self.draw()
        operations = tuple(operation for _, _, operation in parts if operation)
        timing = (BRIEF[:2], SHORT_QUIET) if operations else (LONG[2:3], QUIET[2:])
        faults = self._draw_faults(NamedPlan(1, [Pick(kind) for kind in kinds], *timing), ())
        may_miss = {*operations}.isdisjoint(self._works)
        faults = tuple(
            replace(fault, variants=operations, is_optional=fault.is_optional or may_miss)
            if get_fault_kind(fault.kind).has_adapter_variants
            else fault
            for fault in faults
        )
        return self._vary(DrawnPlan(FaultPlan(faults), ("operations" if operations else "mixture",)))

    def _vary(self, first: DrawnPlan, chance: float = 0.5) -> DrawnPlan:
        """Return the plan with one field changed if `chance` is low, and with a second plan if it is high."""
        faults = first.plan.faults
        avoided: Collection[str] = ()
        if all(fault.is_optional for fault in faults):
            chance, avoided = 1.0, self._space.unreliable
        if faults and chance < _CHANGE_CHANCE:
            return DrawnPlan(FaultPlan(self._change_one_field(faults)), (*first.names, "change"))
        if (
            faults
            and chance > 1 - _COMBINE_CHANCE
            and (tickets := self.list_tickets((*first.plan.kinds, *avoided)))
        ):
            name = self._random.choice(tickets)
            second = self._draw_faults(NAMED_PLANS[name], first.plan.kinds, _SECOND_PLAN_GAP, avoided)
            return DrawnPlan(FaultPlan((*faults, *second)), (*first.names, name))
        return first

    def draw_named(self, name: str) -> DrawnPlan:
        """Draw the choices of one named plan. Faults that the space lacks are left out."""
        if name == "swarm":
            return DrawnPlan(FaultPlan(mixture="swarm"), (name,))
        return DrawnPlan(FaultPlan(self._draw_faults(NAMED_PLANS[name], ())), (name,))

    def draw_for_moment(self, moment: Place | None) -> DrawnPlan:
        """Draw faults without triggers of their own, or with one that the user's `moment` can replace."""
        return self.draw_named("crash-at-action" if moment and moment.event == "action" else "mixture")

    def extend_plan(self, plan: FaultPlan, aimed: Sequence[PlannedFault]) -> FaultPlan:
        """Return `plan` with the `aimed` faults. All are optional."""
        random, faults, added = self._random, plan.faults, []
        for fault in aimed:
            place, gap, times = fault.trigger.at, QUIET[0], None
            assert place is not None
            if place.is_armed:
                rivals = [one for one in faults if one.kind == fault.kind]
                duration = max([LONG[0], *((one.duration or 0) / self._unit for one in rivals)])
                # Faults of such a kind take turns, so a rival stays only if nothing else would be tested.
                if any(one.every and one not in rivals for one in faults):
                    faults = tuple(one for one in faults if one not in rivals)
            else:
                duration = self._draw_duration(BRIEF * 2 * get_fault_kind(fault.kind).kills + LONG[:3])
                # After one hit, nodes get past the line to the trial's other places.
                place, times = replace(place, jitter=random.choice(_JITTERS_SECONDS[:4])), 1
            every, duration = _round((duration + gap) * self._unit), _round(duration * self._unit)
            timed = replace(fault, every=every, duration=duration, is_irregular=True, times=times)
            added.append(replace(timed, trigger=Trigger(at=place)))
        return FaultPlan(tuple(replace(one, is_optional=True) for one in (*faults, *added)))

    def draw_timing(self, kinds: Sequence[str], row: NamedPlan, extra_gap: float = 0) -> tuple[float, float]:
        """Return an interval and a duration in seconds, for faults of these kinds in one run."""
        duration, known = self._draw_duration(row.durations), [*map(get_fault_kind, kinds)]
        usual = QUIET[:4] if any(kind.needs_restart for kind in known) else SHORT_QUIET
        gap = self._random.choice(row.gaps or (usual if duration in BRIEF else QUIET)) + extra_gap
        if not row.needs_spare_nodes:
            gap += duration * max(0, sum(kind.isolates_nodes for kind in known) - 1) / 2
        return _round((duration + gap) * self._unit), _round(duration * self._unit)

    def add_skew_by_chance(self, plan: FaultPlan) -> FaultPlan:
        """Return `plan`, by chance with clocks that are apart for the whole run."""
        chance = _SKEW_CHANCE * min(1, self._space.kinds.get(CLOCK.name, 0)) * (self._space.nodes > 1)
        if plan.faults and CLOCK.name not in plan.kinds and self._random.random() < chance:
            skew = (FaultOption if plan.has_only_options else PlannedFault)(CLOCK.name, variants=(CONSTANT,))
            return replace(plan, faults=(*plan.faults, skew))
        return plan

    def _draw_duration(self, choices: Sequence[float]) -> float:
        duration = self._random.choice(choices)
        return max(duration, 1.0) if self._space.outlasts_failovers and duration > max(BRIEF) else duration

    def list_tickets(self, taken: Collection[str] = ()) -> list[str]:
        """Return the plans that can join faults of the kinds `taken`, each as often as its weight says."""
        space = self._space
        pace = "slow failovers" if space.failover_seconds >= SLOW_FAILOVER_SECONDS else "fast failovers"
        suited = ("simulator", "one node" if space.nodes == 1 else pace)
        return [
            name
            for name, row in NAMED_PLANS.items()
            if name not in space.excluded and space.nodes >= row.nodes_min and (row.picks or not taken)
            if not row.seeks_events or (space.lacks_events and not taken)
            if all(0 in pick.counts or self._list_kinds(pick, taken) for pick in row.picks)
            for _ in range(row.weight * (_SUITED_FACTOR if row.suits in suited else 1))
        ]

    def _list_kinds(self, pick: Pick, taken: Collection[str]) -> list[str]:
        if not self._has_leader and (pick.at == "election" or pick.forms == SUCCESSIVE):
            return []
        return [kind for kind in pick.kinds.split() if kind in self._kinds and kind not in taken]

    def _draw_faults(
        self, row: NamedPlan, taken: Sequence[str], gap: float = 0, avoided: Collection[str] = ()
    ) -> tuple[PlannedFault, ...]:
        faults: list[PlannedFault] = []
        line = ""
        for pick in row.picks:
            kinds = self._list_kinds(pick, (*taken, *avoided))
            for _ in range(min(self._random.choice(pick.counts), len(kinds))):
                [kind] = self._random.choices(kinds, [*map(self._compute_weight, kinds)])
                kinds.remove(kind)
                if get_fault_kind(kind).has_adapter_variants:
                    faults.append(PlannedFault(kind, variants=self._draw_operations(row)))
                    line = self._space.moments.get(faults[-1].variants[0], "")
                else:
                    faults.append(self._draw_fault(kind, pick, line))
        if UPGRADE.name in self._space.kinds and UPGRADE.name not in taken:
            faults.append(PlannedFault(UPGRADE.name))
        every, duration = self.draw_timing([*taken, *(fault.kind for fault in faults)], row, gap)
        faults = [replace(one, is_optional=one.kind in self._space.unreliable) for one in faults]
        if any(one.is_optional and get_fault_kind(one.kind).operator_action for one in faults):
            faults = [replace(one, is_optional=True) if one.trigger.at else one for one in faults]
        return tuple(
            one if CONSTANT in one.words else replace(one, every=every, duration=duration, is_irregular=True)
            for one in faults
        )

    def _compute_weight(self, name: str) -> float:
        """Return a kind's weight. A power cut is much like a kill, but needs a more expensive disk."""
        kind, factor = get_fault_kind(name), self._space.kinds[name]
        if kind.isolates_nodes:
            return factor * (2 if kind.loses_unsynced else 4)
        return factor * (
            3 * len(self._works) if kind.has_adapter_variants else 3 if kind.operator_action else 1
        )

    def _draw_fault(self, kind: str, pick: Pick, line: str) -> PlannedFault:
        """Draw a fault's form and trigger. `line` is what a node logs at the event of `pick.at`, if known."""
        usual = "- - leader one" if get_fault_kind(kind).isolates_nodes else "-"
        if kind == MEMBERSHIP.name:
            usual = "- - replace replace restart" + " hand-over" * self._space.can_transfer_leadership
            usual = usual if self._space.nodes > 2 else "restart"
        form = self._random.choice((pick.forms or usual).split())
        form = form if self._has_leader else form.replace(LEADER, "one")
        [fault] = parse_plan(f"{kind}[]" if form == "-" else f"{kind}:{form}[]").faults
        if pick.at is None:
            return fault
        # A fault at a call waits for that call, and would miss it after a delay.
        jitter = self._random.choice(_JITTERS_SECONDS) * get_fault_kind(kind).isolates_nodes
        uses_line = line and self._random.random() < 3 / 4
        place = Place("log", line, jitter) if uses_line else Place(pick.at, jitter=jitter)
        return replace(fault, trigger=Trigger(at=place))

    def _draw_operations(self, row: NamedPlan) -> tuple[str, ...]:
        random, space = self._random, self._space
        if any(pick.at for pick in row.picks):
            return (min(self._works, key=lambda x: space.interruptions.get(x, 0) + random.expovariate(1)),)
        if row.seeks_events:
            ranked = sorted(self._works, key=lambda one: space.uses.get(one, 0) + random.expovariate(1))
            return tuple(ranked[:_OPERATIONS_MAX])
        # The removal of a failed server seldom has an effect, so it is never the only operation.
        possible = space.operations if space.nodes > 1 and len(row.picks) > 1 else self._works
        others = random.choices(possible, k=random.randrange(_OPERATIONS_MAX))
        return tuple(dict.fromkeys([random.choice(self._works), *others]))

    def _change_one_field(self, faults: Sequence[PlannedFault]) -> tuple[PlannedFault, ...]:
        """Return `faults`, one of them with another duration, gap, victim or kind."""
        old = self._random.choice([fault for fault in faults if fault.every and fault.duration])
        assert old.every and old.duration
        duration, gap = (
            self._draw_duration(BRIEF + LONG) * self._unit,
            self._random.choice(QUIET) * self._unit,
        )
        changes = [
            replace(old, duration=_round(duration), every=_round(old.every - old.duration + duration)),
            replace(old, every=_round(old.duration + gap)),
        ]
        if get_fault_kind(old.kind).isolates_nodes and not old.variants and old.victims != ("all",):
            free = sorted(self._kinds - {*self._space.unreliable, *(fault.kind for fault in faults)})
            changes += [replace(old, kind=kind) for kind in free if get_fault_kind(kind).isolates_nodes]
            changes += [replace(old, victims=(one,)) for one in ("one", *[LEADER] * self._has_leader)]
        new = self._random.choice([one for one in changes if one != old] or changes)
        return tuple(new if fault is old else fault for fault in faults)


def _round(seconds: float) -> float:
    return float(f"{seconds:.3g}")
