"""Runs pytest in a process of its own, which `harness.suite.night_plugin` connects to the night.

A process that must stop is first interrupted, so that its test can remove its clusters. Then it is killed.
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from multiprocessing.connection import Pipe
from pathlib import Path
from typing import IO

from splitbrain.harness import limits
from splitbrain.harness.campaigns.night.pytest_messages import CHANNEL, Message, Request
from splitbrain.harness.workers import processes

CLEAN_UP_SECONDS = 30.0

_OWN_ARGUMENTS = (
    *("-p", "splitbrain.harness.suite.night_plugin"),
    "--color=no",
    "--override-ini=verbosity_assertions=2",  # the two ends of an abbreviated secret could not be hidden
)
_POLL_SECONDS = 0.1
_TAIL_BYTES = 1 << 16
_ERROR_LINE = re.compile(r"^(?:E  +|ERROR: |[\w .-]+: error: |(?=\w+Error: ))(.+)", re.MULTILINE)


class PytestProcess:
    """One session of pytest. It prints to `output`, and its messages go to `on_message`."""

    def __init__(
        self,
        arguments: Sequence[str],
        request: Request,
        output: IO[bytes],
        on_message: Callable[[Message], None],
    ) -> None:
        self._output = output
        self._on_message = on_message
        self._channel, theirs = Pipe()
        with theirs:
            self._process = subprocess.Popen(
                [sys.executable, "-P", "-m", "pytest", *_OWN_ARGUMENTS, *arguments],
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                env=os.environ | {CHANNEL: str(theirs.fileno())},
                pass_fds=[theirs.fileno()],
                process_group=0,  # the night passes Ctrl-C on
            )
        self._send(request)

    @property
    def exit_code(self) -> int | None:
        return self._process.returncode

    def wait(self, seconds: float) -> bool:
        """Pass the messages on for up to `seconds`, and return whether the process has ended."""
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline:
            has_ended = self._process.poll() is not None
            if (message := self._receive(0 if has_ended else _POLL_SECONDS)) is not None:
                self._on_message(message)
            elif has_ended:
                return True
        return False

    def stop(self, reason: str) -> None:
        """Interrupt the test with this reason, and give it some time to clean up."""
        self._send(reason)
        self.wait(min(CLEAN_UP_SECONDS, limits.OVERRUN.value))

    def close(self) -> None:
        """Kill the process if it still runs, with all that it has started."""
        if self._process.poll() is None:
            descendants = processes.list_descendants(self._process.pid)
            self._process.kill()
            processes.kill_survivors(descendants)
            self._process.wait()
        self._channel.close()

    def describe_exit(self) -> str:
        """Say how the process has ended, with the last error that it has printed. That may have secrets."""
        code = self._process.returncode
        how = f"pytest was killed by signal {-code}" if code < 0 else f"pytest ended with exit code {code}"
        self._output.seek(max(0, self._output.seek(0, os.SEEK_END) - _TAIL_BYTES))
        errors = _ERROR_LINE.findall(self._output.read().decode(errors="replace"))
        return f"{how}: {errors[-1]}" if errors else how

    def _receive(self, seconds: float) -> Message | None:
        try:
            message: Message | None = self._channel.recv() if self._channel.poll(seconds) else None
        except (EOFError, OSError):  # the process is exiting
            with suppress(subprocess.TimeoutExpired):
                self._process.wait(seconds)
            return None
        return message

    def _send(self, message: Request | str) -> None:
        with suppress(OSError):  # the process has ended, which `wait` reports
            self._channel.send(message)


def get_test_file(test: str) -> Path:
    """Return the file or the directory in a test's ID."""
    return Path(test.partition("::")[0])
