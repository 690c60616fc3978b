"""The pool of worker processes that sweeps and the shrinking of real runs use."""

from __future__ import annotations

import multiprocessing
import os
import signal
import threading
import time
from concurrent.futures import ProcessPoolExecutor
from multiprocessing.connection import Connection

is_aborted = threading.Event()
"""Set in a worker process once the parent has aborted the pool's work."""

_INTERRUPT_SPACING_SECONDS = 0.3


def start_pool(jobs: int, abort: Connection | None = None) -> ProcessPoolExecutor:
    """Start a pool of `jobs` workers, which end when this process dies.

    `abort` is the reading end of a pipe. When its other end is closed, each worker abandons its run and shuts
    its cluster down. Such workers do not get the terminal's Ctrl-C.
    """
    return ProcessPoolExecutor(jobs, multiprocessing.get_context("spawn"), _init_worker, (abort,))


def _init_worker(abort: Connection | None) -> None:
    # The parent handles Ctrl-C. A run in progress installs its own handler, and ends.
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    threading.Thread(target=_exit_with_parent, daemon=True).start()
    if abort is not None:
        os.setpgid(0, 0)
        threading.Thread(target=_interrupt_on_abort, args=(abort,), daemon=True).start()


def _exit_with_parent() -> None:
    """Wait for the parent process to die, and then end this worker process.

    The worker would otherwise wait for work forever, because the other workers keep the queue open.
    """
    parent = multiprocessing.parent_process()
    assert parent is not None
    parent.join()
    os._exit(1)


def _interrupt_on_abort(abort: Connection) -> None:
    abort.poll(None)
    is_aborted.set()
    for _ in range(2):  # after only one, a run would still wait for the recovery
        os.kill(os.getpid(), signal.SIGINT)
        time.sleep(_INTERRUPT_SPACING_SECONDS)
