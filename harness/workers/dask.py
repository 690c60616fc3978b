"""The pool of workers on a Dask cluster.

Rules
-----
1. A Dask worker runs a job in a child process with a temporary directory, and sends its updates back when it
   has ended. The machines need to share only the installed packages.
2. Dask's scheduler gives the job of a dead Dask worker to another one. Each result arrives only once.
3. If the pool's owner is interrupted or killed, the jobs end gracefully.
4. The child process has a `watchdog` on its machine. If the Dask worker itself stops responding, its jobs are
   given up, and it gets no more. If the whole cluster does, no job can start.
"""

from __future__ import annotations

import os
import pickle
import threading
from collections.abc import Iterator
from concurrent.futures import Future, InvalidStateError
from contextlib import closing, suppress
from pathlib import Path
from typing import Any
from uuid import uuid4

from splitbrain.harness.support import remedies
from splitbrain.harness.workers.dask_counts import SharedCounts
from splitbrain.harness.workers.dask_monitor import ClusterMonitor
from splitbrain.harness.workers.local import LocalPool
from splitbrain.harness.workers.pool import INTERRUPTED, Job, JobGroup, RejectedResult
from splitbrain.harness.worlds.guarded import open_guarded_directory

_CONNECT_SECONDS = 10.0
_POLL_SECONDS = 1.0
"""How often a Dask worker checks whether its task was cancelled."""


class DaskClusterUnavailable(Exception):
    """The Dask cluster cannot be used. The message gives the reason and the remedy."""


def connect(address: str) -> Any:
    """Return a `distributed.Client` for an address such as "tcp://scheduler:8786".

    Raises DaskClusterUnavailable.
    """
    try:
        import distributed
    except ImportError as error:
        remedy = remedies.suggest_python_install("distributed")
        raise DaskClusterUnavailable(f"--on={address}: needs Dask: {remedy}") from error
    client: Any = distributed.Client
    try:
        return client(address, timeout=_CONNECT_SECONDS, set_as_default=False)
    except (OSError, ValueError) as error:
        raise DaskClusterUnavailable(f"--on={address}: there is no scheduler: {error}") from error


class DaskWorkerPool:
    """A `pool.WorkerPool` that runs one job for each thread of a Dask cluster."""

    def __init__(self, address: str) -> None:
        """Connect to the Dask scheduler at `address`. Raises DaskClusterUnavailable."""
        self._address = address
        self._client = connect(address)
        self._monitor = ClusterMonitor(self._client)
        # The user's address may be that of a tunnel, which the workers cannot reach.
        self.shared_counts = SharedCounts(self._client.scheduler_info()["address"], f"splitbrain-{uuid4()}")

    def get_concurrency_limit(self) -> int:
        """Return at least 1, so that a task is queued even before any worker has joined."""
        return max(1, sum(self._monitor.count_threads_by_worker().values()))

    def start_worker(self, job: Job[Any], output: Path | None = None) -> RemoteWorker:
        """Submit the job. Raises DaskClusterUnavailable."""
        if why := self._monitor.explain_outage():
            raise DaskClusterUnavailable(f"--on={self._address}: {why}")
        return RemoteWorker(self._client, job, self._monitor)

    def close(self) -> None:
        self._monitor.close()
        with suppress(OSError):  # the scheduler does not respond
            self._client.close()


class RemoteWorker:
    """A handle on the Dask task that runs one job. Implements `pool.Worker`."""

    def __init__(self, client: Any, job: Job[Any], monitor: ClusterMonitor | None = None) -> None:
        self._death: str | None = None
        self._monitor = monitor
        reading, writing = os.pipe()  # nothing is ever written
        self.stdout = os.fdopen(reading, "rb", buffering=0)
        self._outcome: Future[bytes | str] = Future()
        """The task's result, or else why it has none."""
        self._outcome.add_done_callback(lambda future: os.close(writing))
        placement = {}
        if monitor is not None and monitor.has_silent_worker:  # Dask takes such a worker for an idle one
            placement = {"workers": [*monitor.count_threads_by_worker()], "allow_other_workers": True}
        self._future = client.submit(_run_job, pickle.dumps(job), pure=False, **placement)
        if monitor is not None:
            monitor.add_task(self._future.key, self._give_up)
        threading.Thread(target=self._await_result, daemon=True).start()
        self._updates = self._fetch_updates(job)

    def _await_result(self) -> None:
        try:
            self._end(self._future.result())
        except Exception as error:
            self._end(INTERRUPTED if self._future.cancelled() else f"{type(error).__name__}: {error}")

    def _end(self, outcome: bytes | str) -> None:
        with suppress(InvalidStateError):  # the first outcome counts
            self._outcome.set_result(outcome)

    def _give_up(self, why: str) -> None:
        self._end(why)
        with suppress(Exception):  # Dask's client may have lost its scheduler
            self._future.cancel()

    def _fetch_updates(self, job: Job[Any]) -> Iterator[Any]:
        if isinstance(outcome := self._outcome.result(), str):
            self._death = outcome
            return
        try:
            packed, self._death = pickle.loads(outcome)
        except Exception as error:
            self._death = f"{type(error).__name__}: {error}"
            return
        try:
            yield from job.unpack_updates(packed)
        except RejectedResult as error:
            self._death = str(error)

    def receive_update(self) -> Any:
        return next(self._updates, None)

    def confirm_update_saved(self) -> None:
        pass

    def interrupt(self) -> None:
        self._give_up(INTERRUPTED)

    def wait_for_exit(self) -> str | None:
        if self._monitor is not None:
            self._monitor.remove_task(self._future.key)
        self.stdout.close()
        return self._death


def _run_job(pickled_job: bytes) -> bytes:
    """Run a job on a Dask worker. Return a pickle of its packed updates and of how its process died."""
    from distributed import get_worker

    worker: Any = get_worker()
    task = worker.state.tasks[worker.get_current_task()]
    group: JobGroup[Job[Any]] = JobGroup(LocalPool(1))
    with open_guarded_directory() as scratch, closing(group):
        job = pickle.loads(pickled_job).relocate(Path(scratch))
        group.start(job, Path(scratch) / "output")
        while task.state in ("executing", "resumed"):
            for ended in group.wait(_POLL_SECONDS):
                return pickle.dumps((job.pack_updates(ended.updates), ended.death))
    raise InterruptedError("Dask cancelled the task")
