"""The live crashes of 0.5.0, at system calls. `harness.crash_images.aimed_crashes` has replaced them."""

from __future__ import annotations

import os
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from splitbrain.harness import assembly
from splitbrain.harness.crash_images.points import Point, clean_path
from splitbrain.harness.crash_images.recording import Recording
from splitbrain.harness.crash_images.thorough import check_live_record
from splitbrain.harness.faults.kinds import KILL, SYSCALL
from splitbrain.harness.faults.plan import FaultPlan, NemesisError, Place, PlannedFault, Trigger
from splitbrain.harness.faults.plan_text import format_plan
from splitbrain.harness.store import Results, TestRecord
from splitbrain.harness.worlds.disk.journal import Kind
from splitbrain.harness.worlds.file_calls import classify_file

_CALLS: dict[int, str] = {
    Kind.WRITE: "write",
    Kind.SYNC: "sync",
    Kind.RENAME: "rename",
    Kind.REMOVE: "unlink",
}
"""The system call at which a fault can wait for each kind of change."""
_TIMES = 6
_PERIOD_SECONDS = 2.0


def list_calls_around(recording: Recording, point: Point) -> list[str]:
    """Return the node's nearest calls before and after the point at which a fault can wait."""
    calls: list[str] = []
    for record in recording.read_journal(point.node):
        if record.kind in _CALLS and record.path:
            path = os.fsdecode(record.data) if record.kind == Kind.RENAME else record.path
            calls = [*calls[-1:], f"{_CALLS[record.kind]} {classify_file(clean_path(path))}"]
            if record.time_ns > point.time_ns:
                break
    return calls


def build_live_record(record: TestRecord, point: Point | None, calls: Sequence[str]) -> TestRecord:
    """Return the record of a run without images, which ends with a kill of all nodes that survive one.

    With a point, it ends with several crashes of that kind. Kills wait for the `calls`, if they can.
    """
    trigger = Trigger(start=record.time_limit)
    crash = PlannedFault(KILL.name, ("all",), trigger=trigger, duration=_PERIOD_SECONDS / 2, times=1)
    if point is None or not point.place:
        return _add_fault(record, crash)
    crash = replace(crash, kind=point.crash, every=_PERIOD_SECONDS, times=_TIMES)
    if calls and not point.is_power_cut:
        place = Place("call", "|".join(calls))
        aimed = replace(crash, kind=SYSCALL.name, victims=(point.node,), variants=("hold-kill",))
        live = _add_fault(record, replace(aimed, trigger=replace(trigger, at=place)))
        with suppress(NemesisError):  # this machine has no faults at system calls
            assembly.build_test(live)
            return live
    return _add_fault(record, crash)


def check_real_restart(
    record: TestRecord, directory: Path, point: Point | None = None, calls: Sequence[str] = ()
) -> Results:
    return check_live_record(build_live_record(record, point, calls), directory)


def _add_fault(record: TestRecord, fault: PlannedFault) -> TestRecord:
    nemesis = format_plan(FaultPlan((*record.plan.faults, fault)))
    time_limit = record.time_limit + (fault.times or 1) * _PERIOD_SECONDS
    return replace(record, nemesis=nemesis, moment="", plan_file=None, time_limit=time_limit)
