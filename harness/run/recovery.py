"""The recovery phase: after the heal, waits until every node serves and the system has settled.

The phase is a state machine. Each state is a method that returns the next state, or None at the end:

    probe quietly -> run clients -> ask silent nodes -> await settling -> (watch errors) -> conclude
          ^               ^                            | |    ^   |
          |               +------- restart client <----+ |    |   v
          +----------------------- wait longer <---------+  work overtime

The clients also run until the workload has its evidence for a pass, such as a successful write. The checker
in `checkers.evidence` judges that from the history. `harness.run.lateness` has the excuses for a late system.

The last recovery waits for 40 answers or 2.5 s, so rare errors can go unseen at a low rate. Errors that
remain at the deadline are watched for another 30 s, and returning outages for up to 90 s. Errors that begin
after a recovery get a new deadline, so that one stall or election passes, but three outages of a second or
more count together. A run that ends during a new outage, or amid a series of them, is `unknown`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence, Set

from splitbrain.harness import generator as gen
from splitbrain.harness.errors import ErrorCode
from splitbrain.harness.faults.timeline import ClusterFaultState
from splitbrain.harness.generator import PENDING, Context, Generator, Source, Step, Thread
from splitbrain.harness.generator.core import PassiveWrapper
from splitbrain.harness.history import Op
from splitbrain.harness.reading.judge.doubts import CROWDED, OVERLOADED
from splitbrain.harness.run.client_restarts import HEALTHY_CODES, ClientRestarts
from splitbrain.harness.run.crowding import CpuLoadMonitor
from splitbrain.harness.run.driver import PhaseDriver
from splitbrain.harness.run.evidence import EvidenceCollection, extend_default_deadline
from splitbrain.harness.run.lateness import Overtime, note_missed_default
from splitbrain.harness.run.settling import SettlingPoller
from splitbrain.harness.run.slow_reads import GrowingTimeout
from splitbrain.harness.run.starvation import Starvation, compute_conclusive_seconds
from splitbrain.harness.systems import MayRejectReadinessProbes
from splitbrain.harness.systems.declared import describe_recovery_duty, find_longest_recovery
from splitbrain.harness.systems.described.system import DescribedSystem
from splitbrain.harness.systems.readiness import is_running_or_restarting
from splitbrain.harness.test import Test
from splitbrain.harness.workload_profile import get_profile
from splitbrain.harness.worlds import Cluster

QUIET = 0.5
"""The share of runs in which every node must serve again before any write."""

_PROBE_RATE_MIN = 2.0
_REQUESTS_MIN = 10
"""A load that sends a node fewer requests within the time to recover may fail to test that bound."""
_WATCH_SECONDS = 30.0
_SERIES_SECONDS = 90.0
"""The same for outages that keep returning, of which a verdict needs three."""
_TIMEOUT_FACTOR_MAX = 4
"""How many operation timeouts a probe may get once the default of `recovery` is over."""

_State = Callable[[], Awaitable["_State | None"]]


def _get_kind(op: Op) -> tuple[object, ...]:
    return op.node, op.f, op.f == "submit" and op.key


class _OneAtATime(PassiveWrapper, frozen=True):
    """A generator that waits until all clients are idle. Later phases keep it, so it can be turned off."""

    is_active: Callable[[], bool]

    def op(self, context: Context) -> Step:
        if self.is_active() and context.threads & ~context.free:
            return PENDING
        step = self.source.op(context)
        return (step[0], _OneAtATime(step[1], self.is_active)) if isinstance(step, tuple) else step


class RecoveryPhase:
    """The phase of a run that waits for the cluster to serve clients again after faults.

    It does not wait for the nodes in `left_out`, which are kept down on purpose. It does wait for a node that
    has crashed, because the other nodes may need that time to catch up before the final reads.
    """

    def __init__(
        self,
        test: Test,
        cluster: Cluster,
        driver: PhaseDriver,
        left_out: Set[str],
        crowding: CpuLoadMonitor | None = None,
        fault_free_since_ns: int | None = None,
        restarts: ClientRestarts | None = None,
        states: Sequence[ClusterFaultState] = (),
    ) -> None:
        self._is_client_on_probation = restarts.is_on_probation if restarts else lambda: False
        self._restarts = restarts
        """None once the client program has had its last restart in this phase."""
        self.crowding = crowding
        self.test = test
        self.cluster = cluster
        self.driver = driver
        self.problems = driver.problems
        self.left_out = left_out
        self._clients: Source = None
        self._is_sparing = self._spares = (
            get_profile(test.workload).drives_application and bool(test.nemesis.kinds) and test.script is None
        )
        """Whether to send one operation at a time, so that an application can work off its backlog."""
        self._silent = {test.get_node_of_thread(thread) for thread in range(test.concurrency)} - left_out
        """The nodes that have not served a client yet."""
        self._last_completions: dict[str | None, Op] = {}
        self._failing: set[tuple[object, ...]] = set()
        """The kinds of operation, each with a node, that worked before this phase and have only failed."""
        self._working: set[tuple[object, ...]] = set()
        self._functions = {f for f, count in driver.recorder.counts.items() if count["ok"]}
        self._served_ns = 0
        """When the last of the failing kinds began to work."""
        self._settling = SettlingPoller(test, cluster, driver)
        self._overtime = Overtime(crowding)
        self._load = (
            CpuLoadMonitor() if crowding is None and get_profile(test.workload).drives_application else None
        )
        """The processors' load in a run that gets no overtime. It only decides about unfinished work."""
        self._evidence = EvidenceCollection(
            test,
            driver,
            is_last_recovery=not left_out,
            fault_free_since_ns=fault_free_since_ns,
            states=states,
        )
        self._first_bound_seconds = self.bound_seconds = test.system.get_max_recovery_seconds(test.options)
        """The time that the system has been given so far."""
        self._limit_seconds = find_longest_recovery(test.system, test.options)[0]
        self._healed_ns = self._resumed_ns = driver.now()
        self._fault_free_ns = self._healed_ns if fault_free_since_ns is None else fault_free_since_ns
        self._earlier = [op for op in driver.latest if op.time > self._fault_free_ns]
        """The last completions between the end of the last fault and this phase."""
        self._promised_ns = self._healed_ns + gen.nanoseconds(self.bound_seconds)
        # The operation that shows the recovery may itself take as long as an operation may.
        self._wait_ns = gen.nanoseconds(self.bound_seconds + test.operation_timeout)
        self._earliest_ns, self._observation_ns = self._compute_minimum_times(fault_free_since_ns)
        self._deadline_ns = max(self._earliest_ns, self._healed_ns + max(self._observation_ns, self._wait_ns))

    async def run(
        self, clients: Generator, *, is_relapse: bool = False, may_settle: bool = True
    ) -> Generator | None:
        """Run the clients until the system has recovered. Return a generator of their remaining work.

        Errors after an earlier recovery, a relapse, get the full load at once, because probes are not judged.
        """
        self.driver.begin_phase("recovery")
        self._clients = self._evidence.watch(clients)
        self._settling.start(is_needed=may_settle and not self.left_out)  # it needs all nodes
        self._is_sparing = self._spares = self._spares and not is_relapse
        state: _State | None = self._run_clients if is_relapse else self._probe_quietly
        try:
            while state is not None and not self.driver.has_failed:
                state = await state()
                if self._clients is None or self.problems.is_fatal():
                    return None
        finally:
            self._settling.cancel()
        return gen.clients(self._clients)

    # --- States

    async def _probe_quietly(self) -> _State:
        """In some runs, send only probes at first, because a write can repair a stuck node."""
        may_be_quiet = self.test.script is None and self.driver.recorder.counts and self._silent
        is_sparse = self.test.rate * self.bound_seconds < _REQUESTS_MIN * len(self._silent)
        share = 1.0 if self._is_sparing or is_sparse else QUIET  # an application's probe is a write anyway
        if may_be_quiet and self.test.make_random_generator("quiet").random() < share:
            await self._probe_silent_nodes(self._deadline_ns)
            # Leave a gap after the last response, so that a replay by timestamps gets the same order.
            await asyncio.sleep(0.001)
            self._resumed_ns = self.driver.now()
            if not self._silent:
                self._deadline_ns = max(self._deadline_ns, self._resumed_ns + self._observation_ns)
        return self._run_clients

    async def _run_clients(self) -> _State:
        is_done = False

        def should_stop(event: Op) -> bool:
            nonlocal is_done
            self._record(event)
            if self._has_recovered() and event.time >= min(
                self._find_end_of_observation_ns(), self._deadline_ns
            ):
                is_done = self._evidence.is_complete() and not self._is_client_on_probation()
            else:
                is_done = event.time >= self._deadline_ns
            return is_done

        if self._is_sparing and self.driver.now() < self._promised_ns:
            # After the bound, it takes the full load to show that an operation has stopped working.
            self._clients = await self.driver.run_generator(
                _OneAtATime(gen.to_generator(self._clients), lambda: self._is_sparing),
                deadline=self._promised_ns,
                stop_when=should_stop,
                patient=True,
            )
            self._is_sparing = False
            if (
                is_done
                or self._clients is None
                or self.problems.has_kind("interrupted")
                or self.problems.is_fatal()
            ):
                return self._ask_silent_nodes
            timeout_ns = gen.nanoseconds(self.test.operation_timeout)
            self._deadline_ns = max(self._deadline_ns, self.driver.now() + timeout_ns)
        due_ns = self._healed_ns + gen.nanoseconds(self.bound_seconds + self.test.operation_timeout)
        self._clients = await self.driver.run_generator(
            self._clients,
            deadline=max(self._deadline_ns, due_ns + self._evidence.grace_ns),
            stop_when=should_stop,
        )
        return self._ask_silent_nodes

    async def _ask_silent_nodes(self) -> _State:
        """Probe the silent nodes if one of them was not asked when its time was up."""
        script, now = self.test.script, self.driver.now()
        lasts = [self._last_completions.get(node) for node in self._silent]
        is_unasked = any(last is None or last.time < self._promised_ns for last in lasts)
        if script is None:
            # The workload may have ended, have spent its operations on other nodes, or have only lost races.
            is_unasked |= any(last is not None and self._may_be_declined(last) for last in lasts)
            is_due = now >= self._deadline_ns or bool(self.test.nemesis.kinds)
            if is_unasked and is_due and not self.problems.has_kind("interrupted"):
                timeout_ns = gen.nanoseconds(self.test.operation_timeout)
                await self._probe_silent_nodes(max(self._deadline_ns, now + timeout_ns))
        elif self._silent and now < self._deadline_ns:
            if is_unasked or not script.healed_ns:
                await self._probe_silent_nodes(self._deadline_ns)
            else:
                await self.driver.idle_until(self._deadline_ns)
        return self._await_settling

    async def _await_settling(self) -> _State:
        await self._settling.wait_until(self._deadline_ns)
        if self._deserves_longer():
            return self._wait_longer
        if self._may_client_be_broken():
            return self._restart_client
        running = map(self.cluster.is_process_running, set(self.test.nodes) - self.left_out)
        if self._is_overdue() and self._overtime.request(are_nodes_running=all(running)):
            return self._work_overtime
        return self._watch_errors if self._has_undecided_errors() else self._outlast_load

    async def _wait_longer(self) -> _State:
        """Go on until the longest wait is over, because the bound that has passed was only a default."""
        self._limit_seconds = extend_default_deadline(self.driver, self._limit_seconds)
        self.bound_seconds, self._is_sparing = self._limit_seconds, self._spares
        self._promised_ns = self._healed_ns + gen.nanoseconds(self.bound_seconds)
        timeout_ns = gen.nanoseconds(self.test.operation_timeout)
        self._deadline_ns = max(self._deadline_ns, self._promised_ns + timeout_ns)
        return self._probe_quietly

    async def _restart_client(self) -> _State:
        """Give a new client program a short time, before the system is blamed for the old one's errors."""
        restarts, self._restarts = self._restarts, None
        assert restarts is not None
        if not await restarts.restart(may_lose_state=not self._has_any_recent_success()):
            return self._await_settling
        self._deadline_ns = self.driver.now() + gen.nanoseconds(self.test.operation_timeout)
        self._promised_ns, self._last_completions = self.driver.now(), {}
        return self._run_clients

    async def _work_overtime(self) -> _State:
        self._deadline_ns = self.driver.now() + self._wait_ns
        if self._silent:
            await self._probe_silent_nodes(self._deadline_ns)
        return self._await_settling

    async def _watch_errors(self) -> _State:
        """Run the clients past the deadline, to see whether occasional errors or a new outage last."""
        self._is_sparing = False
        is_series = self._evidence.awaits_relapse()
        seconds = _SERIES_SECONDS if is_series else _WATCH_SECONDS
        end_ns = self.driver.now() + max(gen.nanoseconds(seconds), self._wait_ns)
        began_ns = -1
        # The operations that were in flight at a stop may time out, and so raise the question again.
        while self._clients is not None and began_ns < self.driver.now() < end_ns:
            began_ns = self.driver.now()
            self._clients = await self.driver.run_generator(
                self._clients, deadline=end_ns, stop_when=lambda event: not self._has_undecided_errors()
            )
            if self.problems.is_fatal() or not self._has_undecided_errors():
                break
        return self._await_calm if is_series or self._evidence.awaits_relapse() else self._outlast_load

    async def _await_calm(self) -> _State:
        """Let the current outage of a series end. The checker could not tell it from a lasting one."""
        answers = 0

        def is_calm(event: Op) -> bool:
            nonlocal answers
            answers = answers + 1 if event.type == "ok" or event.code in HEALTHY_CODES else 0
            return answers >= _REQUESTS_MIN

        if not self.problems.has_kind("interrupted"):
            deadline_ns = self.driver.now() + self._wait_ns
            self._clients = await self.driver.run_generator(
                self._clients, deadline=deadline_ns, stop_when=is_calm
            )
        return self._outlast_load

    async def _outlast_load(self) -> _State:
        """On a saturated machine, watch overdue errors until the load no longer explains them."""
        end_ns = self._healed_ns + gen.nanoseconds(compute_conclusive_seconds(self._wait_ns / 1e9))
        if self.crowding is None or self.test.nemesis.safety_only or self.problems.has_kind("interrupted"):
            return self._conclude
        if self.driver.now() < end_ns and self._has_overdue_errors() and self.crowding.was_saturated():
            self._is_sparing = False
            self._clients = await self.driver.run_generator(
                self._clients, deadline=end_ns, stop_when=lambda event: self._evidence.is_complete()
            )
            if not self._evidence.has_shortfall():
                self.problems.add("crowded", CROWDED, code="saturated")
        return self._conclude

    async def _conclude(self) -> None:
        seconds = (max(self.find_served_ns(), self._settling.settled_ns or 0) - self._healed_ns) / 1e9
        if seconds > self._first_bound_seconds and not any(op.type == "ok" for op in self._earlier):
            seconds += (self._healed_ns - self._fault_free_ns) / 1e9  # the outage began before this phase
        is_serving = self._has_recovered() and not self._evidence.has_shortfall()
        if is_serving and self._first_bound_seconds < seconds <= self._limit_seconds:
            note_missed_default(self.test, self.problems, "recover", seconds)
        has_recovered = self._has_recovered()
        may_be_starved = has_recovered or self._can_load_explain_outage()
        if may_be_starved and self._overtime.excuse(self.problems, has_recovered=has_recovered):
            return
        if not self._is_overdue():
            return
        if self._silent:
            self._report_silent_nodes()
            return
        reason = await self._settling.find_reason(since_ns=self._promised_ns, timeout_ns=self._wait_ns)
        if reason is not None:
            self._report(f"{self.test.system.name} did not settle", str(reason), "not-settled", reason.node)

    # --- Conditions

    def has_succeeded(self) -> bool:
        """Return whether the system has recovered, and the workload has its evidence."""
        return self._has_recovered() and self._evidence.is_complete()

    def find_served_ns(self) -> int:
        """Return when the last outage ended, or 0 if there was none."""
        return max(self._served_ns, self._evidence.find_end_of_shortfalls_ns())

    def _has_recovered(self) -> bool:
        return not self._silent and self._settling.settled_ns is not None

    def _deserves_longer(self) -> bool:
        if self.bound_seconds >= self._limit_seconds or self.driver.now() < self._promised_ns:
            return False
        if self.test.nemesis.safety_only or self.problems.has_kind("interrupted"):
            return False
        # A healthy system can also lack evidence, for example because its items are sold out.
        is_failing = bool(self._failing) or self._evidence.has_shortfall() or self._evidence.awaits_relapse()
        is_catching_up = is_failing or not self.test.requires_fresh_reads
        is_late = not self._has_recovered() or (is_catching_up and not self._evidence.is_complete())
        return is_late and not self._list_exited_nodes()

    def _list_exited_nodes(self) -> list[str]:
        awaited = (node for node in self.test.nodes if node not in self.left_out)
        return [node for node in awaited if not is_running_or_restarting(self.cluster, node)]

    def _has_undecided_errors(self) -> bool:
        if (
            not self._has_recovered()
            or self.test.nemesis.safety_only
            or self.problems.has_kind("interrupted")
        ):
            return False
        bound_ns = gen.nanoseconds(self._first_bound_seconds)
        return self._evidence.has_undecided_shortfall(bound_ns, self._promised_ns)

    def _has_overdue_errors(self) -> bool:
        is_late = self._evidence.find_end_of_shortfalls_ns() > self._promised_ns + self._evidence.grace_ns
        return is_late and self._has_recovered() and self._evidence.has_shortfall()

    def _can_load_explain_outage(self) -> bool:
        if self.crowding is None or not self._is_overdue():
            return True
        starvation = Starvation(self.driver.recorder.read_history(), self.crowding.samples)
        return starvation.can_explain(
            self._healed_ns / 1e9, self.driver.now() / 1e9, self._first_bound_seconds
        )

    def _may_client_be_broken(self) -> bool:
        if self._restarts is None or not self.test.options.client or self.problems.has_kind("interrupted"):
            return False
        is_time_up = self.driver.now() >= self._deadline_ns
        has_errors = self._restarts.last_error_ns >= self._promised_ns
        return is_time_up and (bool(self._silent) or (has_errors and not self._evidence.is_complete()))

    def _has_any_recent_success(self) -> bool:
        return self.driver.last_success_ns >= self._promised_ns

    def _is_overdue(self) -> bool:
        is_time_up = self.driver.now() >= self._deadline_ns
        return is_time_up and not self._has_recovered() and not self.problems.has_kind("interrupted")

    def _may_be_declined(self, completion: Op) -> bool:
        is_probe = completion.f == self.test.workload.make_probe_operation().f
        return completion.type == "fail" and completion.code != ErrorCode.NO_CONNECTION and not is_probe

    def _compute_minimum_times(self, fault_free_since_ns: int | None) -> tuple[int, int]:
        """Return when the phase may end at the earliest, and how long clients observe the settled system."""
        workload, script = self.test.workload, self.test.script
        earliest_ns = 0 if script is None else script.rejoined_ns if self.left_out else script.recovered_ns
        if self.problems.has_kind("interrupted") or (self.left_out and workload.needs_all_nodes):
            return earliest_ns, 0
        observation_ns = 0 if self.test.resumption else gen.nanoseconds(self.test.seconds_after_heal)
        if workload.is_passive and fault_free_since_ns is not None:
            # The workload has been observing the recovery since the last fault ended.
            return max(earliest_ns, fault_free_since_ns + observation_ns), 0
        return earliest_ns, observation_ns

    def _find_end_of_observation_ns(self) -> int:
        if self.driver.reaction is not None and self.driver.reaction.has_settled(self._fault_free_ns):
            return 0
        begin_ns = max(self._resumed_ns, self._settling.settled_ns or 0)
        return max(self._earliest_ns, begin_ns + self._observation_ns)

    def _record(self, completion: Op) -> None:
        self._last_completions[completion.node] = completion
        if completion.type == "ok" and completion.node is not None:
            self._silent.discard(completion.node)
        kind = _get_kind(completion)
        if kind in self._working or completion.code in HEALTHY_CODES:
            return
        if completion.type == "ok":
            self._working.add(kind)
            if kind in self._failing:
                self._failing.remove(kind)
                self._served_ns = completion.time
        elif completion.f in self._functions or completion.node in self._silent:
            self._failing.add(kind)

    # --- Actions

    async def _probe_silent_nodes(self, deadline_ns: int) -> None:
        """Repeat the workload's probe on each silent node until it serves."""
        test, system = self.test, self.test.system

        # A system file's probes may be costly, and must not pile up: each node gets one at a time.
        is_costly = isinstance(system, DescribedSystem)
        threads = len(test.options.client_nodes) if is_costly or test.resumption else test.concurrency
        timeout = GrowingTimeout(self.driver.interpreter, _TIMEOUT_FACTOR_MAX * test.operation_timeout)

        def is_silent(thread: Thread) -> bool:
            is_asking = isinstance(thread, int) and thread < threads
            return is_asking and test.get_node_of_thread(int(thread)) in self._silent

        def should_stop(event: Op) -> bool:
            self._record(event)
            if self.bound_seconds > self._first_bound_seconds:
                timeout.record(event)  # the probe may be a read of all data
            if (
                event.error
                and isinstance(system, MayRejectReadinessProbes)
                and system.is_serving_despite(event.error)
            ):
                self._silent.discard(str(event.node))
            return self._has_recovered() and event.time >= self._find_end_of_observation_ns()

        probes = gen.each_thread(gen.until_ok(gen.repeat(test.workload.make_probe_operation())))
        rate = max(test.rate, _PROBE_RATE_MIN) if is_costly else test.rate
        paced = gen.stagger(1 / rate, gen.on_threads(is_silent, probes))
        # A probe that was lost earlier does not show whether its node serves when the time is up.
        with self.driver.interpreter.retry_at(self._fault_free_ns + gen.nanoseconds(self.bound_seconds)):
            await self.driver.run_generator(
                paced, deadline=deadline_ns, stop_when=should_stop, patient=is_costly
            )
        self.driver.interpreter.operation_timeout = test.operation_timeout

    def _report_silent_nodes(self) -> None:
        nodes, success_ns = sorted(self._silent), self.driver.last_success_ns
        what, code = f"no operation succeeded on {', '.join(nodes)}", "not-serving"
        if success_ns < self._healed_ns:
            what, code = (
                f"all nodes stopped serving at {success_ns / 1e9:.0f} s: {what}",
                "cluster-not-serving",
            )
        last = self._last_completions.get(nodes[0])
        earlier = {_get_kind(op): op for op in self._earlier if op.node in nodes}
        if last and any(op.type == "ok" and kind not in self._failing for kind, op in earlier.items()):
            what = f"no {last.f} succeeded on {', '.join(nodes)}"  # another kind may still work
        why = [] if last is None else [f"the last {last.f} on {last.node}: {last.error}"]
        reason = self._settling.get_last_reason()
        if isinstance(self.test.system, DescribedSystem) and reason is not None and reason.node in nodes:
            why.append(str(reason))  # such as the file's own `after_start`
        self._report(what, "; ".join(why), code, nodes[0])

    def _report(self, what: str, why: str, code: str, node: str | None) -> None:
        without = f", without {', '.join(sorted(self.left_out))}" if self.left_out else ""
        has_served = any(op.type == "ok" and op.node in self._silent for op in self._earlier)
        may_have_served = has_served or len(self._earlier) == self.driver.latest.maxlen
        # Only this phase asks whether the system has settled, but clients have asked all the time.
        since_ns = self._fault_free_ns if self._silent and not may_have_served else self._healed_ns
        since = f"from {since_ns / 1e9:.1f} s on" if may_have_served else "after the last heal"
        seconds = (self.driver.now() - since_ns) / 1e9
        exited = ", ".join(self._list_exited_nodes()) if self.bound_seconds < self._limit_seconds else ""
        parts = (
            f"{what} in the {seconds:.1f} s {since}{without}",
            describe_recovery_duty(
                self.test.system, self.test.options, self.test.promise, self.bound_seconds
            ),
            exited and f"the wait ended early, because {exited} had exited for good",
            why,
        )
        status = OVERLOADED if self._load is not None and self._load.was_saturated() else None
        self.problems.add("recovery", "; ".join(filter(None, parts)), code=code, node=node, status=status)
