"""The thorough check: starts the whole cluster on an image, as a run that continues the image's history.

The crash is that run's last fault, and the start of the nodes is its heal. The recovery, the final reads and
the checkers are those of any run, so they apply what the system promises after a kill or a power cut.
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
from splitbrain.harness.crash_images.adapter_state import restore_adapter
from splitbrain.harness.crash_images.history import (
    consists_of_probes,
    has_read_earlier_data,
    list_reads_of_earlier_keys,
)
from splitbrain.harness.crash_images.image import Header, copy_tree
from splitbrain.harness.errors import describe_exception
from splitbrain.harness.faults.kinds import KILL
from splitbrain.harness.faults.kinds.images import CRASH_IMAGES
from splitbrain.harness.faults.plan import FaultPlan, PlannedFault, Trigger
from splitbrain.harness.faults.plan_text import format_plan
from splitbrain.harness.generator import Operation
from splitbrain.harness.history.op import decode_lines
from splitbrain.harness.judge.images import UNJUDGED, has_unreliable_reads, judge_image
from splitbrain.harness.run.crowding import CpuLoadMonitor
from splitbrain.harness.run.startup import await_serving_nodes
from splitbrain.harness.runner import Run, Supervisor, Watchers, run_and_check, write_record
from splitbrain.harness.store import Results
from splitbrain.harness.store.run_directory import hide_secrets_in_results
from splitbrain.harness.systems import await_nodes
from splitbrain.harness.systems.described.system import DescribedSystem
from splitbrain.harness.test import Environment, FaultChartStyle, Package, Resumption, Script, Test
from splitbrain.harness.worlds import Cluster, InjectionError, SetupError
from splitbrain.harness.worlds.capabilities import FIXED_HOMES
from splitbrain.harness.worlds.netns.cluster import NetnsCluster

_START_SECONDS = 30.0
"""What the cluster gets before its time to recover begins, because many clusters start at once."""
_STOP = CRASH_IMAGES.stop_operation_name

_Transfer = Callable[[Path, Path], None]
"""Copies or moves the nodes' files from an image to its run."""


class _Restart:
    """The nemesis that ends the crash. As a `ClusterObserver`, it cancels a start that still waits.

    The recovery phase judges a node that is not ready, so that a hang is the system's failure.
    """

    fs = frozenset({CRASH_IMAGES.start_operation_name, _STOP})

    def __init__(self, test: Test, adapter_state: dict[str, Any], *, may_probe: bool) -> None:
        self._test = test
        self._adapter_state = adapter_state
        self._may_probe = may_probe
        self._starting: asyncio.Task[None] | None = None

    async def invoke(self, environment: Environment, operation: Operation) -> Any:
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
        pass

    def on_phase(self, phase: str, cluster: Cluster, now: Callable[[], int]) -> None:
        pass

    async def finish(self, cluster: Cluster) -> None:
        if self._starting is not None:
            self._starting.cancel()
            (error,) = await asyncio.gather(self._starting, return_exceptions=True)
            if isinstance(error, Exception) and not isinstance(error, InjectionError):
                raise SetupError(f"the system's `start` failed: {describe_exception(error)}") from error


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
    reads = list_reads_of_earlier_keys(test, events)
    writes = [Operation(*one, process=0) for one in header.writes]
    test = replace(
        test, resumption=Resumption(events, lambda nodes: transfer(image / "nodes", nodes), writes)
    )
    nemesis = _Restart(test, header.adapter_state, may_probe=not consists_of_probes(test, events))
    test = replace(
        test,
        nemesis=Package(
            record.nemesis, frozenset({FIXED_HOMES}), nemesis, None, Operation(_STOP), (*marks, crash)
        ),
        script=Script(None, None, final=True),
        cluster_observer=nemesis,
        choose_extra_reads=lambda _: reads,
    )
    return Run(record, test, assembly.create_configured_world(record))


def check_cluster(
    image: Path, header: Header, directory: Path, *, is_patient: bool = True, transfer: _Transfer = copy_tree
) -> Results:
    """Run the image in the existing `directory`, and return the results. Raises as `run_and_check` does.

    If `is_patient`, a saturated machine extends the time bounds, and excuses a miss.
    """
    run = write_record(build_run(image, header, transfer), directory)
    checked = run_and_check(run, directory, _SharedMachine() if is_patient else Supervisor())
    results = checked.results
    hide_secrets_in_results(directory, results)  # another process goes on with them
    assert run.test.resumption is not None
    has_read = has_read_earlier_data(checked.history, len(run.test.resumption.events))
    if any(problem.kind == "interrupted" for problem in results.problems):
        raise KeyboardInterrupt
    if has_unreliable_reads(results, header.unjudged):  # `splitbrain check` must not rely on them either
        began = store.read_test_record(directory).cluster_started
        run = replace(run, record=msgspec.structs.replace(run.record, cluster_started=began))
        write_record(replace(run, test=replace(run.test, script=Script(None, None, final=False))), directory)
    return judge_image(
        checked.history, results, has_read=has_read, has_writes=bool(header.writes), unjudged=header.unjudged
    )


def check_real_restart(record: store.TestRecord, directory: Path) -> Results:
    """Repeat a recorded run without images, and kill and restart all nodes just before it ends."""
    kill = PlannedFault(KILL.name, ("all",), trigger=Trigger(start=record.time_limit), duration=1.0, times=1)
    plan = FaultPlan((*record.plan.faults, kill))
    record = msgspec.structs.replace(
        record, nemesis=format_plan(plan), moment="", plan_file=None, time_limit=record.time_limit + 2
    )
    test = assembly.build_test(record)
    nemesis = replace(test.nemesis, capabilities=test.nemesis.capabilities | {FIXED_HOMES})
    test = replace(test, nemesis=nemesis, choose_extra_reads=partial(list_reads_of_earlier_keys, test))
    run = write_record(Run(record, test, assembly.create_configured_world(record)), directory)
    results = run_and_check(run, directory, _SharedMachine()).results
    hide_secrets_in_results(directory, results)
    return results


def has_recovered(results: Results) -> bool:
    """Return whether all nodes served again, and no checker found a violation."""
    return results.outcome not in store.FAILED and all(one.code == UNJUDGED for one in results.problems)
