"""Keeps the script of a system file's `load` running, from the set-up until the final checks.

The script's placeholders describe the first node that gets requests. A signal stops it before the final
checks.

Rules
-----
1. The script's exit status never judges the system: under faults, a test suite fails.
2. A script that raises no count before the first fault ends the set-up, and so is never a finding.
3. The script does not depend on the history's operations, so a replay has it however far it was shrunk.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from typing import Any

from splitbrain.harness import limits
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.described.actions import Command
from splitbrain.harness.systems.described.load_script import ScriptRunner
from splitbrain.harness.systems.described.performer import Performer
from splitbrain.harness.systems.described.templates import fill_words
from splitbrain.harness.worlds import ClientError, InjectionError, SetupError
from splitbrain.harness.worlds.client_side import act_as_client

Counts = Mapping[str, float]

LOG_NAME = "load.log"
START_SECONDS = 45.0
"""How long the script may take for its first effect. The set-up allows 60 s in all."""
_UNCOUNTED_SECONDS = 3.0
"""How long the script must keep running in the set-up, if no check counts its effects."""
_GROWTH_SECONDS_MIN = 5.0
_ATTEMPTS = 3
"""How often the script may fail in the set-up."""
_POLL_SECONDS = 0.25
_FAILED_PAUSE_SECONDS = 1.0
_ANSWER_SECONDS = 0.5
_LOG_BYTES_MAX = 16 << 20
_SHOWN_LINES = 10


class Load:
    """The script of one run."""

    def __init__(
        self,
        command: Command,
        performer: Performer,
        node: str,
        directory: str,
        count: Callable[[], Awaitable[Counts]],
    ) -> None:
        """The placeholders describe `node`. `count` returns the results of the checks that must grow."""
        self._command = command
        self._performer = performer
        self._node = node
        self._directory = os.path.abspath(directory)
        self._count = count
        self._log = performer.cluster.get_log_path(node).parent.parent / LOG_NAME
        self._runner: Any = None
        self._starting: asyncio.Task[None] | None = None
        self._stopping: asyncio.Task[None] | None = None
        self._repeating: asyncio.Task[None] | None = None
        self._running: asyncio.Task[tuple[int, bytes]] | None = None
        self._is_stopped = False
        self._statuses: list[int] = []
        """The exit status of each run that has ended by itself."""
        self._runs = 0
        self._first_effect_seconds = 0.0
        self._output = ""

    async def start(self) -> None:
        """Start the script unless that was done, and wait for its first effect. Raises SetupError."""
        self._starting = self._starting or asyncio.create_task(self._start())
        await asyncio.shield(self._starting)

    async def stop(self, seconds: float) -> dict[str, int] | None:
        """Stop the script once the counts have grown again. A worker may delay that by `seconds`.

        Return how often it ran and failed, or None after a short wait if it has not stopped yet.
        """
        self._stopping = self._stopping or asyncio.create_task(self._stop_after_growth(seconds))
        await asyncio.wait([self._stopping], timeout=_ANSWER_SECONDS)
        if not self._stopping.done():
            return None
        self._stopping.result()
        return {"runs": self._runs, "failed": sum(map(bool, self._statuses))}

    async def _start(self) -> None:
        loop, place = asyncio.get_running_loop(), self._command.place
        began, first = loop.time(), None
        # This error must come before that of the wait for ready nodes, which says less.
        timeout = START_SECONDS * limits.SETUP.value / limits.SETUP.default
        while first is None and loop.time() - began < timeout:
            first = await self._poll_counts()
        if first is None:
            raise SetupError(f"{place}: the checks with `grows` return no count; {limits.SETUP_REMEDY}")
        if self._command.service is None:
            with act_as_client():
                self._runner = await self._performer.cluster.create_client_in_network(ScriptRunner)
        self._repeating = asyncio.create_task(self._repeat())
        while True:
            counts, waited = await self._poll_counts(), loop.time() - began
            if self._repeating.done():
                self._repeating.result()
            if counts and any(counts[name] > first[name] for name in first):
                self._first_effect_seconds = waited
                return
            if not first and (0 in self._statuses or (waited > _UNCOUNTED_SECONDS and not self._statuses)):
                return
            if (has_failed := sum(map(bool, self._statuses)) >= _ATTEMPTS) or waited > timeout:
                break
        await self._stop()
        why = (
            f"it failed {_ATTEMPTS} times before any fault, the last with exit status {self._statuses[-1]}"
            if has_failed
            else f"it did not raise {' or '.join(f'“{name}”' for name in first) or 'a count'} in "
            f"{timeout:g} s, before any fault; {limits.SETUP_REMEDY}"
        )
        if self._command.service is None:
            why += (
                ". The script runs beside the nodes, so `localhost` is not the application: "
                "check that it sends its requests to {address}:{port}"
            )
        lines = "".join(f"\n  load| {line[:400]}" for line in self._output.splitlines()[-_SHOWN_LINES:])
        raise SetupError(f"{place}: {why}{lines}")

    async def _poll_counts(self) -> Counts | None:
        await asyncio.sleep(_POLL_SECONDS)
        with suppress(Refused, Indeterminate, OSError):
            return await self._count()
        return None

    async def _stop_after_growth(self, seconds: float) -> None:
        seconds += min(START_SECONDS, max(_GROWTH_SECONDS_MIN, 2 * self._first_effect_seconds))
        try:
            if not await self._await_growth(seconds):
                await self._end_run()  # the script may wait for a response that a fault has lost
                await self._await_growth(seconds)
        finally:
            await self._stop()

    async def _await_growth(self, seconds: float) -> bool:
        first = None
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while True:
                    if (counts := await self._poll_counts()) is not None:
                        first = counts if first is None else first
                        if all(counts[name] > first[name] for name in first):
                            return True
        return False

    async def _stop(self) -> None:
        self._is_stopped = True
        await self._end_run()
        if self._repeating is not None:
            await self._repeating

    async def _end_run(self) -> None:
        running, self._running = self._running, None
        while running is not None and not running.done():
            if self._runner is None:
                running.cancel()
            else:
                await self._runner.terminate()
            await asyncio.wait([running], timeout=_POLL_SECONDS)

    async def _repeat(self) -> None:
        """Start the script again whenever it ends. A run that has no final phase closes its cluster."""
        while not self._is_stopped:
            self._runs += 1
            self._running = running = asyncio.create_task(self._run_once())
            await asyncio.wait([running])
            if running.cancelled():
                continue
            try:
                status, output = running.result()
            except (
                ClientError,
                InjectionError,
                OSError,
            ) as error:  # the cluster or its clients' process is gone
                self._output = self._command.credentials.hide(str(error))
                return
            if has_ended_by_itself := self._running is running:
                self._statuses.append(status)
            self._write_log(f"exit status {status}" if has_ended_by_itself else "stopped", output)
            await asyncio.sleep(_FAILED_PAUSE_SECONDS if status and has_ended_by_itself else 0.05)

    async def _run_once(self) -> tuple[int, bytes]:
        if self._runner is None:
            try:
                response = await self._performer.run_command(self._command, self._node)
            except (Indeterminate, SetupError) as error:
                return 127, str(error).encode()
            return response.status, response.body + response.errors
        values = self._performer.list_values(self._command, self._node, {})
        argv = fill_words(self._command.words, values)
        result: tuple[int, bytes] = await self._runner.run(argv, self._directory)
        return result

    def _write_log(self, end: str, output: bytes) -> None:
        self._output = self._command.credentials.hide(output.decode(errors="replace")).rstrip()
        with suppress(OSError), self._log.open("a", encoding="utf-8") as file:
            if file.tell() < _LOG_BYTES_MAX:
                file.write(f"{self._output}\n--- run {self._runs}: {end}\n".lstrip("\n"))
