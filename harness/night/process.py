"""The scheduler's side of a worker process on this machine. `harness.night.work` is the worker's side."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from pathlib import Path
from typing import IO, Protocol

import msgspec

from splitbrain.harness.night.fork_server import ForkServer
from splitbrain.harness.night.import_path import build_worker_environment
from splitbrain.harness.night.work import EntryJob
from splitbrain.harness.options import SIMULATED_WORLD
from splitbrain.harness.store.night import EntryRecord
from splitbrain.harness.workers import capacity

_NICE = 10
"""The niceness of simulated runs. On a busy machine they get a tenth of the processor time of a real run."""
_MEMORY_BYTES = 1 << 30
"""The memory that one entry is assumed to need, for its agents, history and checkers."""
_OUTPUT_LINES = 3
"""How many of a dead worker's last lines of output are reported."""


class Worker(Protocol):
    """The scheduler's handle on a worker, which runs one entry of a night's plan."""

    @property
    def stdout(self) -> IO[bytes]:
        """A stream that becomes readable when `receive_update` would not block."""
        ...

    def receive_update(self) -> EntryRecord | None:
        """Wait for the worker's next update of the entry. Return None if the worker has ended."""
        ...

    def confirm_update_saved(self) -> None:
        """Confirm to the worker that its last update was saved. The worker waits for this before it
        continues.
        """
        ...

    def interrupt(self) -> None:
        """Ask the worker to end gracefully."""
        ...

    def wait_for_exit(self) -> str | None:
        """Wait for the worker to exit. Return how it died, or None if it exited normally."""
        ...


class WorkerPool(Protocol):
    """A pool of local or remote workers that run a night's plan entries."""

    def get_concurrency_limit(self) -> int:
        """Return how many entries may run at once."""
        ...

    def start_worker(self, job: EntryJob, output: Path) -> Worker:
        """Start a worker for the job. `output` is the file for its standard error. Raises OSError."""
        ...


class FixedLocalPool:
    """The local machine as a pool that runs a fixed number of plan entries at once. Implements
    `WorkerPool`."""

    def __init__(self, jobs: int | None = None) -> None:
        """Allow `jobs` entries at a time; by default one for each core, if there is enough memory."""
        self.jobs = jobs
        self._room = jobs or max(
            1,
            min(capacity.count_usable_cores(), int(capacity.read_available_memory_bytes() // _MEMORY_BYTES)),
        )

    def get_concurrency_limit(self) -> int:
        return self._room

    def start_worker(self, job: EntryJob, output: Path) -> LocalWorkerProcess:
        return LocalWorkerProcess(job, output)


class LocalWorkerProcess:
    """A worker process on this machine. Implements `Worker`."""

    def __init__(self, job: EntryJob, output: Path, server: ForkServer | None = None) -> None:
        self._output = output
        self.has_ended = False
        with output.open("wb") as file:
            self._process = _start_worker_process(file) if server is None else server.fork(file)
        if job.entry.world == SIMULATED_WORLD:
            niceness = max(_NICE, os.getpriority(os.PRIO_PROCESS, 0))  # only root may lower it
            os.setpriority(os.PRIO_PROCESS, self._process.pid, niceness)
        assert self._process.stdin is not None and self._process.stdout is not None
        self.stdin: IO[bytes] = self._process.stdin
        self.stdout: IO[bytes] = self._process.stdout
        self._send_line(msgspec.json.encode(job))

    def receive_update(self) -> EntryRecord | None:
        line = self.stdout.readline()
        return msgspec.json.decode(line, type=EntryRecord) if line.endswith(b"\n") else None

    def confirm_update_saved(self) -> None:
        self._send_line(b"")

    def _send_line(self, line: bytes) -> None:
        try:
            self.stdin.write(line + b"\n")
            self.stdin.flush()
        except BrokenPipeError:
            pass  # the worker is dead, which `receive_update` reports

    def interrupt(self) -> None:
        self._process.send_signal(signal.SIGINT)

    def wait_for_exit(self) -> str | None:
        try:
            self.stdin.close()
        except BrokenPipeError:
            pass
        code = self._process.wait()
        self.has_ended = True
        self.stdout.close()
        if code == 0:
            self._output.unlink(missing_ok=True)
            return None
        if code == -signal.SIGINT:
            return "stopped by Ctrl-C"
        how = f"was killed by {signal.Signals(-code).name}" if code < 0 else f"ended with exit code {code}"
        last = self._output.read_text(errors="replace").splitlines()[-_OUTPUT_LINES:]
        return f"its process {how}: {' / '.join(last) or 'no output'}"


def _start_worker_process(stderr: IO[bytes]) -> subprocess.Popen[bytes]:
    return subprocess.Popen(
        [sys.executable, "-P", "-m", "splitbrain.harness.night.work"],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=stderr,
        env=build_worker_environment(),
        # The scheduler passes Ctrl-C on. A new session would do too, but priorities count only within one.
        process_group=0,
    )


def mark_interrupted_if_running(entry: EntryRecord, died: str | None) -> EntryRecord:
    """Mark `entry` as interrupted if its worker exited while the entry was running, and return the entry.

    `died` describes how the worker died, and is stored as the reason.
    """
    if entry.state == "running":
        entry.state, entry.reason = "interrupted", died or "its process ended too early"
    return entry
