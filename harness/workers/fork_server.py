"""Starts workers by forking them from a process that has imported what they need.

A new interpreter spends more than a processor second on imports and on probing the world, which is a third of
a short trial. The pool's owner cannot fork itself, because it may have threads and the user's modules.

    owner ── server ── monitor ── worker

A request has four file descriptors: the worker's standard streams, and a pipe to which the monitor writes
both process ids and later the worker's exit code. The server exits when the owner's socket is closed. The
owner continues a stopped server or monitor when it needs one, because a stop does them no harm.

`multiprocessing` has only one fork server for a program, whose death loses every worker's exit code.
"""

from __future__ import annotations

import gc
import itertools
import math
import os
import pickle
import signal
import socket
import subprocess
import sys
import traceback
from collections.abc import Callable
from contextlib import suppress
from multiprocessing.connection import Connection, wait
from typing import IO

from splitbrain.harness import limits
from splitbrain.harness.workers import child
from splitbrain.harness.workers.watchdog import TICK_SECONDS

_DESCRIPTORS = 4
_MESSAGE_BYTES_MAX = 1 << 18
_ALLOCATIONS_PER_COLLECTION = 20_000
"""Imports and histories allocate many objects that stay alive, which frequent collections scan in vain."""


class ForkServer:
    """A handle on the server process."""

    def __init__(self, preload: Callable[[], None]) -> None:
        """Start the server, which calls `preload` once. That must start no thread. Raises OSError."""
        self._socket, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        with theirs:
            self._socket.send(pickle.dumps(preload))
            self._process = child.start_interpreter(__name__, theirs, subprocess.DEVNULL)

    def fork(self, channel: Connection, output: IO[bytes] | None) -> ForkedProcess:
        """Start a worker that has `channel` as its standard input. Raises OSError if the server fails."""
        outputs = [1, 2] if output is None else [output.fileno()] * 2
        status, theirs = os.pipe()
        with suppress(OSError):  # the pipe then stays empty
            socket.send_fds(self._socket, [b"fork"], [channel.fileno(), *outputs, theirs])
        os.close(theirs)
        pipe = os.fdopen(status, "rb", buffering=0)
        if not _await_message(pipe, self._process.pid, limits.OVERRUN.value):
            pipe.close()
            raise OSError("the fork server does not respond")
        return ForkedProcess(pipe)

    def close(self) -> None:
        """Stop the server. Workers that it has forked keep running."""
        self._socket.close()
        self._process.kill()
        self._process.wait()


class ForkedProcess:
    """A handle on a forked worker, with a part of `subprocess.Popen`'s interface."""

    def __init__(self, status: IO[bytes]) -> None:
        if not (line := status.readline()):
            status.close()
            raise OSError("the fork server has died")
        self.pid, self._monitor = map(int, line.split())
        self._status = status

    def send_signal(self, signal_number: int) -> None:
        if not self._status.closed and not wait([self._status.fileno()], 0):  # else its id may be reused
            with suppress(ProcessLookupError):
                os.kill(self.pid, signal_number)

    def wait(self, timeout: float | None = None) -> int:
        with self._status:
            if not _await_message(self._status, self._monitor, timeout or math.inf):
                raise subprocess.TimeoutExpired(__name__, timeout or 0)
            return int(self._status.readline() or -signal.SIGKILL)


def _await_message(status: IO[bytes], sender: int, seconds: float) -> bool:
    """Return whether `status` becomes readable in time. The process `sender` holds its other end."""
    for tick in itertools.count(1):
        if wait([status.fileno()], TICK_SECONDS):
            return True
        if tick * TICK_SECONDS > seconds:
            break
        with suppress(ProcessLookupError):
            os.kill(sender, signal.SIGCONT)
    return False


def _serve_requests() -> None:
    gc.set_threshold(_ALLOCATIONS_PER_COLLECTION)
    requests = socket.socket(fileno=0)
    with suppress(Exception):  # the first worker meets the same error, and reports it
        pickle.loads(requests.recv(_MESSAGE_BYTES_MAX))()
    gc.freeze()  # a collection in a worker would copy every page that holds an object
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # the kernel reaps the monitors
    while descriptors := socket.recv_fds(requests, _MESSAGE_BYTES_MAX, _DESCRIPTORS)[1]:
        _call_in_fork(_monitor_worker, descriptors)
        for descriptor in descriptors:
            os.close(descriptor)


def _monitor_worker(descriptors: list[int]) -> None:
    *streams, status = descriptors
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    pid = _call_in_fork(_run_worker, descriptors)
    for descriptor in (0, *streams):
        os.close(descriptor)
    os.write(status, b"%d %d\n" % (pid, os.getpid()))
    os.write(status, b"%d\n" % os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))


def _run_worker(descriptors: list[int]) -> None:
    *streams, status = descriptors
    os.close(status)
    for number, descriptor in enumerate(streams):
        os.dup2(descriptor, number)
        os.close(descriptor)
    child.serve_jobs()


def _call_in_fork(function: Callable[[list[int]], None], descriptors: list[int]) -> int:
    """Fork a process that calls `function` and exits. Return its id."""
    if pid := os.fork():
        return pid
    code = 1
    try:
        function(descriptors)
        code = 0
    except BaseException:
        traceback.print_exc()
    finally:
        with suppress(OSError):
            sys.stdout.flush()
            sys.stderr.flush()
        os._exit(code)


if __name__ == "__main__":
    _serve_requests()
