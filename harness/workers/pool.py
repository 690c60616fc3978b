"""The interface of a pool of workers. `local.LocalPool` and `dask.DaskWorkerPool` implement it.

Rules
-----
1. A job has a process to itself while it runs. The death of that process is a result of that job alone.
2. A worker does not get the terminal's Ctrl-C. The pool's owner passes it on with `Worker.interrupt`.
3. If the pool's owner dies, its workers end.
4. No worker is waited for without end. One that is stopped or far past its time dies with a `Stall`.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from multiprocessing import connection
from pathlib import Path
from typing import Any, Generic, Protocol, Self, TypeVar

import msgspec

from splitbrain.harness.workers.interrupts import defer_ctrl_c

Update = TypeVar("Update")
Update_co = TypeVar("Update_co", covariant=True)
SomeJob = TypeVar("SomeJob", bound="Job[Any]")

INTERRUPTED = "stopped by Ctrl-C"
_INTERRUPT_SPACING_SECONDS = 0.3


class RejectedResult(Exception):
    """An error for a result from another machine that is not safe to unpack."""


class Stall(str):
    """The death of a worker that its pool has given up, because it made no progress."""

    __slots__ = ()


class Job(msgspec.Struct, Generic[Update]):
    """A piece of work for a worker process. The job and its updates must be picklable."""

    def run(self, send_update: Callable[[Update], None]) -> None:
        """Do the work. `send_update` returns when the update, which must not be None, has been confirmed.

        Work that may send no update for `expectation.ORDINARY_SECONDS` must call `expectation.expect`.
        """
        raise NotImplementedError

    @property
    def niceness(self) -> int:
        return 0

    @property
    def is_light(self) -> bool:
        """Whether the job mostly waits after its set-up, so that several can share a busy core."""
        return False

    @property
    def cutoff_seconds(self) -> float:
        """The time from the job's start to its cut-off (`harness.workers.cutoff`)."""
        return math.inf

    def is_process_reusable(self) -> bool:
        """Return whether the worker that has just run this job may run another."""
        return True

    def relocate(self, scratch: Path) -> Self:
        """Return the job to run on another machine, where it may write only below `scratch`."""
        return self

    def pack_updates(self, updates: list[Update]) -> Any:
        """Return what the other machine sends back when the relocated job has ended."""
        return updates

    def unpack_updates(self, packed: Any) -> list[Update]:
        """Reverse `pack_updates` on the machine of the pool's owner. May raise RejectedResult."""
        return list(packed)


class Worker(Protocol[Update_co]):
    """A handle on one running job."""

    @property
    def stdout(self) -> Any:
        """A file object that becomes readable when `receive_update` would not block."""

    def receive_update(self) -> Update_co | None:
        """Wait for the job's next update. Return None if the job has ended."""

    def confirm_update_saved(self) -> None:
        """Let the job continue after its last update."""

    def interrupt(self) -> None:
        """Ask the job to end gracefully, as Ctrl-C does."""

    def wait_for_exit(self) -> str | None:
        """Release the worker, and kill its job if that still runs. Return how the worker died, if it did."""


class WorkerPool(Protocol):
    """A source of local or remote workers."""

    def get_concurrency_limit(self) -> int:
        """Return how many jobs may run now. It can change with the load, or as machines join."""

    def start_worker(self, job: Job[Update], output: Path | None = None) -> Worker[Update]:
        """Start the job. A local worker prints to `output`, or else to the terminal. Raises OSError."""

    def close(self) -> None:
        """Release the pool's idle processes and its connections."""


@dataclass
class JobResult(Generic[SomeJob]):
    """A job with the updates that it has sent."""

    job: SomeJob
    updates: list[Any] = field(default_factory=list)
    death: str | None = None
    """How the worker died, if it did."""
    began: float = field(default_factory=time.monotonic)


class JobGroup(Generic[SomeJob]):
    """The running jobs of a caller that needs their updates only when they have ended."""

    def __init__(self, pool: WorkerPool) -> None:
        self._pool = pool
        self.running: dict[Worker[Any], JobResult[SomeJob]] = {}

    def start(self, job: SomeJob, output: Path | None = None) -> None:
        with defer_ctrl_c():  # `close` waits only for the jobs that it knows
            self.running[self._pool.start_worker(job, output)] = JobResult(job)

    def wait(self, seconds: float | None = None) -> list[JobResult[SomeJob]]:
        """Wait up to `seconds` for a message from a worker. Return the jobs that have ended, if any."""
        ended = []
        workers = {worker.stdout: worker for worker in self.running}
        for stream in connection.wait(workers, seconds) if workers else ():
            worker = workers[stream]
            if (update := worker.receive_update()) is not None:
                self.running[worker].updates.append(update)
                worker.confirm_update_saved()
            else:
                ended.append(self.running.pop(worker))
                ended[-1].death = worker.wait_for_exit()
        return ended

    def close(self) -> None:
        """Abandon the jobs, wait until they have cleaned up, and close the pool. Ctrl-C ends the wait."""
        try:
            for _ in range(2):  # after only one interrupt, a run would still wait for the recovery
                for worker in self.running:
                    worker.interrupt()
                deadline = time.monotonic() + _INTERRUPT_SPACING_SECONDS
                while self.running and (seconds := deadline - time.monotonic()) > 0:
                    self.wait(seconds)
            while self.running:
                self.wait()
        finally:
            while self.running:
                self.running.popitem()[0].wait_for_exit()
            self._pool.close()
