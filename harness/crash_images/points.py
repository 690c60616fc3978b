"""Finds the crash points in a run's journals, and groups them by place.

A *point* is the last instant before a node's next change, when its clients have been told the most. Its
*place* is the change before it and the next one in the same directory, with generated names masked.
Most points share a few places, and most bugs are at the others. A point also has a place of its own if
a response to a client has overtaken the syncs of most nodes. After an unsynced write that does not continue
the file's previous one, such as a commit record, a second point has the disk persist them out of order.
After a write across the border of a page, another one tears it.
"""

from __future__ import annotations

import os
import re
from array import array
from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import lru_cache, partial
from itertools import chain, starmap
from pathlib import Path
from random import Random
from typing import NamedTuple

from splitbrain.harness.crash_images.history import list_interrupted_maintenance
from splitbrain.harness.crash_images.mapped_pages import Guess
from splitbrain.harness.crash_images.recording import Recording
from splitbrain.harness.crash_images.risk import (
    Effect,
    Place,
    Risk,
    assess_crash,
    measure_halfway_stake,
    rank_place,
)
from splitbrain.harness.crash_images.stakes import Holdings
from splitbrain.harness.faults.kinds import KILL, POWER
from splitbrain.harness.faults.kinds.images import DamagedFile, DiskChange, LostChange
from splitbrain.harness.faults.operations import list_fault_operations
from splitbrain.harness.faults.places import add_service, note_places
from splitbrain.harness.faults.timeline import list_effective_faults
from splitbrain.harness.file_patterns import classify_file
from splitbrain.harness.history import OK, History
from splitbrain.harness.records.options import map_services
from splitbrain.harness.store.places import PLACES_MAX
from splitbrain.harness.worlds.disk.cuts import Loss, PowerCut
from splitbrain.harness.worlds.disk.journal import Kind, Record
from splitbrain.harness.worlds.disk.writeback import Keep

POINTS_PER_PLACE = 400
"""The size of the random sample that is kept of each place's points."""
TORN = ", torn"
"""The end of a torn write's place."""
_POINTS_MAX = 50_000
"""Beyond this many, only a place without a point gets one."""
_PAGE_BYTES, _REQUEST_BYTES = 4096, 1 << 17
_STARTUP_NS = 1_500_000_000
"""A place that only comes so soon after a restart is taken for a part of the recovery."""
_OUTAGE_NS_MIN = 3_000_000_000
_POINTS_EXAMINED = 8
"""A place belongs to maintenance if so many of its points, or all, interrupt an operation."""
_RICHER_FACTOR = 4
"""An instant with so many times the data of a backlog's peak goes before that peak."""
_THEN = ", then "
_AFTER_RESPONSE = ", after a response"
_SYNCS = Kind.SYNC, Kind.SYNCFS
_CALLS = {int(kind): kind.name.lower() for kind in Kind}
_LIVE_CALLS = {"write": "write", "sync": "sync", "rename": "rename", "replace": "rename", "remove": "unlink"}
"""The changes at which the fault `syscall` can hit, each with its name for the call."""


class NodeLoss(NamedTuple):
    """One loss of an image."""

    node: str
    loss: Loss

    def to_record(self) -> LostChange:
        loss, path = self.loss, clean_path(self.loss.path)
        offset, size = (0, loss.span.start) if loss.kind == Kind.RESIZE else (loss.span.start, len(loss.span))
        change = DiskChange(_CALLS[loss.kind], path, clean_path(loss.to), offset, size)
        survivor, file = None, None
        if loss.survivor is not None:
            survivor = DiskChange("write", path, offset=loss.survivor.start, size=len(loss.survivor))
        if (left := loss.remnant) is not None:
            file = DamagedFile(clean_path(left.path), left.size, left.written_size, left.is_zeroed)
        return LostChange(self.node, change, survivor, file)


class Point(NamedTuple):
    """One crash of the whole cluster, chosen for what `node` was doing."""

    node: str
    time_ns: int
    is_power_cut: bool = False
    place: str = ""
    last: DiskChange | None = None
    following: DiskChange | None = None
    forced_keep: Keep | None = None
    """What the power cut leaves, if the place says so."""
    is_posix: bool = False
    """`PowerCut.is_posix`."""
    losses: tuple[NodeLoss, ...] | None = None
    """The losses to which a failed image has been reduced. The power cut spares all others."""
    guess: Guess | None = None
    """What the unseen pages of mapped files hold, in place of their last recorded contents."""
    recording_file: Path | None = None
    """For a second crash, the recording of the recovery from the first."""
    risk: Risk = Risk.ORDINARY
    stake: int = 0
    """The bytes of the workload's data in the files that `last` and `following` change."""

    @property
    def crash(self) -> str:
        """The kind of live fault that the crash stands for."""
        return POWER.name if self.is_power_cut else KILL.name

    @property
    def keep(self) -> Keep:
        if self.forced_keep is not None:
            return self.forced_keep
        return Keep.SOME if Random(self.time_ns).random() < 0.5 else Keep.NOTHING

    def choose_power_cut(self, node: str) -> PowerCut:
        only = None if self.losses is None else {loss.key for owner, loss in self.losses if owner == node}
        return PowerCut(f"{self.time_ns}/{node}", self.keep, self.is_posix, only)


class _Syncs:
    """The times of a recording's syncs, and of its successful responses."""

    def __init__(self, recording: Recording, history: History) -> None:
        self._responses = array("q", (history.time[history.type == OK] + recording.zero_ns).tolist())
        self._spans = {node: (array("q"), array("q")) for node in recording.record.nodes}
        for node, (begins, ends) in self._spans.items() if POWER.name in recording.crashes else ():
            for record in recording.read_journal(node):
                if record.kind in _SYNCS:
                    begins.append(record.number)
                    ends.append(record.time_ns)

    def refine_place(self, point: Point) -> Point:
        responses = bisect_right(self._responses, point.time_ns)
        if point.forced_keep or not (
            responses and point.following and point.following.call in ("sync", "syncfs")
        ):
            return point
        count = sum(
            (sync := bisect_right(ends, point.time_ns)) < len(ends)
            and begins[sync] < self._responses[responses - 1]
            for begins, ends in self._spans.values()
        )
        if 2 * count <= len(self._spans):
            return point
        return _raise_risk(point._replace(place=point.place + _AFTER_RESPONSE))


class Points:
    """A sample of a recording's points, of a size that does not depend on the journals' length."""

    def __init__(self, recording: Recording, random: Random) -> None:
        self.counts: Counter[str] = Counter()
        """The number of points at each place."""
        self._samples: defaultdict[str, list[Point]] = defaultdict(list)
        self._random, self._size = random, 0
        self._recording = recording
        history = History.read(recording.directory / "history.jsonl")
        self._restarts: defaultdict[str, list[int]] = defaultdict(list)
        for stop in (one for one in list_fault_operations(history) if one.is_stop and one.kind.kills):
            for node in stop.record.nodes or ():
                self._restarts[node].append(recording.zero_ns + stop.begun.time)
        syncs = _Syncs(recording, history)
        services = map_services(recording.record.nodes, recording.record.roles)
        self._outage = _find_outage(history, recording.zero_ns) if any(services.values()) else None
        self._fullest: dict[tuple[str, bool], Point] = {}
        """Each place's last point in the outage, and its first one afterwards. The backlog peaks there."""
        self._steady: set[str] = set()
        """The places that occur before the outage."""
        self._richest: dict[str, tuple[tuple[int, int, float], Point]] = {}
        """Each place's point with the most to lose, after its key for that."""
        for crash in recording.crashes:
            for node in recording.list_victims(crash):
                records, is_serving = recording.read_journal(node), partial(self._is_serving, node)
                for point in iter_points(node, records, crash == POWER.name, is_serving):
                    if recording.can_rebuild(point.time_ns):
                        place = add_service(syncs.refine_place(point).place, services[node])
                        self._add(point._replace(place=place))
        labels = random.sample([*self._samples], len(self._samples))
        places = [self._describe_place(label, history) for label in labels]
        lots = {place.turn: random.random() for place in places}
        places.sort(key=lambda one: (lots[one.turn], -self._richest[one.label][1].stake.bit_length()))
        self.places = {place.label: place for place in places}
        """The order that decides between equal ranks: the turns by chance, and their places by their data."""

    def _describe_place(self, label: str, history: History) -> Place:
        sample, (_, richest) = self._samples[label], self._richest[label]
        is_of_maintenance = not self._is_in_startup(sample) and all(
            list_interrupted_maintenance(history, point.time_ns - self._recording.zero_ns)
            for point in sample[:_POINTS_EXAMINED]
        )
        is_rare = is_of_maintenance or label not in self._steady
        is_silent = richest.keep is Keep.TORN or _AFTER_RESPONSE in label
        return Place(label, _name_turn(richest), richest.risk, is_silent, is_rare, richest.is_power_cut)

    def _is_in_startup(self, sample: Iterable[Point]) -> bool:
        return all(self._follows_restart(point.node, point.time_ns) for point in sample)

    def _follows_restart(self, node: str, time_ns: int) -> bool:
        count = bisect_right(restarts := self._restarts[node], time_ns)
        return count > 0 and time_ns - restarts[count - 1] < _STARTUP_NS

    def _is_serving(self, node: str, time_ns: int) -> bool:
        return time_ns >= self._recording.zero_ns and not self._follows_restart(node, time_ns)

    def note_calls(self) -> None:
        """Note the recorded calls as reached places, so that a hunt aims live faults at them too."""
        labels: defaultdict[str, set[str]] = defaultdict(set)
        for sample in self._samples.values():
            point, phase = sample[0], "recovery" if self._is_in_startup(sample) else "running"
            if point.last and (call := _LIVE_CALLS.get(point.last.call)):
                file = classify_file(point.last.to or point.last.path)
                labels[point.node].add(f"call:{phase} {call} {file}")
        for node, reached in labels.items():
            note_places(self._recording.directory / "nodes" / node / "log", reached=reached)

    def _add(self, point: Point) -> None:
        if point.place not in self.counts and len(self.counts) >= PLACES_MAX:
            point = point._replace(place="other:changes")
        self.counts[point.place] += 1
        self._note_backlog(point)
        key = -point.risk, point.stake.bit_length(), self._random.random()
        if point.place not in self._richest or key > self._richest[point.place][0]:
            self._richest[point.place] = key, point
        sample = self._samples[point.place]
        if not sample or (len(sample) < POINTS_PER_PLACE and self._size < _POINTS_MAX):
            sample.append(point)
            self._size += 1
        elif (position := self._random.randrange(self.counts[point.place])) < len(sample):
            sample[position] = point

    def _note_backlog(self, point: Point) -> None:
        if self._outage is None or point.time_ns < self._outage.start:
            self._steady.add(point.place)
            return
        side = point.place, point.time_ns in self._outage
        self._fullest[side] = min(self._fullest.get(side, point), point, key=self._measure_distance_to_heal)

    def _measure_distance_to_heal(self, point: Point) -> int:
        assert self._outage is not None
        return abs(point.time_ns - self._outage.stop)

    def order_points(self, place: str) -> list[Point]:
        """Return a place's points. Those with the most to lose go first, and the others by chance."""
        sides = (self._fullest.get((place, is_during)) for is_during in (True, False))
        first = sorted(filter(None, sides), key=self._measure_distance_to_heal)
        _, richest = self._richest[place]
        is_richer = first and richest.stake > _RICHER_FACTOR * first[0].stake
        first.insert(0 if is_richer else len(first), richest)
        sample = self._samples[place]
        others = (point for point in self._random.sample(sample, len(sample)) if point not in first)
        return [*dict.fromkeys(first), *others]

    def list_in_turns(self, tries: Mapping[str, int]) -> list[Point]:
        """Return the points in rounds of one for each place. `risk.rank_place` orders a round."""
        siblings, ranked = Counter[str](), []
        places = sorted(self.places.values(), key=lambda one: rank_place(one, tries.get(one.label, 0), 0))
        for place in places:
            rank = rank_place(place, tries.get(place.label, 0), siblings[place.turn])
            siblings[place.turn] += 1
            ranked += [((turn, rank), point) for turn, point in enumerate(self.order_points(place.label))]
        return [point for _, point in sorted(ranked, key=lambda one: one[0])]


def _name_turn(point: Point) -> str:
    """Return the point's place without the next change, and with only the last name of the file's path."""
    assert point.last is not None and point.following is not None
    call, _, path = (last := _generalize(point.last)).partition(" ")
    # A name that is generated altogether says nothing without its directory.
    name = re.sub(r"^.*/(?=[^/]*[A-Za-z])", "", path)
    place = point.place.replace(_THEN + _generalize(point.following), "")
    return "turn:" + place.replace(last, f"{'rename' if call == 'replace' else call} {name}", 1)


def _find_outage(history: History, zero_ns: int) -> range | None:
    """Return the times of the longest fault that took a node away, if it was long enough for a backlog."""
    faults = (fault for fault in list_effective_faults(history) if fault.kind_definition.isolates_nodes)
    spans = (range(zero_ns + fault.begin_ns, zero_ns + fault.end_ns) for fault in faults)
    return max((span for span in spans if len(span) >= _OUTAGE_NS_MIN), key=len, default=None)


def _raise_risk(point: Point) -> Point:
    """Make a special power cut of data risky. The ordinary cut at its instant covers a halfway operation."""
    return point._replace(risk=Risk.HIGH) if point.stake else point


def iter_points(
    node: str,
    records: Iterable[Record],
    is_power_cut: bool,
    is_serving: Callable[[int], bool] = lambda time_ns: True,
) -> Iterator[Point]:
    """Yield the point after each change but the last. A sync is a change only for a power cut.

    `is_serving` is that of `Holdings`.
    """
    jumps, holdings = _Jumps(), Holdings(is_serving)
    waiting: dict[str, tuple[int, set[Keep], int, Effect, Effect]] = {}
    """For each directory: its latest point, that point's special power cuts, its `measure_halfway_stake` on
    the whole node, its change, and the next one."""

    def make_points(
        time_ns: int, keeps: set[Keep], halfway_stake: int, before: Effect, after: Effect
    ) -> Iterator[Point]:
        last, following = before.change, after.change
        place = f"{'power' if is_power_cut else 'kill'}:{_generalize(last)}{_THEN}{_generalize(following)}"
        risk = Risk.HALFWAY if halfway_stake else assess_crash(before, after)
        stake = max(before.stake, after.stake, halfway_stake)
        yield (point := Point(node, time_ns, is_power_cut, place, last, following, risk=risk, stake=stake))
        if is_power_cut and Keep.NEWEST in keeps:
            yield _raise_risk(point._replace(place=f"{place}, out of order", forced_keep=Keep.NEWEST))
        if is_power_cut and Keep.TORN in keeps:
            torn = f"power:{_generalize(last)}{TORN}"
            yield _raise_risk(point._replace(place=torn, forced_keep=Keep.TORN, stake=before.stake))

    previous, is_in_snapshot, keeps = None, False, set[Keep]()
    last_step: Effect | None = None
    """The latest change, if only its directory was synced since. Its next step may be in another one."""
    for record in records:
        if record.kind in (Kind.RESET, Kind.DURABLE):
            yield from chain.from_iterable(starmap(make_points, waiting.values()))
            waiting, previous, is_in_snapshot, jumps = {}, None, record.kind == Kind.RESET, _Jumps()
            last_step = None
        elif not is_in_snapshot and (is_power_cut or record.kind not in _SYNCS):
            effect = holdings.apply(change := _to_change(record), record.time_ns, record.file)
            if previous is not None:
                stake = measure_halfway_stake(last_step, effect) if last_step else 0
                waiting[_get_directory(previous.change)] = record.time_ns - 1, keeps, stake, previous, effect
            if record.kind not in _SYNCS:
                last_step = effect
            elif last_step and change.path not in (_get_directory(last_step.change), "."):
                last_step = None
            point = waiting.pop(_get_directory(change), None)
            is_continued = point is not None and _is_one_call(point[3].change, change)
            if point and not is_continued:
                yield from make_points(*point[:4], effect)
            if len(waiting) > PLACES_MAX:
                yield from make_points(*waiting.pop(next(iter(waiting))))
            previous, keeps = effect, {Keep.NEWEST} if jumps.follow(record) else set()
            if is_continued or _crosses_page(change):
                keeps.add(Keep.TORN)
    yield from chain.from_iterable(starmap(make_points, waiting.values()))


class _Jumps:
    """The end of each file's last write, as long as that is unsynced."""

    def __init__(self) -> None:
        self._ends: dict[int, int] = {}

    def follow(self, record: Record) -> bool:
        """Return whether the record is a write that begins on another page than that end."""
        end = self._ends.pop(record.file, record.number)
        if record.kind != Kind.WRITE:
            return False
        self._ends[record.file] = record.number + len(record.data)
        return end // _PAGE_BYTES != record.number // _PAGE_BYTES


def _to_change(record: Record) -> DiskChange:
    call, path = _CALLS[record.kind], clean_path(record.path)
    match record.kind:
        case Kind.WRITE:
            return DiskChange(call, path, offset=record.number, size=len(record.data))
        case Kind.RESIZE:
            return DiskChange(call, path, size=record.number)
        case Kind.EXCHANGE:
            return DiskChange(call, path, to=clean_path(os.fsdecode(record.data)))
        case Kind.RENAME:
            call = "replace" if record.number else call  # only this one destroys earlier state
            return DiskChange(call, path, to=clean_path(os.fsdecode(record.data)))
    return DiskChange(call, path)


@lru_cache(maxsize=1024)
def clean_path(path: str) -> str:
    return os.fsencode(path.removeprefix("./")).decode(errors="replace")


def _get_directory(change: DiskChange) -> str:
    return (change.to or change.path).rpartition("/")[0]


def _is_one_call(first: DiskChange, second: DiskChange) -> bool:
    """Return whether the kernel may have split one write into these two. A kill seldom ends a write there."""
    is_adjacent = first.path == second.path and first.offset + first.size == second.offset
    may_be_part = first.offset % _PAGE_BYTES != 0 or first.size == _REQUEST_BYTES
    is_split = is_adjacent and may_be_part and second.offset % _PAGE_BYTES == 0
    return first.call == second.call == "write" and is_split


def _crosses_page(change: DiskChange) -> bool:
    return change.call == "write" and change.offset % _PAGE_BYTES + change.size > _PAGE_BYTES


def _generalize(change: DiskChange) -> str:
    call = "empty" if change.call == "resize" and not change.size else change.call
    return f"{call} {_generalize_path(change.to or change.path)}"


@lru_cache(maxsize=1024)
def _generalize_path(path: str) -> str:
    return re.sub(r"[\x00-\x1f\x7f-\x9f|]", "#", classify_file("/".join(path.split("/")[-3:])))[-120:]
