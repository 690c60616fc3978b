"""Ends a run early at Ctrl-C, or at the cut-off of a hunt's trial (`harness.workers.cutoff`).

The first Ctrl-C ends the main phase, and the heal still follows. A second one skips the heal. The cut-off
skips it too, unless the nodes outlive the run. The world is shut down in any case.
"""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager, nullcontext
from typing import Any, Protocol

from splitbrain.harness.records.run import CUT_OFF
from splitbrain.harness.run.last_wait import may_finish_wait
from splitbrain.harness.run.phases import PhaseRunner
from splitbrain.harness.run.problems import Problems
from splitbrain.harness.workers import cutoff
from splitbrain.harness.workers.expectation import describe_phase
from splitbrain.harness.workers.pace import RunPace
from splitbrain.harness.worlds import ClusterOfExistingNodes
from splitbrain.harness.worlds.instants import VirtualTimeLoop


class InterruptibleRun(Protocol):
    """The current state of a run, as far as an interruption needs it."""

    phase: str
    phases: PhaseRunner | None
    """None during the set-up."""
    problems: Problems
    pace: RunPace


class Interruptions:
    """The handlers of Ctrl-C and of the cut-off for one run."""

    def __init__(self, run: InterruptibleRun) -> None:
        self._run = run
        self._inspection: asyncio.Task[None] | None = None
        self._cuttable: asyncio.Task[Any] | None = None
        """The run's task, while the cut-off may end it."""
        self._cancelled: asyncio.Task[Any] | None = None
        """The run's task, once the cut-off has cancelled it."""

    @contextmanager
    def handle_ctrl_c(self, on_stopping: Callable[[], None]) -> Iterator[None]:
        """Handle Ctrl-C within a block: the first ends the run gracefully, and the second cancels it."""
        run = self._run
        loop = asyncio.get_running_loop()
        task = asyncio.current_task()
        assert task is not None

        def on_sigint() -> None:
            if self._inspection is not None:
                self._inspection.cancel()
                return
            if run.phases is None or run.problems.has_kind("interrupted"):
                task.cancel()
                return
            on_stopping()
            run.problems.add("interrupted", "stopped before its time was over", code="stopped")
            run.phases.stop()

        try:
            loop.add_signal_handler(signal.SIGINT, on_sigint)
        except (ValueError, RuntimeError, NotImplementedError):
            yield  # not the main thread, or a loop without signals: the caller handles Ctrl-C
            return
        try:
            yield
        finally:
            loop.remove_signal_handler(signal.SIGINT)

    async def run_inspection(self, inspection: Coroutine[Any, Any, None]) -> None:
        """Run the user's inspection of the cluster. Ctrl-C ends only the inspection."""
        self._inspection = asyncio.create_task(inspection)
        try:
            await asyncio.wait([self._inspection])
            if not self._inspection.cancelled():
                self._inspection.result()
        finally:
            self._inspection.cancel()
            self._inspection = None

    @contextmanager
    def watch_cutoff(self) -> Iterator[None]:
        """Let the cut-off end the block, by a cancellation or by StoppedAtViolation."""
        loop = asyncio.get_running_loop()
        self._cuttable = asyncio.current_task()
        # The loop's own timers follow --speed. In virtual time, the next event notices the cut-off.
        alarm = cutoff.call_at_cutoff(lambda: loop.call_soon_threadsafe(self._cut_off))
        try:
            with nullcontext() if isinstance(loop, VirtualTimeLoop) else alarm:
                yield
        except asyncio.CancelledError:
            if self._cancelled is None or self._cancelled.cancelling():
                raise

    def check_cutoff(self) -> None:
        """End the run soon if the cut-off has passed."""
        if self._cuttable is not None and cutoff.has_passed():
            asyncio.get_running_loop().call_soon(self._cut_off)

    def ignore_cutoff(self) -> None:
        """Keep the cut-off from ending the rest of the run."""
        self._cuttable = None

    def protect_shutdown(self) -> None:
        """Ignore the cut-off, and take back its cancellation. The shutdown has timeouts of its own."""
        self.ignore_cutoff()
        if self._cancelled is not None:
            self._cancelled.uncancel()

    def _cut_off(self) -> None:
        run = self._run
        task = self._cuttable
        if task is None or may_finish_wait(run.phases):
            return
        self._cuttable = None
        run.pace.on_cutoff()
        run.problems.add("interrupted", f"The budget ran out {describe_phase(run.phase)}", code=CUT_OFF)
        if run.phases is not None and isinstance(run.phases.cluster, ClusterOfExistingNodes):
            run.phases.stop()
            return
        self._cancelled = task
        task.cancel()
        if run.phases is not None:
            run.phases.driver.abandon()
