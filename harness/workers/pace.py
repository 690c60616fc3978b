"""Derives from a run's phases and events how long its worker may be silent.

A run has timeouts for all that it awaits, so these times only have to catch code that blocks its event loop
or never ends. They are far above what a healthy run needs.
"""

from __future__ import annotations

from splitbrain.harness import limits
from splitbrain.harness.workers import cutoff
from splitbrain.harness.workers.expectation import ORDINARY_SECONDS, describe_phase, expect

_FOREIGN_SETUP_SECONDS = 7200.0
"""Images are pulled and built, and packages installed."""
_CLOSE_SECONDS = 1800.0
"""From the cluster's shutdown to the report, with the checkers and their compilation."""
_PHASE_SECONDS_MAX = 3600.0
"""How long a phase may outlast three time limits and waits, before its events are no progress."""
_SIMULATED_NODES_AT_REAL_TIME = 10
"""A simulation of this many nodes is faster than real time. Its cost grows with the number of links."""


class RunPace:
    """The announcer of one run's progress to the pool, if the run is in a worker."""

    def __init__(
        self, seconds: float, nodes: int, *, is_foreign: bool, is_virtual: bool, wait_seconds: float = 0.0
    ) -> None:
        """`seconds` is the run's time limit plus its operation timeout.

        `wait_seconds` is the longest wait that the system or the workload declares for a later phase.
        """
        self._main_seconds = seconds
        self._other_seconds = seconds + (60.0 if is_virtual else ORDINARY_SECONDS + wait_seconds)
        self._phase_seconds = 3 * (seconds + wait_seconds) + _PHASE_SECONDS_MAX
        self._scale = max(1.0, nodes / _SIMULATED_NODES_AT_REAL_TIME) ** 2 if is_virtual else 1.0
        self._is_foreign = is_foreign
        self._phase = ""
        self._is_injecting = self._is_cut_off = False
        self._next_announcement = 0.0
        self._phase_end: float | None = None

    def on_phase(self, phase: str) -> None:
        self._phase, self._phase_end = phase, None
        self._announce()

    def on_cutoff(self) -> None:
        """Announce that all that the run still does is cleaning up."""
        self._is_cut_off = True
        self._announce()

    def on_event(self, seconds: float, *, is_fault: bool) -> None:
        """Note an event at `seconds` on the run's clock. A fault's beginning and completion alternate."""
        if is_fault:
            self._is_injecting = not self._is_injecting
        elif seconds < self._next_announcement:
            return
        self._next_announcement = seconds + 1
        self._phase_end = self._phase_end or seconds + self._phase_seconds
        if seconds < self._phase_end:
            self._announce()

    def _announce(self) -> None:
        if self._phase == "close" or self._is_cut_off:
            expect(_CLOSE_SECONDS, "in the shutdown or the checkers", is_cleaning_up=True)
            return
        is_setting_up = self._phase == "setup"
        if is_setting_up and self._is_foreign:
            seconds = _FOREIGN_SETUP_SECONDS
        elif self._phase == "main" and not self._is_injecting:
            seconds = self._main_seconds
        else:
            seconds = self._other_seconds
        if is_setting_up:
            seconds *= max(1.0, limits.SETUP.value / limits.SETUP.default)
        expect(
            seconds * self._scale,
            describe_phase(self._phase),
            is_cleaning_up=cutoff.is_waiting(),
            is_setting_up=is_setting_up,
        )
