"""Draws the targets and times of the sequences that `nemesis.sequences` describes."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import count, cycle
from random import Random

from splitbrain.harness.faults.kinds import get_fault_kind
from splitbrain.harness.generator import Operation, nanoseconds
from splitbrain.nemesis.offers import LEADER, TargetList
from splitbrain.nemesis.schedule import FaultTiming
from splitbrain.nemesis.sequences import LATEST, RELAPSE, ROLLING, STRAGGLER, SUCCESSIVE, SUCCESSOR

_GAP_RANGE = 100
"""The longest gap between two faults, divided by the shortest. Recoveries take milliseconds or seconds."""
_RELAPSE_SHARE = 0.25
"""The length of the second fault of a relapse, as a share of the first one's."""
_BRIEF_OVERLAP_SHARE = 0.1
"""The length of every second overlap of two leaders' pauses, as a share of a fault's length."""
_STRAGGLER_INTERVALS = (2.0, 4.0)
"""The range of a straggler's absence, in intervals."""

_Step = tuple[str | None, float]
"""The target of a start, or None for a stop; and the seconds until the next step."""


def schedule_fault_sequence(targets: TargetList, timing: FaultTiming, random: Random) -> list[Operation]:
    """Return the start and stop operations of a sequence from `find_sequence`, up to the time limit."""
    kind = targets.name
    steps = _FaultSequencePlanner(kind, targets.values, timing, random)
    draw = {
        ROLLING: steps.draw_rolling_faults,
        RELAPSE: steps.draw_faults_during_recovery,
        SUCCESSIVE: steps.draw_faults_on_successive_leaders,
        STRAGGLER: steps.draw_long_absences,
    }
    at = timing.lead_in
    schedule = []
    for target, seconds in draw[targets.sequence]():
        if at >= timing.time_limit:
            break
        schedule.append(Operation(f"{'start' if target else 'stop'}-{kind}", target, time=nanoseconds(at)))
        at += seconds
    return schedule


class _FaultSequencePlanner:
    """Generates the endless, random steps of each fault sequence.

    A step is a pair: the target of a fault to start (None to stop the fault), and the seconds until the next
    step.
    """

    def __init__(self, kind: str, positions: Sequence[str], timing: FaultTiming, random: Random) -> None:
        self._kind = kind
        self._random = random
        self._positions = positions
        interval = timing.interval or 2 * (timing.duration or timing.fault_seconds) or timing.period
        self._duration = timing.duration or interval / 2
        self._quiet = interval - self._duration

    def draw_rolling_faults(self) -> Iterator[_Step]:
        """Yield steps that start and stop a fault on each node in turn, in a random order that repeats."""
        for position in cycle(self._random.sample(self._positions, len(self._positions))):
            yield position, self._draw_fault_seconds()
            yield None, self._draw_gap_seconds()

    def draw_faults_during_recovery(self) -> Iterator[_Step]:
        """Yield steps for pairs of faults: a fault on one node, and a brief second fault soon after the first
        is healed."""
        everyone = "one-way" if get_fault_kind(self._kind).cuts else "all"
        while True:
            position = self._random.choice(self._positions)
            yield position, self._draw_fault_seconds()
            yield None, self._draw_gap_seconds()
            yield (
                self._random.choice([position, position, LEADER, everyone]),
                _RELAPSE_SHARE * self._draw_fault_seconds(),
            )
            yield None, self._quiet

    def draw_faults_on_successive_leaders(self) -> Iterator[_Step]:
        """Yield steps that start and stop a fault on each successive leader."""
        for number in count():
            if get_fault_kind(self._kind).pauses and number % 2 == 0:
                # These lengths are not drawn, because a shorter pause could end before the failover.
                yield LEADER, self._duration
                yield SUCCESSOR, self._duration * (_BRIEF_OVERLAP_SHARE if number % 4 else 1)
                yield None, 0.0  # a stop resumes every node
                yield LATEST, self._draw_fault_seconds()
                yield None, self._quiet
            else:
                yield LEADER, self._draw_fault_seconds()
                yield None, self._draw_gap_seconds()

    def draw_long_absences(self) -> Iterator[_Step]:
        """Yield steps that keep each node in turn out for several intervals, and give it one to catch up."""
        interval = self._duration + self._quiet
        for position in cycle(self._random.sample(self._positions, len(self._positions))):
            yield position, self._random.uniform(*_STRAGGLER_INTERVALS) * interval
            yield None, interval

    def _draw_fault_seconds(self) -> float:
        return self._random.uniform(0.5, 1.5) * self._duration

    def _draw_gap_seconds(self) -> float:
        """Return a random number of seconds between the end of one fault and the start of the next.

        It is log-uniform, and at most the fault interval minus the fault duration.
        """
        return float(self._quiet / _GAP_RANGE ** self._random.random())
