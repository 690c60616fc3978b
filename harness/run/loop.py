"""Runs one test on a cluster, and records its history.

Rules
-----
1. A client never guesses. A timeout or a lost connection is `info`; only `Refused` is `fail`.
2. After an `info`, or a wait longer than `interpreter.PATIENCE`, a thread continues with a new client as
   process + concurrency. So some client is always trying during a fault. Thread t always talks to
   nodes[t mod n]. A node without a thread gets one for the final operations.
3. A client that cannot be opened gives `fail`, because nothing was sent.
4. All faults are healed before the final reads, however the main phase ended.
5. A failure of the harness, such as a fault that was not injected or a bug in a client, is a `Problem` of the
   result, and keeps the run from passing.

Theory of operation
-------------------
    setup      open the world, start the system and wait until it serves; measure its capacity if the
               rate is open
    main       run the clients and the faults for the test's time limit; the faults wait for the first
               success, and `harness.run.cycle` times those that have no times of their own
    faults     run the clients with a further cycle, after a heal or a recovery; past the time limit, this
               phase is called overtime
    heal       run the nemesis's final generator, which heals links, and resumes and restarts processes
    core       if the nemesis asks for it: take a minority out again, and let the others recover without it
    recovery   run the clients until every node has responded and the system has settled, or its bound has
               passed; then for as long as the workload asks. In half of the runs, clients only read until
               every node has responded, because a system must not need a write to recover
    final      run the workload's final generator; then compare the nodes' copies of the data, if the adapter
               can read them, until they are equal or the bound has passed
    close      close the clients and shut the world down

The simulator's invariants, or an online checker, may find a broken promise during the run. The run then stops
at once, lets the user inspect the cluster (`inspect`), and continues with the close.

If anything else ends the main phase early, such as a failed injection, the heal still follows.
`harness.run.interruptions` handles Ctrl-C and the cut-off of a hunt's trial.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Mapping, Sequence
from contextlib import AbstractContextManager, closing, nullcontext, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Protocol

from splitbrain.harness.errors import ErrorCode, describe_exception
from splitbrain.harness.history import NEMESIS, Op
from splitbrain.harness.records.finding_rules import get_finding_rules
from splitbrain.harness.records.options import map_services
from splitbrain.harness.run import capacity, dependencies
from splitbrain.harness.run.assertions import enable_assertions
from splitbrain.harness.run.crowding import CpuLoadMonitor
from splitbrain.harness.run.disk_limits import report_disk_limits
from splitbrain.harness.run.driver import StoppedAtViolation
from splitbrain.harness.run.early_starts import EarlyStarts
from splitbrain.harness.run.exchanged_files import report_exchanged_files
from splitbrain.harness.run.exit_watch import ExitWatch
from splitbrain.harness.run.exits import CrashTracker, will_restart
from splitbrain.harness.run.final_phase import HasLongFinalPhase
from splitbrain.harness.run.harm_watch import HarmWatch
from splitbrain.harness.run.interruptions import Interruptions
from splitbrain.harness.run.measured_writes import MeasuredWrites
from splitbrain.harness.run.pacing import get_burst_size
from splitbrain.harness.run.phases import PhaseRunner
from splitbrain.harness.run.probe_restarts import report_probe_restarts
from splitbrain.harness.run.problems import Problem, Problems
from splitbrain.harness.run.recorder import Recorder, UnwritableHistory
from splitbrain.harness.run.run_files import RunFiles
from splitbrain.harness.run.sampling import Sampler
from splitbrain.harness.run.secret_sources import SecretCollector
from splitbrain.harness.run.setup_errors import iter_latest_errors
from splitbrain.harness.run.setup_record import get_description
from splitbrain.harness.run.speed import accelerate_cluster, list_speed_problems
from splitbrain.harness.run.startup import start_system
from splitbrain.harness.run.turns import compute_longest_cycle_seconds
from splitbrain.harness.store.chosen_load import record_chosen_load, record_recovery_bound
from splitbrain.harness.systems import LEADER_SECONDS
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.declared import list_third_party_nodes
from splitbrain.harness.systems.described.system import DescribedSystem
from splitbrain.harness.systems.readiness import is_running_or_restarting
from splitbrain.harness.systems.waiting import note_waiting, show_waiting
from splitbrain.harness.test import OnlineChecker, Test
from splitbrain.harness.workers.pace import RunPace
from splitbrain.harness.worlds import (
    Cluster,
    Exit,
    InjectionError,
    PackageInstallingWorld,
    SetupError,
    World,
    WorldError,
    WorldWithLazyFaultSetup,
    WorldWithSystemOptions,
)
from splitbrain.harness.worlds.cluster import SamplingCluster
from splitbrain.harness.worlds.errors import BEFORE_WORKLOAD, InvariantReport
from splitbrain.harness.worlds.instants import VirtualTimeLoop
from splitbrain.harness.worlds.services import WorldWithServices
from splitbrain.harness.worlds.skew import ClusterTimeScale
from splitbrain.harness.worlds.world import (
    ConfigurableWorld,
    WorldWithConstantSurroundings,
    WorldWithNamedPaths,
)


@dataclass(frozen=True, slots=True)
class RunLoopResult:
    """The statistics and problems of a run."""

    counts: Mapping[str, Mapping[str, int]]
    """For each function, how many client operations began ("invoke") and ended as "ok", "fail" and "info"."""
    problems: tuple[Problem, ...]
    seconds: float
    """The time from the first operation to the last."""


class Observer(Protocol):
    """A receiver of a run's phases and events. It is called on the event loop, so it must not block."""

    def on_phase(self, name: str) -> None:
        """Handle the start of the phase `name`.

        Besides the regular phases, `name` can be "stopping" (after Ctrl-C) or "inspect" (the run is paused at
        a violation).
        """
        ...

    def on_event(self, event: Op) -> None: ...


Inspect = Callable[[str, Cluster], Coroutine[Any, Any, None]]
"""A function that inspects the cluster after a violation, given its message. Ctrl-C cancels it."""


async def run(
    test: Test,
    world: World,
    directory: Path,
    observer: Observer,
    *,
    followers: Sequence[OnlineChecker] = (),
    inspect: Inspect | None = None,
    crowding: CpuLoadMonitor | None = None,
    on_failure: Callable[[str], None] | None = None,
) -> RunLoopResult:
    """Run the test, and write `history.jsonl` and `nodes/` into the existing `directory`.

    `followers` are online checkers, which see each event as it happens. `inspect` is called after a
    violation, while the cluster is still up. `crowding` extends some timeouts if the CPUs are saturated.
    With `on_failure`, a follower's violation or a crash is passed to it, and only ends the faults.

    Most failures become `RunLoopResult.problems`. Raises `harness.run.recorder.UnwritableHistory` if the
    history cannot be written, and asyncio.CancelledError after Ctrl-C during the set-up or a second Ctrl-C
    later. The world is shut down in any case.
    """
    return await _TestRunner(test, world, directory, observer, followers, inspect, crowding, on_failure).run()


def run_synchronously(
    test: Test,
    world: World,
    directory: Path,
    observer: Observer,
    *,
    followers: Sequence[OnlineChecker] = (),
    inspect: Inspect | None = None,
    crowding: CpuLoadMonitor | None = None,
    on_failure: Callable[[str], None] | None = None,
) -> Sequence[Problem]:
    """Run the test synchronously on the world's event loop, and return the run's problems.

    A WorldError is returned as a problem instead of being raised.
    """
    running = run(
        test,
        world,
        directory,
        observer,
        followers=followers,
        inspect=inspect,
        crowding=crowding,
        on_failure=on_failure,
    )
    try:
        return world.run(running).problems
    except WorldError as error:
        return (Problem("harness", f"{type(error).__name__}: {error}"),)


def configure_world(world: World, test: Test) -> None:
    """Tell the world what the test needs of its next cluster."""
    if isinstance(world, WorldWithLazyFaultSetup):
        world.needed = test.nemesis.capabilities
    if isinstance(world, PackageInstallingWorld):
        world.packages = tuple(test.system.packages)
    if isinstance(world, WorldWithSystemOptions):
        world.system_options = test.options
    if isinstance(world, WorldWithNamedPaths):
        options = test.options
        words = test.system.command_words if isinstance(test.system, DescribedSystem) else ()
        world.user_words = [*(options.agent or ()), *(options.extra or {}).values(), *words]
    if isinstance(world, WorldWithConstantSurroundings):
        world.has_short_homes = isinstance(test.system, DescribedSystem)
        world.client_words = test.options.client or ()
        world.system_file = str(get_description(test).file or "") or None
        is_built_in = type(test.system).__module__.startswith("splitbrain.") and not world.has_short_homes
        world.writes_only_in_homes = is_built_in and not (test.options.agent or test.options.client)
    if test.options.roles.services and isinstance(world, WorldWithServices):
        world.services = test.options.roles.services


def _compute_longest_wait_seconds(test: Test) -> float:
    """Return the longest time for which a healthy run may wait in one phase after its main phase."""
    waits, workload = [test.long_fault_seconds], test.workload
    with suppress(Exception):  # the phase that needs the time reports a bug in these methods
        waits.append(recovery := test.system.get_max_recovery_seconds(test.options))
        waits.append(recovery + test.seconds_after_heal)
        waits.append(compute_longest_cycle_seconds(test))
        if isinstance(workload, HasLongFinalPhase):
            waits.append(workload.get_final_seconds(test))
    return max(waits)


class _TestRunner:
    """The runner of one test: it starts the cluster, runs the phases, and collects the problems."""

    def __init__(
        self,
        test: Test,
        world: World,
        directory: Path,
        observer: Observer,
        followers: Sequence[OnlineChecker],
        inspect: Inspect | None,
        crowding: CpuLoadMonitor | None,
        on_failure: Callable[[str], None] | None,
    ) -> None:
        self.on_failure = on_failure
        self.crowding = crowding
        self.test = test
        self.world = world
        self.directory = directory
        self.observer = observer
        self.followers = followers
        self.inspect = inspect
        self.problems = Problems(list_third_party_nodes(test.system, test.options))
        self.collector = SecretCollector(test, directory)
        self.exits = CrashTracker(test.system.log_patterns, self.collector.secrets)
        self.exits.start_lines = test.resumption.start_lines if test.resumption else {}
        self.exits.expected_symptom = test.expected_symptom
        self.exits.services = map_services(test.nodes + test.options.spares, test.options.roles)
        self.exits.third_party = self.problems.third_party
        self.phase = ""
        self._setup_status: str | None = None
        self.errors: dict[str, str] = {}
        """The last error of each function's operations."""
        self._error_codes: dict[str, str | None] = {}
        self.starting: asyncio.Task[None] | None = None
        self.phases: PhaseRunner | None = None
        self._reached_speed = 1
        self._measured_writes = MeasuredWrites()
        self._sampler: Sampler | None = None
        self.pace = self._create_pace()
        self._files = RunFiles(directory, self.problems)
        self._interruptions = Interruptions(self)

    def _create_pace(self) -> RunPace:
        test = self.test
        return RunPace(
            test.time_limit + test.operation_timeout,
            len(test.nodes),
            is_foreign=getattr(self.world, "foreign", False),
            is_virtual=isinstance(asyncio.get_running_loop(), VirtualTimeLoop),
            wait_seconds=_compute_longest_wait_seconds(test),
        )

    async def run(self) -> RunLoopResult:
        recorder = Recorder(
            self.directory / "history.jsonl", on_event=self._on_event, on_error=self._on_history_write_error
        )
        self._files.mark_unfinished()
        try:
            with self._interruptions.handle_ctrl_c(self._on_stopping), self._interruptions.watch_cutoff():
                await self._run_on_cluster(recorder)
        finally:
            recorder.close()
        if self.test.has_load and not self.test.workload.has_rare_functions:
            self.problems.report_operations_that_never_succeeded(
                recorder.counts, self.errors, self._error_codes
            )
        if all(one.kind in ("logged", "untested") for one in self.problems):
            self._files.mark_finished()
        problems = (*self.problems, *list_speed_problems(self._reached_speed))
        return RunLoopResult(recorder.counts, problems, recorder.now() / 1e9)

    async def _run_on_cluster(self, recorder: Recorder) -> None:
        self._begin_phase("setup")
        cluster: Cluster | None = None
        unready: list[str] = []
        if self.test.resumption is None and self.test.nemesis.startup is None:
            self._setup_status = BEFORE_WORKLOAD
        try:
            configure_world(self.world, self.test)
            nodes_directory = self._files.create_nodes_directory(self.test)
            nodes = self.test.nodes + self.test.options.spares
            cluster = await self.world.open(nodes, nodes_directory, self.test.seed)
            cluster.on_exit(lambda exit_: self._record_node_exit(cluster, exit_, recorder))
            cluster.on_violation(self._on_violation)
            try:
                speed = await accelerate_cluster(cluster, self.test.options.speed)
                self._reached_speed = speed.factor
                if self.test.resumption is None:
                    with self._show_progress_of_setup(cluster):
                        await self._start_system(cluster)
                elif self.test.options.assertions:
                    enable_assertions(cluster)
                self.collector.end_setup(cluster)
                if self.test.cluster_observer is not None:
                    await self.test.cluster_observer.begin(cluster)
                self.phases = PhaseRunner(
                    self.test, cluster, recorder, self.problems, self._begin_phase, self.crowding
                )
                watch = ExitWatch(self.test, cluster, self.phases.driver, self.exits)
                self.phases.after_recovery = watch.continue_workload
                with closing(EarlyStarts(self.phases.environment, self.exits, recorder.now)):
                    await self.phases.run(lambda: self._begin_history(cluster, speed, recorder))
                    await watch.finish()
                unready = await dependencies.find_unready_dependencies(self.test, cluster, self.problems)
                self._measured_writes.report_missing_writes(self.test, self.problems)
            except StoppedAtViolation:
                pass  # the violation is among the problems already
            self._interruptions.ignore_cutoff()
            await self._files.write_calls(cluster, recorder)
            await self._pause_for_inspection(cluster)
        # after the set-up, the interpreter handles InjectionError
        except (SetupError, InjectionError) as error:
            code = error.code if isinstance(error, SetupError) and isinstance(error.code, str) else None
            message = self.exits.add_restarts_to_message(str(error))
            self.problems.add("setup", message, code=code, status=self._setup_status)
        finally:
            self._interruptions.protect_shutdown()
            if self._sampler is not None:
                self._files.write_samples(self._sampler.stop())
            self._begin_phase("close")
            self.collector.update(cluster)
            if cluster is not None:
                self.exits.report_crashes(cluster, self.problems)
                self._report_probe_restarts(cluster, recorder)
                dependencies.mark_failures(self.test, cluster, self.problems, unready)
                self._files.write_protocol_trace(self.test, cluster, recorder)
                try:
                    await self._close_cluster(cluster, recorder)
                except SetupError as error:  # the user has to know that something was left behind
                    self.problems.add("setup", str(error))
                self.collector.update(cluster)  # some worlds fetch the nodes' files as they close
                self._files.write_setup(self.test, cluster, self.collector.secrets)

    async def _close_cluster(self, cluster: Cluster, recorder: Recorder) -> None:
        try:
            now = None if self.phases is None else recorder.now
            if now is not None:
                await report_exchanged_files(cluster, self.problems, now() / 1e9 / self._reached_speed)
            await report_disk_limits(cluster, self.problems, now, self._reached_speed)
            if self.test.cluster_observer is not None and self.phases is not None:
                await self.test.cluster_observer.finish(cluster)
        finally:
            await cluster.close()

    def _report_probe_restarts(self, cluster: Cluster, recorder: Recorder) -> None:
        if self.phases is not None and any(one.was_unhealthy for one in cluster.exits):
            report_probe_restarts(
                cluster.exits,
                self.phases.injector.build_history(),
                asyncio.get_running_loop().time() - recorder.now() / 1e9,
                self.test.system.get_max_recovery_seconds(self.test.options),
                self.problems,
                was_saturated=self.crowding is not None and self.crowding.was_saturated(),
                system=self.test.system,
            )

    def _on_stopping(self) -> None:
        self.observer.on_phase("stopping")

    def _begin_phase(self, phase: str) -> None:
        self.phase = phase
        self.pace.on_phase(phase)
        self.observer.on_phase(phase)
        if self._sampler is not None:
            self._sampler.on_phase(phase)
        if self.test.cluster_observer is not None and self.phases is not None:
            self.test.cluster_observer.on_phase(phase, self.phases.cluster, self.phases.driver.now)

    async def _pause_for_inspection(self, cluster: Cluster) -> None:
        """If the run found a violation, pause it so that the user can inspect the cluster in its current
        state.
        """
        broken = next((problem for problem in self.problems if problem.kind == "violation"), None)
        if broken is None or self.inspect is None:
            return
        self._begin_phase("inspect")
        await self._interruptions.run_inspection(self.inspect(broken.message, cluster))

    def _show_progress_of_setup(self, cluster: Cluster) -> AbstractContextManager[None]:
        # A timer of ours would change a simulated run.
        is_simulated = isinstance(asyncio.get_running_loop(), VirtualTimeLoop)
        if is_simulated or not isinstance(self.world, ConfigurableWorld):
            return nullcontext()

        def list_errors() -> list[str]:
            self.collector.update(cluster)
            errors = (*self.exits.describe_restarts(), *iter_latest_errors(cluster))
            return [*map(self.collector.secrets.hide, errors)]

        return show_waiting(self.world.tell, list_errors, self.test.name)

    async def _start_system(self, cluster: Cluster) -> None:
        def on_ready() -> None:
            self._setup_status = None

        self.starting = asyncio.create_task(start_system(self.test, cluster, on_ready))
        try:
            await self.starting
        except asyncio.CancelledError:
            if self.problems.has_kind("violation"):
                raise StoppedAtViolation from None
            self.starting.cancel()
            raise
        await self._record_system_version(cluster)
        if capacity.should_measure(self.test):
            note_waiting("measuring the capacity; a `rate` skips that")
            await self._choose_load(cluster)
        if isinstance(system := self.test.system, DescribedSystem):  # its set-up may have raised the bounds
            bound = system.get_max_recovery_seconds(self.test.options)
            record_recovery_bound(self.directory, bound, system.bound_origins)
            self.pace = self._create_pace()

    async def _choose_load(self, cluster: Cluster) -> None:
        test = self.test
        if (measured := await capacity.measure_capacity(test, cluster, self._measured_writes)) is None:
            message = (
                f"The capacity could not be measured, so the run sent {test.rate:g} operations a second."
            )
            self.problems.add("untested", message, code="capacity-unknown")
            return
        self.test = chosen = capacity.choose_load(test, measured, get_burst_size(test))
        if chosen.rate < test.rate:
            self.problems.add(
                "untested", capacity.describe_untested_overload(chosen.rate, measured), code="overload"
            )
        load = chosen.rate, chosen.operation_timeout, chosen.time_limit
        record_chosen_load(
            self.directory, measured, *load, keeps_command=not self._measured_writes.are_confirmed
        )

    def _begin_history(self, cluster: Cluster, speed: ClusterTimeScale, recorder: Recorder) -> None:
        if not self.test.is_simulated:
            self._files.write_cluster_start_time(speed, recorder)
        self._measured_writes.record_submissions(self.test, recorder)
        if self.test.resumption is None:  # a crash image has no time before the faults to compare with
            self.exits.record_healthy_start(cluster)
            self._begin_sampling(cluster, recorder)

    def _begin_sampling(self, cluster: Cluster, recorder: Recorder) -> None:
        rules = get_finding_rules(self.test.system)
        if isinstance(cluster, SamplingCluster):
            self._sampler = Sampler(cluster, recorder.now, rules)
            if self.crowding is not None:
                self.crowding.samples = self._sampler.build_record().nodes
            if self.phases is not None:
                self.phases.harm_watch = HarmWatch(self.test, self.phases.driver, self._sampler)
        elif any(rules):
            message = "`failing_findings` and `ignored_findings` apply only to real processes."
            self.problems.add("untested", message, code="not-sampled")

    async def _record_system_version(self, cluster: Cluster) -> None:
        """Ask the system for its version, and add it to the run's record."""
        system = self.test.system
        try:
            async with asyncio.timeout(LEADER_SECONDS):
                version = await system.fetch_running_version(cluster, self.test.options)
        except (Refused, Indeterminate, OSError):  # includes TimeoutError
            return
        except Exception as bug:  # a bug in the adapter
            self.problems.add_harness_bug(f"asking {system.name} for its version: {describe_exception(bug)}")
            return
        if version:
            self._files.write_system_version(version)

    # --- Events and failures -------------------------------------------------------------------------

    def _on_event(self, event: Op) -> None:
        self.exits.record_event(event, None if self.phases is None else self.phases.cluster)
        self.collector.add_saved_values()
        self.pace.on_event(event.time / 1e9, is_fault=event.process == NEMESIS)
        self._interruptions.check_cutoff()
        self.observer.on_event(event)
        if self.phases is not None:
            self.phases.on_event(event)
            if self.phase == "main" and self.phases.driver.interpreter.has_unusable_client:
                self.phases.stop()
        if event.error is not None and self._error_codes.get(event.f) != ErrorCode.UNSUPPORTED:
            self.errors[event.f], self._error_codes[event.f] = event.error, event.code
        for follower in self.followers:
            violation = follower.check_event(event)
            if violation is not None:
                self.followers = ()
                message, name = f"event {violation.event}: {violation.summary}", violation.kind.capitalize()
                if not self._end_at_failure(violation.summary):
                    self.problems.add("violation", message, code="anomaly", node=event.node, detail=name)
                    self._stop_at_violation()
                return

    def _end_at_failure(self, reason: str) -> bool:
        """Report a certain failure, and end the faults. Return False if the caller has not asked for that."""
        if self.on_failure is None or self.phases is None:
            return False
        if not self.phases.driver.has_failed:  # so the shortened run cannot pass, whatever its checkers find
            self.problems.add("doubt", f"The faults were ended early: {reason}", code="ended-early")
        self.on_failure(reason)
        self.phases.end_at_failure()
        return True

    def _on_violation(self, what: str) -> None:
        if isinstance(what, InvariantReport):
            self.problems.add("violation", str(what), code="invariant", node=what.node, detail=what.invariant)
            if what.place is not None:
                self._files.write_violation_place(what.place)
        else:
            self.problems.add("violation", what, code="invariant", detail=what.partition(":")[0])
        self._stop_at_violation()

    def _stop_at_violation(self) -> None:
        if self.phases is not None:
            self.phases.driver.interpreter.abort_with_error(StoppedAtViolation())
        elif self.starting is not None:
            self.starting.cancel()

    def _on_history_write_error(self, error: UnwritableHistory) -> None:
        if self.phases is not None:
            self.phases.driver.interpreter.abort_with_error(error)

    def _record_node_exit(self, cluster: Cluster, exit_: Exit, recorder: Recorder) -> None:
        if not (exit_.expected or exit_.lost) and self.phases and self.phases.may_exit(exit_.node):
            self.exits.record_permitted_exit(cluster, exit_)
            return
        if not exit_.expected:  # the crash gets its name now
            self.collector.update(cluster)
        self.exits.record_exit(cluster, exit_, 0.0 if self.phase == "setup" else recorder.now() / 1e9)
        may_return = is_running_or_restarting(cluster, exit_.node) or will_restart(cluster, exit_.node)
        if not (exit_.expected or exit_.lost or may_return):
            self._end_at_failure(f"{exit_.node} has crashed.")
        is_final = self.test.resumption and not (
            exit_.expected
            or is_running_or_restarting(cluster, exit_.node)
            or self.exits.find_missing_dependencies(cluster, exit_.node)
        )
        if is_final and self.phases is not None:  # the image has failed, so the recovery need not time out
            self.phases.driver.abandon()
