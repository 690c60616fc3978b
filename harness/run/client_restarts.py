"""Restarts a client program that keeps returning errors after the faults, before the system is blamed.

A client library may shut itself down during a long fault, and then answer every request with an error.

Rules
-----
1. In the recovery and the final phase, the program is restarted if a node or a function has had only errors
   for some seconds. That time doubles with each restart, so that a slow library can connect.
2. A restart may lose locks and sessions. A program that has any is restarted only if nothing succeeds.
3. A fault explains only the errors of a process that lived through it. If a later process serves and then
   fails too, the system may be ending its sessions, so a further restart cannot earn a pass. The recovery
   gives each new process enough operations to show that.
4. A program that the workload does not use cannot explain its errors, and is left running.
5. If a restart ended all errors, a missed time bound is in doubt.
"""

from __future__ import annotations

import asyncio
from collections import Counter

from splitbrain.harness import generator as gen
from splitbrain.harness.errors import ErrorCode
from splitbrain.harness.history import Op
from splitbrain.harness.reading.judge.doubts import ENDED_BY_RESTART, RESTART_PATIENCE_SECONDS
from splitbrain.harness.run.driver import PhaseDriver
from splitbrain.harness.systems.described.system import DescribedSystem
from splitbrain.harness.systems.support import client_program
from splitbrain.harness.test import Test
from splitbrain.harness.workload_profile import get_profile
from splitbrain.harness.worlds import Cluster

_ERRORS_MIN = 3
_RELAPSE_NS = gen.nanoseconds(RESTART_PATIENCE_SECONDS)
_PROBATION_SUCCESSES = 100
"""How often a new process must succeed, in addition to the old one's successes since the last fault."""
HEALTHY_CODES = (ErrorCode.MISMATCH, ErrorCode.CONFLICT, ErrorCode.UNSUPPORTED, ErrorCode.NOT_SENT)


class ClientRestarts:
    """The restarts of one run's client program. Without a program, it does nothing."""

    def __init__(self, test: Test, cluster: Cluster, driver: PhaseDriver) -> None:
        self._command = test.options.client
        self._test = test
        self._cluster = cluster
        self._driver = driver
        self._patience_ns = gen.nanoseconds(RESTART_PATIENCE_SECONDS)
        self._errors: dict[tuple[str, str | None], list[int]] = {}
        """For each node and each function, the times of its errors since its last success."""
        self.last_error_ns = 0
        self._last_error: str | None = None
        self._last_code: str | None = None
        self._task: asyncio.Task[bool] | None = None
        self._times_ns: list[int] = []
        self._first_reason: str | None = None
        self._successes: Counter[tuple[str, str | None]] = Counter()
        """For each node and each function, the successes of this process since the last heal."""
        self._is_new_process = False
        """Whether this process was started after the last heal."""
        self._successes_since_fault = 0
        self._successes_owed = 0
        self._relapse: str | None = None
        """The last error of a process that had served, and that no fault can have broken."""

    def on_fault_start(self) -> None:
        self._successes.clear()
        self._is_new_process = False
        self._successes_since_fault = self._successes_owed = 0

    def is_on_probation(self) -> bool:
        """Return whether a new process has yet to show that it keeps working."""
        return self._successes_owed > 0 and self._relapse is None

    def on_completion(self, event: Op) -> None:
        if not self._command or event.code in HEALTHY_CODES:
            return
        if event.type == "ok":
            self._successes_since_fault += 1
            self._successes_owed -= 1
        if self._driver.phase not in ("recovery", "final") or (self._task and not self._task.done()):
            self._errors.clear()
            return
        for subject in (("node", event.node), ("function", event.f)):
            if event.type == "ok":
                self._errors.pop(subject, None)
                self._successes[subject] += 1
                continue
            self._last_error, self._last_code, self.last_error_ns = event.error, event.code, event.time
            (times := self._errors.setdefault(subject, [])).append(event.time)
            if len(times) >= _ERRORS_MIN and event.time - times[0] >= self._patience_ns:
                self._begin_restart(may_lose_state=self._driver.last_success_ns < times[0])
                return

    async def restart(self, *, may_lose_state: bool) -> bool:
        """Restart the program, or await a restart in progress. Return whether a new process has started."""
        task = self._task
        return await (
            task if task and not task.done() else self._begin_restart(may_lose_state=may_lose_state)
        )

    def report(self) -> None:
        """Add a note on the restarts to the run's result."""
        if not self._times_ns:
            return
        times = ", ".join(f"{one / 1e9:.1f} s" for one in self._times_ns)
        if self._relapse is not None:
            message = (
                f"The client program was restarted at {times}. A process served for a while and then kept "
                f"failing without a new fault ({self._relapse}), so the system may not serve as before. If "
                "a healthy system ends sessions so, make the program reconnect."
            )
            self._driver.problems.add("doubt", message, code="client-relapsed")
            return
        has_served = self._driver.last_success_ns > self._times_ns[-1]
        message = (
            f"The client program kept failing after the faults ({self._first_reason or 'no response'}), so "
            f"it was restarted at {times}. "
        ) + (
            "Operations succeeded afterwards, so the earlier errors may have been the program's own."
            if has_served
            else "The new process failed too."
        )
        self._driver.problems.add("untested", message, code="client-restarted")
        if has_served and self.last_error_ns <= self._times_ns[-1]:
            why = f"The errors ended when the client program was restarted at {times}, so look for them there"
            self._driver.problems.add("client", why, code=ENDED_BY_RESTART)

    def close(self) -> None:
        if self._task is not None:
            self._task.cancel()

    def _begin_restart(self, *, may_lose_state: bool) -> asyncio.Task[bool]:
        self._task = asyncio.create_task(self._replace_program(may_lose_state, self._has_relapsed()))
        self._errors.clear()
        return self._task

    def _has_relapsed(self) -> bool:
        """Return whether a node or function has stopped working, although no fault can be the cause."""
        if self._driver.phase == "final":
            # The recovery has shown that this process works, but a read of all data may be slow.
            is_unexplained = self._last_code != ErrorCode.TIMEOUT
        else:
            is_unexplained = self._is_new_process
        return is_unexplained and any(
            min(len(times), self._successes[subject]) >= _ERRORS_MIN and times[-1] - times[0] >= _RELAPSE_NS
            for subject, times in self._errors.items()
        )

    async def _replace_program(self, may_lose_state: bool, has_relapsed: bool) -> bool:
        assert self._command
        system, profile = self._test.system, get_profile(self._test.workload)
        if isinstance(system, DescribedSystem) and not system.uses_client_program(profile):
            return False
        began_ns, reason = self._driver.now(), self._last_error
        if not await client_program.restart_program(
            self._command, self._cluster, may_lose_state=may_lose_state
        ):
            return False
        if has_relapsed:
            self._relapse = reason or "no response"
        self._successes.clear()
        self._is_new_process = True
        self._successes_owed = _PROBATION_SUCCESSES + self._successes_since_fault
        self._patience_ns *= 2
        self._times_ns.append(began_ns)
        self._first_reason = self._first_reason or reason
        return True
