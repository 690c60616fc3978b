"""The order of a run's phases, from the first operation to the last. `harness.run.loop` describes them."""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Any, Protocol, runtime_checkable

from splitbrain.harness import generator as gen
from splitbrain.harness.faults.operations import COLLECT_ASSERTIONS, is_fault_operation, is_fault_start
from splitbrain.harness.faults.timeline import list_cluster_fault_states, list_injected_faults
from splitbrain.harness.generator import Generator, Operation
from splitbrain.harness.generator.core import get_own_key
from splitbrain.harness.history import COMPARE, NEMESIS, Op
from splitbrain.harness.reading.judge.windows import Terms, list_windows
from splitbrain.harness.roster import Roster
from splitbrain.harness.run import (
    aftermath,
    assertions,
    changes_of_size,
    final_phase,
    lateness,
    replicas,
    rotations,
)
from splitbrain.harness.run.client_restarts import ClientRestarts
from splitbrain.harness.run.continuation import Continuation, ContinuationPhase
from splitbrain.harness.run.crowding import CpuLoadMonitor
from splitbrain.harness.run.cycle import FaultCycle, HasBackgroundWork
from splitbrain.harness.run.driver import PhaseDriver, ReactionWatch
from splitbrain.harness.run.evidence import (
    extend_baseline,
    keep_completion,
)
from splitbrain.harness.run.harm_watch import HarmWatch
from splitbrain.harness.run.injection import FaultInjector
from splitbrain.harness.run.interpreter import PATIENCE, Interpreter
from splitbrain.harness.run.live_service import LiveService
from splitbrain.harness.run.pacing import has_crowd, pace_clients
from splitbrain.harness.run.problems import Problems
from splitbrain.harness.run.recorder import Recorder
from splitbrain.harness.run.recovery import RecoveryPhase
from splitbrain.harness.run.scheduler import Scheduler
from splitbrain.harness.run.throttle import Throttle
from splitbrain.harness.run.turns import TurnTaker
from splitbrain.harness.store.signatures import DIVERGED
from splitbrain.harness.systems.declared import find_longest_recovery
from splitbrain.harness.systems.lookups import LeaderLookupRecorder
from splitbrain.harness.systems.support import client_program
from splitbrain.harness.systems.support.local_reads import find_replicas
from splitbrain.harness.test import Client, Environment, InteractiveNemesis, Script, Test
from splitbrain.harness.workload_profile import get_profile
from splitbrain.harness.worlds import (
    Cluster,
)
from splitbrain.harness.worlds.cluster import ClusterWithClientHosts
from splitbrain.harness.worlds.fast_loop import convert_real_to_loop_seconds, speed_up_running_loop

_Phase = Callable[[], Awaitable[None]]

NEMESIS_TIMEOUT = 60.0
"""Seconds after which a fault counts as not injected."""

_SERVICE_SECONDS_AFTER_FAILURE = 3.0
"""How long a failed run waits for the system to serve again, so that its final reads can show a loss."""


@runtime_checkable
class ObservesFaults(Protocol):
    """A workload that also reads during the main phase, outside its rate and its bursts."""

    def build_observations(self, test: Test) -> gen.Source: ...


@runtime_checkable
class WatchesReaction(Protocol):
    """A passive workload that can tell during the run how the system has reacted."""

    def create_reaction_watch(self, test: Test) -> ReactionWatch | None: ...


@runtime_checkable
class FollowsWorkload(Protocol):
    """A `ClusterObserver` that wraps the workload's generator."""

    def follow_workload(self, source: gen.Source) -> gen.Source: ...


class PhaseRunner:
    """The sequence of a run's phases after start-up: the main phase with faults, healing, recovery and final
    operations."""

    def __init__(
        self,
        test: Test,
        cluster: Cluster,
        recorder: Recorder,
        problems: Problems,
        on_phase: Callable[[str], None],
        crowding: CpuLoadMonitor | None = None,
    ) -> None:
        self.crowding = crowding
        self._first_test = test
        self.roster = Roster(test.options)
        self.roster.on_change = self._follow_members
        self.cluster = cluster
        self.problems = problems
        self.after_recovery: Callable[[Generator], Awaitable[None]] | None = None
        """May run more of the clients' operations between the last recovery and the final phase."""
        self.harm_watch: HarmWatch | None = None
        self.healing = False
        self.reducing = False
        """Whether the nemesis is taking nodes out for the core phase."""
        self.left_out: frozenset[str] = frozenset()
        """The nodes that it has taken out."""
        self._loaded_nodes = cluster.nodes if test.has_load else ()
        """A scripted test has none: it need not write before a power cut."""
        self._is_in_baseline = True
        self._has_recovered = False
        self._served_ns = 0
        """When the last outage of the latest recovery ended."""
        self._change_ns = 0
        """When a fault last started or ended."""
        self._throttle: Throttle | None = None
        self._setbacks: list[aftermath.ClockSetback] = []
        interpreter = Interpreter(
            concurrency=test.concurrency,
            seed=test.seed,
            operation_timeout=test.operation_timeout,
            waits=test.workload.get_blocking_seconds,
            recorder=recorder,
            node=test.get_node_of_thread,
            open_client=self._open_client,
            nemesis=self._perform_nemesis_operation,
            on_bug=problems.add_harness_bug,
            on_injection_failure=self._stop_on_failed_injection,
        )
        self.driver = PhaseDriver(interpreter, recorder, problems, on_phase)
        is_generated = test.script is None and test.resumption is None
        if isinstance(test.workload, WatchesReaction) and is_generated:
            self.driver.reaction = test.workload.create_reaction_watch(test)
        self._restarts = ClientRestarts(test, cluster, self.driver)
        self._unfamiliar = lateness.UnfamiliarResponses()
        self.environment = environment = Environment(
            cluster,
            test.system,
            test.options,
            test.make_random_generator("nemesis"),
            lookups=LeaderLookupRecorder(recorder.now, self.roster),
            roster=self.roster,
            data_promise=test.promise if get_profile(test.workload).stores_data else None,
        )
        self.injector = FaultInjector(test.nemesis, environment, recorder.now, problems.add_harness_bug)
        if test.script is None:
            self.injector.extend_deadline = interpreter.extend_deadline
        self._service = service = LiveService(
            has_background_work=isinstance(test.workload, HasBackgroundWork)
        )
        self._cycle = cycle = FaultCycle(
            test, self.driver, environment, self.injector, service, self._recover_between_faults
        )
        self._takes_turns = is_generated and test.has_load and bool(test.nemesis.series)
        turns = TurnTaker(
            test, self.driver, cycle, self.injector, service, shares_processors=crowding is not None
        )
        self._scheduler = Scheduler(
            test,
            self.driver,
            cycle,
            turns if self._takes_turns else None,
            heal=self._heal_all_faults,
            run_until=self._run_until,
        )
        self._clients: Generator | None = None
        """The clients' remaining operations, or None if the phases that need them are to be left out."""
        self._may_add_operations = is_generated and test.cluster_observer is None
        """Whether the run may send more operations. A replay and crash images have fixed ones."""
        nemesis = test.nemesis.nemesis
        self._interactive = nemesis if isinstance(nemesis, InteractiveNemesis) else None

    @property
    def test(self) -> Test:
        """The run's test. Its nodes are the present members."""
        return self._first_test.with_options(self.roster.select_members(self._first_test.options))

    def _follow_members(self) -> None:
        hosts = self.roster.select_hosts(self._first_test.options)
        self.driver.interpreter.move_threads(self._first_test.with_options(hosts).get_node_of_thread)
        self._service.forget_hosts(hosts.spares)

    def may_exit(self, node: str) -> bool:
        """Return whether a change of the members permits an exit of the node now."""
        standing, test = self.roster.get_standing(node), self.test
        if standing != "joining":
            return standing != "member"
        if not getattr(test.system, "needs_peers_to_join", False):
            return False
        # Its peers may be away until they have recovered from another fault.
        since_ns = self.driver.now() - gen.nanoseconds(test.system.get_max_recovery_seconds(test.options))
        faults = list_injected_faults(self.injector.build_history())
        was_disturbed = any(
            one.end_ns > since_ns and not one.kind_definition.operator_action for one in faults
        )
        return was_disturbed or bool(self.environment.active.effects)

    def _open_client(self, node: str) -> Awaitable[Client]:
        test = self._first_test.with_options(self.roster.select_present(self._first_test.options, node))
        return test.workload.open(test, self.cluster, node)

    async def run(self, on_start: Callable[[], None] = lambda: None) -> None:
        """Run all phases, and close the clients. Raises StoppedAtViolation and UnwritableHistory.

        `on_start` is called at the history's time zero.
        """
        await self.injector.prepare_link_verification()
        with speed_up_running_loop(self.test.options.speed):
            self.driver.recorder.reset_clock()
            self.environment.serving_since.update(dict.fromkeys(self._loaded_nodes, time.monotonic()))
            if self.test.resumption is not None:
                self._adopt_history(self.test.resumption.events)
            on_start()
            if self._interactive is not None:  # only now, because its test reads the history's clock at once
                self._interactive.attach(self.environment, self.stop, self.driver.now)
            await self._run_phases_and_clean_up()

    def _adopt_history(self, events: Sequence[Op]) -> None:
        """Continue an earlier run, whose operations show what the system must serve again."""
        driver = self.driver
        for event in events:
            if event.process != NEMESIS:
                empty = dict.fromkeys(("invoke", "ok", "fail", "info"), 0)
                driver.recorder.counts.setdefault(event.f, empty)[event.type] += 1
            if self._is_in_baseline and event.type != "invoke":
                if event.process != NEMESIS:
                    keep_completion(driver, event, is_before_faults=True)
                self._is_in_baseline = extend_baseline(driver.baseline, event)
        driver.recorder.adopt(events)
        driver.last_success_ns = driver.now()
        driver.interpreter.retire_processes({event.process for event in events})

    async def _run_phases_and_clean_up(self) -> None:
        script, recorder = self.test.script, self.driver.recorder
        self.injector.replay_leader_lookups(() if script is None else script.lookups)
        try:
            for phase in self._list_phases():
                await phase()
        finally:
            unfinished = self.injector.list_unfinished_operations()
            self.injector.close()
            self._restarts.close()
            if self._throttle is not None:
                self._throttle.close()
            await self.driver.interpreter.close()
            for begun in unfinished if self.problems.has_kind("violation") else ():
                recorder.record(
                    "info",
                    NEMESIS,
                    begun.f,
                    begun.key,
                    begun.value,
                    "ended by a violation",
                    None,
                    own_key=get_own_key(begun),
                )

    def on_event(self, event: Op) -> None:
        """Update the state of the phases with an event."""
        if self._takes_turns:
            service = self._service
            (service.record_nemesis_event if event.process == NEMESIS else service.record_client_event)(event)
        if self.driver.reaction is not None:
            self.driver.reaction.record(event)
        if event.type == "invoke":
            return
        if self._interactive is not None and event.key is not None:
            self._interactive.note_load_key(event.key)
        if event.process == NEMESIS:
            self.injector.record_event(event)
            if is_fault_operation(event.f):
                self._change_ns = event.time
            if is_fault_start(event.f):
                self._restarts.on_fault_start()
            self._setbacks += aftermath.list_clock_setbacks(event)
        else:
            keep_completion(self.driver, event, is_before_faults=self._is_in_baseline)
            self._restarts.on_completion(event)
            self._unfamiliar.record(event)
        if self._is_in_baseline:
            self._is_in_baseline = extend_baseline(self.driver.baseline, event)
        if event.type == "ok":  # the nemesis's events are all `info`
            self.driver.first_success_ns = self.driver.first_success_ns or event.time
            self.driver.last_success_ns = event.time
            self._note_restarted_nodes_as_serving(event)

    def _note_restarted_nodes_as_serving(self, success: Op) -> None:
        """A node without clients of its own gets its load through the others."""
        serving_since = self.environment.serving_since
        for node in self._loaded_nodes:
            if node in serving_since:
                continue
            test = self.test
            if node == success.node or node not in map(test.get_node_of_thread, range(test.concurrency)):
                serving_since[node] = time.monotonic()

    def stop(self) -> None:
        """Start no more operations in the current phase. This is ignored while faults are being healed."""
        if not self.healing:
            self.driver.interpreter.stop()

    def end_at_failure(self) -> None:
        """Inject no further fault, and shorten the waits that are left."""
        self.driver.has_failed = True
        if self.driver.phase != "final":
            self.stop()

    def _list_phases(self) -> list[_Phase]:
        """Return the phases of this kind of run. Each does nothing if an earlier one has made it useless."""
        test, script, resumption = self.test, self.test.script, self.test.resumption
        faults = self._schedule_faults if script is None else partial(self._replay_faults, script)
        main = partial(self._run_main_phase_and_heal, faults)
        closing: list[_Phase] = [self._report_what_was_left]
        if script is None and resumption is None and self._interactive is None:
            closing.append(self._report_untried_actions)  # only a generated run must try all
        closing += [self._report_clients, self._collect_assertions]
        if not test.has_load:  # a scripted test that sends only its own requests
            idling = [partial(self._idle_until_recorded_recovery, script)] if script else []
            return [main, *idling, *closing]

        # Fewer than three servers have no minority to leave out. A replay has recorded which it left out.
        roles = test.options.roles
        has_minority = test.options.servers >= 3 and roles.has_majority and roles.has_replicas
        phases: list[_Phase] = [main]
        if test.nemesis.core is not None and (script is not None or has_minority):
            phases.append(partial(self._recover_with_nodes_down, script.rejoined_ns if script else 0))
        phases.append(self._recover)
        if isinstance(resumption, Continuation):
            phases.append(ContinuationPhase(test, resumption, self.driver, self._run_recovery_phase).run)
        if script is not None:
            phases.append(partial(self._idle_until_recorded_recovery, script))
        if script is None or script.final:
            phases.append(self._run_final_phase)
        return [*phases, *closing]

    async def _run_main_phase_and_heal(self, run_faults: Callable[[], Awaitable[Generator | None]]) -> None:
        self.driver.begin_phase("main")
        try:
            clients = await run_faults()
        finally:
            if self.driver.phase != "heal" and not self._cycle.has_failed_to_recover:
                await self._heal_all_faults()
        self._clients = None if self._cycle.has_failed_to_recover else clients

    async def _recover(self) -> None:
        if self._clients is None or self.problems.is_fatal():
            return
        clients = await self._run_recovery_phase(self.test, self._clients)
        if clients is not None and self._has_recovered:
            clients = await self._watch_harm(clients)
        if clients is not None and self.after_recovery is not None:
            await self.after_recovery(clients)

    async def _idle_until_recorded_recovery(self, script: Script) -> None:
        if script.healed_ns and not self.problems.is_fatal():
            await self.driver.idle_until(script.recovered_ns)

    async def _run_final_phase(self) -> None:
        test = self.test
        if self.problems.is_fatal() or self._is_failed_recovery_waived():
            return
        may_watch = self._has_recovered and self._may_add_operations and not test.nemesis.safety_only
        recover = self._recover_from_relapse if may_watch else None
        await final_phase.run_final_phase(
            test, self.cluster, self.driver, has_recovered=self._has_recovered, recover=recover
        )
        if not self.problems.is_fatal():
            await replicas.run_comparison(test, self.cluster, self.driver)

    async def _report_what_was_left(self) -> None:
        self._restarts.report()
        if not self.problems.must_stop():
            self._report_changes_of_size()
        if self.test.nemesis.rotations and not self.problems.is_fatal():
            rotations.report_unfinished_rotations(self.test, self.injector.build_history(), self.problems)

    def _report_changes_of_size(self) -> None:
        undecided = self.roster.list_undecided()
        for node in undecided:
            changes_of_size.report_undecided_change(node, self.injector.build_history(), self.problems)
        has_failed = self.driver.has_failed or self._cycle.has_failed_to_recover
        if self._takes_turns and not (undecided or has_failed):
            changes_of_size.report_missing_changes(self.test, self.injector.build_history(), self.problems)

    async def _report_clients(self) -> None:
        """Report a client program that has broken, or a process of clients that has frozen."""
        test, problems = self.test, self.problems
        if test.options.client and (
            why := await client_program.find_breakage(test.options.client, self.cluster)
        ):
            problems.add("client", why, code="client-broken")
        elif (
            problems.has_kind("recovery", "no-success")
            and isinstance(self.cluster, ClusterWithClientHosts)
            and await self.cluster.has_frozen_clients()
        ):
            why = (
                "the clients' process froze, so its timeouts say nothing about the system: look for a "
                "blocking call in an `async` method, or a library call that waits while it holds the GIL"
            )
            problems.add("client", why, code="client-frozen")

    async def _collect_assertions(self) -> None:
        if self.test.options.assertions:
            await self.driver.run_generator(gen.nemesis(Operation(COLLECT_ASSERTIONS)))

    def _is_failed_recovery_waived(self) -> bool:
        """Return whether the system has failed to recover from a fault after which it promises nothing."""
        test = self.test
        if not self.problems.has_kind("recovery") or test.promise is None:
            return False
        waivers = [one for one in test.promise.unless if not (one.recovers or one.only_loses_writes)]
        return bool(list_windows(self.injector.build_history(), Terms(test.nodes, unless=waivers)))

    async def _recover_from_relapse(self, clients: Generator) -> int | None:
        await self._run_recovery_phase(self.test, clients, is_relapse=True)
        return self._served_ns if self._has_recovered else None

    async def _report_untried_actions(self) -> None:
        """Note the actions of a system file that never ran."""
        test = self.test
        describe = getattr(test.system, "describe_untried_actions", None)
        if describe and not self.problems.is_fatal():
            for sentence in describe(self.cluster, test.options):
                self.problems.add("untested", sentence, code="untried-actions")

    def _build_operations(self) -> gen.Source:
        test = self.test
        source = test.workload.generator(test)
        if isinstance(test.cluster_observer, FollowsWorkload):
            source = test.cluster_observer.follow_workload(source)
        if has_crowd(test) and not test.is_simulated:
            self._throttle = Throttle()
        paced = pace_clients(test, source, lambda: self._change_ns, self._throttle)
        if isinstance(test.workload, ObservesFaults) and (reads := test.workload.build_observations(test)):
            return gen.any_of(reads, paced)
        return paced

    async def _schedule_faults(self) -> Generator | None:
        """Run a generated main phase. Return the clients' remaining work."""
        return await self._scheduler.run(gen.clients(self._build_operations()))

    async def _replay_faults(self, script: Script) -> Generator | None:
        """Run a recorded main phase. Return the clients' remaining work."""
        operations = gen.clients(script.operations)
        if (faults := gen.to_generator(script.faults)) is not gen.EXHAUSTED:
            operations = gen.any_of(operations, gen.nemesis(faults))
        left = await self._run_until(gen.nanoseconds(self.test.time_limit), operations, await_clients=False)
        if left is not None and not self.problems.must_stop():
            # A fault that began in time may have taken effect later, after waiting for a leader.
            with self.driver.interpreter.keep_fault_schedule():
                await self.driver.run_generator(gen.nemesis(left), await_clients=not script.healed_ns)
                await self.driver.idle_until(script.healed_ns)
        return left and gen.clients(left)

    async def _run_until(
        self, end_ns: int, operations: Generator, *, await_clients: bool = True
    ) -> Generator | None:
        interpreter = self.driver.interpreter
        with interpreter.keep_fault_schedule(), interpreter.keep_clients_while(self._is_recovery_due):
            return await self.driver.run_generator(operations, deadline=end_ns, await_clients=await_clients)

    async def _recover_between_faults(self, clients: Generator) -> tuple[Generator | None, bool]:
        await self._heal_all_faults()
        # A simulated replay would lack the requests that ask whether the system has settled.
        left = await self._run_recovery_phase(self.test, clients, may_settle=not self.test.is_simulated)
        return left, self._has_recovered

    def _is_recovery_due(self) -> bool:
        """Return whether a silent node's deadline could pass while the run waits for lost requests."""
        test = self.test
        if not (healed_ns := self.injector.find_fault_free_time_ns()):
            return False
        bound_seconds = find_longest_recovery(test.system, test.options)[0]
        left_seconds = bound_seconds - (self.driver.now() - healed_ns) / 1e9
        if not -PATIENCE < left_seconds < test.operation_timeout:
            return False
        completions = [op for op in self.driver.latest if op.time > healed_ns]
        serving = {op.node for op in completions if op.type == "ok"}
        return not serving.issuperset(map(test.get_node_of_thread, range(test.concurrency)))

    async def _watch_harm(self, clients: Generator) -> Generator | None:
        """See whether a slowdown or a busy loop passes. Return the clients' remaining operations."""
        if self.harm_watch is None or not (kinds := self.harm_watch.find_ongoing_kinds()):
            return clients
        left = await self.harm_watch.run(clients, kinds)
        if left is None or self.problems.is_fatal():
            return left
        # The evidence of a recovery must also cover the errors during the wait.
        return await self._run_recovery_phase(self.test, left)

    async def _heal_all_faults(self) -> None:
        """Undo all faults, unless a violation has stopped the run.

        A failed step or a first Ctrl-C does not stop the healing. Only cancellation does.
        """
        if self.problems.has_kind("violation"):
            return
        self.driver.begin_phase("heal")
        self.healing = True
        try:
            # Do not wait for the clients: their responses may depend on the heal.
            undo = gen.nemesis(self.test.nemesis.final_generator)
            await self.driver.run_generator(undo, await_clients=False)
        finally:
            self.healing = False

    async def _recover_with_nodes_down(self, rejoined_ns: int) -> None:
        """Check that the cluster recovers while some nodes are kept down, at least until `rejoined_ns`."""
        if self._clients is None or self.problems.is_fatal():
            return
        has_shrunk = len(self.test.nodes) < min(3, len(self._first_test.nodes))
        if has_shrunk or self.roster.list_undecided():  # no minority is known that the rest can do without
            return
        self.driver.begin_phase("core")
        self.reducing = True
        try:
            await self.driver.run_generator(gen.nemesis(self.test.nemesis.core), await_clients=False)
        finally:
            self.reducing = False
        if not self.problems.is_fatal():
            self._clients = await self._run_recovery_phase(self.test, self._clients)
        if not self.problems.is_fatal():
            await self.driver.idle_until(rejoined_ns)
        self.left_out = frozenset()
        await self._heal_all_faults()

    async def _run_recovery_phase(
        self, test: Test, clients: Generator, *, is_relapse: bool = False, may_settle: bool = True
    ) -> Generator | None:
        aftermath.report_nodes_left_stopped(
            self.cluster, self.problems, self.left_out.union(self.roster.list_non_members())
        )
        if self.problems.is_fatal():
            return None
        if self.driver.has_failed:
            self.driver.begin_phase("recovery")
            deadline_ns = self.driver.now() + gen.nanoseconds(_SERVICE_SECONDS_AFTER_FAILURE)
            return await self.driver.run_generator(
                clients, deadline=deadline_ns, stop_when=lambda _: self._service.is_serving_as_before()
            )
        since_ns = self.injector.find_fault_free_time_ns()
        states = list_cluster_fault_states(self.injector.build_history())
        phase = RecoveryPhase(
            test, self.cluster, self.driver, self.left_out, self.crowding, since_ns, self._restarts, states
        )
        healed_ns = self.driver.now() if since_ns is None else since_ns
        left = await phase.run(clients, is_relapse=is_relapse, may_settle=may_settle)
        self._has_recovered, self._served_ns = phase.has_succeeded(), phase.find_served_ns()
        if not phase.has_succeeded():
            self._unfamiliar.excuse(self.problems)
            if test.resumption is not None and test.script is None:
                message = "That each kind of operation is served again after the recovery."
                self.problems.add("untested", message, code="not-served")
        bound_ns = gen.nanoseconds(phase.bound_seconds)
        waited_from_ns = healed_ns if phase.has_succeeded() else self.driver.now() - bound_ns
        lateness.note_clock_setback(self.problems, self._setbacks, waited_from_ns)
        return left

    async def _perform_nemesis_operation(self, operation: Operation) -> Any:
        if operation.f == COMPARE:
            return await self._compare_replicas()
        if operation.f == COLLECT_ASSERTIONS:
            return await assertions.collect_assertions(self.cluster)
        value = await self.injector.inject(operation, convert_real_to_loop_seconds(NEMESIS_TIMEOUT))
        if self.reducing:
            self.left_out |= frozenset(value["nodes"])
        return value

    async def _compare_replicas(self) -> Any:
        """Compare the nodes' copies of the data, until they agree or the time to recover is over."""
        system, options = find_replicas(self.test.system, self.cluster), self.test.options
        assert system is not None
        bound = convert_real_to_loop_seconds(find_longest_recovery(self.test.system, options)[0])
        if self.crowding is not None:
            self.crowding.start_measuring_load()
        waited, is_known = 0.0, DIVERGED in self.test.known_symptoms or self.driver.has_failed
        while True:
            value = await replicas.compare_replicas(
                system, self.cluster, options, bound, self.problems.add_harness_bug, is_known=is_known
            )
            waited = value["waited"] = round(waited + value["waited"], 3)
            is_open = value["differences"] and not self.driver.has_failed
            if not (is_open and self.crowding is not None and self.crowding.should_extend_timeout()):
                return value

    def _stop_on_failed_injection(self, message: str) -> None:
        self.problems.add("injection", message, code="nemesis-failed", detail=message)
        self.stop()
