"""Reads from a finished run what its scenario needs to repeat it: the times of its phases, and its faults."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from splitbrain.harness.faults.kinds import FaultRecord
from splitbrain.harness.faults.operations import AWAIT_MOMENT, FaultOperation, is_fault_operation
from splitbrain.harness.faults.timeline import PLANNED
from splitbrain.harness.history import History
from splitbrain.harness.run.progress import PhaseRecorder
from splitbrain.harness.scenarios.model import Fault
from splitbrain.harness.systems.lookups import LeaderLookup

RecordedFault = tuple[int, str, Any]
"""A nemesis operation as (time in nanoseconds, function, resolved value)."""


@dataclass(frozen=True, slots=True)
class PhaseTimes:
    """The times at which a run's phases changed, in seconds since its first operation.

    A normal run changes phase when a condition is met, for example when the system has recovered. A replay
    changes phase at these recorded times instead.
    """

    heal_event: int
    """The index of the heal's first event, or the number of events if the run ended before the heal."""
    healed: float
    rejoined: float
    """When the nodes that were kept down after the heal were restarted; 0 if there were none."""
    recovered: float
    """When the final phase last began, or the run ended without one."""

    @staticmethod
    def from_run(phases: PhaseRecorder, history: History) -> PhaseTimes:
        names = [name for name, _, _ in phases.began]
        if "main" not in names:
            return PhaseTimes(0, 0.0, 0.0, 0.0)
        start = phases.began[names.index("main")][2]
        times = [round(time - start, 9) for _, _, time in phases.began]
        last_faults = max(i for i, name in enumerate(names) if name in ("main", "faults", "overtime"))
        after_faults = next((i for i in range(last_faults + 1, len(names)) if names[i] != "heal"), len(names))
        heals = [i for i, name in enumerate(names) if name == "heal" and i > after_faults]
        # A violation may have ended the run. The replay must not begin the next phase at that very instant.
        end = round(times[-1] + 0.001, 9)
        rejoined = 0.0 if "core" not in names else times[heals[0]] if heals else end
        recovered = max((times[i] for i, name in enumerate(names) if name == "final"), default=end)
        if names[after_faults - 1] == "heal":
            return PhaseTimes(phases.began[after_faults - 1][1], times[after_faults - 1], rejoined, recovered)
        return PhaseTimes(len(history), end, rejoined, recovered)


def record_faults(history: History, heal_event: int) -> tuple[list[Fault], list[str]]:
    """Extract a run's faults from its history. `heal_event` is the index of the event at which healing began.

    Return the faults before that event, and the nodes that were deliberately kept down during the recovery.
    """
    faults: list[Fault] = []
    left_out: list[str] = []
    pairs = [pair for pair in history.nemesis if pair[0].f != AWAIT_MOMENT]
    latest_end = -1
    for position, (begun, completed) in enumerate(pairs):
        end = len(history) if completed is None else completed.index
        next_begin = pairs[position + 1][0].index if position + 1 < len(pairs) else len(history)
        overlaps = begun.index < latest_end or next_begin < end or heal_event <= end
        latest_end = max(latest_end, end)
        if not is_fault_operation(begun.f):
            continue
        operation = FaultOperation.decode(begun, completed)
        if begun.index < heal_event:
            for at_ns, f, value in _convert_to_scenario_faults(operation):
                since_ns, key = begun.time if overlaps else at_ns, begun.fault_id if f == begun.f else None
                faults.append(Fault(since_ns / 1e9, f, value, key, (at_ns - since_ns) / 1e9))
        elif operation.is_start and operation.has_succeeded:
            left_out = list(operation.record.aimed_nodes)
    return faults, left_out


def _convert_to_scenario_faults(operation: FaultOperation) -> Iterator[RecordedFault]:
    """Yield the scenario faults that reproduce one recorded nemesis operation."""
    begun, record = operation.begun, operation.record
    if operation.is_stop:
        yield begun.time, begun.f, None
    elif operation.has_succeeded:
        # A fault that forced an election must force it again, so it starts at its invocation.
        yield begun.time if record.deposed else operation.effect_ns, begun.f, record.to_replay_value()
    elif record.is_readable:
        for seconds, f, value in record.raw.get(PLANNED, ()):
            yield begun.time + round(seconds * 1e9), f, value


def extract_leader_lookups(history: History) -> list[LeaderLookup]:
    """Return the recorded queries with which the nemesis asked the nodes who the leader is."""
    records = (FaultRecord.decode(end.value) for _, end in history.nemesis if end is not None)
    return [LeaderLookup(*lookup) for record in records for lookup in record.lookups]
