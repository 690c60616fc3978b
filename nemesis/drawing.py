"""Gives a nemesis's targets their given or drawn times. `draw_schedule` chooses the kind of schedule."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from random import Random

from msgspec import structs

from splitbrain.harness.generator import Operation, nanoseconds
from splitbrain.nemesis.offers import TargetList
from splitbrain.nemesis.schedule import (
    LEAD_IN,
    FaultTiming,
    build_fault,
    schedule_faults,
    schedule_faults_on_new_leaders,
)
from splitbrain.nemesis.sequence_times import schedule_fault_sequence

_FREQUENT_PERIOD = 3.0
"""The seconds from one frequent fault to the next."""
_PIECE_SECONDS = 1.5
"""The least length of the pieces into which a long fault is split."""
_REIGN_SECONDS = 2.5
"""The least length of each step of a fault that deposes two leaders: an election and some writes."""
_REIGN_SHARE = 5 / 8
"""The same minimum, as a share of `System.get_fault_duration_seconds`."""


def draw_schedule(targets: TargetList, timing: FaultTiming, random: Random) -> list[Operation]:
    """Return the starts and stops of the faults up to the time limit."""
    name = targets.name
    if not targets.values:
        return []
    if targets.form == "constant":
        return [Operation(f"start-{name}", targets.values[0], time=0)]
    if targets.sequence:
        return schedule_fault_sequence(targets, timing, random)
    if timing.short_reigns and targets.on_new_leaders != "never":
        starts_again = targets.on_new_leaders == "restarts"
        return schedule_faults_on_new_leaders(name, timing, random, starts_again=starts_again)
    if timing.short_reigns and targets.beside_short_reigns is not None:
        return [Operation(f"start-{name}", targets.beside_short_reigns, time=nanoseconds(LEAD_IN / 2))]
    return _draw_from_all_targets(targets, timing, random)


def schedule_readings(targets: TargetList, timing: FaultTiming) -> list[Operation]:
    """Return the operations that measure the faults' effect."""
    if not targets.reading:
        return []
    seconds = range(1, int(timing.time_limit))
    return [Operation(targets.reading, time=nanoseconds(second)) for second in seconds]


def compute_shortest_seconds(schedule: Sequence[Operation], timing: FaultTiming) -> float:
    """Return the length of the shortest fault in a schedule of alternating starts and stops."""
    if timing.periods:  # the time limit stands in for the end of a fault that ends with another
        return timing.duration
    lengths = [(stop_ns - start_ns) / 1e9 for start_ns, stop_ns in _list_periods(schedule)]
    return min(lengths, default=timing.time_limit)


def _draw_from_all_targets(targets: TargetList, timing: FaultTiming, random: Random) -> list[Operation]:
    name = targets.name
    if targets.drawn_after is not None:
        draw_schedule(targets.drawn_after, timing, random)
    if not targets.needs_election:
        timing = replace(timing, fault_seconds=0.0, long_fault_seconds=0.0)
    if targets.is_frequent:
        timing = replace(timing, period=_FREQUENT_PERIOD)
    two_reigns = 2 * max(_REIGN_SECONDS, _REIGN_SHARE * timing.fault_seconds)
    always_seconds = two_reigns if targets.second_steps else 0.0
    schedule = schedule_faults(name, targets.values, timing, random, targets.always, always_seconds)

    if targets.reorder is not None:
        starts = schedule[::2]
        values = targets.reorder([start.value for start in starts])
        schedule[::2] = [structs.replace(one, value=value) for one, value in zip(starts, values, strict=True)]
    if targets.second_steps:
        schedule = _add_second_steps(schedule, targets.second_steps, two_reigns)
    if targets.form == "pieces" and not (timing.interval or timing.duration):
        schedule = _split_into_pieces(schedule, targets, random)
    if targets.opening is not None:
        schedule = [*build_fault(name, targets.opening, 0, 0), *schedule]
    return schedule


def _add_second_steps(
    schedule: Sequence[Operation], second_steps: Mapping[str, str], least_seconds: float
) -> list[Operation]:
    """Return the schedule with each second step halfway through its fault, if that lasts `least_seconds`."""
    found: list[Operation] = []
    faults = zip(schedule[::2], schedule[1::2], _list_periods(schedule), strict=True)
    for start, stop, (start_ns, stop_ns) in faults:
        found.append(start)
        if start.value in second_steps and stop_ns - start_ns >= nanoseconds(least_seconds):
            found.append(Operation(start.f, second_steps[start.value], time=(start_ns + stop_ns) // 2))
        found.append(stop)
    return found


def _split_into_pieces(schedule: Sequence[Operation], targets: TargetList, random: Random) -> list[Operation]:
    """Return a schedule that fills the time of each fault with brief ones, each with a random value."""
    pieces = []
    for begin_ns, end_ns in _list_periods(schedule):
        count = max(1, (end_ns - begin_ns) // nanoseconds(_PIECE_SECONDS))
        length_ns = (end_ns - begin_ns) // count
        for start_ns in (begin_ns + number * length_ns for number in range(count)):
            pieces.append(Operation(f"start-{targets.name}", random.choice(targets.values), time=start_ns))
            pieces.append(Operation(f"stop-{targets.name}", time=start_ns + length_ns))
    return pieces


def _list_periods(schedule: Sequence[Operation]) -> list[tuple[int, int]]:
    """Return each fault's start and stop, in nanoseconds."""
    times = [operation.time or 0 for operation in schedule]
    return [*zip(times[::2], times[1::2], strict=True)]
