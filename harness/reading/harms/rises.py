"""Tells a lasting rise of a measurement, such as latency, from a warm-up, a backlog or growing data.

Rules
-----
1. Only the times without a fault count. A rise lasts if every reading is high until the run ends, or until a
   restart cures it.
2. It must be seen for `_SECONDS_MIN` without a break. One that began late must also outlast that delay.
3. If another rise in the run has passed by itself, this one must have lasted clearly longer.
4. A level that rose in proportion to the number of operations may come from the size of the data.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import groupby
from statistics import median
from typing import NamedTuple

from splitbrain.checkers.service_account import Period
from splitbrain.harness.faults.kinds.narration import join_words

_SECONDS_MIN = 2.5
_SECONDS_BEFORE_RESTART_MIN = 2.0
_READINGS_MIN = 3
_MARGIN = 1.5
_JUMP_MIN = 3


class Harm(NamedTuple):
    """A finding about a run whose data may be right."""

    kind: str
    """One of `finding_rules.KINDS`."""
    title: str
    """The same in every run with this harm."""
    sentence: str
    at: float
    """The time in seconds by which it had begun."""
    node: str | None = None
    is_ongoing: bool = False
    """Whether the latest reading is high too, so that a longer run would show whether a rise passes."""


class Reading(NamedTuple):
    """A measurement over a short interval without a fault. Times are in seconds."""

    period: Period
    begin: float
    end: float
    level: float
    is_high: bool
    work: int
    """The number of answers so far, to which the size of the data may be proportional."""
    process: int
    """A number that changes with each restart that could cure a rise."""


class Rise(NamedTuple):
    """Consecutive high readings."""

    readings: Sequence[Reading]
    longest: Sequence[Reading]
    """The longest part of them between two faults."""
    is_cured: bool
    """Whether a restart ended it."""

    @property
    def level(self) -> float:
        return median(reading.level for reading in self.readings)

    def describe_end(self) -> str:
        ending = "and a restart ended that" if self.is_cured else "when it was last measured"
        return f"from {self.readings[0].begin:.1f} s to {self.readings[-1].end:.1f} s, {ending}"


def list_lasting_rises(readings: Sequence[Reading], speed: float) -> list[Rise]:
    """Return the rises that last. The first of the `readings` is the baseline's, and is not high."""
    passing_seconds = 0.0
    candidates: list[tuple[Rise, float]] = []
    for first, last in _iter_high_ranges(readings):
        earlier, high = readings[:first], readings[first:last]
        longest = max(_split_by_period(high), key=_measure_seconds)
        seconds = _measure_seconds(longest)
        is_cured = last < len(readings)
        if is_cured and readings[last].process == high[-1].process:
            passing_seconds = max(passing_seconds, seconds)
            continue
        needed = speed * (_SECONDS_BEFORE_RESTART_MIN if is_cured else _SECONDS_MIN)
        delay = longest[0].begin - next(one.begin for one in readings if one.period is longest[0].period)
        is_long = len(longest) >= _READINGS_MIN and seconds >= max(needed, _MARGIN * delay)
        if is_long and not _may_be_growth(earlier, high):
            candidates.append((Rise(high, longest, is_cured), seconds))
    return [rise for rise, seconds in candidates if seconds >= _MARGIN * passing_seconds]


def describe_faults(period: Period) -> str:
    """Name the faults that a period has or follows, as in "the kill of db at 3.0 s"."""
    if not period.faults:
        return "a fault"
    first, *others = period.faults
    if others:
        kinds = ", ".join(dict.fromkeys(fault.kind for fault in period.faults))
        return f"the faults from {first.begin_ns / 1e9:.1f} s on ({kinds})"
    victims = f" of {join_words(sorted(first.nodes))}" if first.nodes else ""
    return f"the {first.kind_definition.noun or first.kind}{victims} at {first.begin_ns / 1e9:.1f} s"


def _iter_high_ranges(readings: Sequence[Reading]) -> Iterator[tuple[int, int]]:
    """Yield the bounds of each slice of high readings. One low reading among high ones is noise."""
    flags = [reading.is_high for reading in readings]
    for at in range(2, len(flags) - 2):
        if readings[at - 2].period is readings[at + 2].period:
            flags[at] |= sum(reading.is_high for reading in readings[at - 2 : at + 3]) == 4
    first = 0
    for is_high, group in groupby(flags):
        last = first + len([*group])
        if is_high:
            yield first, last
        first = last


def _split_by_period(readings: Sequence[Reading]) -> list[list[Reading]]:
    return [[*group] for _, group in groupby(readings, key=lambda reading: reading.period.begin_ns)]


def _measure_seconds(readings: Sequence[Reading]) -> float:
    return readings[-1].end - readings[0].begin


def _may_be_growth(earlier: Sequence[Reading], high: Sequence[Reading]) -> bool:
    """Return whether the level neither jumped as the rise began, nor stayed flat while the work went on."""
    third = len(high) // 3
    jump, work = _compute_ratios(earlier[-3:], high[:_READINGS_MIN])
    jump = min(jump, _compute_ratios(earlier[-3:], high[-third:])[0])
    later_jump, later_work = _compute_ratios(high[:third], high[-third:])
    is_flat = later_work >= _MARGIN and later_jump < later_work**0.33
    return jump < _JUMP_MIN or (jump < _MARGIN * work and not is_flat)


def _compute_ratios(before: Sequence[Reading], after: Sequence[Reading]) -> tuple[float, float]:
    """Return the factors by which the level and the work have grown."""
    levels = [max(1e-6, median(reading.level for reading in part)) for part in (before, after)]
    works = [max(1, median(reading.work for reading in part)) for part in (before, after)]
    return levels[1] / levels[0], works[1] / works[0]
