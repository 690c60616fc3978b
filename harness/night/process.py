"""One entry at work in a process of this machine: `harness.night.work`, from its other side."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from pathlib import Path
from typing import IO, Protocol

import msgspec

from splitbrain import ROOT
from splitbrain.harness.night.fork_server import ForkServer
from splitbrain.harness.night.work import Job
from splitbrain.harness.options import SIMULATED_WORLD
from splitbrain.harness.store.night import EntryRecord
from splitbrain.harness.workers import capacity

_NICE = 10
"""Of simulated runs: a tenth of what a real one gets where both want more than there is."""
_MEMORY_BYTES = 1 << 30
"""Of one entry: agents, history, and whatever judges it."""
_OUTPUT_LINES = 3
"""Told of a process that died."""


class Worker(Protocol):
    """Whatever is at work on one entry."""

    @property
    def stdout(self) -> IO[bytes]:
        """Can be read when `heard` need not wait."""
        ...

    def heard(self) -> EntryRecord | None:
        """Wait for the entry as it is now; None if it has ended."""
        ...

    def go_on(self) -> None:
        """What it told has been written down."""
        ...

    def interrupt(self) -> None:
        """Have it end in good order."""
        ...

    def end(self) -> str | None:
        """Wait for its end; how it died, if it did."""
        ...


class Machines(Protocol):
    """Where entries are done."""

    def room(self) -> int:
        """For how many at once."""
        ...

    def begin(self, job: Job, output: Path) -> Worker:
        """`output`: the file for what is said by one that dies. Raises OSError."""
        ...


class ThisMachine:
    """Implements `Machines`."""

    def __init__(self, jobs: int | None = None) -> None:
        """`jobs`: how many entries go on at once; None: as many as there are cores and memory for."""
        self.jobs = jobs
        self._room = jobs or max(1, min(capacity.cores(), int(capacity.memory() // _MEMORY_BYTES)))

    def room(self) -> int:
        return self._room

    def begin(self, job: Job, output: Path) -> Process:
        return Process(job, output)


class Process:
    """Implements `Worker`."""

    def __init__(self, job: Job, output: Path, server: ForkServer | None = None) -> None:
        self._output = output
        self.has_ended = False
        with output.open("wb") as file:
            self._process = _start_interpreter(file) if server is None else server.fork(file)
        if job.entry.world == SIMULATED_WORLD:
            os.setpriority(os.PRIO_PROCESS, self._process.pid, _NICE)
        assert self._process.stdin is not None and self._process.stdout is not None
        self.stdin: IO[bytes] = self._process.stdin
        self.stdout: IO[bytes] = self._process.stdout
        self._say(msgspec.json.encode(job))

    def heard(self) -> EntryRecord | None:
        line = self.stdout.readline()
        return msgspec.json.decode(line, type=EntryRecord) if line.endswith(b"\n") else None

    def go_on(self) -> None:
        self._say(b"")

    def _say(self, line: bytes) -> None:
        try:
            self.stdin.write(line + b"\n")
            self.stdin.flush()
        except BrokenPipeError:
            pass  # it is dead, which its other stream says, too

    def interrupt(self) -> None:
        self._process.send_signal(signal.SIGINT)

    def end(self) -> str | None:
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
        return f"its process {how}: {' / '.join(last) or 'it said nothing'}"


def _start_interpreter(stderr: IO[bytes]) -> subprocess.Popen[bytes]:
    return subprocess.Popen(
        [sys.executable, "-P", "-m", "splitbrain.harness.night.work"],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=stderr,
        env=os.environ | {"PYTHONPATH": os.pathsep.join([str(ROOT), *filter(None, sys.path)])},
        # The scheduler passes Ctrl-C on. A new session would do too, but priorities count only within one.
        process_group=0,
    )


def settled(entry: EntryRecord, died: str | None) -> EntryRecord:
    """The entry as it is once whatever was at work on it has ended."""
    if entry.state == "running":
        entry.state, entry.reason = "interrupted", died or "its process ended too early"
    return entry
