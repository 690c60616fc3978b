"""The order of a run's phases, from the first operation to the last. `harness.run.loop` describes them."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from contextlib import nullcontext
from typing import Any, Protocol, runtime_checkable

from splitbrain.harness import generator as gen
from splitbrain.harness.faults.operations import COLLECT_ASSERTIONS, is_fault_start
from splitbrain.harness.faults.plan import PlannedFault
from splitbrain.harness.faults.timeline import list_cluster_fault_states
from splitbrain.harness.generator import Generator, Operation
from splitbrain.harness.generator.core import get_own_key
from splitbrain.harness.generator.timing import stagger_bursts
from splitbrain.harness.history import COMPARE, NEMESIS, Op
from splitbrain.harness.run import absences, aftermath, assertions, final_phase, lateness, replicas, rotations
from splitbrain.harness.run.client_restarts import ClientRestarts
from splitbrain.harness.run.continuation import Continuation, ContinuationPhase
from splitbrain.harness.run.crowding import CpuLoadMonitor
from splitbrain.harness.run.driver import PhaseDriver
from splitbrain.harness.run.evidence import (
    choose_long_fault,
    compute_long_fault_seconds,
    extend_baseline,
    keep_completion,
)
from splitbrain.harness.run.fault_order import has_own_schedule, keep_order
from splitbrain.harness.run.first_success import FirstSuccessWait
from splitbrain.harness.run.harm_watch import HarmWatch
from splitbrain.harness.run.injection import FaultInjector
from splitbrain.harness.run.interpreter import PATIENCE, Interpreter
from splitbrain.harness.run.problems import Problems
from splitbrain.harness.run.recorder import Recorder
from splitbrain.harness.run.recovery import RecoveryPhase
from splitbrain.harness.store.signatures import DIVERGED
from splitbrain.harness.systems import Replicated
from splitbrain.harness.systems.declared import find_longest_recovery
from splitbrain.harness.systems.lookups import LeaderLookupRecorder
from splitbrain.harness.systems.support import client_program
from splitbrain.harness.test import Environment, InteractiveNemesis, Script, Test
from splitbrain.harness.workload_profile import get_profile
from splitbrain.harness.worlds import (
    Cluster,
)
from splitbrain.harness.worlds.cluster import ClusterWithClientHosts
from splitbrain.harness.worlds.fast_loop import convert_real_to_loop_seconds, speed_up_running_loop

NEMESIS_TIMEOUT = 60.0
"""Seconds after which a fault counts as not injected."""

CLIENTS_STREAM = "clients"
"""The name of the workload's random stream."""

REDRAWS = 3
"""How often spare faults are drawn for a kind that has not taken effect."""


@runtime_checkable
class SendsBursts(Protocol):
    """A workload whose operations start several at a time, so that they contend at any rate."""

    def get_burst_size(self, test: Test) -> int: ...


@runtime_checkable
class ObservesFaults(Protocol):
    """A workload that also reads during the main phase, outside its rate and its bursts."""

    def build_observations(self, test: Test) -> gen.Source: ...


@runtime_checkable
class FollowsWorkload(Protocol):
    """A `ClusterObserver` that wraps the workload's generator."""

    def follow_workload(self, source: gen.Source) -> gen.Source: ...


def pace_clients(test: Test, source: gen.Source) -> Generator:
    """Return the workload's operations at the test's rate."""
    paced = stagger_bursts(1 / test.rate, get_burst_size(test), source)
    return gen.with_own_random_stream(CLIENTS_STREAM, paced)


def get_burst_size(test: Test) -> int:
    """Return how many of the workload's operations start at a time."""
    return test.workload.get_burst_size(test) if isinstance(test.workload, SendsBursts) else 1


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
        self.test = test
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
        self._is_in_baseline = True
        self._has_recovered = False
        self._has_reached_bound = False
        """Whether the latest fault with `until` has lasted its whole `duration`."""
        self._served_ns = 0
        """When the last outage of the latest recovery ended."""
        self._setbacks: list[aftermath.ClockSetback] = []
        interpreter = Interpreter(
            concurrency=test.concurrency,
            seed=test.seed,
            operation_timeout=test.operation_timeout,
            waits=test.workload.get_blocking_seconds,
            recorder=recorder,
            node=test.get_node_of_thread,
            open_client=lambda node: test.workload.open(test, cluster, node),
            nemesis=self._perform_nemesis_operation,
            on_bug=problems.add_harness_bug,
            on_injection_failure=self._stop_on_failed_injection,
        )
        self.driver = PhaseDriver(interpreter, recorder, problems, on_phase)
        self._restarts = ClientRestarts(test, cluster, self.driver)
        self._unfamiliar = lateness.UnfamiliarResponses()
        self.environment = environment = Environment(
            cluster,
            test.system,
            test.options,
            test.make_random_generator("nemesis"),
            lookups=LeaderLookupRecorder(recorder.now),
            data_promise=test.promise if get_profile(test.workload).stores_data else None,
        )
        self.injector = FaultInjector(test.nemesis, environment, recorder.now, problems.add_harness_bug)
        if test.script is None:
            self.injector.extend_deadline = interpreter.extend_deadline
        nemesis = test.nemesis.nemesis
        self._interactive = nemesis if isinstance(nemesis, InteractiveNemesis) else None
        if self._interactive is not None:
            self._interactive.attach(environment, self.stop)

    async def run(self, on_start: Callable[[], None] = lambda: None) -> None:
        """Run all phases, and close the clients. Raises StoppedAtViolation and UnwritableHistory.

        `on_start` is called at the history's time zero.
        """
        await self.injector.prepare_link_verification()
        with speed_up_running_loop(self.test.options.speed):
            self.driver.recorder.reset_clock()
            if self.test.resumption is not None:
                self._adopt_history(self.test.resumption.events)
            on_start()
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
            await self._run_all_phases()
        finally:
            unfinished = self.injector.list_unfinished_operations()
            self.injector.close()
            self._restarts.close()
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
        """Update the state of the phases with a client's completion, or an event of the nemesis."""
        if self._interactive is not None and event.key is not None:
            self._interactive.note_load_key(event.key)
        if event.process == NEMESIS:
            self.injector.record_event(event)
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
            self.driver.last_success_ns = event.time

    def stop(self) -> None:
        """Start no more operations in the current phase. This is ignored while faults are being healed."""
        if not self.healing:
            self.driver.interpreter.stop()

    async def _run_all_phases(self) -> None:
        test, script, problems = self.test, self.test.script, self.problems
        try:
            with nullcontext() if has_own_schedule(test) else self.driver.interpreter.keep_fault_schedule():
                clients = await self._run_main_phase()
        finally:
            await self._heal_all_faults()
        may_recover = True
        if clients is not None and test.nemesis.turns:
            clients, may_recover = await self._take_later_turns(clients)
        if not test.has_load:
            clients = None
        for attempt in range(REDRAWS):
            if not (kinds := self.injector.list_ineffective_fault_kinds()):
                break
            for kind in kinds:
                if clients is not None and not problems.must_stop():
                    clients = await self._inject_fallback_faults(clients, kind, attempt)
        if clients is not None and may_recover and not problems.must_stop():
            clients = await self._inject_long_fault(clients)
        if clients is not None and test.nemesis.untimed and absences.compute_longest_absence_seconds(test):
            clients, may_recover = await self._test_availability(clients)
        # Fewer than three servers have no minority to leave out.
        roles = test.options.roles
        has_minority = test.options.servers >= 3 and roles.has_majority and roles.has_replicas
        has_core = test.nemesis.core is not None and (script is not None or has_minority)
        if clients is not None and may_recover and has_core and not problems.is_fatal():
            clients = await self._check_recovery_with_nodes_down(clients)
        if clients is not None and may_recover and not problems.is_fatal():
            clients = await self._run_recovery_phase(test, clients)
            if clients is not None and self._has_recovered:
                clients = await self._watch_harm(clients)
            if clients is not None and self.after_recovery is not None:
                await self.after_recovery(clients)
        if isinstance(test.resumption, Continuation):
            await ContinuationPhase(test, test.resumption, self.driver, self._run_recovery_phase).run()
        if script is not None and script.healed_ns and not problems.is_fatal():
            await self.driver.idle_until(script.recovered_ns)
        if test.has_load and not problems.is_fatal() and (script is None or script.final):
            recover = self._recover_from_relapse if self._may_watch() else None
            await final_phase.run_final_phase(
                test, self.cluster, self.driver, has_recovered=self._has_recovered, recover=recover
            )
            if isinstance(test.system, Replicated) and not problems.is_fatal():
                await self.driver.run_generator(gen.nemesis(Operation(COMPARE)))
        self._restarts.report()
        if test.nemesis.rotations and not problems.is_fatal():
            rotations.report_unfinished_rotations(test, self.injector.build_history(), problems)
        self._report_untried_actions()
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
        if test.options.assertions:
            await self.driver.run_generator(gen.nemesis(Operation(COLLECT_ASSERTIONS)))

    def _may_watch(self) -> bool:
        """Return whether the run may send more operations. A replay and crash images have fixed ones."""
        test = self.test
        is_fixed = any(one is not None for one in (test.script, test.resumption, test.cluster_observer))
        return self._has_recovered and not (is_fixed or test.nemesis.safety_only)

    async def _recover_from_relapse(self, clients: Generator) -> int | None:
        await self._run_recovery_phase(self.test, clients, is_relapse=True)
        return self._served_ns if self._has_recovered else None

    def _report_untried_actions(self) -> None:
        """Note the actions of a system file that never ran. Replays and crash images need not try all."""
        test = self.test
        describe = getattr(test.system, "describe_untried_actions", None)
        if describe and test.script is None and test.resumption is None and not self.problems.is_fatal():
            for sentence in describe(self.cluster, test.options):
                self.problems.add("untested", sentence, code="untried-actions")

    async def _run_main_phase(self) -> Generator | None:
        """Run the clients and the nemesis together. Return a generator of the clients' remaining work."""
        test = self.test
        self.driver.begin_phase("main")
        script = test.script
        if script is None:
            source = test.workload.generator(test)
            if isinstance(test.cluster_observer, FollowsWorkload):
                source = test.cluster_observer.follow_workload(source)
            paced = pace_clients(test, source)
            if isinstance(test.workload, ObservesFaults) and (
                reads := test.workload.build_observations(test)
            ):
                paced = gen.any_of(reads, paced)
            schedule = FirstSuccessWait(test, self.driver).apply(test.nemesis.generator)
            script = Script(paced, keep_order(test, schedule), final=True)
        clients, faults = gen.clients(script.operations), gen.to_generator(script.faults)
        if test.nemesis.turns:
            return await self._run_turn(test.nemesis.turns[0].fault, faults, clients)
        with self.driver.interpreter.keep_clients_while(self._is_recovery_due):
            left = await self.driver.run_generator(
                clients if faults is gen.EXHAUSTED else gen.any_of(clients, gen.nemesis(faults)),
                deadline=gen.nanoseconds(test.time_limit),
                await_clients=test.script is None,
            )
        stopped = self.problems.must_stop()
        if left is not None and test.script is not None and not stopped:
            # A fault that began in time may have taken effect later, after waiting for a leader.
            await self.driver.run_generator(gen.nemesis(left), await_clients=not test.script.healed_ns)
            await self.driver.idle_until(test.script.healed_ns)
        return None if left is None else gen.clients(left)

    async def _run_turn(
        self, fault: PlannedFault, schedule: gen.Source, clients: Generator
    ) -> Generator | None:
        """Run the clients until the fault has started and may end. Return their remaining operations."""
        left = await self.driver.run_generator(
            gen.any_of(clients, gen.nemesis(schedule)),
            deadline=self.driver.now() + gen.nanoseconds(self.test.time_limit),
            stop_when=lambda event: event.process == NEMESIS and is_fault_start(event.f),
            await_clients=False,
        )
        if left is None:
            return None
        bound_ns = self.driver.now() + gen.nanoseconds(fault.duration or 0)
        left = await absences.await_takeover(self.test, self.driver, fault, gen.clients(left))
        self._has_reached_bound = self.driver.now() >= bound_ns
        return left

    async def _take_later_turns(self, clients: Generator) -> tuple[Generator | None, bool]:
        """Inject each further fault with `until` after a recovery. Return what `_test_availability` does."""
        test, problems = self.test, self.problems
        left: Generator | None = clients
        for turn in test.nemesis.turns[1:]:
            if left is None or problems.must_stop() or problems.has_kind("crash"):
                break
            if turn.fault.is_optional and self._has_reached_bound:
                continue  # it would only delay the final reads by as long again
            if (ready_ns := absences.find_next_turn_ns(test, self.driver)) is None:
                break
            left = await self._run_recovery_phase(test, left)
            if left is None or problems.has_kind("interrupted", "recovery"):
                return left, False
            self.driver.begin_phase("redraw")
            try:
                left = await self._run_turn(turn.fault, turn.schedule(max(ready_ns, self.driver.now())), left)
            finally:
                await self._heal_all_faults()
        return left, True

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

    async def _inject_fallback_faults(self, clients: Generator, kind: str, attempt: int) -> Generator | None:
        """Inject and then heal extra faults of type `kind`, because no scheduled one has taken effect.

        The clients keep running meanwhile. Return the generator of their remaining operations.
        """
        self.driver.begin_phase("redraw")
        spare, now = self.test.nemesis.spare[kind], self.driver.now()
        try:
            with self.driver.interpreter.keep_fault_schedule():
                left = await self.driver.run_generator(
                    gen.any_of(clients, gen.nemesis(spare.draw(attempt, now))),
                    deadline=now + gen.nanoseconds(spare.seconds),
                    await_clients=False,
                )
        finally:
            await self._heal_all_faults()
        return None if left is None else gen.clients(left)

    async def _inject_long_fault(self, clients: Generator) -> Generator | None:
        """Repeat a fault for longer if the workload needs that. Return the clients' remaining operations."""
        faults = self.injector.build_history()
        start = choose_long_fault(self.test, faults)
        if start is None:
            return clients
        self.driver.begin_phase("redraw")
        left = await self._observe_last_heal(clients)
        if left is None or self.problems.must_stop():
            return left
        clients = left
        try:
            await self.driver.run_generator(gen.nemesis(start), await_clients=False)
            if self.problems.must_stop():
                return clients
            deadline = self.driver.now() + gen.nanoseconds(compute_long_fault_seconds(self.test, faults))
            return await self.driver.run_generator(clients, deadline=deadline, await_clients=False)
        finally:
            await self._heal_all_faults()

    async def _test_availability(self, clients: Generator) -> tuple[Generator | None, bool]:
        """Add the faults that the promise of availability needs.

        Return the clients' remaining operations, and False if the run has had its last recovery.
        """
        planner = absences.AbsencePlanner(self.test, shares_processors=self.crowding is not None)
        problems = self.problems
        slow_recoveries = 0
        patience_seconds = planner.checker.recovery_seconds + 2 * self.test.operation_timeout
        left: Generator | None = clients
        while left is not None and not (problems.has_kind("interrupted", "crash") or problems.is_fatal()):
            if (fault := planner.choose_fault(self.driver.recorder.read_history())) is None:
                break
            overdue_ns = self.driver.now() + gen.nanoseconds(patience_seconds)
            left = await self._run_recovery_phase(self.test, left)
            # Stray timeouts also leave the evidence incomplete. The checkers judge this recovery anyway.
            if not self._has_recovered and self.driver.now() > overdue_ns:
                slow_recoveries += 1
            has_failed = slow_recoveries > absences.SLOW_RECOVERIES_MAX
            if left is None or has_failed or problems.has_kind("interrupted", "recovery"):
                return left, False
            self.driver.begin_phase("redraw")
            try:
                left = await absences.inject_and_watch(self.test, self.driver, fault, left)
            finally:
                await self._heal_all_faults()
        return left, True

    async def _watch_harm(self, clients: Generator) -> Generator | None:
        """See whether a slowdown or a busy loop passes. Return the clients' remaining operations."""
        if self.harm_watch is None or not (kinds := self.harm_watch.find_ongoing_kinds()):
            return clients
        left = await self.harm_watch.run(clients, kinds)
        if left is None or self.problems.is_fatal():
            return left
        # The evidence of a recovery must also cover the errors during the wait.
        return await self._run_recovery_phase(self.test, left)

    async def _observe_last_heal(self, clients: Generator) -> Generator | None:
        """Let a passive workload see whether the system converges in time, which another fault would hide."""
        healed_ns = self.injector.find_fault_free_time_ns()
        if healed_ns is None or not self.test.workload.is_passive:
            return clients
        deadline = healed_ns + gen.nanoseconds(self.test.seconds_after_heal)
        if deadline <= self.driver.now():
            return clients
        return await self.driver.run_generator(clients, deadline=deadline, await_clients=False)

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
            undo = gen.nemesis(keep_order(self.test, self.test.nemesis.final_generator))
            await self.driver.run_generator(undo, await_clients=False)
        finally:
            self.healing = False

    async def _check_recovery_with_nodes_down(self, clients: Generator) -> Generator | None:
        """Check that the cluster recovers while some of its nodes are kept down, and then bring those nodes
        back."""
        self.driver.begin_phase("core")
        self.reducing = True
        try:
            await self.driver.run_generator(gen.nemesis(self.test.nemesis.core), await_clients=False)
        finally:
            self.reducing = False
        left = None if self.problems.is_fatal() else await self._run_recovery_phase(self.test, clients)
        if self.test.script is not None and not self.problems.is_fatal():
            await self.driver.idle_until(self.test.script.rejoined_ns)
        self.left_out = frozenset()
        await self._heal_all_faults()
        return left

    async def _run_recovery_phase(
        self, test: Test, clients: Generator, *, is_relapse: bool = False
    ) -> Generator | None:
        aftermath.report_nodes_left_stopped(self.cluster, self.problems, self.left_out)
        if self.problems.is_fatal():
            return None
        since_ns = self.injector.find_fault_free_time_ns()
        states = list_cluster_fault_states(self.injector.build_history())
        phase = RecoveryPhase(
            test, self.cluster, self.driver, self.left_out, self.crowding, since_ns, self._restarts, states
        )
        healed_ns = self.driver.now() if since_ns is None else since_ns
        left = await phase.run(clients, is_relapse=is_relapse)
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
        """Compare the nodes' copies of the data, retrying for up to the system's `get_max_recovery_seconds`
        until they agree.
        """
        system, options = self.test.system, self.test.options
        assert isinstance(system, Replicated)
        bound = convert_real_to_loop_seconds(system.get_max_recovery_seconds(options))
        if self.crowding is not None:
            self.crowding.start_measuring_load()
        waited, is_known = 0.0, DIVERGED in self.test.known_symptoms
        while True:
            value = await replicas.compare_replicas(
                system, self.cluster, options, bound, self.problems.add_harness_bug, is_known=is_known
            )
            waited = value["waited"] = round(waited + value["waited"], 3)
            if not (
                value["differences"] and self.crowding is not None and self.crowding.should_extend_timeout()
            ):
                return value

    def _stop_on_failed_injection(self, message: str) -> None:
        self.problems.add("injection", message, code="nemesis-failed", detail=message)
        self.stop()
