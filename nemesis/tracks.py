"""Merges schedules of faults that wait for triggers.

Rules
-----
1. The nemesis performs one operation at a time. A wait for a place is therefore split into short
   `await-moment` operations, each of which ends before another track's operation is due.
2. A track that has waited is postponed by that time, so its faults keep their lengths.
3. A stop heals every fault of its kind, so two tracks of one kind take turns. Only a track that is `during`
   the other may start beside it, and then both end together.
4. A track that follows another one begins a new round at each start (`during`) or end (`after`) of that one,
   unless its own last round is still under way.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping

import msgspec
from msgspec.structs import replace

from splitbrain.harness import generator as gen
from splitbrain.harness.faults.plan import Trigger
from splitbrain.harness.faults.timeline import AWAIT_MOMENT, PLANNED_FAULT, is_fault_start
from splitbrain.harness.generator import PENDING, Context, Generator, Operation, Step, nanoseconds
from splitbrain.harness.history import NEMESIS, Op
from splitbrain.nemesis.schedule import compute_delayed_step

WATCH_SECONDS = 1.0
"""The maximum duration of an `await-moment` operation. The run cannot end while one lasts."""


class Track(msgspec.Struct, frozen=True):
    """One schedule with its trigger. A track without a label holds pooled faults of any kinds."""

    source: Generator
    waits: bool = False
    """Whether each start needs a successful `await-moment`."""
    label: str = ""
    name: str = ""
    kind: str = ""
    trigger: Trigger = Trigger()
    draw_round: Callable[[int], Generator] | None = None
    """For a track that follows another one: returns the schedule of the round with this number."""
    ends_with_anchor: bool = False
    starts_left: float = math.inf
    late_ns: int = 0
    rounds: int = 0
    may_start: bool = True
    is_active: bool = False
    waiting_since_ns: int | None = None
    has_moment_come: bool = False

    @property
    def deadline_ns(self) -> float:
        """The time at which the fault starts without its moment."""
        since_ns, timeout = self.waiting_since_ns, self.trigger.timeout
        return math.inf if since_ns is None or timeout is None else since_ns + nanoseconds(timeout)

    def record(self, context: Context, event: Op) -> Track:
        """Return the track after an event of the nemesis."""
        track = replace(self, source=self.source.update(context, event))
        value = event.value if isinstance(event.value, Mapping) else {}
        if self.is_active and event.f == f"stop-{self.kind}" and event.value is not None:
            return replace(track, is_active=False, may_start=self.may_start and not self.trigger.after)
        if value.get(PLANNED_FAULT, "") != self.label or not (self.label or self.waits):
            return track
        if event.f == AWAIT_MOMENT and value.get("node") is not None and self.waiting_since_ns is not None:
            late_ns = self.late_ns + event.time - self.waiting_since_ns
            return replace(track, late_ns=late_ns, waiting_since_ns=None, has_moment_come=True)
        if not is_fault_start(event.f):
            return track
        return replace(
            track,
            late_ns=self.late_ns + (nanoseconds(value["waited"]) if "moment" in value else 0),
            starts_left=self.starts_left - (not self.is_active),
            is_active=bool(self.label),
        )

    def follow(self, anchor: Track, now_ns: int) -> Track:
        """Return the track after `anchor`, which it follows, has started or ended."""
        assert self.draw_round is not None
        if self.trigger.during and not anchor.is_active:
            closed = replace(self, may_start=False, waiting_since_ns=None)
            rest = gen.to_generator(Operation(f"stop-{self.kind}") if self.is_active else None)
            return replace(closed, source=rest) if self.ends_with_anchor else closed
        if self.is_active or self.may_start or (self.trigger.after and anchor.is_active):
            return self
        late_ns = now_ns + nanoseconds(self.trigger.start or 0)
        source = self.draw_round(self.rounds)
        return replace(self, source=source, late_ns=late_ns, rounds=self.rounds + 1, may_start=True)


class TriggeredSchedule(msgspec.Struct, frozen=True):
    """A generator that merges tracks.

    A labelled track's start has the value [label, target], and its `await-moment` has [seconds, labels].
    """

    tracks: tuple[Track, ...]
    has_just_started: bool = False
    """Whether the last event started a planned fault. Its moments would pass during overdue operations."""

    def op(self, context: Context) -> Step:
        steps = [compute_delayed_step(track.source, context, track.late_ns) for track in self.tracks]
        ready: dict[int, tuple[Operation, Generator]] = {}
        waiting: dict[int, Operation] = {}
        active = [track for track in self.tracks if track.is_active]
        for number, (track, step) in enumerate(zip(self.tracks, steps, strict=True)):
            if not isinstance(step, tuple) or (is_fault_start(step[0].f) and self._is_blocked(track, active)):
                continue
            if track.has_moment_come:
                return self._emit(number, *step)
            if track.waits and is_fault_start(step[0].f) and context.time < track.deadline_ns:
                waiting[number] = step[0]
            else:
                ready[number] = step
        first = min(ready, key=lambda number: ready[number][0].time or 0, default=None)
        ready_ns = math.inf if first is None else ready[first][0].time or 0
        before_ns = max(ready_ns, context.time + self.has_just_started)
        if any((operation.time or 0) < before_ns for operation in waiting.values()):
            return self._watch(waiting, ready_ns)
        if first is not None:
            return self._emit(first, *ready[first])
        # The completion of an operation that is under way may begin another track's round.
        return PENDING if PENDING in steps or not context.is_free(NEMESIS) else None

    def update(self, context: Context, event: Op) -> Generator:
        if event.process != NEMESIS:
            return self
        tracks = [track.record(context, event) for track in self.tracks]
        changed = {
            new.name: new
            for old, new in zip(self.tracks, tracks, strict=True)
            if new.name and new.is_active != old.is_active
        }
        for number, track in enumerate(tracks):
            if track.trigger.anchor in changed:
                tracks[number] = track.follow(changed[track.trigger.anchor], event.time)
        is_planned = isinstance(event.value, Mapping) and PLANNED_FAULT in event.value
        return TriggeredSchedule(tuple(tracks), is_planned and is_fault_start(event.f))

    def _is_blocked(self, track: Track, active: list[Track]) -> bool:
        rivals = [other.name for other in active if other.kind == track.kind]
        may_join = bool(track.trigger.during) and track.trigger.during in rivals
        return not (track.is_active or (track.may_start and track.starts_left and (may_join or not rivals)))

    def _emit(self, number: int, operation: Operation, rest: Generator) -> Step:
        tracks = [*self.tracks]
        tracks[number] = track = replace(tracks[number], source=rest)
        if is_fault_start(operation.f):
            tracks[number] = replace(track, waiting_since_ns=None, has_moment_come=False)
            operation = replace(operation, value=[track.label, operation.value]) if track.label else operation
        return operation, TriggeredSchedule(tuple(tracks))

    def _watch(self, waiting: Mapping[int, Operation], until_ns: float) -> Step:
        first = min(waiting.values(), key=lambda operation: operation.time or 0)
        tracks, labels = [*self.tracks], []
        for number, operation in waiting.items():
            if operation.time != first.time:
                until_ns = min(until_ns, operation.time or 0)
                continue
            if tracks[number].waiting_since_ns is None:
                tracks[number] = replace(tracks[number], waiting_since_ns=first.time)
            until_ns = min(until_ns, tracks[number].deadline_ns)
            labels.append(tracks[number].label)
        seconds = min(WATCH_SECONDS, (until_ns - (first.time or 0)) / 1e9)
        value = [seconds, labels] if all(labels) else seconds
        return replace(first, f=AWAIT_MOMENT, value=value), TriggeredSchedule(tuple(tracks))
