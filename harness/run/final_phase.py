"""The final phase: the workload's last operations on every node, and what their outcomes mean."""

from __future__ import annotations

from collections.abc import Callable, Sequence, Set
from typing import Protocol, runtime_checkable

from splitbrain.harness import generator as gen
from splitbrain.harness.generator import Generator, Operation, Source
from splitbrain.harness.history import History, Op
from splitbrain.harness.reading.judge.doubts import CLOCK_SKEW
from splitbrain.harness.run.convergence import ConvergenceWatch, Converging
from splitbrain.harness.run.driver import PhaseDriver
from splitbrain.harness.run.evidence import extend_default_deadline, measure_skew_seconds
from splitbrain.harness.run.lateness import note_missed_default
from splitbrain.harness.run.old_data import accepts_some_writes, revisit_old_data
from splitbrain.harness.run.slow_reads import GrowingTimeout
from splitbrain.harness.run.watch import Recover, WaitsForQuiet, watch_service
from splitbrain.harness.systems import MayRejectReadinessProbes, declared
from splitbrain.harness.systems.described.system import DescribedSystem
from splitbrain.harness.systems.readiness import is_running_or_restarting
from splitbrain.harness.test import Test
from splitbrain.harness.worlds import Cluster

FINAL_TIMEOUT = 30.0
"""Seconds that the final operations may take together."""
_SKEW_SECONDS_MAX = 600.0
_RATE_MIN = 5.0
"""A measured rate may be so low that the final reads would not end in time."""
_PROMPT_SHARE = 0.1
"""The part of a watch's length within which the reads before it settle if no work lags."""
_TIMEOUT_FACTOR_MAX = 8
"""How many operation timeouts a final read of a system file may get in the end."""


@runtime_checkable
class HasLongFinalPhase(Protocol):
    """A workload whose final operations wait for the system, in addition to `FINAL_TIMEOUT`."""

    def get_final_seconds(self, test: Test) -> float: ...


@runtime_checkable
class AwaitsLateWork(Protocol):
    """A workload that may wait longer after its final operations, to tell late work from lost work."""

    def build_overtime(self, test: Test, read_history: Callable[[], History]) -> Source: ...


@runtime_checkable
class AwaitsSkewedWork(Protocol):
    """A workload whose deadline for late work is extended by the skew of the nodes' clocks."""

    def build_wait_for_skew(self, test: Test, history: History, seconds: float) -> Source: ...


async def run_final_phase(
    test: Test,
    cluster: Cluster,
    driver: PhaseDriver,
    *,
    has_recovered: bool = False,
    recover: Recover | None = None,
) -> None:
    """Perform the workload's final operations, such as final reads, on every running node.

    With `recover`, the service is watched while they wait (`harness.run.watch`).
    """
    driver.begin_phase("final")
    began_ns = driver.now()
    may_revisit = test.resumption is None and not driver.has_failed
    if may_revisit and (has_recovered or accepts_some_writes(test, driver)):
        await revisit_old_data(test, driver)
    running = {node for node in test.options.client_nodes if cluster.is_process_running(node)}
    if test.choose_extra_reads:
        await read_on_each_node(test, driver, test.choose_extra_reads(driver.recorder.read_history().ops))
    workload = test.workload
    if recover and isinstance(workload, WaitsForQuiet) and workload.get_watch_seconds(test):
        await _read_around_watch(test, workload, cluster, driver, recover)
    else:
        await _run_final_operations(test, driver, build_final_operations(test, running))
    if (others := list_nodes_without_clients(test)) and not driver.problems.is_fatal():
        driver.interpreter.add_threads(others)
        await _run_final_operations(test, driver, build_final_operations_for_clientless_nodes(test, running))
    is_over = driver.problems.is_fatal() or driver.problems.has_kind("recovery", "no-success", "interrupted")
    if isinstance(test.workload, AwaitsLateWork) and not is_over:
        await _await_late_work(test, test.workload, driver, began_ns)
    is_eventual = test.promise is not None and test.promise.is_eventual
    if is_eventual and isinstance(test.workload, Converging) and not driver.problems.is_fatal():
        watch = test.workload.watch_convergence(test, driver.recorder.read_history())
        await _read_until_converged(test, cluster, driver, watch, running)


async def _read_around_watch(
    test: Test, workload: WaitsForQuiet, cluster: Cluster, driver: PhaseDriver, recover: Recover
) -> None:
    """Make the final reads before and after a watch. Reads that do not settle take their whole time.

    So do the reads after the watch if work has lagged before it. A worker may repeat a job only once it is
    idle, which the watch prevents.
    """
    read_history = driver.recorder.read_history

    async def read(*, may_settle: bool) -> bool:
        def has_settled(completion: Op) -> bool:
            return may_settle and workload.has_settled(test, completion, read_history)

        running = {node for node in test.options.client_nodes if cluster.is_process_running(node)}
        is_settled = await _run_final_operations(
            test, driver, build_final_operations(test, running), has_settled
        )
        return is_settled and not driver.problems.must_stop()

    began_ns = driver.now()
    if not await read(may_settle=True):
        return
    is_prompt = driver.now() - began_ns < gen.nanoseconds(_PROMPT_SHARE * workload.get_watch_seconds(test))
    is_serving = await watch_service(test, workload, driver, recover)
    if driver.problems.is_fatal():
        return
    driver.begin_phase("final")  # a replay repeats the operations up to here
    if await read(may_settle=is_serving and is_prompt):
        await _run_final_operations(
            test, driver, gen.clients(workload.build_deciding_reads(test, read_history()))
        )


async def _await_late_work(test: Test, workload: AwaitsLateWork, driver: PhaseDriver, began_ns: int) -> None:
    """Extend any deadline by the skew of the clocks, and then a default one by the workload's overtime."""
    history, problems = driver.recorder.read_history(), driver.problems
    skew = measure_skew_seconds(test, history, began_ns)

    def build_wait_for_skew() -> Source:
        if not isinstance(workload, AwaitsSkewedWork):
            return None
        return workload.build_wait_for_skew(test, driver.recorder.read_history(), skew)

    if 0 < skew <= _SKEW_SECONDS_MAX:
        await _run_final_operations(test, driver, gen.clients(build_wait_for_skew()), extra_seconds=skew)
        if problems.is_fatal() or problems.has_kind("no-success", "interrupted"):
            return
        history = driver.recorder.read_history()
    if (overtime := workload.build_overtime(test, lambda: history)) is not None:
        backoff = extend_default_deadline(driver, 0.0)
        await _run_final_operations(test, driver, gen.clients(overtime), extra_seconds=backoff)
    if skew > _SKEW_SECONDS_MAX and build_wait_for_skew() is not None:
        message = (
            f"Work is unfinished, but a clock fault can delay it by {skew:.0f} s, and a run waits at most "
            f"{_SKEW_SECONDS_MAX:g} s for that. Repeat the run without the clock fault."
        )
        problems.add("doubt", message, code=CLOCK_SKEW)


async def read_on_each_node(test: Test, driver: PhaseDriver, reads: Sequence[Operation]) -> None:
    """Repeat each read on each node until it succeeds."""
    if reads:
        each = gen.each_thread(gen.concat(*(gen.until_ok(gen.repeat(read)) for read in reads)))
        one_for_each_node = gen.on_threads(range(len(test.options.client_nodes)).__contains__, each)
        await _run_final_operations(test, driver, _limit_rate(test, one_for_each_node))


async def _read_until_converged(
    test: Test, cluster: Cluster, driver: PhaseDriver, watch: ConvergenceWatch, running: Set[str]
) -> None:
    """Read the pending keys on every node, in rounds, until none is left or a round has begun too late."""
    threads = {thread for thread, node in enumerate(test.options.client_nodes) if node in running}
    bound = test.system.get_max_recovery_seconds(test.options)
    has_staleness = test.promise is not None and test.promise.staleness is not None
    extra = 0.0 if has_staleness else declared.find_longest_recovery(test.system, test.options)[0] - bound
    default_ns, has_missed_default = watch.due_ns - gen.nanoseconds(extra), False
    pending = watch.list_pending_reads()
    while pending and threads:
        is_whole = all(is_running_or_restarting(cluster, node) for node in test.options.client_nodes)
        began_ns = driver.now()
        is_last = began_ns >= (watch.due_ns if is_whole else default_ns)
        reads = gen.each_thread(gen.concat(*(gen.until_ok(gen.repeat(read)) for read in pending)))
        source = _limit_rate(test, gen.on_threads(threads.__contains__, reads))
        await _run_final_operations(test, driver, source, watch.record)
        has_failed = driver.problems.has_kind("recovery", "no-success", "interrupted")
        pending = watch.list_pending_reads()
        if has_missed_default and not pending:
            seconds = bound + (began_ns - default_ns) / 1e9
            note_missed_default(test, driver.problems, "converge", seconds)
        if is_last or has_failed or driver.problems.is_fatal():
            return
        if pending:
            has_missed_default = began_ns >= default_ns
            await driver.idle_until(driver.now() + gen.nanoseconds(watch.pause_seconds))


async def _run_final_operations(
    test: Test,
    driver: PhaseDriver,
    source: Source,
    on_completion: Callable[[Op], bool | None] = lambda event: None,
    *,
    extra_seconds: float = 0.0,
) -> bool:
    """Perform the operations, until `on_completion` returns True. Return whether it has."""
    is_done = False
    unserved = driver.problems.has_kind("recovery") or driver.has_failed
    # A node that has not recovered in time is asked once more, and not for long.
    seconds = min(FINAL_TIMEOUT, 2 * test.operation_timeout) if unserved else FINAL_TIMEOUT
    if isinstance(test.workload, HasLongFinalPhase) and not unserved:
        seconds += test.workload.get_final_seconds(test) + extra_seconds
    deadline = driver.now() + gen.nanoseconds(seconds)
    outcomes = LastCompletionTracker()
    may_grow = isinstance(test.system, DescribedSystem) and not unserved
    timeout = GrowingTimeout(driver.interpreter, _TIMEOUT_FACTOR_MAX * test.operation_timeout)

    def record(event: Op) -> bool:
        nonlocal deadline, seconds, is_done
        if may_grow and driver.now() < deadline and (added_ns := timeout.record(event)):
            driver.interpreter.extend_deadline(added_ns)
            deadline, seconds = deadline + added_ns, seconds + added_ns / 1e9
        outcomes.record_completion(event)
        is_done = is_done or bool(on_completion(event))
        return is_done

    # A read of all data may take seconds. If it were restarted each second, it might never finish.
    await driver.run_generator(source, deadline=deadline, stop_when=record, patient=True)
    failures = outcomes.describe_failures(seconds)
    if failures is not None and not unserved and driver.now() >= deadline:
        # Checkers see only the nodes that answered, and would call the whole cluster valid.
        driver.problems.add("no-success", failures, code="final-operations-failed")
    return is_done


def list_nodes_without_clients(test: Test) -> tuple[str, ...]:
    """Return the nodes that no thread talks to, because there are fewer clients than nodes."""
    return test.options.client_nodes[test.concurrency :]


def build_final_operations(test: Test, running: Set[str]) -> Generator:
    """Return a generator of the workload's final operations, for the clients of the `running` nodes only."""
    source = test.workload.final_generator(test)
    if len(running) < len(test.options.client_nodes):
        source = gen.on_threads(
            lambda thread: isinstance(thread, int) and test.get_node_of_thread(thread) in running, source
        )
    return _limit_rate(test, source)


def build_final_operations_for_clientless_nodes(test: Test, running: Set[str]) -> Generator:
    """Return the final operations for the running nodes that had no client during the main phase.

    These nodes are not yet known to have recovered, so each is first probed until it responds.
    """
    threads = {
        test.options.client_nodes.index(node) for node in list_nodes_without_clients(test) if node in running
    }
    probe = test.workload.make_probe_operation()
    # A node that may refuse every probe is asked once.
    probes = gen.each_thread(
        probe if isinstance(test.system, MayRejectReadinessProbes) else gen.until_ok(gen.repeat(probe))
    )
    return _limit_rate(
        test, gen.on_threads(threads.__contains__, gen.then(probes, test.workload.final_generator(test)))
    )


def _limit_rate(test: Test, source: Source) -> Generator:
    """Limit the rate of the operations, so that retries do not flood a node that is down."""
    return gen.clients(
        gen.with_own_random_stream("final", gen.stagger(1 / max(test.rate, _RATE_MIN), source))
    )


class LastCompletionTracker:
    """A record of the most recently completed operation on each node."""

    def __init__(self) -> None:
        self._latest: dict[str, Op] = {}

    def record_completion(self, event: Op) -> bool:
        """Store a completion event as the latest one on its node.

        Always returns False, so that the method can serve as the interpreter's `stop_when` without stopping
        the run.
        """
        self._latest[str(event.node)] = event
        return False

    def describe_failures(self, seconds: float) -> str | None:
        """Return a message that lists the nodes whose last operation did not succeed, or None if there are
        none.

        `seconds` is how long the operations were retried, which the message mentions.
        """
        failing = sorted(node for node, event in self._latest.items() if event.type != "ok")
        if not failing:
            return None
        last = self._latest[failing[0]]
        return (
            f"the final operations still failed on {', '.join(failing)} after {seconds:g} s; "
            f"the last {last.f}: {last.error}"
        )
