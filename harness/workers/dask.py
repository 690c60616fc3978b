"""The pool of workers on a Dask cluster.

Rules
-----
1. A Dask worker runs a job in a child process with a temporary directory, and sends its updates back when it
   has ended. The machines need to share only the installed packages.
2. Dask's scheduler gives the job of a dead Dask worker to another one. Each result arrives only once.
3. If the pool's owner is interrupted or killed, the jobs end gracefully.
"""

from __future__ import annotations

import os
import pickle
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from splitbrain.harness.workers.local import LocalPool
from splitbrain.harness.workers.pool import INTERRUPTED, Job, JobGroup, RejectedResult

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
        raise DaskClusterUnavailable(f"--on={address}: needs Dask: pip install distributed") from error
    client: Any = distributed.Client
    try:
        return client(address, timeout=_CONNECT_SECONDS, set_as_default=False)
    except (OSError, ValueError) as error:
        raise DaskClusterUnavailable(f"--on={address}: there is no scheduler: {error}") from error


def count_worker_threads(client: Any) -> int:
    """Return the total number of threads on the Dask cluster's workers.

    The result is at least 1, so that a task is queued even before any worker has joined.
    """
    of_workers: dict[str, int] = client.nthreads()
    return max(1, sum(of_workers.values()))


class DaskWorkerPool:
    """A `pool.WorkerPool` that runs one job for each thread of a Dask cluster."""

    def __init__(self, address: str) -> None:
        """Connect to the Dask scheduler at `address`. Raises DaskClusterUnavailable."""
        self._client = connect(address)

    def get_concurrency_limit(self) -> int:
        return count_worker_threads(self._client)

    def start_worker(self, job: Job[Any], output: Path | None = None) -> RemoteWorker:
        return RemoteWorker(self._client, job)

    def close(self) -> None:
        self._client.close()


class RemoteWorker:
    """A handle on the Dask task that runs one job. Implements `pool.Worker`."""

    def __init__(self, client: Any, job: Job[Any]) -> None:
        self._death: str | None = None
        reading, writing = os.pipe()  # nothing is ever written
        self.stdout = os.fdopen(reading, "rb", buffering=0)
        self._future = client.submit(_run_job, pickle.dumps(job), pure=False)
        self._future.add_done_callback(lambda future: os.close(writing))
        self._updates = self._fetch_updates(job)

    def _fetch_updates(self, job: Job[Any]) -> Iterator[Any]:
        try:
            packed, self._death = pickle.loads(self._future.result())
        except Exception as error:
            self._death = INTERRUPTED if self._future.cancelled() else f"{type(error).__name__}: {error}"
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
        self._future.cancel()

    def wait_for_exit(self) -> str | None:
        self.stdout.close()
        return self._death


def _run_job(pickled_job: bytes) -> bytes:
    """Run a job on a Dask worker. Return a pickle of its packed updates and of how its process died."""
    from distributed import get_worker

    worker: Any = get_worker()
    task = worker.state.tasks[worker.get_current_task()]
    group: JobGroup[Job[Any]] = JobGroup(LocalPool(1))
    with TemporaryDirectory(prefix="splitbrain-") as scratch, closing(group):
        job = pickle.loads(pickled_job).relocate(Path(scratch))
        group.start(job, Path(scratch) / "output")
        while task.state in ("executing", "resumed"):
            for ended in group.wait(_POLL_SECONDS):
                return pickle.dumps((job.pack_updates(ended.updates), ended.death))
    raise InterruptedError("Dask cancelled the task")
