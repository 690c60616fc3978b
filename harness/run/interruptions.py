"""Ends a run early at Ctrl-C, or at the cut-off of a hunt's trial (`harness.workers.cutoff`).

The first Ctrl-C ends the main phase, and the heal still follows. A second one skips the heal. The cut-off
skips it too, unless the nodes outlive the run. The world is shut down in any case.

The caller of a run can also request the cut-off, as `pytest -x` does at another run's failure.
"""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager, nullcontext
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any, Protocol

from splitbrain.harness.records.run import CUT_OFF
from splitbrain.harness.run.last_wait import may_finish_wait
from splitbrain.harness.run.phases import PhaseRunner
from splitbrain.harness.run.problems import Problem, Problems
from splitbrain.harness.workers import cutoff
from splitbrain.harness.workers.expectation import describe_phase
from splitbrain.harness.workers.pace import RunPace
from splitbrain.harness.worlds import ClusterOfExistingNodes
from splitbrain.harness.worlds.instants import VirtualTimeLoop

_POLL_SECONDS = 0.1


@dataclass
class CutoffRequest:
    """A condition under which a run is cut off."""

    is_due: Callable[[], bool]
    reason: str
    """The beginning of a sentence, which the run's phase completes."""
    violations: list[Problem] = field(default_factory=list)
    """What the run has shown for certain. They become its problems if it is cut off."""


_request: ContextVar[CutoffRequest | None] = ContextVar("cutoff_request", default=None)


@contextmanager
def cut_off_on_request(request: CutoffRequest) -> Iterator[None]:
    """Cut off the runs that begin in the `with` block as soon as the request is due."""
    token = _request.set(request)
    try:
        yield
    finally:
        _request.reset(token)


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
        self._request = _request.get()
        self._is_virtual = isinstance(asyncio.get_running_loop(), VirtualTimeLoop)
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
        if self._request is not None and not self._is_virtual:
            loop.call_later(_POLL_SECONDS, self._poll_request)
        try:
            with nullcontext() if self._is_virtual else alarm:
                yield
        except asyncio.CancelledError:
            if self._cancelled is None or self._cancelled.cancelling():
                raise

    def check_cutoff(self) -> None:
        """End the run soon if the cut-off has passed."""
        is_requested = self._is_virtual and self._is_requested()  # in real time, a timer polls it
        if self._cuttable is not None and (cutoff.has_passed() or is_requested):
            asyncio.get_running_loop().call_soon(self._cut_off)

    def _is_requested(self) -> bool:
        return self._request is not None and self._request.is_due()

    def _poll_request(self) -> None:
        if self._is_requested():
            self._cut_off()
        elif self._cuttable is not None:
            asyncio.get_running_loop().call_later(_POLL_SECONDS, self._poll_request)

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
        reason = "The budget ran out"
        if self._request is not None:
            reason = self._request.reason
            for one in self._request.violations:
                run.problems.add(one.kind, one.message, code=one.code, node=one.node, detail=one.detail)
        run.problems.add("interrupted", f"{reason} {describe_phase(run.phase)}", code=CUT_OFF)
        if run.phases is not None and isinstance(run.phases.cluster, ClusterOfExistingNodes):
            run.phases.stop()
            return
        self._cancelled = task
        task.cancel()
        if run.phases is not None:
            run.phases.driver.abandon()
