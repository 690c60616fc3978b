"""The pool of worker processes on this machine."""

from __future__ import annotations

import math
import os
import pickle
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import nullcontext, suppress
from functools import partial
from multiprocessing.connection import Connection, Pipe
from pathlib import Path
from typing import IO, Any

from splitbrain.harness.workers import capacity, child, processes
from splitbrain.harness.workers.expectation import (
    ORDINARY_SECONDS,
    SharedExpectation,
    create_memory,
    describe_phase,
)
from splitbrain.harness.workers.fork_server import ForkedProcess, ForkServer
from splitbrain.harness.workers.load import MEMORY_RESERVE_BYTES, LoadGate
from splitbrain.harness.workers.pool import INTERRUPTED, Job
from splitbrain.harness.workers.usage import CoreShare, MemoryShare
from splitbrain.harness.workers.watchdog import Watchdog

_OUTPUT_LINES = 3
"""How many of a dead worker's last lines of output are reported."""
_REAP_SECONDS = 10.0
"""How long a killed worker is waited for. One that is stuck in the kernel may never exit."""
_LIGHT_JOBS_PER_PLACE = 4
_WAITING = frozenset(map(describe_phase, ("main", "faults", "overtime", "recovery", "final")))


class LocalPool:
    """The local machine as a `pool.WorkerPool`."""

    def __init__(
        self,
        jobs: int | None = None,
        *,
        most: int = 0,
        jobs_per_process: int = 1,
        preload: Callable[[Any], None] | None = None,
        imports_main: bool = False,
        cores: float = 0.0,
        memory_bytes: float = math.inf,
    ) -> None:
        """Allow `jobs` jobs at a time; by default one for each core, if there is enough memory.

        Further jobs, up to `most` in all, are admitted while the machine has room, or while the jobs use
        less than their `cores`. They must fit into `memory_bytes`.

        A process is replaced after `jobs_per_process` jobs. With `preload`, processes are forked from one
        that has called it with the first job. With `imports_main`, jobs can use what the program's
        `__main__` module defines.
        """
        self.jobs = jobs
        self.least = jobs or capacity.count_parallel_runs()
        self.most = most
        self._jobs_per_process = jobs_per_process
        # macOS's libraries break in a fork, and the server reaps its children through SIGCHLD.
        self._preload = preload if sys.platform == "linux" and hasattr(signal, "SIGCHLD") else None
        self._main_module = child.describe_main_module() if imports_main else {}
        self._gate = LoadGate()
        self._cores, self._memory = CoreShare(cores) if cores else None, MemoryShare(memory_bytes)
        self._server: ForkServer | None = None
        self._workers: list[LocalWorker] = []

    def get_concurrency_limit(self) -> int:
        if self.most <= self.least:
            return self.least
        busy = [worker for worker in self._workers if worker.is_busy]
        setups = sum(worker.is_setting_up() for worker in busy)
        has_room = self._gate.has_spare_capacity() and self._gate.has_room_for_setup(setups)
        wanted = len(busy) + (has_room or self._has_room_beside_light_jobs(busy))
        if self._cores and capacity.read_available_memory_bytes() >= MEMORY_RESERVE_BYTES:
            wanted = max(wanted, self._cores.count_fitting_jobs(len(busy)))
        if wanted > max(self.least, len(busy)):
            wanted = int(min(wanted, self._memory.count_fitting_jobs(len(busy))))
        return max(self.least, min(wanted, self.most))

    def _has_room_beside_light_jobs(self, busy: list[LocalWorker]) -> bool:
        """Return whether jobs that only wait hold the places that the pool has at any load."""
        waiting = sum(worker.is_waiting() for worker in busy)
        held = len(busy) - waiting + waiting // _LIGHT_JOBS_PER_PLACE
        is_blocked = held < self.least <= len(busy)
        return is_blocked and capacity.read_available_memory_bytes() >= MEMORY_RESERVE_BYTES

    def list_activities(self) -> list[str]:
        """Return where each running job is, such as "in the main phase"."""
        return [worker.expectation.read().activity for worker in self._workers if worker.is_busy]

    def start_worker(self, job: Job[Any], output: Path | None = None) -> LocalWorker:
        self._workers = [worker for worker in self._workers if not worker.stdout.closed]
        if worker := next((one for one in self._workers if one.is_available()), None):
            worker.start_job(job, {}, output)
        else:
            with output.open("wb") if output else nullcontext() as file:
                process, channel = self._start_process(job, file)
            self._workers.append(worker := LocalWorker(process, channel, output, self._jobs_per_process))
            worker.start_job(job, self._main_module)
        self._gate.record_start()
        return worker

    def _start_process(
        self, job: Job[Any], output: IO[bytes] | None
    ) -> tuple[subprocess.Popen[bytes] | ForkedProcess, Connection]:
        if self._preload is not None:
            self._server = self._server or ForkServer(partial(self._preload, job))
            ours, theirs = Pipe()
            with theirs, suppress(OSError):
                return self._server.fork(theirs, output), ours
            ours.close()  # ends a worker that the server forks after all
            self._server.close()
            self._server = None  # the next job gets a new server
        ours, theirs = Pipe()
        with theirs:
            return child.start_interpreter(child.__name__, theirs, output), ours

    def close(self) -> None:
        idle = [worker for worker in self._workers if not worker.is_busy and not worker.stdout.closed]
        for worker in idle:
            worker.dismiss()
        for worker in idle:
            worker.reap()
        if self._server is not None:
            self._server.close()
            self._server = None


class LocalWorker:
    """A worker process on this machine. Implements `pool.Worker`."""

    def __init__(
        self,
        process: subprocess.Popen[bytes] | ForkedProcess,
        channel: Connection,
        output: Path | None,
        jobs_left: int,
    ) -> None:
        self.process = process
        self.stdout = channel
        self.is_busy = self._is_light = False
        self._output = output
        self._jobs_left = jobs_left
        self._error: str | None = None
        self._has_finished_job = False
        self._is_mid_message = False
        self._socket = socket.socket(fileno=os.dup(channel.fileno()))
        self._socket.setblocking(True)  # a default timeout would apply to `channel` too
        with create_memory() as memory:
            self.expectation = SharedExpectation(memory.fileno())
            self.expectation.write(math.inf, "before its first job")
            with suppress(OSError):  # the worker is dead, which `receive_update` reports
                socket.send_fds(self._socket, [b"\0"], [memory.fileno()])
        self._watchdog = Watchdog(process.pid, process.send_signal, self.expectation, self._disconnect)

    def is_available(self) -> bool:
        """Return whether the process waits for a job. One that died while it waited has a readable socket."""
        if self.is_busy or self.stdout.poll() or self._watchdog.stall:
            return False
        status = processes.read_status(self.process.pid)
        return status is None or not status.is_stopped

    def is_setting_up(self) -> bool:
        """Return whether the job's run is in its set-up, so that the load does not show its cost yet."""
        return self.expectation.read().is_setting_up

    def is_waiting(self) -> bool:
        """Return whether the job is a light one, and its run is between its set-up and its checks."""
        return self._is_light and self.expectation.read().activity in _WAITING

    def start_job(self, job: Job[Any], main_module: dict[str, Any], output: Path | None = None) -> None:
        if output is not None:
            output.touch()
            self._output = output
        self.is_busy, self._has_finished_job = True, False
        self._is_light = job.is_light
        self._jobs_left -= 1
        self._watchdog.cutoff = time.monotonic() + job.cutoff_seconds
        if job.niceness > max(0, os.getpriority(os.PRIO_PROCESS, 0)):  # only root may lower it
            with suppress(ProcessLookupError):
                os.setpriority(os.PRIO_PROCESS, self.process.pid, job.niceness)
        self.expectation.write(ORDINARY_SECONDS, "at the start of its job")
        self._send((main_module, pickle.dumps(job), output and str(output.absolute())))

    def receive_update(self) -> Any:
        if self._is_mid_message:  # Ctrl-C has cut a message, so the rest cannot be decoded
            return None
        self._is_mid_message = True
        try:
            message = self.stdout.recv_bytes()
        except (EOFError, OSError):
            return None
        self._is_mid_message = False
        if self._watchdog.stall:  # the watchdog's interrupts have shaped this update
            return None
        try:
            update = pickle.loads(message)
        except Exception as error:
            self._error = f"its result is unreadable, perhaps because splitbrain was upgraded: {error}"
            return None
        if update is child.RETIRE:
            update, self._jobs_left = None, 0
        self._has_finished_job = update is None
        return update

    def confirm_update_saved(self) -> None:
        is_late = time.monotonic() > self._watchdog.cutoff  # only reports are left to write
        self.expectation.write(ORDINARY_SECONDS, "after its last result", is_cleaning_up=is_late)
        self._send(child.CONFIRM)

    def interrupt(self) -> None:
        self._jobs_left = 0
        self._watchdog.is_impatient = True
        self._send(child.INTERRUPT)

    def _send(self, message: object) -> None:
        with suppress(OSError):  # the worker is dead, which `receive_update` reports
            self.stdout.send(message)

    def _disconnect(self) -> None:
        """Wake the owner and the worker, even if another process has inherited an end of the socket."""
        with suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)

    def dismiss(self) -> None:
        """Make the process exit."""
        self.expectation.write(0, "at its exit")
        self._watchdog.is_impatient = True
        self._socket.close()
        self.stdout.close()

    def reap(self) -> int:
        """Wait until the dismissed process has exited, and return its exit code."""
        try:
            return self.process.wait(_REAP_SECONDS if self._watchdog.stall else None)
        except subprocess.TimeoutExpired:
            return -signal.SIGKILL
        finally:
            self._watchdog.close()

    def wait_for_exit(self) -> str | None:
        self.is_busy = False
        code = 0
        if not self._has_finished_job or self._jobs_left <= 0:
            self.dismiss()
            code = self.reap()
        if self._watchdog.stall and not self._has_finished_job:
            return self._watchdog.stall
        if self._has_finished_job and (code == 0 or self._watchdog.stall):
            if self._output is not None:
                self._output.unlink(missing_ok=True)
            return None
        if self._error or code == -signal.SIGINT:
            return self._error or INTERRUPTED
        name = next((one.name for one in signal.Signals if one == -code), f"signal {-code}")
        how = f"was killed by {name}" if code < 0 else f"ended with exit code {code}"
        if self._output is None:
            return f"its process {how}"
        last = self._output.read_text(errors="replace").splitlines()[-_OUTPUT_LINES:]
        return f"its process {how}: {' / '.join(last) or 'no output'}"
