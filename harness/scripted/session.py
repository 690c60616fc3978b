"""Performs the run of a scripted test on a thread, and hands the test's operations to it."""

from __future__ import annotations

import asyncio
import atexit
import itertools
import math
import threading
import time
from collections.abc import Awaitable, Callable, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, wait
from contextlib import ExitStack, nullcontext
from dataclasses import replace
from pathlib import Path
from typing import Any, TextIO, TypeVar

import msgspec

from splitbrain.checkers.script import RequestCheck
from splitbrain.harness import assembly
from splitbrain.harness.campaigns import index
from splitbrain.harness.execution import Destination, TestSupervisor, run_in_store
from splitbrain.harness.faults.operations import SCRIPT, SCRIPT_END
from splitbrain.harness.history import History
from splitbrain.harness.runner import Run, run_and_check
from splitbrain.harness.scripted.nemesis import PendingOperation, ScriptedFaults
from splitbrain.harness.scripted.turns import SANDBOX_LOCK, Turns
from splitbrain.harness.secrecy.context import list_request_secrets
from splitbrain.harness.secrecy.process import get_run_secrets
from splitbrain.harness.store import KEPT, Results, TestRecord
from splitbrain.harness.test import Environment
from splitbrain.harness.workers.interrupts import stop_on_sigterm
from splitbrain.harness.worlds import InjectionError, World
from splitbrain.harness.worlds.netns.cluster import Netns
from splitbrain.harness.worlds.sim import Sim

_Result = TypeVar("_Result")

_FIRST_PROCESS_BESIDE_LOAD = 1_000_000
_SECOND_THREAD = (
    "a second thread has called a simulated cluster, whose runs would then not repeat; "
    "use one thread, or real processes"
)


class RunEnded(InjectionError):
    """The run ended before the test did, for example because the system did not start."""


class Session:
    """One run. Its methods are for the test's threads, and block."""

    def __init__(self, record: TestRecord, world: World, root: Path, terminal: TextIO) -> None:
        """Prepare the run of `record`, whose nemesis must be "none". Raises `registry.UnknownName`."""
        self.faults = ScriptedFaults(len(record.nodes), world.capabilities)
        self.test = replace(assembly.build_test(record), nemesis=self.faults.build_package())
        self.record = msgspec.structs.replace(record, nemesis=SCRIPT)
        self.world = world
        if isinstance(world, Netns):
            world.has_unique_addresses = True  # the test's own clients may follow those of two clusters
        self.cleanups: list[Callable[[], Awaitable[None]]] = []
        """What to do on the run's thread when the test ends."""
        self.review: Callable[[History, Results], bool] = lambda history, results: True
        """The run's `Destination.review`."""
        self.close: Callable[[BaseException | None], None] = lambda error: None
        """What `ScriptedCluster.close` does, given the exception that ended the test."""
        self.is_stored = True
        self.is_final = True
        """False for an example that Hypothesis may discard, or will repeat if it fails."""
        self.processes = itertools.count(_FIRST_PROCESS_BESIDE_LOAD if self.test.has_load else 0)
        """The numbers that the test's connections have as processes of a history."""
        self.check: RequestCheck | None = None
        """The latest check of the test's requests that found a violation, or else the latest of all."""
        self.errors: list[Exception] = []
        """The failed checks and early ends that this run has raised. A test may have several clusters."""
        self.failure: dict[str, Any] = {}
        """The outcome of the first test that has failed on this cluster, if a fixture shares it."""
        self.has_given_address = False
        """Whether the test can reach a node with its own client, whose writes may be unrecorded."""
        self.was_used = False
        self.has_finished = False
        self._was_misused = False
        self._signals = ExitStack()
        self._directory: Path | None = None
        self._turns = Turns(world) if isinstance(world, Sim) else None
        self._lock = nullcontext() if self._turns is None else SANDBOX_LOCK
        self._outcome: Future[tuple[Path, Results]] = Future()
        self._thread = threading.Thread(
            target=self._run, args=(world, root, terminal), name="splitbrain", daemon=True
        )

    def _run(self, world: World, root: Path, terminal: TextIO) -> None:
        try:
            run = Run(self.record, self.test, world)
            if not self.is_stored:
                self._outcome.set_result((root, run_and_check(run, None).results))
                return
            directory, results = run_in_store(
                run,
                Destination(root, began=self._note_directory, review=self.review),
                TestSupervisor(terminal),
            )
            index.update_or_print_error(directory.parents[1], terminal)
            self._outcome.set_result((directory, results))
        except BaseException as error:
            self._outcome.set_exception(error)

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
            atexit.register(self._finish_at_exit)
            try:
                self._await(self.faults.environment)
                self.query(lambda _: asyncio.sleep(0))  # a simulation stands still afterwards
            except BaseException as error:  # after Ctrl-C or pytest's timeout, the run must end by itself
                self._submit_end({"unfinished": f"{type(error).__name__} during the set-up"})
                if turns is not None:  # until it ends, its sandbox has this process's environment and streams
                    self._thread.join()
                raise
            self._signals = signals.pop_all()

    def perform(self, pending: PendingOperation) -> Any:
        """Perform an operation, and return the value that the history has for it. Raises InjectionError."""
        __tracebackhide__ = True

        async def perform_in_turn(environment: Environment) -> Any:
            self.faults.submit(pending)
            return await asyncio.wrap_future(pending.done)

        if self._turns is not None:
            return self.query(perform_in_turn)
        self.faults.submit(pending)
        return self._await(pending.done)

    def query(self, work: Callable[[Environment], Awaitable[_Result]]) -> _Result:
        """Run `work` on the run's thread, without recording it."""
        __tracebackhide__ = True

        async def run_work() -> _Result:
            return await work(self.faults.environment.result())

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

    def sleep(self, seconds: float) -> None:
        """Let the cluster run for some time."""
        __tracebackhide__ = True
        if self._turns is None:
            time.sleep(seconds)
            return
        steps = math.ceil(seconds)  # Ctrl-C has to wait for the end of a step
        for _ in range(steps):
            self.query(lambda _: asyncio.sleep(seconds / steps))

    def finish(self, outcome: dict[str, Any]) -> tuple[Path, Results]:
        """End the run, and return its directory and results. `outcome` is the value of `script-end`."""
        self.has_finished = True
        atexit.unregister(self._finish_at_exit)
        if self._was_misused and not outcome.get("failure"):  # that thread's exception may have gone unseen
            outcome = {"unfinished": _SECOND_THREAD}
        if self.check is not None:
            outcome = {**outcome, "check": self.check.encode()}
        with self._signals, self._lock:
            self._submit_end(outcome)
            return self._outcome.result()

    def has_unreported_failure(self, results: Results) -> bool:
        """Return whether the run has not passed, for another reason than one that a test has seen."""
        was_seen = self.failure or (self.check is not None and not self.check.has_passed)
        if results.outcome in KEPT or not was_seen or self._was_misused:
            return results.outcome not in KEPT
        failed = [one for one in results.verdicts if one.valid not in KEPT]
        return len(failed) > 1 or any(one.excuse is None for one in results.problems)

    def _submit_end(self, outcome: dict[str, Any]) -> None:
        async def end_script(environment: Environment) -> Any:
            await asyncio.gather(*(cleanup() for cleanup in self.cleanups), return_exceptions=True)
            return outcome

        self.faults.submit(PendingOperation(SCRIPT_END, work=end_script))
        if self._turns is not None:
            self._turns.end()

    def _finish_at_exit(self) -> None:
        if self._thread.is_alive():
            self.finish({"unfinished": "the program ended without closing the cluster"})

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
