"""The thorough check: starts the whole cluster on an image, as a run that continues the image's history.

The crash is that run's last fault, and the start of the nodes is its heal. The workload goes on after the
recovery (`life`). The final reads and the checkers are those of any run, so they apply what the system
promises after a kill or a power cut.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import msgspec

from splitbrain.harness import assembly, store
from splitbrain.harness import generator as gen
from splitbrain.harness.crash_images.adapter_state import restore_adapter
from splitbrain.harness.crash_images.draws import DrawLog
from splitbrain.harness.crash_images.history import (
    consists_of_probes,
    list_first_reads,
    list_reads_of_earlier_keys,
)
from splitbrain.harness.crash_images.image import Header, copy_tree
from splitbrain.harness.crash_images.life import build_generator
from splitbrain.harness.crash_images.recording import NoImages, Recording, RunRecorder
from splitbrain.harness.errors import describe_exception
from splitbrain.harness.faults.kinds import KILL
from splitbrain.harness.faults.kinds.images import CRASH_IMAGES
from splitbrain.harness.faults.plan import FaultPlan, PlannedFault, Trigger
from splitbrain.harness.faults.plan_text import format_plan
from splitbrain.harness.generator import Operation
from splitbrain.harness.history.op import decode_lines
from splitbrain.harness.reading.judge.resumed import UNJUDGED
from splitbrain.harness.run.continuation import Continuation
from splitbrain.harness.run.crowding import CpuLoadMonitor
from splitbrain.harness.run.pacing import pace_clients
from splitbrain.harness.run.startup import await_serving_nodes
from splitbrain.harness.runner import CheckedRun, Run, Supervisor, Watchers, run_and_check, write_record
from splitbrain.harness.store import Results
from splitbrain.harness.store.run_directory import hide_secrets_in_results
from splitbrain.harness.systems import await_nodes
from splitbrain.harness.systems.described.system import DescribedSystem
from splitbrain.harness.test import Environment, FaultChartStyle, Package, Script, Test
from splitbrain.harness.worlds import Cluster, InjectionError, SetupError
from splitbrain.harness.worlds.capabilities import DISK_JOURNAL, FIXED_HOMES
from splitbrain.harness.worlds.netns.cluster import NetnsCluster

_START_SECONDS = 30.0
"""What the cluster gets before its time to recover begins, because many clusters start at once."""
_DOWN_SECONDS = 1.0
_STOP = CRASH_IMAGES.stop_operation_name

_Transfer = Callable[[Path, Path], None]
"""Copies or moves the nodes' files from an image to its run."""


class _Restart:
    """The nemesis that ends the crash, and performs the maintenance after it.

    The recovery phase judges a node that is not ready, so that a hang is the system's failure. As a
    `ClusterObserver`, this class cancels a start that still waits, and passes the calls on to a `recorder`.
    """

    fs = frozenset({CRASH_IMAGES.start_operation_name, _STOP})

    def __init__(self, test: Test, adapter_state: dict[str, Any], draws: DrawLog, *, may_probe: bool) -> None:
        self.draws = draws
        self.recorder: RunRecorder | None = None
        self._test = test
        self._adapter_state = adapter_state
        self._may_probe = may_probe
        self._starting: asyncio.Task[None] | None = None

    async def invoke(self, environment: Environment, operation: Operation) -> Any:
        if operation.f not in self.fs:
            return await assembly.create_maintenance_nemesis().invoke(environment, operation)
        deadline = time.monotonic() + _START_SECONDS
        self._starting = asyncio.create_task(self._start_nodes(environment))
        await asyncio.wait([self._starting], timeout=_START_SECONDS)
        if self._starting.done():
            started, self._starting = self._starting, None
            started.result()
            with suppress(SetupError):  # the run reports an exit, or a node that still does not serve
                await self._await_nodes(environment.cluster, deadline - time.monotonic())
        return {"nodes": [*environment.cluster.nodes]}

    async def _await_nodes(self, cluster: Cluster, seconds: float) -> None:
        async def explain(node: str) -> str:
            assert isinstance(cluster, NetnsCluster)
            return "" if await cluster.count_listening_ports(node) else "it has opened no port"

        if self._may_probe:
            await await_serving_nodes(self._test, cluster, seconds)
        else:
            await await_nodes(cluster, seconds, explain, nodes=self._test.options.client_nodes)

    async def _start_nodes(self, environment: Environment) -> None:
        cluster, system = environment.cluster, environment.system
        try:
            restore_adapter(self._test, cluster, self._adapter_state)
            if isinstance(system, DescribedSystem):
                await system.restart_services(cluster, environment.options)
            else:
                await asyncio.gather(*map(environment.start, cluster.nodes))
        except SetupError as error:
            if not all(map(cluster.is_process_running, cluster.nodes)):
                raise InjectionError(str(error)) from error

    async def begin(self, cluster: Cluster) -> None:
        if self.recorder is not None:
            await self.recorder.begin(cluster)

    def on_phase(self, phase: str, cluster: Cluster, now: Callable[[], int]) -> None:
        if self.recorder is not None:
            self.recorder.on_phase(phase, cluster, now)

    async def finish(self, cluster: Cluster) -> None:
        if self._starting is not None:
            self._starting.cancel()
            (error,) = await asyncio.gather(self._starting, return_exceptions=True)
            if isinstance(error, Exception) and not isinstance(error, InjectionError):
                raise SetupError(f"the system's `start` failed: {describe_exception(error)}") from error
        if self.recorder is not None:
            await self.recorder.finish(cluster)


class _SharedMachine(Supervisor):
    @contextmanager
    def watch_run(self, run: Run, directory: Path) -> Iterator[Watchers]:
        yield Watchers(crowding=CpuLoadMonitor())


def build_run(image: Path, header: Header, transfer: _Transfer = copy_tree) -> Run:
    """Return the run that continues an image. It needs none of the recorded run's faults, and no FUSE."""
    record = msgspec.structs.replace(header.record, started=store.format_current_time())
    test = assembly.build_test(msgspec.structs.replace(record, nemesis="none", moment="", plan_file=None))
    events = decode_lines((image / "history.jsonl").read_bytes())
    marks = [FaultChartStyle(x.name, frozenset(x.start), frozenset(x.stop), x.colour) for x in record.marks]
    crash = FaultChartStyle("crash", _Restart.fs - {_STOP}, frozenset({_STOP}), CRASH_IMAGES.colour)
    continuation = Continuation(
        events,
        lambda nodes: transfer(image / "nodes", nodes),
        [Operation(*write) for write in header.writes],
        reads=list_first_reads(test, events) if header.life or header.writes else (),
        unjudged=header.unjudged,
        start_lines=header.start_lines,
    )
    test, draws = replace(test, resumption=continuation), DrawLog()
    if header.life is not None:
        generator, ended = build_generator(test, events, header.life)
        clients, maintenance = gen.clients(pace_clients(test, generator)), header.life.maintenance
        continuation = replace(continuation, events=ended, clients=clients, maintenance=maintenance)
        test, draws = replace(test, resumption=continuation), generator.log
    nemesis = _Restart(test, header.adapter_state, draws, may_probe=not consists_of_probes(test, events))
    test = replace(
        test,
        nemesis=Package(
            record.nemesis, frozenset({FIXED_HOMES}), nemesis, None, Operation(_STOP), (*marks, crash)
        ),
        script=Script(None, None, final=True),
        cluster_observer=nemesis,
        expected_symptom=header.symptom,
        choose_extra_reads=partial(list_reads_of_earlier_keys, test),
    )
    return Run(record, test, assembly.create_configured_world(record))


def check_cluster(
    image: Path, header: Header, directory: Path, *, is_patient: bool = True, transfer: _Transfer = copy_tree
) -> Results:
    """Run the image in the existing `directory`, and return the results. Raises as `run_and_check` does.

    If `is_patient`, a saturated machine extends the time bounds, and excuses a miss.
    """
    return _check_run(build_run(image, header, transfer), directory, is_patient=is_patient).results


def record_recovery(
    first: Recording, image: Path, header: Header, directory: Path, transfer: _Transfer = copy_tree
) -> tuple[Results, Recording | None]:
    """Check an image of `first` on disks that keep journals. If it passes, return its recording too."""
    run = build_run(image, header, transfer)
    restart, recorder = run.test.cluster_observer, RunRecorder(run.test)
    assert isinstance(restart, _Restart)
    restart.recorder, recorder.draws = recorder, restart.draws
    package = replace(run.test.nemesis, capabilities=frozenset({DISK_JOURNAL}))
    checked = _check_run(replace(run, test=replace(run.test, nemesis=package)), directory, is_patient=False)
    if checked.results.outcome not in store.KEPT or header.life is None:
        return checked.results, None
    try:
        own = recorder.build_recording(checked, directory)
    except NoImages:
        return checked.results, None
    if own.has_mapped_writes and not (first.has_mapped_writes and own.has_all_writebacks):
        own.crashes = tuple(crash for crash in own.crashes if crash != KILL.name)  # `triage` would trust it
    own.record, own.adapter_state = first.record, {**first.adapter_state, **own.adapter_state}
    own.unjudged, own.life, own.start_lines = header.unjudged, header.life, header.start_lines
    crash_ns = own.zero_ns + run.test.resumption.events[-1].time if run.test.resumption else 0
    return checked.results, own if own.crashes and own.end_ns > crash_ns else None


def _check_run(run: Run, directory: Path, *, is_patient: bool) -> CheckedRun:
    supervisor = _SharedMachine() if is_patient else Supervisor()
    checked = run_and_check(write_record(run, directory), directory, supervisor)
    hide_secrets_in_results(directory, checked.results)  # another process goes on with them
    if any(problem.kind == "interrupted" for problem in checked.results.problems):
        raise KeyboardInterrupt
    return checked


def add_last_kill(record: store.TestRecord) -> store.TestRecord:
    """Return the record of a run without images, which ends with a kill of all nodes that survive one."""
    trigger = Trigger(start=record.time_limit, is_start_movable=True)
    kill = PlannedFault(KILL.name, ("all",), trigger=trigger, duration=_DOWN_SECONDS, times=1)
    nemesis = format_plan(FaultPlan((*(fault for fault in record.plan.faults if not fault.until), kill)))
    time_limit = record.time_limit + 2 * _DOWN_SECONDS
    return msgspec.structs.replace(record, nemesis=nemesis, moment="", plan_file=None, time_limit=time_limit)


def check_live_record(record: store.TestRecord, directory: Path) -> Results:
    """Perform a record's run with the home directories that images have."""
    test = assembly.build_test(record)
    nemesis = replace(test.nemesis, capabilities=test.nemesis.capabilities | {FIXED_HOMES})
    run = Run(record, replace(test, nemesis=nemesis), assembly.create_configured_world(record))
    return check_live_run(run, directory)


def check_live_run(run: Run, directory: Path) -> Results:
    """Perform a run with live crashes, and end it with the reads that an image gets."""
    test = replace(run.test, choose_extra_reads=partial(list_reads_of_earlier_keys, run.test))
    run = write_record(replace(run, test=test), directory)
    results = run_and_check(run, directory, _SharedMachine()).results
    hide_secrets_in_results(directory, results)
    return results


def has_recovered(results: Results) -> bool:
    """Return whether all nodes served again, and no checker found a violation."""
    return results.outcome not in store.FAILED and all(one.code == UNJUDGED for one in results.problems)
