"""Performs the run of a scripted test on a thread, and hands the test's operations to it."""

from __future__ import annotations

import asyncio
import atexit
import itertools
import math
import sys
import threading
import time
from collections.abc import Awaitable, Callable, Iterable, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, wait
from contextlib import ExitStack, nullcontext, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, TextIO, TypeVar, cast

import msgspec
import pytest

from splitbrain import _pytest_setup
from splitbrain.harness import assembly, registry
from splitbrain.harness.errors import Indeterminate, Refused
from splitbrain.harness.execution import Destination, run_in_store
from splitbrain.harness.faults.operations import SCRIPT, SCRIPT_END
from splitbrain.harness.faults.plan import NemesisError
from splitbrain.harness.faults.plan_text import parse_plan
from splitbrain.harness.faults.timeline import Fault, list_injected_faults
from splitbrain.harness.history import History
from splitbrain.harness.options import WrongOption
from splitbrain.harness.reading import index
from splitbrain.harness.runner import Run, run_and_check
from splitbrain.harness.scripted import recovery, unserved
from splitbrain.harness.scripted.checking import CheckFailed, RequestChecks
from splitbrain.harness.scripted.deadlines import Deadline, compute_recovery_seconds
from splitbrain.harness.scripted.examination import ScriptSupervisor, await_inspection, will_open_debugger
from splitbrain.harness.scripted.fault_text import (
    find_named_kinds,
    list_declared_faults,
    needs_spares,
    prepare_faults,
)
from splitbrain.harness.scripted.nemesis import PendingOperation, ScriptedFaults
from splitbrain.harness.scripted.turns import SANDBOX_LOCK, Turns
from splitbrain.harness.store import KEPT, Results, TestRecord, read_test_record, write_test_record
from splitbrain.harness.support.secrecy.context import list_request_secrets
from splitbrain.harness.support.secrecy.process import get_run_secrets
from splitbrain.harness.test import Environment, Test
from splitbrain.harness.verdict import Verdict
from splitbrain.harness.workers.interrupts import stop_on_sigterm
from splitbrain.harness.worlds import InjectionError, SetupError, World
from splitbrain.harness.worlds.netns.cluster import Netns
from splitbrain.harness.worlds.sim import Sim

_Result = TypeVar("_Result")

_FIRST_PROCESS_BESIDE_LOAD = 1_000_000
_RETRY_PAUSE_SECONDS = 0.5
_RECOVERY_PAUSE_SECONDS = 0.1
_SECOND_THREAD = (
    "a second thread has called a simulated cluster, whose runs would then not repeat; "
    "use one thread, or real processes"
)
_running: list[Session] = []


class RunEnded(InjectionError):
    """The run ended before the test did, for example because the system did not start."""


class _Terminal:
    """The output of a run. It outlasts a test's own capture, and no line of progress can end the run."""

    def __init__(self) -> None:
        test = _pytest_setup.running_test
        self._stream = sys.stdout if test is None else test.output

    def write(self, text: str) -> None:
        with suppress(ValueError, OSError):
            self._stream.write(text)

    def flush(self) -> None:
        with suppress(ValueError, OSError):
            self._stream.flush()

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)


def list_running_sessions() -> list[Session]:
    """Return the sessions of this process that have started and not finished."""
    return _running.copy()


class Session:
    """One run. Its methods are for the test's threads, and block."""

    def __init__(
        self, record: TestRecord, world: World, root: Path, declared: Any, files: Iterable[Path]
    ) -> None:
        """Prepare the run of `record`, whose nemesis must be "none". Raises UnknownName or WrongOption.

        The world is set up for the `declared` faults, or if that is None, for those that the `files` name.
        """
        test = assembly.build_test(record)
        try:
            texts = find_named_kinds(files) if declared is None else list_declared_faults(declared)
            if needs_spares(texts, test, record.world):
                test = assembly.build_test(record, has_spares=True)
            record, prepared = prepare_faults(texts, test, record, world, is_declared=declared is not None)
        except (NemesisError, SetupError) as error:
            raise WrongOption(f"faults: {error}") from None
        self.prepared_kinds = {fault.kind for text in texts for fault in parse_plan(text).faults}
        self.faults = ScriptedFaults(test)
        self.test = replace(test, nemesis=self.faults.build_package(prepared))
        self.checks = RequestChecks(self.test, self.faults)
        self.record = msgspec.structs.replace(record, nemesis=SCRIPT)
        self.world = world
        if isinstance(world, Netns):
            world.has_unique_addresses = True  # the test's own clients may follow those of two clusters
        self.cleanups: list[Callable[[], Awaitable[None]]] = []
        """What to do on the run's thread when the test ends."""
        self.open_calls: set[Callable[[], None]] = set()
        """For each recorded call that is under way, what ends it as unknown."""
        self.failed_calls: dict[tuple[str, object], Callable[[str], None]] = {}
        """By function and key, what sends the last failed call of the system's client again, to a node."""
        self.postponed: list[Callable[[], None]] = []
        """The ends of the faults whose blocks an exception has left. They wait for the main thread's next
        call, so that the user can examine the faults if that exception fails the test."""
        self.is_examined = False
        self.review: Callable[[History, Results], bool] = lambda history, results: True
        """The run's `Destination.review`."""
        self.close: Callable[[BaseException | None], None] = lambda error: None
        """What `ScriptedCluster.close` does, given the exception that ended the test."""
        self.has_given_timeout = False
        """Whether the user has chosen the timeout, which then applies to every request."""
        self.is_stored = True
        self.is_example = False
        """Whether Hypothesis has generated the test."""
        self.is_final = True
        """False for an example that Hypothesis may discard, or will repeat if it fails."""
        self.processes = itertools.count(_FIRST_PROCESS_BESIDE_LOAD if self.test.has_load else 0)
        """The numbers that the test's connections have as processes of a history."""
        self.errors: list[Exception] = []
        """The failed checks and early ends that this run has raised. A test may have several clusters."""
        self.failure: dict[str, Any] = {}
        """The outcome of the first test that has failed on this cluster, if a fixture shares it."""
        self.has_given_address = False
        """Whether the test can reach a node with its own client."""
        self.was_used = False
        self.tests: set[str] = set()
        """The IDs of pytest's tests that have used the cluster, up to their latest report."""
        self.has_finished = False
        self._was_misused = False
        self._has_checked_promise = False
        self._signals = ExitStack()
        self._directory: Path | None = None
        self._turns = Turns(world) if isinstance(world, Sim) else None
        self._lock = nullcontext() if self._turns is None else SANDBOX_LOCK
        self._outcome: Future[tuple[Path, Results]] = Future()
        self.terminal = cast("TextIO", _Terminal())
        self._thread = threading.Thread(
            target=self._run, args=(world, root, self.terminal), name="splitbrain", daemon=True
        )

    @property
    def present_test(self) -> Test:
        """The test, whose nodes are the present members."""
        environment = self.faults.environment
        if not environment.done():
            return self.test
        return self.test.with_options(environment.result().roster.select_members(self.test.options))

    def _run(self, world: World, root: Path, terminal: TextIO) -> None:
        try:
            run = Run(self.record, self.test, world)
            if not self.is_stored:
                self._outcome.set_result((root, run_and_check(run, None).results))
                return
            directory, results = run_in_store(
                run,
                Destination(root, began=self._note_directory, review=self._review),
                ScriptSupervisor(terminal, self.record.stop_on_violation),
            )
            index.update_or_print_error(directory.parents[1], terminal)
            self._outcome.set_result((directory, results))
        except BaseException as error:
            self._outcome.set_exception(error)

    def _review(self, history: History, results: Results) -> bool:
        """Let the report quote the system's promise, if that has decided a run without a load."""
        if self._directory and self.checks.decisive_promise and not self.test.has_load:
            record, promise = read_test_record(self._directory), str(self.checks.decisive_promise)
            write_test_record(self._directory, msgspec.structs.replace(record, promise=promise))
        return self.review(history, results)

    def _note_directory(self, directory: Path) -> None:
        self._directory = directory

    def note_secrets(self, text: str) -> None:
        """Hide the marked values of a request in the run's outputs. The system may repeat them unmarked."""
        if self._directory and (secrets := get_run_secrets(self._directory)):
            secrets.add(list_request_secrets(text))

    def start(self) -> None:
        """Start the cluster, and wait until it serves. Raises RunEnded, or the exceptions of
        `run_in_store`."""
        if (turns := self._turns) is not None:
            self.faults.environment.add_done_callback(lambda _: turns.begin())
        with self._lock, ExitStack() as signals:
            signals.enter_context(stop_on_sigterm())
            self._thread.start()
            _running.append(self)
            try:
                self._await(self.faults.environment)
                self.query(lambda _: asyncio.sleep(0))  # a simulation stands still afterwards
            except BaseException as error:  # after Ctrl-C or pytest's timeout, the run must end by itself
                self._submit_end({"unfinished": f"{type(error).__name__} during the set-up"})
                if turns is not None:  # until it ends, its sandbox has this process's environment and streams
                    self._thread.join()
                _running.remove(self)
                atexit.register(self._thread.join)
                raise
            self._signals = signals.pop_all()

    def perform(self, pending: PendingOperation, until: Future[Any] | None = None) -> Any:
        """Perform an operation, and return the value that the history has for it. Raises InjectionError.

        With `until`, wait only for that future.
        """
        __tracebackhide__ = True
        return self.wait_for(until or pending.done, partial(self.faults.submit, pending))

    def wait_for(self, future: Future[_Result], begin: Callable[[], None] = lambda: None) -> _Result:
        """Call `begin`, and let the cluster run until the future is done."""
        __tracebackhide__ = True
        self.catch_up()

        async def wait_in_turn(environment: Environment) -> _Result:
            begin()
            return await asyncio.wrap_future(future)

        if self._turns is not None:
            return self.query(wait_in_turn)
        begin()
        return self._await(future)

    def query(self, work: Callable[[Environment], Awaitable[_Result]]) -> _Result:
        """Run `work` on the run's thread, without recording it."""
        __tracebackhide__ = True
        self.catch_up()

        async def run_work() -> _Result:
            return await work(self.faults.environment.result().follow_members())

        if self._turns is not None:
            if threading.current_thread() is not self._turns.thread:
                self._was_misused = True
                raise RuntimeError(_SECOND_THREAD)
            with self._lock:
                result: _Result = self._await(self._turns.submit(run_work))
            return result
        assert self.faults.loop is not None
        running = run_work()
        try:
            future = asyncio.run_coroutine_threadsafe(running, self.faults.loop)
        except RuntimeError:  # the loop is closed, so `_await` explains how the run has ended
            running.close()
            future = Future()
        return self._await(future)

    def read_clock(self) -> float:
        """Return the seconds on a clock that the cluster follows."""
        return self.faults.loop.time() if self._turns and self.faults.loop else time.monotonic()

    def start_deadline(self, compute_seconds: Callable[[Test, Sequence[Fault]], float]) -> Deadline:
        """Return the deadline of a wait that begins now, and for which the test has given no time."""
        faults = list_injected_faults(unserved.build_fault_history(self.faults.events))
        is_guessed = registry.has_guessed_deadline(self.record.system) and not self.test.is_simulated
        return Deadline(self.read_clock, compute_seconds(self.present_test, faults), is_guessed=is_guessed)

    def sleep(self, seconds: float) -> None:
        """Let the cluster run for some time."""
        __tracebackhide__ = True
        self.catch_up()
        if self._turns is None:
            time.sleep(seconds)
            return
        steps = math.ceil(seconds)  # Ctrl-C has to wait for the end of a step
        for _ in range(steps):
            self.query(lambda _: asyncio.sleep(seconds / steps))

    def will_examine(self, error: BaseException | None) -> bool:
        """Return whether the cluster would stay up for the user if this error ended the test."""
        is_wanted = self.is_final and (self.record.stop_on_violation or will_open_debugger())
        return is_wanted and isinstance(error, Exception | pytest.fail.Exception)

    def catch_up(self) -> None:
        """End the postponed faults, because the test has gone on."""
        __tracebackhide__ = True
        if self.postponed and not self.is_examined and threading.current_thread() is threading.main_thread():
            due, self.postponed = self.postponed, []
            for undo in due:
                undo()

    def examine(self, error: BaseException | None) -> BaseException | None:
        """Let the user look at the cluster, if the test has failed and an option asks for that.

        Return the failure if pytest's debugger will open on it. The run must then not end before teardown.
        """
        __tracebackhide__ = True
        if self._outcome.done() or not self.will_examine(error or AssertionError()):
            return None
        may_debug, self.is_examined = will_open_debugger(), True
        if error is None and not self.failure and (verdict := self._check_promise()) is not None:
            error = CheckFailed(verdict)
            if may_debug:
                self.errors.append(error)
        if may_debug and error is not None:
            return error
        exits = self.faults.environment.result().cluster.exits
        crashes = (f"{one.node} has exited" for one in exits if not one.expected)
        why = str(error or self.failure.get("failure") or next(crashes, "")).partition("\n")[0]
        if (why or error) and self._turns is None:
            with suppress(KeyboardInterrupt, RunEnded):
                self.query(lambda environment: await_inspection(why, environment.cluster))
        return None

    def finish(self, outcome: dict[str, Any]) -> tuple[Path, Results]:
        """End the run, and return its directory and results. `outcome` is the value of `script-end`."""
        self.has_finished = True
        with suppress(ValueError):
            _running.remove(self)
        outcome = outcome | self.failure
        if self._was_misused and not outcome.get("failure"):  # that thread's exception may have gone unseen
            outcome = {"unfinished": _SECOND_THREAD}
        with self._signals, self._lock:
            try:
                if not outcome.get("failure"):  # a failed assertion gives the failure its name
                    self._check_promise(is_complete=outcome.keys().isdisjoint(("unfinished", "during")))
            finally:
                check = self.checks.latest
                self._submit_end(outcome if check is None else {**outcome, "check": check.encode()})
            return self._outcome.result()

    def _check_promise(self, *, is_complete: bool = True) -> Verdict | None:
        if self._has_checked_promise:
            return None
        self._has_checked_promise = True
        if is_complete and not self.errors:
            with suppress(RunEnded):
                deadline = self.start_deadline(compute_recovery_seconds)
                self._await_recovery(deadline)
                self._repeat_unserved_calls(deadline)
        return self.checks.check_promises()

    def _await_recovery(self, deadline: Deadline) -> None:
        """Give the system its time to recover, if the test has ended without waiting for that."""
        test = self.present_test
        if not recovery.is_recovery_due(test, self.faults.events, self.checks.recovered_at):
            return
        while True:
            try:
                self.query(partial(recovery.require_recovery, test))
                return
            except (AssertionError, Refused, Indeterminate, SetupError) as error:
                if recovery.has_crashed(self.faults.environment.result().cluster):  # the run reports that
                    return
                if deadline.has_passed():
                    timeout = deadline.build_timeout(str(error))
                    self.checks.missed_recovery = recovery.describe_missed_recovery(str(timeout))
                    return
            self.sleep(_RECOVERY_PAUSE_SECONDS)

    def _repeat_unserved_calls(self, deadline: Deadline) -> None:
        """Give the system its time to recover, if the test's last reads or updates have failed."""
        if not self.failed_calls:
            return
        members = self.present_test.options
        for node in itertools.cycle(members.client_nodes):  # a replica may refuse all writes
            calls = [(op.f, op.key) for op in self.checks.list_unserved_calls()]
            repeats = [self.failed_calls[one] for one in calls if one in self.failed_calls]
            if not repeats or deadline.has_passed():
                return
            self.sleep(_RETRY_PAUSE_SECONDS)
            for repeat in repeats:
                repeat(node)

    def has_unreported_failure(self, results: Results) -> bool:
        """Return whether the run has not passed, for another reason than one that a test has seen.

        The test is in the calling thread. It may never have got another thread's exception.
        """
        check, thread = self.checks.latest, threading.current_thread()
        seen = [one.verdict for one in self.errors if isinstance(one, CheckFailed) and one.thread is thread]
        was_seen = self.failure or (check is not None and any(one is check.verdict for one in seen))
        if results.outcome in KEPT or not was_seen or self._was_misused:
            return results.outcome not in KEPT
        failed = [one for one in results.verdicts if one.valid not in KEPT]
        return len(failed) > 1 or any(one.excuse is None for one in results.problems)

    def _submit_end(self, outcome: dict[str, Any]) -> None:
        async def end_script(environment: Environment) -> Any:
            await asyncio.gather(*(cleanup() for cleanup in self.cleanups), return_exceptions=True)
            return outcome | {"leaders": self.faults.leaders} if self.faults.leaders else outcome

        for abandon in self.open_calls.copy():  # the end waits for every operation
            abandon()
        self.faults.submit(PendingOperation(SCRIPT_END, work=end_script))
        if self._turns is not None:
            self._turns.end()

    def _await(self, future: Future[_Result]) -> _Result:
        __tracebackhide__ = True
        self.was_used = True
        waited: Sequence[Future[Any]] = (future, self._outcome)
        wait(waited, return_when=FIRST_COMPLETED)
        if not future.done() or future.cancelled():
            self.errors.append(error := self._describe_early_end())
            raise error
        return future.result()

    def _describe_early_end(self) -> RunEnded:
        if self.has_finished:
            return RunEnded(
                "the cluster is shut down when its `with` block ends, or for the fixture when the test's "
                "function returns, before fixtures' teardown"
            )
        results = self._outcome.result()[1]
        return RunEnded(f"{results.outcome}: {results.summary}")
