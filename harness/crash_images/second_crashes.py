"""Chooses the recoveries that are recorded, and the points at which they are crashed again.

Rules
-----
1. A share of the checks is recorded. So is the first one with each unusual sign, and the first at each place
   of a torn write or an interrupted maintenance operation, because such a recovery has something to repair.
2. Each recording is crashed at its end, which shows whether the writes after the recovery last. It also
   gets a few of its places that no second crash has had. Those of the start-up go first.
3. A recovery has far more places than that. Each gets a quick check, unless an earlier run has given it one.
4. The image of a kill may lack pages of mapped files, and no later check could tell whether that mattered.
   Its recovery is not recorded.
5. Second crashes without a sign get at most half of the thorough checks while first ones are left, and a
   quarter while places with data are untried. Of the urgent checks, at most every third is recorded, except
   for a new sign.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Iterable
from pathlib import Path
from random import Random

from splitbrain.harness.crash_images.history import list_interrupted_maintenance
from splitbrain.harness.crash_images.points import Point, Points
from splitbrain.harness.crash_images.recording import Recording
from splitbrain.harness.crash_images.triage import Tally
from splitbrain.harness.faults.kinds import POWER
from splitbrain.harness.history import History
from splitbrain.harness.worlds.disk.writeback import Keep

AGAIN = "again:"
"""The beginning of a second crash's place."""

_SHARE, _HUNT_SHARE = 0.4, 0.125
_PLACES_PER_RECORDING = 2
_WAITING_MAX = 24
"""No recovery is recorded while so many points wait, because each keeps its files."""
_URGENT_GAP = 2
"""How many checks of urgent places follow a recorded one without a recording, which would slow them down."""


def list_second_points(recovery: Recording, file: Path) -> list[Point]:
    """Return the end of a recorded recovery, and then the earliest point of each of its places."""
    random = Random(recovery.end_ns)
    crash = random.choice(recovery.crashes)
    end = Point(recovery.list_victims(crash)[0], recovery.end_ns, crash == POWER.name, f"{crash}:end")
    earliest = {end.place: end}
    for point in sorted(Points(recovery, random).list_in_turns({}), key=lambda point: point.time_ns):
        earliest.setdefault(point.place, point)
    return [point._replace(place=AGAIN + place, recording_file=file) for place, point in earliest.items()]


class SecondCrashes:
    """The second crashes of one search."""

    def __init__(self, recording: Recording, earlier: Tally, *, is_hunt: bool) -> None:
        self.waiting: deque[Point] = deque()
        """The points that wait for a thorough check."""
        self.quick_batches: deque[list[Point]] = deque()
        """The points that wait for a quick check. Those of a batch have one recording."""
        self._quick_places = {place for place, count in earlier.quick.items() if count}
        self._recording, self._share = recording, _HUNT_SHARE if is_hunt else _SHARE
        self._history = History.read(recording.directory / "history.jsonl")
        self._random = Random(f"{recording.record.seed}/second crashes")
        self._earlier, self._tries = earlier.thorough, Counter[str]()
        self._reasons: set[str] = set()
        self._taken = self._gap = 0

    def take_turn(self, point: Point, unusual_signs: Iterable[str], is_urgent: bool = False) -> bool:
        """Return whether the recovery from this point's image is to be recorded."""
        if point.recording_file or point.is_posix or len(self.waiting) >= _WAITING_MAX:
            return False
        if self._recording.has_mapped_writes and not point.is_power_cut:
            return False
        reasons = {"first", *unusual_signs}
        self._gap -= 1
        if is_urgent and self._gap >= 0 and reasons <= self._reasons:
            return False
        interrupted = list_interrupted_maintenance(self._history, point.time_ns - self._recording.zero_ns)
        if interrupted or point.keep is Keep.TORN:
            reasons.add(point.place)
        is_new = not reasons <= self._reasons
        self._reasons |= reasons
        if is_recorded := is_new or (not self.waiting and self._random.random() < self._share):
            self._gap = _URGENT_GAP
        return is_recorded

    def take_point(self, first_crashes: float) -> Point | None:
        """Return the next point for a thorough check, unless second crashes have had their half."""
        if not self.waiting or self._taken >= first_crashes:
            return None
        self._taken += 1
        return self.waiting.popleft()

    def add(self, points: list[Point]) -> None:
        """Choose among the result of `list_second_points`."""
        end, *others = points
        others.sort(key=lambda point: (self._tries[point.place], self._earlier.get(point.place, 0)))
        chosen = [point for point in others[:_PLACES_PER_RECORDING] if not self._tries[point.place]]
        if not chosen and self._random.random() < self._share:
            chosen = others[:1]
        self._tries.update(point.place for point in chosen)
        self.waiting.appendleft(end)
        self.waiting += chosen
        if batch := [point for point in others[len(chosen) :] if point.place not in self._quick_places]:
            self._quick_places.update(point.place for point in batch)
            self.quick_batches.append(batch)
