"""Runs a night's entries on the workers of a Dask cluster.

Rules
-----
1. A worker runs an entry in a child process (`harness.night.process`) with a temporary store, and sends the
   runs back as an archive. The machines need to share only the installed packages.
2. Dask's scheduler gives the entry of a dead worker to another one. Each result arrives only once.
3. If the night is interrupted or killed, the workers end their entries gracefully.
"""

from __future__ import annotations

import io
import os
import re
import select
import shutil
import tarfile
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import IO, Any

import msgspec

from splitbrain.harness import store
from splitbrain.harness.night.process import LocalWorkerProcess, mark_interrupted_if_running
from splitbrain.harness.night.work import EntryJob
from splitbrain.harness.store.night import EntryRecord
from splitbrain.harness.workers import dask

_POLL_SECONDS = 1.0
"""How often a worker checks whether its task was cancelled."""


class DaskJobResult(msgspec.Struct):
    """A Dask worker's result for one plan entry: the updated entry and an archive of its runs."""

    entry: EntryRecord
    runs: bytes
    """The directories of the entry's runs, as a compressed tar file."""


class _UnsafePathError(Exception):
    """An error for a Dask worker's result that contains a path outside the run's directory."""


class DaskWorkerPool:
    """The workers of a Dask cluster. Implements `harness.night.process.WorkerPool`."""

    def __init__(self, address: str) -> None:
        """Connect to the Dask scheduler at `address`.

        Raises `harness.workers.dask.DaskClusterUnavailable`.
        """
        self._client = dask.connect(address)

    def get_concurrency_limit(self) -> int:
        """Return how many plan entries may run at once: one per Dask worker thread, and at least 1."""
        return dask.count_worker_threads(self._client)

    def start_worker(self, job: EntryJob, output: Path) -> RemoteWorker:
        return RemoteWorker(self._client, job)

    def close(self) -> None:
        self._client.close()


class RemoteWorker:
    """A handle on the Dask task that runs one plan entry. Implements `harness.night.process.Worker`."""

    def __init__(self, client: Any, job: EntryJob) -> None:
        self._root = Path(job.store)
        self._died: str | None = None
        reading, self._writing = os.pipe()
        self.stdout: IO[bytes] = os.fdopen(reading, "rb", buffering=0)
        self._future = client.submit(_run_job, msgspec.json.encode(job), pure=False)
        self._future.add_done_callback(lambda future: os.close(self._writing))
        self._heard = False

    def receive_update(self) -> EntryRecord | None:
        if self._heard:
            return None
        self._heard = True
        self.stdout.read(1)  # waits until the pipe is closed; nothing is ever written
        try:
            result = msgspec.msgpack.decode(self._future.result(), type=DaskJobResult)
        except Exception as error:  # any error of the worker becomes the entry's reason
            self._died = (
                "stopped by Ctrl-C" if self._future.cancelled() else f"{type(error).__name__}: {error}"
            )
            return None
        try:
            _unpack_runs(result, self._root)
        except OSError as error:
            raise store.make_unwritable_error(self._root, error) from error
        except _UnsafePathError as error:
            self._died = str(error)
            return None
        return result.entry

    def confirm_update_saved(self) -> None:
        pass

    def interrupt(self) -> None:
        self._future.cancel()

    def wait_for_exit(self) -> str | None:
        self.stdout.close()
        return self._died


def _unpack_runs(result: DaskJobResult, root: Path) -> None:
    """Extract the run directories in a worker's result into the store at `root`.

    If the store already has a directory with a run's name, a number is appended to the name.
    """
    with tarfile.open(fileobj=io.BytesIO(result.runs)) as archive:
        for run in result.entry.runs:
            if run.folder is None:
                continue
            there, number = _check_path_stays_inside(run.folder), 1
            first = re.sub(r"(T\d{6})-\d+$", r"\1", there)
            while True:
                with suppress(FileExistsError):
                    (root / run.folder).mkdir(parents=True)
                    break
                number += 1
                run.folder = f"{first}-{number}"
            try:
                _extract_directory(archive, there, root / run.folder)
            except (OSError, _UnsafePathError):
                shutil.rmtree(root / run.folder, ignore_errors=True)
                raise


def _extract_directory(archive: tarfile.TarFile, folder: str, target: Path) -> None:
    """Copy the archive's `folder` into `target`, and write nowhere else.

    tarfile's own `filter="data"` needs Python 3.11.4, and Debian 12 has 3.11.2. Owners and special modes are
    dropped. So are sockets, devices and links that leave the run, which a node's data directory may contain.
    """
    inside = target.resolve()
    links: dict[Path, str] = {}
    for member in archive.getmembers():
        if not member.name.startswith(f"{folder}/"):
            continue
        path = inside / _check_path_stays_inside(member.name.removeprefix(f"{folder}/"))
        (path if member.isdir() else path.parent).mkdir(parents=True, exist_ok=True)
        if member.issym():
            links[path] = member.linkname
        elif (member.isfile() or member.islnk()) and (content := archive.extractfile(member)):
            with content, path.open("wb") as file:
                shutil.copyfileobj(content, file)
            path.chmod(member.mode & 0o755 | 0o600)
            os.utime(path, (member.mtime, member.mtime))
    # Links come last, so that no file is written through one. A link's own directory is never a link.
    for path, destination in links.items():
        with suppress(FileExistsError):
            path.symlink_to(destination)
    for path in [one for one in links if not Path(os.path.realpath(one)).is_relative_to(inside)]:
        path.unlink()


def _check_path_stays_inside(name: str) -> str:
    """Return the path `name` unchanged. Raises _UnsafePathError if it is absolute or has a ".." component."""
    if os.path.isabs(name) or ".." in Path(name).parts:
        raise _UnsafePathError(f"the worker sent a path outside its run: {name!r}")
    return name


# --- On the worker's machine -------------------------------------------------------------------------------


def _run_job(encoded_job: bytes) -> bytes:
    """Run one job on a Dask worker. `encoded_job` is the `EntryJob` as JSON. Return the `DaskJobResult` as
    MessagePack."""
    from distributed import get_worker

    worker: Any = get_worker()
    task = worker.state.tasks[worker.get_current_task()]
    job = msgspec.json.decode(encoded_job, type=EntryJob)
    entry = job.entry
    with TemporaryDirectory(prefix="splitbrain-") as name:
        root = Path(name) / "store"
        process = LocalWorkerProcess(msgspec.structs.replace(job, store=str(root)), Path(name) / "output")
        wanted = True
        while True:
            if select.select([process.stdout], [], [], _POLL_SECONDS)[0]:
                update = process.receive_update()
                if update is None:
                    break
                entry = update
                process.confirm_update_saved()
            elif wanted and task.state != "executing":
                wanted = False
                process.interrupt()
        mark_interrupted_if_running(entry, process.wait_for_exit())
        packed = io.BytesIO()
        with tarfile.open(fileobj=packed, mode="w:gz", compresslevel=1) as archive:
            for run in entry.runs:
                if run.folder is not None:
                    archive.add(root / run.folder, run.folder)
    return msgspec.msgpack.encode(DaskJobResult(entry, packed.getvalue()))
