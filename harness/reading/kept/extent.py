"""Measures how far from its fault a loss of writes reaches, and compares that with a kept failure.

In a replicated store, `lost_after` is at least the time of a failover, and `lost_while_down` is set. A
counter's loss is attributed to its newest increments. Two entries with the same keys, faults and bounds
cannot be told apart, so no run can prove the fix of only one.

Rules
-----
1. Time stands still while a fault is active, because a stalled disk or a cut link keeps writes from
   becoming safe. On that clock, each fault is an instant. A skew counts only for as long as it delays timers.
2. A write's *age* counts back from the last acknowledgement before the next fault, and its *delay* from the
   first one after the previous fault. So neither depends on idle time, or on how long a restart takes.
3. A side gets a bound only if writes well beyond the lost ones have survived. Otherwise only the length of
   the run has limited the loss.
4. A few runs seldom show the worst case, so a loss is worse only beyond `compute_limit_seconds`.
5. A dead node has no buffer. To lose what others acknowledged meanwhile is therefore another problem, unless
   the entry's own runs did so, or another fault can have taken those writes.
"""

from __future__ import annotations

import math
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

import numpy as np

from splitbrain.harness.faults.kinds import ClockRecord
from splitbrain.harness.faults.timeline import Fault
from splitbrain.harness.history import History
from splitbrain.harness.reading.judge.losses import LostWrites
from splitbrain.harness.reading.kept.lost_writes import list_acknowledgement_times
from splitbrain.harness.reading.kept.needs import (
    get_earliest_effect_seconds,
    is_match,
    list_labelled_faults,
    map_implied_labels,
)
from splitbrain.harness.records.options import Roles
from splitbrain.harness.records.standings import Extent, Needs

_FACTOR, _SLACK_SECONDS = 2, 1.0
_STEPS_PER_SECOND = 10
"""A bound is rounded up to such a step."""
_IN_FLIGHT_SECONDS = 0.25
"""How long after a node's death its last responses may reach the clients."""


class _Instant(NamedTuple):
    """A fault, between the acknowledgements that are nearest to it."""

    at: float
    last_write: float
    next_write: float
    labels: frozenset[str]
    """Its labels, including the implied ones."""

    def meets_any(self, needs: Needs) -> bool:
        return any(is_match(need, label) for some in needs for need in some for label in self.labels)


class _Downtime(NamedTuple):
    """A fault that kept its victims dead."""

    position: int
    """Index into `Loss.faults`."""
    seconds: float
    lost: Sequence[float]
    """For each lost write that was acknowledged meanwhile, the real time since their death."""


class Distance(NamedTuple):
    """The seconds between a write and the faults around it. A side without a fault has infinity."""

    age: float
    delay: float


@dataclass(frozen=True)
class Loss:
    """The writes and the faults of one run, each in ascending order on the clock of rule 1."""

    lost: Sequence[float]
    survived: Sequence[float]
    faults: Sequence[_Instant]
    downtimes: Sequence[_Downtime] = ()

    def list_downtimes(self, needs: Needs) -> list[_Downtime]:
        return [one for one in self.downtimes if self.faults[one.position].meets_any(needs)]

    def measure(self, writes: Iterable[float], needs: Needs) -> list[Distance]:
        """Return the distance of each write from the faults that meet any of the needs."""
        faults = [fault for fault in self.faults if fault.meets_any(needs)]
        times, distances = [fault.at for fault in faults], []
        for write in writes:
            following, preceding = bisect_left(times, write), bisect_right(times, write) - 1
            age = faults[following].last_write - write if following < len(faults) else math.inf
            delay = write - faults[preceding].next_write if preceding >= 0 else math.inf
            distances.append(Distance(max(age, 0.0), max(delay, 0.0)))
        return distances

    def widen(self, extent: Extent) -> Loss:
        """Return the loss that the run would have had, if it had reached as far as a kept failure."""
        distances = self.measure(self.survived, extent.needs)
        taken = [
            write
            for write, distance in zip(self.survived, distances, strict=True)
            if _is_within(distance, extent.before, extent.after)
        ]
        return replace(self, lost=sorted([*self.lost, *taken]))


def locate_loss(history: History, writes: LostWrites, roles: Roles) -> Loss:
    """Relate a run's lost and surviving writes to its faults."""
    faults = sorted(
        list_labelled_faults(history, roles), key=lambda pair: get_earliest_effect_seconds(pair[0])
    )
    real, calm = [0.0], [0.0]
    for since, until in sorted(stall for fault, _ in faults for stall in _list_stalls(fault)):
        begin = max(real[-1], since)
        calm += [calm[-1] + (begin - real[-1])] * 2
        real += [begin, max(begin, until)]
    rest = int(history.time[-1]) / 1e9
    real.append(real[-1] + rest)
    calm.append(calm[-1] + rest)

    def convert(times_ns: Sequence[int]) -> list[float]:
        return [*np.interp(np.array(times_ns) / 1e9, real, calm).tolist()]

    acknowledged = [0.0, *convert(list_acknowledgement_times(history)), calm[-1]]
    instants = np.interp([get_earliest_effect_seconds(fault) for fault, _ in faults], real, calm).tolist()
    located, implied = [], map_implied_labels(history, roles)
    for at, (_, own) in zip(instants, faults, strict=True):
        labels = own.union(implied.get(label, label) for label in own)
        position = min(bisect_right(acknowledged, at), len(acknowledged) - 1)
        located.append(_Instant(at, acknowledged[position - 1], acknowledged[position], labels))
    downtimes = [*_iter_downtimes([fault for fault, _ in faults], writes.lost_ns)]
    return Loss(convert(writes.lost_ns), convert(writes.survived_ns), located, downtimes)


def _iter_downtimes(faults: Sequence[Fault], lost_ns: Sequence[int]) -> Iterator[_Downtime]:
    for position, fault in enumerate(faults):
        if fault.kind_definition.kills and fault.start and fault.start.completed:
            died_ns = fault.start.completed.time
            end_ns = fault.stop.begun.time if fault.stop else fault.end_ns
            lost = lost_ns[bisect_right(lost_ns, died_ns) : bisect_left(lost_ns, end_ns)]
            yield _Downtime(position, (end_ns - died_ns) / 1e9, [(at - died_ns) / 1e9 for at in lost])


def _list_stalls(fault: Fault) -> list[tuple[float, float]]:
    """Return the real times between which a fault may keep writes from becoming safe."""
    begin, record, stop = get_earliest_effect_seconds(fault), fault.record, fault.stop
    end = (stop.completed.time if stop and stop.completed else fault.end_ns) / 1e9
    if not isinstance(record, ClockRecord):
        return [(begin, end)]
    if record.constant:
        return [(begin, fault.begin_ns / 1e9)]
    lags = [skew.compute_lag_seconds(end - begin) for skew in (record.clocks or {}).values()]
    set_back = (stop.record.set_back or {}).values() if stop and isinstance(stop.record, ClockRecord) else ()
    return [(begin, min(end, begin + max(lags, default=math.inf))), (end, end + max(set_back, default=0.0))]


def compute_limit_seconds(bound: float) -> float:
    """Return up to which age or delay a kept failure with this bound accepts a lost write."""
    return _FACTOR * bound + _SLACK_SECONDS


def _is_within(distance: Distance, before: float | None, after: float | None) -> bool:
    sides = zip(distance, (before, after), strict=True)
    return any(seconds < math.inf and (bound is None or seconds <= bound) for seconds, bound in sides)


def describe_excess(loss: Loss, extents: Sequence[Extent]) -> str:
    """Return a clause on the lost writes that none of the extents accepts, or "" if there are none."""
    if not (extents and all(extent.is_bounded for extent in extents)):
        return ""
    rest = loss.lost
    for extent in extents:
        before, after = (bound and compute_limit_seconds(bound) for bound in (extent.before, extent.after))
        distances = zip(rest, loss.measure(rest, extent.needs), strict=True)
        # A history does not date an operator's action that never completed.
        rest = [
            write for write, far in distances if min(far) < math.inf and not _is_within(far, before, after)
        ]
    if not rest:
        return _describe_loss_while_down(loss, extents)
    kept = extents[0]
    worst = max(loss.measure(rest, kept.needs), key=min)
    side, bound = ("before", kept.before) if worst.age <= worst.delay else ("after", kept.after)
    return f"it lost writes from {min(worst):.1f} s {side} the fault, and the entry has {bound:g} s"


def _describe_loss_while_down(loss: Loss, extents: Sequence[Extent]) -> str:
    for downtime in loss.list_downtimes(tuple(labels for extent in extents for labels in extent.needs)):
        if downtime.lost and not any(_accepts_downtime(loss, extent, downtime) for extent in extents):
            return (
                f"it lost writes from when the node had been dead for {downtime.lost[-1]:.1f} s, and the "
                "entry has no `lost_while_down`"
            )
    return ""


def _accepts_downtime(loss: Loss, extent: Extent, downtime: _Downtime) -> bool:
    before, after = (bound and compute_limit_seconds(bound) for bound in (extent.before, extent.after))
    own = loss.faults[downtime.position]
    if own.meets_any(extent.needs) and (extent.while_down or after is None or downtime.lost[-1] <= after):
        return True
    dead = {one.position for one in loss.downtimes if one.position <= downtime.position}
    others = [fault for position, fault in enumerate(loss.faults) if position not in dead]
    return _is_within(replace(loss, faults=others).measure([own.at], extent.needs)[0], before, after)


def _may_lose_while_down(losses: Sequence[Loss], needs: Needs) -> bool:
    """Return whether the runs show such a loss, or their faults were too short to rule it out."""
    downtimes = [downtime for loss in losses for downtime in loss.list_downtimes(needs)]
    if any(one.lost and one.lost[-1] > _IN_FLIGHT_SECONDS for one in downtimes):
        return True
    return bool(downtimes) and all(one.seconds < 2 * _IN_FLIGHT_SECONDS for one in downtimes)


def measure_extent(losses: Sequence[Loss], needs: Needs) -> Extent:
    """Return the bounds that these runs of one problem support."""
    if not (losses and all(needs)):
        return Extent(needs)
    lost = [distance for loss in losses for distance in loss.measure(loss.lost, needs)]
    older: list[Distance] = []
    newer: list[Distance] = []
    for loss in losses:
        older += _measure_survivor(loss, needs, 0)
        newer += _measure_survivor(loss, needs, -1)

    def support(reach: float, survivors: Iterable[float]) -> float | None:
        if reach == math.inf:
            return None
        bound = max(1, math.ceil(reach * _STEPS_PER_SECOND)) / _STEPS_PER_SECOND
        return bound if any(_FACTOR * bound <= seconds < math.inf for seconds in survivors) else None

    def bound_both(ages: Iterable[float], delays: Iterable[float]) -> tuple[float | None, float | None]:
        before = support(max(ages, default=0.0), (survivor.age for survivor in older))
        return before, support(max(delays, default=0.0), (survivor.delay for survivor in newer))

    # A write between two faults belongs to the nearer one, unless the other writes explain it already.
    ages = [age for age, delay in lost if delay == math.inf]
    delays = [delay for age, delay in lost if age == math.inf]
    certain = bound_both(ages, delays)
    unexplained = [distance for distance in lost if not _is_within(distance, *certain)]
    ages += [age for age, delay in unexplained if age <= delay]
    delays += [delay for age, delay in unexplained if age > delay]
    before, after = bound_both(ages, delays)
    return Extent(needs, before, after, while_down=after is not None and _may_lose_while_down(losses, needs))


def _measure_survivor(loss: Loss, needs: Needs, end: int) -> list[Distance]:
    """Return the distance of the first (0) or last (-1) write, if it has survived.

    A second distance counts from the fault of the nearest lost write, across any harmless faults between.
    """
    if not loss.survived or sorted([loss.survived[end], loss.lost[end]])[end] == loss.lost[end]:
        return []
    survivor, outermost = loss.measure([loss.survived[end], loss.lost[end]], needs)
    gap = loss.lost[end] - loss.survived[end]
    return [survivor, Distance(outermost.age + gap, outermost.delay - gap)]


def describe_extent(extent: Extent) -> str:
    """Return a phrase such as "writes from 3 s before the fault to 1.2 s after it"."""
    before, after = (
        "any time" if bound is None else f"{compute_limit_seconds(bound):g} s"
        for bound in (extent.before, extent.after)
    )
    return f"writes from {before} before the fault to {after} after it"
