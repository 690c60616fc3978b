"""Draws the order of targets, and the times of the faults that the run's cycle does not time.

The times depend only on the seed. They serve the simulator, `swarm`, `--interval` and `--fault-duration`.
After a short lead-in, the run is divided into *slots*. Each slot has a fault and then a quiet period, of
about 5 to 10 seconds each. A run has at least two slots. If there is time, a fault outlasts an election
(`System.get_fault_duration_seconds`), because clients are not served, and nothing is tested, until there is a
new leader. A workload may ask for every second fault to be long. The others are then brief, including the
last one, so that the system also has to undo a reaction that it has only begun. The leader is always among
the targets, and no target repeats before all have been used.

On real processes with fewer than five nodes, two faults at once would leave no majority. There the kinds of
fault alternate, provided that each gets a slot. Operators' actions, and faults that spare the majority, come
at any time. On more nodes, whatever their roles, and in the simulator, each kind has a fault in every slot.

With `--fault-duration`, each fault lasts about that long and starts anywhere in its slot. The kinds do not
alternate then, so they overlap by chance.

With short reigns, each leader is hit soon after its election, before it can finish its predecessor's work.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from random import Random
from typing import Any

from splitbrain.harness.generator import (
    Context,
    Operation,
    Source,
    nanoseconds,
    to_generator,
)
from splitbrain.harness.records.options import Roles
from splitbrain.nemesis.offers import LEADER, NEXT_LEADER

LEAD_IN = 2.0
"""Seconds before the first fault, if the run is not too short for it."""
PERIODS = (1.5, 3.0, 5.0, 8.0, 13.0)
"""The lengths of a slot that `vary_timing` draws from, in seconds: from one election to a full recovery."""
SHORT_REIGNS = 1 / 4
"""The probability that `vary_timing` chooses short reigns."""
_SHORT_REIGN = 1.5
"""The longest time between two faults with short reigns, in seconds. It is less than an election takes, so
each fault waits for the next leader."""
_CYCLED_SHARE_MAX = 0.4
"""The longest share of the time limit that a fault lasts without a reason."""
_LATEST_START, _LATEST_STOP = 0.15, 0.97
"""The latest start and stop of a fault, as shares of its slot. They leave a gap between two faults."""


@dataclass(frozen=True, slots=True)
class FaultTiming:
    """The settings for scheduling one kind of fault: its frequency and its duration."""

    time_limit: float
    """Seconds of the main phase."""
    fault_seconds: float = 0.0
    """How long each fault should last at least, if the time limit allows two such slots."""
    long_fault_seconds: float = 0.0
    """The minimum length of every second fault, if the time limit allows it. If 0, all faults are alike."""
    period: float = 15.0
    """Seconds of a slot, fault and quiet together."""
    short_reigns: bool = False
    """Whether partitions, kills and power cuts hit only leaders, each soon after its election. `network` then
    makes all links slow for the whole run."""
    interval: float = 0.0
    """The user's length of a slot in seconds, however short. If 0, the other fields decide."""
    duration: float = 0.0
    """The user's mean length of a fault in seconds. If 0, the other fields decide."""
    slot: tuple[int, int] = (0, 1)
    """(number, kinds): this kind has every `kinds`-th slot, beginning with slot `number`."""
    nodes: tuple[str, ...] = ()
    """The names of the cluster's nodes."""
    periods: tuple[tuple[float, float], ...] = ()
    """The exact start and stop of each fault, in seconds. If empty, they are drawn."""
    roles: Roles = field(default_factory=Roles)
    """The services of an application."""
    is_cycled: bool = False
    """Whether the run's cycle decides when faults start. A schedule without the user's times then has each
    target once, at time 0."""

    @property
    def lead_in(self) -> float:
        """The seconds before the first fault."""
        return min(LEAD_IN, self.time_limit / 10)


def compute_min_seconds_per_fault(fault_seconds: float) -> float:
    """Return the shortest slot, in seconds, that fits a fault of `fault_seconds` and the quiet period
    around it."""
    return fault_seconds / (_LATEST_STOP - _LATEST_START)


def compute_min_time_limit(fault_seconds: float) -> float:
    """Return the shortest main phase, in whole seconds, whose two slots fit a fault of this length."""
    seconds = LEAD_IN + 2 * compute_min_seconds_per_fault(fault_seconds)
    return float(math.ceil(seconds)) if fault_seconds else 0.0


def list_operations(schedule: Source) -> list[Operation]:
    """Return all operations of a drawn schedule."""
    operations, rest = [], to_generator(schedule)
    while isinstance(step := rest.op(Context.initial(0)), tuple):
        operations.append(step[0])
        rest = step[1]
    return operations


def vary_timing(timing: FaultTiming, random: Random) -> FaultTiming:
    """Return a randomly varied copy of `timing`, so that simulated runs try both short and long faults.

    The copy has no minimum length for a fault (`fault_seconds` is 0). So a fault can end before an election
    does, which some bugs need. The copy also has a random `period`. A long period gives long faults, which
    other bugs need.

    About one copy in four also sets `short_reigns`, so that each leader gets a fault soon after its election.
    This never happens if `timing` sets `interval`, `duration` or `long_fault_seconds`.
    """
    period = random.choice(PERIODS)
    short_reigns = not timing.long_fault_seconds and random.random() < SHORT_REIGNS and not timing.interval
    return replace(
        timing, fault_seconds=0.0, period=period, short_reigns=short_reigns and not timing.duration
    )


def schedule_faults(
    name: str,
    targets: Sequence[Any],
    timing: FaultTiming,
    random: Random,
    always: Any = LEADER,
    always_seconds: float = 0.0,
) -> list[Operation]:
    """Return a random schedule of alternating `start-<name>` and `stop-<name>` operations, up to the time
    limit.

    The value of each start is one of `targets`. If `always` is among them, it is used at least once, and its
    faults last at least `always_seconds` if there is time.
    """
    if timing.periods:
        exact = zip(_draw_targets(targets, len(timing.periods), random, always), timing.periods, strict=True)
        return [operation for target, period in exact for operation in build_fault(name, target, *period)]
    if timing.is_cycled and not (timing.interval or timing.duration):
        length = min(timing.fault_seconds or timing.period / 2, _CYCLED_SHARE_MAX * timing.time_limit)
        first = min(max(length, always_seconds), 2 * length)
        order = sorted(random.sample(targets, len(targets)), key=lambda target: target != always)
        faults = (build_fault(name, target, 0, first if target == always else length) for target in order)
        return [operation for fault in faults for operation in fault]

    period, slots = _divide_into_slots(timing)
    brief = min(period, timing.period) if timing.long_fault_seconds else period
    long_seconds = max(timing.fault_seconds, timing.long_fault_seconds)
    schedule: list[Operation] = []
    drawn = _draw_targets(targets, len(slots), random, always)
    for own, (slot, target) in enumerate(zip(slots, drawn, strict=True)):
        latest_stop = timing.lead_in + (slot + _LATEST_STOP) * period
        if timing.duration:
            length = min(random.uniform(0.5, 1.5) * timing.duration, _LATEST_STOP * period)
            start = random.uniform(timing.lead_in + slot * period, latest_stop - length)
        else:
            start = timing.lead_in + (slot + random.uniform(0.0, _LATEST_START)) * period
            least = timing.fault_seconds if (len(slots) - own) % 2 else long_seconds
            length = max(random.uniform(0.4, 0.6) * brief, least, always_seconds if target == always else 0.0)
        schedule += build_fault(name, target, start, min(start + length, latest_stop))
    return schedule


def _divide_into_slots(timing: FaultTiming) -> tuple[float, range]:
    """Return the seconds of a slot, and the numbers of the slots that this kind of fault gets."""
    least_period = compute_min_seconds_per_fault(max(timing.fault_seconds, timing.long_fault_seconds))
    seconds = timing.time_limit - timing.lead_in
    alternates = timing.slot[1] * least_period <= seconds and not timing.duration
    number, kinds = timing.slot if alternates else (0, 1)
    if timing.duration:
        least_period = compute_min_seconds_per_fault(timing.duration)
    count = max(2, kinds, int(seconds / (timing.interval or max(timing.period / kinds, least_period))))
    if kinds > 1 and not timing.interval:
        fitting = int(seconds / least_period) if least_period else 2 * kinds  # a fault may be an instant
        count = max(count, min(2 * kinds, fitting))
    return seconds / count, range(number, count, kinds)


def build_fault(name: str, target: Any, start: float, stop: float) -> list[Operation]:
    return [
        Operation(f"start-{name}", target, time=nanoseconds(start)),
        Operation(f"stop-{name}", time=nanoseconds(stop)),
    ]


def schedule_faults_on_new_leaders(
    name: str, timing: FaultTiming, random: Random, *, starts_again: bool = False
) -> list[Operation]:
    """Return a schedule that injects the fault `name` into each new leader soon after its election.

    With `starts_again`, each fault is stopped before the next one starts.
    """
    at = timing.lead_in
    schedule = [Operation(f"start-{name}", LEADER, time=nanoseconds(at))]
    while (next_at := at + random.uniform(0.5, 1.0) * _SHORT_REIGN) < timing.time_limit:
        if starts_again:
            stop = random.uniform(at, next_at)
            schedule.append(Operation(f"stop-{name}", time=nanoseconds(stop)))
        schedule.append(Operation(f"start-{name}", NEXT_LEADER, time=nanoseconds(next_at)))
        at = next_at
    return schedule


def _draw_targets(targets: Sequence[Any], count: int, random: Random, always: Any) -> list[Any]:
    """Return `count` targets in random order, including `always` if it is one of `targets`."""
    others = [target for target in targets if target != always]
    drawn: list[Any] = []
    while len(drawn) < count:
        first = [always] if always in targets else []
        drawn += first + random.sample(others, len(others))
    drawn = drawn[:count]
    random.shuffle(drawn)
    return drawn
