"""Starts the workers of a hunt by forking them from a process that has imported what they need.

A new interpreter spends more than a processor second on imports and on probing the world, which is a third of
a short trial. The scheduler cannot fork itself, because it may have threads and the user's modules.

    scheduler ── server ── monitor ── worker

A request is a message with four file descriptors: the worker's standard streams, and a status socket. The
monitor writes the worker's process id to that socket, and later its exit code. It reaps the worker only when
the socket is closed, so the scheduler never signals an id that was reused. The server exits when the
scheduler's socket is closed.
"""

from __future__ import annotations

import gc
import os
import signal
import socket
import subprocess
import sys
import traceback
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import IO, NoReturn

import msgspec

from splitbrain.harness.night.import_path import build_worker_environment

_DESCRIPTORS = 4
_MESSAGE_BYTES_MAX = 4096


class ForkServer:
    """A handle on the fork server: a process that imports a system, a world and workloads once, and then
    forks workers."""

    def __init__(self, system: str, world: str, workloads: Sequence[str]) -> None:
        """Start the server process. Raises OSError."""
        self._socket, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        with theirs:
            self._process = subprocess.Popen(
                [
                    sys.executable,
                    "-P",
                    "-m",
                    "splitbrain.harness.night.fork_server",
                    system,
                    world,
                    *workloads,
                ],
                stdin=theirs.fileno(),
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                env=build_worker_environment(),
                process_group=0,  # the scheduler passes Ctrl-C on
            )

    def fork(self, stderr: IO[bytes]) -> ForkedProcess:
        """Start a worker. Raises OSError if the server has died."""
        (their_stdin, stdin), (stdout, their_stdout) = os.pipe(), os.pipe()
        status, their_status = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        process = ForkedProcess(os.fdopen(stdin, "wb"), os.fdopen(stdout, "rb"), status)
        try:
            try:
                descriptors = [their_stdin, their_stdout, stderr.fileno(), their_status.fileno()]
                socket.send_fds(self._socket, [b"fork"], descriptors)
            finally:
                os.close(their_stdin)
                os.close(their_stdout)
                their_status.close()
            if (pid := _receive_pid_or_exit_code(status)) is None:
                raise OSError("the process that starts the trials has died")
        except BaseException:
            for stream in (process.stdin, process.stdout, status):
                stream.close()
            raise
        process.pid = pid
        return process

    def close(self) -> None:
        """Stop the server process. Workers that it has forked keep running."""
        self._socket.close()
        self._process.kill()
        self._process.wait()


class ForkedProcess:
    """A handle on a worker process that the fork server started.

    It has the part of `subprocess.Popen`'s interface that the scheduler uses.
    """

    pid: int

    def __init__(self, stdin: IO[bytes], stdout: IO[bytes], status: socket.socket) -> None:
        self.stdin = stdin
        self.stdout = stdout
        self._status = status

    def send_signal(self, signal_number: int) -> None:
        with suppress(ProcessLookupError):
            os.kill(self.pid, signal_number)

    def wait(self) -> int:
        """Return the exit code, or the negated number of the signal that ended the worker."""
        with self._status:
            code = _receive_pid_or_exit_code(self._status)
        return -signal.SIGKILL if code is None else code


def _receive_pid_or_exit_code(status: socket.socket) -> int | None:
    """Read the next number, a worker's process id or exit code, from the process that monitors the worker.

    Return None if that process has died.
    """
    with suppress(ConnectionError):
        if message := status.recv(_MESSAGE_BYTES_MAX):
            return msgspec.json.decode(message, type=int)
    return None


# --- The server --------------------------------------------------------------------------------------------


def _serve_fork_requests(system: str, world: str, *workloads: str) -> None:
    from splitbrain.harness.night import work

    with suppress(Exception):  # the first worker meets the same error, and reports it
        _preload_modules(system, world, workloads)
    gc.freeze()  # a collection in a worker would copy every page that holds an object
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # the kernel reaps the monitors
    requests = socket.socket(fileno=os.dup(0))
    while descriptors := socket.recv_fds(requests, _MESSAGE_BYTES_MAX, _DESCRIPTORS)[1]:
        if os.fork() == 0:
            try:
                requests.close()
                _fork_and_monitor_worker(work.main, descriptors)
            finally:
                os._exit(0)
        for descriptor in descriptors:
            os.close(descriptor)


def _preload_modules(system: str, world: str, workloads: Sequence[str]) -> None:
    """Import the built-in system, world and workloads, and initialize Numba, so that forked workers start
    quickly.

    Users' modules are not imported, because they may start threads, which makes forking unsafe.
    """
    from numba.core.registry import cpu_target

    from splitbrain.harness import assembly, registry
    from splitbrain.harness.kernels import cache, dispatch

    dispatch.disable_interpreter()  # it would save no time, because Numba is loaded
    for name in workloads:
        if ":" not in name:
            assembly.find_workload(name)
    cache.get_cache_directory()
    cpu_target.target_context.refresh()  # the first load of a kernel spends most of its time here
    if ":" not in system:
        registry.create_system(system)
    if world == "netns":
        registry.create_world(world).find_setup_problem()  # the result of the probe is cached


def _fork_and_monitor_worker(main: Callable[[], None], descriptors: Sequence[int]) -> None:
    """Fork a worker process that calls `main`, and wait for it to exit.

    `descriptors` has the worker's standard streams, followed by a status socket. The worker's process id, and
    later its exit code, are written to that socket.
    """
    *streams, status = descriptors
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    pid = os.fork()
    if pid == 0:
        os.close(status)
        _run_worker(main, streams)
    for descriptor in (0, *streams):
        os.close(descriptor)
    os.write(status, b"%d" % pid)
    ended = os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT)
    assert ended is not None
    os.write(status, b"%d" % (ended.si_status if ended.si_code == os.CLD_EXITED else -ended.si_status))
    os.read(status, 1)
    os.waitpid(pid, 0)


def _run_worker(main: Callable[[], None], streams: Sequence[int]) -> NoReturn:
    code = 1
    try:
        for number, descriptor in enumerate(streams):
            os.dup2(descriptor, number)
            os.close(descriptor)
        main()
        code = 0
    except KeyboardInterrupt:
        signal.signal(signal.SIGINT, signal.SIG_DFL)
        signal.raise_signal(signal.SIGINT)
    except BaseException:
        traceback.print_exc()
    finally:
        with suppress(OSError):
            sys.stdout.flush()
            sys.stderr.flush()
        os._exit(code)


if __name__ == "__main__":
    _serve_fork_requests(*sys.argv[1:])
