"""The program of a worker process, whose standard input is a socket to the pool.

The pool sends the file of the worker's `expectation`, and then pickled jobs, one at a time. The worker sends
each update and waits for `CONFIRM`, and sends None when the job has ended, or `RETIRE` if it must get no
further job. If the socket closes during a job, the pool's owner is dead. The worker then kills itself, which
also ends its cluster.
"""

from __future__ import annotations

import math
import os
import pickle
import signal
import socket
import subprocess
import sys
import threading
from contextlib import suppress
from multiprocessing import current_process, spawn
from multiprocessing.connection import Connection
from queue import SimpleQueue
from typing import IO, Any

from splitbrain.harness.support.import_path import build_worker_environment, restore_user_pythonpath
from splitbrain.harness.support.secrecy import HidingStream
from splitbrain.harness.workers import expectation

CONFIRM, INTERRUPT = "confirm", "interrupt"
RETIRE = Ellipsis


def start_interpreter(
    module: str, channel: Connection | socket.socket, output: IO[bytes] | int | None
) -> subprocess.Popen[bytes]:
    """Run `module` in a new Python process that has `channel` as its standard input."""
    return subprocess.Popen(
        [sys.executable, "-P", "-m", module],
        stdin=channel.fileno(),
        stdout=output,
        stderr=output,
        env=build_worker_environment(),
        # This keeps Ctrl-C away. A new session would do too, but priorities count only within one.
        process_group=0,
    )


def serve_jobs() -> None:
    """Run the pool's jobs until it closes the socket."""
    signal.signal(signal.SIGINT, signal.default_int_handler)  # a script's background job ignores it
    restore_user_pythonpath()
    with socket.socket(fileno=os.dup(0)) as channel:
        for descriptor in socket.recv_fds(channel, 1, 1)[1]:
            expectation.attach(descriptor)
        pool = Connection(channel.detach())
    with open(os.devnull) as nothing:  # a program that inherited the socket would hide this one's death
        os.dup2(nothing.fileno(), 0)
    jobs: SimpleQueue[tuple[dict[str, Any], bytes, str | None] | None] = SimpleQueue()
    confirmations: SimpleQueue[None] = SimpleQueue()
    is_busy, main_thread = threading.Event(), threading.get_ident()

    def receive_messages() -> None:
        signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT})  # it must wake the main thread
        with suppress(EOFError, OSError):
            while True:
                if (message := pool.recv()) == CONFIRM:
                    confirmations.put(None)
                elif message != INTERRUPT:
                    is_busy.set()
                    jobs.put(message)
                elif not is_busy.is_set():
                    break  # Ctrl-C may have made the pool miss the end of the job
                elif not expectation.is_abandoned():
                    # The watchdog interrupts an abandoned worker. The requests that piled up during a stop
                    # would come in one burst, and end the clean-up before it can protect itself.
                    signal.pthread_kill(main_thread, signal.SIGINT)
        if is_busy.is_set():
            os.kill(os.getpid(), signal.SIGKILL)
        jobs.put(None)

    def send(message: object) -> None:
        expectation.expect(math.inf, "while it waited for its pool")  # whose owner may be busy
        pool.send(message)

    def send_update(update: object) -> None:
        send(update)
        confirmations.get()

    # The last lines of a worker that has died are reported.
    sys.stdout, sys.stderr = HidingStream.wrap(sys.stdout), HidingStream.wrap(sys.stderr)
    try:
        threading.Thread(target=receive_messages, daemon=True).start()
        for main_module, pickled, output in iter(jobs.get, None):
            if output is not None:
                _redirect_output(output)
            _import_main_module(main_module)
            job = pickle.loads(pickled)
            job.run(send_update)
            _compile_interpreted_kernels()
            is_busy.clear()
            send(None if job.is_process_reusable() else RETIRE)
    except KeyboardInterrupt:  # dies as Python would, but without a traceback
        signal.signal(signal.SIGINT, signal.SIG_DFL)
        signal.raise_signal(signal.SIGINT)


def _compile_interpreted_kernels() -> None:
    """Start the background compiler now. Later jobs need its code, and a fork runs no exit handlers."""
    # The module is loaded only once a kernel was missing from the cache.
    if deferred := sys.modules.get("splitbrain.harness.support.kernels.deferred"):
        deferred.start_compiling()


def _redirect_output(path: str) -> None:
    with open(path, "wb") as file:
        for stream in (sys.stdout, sys.stderr):
            stream.flush()
            os.dup2(file.fileno(), stream.fileno())


def describe_main_module() -> dict[str, Any]:
    """Return what a worker needs to import this program's `__main__`, as `multiprocessing` does."""
    return {key: value for key, value in spawn.get_preparation_data("worker").items() if key != "authkey"}


def _import_main_module(description: dict[str, Any]) -> None:
    # With this flag, a script without a `__main__` guard gets an error, and does not start workers forever.
    vars(current_process())["_inheriting"] = True
    spawn.prepare(description)
    del vars(current_process())["_inheriting"]


if __name__ == "__main__":
    serve_jobs()
