"""Repeats a recorded run up to a point, and crashes it live at that point's place.

The recorded faults return at their times, and those that were active at the point stay. A trap freezes the
node at the change that followed the point. The node is then crashed, and its disk is set back by that one
change, of which it has not learned. The protected services keep running, and so keep their memory.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Iterator, Sequence
from contextlib import closing
from dataclasses import replace
from itertools import pairwise
from pathlib import Path
from typing import Any, NamedTuple

from msgspec import structs

from splitbrain.harness import assembly
from splitbrain.harness import generator as gen
from splitbrain.harness.crash_images.points import Point
from splitbrain.harness.crash_images.recording import SYNC_SECONDS, Recording
from splitbrain.harness.faults.kinds import KILL, get_fault_kind
from splitbrain.harness.faults.kinds.images import CRASH_IMAGES
from splitbrain.harness.faults.operations import AWAIT_MOMENT, is_fault_start, parse_fault_name
from splitbrain.harness.generator import Operation, nanoseconds
from splitbrain.harness.history import History
from splitbrain.harness.records.node_files import JOURNAL
from splitbrain.harness.runner import Run
from splitbrain.harness.scenarios.recording import record_faults
from splitbrain.harness.test import Environment, Nemesis
from splitbrain.harness.worlds.capabilities import DISK_JOURNAL
from splitbrain.harness.worlds.disk import change_trap, journal
from splitbrain.harness.worlds.disk.change_trap import ChangePattern
from splitbrain.harness.worlds.disk.rebuild import RebuiltDisk
from splitbrain.harness.worlds.disk.writeback import Keep
from splitbrain.harness.worlds.netns.cluster import NetnsCluster
from splitbrain.nemesis.tracks import Track, schedule_tracks

_KEY = "live crash"
_CRASHES = 3
"""The crash is repeated if its place returns, because a failure may also need a race."""
_DOWN_SECONDS, _PERIOD_SECONDS = 0.2, 1.0
_ARMING_NS = nanoseconds(0.1)
"""The trap is armed so long before the last fault's step, because a catch-up follows a heal at once."""
_ORDINAL_SHARE = 0.9
"""The live run may come to the place less often than the recorded one."""
_LATE_SECONDS, _RETURN_SECONDS = 20.0, 2.0
"""How much later than recorded the place may come, and how soon it must return for another crash."""
_POLL_SECONDS = 0.02


class Aim(NamedTuple):
    """When and where a live run is crashed. The times are those of the history."""

    faults: Sequence[Operation]
    """The starts and stops before the crash."""
    armed_ns: int
    due_ns: int
    pattern: ChangePattern | None = None
    """None for a point without a place."""
    ordinal: int = 1
    sets_disk_back: bool = False


def find_aim(recording: Recording, point: Point) -> Aim:
    due_ns = point.time_ns - recording.zero_ns
    faults = [*_iter_faults(History.read(recording.directory / "history.jsonl"), due_ns)]
    if point.last is None:
        return Aim(faults, due_ns, due_ns)
    armed_ns = max([_ARMING_NS, *(step.time or 0 for step in faults)]) - _ARMING_NS
    # Only the real disk has the mapped pages, so such a node is frozen at the last change, and keeps it.
    sets_disk_back = point.is_power_cut or not recording.has_mapped_writes
    labels = _label_changes_around(recording, point)[: 2 if sets_disk_back else 1]
    pattern, count = ChangePattern(labels, point.is_power_cut, point.forced_keep is Keep.TORN), 0
    for record in _iter_changes(recording, point):
        if record.time_ns > point.time_ns + sets_disk_back:
            break
        if record.time_ns >= recording.zero_ns + armed_ns:
            count += pattern.is_completed_by(record)
    return Aim(faults, armed_ns, due_ns, pattern, math.ceil(_ORDINAL_SHARE * count), sets_disk_back)


def _iter_faults(history: History, until_ns: int) -> Iterator[Operation]:
    """Yield the recorded steps up to a time. The first of two crashes becomes a kill."""
    faults, _ = record_faults(history, int(history.time.searchsorted(until_ns, "right")))
    for fault in sorted(faults, key=lambda fault: fault.at + fault.wait):
        time_ns = min(nanoseconds(fault.at + fault.wait), until_ns)
        if fault.f == CRASH_IMAGES.start_operation_name:
            yield Operation(KILL.start_operation_name, {"nodes": fault.value["nodes"]}, time=time_ns)
        elif fault.f == CRASH_IMAGES.stop_operation_name:
            yield Operation(KILL.stop_operation_name, time=time_ns)
        else:
            yield Operation(fault.f, fault.value, fault.key, time=time_ns)


def _iter_changes(recording: Recording, point: Point) -> Iterator[journal.Record]:
    is_in_snapshot = False
    for record in recording.read_journal(point.node):
        if record.kind in (journal.Kind.RESET, journal.Kind.DURABLE):
            is_in_snapshot = record.kind == journal.Kind.RESET
        elif not is_in_snapshot and change_trap.is_change(record, sees_syncs=point.is_power_cut):
            yield record


def _label_changes_around(recording: Recording, point: Point) -> list[str]:
    """Return the labels of a `ChangePattern`. A change in another directory may be another thread's."""
    changes = pairwise(_iter_changes(recording, point))
    last, following = next(pair for pair in changes if pair[1].time_ns > point.time_ns)
    is_related = change_trap.get_directory(last) == change_trap.get_directory(following)
    second = change_trap.label_change(following) if is_related else change_trap.ANY_CHANGE
    return [change_trap.label_change(last), second]


class AimedCrashes:
    """The nemesis of the live run. It leaves the recorded faults, and the crashes themselves, to `others`."""

    def __init__(self, others: Nemesis, point: Point, aim: Aim) -> None:
        self.fs = others.fs
        self.has_missed = aim.pattern is not None
        """Whether the node has never come to the place."""
        self._others, self._point, self._aim = others, point, aim
        self._fired_ns: int | None = None
        self._is_first = True

    def build_track(self, victims: Sequence[str]) -> Track:
        kind, aim, steps = get_fault_kind(self._point.crash), self._aim, []
        for number in range(_CRASHES if aim.pattern else 1):
            time_ns = aim.armed_ns + nanoseconds(number * _PERIOD_SECONDS)
            steps.append(Operation(kind.start_operation_name, {"nodes": [*victims]}, time=time_ns))
            steps.append(Operation(kind.stop_operation_name, time=time_ns + nanoseconds(_DOWN_SECONDS)))
        watch = Operation(AWAIT_MOMENT, {"lengthens run by": self._compute_timeout()}, _KEY)
        schedule = gen.to_generator(steps)
        return Track(schedule, _KEY, kind.name, lambda start: watch if aim.pattern else None)

    def _compute_timeout(self) -> float:
        recorded_seconds = (self._aim.due_ns - self._aim.armed_ns) / 1e9
        return recorded_seconds + _LATE_SECONDS if self._is_first else _RETURN_SECONDS

    async def invoke(self, environment: Environment, operation: Operation) -> Any:
        cluster = environment.cluster
        assert isinstance(cluster, NetnsCluster)
        if operation.f == AWAIT_MOMENT:
            await self._await_place(cluster)
            return {}
        if operation.key != _KEY or not is_fault_start(operation.f):
            return await self._others.invoke(environment, operation)
        if self._fired_ns is not None and not await cluster.is_paused(self._point.node):
            self._fired_ns = None  # another fault has resumed or restarted the node
        self.has_missed &= self._fired_ns is None
        if self._fired_ns is None and not self._is_first:  # a restart elsewhere could repair the damage
            operation = structs.replace(operation, value={"nodes": []})
        self._is_first = False
        completion = await self._others.invoke(environment, operation)
        if self._fired_ns is not None and self._aim.sets_disk_back:
            await cluster.wipe(self._point.node)
            home = cluster.get_log_path(self._point.node).parent
            await asyncio.to_thread(self._rebuild_disk, home, self._fired_ns - 1)
        return completion

    async def _await_place(self, cluster: NetnsCluster) -> None:
        aim, node = self._aim, self._point.node
        assert aim.pattern is not None
        ordinal = aim.ordinal if self._is_first else 1
        deadline = time.monotonic() + self._compute_timeout()
        if self._point.is_power_cut:
            await cluster.delay_syncs(SYNC_SECONDS)
        try:
            due_ns = time.monotonic_ns() + aim.due_ns - aim.armed_ns
            await cluster.arm_change_trap(node, aim.pattern, ordinal, due_ns)
            while time.monotonic() < deadline and await cluster.read_change_trap(node) is None:  # noqa: ASYNC110
                await asyncio.sleep(_POLL_SECONDS)
        finally:
            self._fired_ns = await cluster.read_change_trap(node, clears=True)

    def _rebuild_disk(self, home: Path, time_ns: int) -> None:
        point = self._point._replace(losses=None)
        (home / "data").rmdir()
        with (
            (home / JOURNAL).open("rb") as stream,
            closing(RebuiltDisk(journal.read_records(stream), home.parent)) as disk,
        ):
            disk.advance(time_ns)
            if point.is_power_cut:
                disk.save_power_cut(home / "data", point.choose_power_cut(point.node))
            else:
                disk.save(home / "data")


def build_aimed_run(recording: Recording, point: Point) -> tuple[Run, AimedCrashes]:
    """Return the run that crashes the point's victims at its place, and the run's nemesis."""
    aim = find_aim(recording, point)
    kinds = dict.fromkeys([*(parse_fault_name(step.f) for step in aim.faults), point.crash])
    seconds = aim.armed_ns / 1e9 + (_CRASHES + 1) * _PERIOD_SECONDS
    record = structs.replace(
        recording.record,
        nemesis=",".join(kinds),
        moment="",
        plan_file=None,
        time_limit=seconds,
        measures_capacity=False,
    )
    test = assembly.build_test(record)
    nemesis = AimedCrashes(test.nemesis.nemesis, point, aim)
    tracks = [
        Track(gen.to_generator([*aim.faults]), may_overlap=True),
        nemesis.build_track(recording.list_victims(point.crash)),
    ]
    package = replace(
        test.nemesis,
        capabilities=test.nemesis.capabilities | {DISK_JOURNAL},
        nemesis=nemesis,
        generator=schedule_tracks(tracks),
        core=None,
        asked=(),
        series=(),
    )
    return Run(record, replace(test, nemesis=package), assembly.create_configured_world(record)), nemesis
