"""Emits the faults that have given or drawn times. Each has a track, and `TriggeredSchedule` merges them.

Rules
-----
1. A track emits nothing while its last operation is under way. Other tracks go on meanwhile, and the
   interpreter lets a slow operation continue beside theirs.
2. A track's key is the identity of its faults, so a stop heals only that track's fault.
3. A start waits for an event in one way: an `await-moment` operation precedes it, and ends at the event or at
   its timeout. The track is postponed by that time, so its faults keep their lengths.
4. A start is held back while another track has a fault of its exclusive kind, and during an operation that
   needs a steady cluster. A stop is never held back.
5. A track that follows another one begins a new round at each start (`during`) or end (`after`) of that one,
   unless its own last round is still under way.
6. A start may take seconds, for example to find a leader. A track that keeps its lengths is postponed by
   that time too. Otherwise a stop that became due meanwhile follows at once.
"""

from __future__ import annotations

import math
from bisect import bisect_left, insort
from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from itertools import groupby
from typing import Any, Literal, NamedTuple

import msgspec
from msgspec.structs import replace

from splitbrain.harness import generator as gen
from splitbrain.harness.faults.kinds import decode_record, get_fault_kind
from splitbrain.harness.faults.kinds.record import START_DELAY
from splitbrain.harness.faults.operations import AWAIT_MOMENT, is_fault_operation, is_fault_start
from splitbrain.harness.faults.plan import Trigger
from splitbrain.harness.generator import PENDING, Context, Generator, Operation, Step, nanoseconds
from splitbrain.harness.generator.core import get_own_key, identify_fault
from splitbrain.harness.generator.timing import compute_delayed_step
from splitbrain.harness.history import NEMESIS, Op

REPORTED_DELAY_SECONDS = 0.25
"""The least delay of a planned start that the history records."""

_TARGET = "late target"
_CUED = -1
"""The time at which a start is due whose moment has come. It precedes all overdue operations."""


class Track(msgspec.Struct, frozen=True):
    """One sequence of starts and stops, with the conditions for its starts."""

    source: Generator
    key: str | None = None
    """The key that its operations get. With None, they keep their own keys and are never postponed."""
    kind: str = ""
    find_watch: Callable[[Operation], Operation | None] = lambda start: None
    """Returns the `await-moment` that must precede a start, if there is one."""
    may_overlap: bool = False
    """Whether the source decides itself if an operation waits for the earlier ones."""
    is_exact: bool = False
    """Whether the user has chosen its times, so that a late start must be reported."""
    keeps_lengths: bool = False
    """Whether a late start postpones the rest of the track."""
    holds_back_others: bool = False
    """Whether no other fault may start during its operations."""
    name: str = ""
    trigger: Trigger = Trigger()
    draw_round: Callable[[int], Generator] | None = None
    """For a track that follows another one: returns the schedule of the round with this number."""
    ends_with_anchor: bool = False
    starts_left: float = math.inf
    late_ns: int = 0
    rounds: int = 0
    may_start: bool = True
    state: Literal["idle", "starting", "active", "stopping"] = "idle"
    awaited_events: tuple[tuple[str, Hashable], ...] = ()
    """The function and the key of each event that its operations have yet to record."""
    waiting_since_ns: int | None = None
    invoked_ns: int = 0
    """When its last operation began."""
    is_cued: bool = False
    """Whether the wait of its next start is over."""

    def has_fixed_start(self) -> bool:
        trigger = self.trigger
        is_movable = trigger.start is None or trigger.is_start_movable or bool(trigger.anchor)
        return self.key is None or not is_movable

    def peek(self) -> Step:
        """Return the next step with its planned time, or None if the track has nothing to do for now."""
        if self.awaited_events and (self.waiting_since_ns is not None or not self.may_overlap):
            return None
        step = compute_delayed_step(self.source, Context.initial(0), self.late_ns)
        if not isinstance(step, tuple):
            return step
        is_barred = self.state == "idle" and not (self.may_start and self.starts_left)
        return None if is_barred and is_fault_start(step[0].f) else step

    def emit(self, planned: Operation, rest: Generator, delay_ns: int) -> tuple[Operation, Track]:
        """Return the operation to perform when `planned` is due, and the track afterwards."""
        if self.key is None:
            operation = identify_fault(planned, planned.key, None)
        else:
            operation = identify_fault(planned, self.key, get_own_key(planned))
        if not is_fault_start(planned.f):
            track = replace(self, source=rest)
        elif not self.is_cued and (watch := self.find_watch(planned)):
            watch = identify_fault(watch, watch.key, None)
            operation = replace(watch, process=planned.process, time=planned.time)
            track = replace(self, waiting_since_ns=planned.time)
        else:
            if self.is_exact and not self.is_cued and delay_ns >= nanoseconds(REPORTED_DELAY_SECONDS):
                operation = replace(operation, value={START_DELAY: delay_ns / 1e9, _TARGET: planned.value})
            track = replace(self, source=rest, is_cued=False)
            if self.keeps_lengths:
                track = track._postpone(self._compute_lateness_ns(planned))
            if self.state == "idle":
                track = replace(track, state="starting", starts_left=self.starts_left - 1)
        events = ((operation.f, operation.key),) * 2 if operation.kind == "invoke" else ()
        return operation, replace(track, awaited_events=self.awaited_events + events)

    def record(self, context: Context, event: Op) -> Track:
        """Return the track after an event of the nemesis."""
        awaited, own = [*self.awaited_events], (event.f, event.fault_id)
        if own not in awaited:
            return replace(self, source=self.source.update(context, event))
        awaited.remove(own)
        track = replace(self, source=self.source.update(context, event), awaited_events=tuple(awaited))
        is_stop = is_fault_operation(event.f) and not is_fault_start(event.f)
        if own in awaited:  # the invocation
            if is_stop and self.state == "active":
                return replace(track, state="stopping", may_start=self.may_start and not self.trigger.after)
            return replace(track, invoked_ns=event.time)
        if is_stop:
            return replace(track, state="idle")
        if event.f == AWAIT_MOMENT and self.waiting_since_ns is not None:
            waited = replace(track, waiting_since_ns=None, is_cued=True)
            return waited._postpone(event.time - self.waiting_since_ns)
        if not is_fault_start(event.f):
            return track
        record = decode_record(self.kind, event.value)
        track = replace(track, state="active")
        if record.moment:
            return track._postpone(nanoseconds(record.waited or 0))
        return track._postpone(event.time - self.invoked_ns) if self.keeps_lengths else track

    def follow(self, anchor: Track, now_ns: int) -> Track:
        """Return the track after the state of `anchor`, which it follows, has changed."""
        assert self.draw_round is not None
        is_under_way = self.state in ("starting", "active")
        if self.trigger.during and anchor.state == "stopping":
            closed = replace(self, may_start=False, waiting_since_ns=None, is_cued=False)
            rest = gen.to_generator(Operation(f"stop-{self.kind}") if is_under_way else None)
            return replace(closed, source=rest) if self.ends_with_anchor else closed
        if is_under_way or self.may_start or anchor.state != ("active" if self.trigger.during else "idle"):
            return self
        late_ns = now_ns + nanoseconds(self.trigger.start or 0)
        source = self.draw_round(self.rounds)
        return replace(self, source=source, late_ns=late_ns, rounds=self.rounds + 1, may_start=True)

    def _compute_lateness_ns(self, start: Operation) -> int:
        """Return by how much the track's next operation, which is emitted as `start`, is overdue."""
        step = self.source.op(Context.initial(0))
        if not isinstance(step, tuple):
            return 0
        planned_ns = (step[0].time or 0) + self.late_ns
        return max(0, (start.time or 0) - planned_ns)

    def _postpone(self, time_ns: int) -> Track:
        return self if self.key is None else replace(self, late_ns=self.late_ns + time_ns)


def split_start_delay(value: Any) -> tuple[Any, float]:
    """Return the target in a start's value, and the seconds by which the scheduler has delayed the start."""
    if isinstance(value, Mapping) and _TARGET in value:
        return value[_TARGET], value[START_DELAY]
    return value, 0.0


class _Due(NamedTuple):
    """A track's next operation."""

    time_ns: int
    number: int
    is_start: bool


class TriggeredSchedule(msgspec.Struct, frozen=True):
    """The generator that merges tracks. `schedule_tracks` builds it.

    An event reaches only the tracks that it concerns, and the next operations are kept sorted, so a plan may
    have thousands of tracks.
    """

    tracks: tuple[Track, ...]
    shuffles_ties: bool
    numbers: Mapping[Hashable, int]
    """The position of the track with each key."""
    followers: Mapping[str, Sequence[int]]
    dues: tuple[_Due | None, ...]
    """The entry of each track in `queue`."""
    queue: tuple[_Due, ...] = ()
    busy: frozenset[int] = frozenset()
    """The tracks with an operation under way."""
    pending: frozenset[int] = frozenset()
    """The tracks whose sources wait for an event of any track."""
    exclusive: frozenset[int] = frozenset()
    """The tracks that occupy an exclusive kind."""

    def op(self, context: Context) -> Step:
        is_pending = bool(self.busy or self.pending)
        for due in self._iter_next_operations(context):
            track = self.tracks[due.number]
            step = compute_delayed_step(track.source, context, track.late_ns)
            if isinstance(step, tuple):
                operation, track = track.emit(*step, context.time - due.time_ns)
                return operation, self.with_track(due.number, track)
            is_pending |= step is PENDING
        return PENDING if is_pending else None

    def update(self, context: Context, event: Op) -> Generator:
        if event.process != NEMESIS:
            return self
        schedule, owner = self, self.numbers.get(event.fault_id, self.numbers.get(None))
        for number in sorted(self.pending if owner is None else self.pending | {owner}):
            before = schedule.tracks[number]
            track = before.record(context, event)
            if track.is_cued and not before.is_cued and schedule._is_held_back(number):
                track = replace(track, is_cued=False)  # its moment will have passed, so it waits again
            schedule = schedule.with_track(number, track)
            for follower in self.followers.get(track.name, ()) if track.state != before.state else ():
                schedule = schedule.with_track(follower, schedule.tracks[follower].follow(track, event.time))
        return schedule

    def find_movable_start_ns(self) -> int | None:
        """Return when the first fault is due, or None if a script or a plan has fixed a fault's time.

        A fault that begins with the run, such as a constant skew, does not count.
        """
        if any(track.has_fixed_start() for track in self.tracks):
            return None
        return next((due.time_ns for due in self.queue if due.time_ns > 0), None)

    def with_track(self, number: int, track: Track) -> TriggeredSchedule:
        """Return the schedule with one track replaced."""
        step, queue, due = track.peek(), [*self.queue], None
        if (old := self.dues[number]) is not None:
            del queue[bisect_left(queue, old)]
        if isinstance(step, tuple):
            due = _Due(_CUED if track.is_cued else step[0].time or 0, number, is_fault_start(step[0].f))
            insort(queue, due)
        is_exclusive = (track.is_cued or track.state != "idle") and get_fault_kind(track.kind).is_exclusive
        return replace(
            self,
            tracks=(*self.tracks[:number], track, *self.tracks[number + 1 :]),
            dues=(*self.dues[:number], due, *self.dues[number + 1 :]),
            queue=tuple(queue),
            busy=_set_member(self.busy, number, bool(track.awaited_events)),
            pending=_set_member(self.pending, number, step is PENDING),
            exclusive=_set_member(self.exclusive, number, is_exclusive),
        )

    def _iter_next_operations(self, context: Context) -> Iterator[_Due]:
        """Yield the operations that may be emitted, the most urgent first."""
        queue = iter(self.queue)
        if self.exclusive:
            queue = (due for due in self.queue if not (due.is_start and self._is_held_back(due.number)))
        for _, group in groupby(queue, lambda due: due.time_ns != _CUED and max(due.time_ns, context.time)):
            tied = sorted(group, key=lambda due: due.number)
            first = tied[0]
            for count, other in enumerate(tied[1:] if self.shuffles_ties else (), 2):
                first = other if context.random.random() * count < 1 else first
            yield first
            yield from (due for due in tied if due is not first)

    def _is_held_back(self, number: int) -> bool:
        kind = self.tracks[number].kind
        for other in self.exclusive:
            rival = self.tracks[other]
            if other != number and (
                rival.kind == kind or (rival.state in ("starting", "stopping") and rival.holds_back_others)
            ):
                return True
        return False


def schedule_tracks(tracks: Sequence[Track], *, shuffles_ties: bool = False) -> TriggeredSchedule:
    """Return the generator of these tracks, whose keys must differ.

    Operations that are due together come in the order of `tracks`, or with `shuffles_ties` in a random one.
    """
    followers: dict[str, list[int]] = {}
    for number, track in enumerate(tracks):
        if track.trigger.anchor:
            followers.setdefault(track.trigger.anchor, []).append(number)
    numbers: dict[Hashable, int] = {track.key: number for number, track in enumerate(tracks)}
    assert len(numbers) == len(tracks)
    schedule = TriggeredSchedule(tuple(tracks), shuffles_ties, numbers, followers, (None,) * len(tracks))
    for number, track in enumerate(tracks):
        schedule = schedule.with_track(number, track)
    return schedule


def _set_member(members: frozenset[int], number: int, is_member: bool) -> frozenset[int]:
    return members if (number in members) == is_member else members ^ {number}
