"""Performs the run of a scripted test on a thread, and hands the test's operations to it."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Awaitable, Callable, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, wait
from dataclasses import replace
from pathlib import Path
from typing import Any, TextIO, TypeVar

import msgspec

from splitbrain.harness import assembly, index
from splitbrain.harness.execution import Destination, TestSupervisor, run_in_store
from splitbrain.harness.faults.timeline import SCRIPT, SCRIPT_END
from splitbrain.harness.history import History
from splitbrain.harness.runner import Run
from splitbrain.harness.scripted.nemesis import PendingOperation, ScriptedFaults
from splitbrain.harness.store import Results, TestRecord
from splitbrain.harness.test import Environment
from splitbrain.harness.worlds import InjectionError, World

_Result = TypeVar("_Result")

TIME_LIMIT_SECONDS = 3600.0
"""The default limit of a test's length."""


class RunEnded(InjectionError):
    """The run ended before the test did, for example because the system did not start."""


class Session:
    """One run. Its methods are for the test's thread, and block."""

    def __init__(self, record: TestRecord, world: World, root: Path, terminal: TextIO) -> None:
        """Prepare the run of `record`, whose nemesis must be "none". Raises `registry.UnknownName`."""
        self.faults = ScriptedFaults(len(record.nodes), world.capabilities)
        self.test = replace(assembly.build_test(record), nemesis=self.faults.build_package())
        self.record = msgspec.structs.replace(record, nemesis=SCRIPT)
        self.world = world
        self.cleanups: list[Callable[[], Awaitable[None]]] = []
        """What to do on the run's thread when the test ends."""
        self.review: Callable[[History, Results], bool] = lambda history, results: True
        """The run's `Destination.review`."""
        self.has_finished = False
        self._outcome: Future[tuple[Path, Results]] = Future()
        self._thread = threading.Thread(
            target=self._run, args=(world, root, terminal), name="splitbrain", daemon=True
        )

    def _run(self, world: World, root: Path, terminal: TextIO) -> None:
        try:
            run = Run(self.record, self.test, world)
            directory, results = run_in_store(
                run, Destination(root, review=self.review), TestSupervisor(terminal)
            )
            index.update_or_print_error(directory.parents[1], terminal)
            self._outcome.set_result((directory, results))
        except BaseException as error:
            self._outcome.set_exception(error)

    def start(self) -> None:
        """Start the cluster, and wait until it serves. Raises RunEnded, or the exceptions of
        `run_in_store`."""
        self._thread.start()
        try:
            self._await(self.faults.environment)
        except BaseException as error:  # after Ctrl-C or pytest's timeout, the run must end by itself
            self.faults.submit(
                PendingOperation(SCRIPT_END, {"unfinished": f"{type(error).__name__} during the set-up"})
            )
            raise

    def perform(self, pending: PendingOperation) -> Any:
        """Perform an operation, and return the value that the history has for it. Raises InjectionError."""
        __tracebackhide__ = True
        self.faults.submit(pending)
        return self._await(pending.done)

    def query(self, work: Callable[[Environment], Awaitable[_Result]]) -> _Result:
        """Run `work` on the run's thread, without recording it."""
        __tracebackhide__ = True

        async def run_work() -> _Result:
            return await work(self.faults.environment.result())

        if self._outcome.done():
            raise self._describe_early_end()
        assert self.faults.loop is not None
        return self._await(asyncio.run_coroutine_threadsafe(run_work(), self.faults.loop))

    def finish(self, outcome: dict[str, Any]) -> tuple[Path, Results]:
        """End the run, and return its directory and results. `outcome` is the value of `script-end`."""

        async def end_script(environment: Environment) -> Any:
            await asyncio.gather(*(cleanup() for cleanup in self.cleanups), return_exceptions=True)
            return outcome

        self.has_finished = True
        self.faults.submit(PendingOperation(SCRIPT_END, work=end_script))
        return self._outcome.result()

    def _await(self, future: Future[_Result]) -> _Result:
        __tracebackhide__ = True
        waited: Sequence[Future[Any]] = (future, self._outcome)
        wait(waited, return_when=FIRST_COMPLETED)
        if not future.done() or future.cancelled():
            raise self._describe_early_end()
        return future.result()

    def _describe_early_end(self) -> RunEnded:
        if self.has_finished:
            return RunEnded(
                "the cluster is shut down when the test's function returns, before fixtures' teardown"
            )
        results = self._outcome.result()[1]
        return RunEnded(f"{results.outcome}: {results.summary}")
