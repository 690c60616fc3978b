"""Nights that end, begin and fail at the worst moments."""

from __future__ import annotations

import errno
import io
import os
import pickle
import shutil
import tarfile
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future
from pathlib import Path
from types import SimpleNamespace
from typing import IO, Any

import msgspec
import pytest

from splitbrain.harness import cli
from splitbrain.harness.campaigns.night import order
from splitbrain.harness.campaigns.night.scheduler import Scheduler
from splitbrain.harness.campaigns.night.work import EntryJob
from splitbrain.harness.cli import night as command_line
from splitbrain.harness.reading.index import nights as index_nights
from splitbrain.harness.store import StoreError, night_files
from splitbrain.harness.store import night as record
from splitbrain.harness.store.night import EntryRecord, NightRecord, PlanRecord, RunRecord
from splitbrain.harness.workers.dask import RemoteWorker


def entry(workload: str = "set", **what: Any) -> EntryRecord:
    return EntryRecord(system="memory", world="memory", workload=workload, nemesis="none", seed=7, **what)


def planned(*entries: EntryRecord) -> NightRecord:
    return NightRecord(
        started="", plan=PlanRecord(path=None, text=""), budget_seconds=3600, versions={}, entries=[*entries]
    )


# --- 1. Interrupted, and killed before all has ended (as CI systems do after ten seconds)


class Slow:
    """Goes on until it is interrupted, and then tells that its run was invalid."""

    def __init__(self, job: EntryJob, seen: Callable[[], None]) -> None:
        reading, self._writing = os.pipe()
        self.stdout: IO[bytes] = os.fdopen(reading, "rb", buffering=0)
        self._entry, self._told, self._seen = job.entry, False, seen

    def interrupt(self) -> None:
        os.close(self._writing)

    def receive_update(self) -> EntryRecord | None:
        if self._told:
            return None
        self._told = True
        told = RunRecord(folder="set-none/1", outcome="invalid")
        return msgspec.structs.replace(self._entry, state="done", outcome="invalid", runs=[told])

    def confirm_update_saved(self) -> None:
        self._seen()

    def wait_for_exit(self) -> None:
        self.stdout.close()


def test_what_is_told_while_a_night_ends_is_in_the_record_before_the_process_goes_on(tmp_path: Path) -> None:
    """Rule 3 of the scheduler."""
    on_disk: list[str] = []

    def seen() -> None:
        (folder,) = night_files.list_nights(tmp_path)
        on_disk.extend(one.state for one in night_files.read(folder).entries)

    machines: Any = SimpleNamespace(
        get_concurrency_limit=lambda: 1, start_worker=lambda job, output: Slow(job, seen)
    )
    keeper = night_files.create_night(tmp_path, planned(entry()))
    night = Scheduler(keeper, tmp_path, machines)
    assert night._start_entries()
    night._stop_workers()
    keeper.close()
    assert on_disk == ["done"]


# --- 2. --resume while the night is about to end


def test_who_goes_on_with_a_night_has_what_was_written_last(tmp_path: Path) -> None:
    options = cli.dispatch._build_parser().parse_args(["night", "--resume", f"--store={tmp_path}"])
    keeper = night_files.create_night(tmp_path, planned(entry(state="running"), entry("wr")))
    taken: list[night_files.NightRecordWriter] = []
    thread = threading.Thread(
        target=lambda: taken.append(command_line._open_night_to_resume(tmp_path, options))
    )
    thread.start()
    time.sleep(0.5)  # it has read the record, and waits for the lock
    keeper.record.entries[0].state = "done"
    keeper.record.entries[0].outcome = "invalid"
    keeper.save()
    keeper.close()
    thread.join()
    taken[0].close()
    assert night_files.read(keeper.folder).entries[0].outcome == "invalid"


# --- 3. A night was killed while it repeated a failure


def test_what_failed_in_a_night_that_was_killed_comes_first() -> None:
    runs = [RunRecord(folder="a", outcome="invalid"), RunRecord(folder="b")]
    killed = planned(entry(state="interrupted", reason="the night was killed", outcome="invalid", runs=runs))
    (first, _) = order.order_entries([entry("wr"), entry()], [killed])
    assert (first.workload, first.because) == ("set", record.NOT_VALID_BEFORE)


# --- 4. --resume with a version that has no such option any more


def test_a_night_of_another_version_is_refused_in_a_sentence(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    night_files.create_night(tmp_path, planned(entry(options=["--gone=1"]))).close()
    assert cli.main(["night", "--resume", f"--store={tmp_path}"]) == 64
    assert "--gone" in capsys.readouterr().err


# --- 5. A cluster's results on a full disk


def remote(root: Path, *folders: str) -> RemoteWorker:
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w:gz") as archive:
        for folder in folders:
            archive.addfile(tarfile.TarInfo(f"{folder}/test.json"), io.BytesIO())
    runs = [RunRecord(folder=folder, outcome="valid") for folder in folders]
    future: Future[bytes] = Future()
    future.set_result(pickle.dumps(((entry(state="done", runs=runs), packed.getvalue(), None), None)))
    client: Any = SimpleNamespace(submit=lambda *_, **__: future)
    return RemoteWorker(client, EntryJob(entry=entry(), store=str(root), seconds=1))


def test_results_that_have_no_room_are_told_as_that(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def full(*_: Any, **__: Any) -> None:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    monkeypatch.setattr(shutil, "copyfileobj", full)
    machines: Any = SimpleNamespace(
        get_concurrency_limit=lambda: 1, start_worker=lambda job, output: remote(tmp_path, "set-none/x")
    )
    night = Scheduler(night_files.create_night(tmp_path, planned(entry())), tmp_path, machines)
    with pytest.raises(StoreError):
        list(night.run_entries())


# --- 6. Two workers' runs of the same second


def test_runs_that_come_back_keep_names_by_which_they_are_found(tmp_path: Path) -> None:
    name = "set-none/20260302T220000"
    for _ in range(2):
        worker = remote(tmp_path, name, f"{name}-2")
        worker.receive_update()
        worker.wait_for_exit()
    assert len(list(index_nights._list_run_directories(tmp_path))) == 4


# --- 7. A damaged record of an earlier night


def test_a_damaged_night_does_not_keep_the_next_from_beginning(tmp_path: Path) -> None:
    """(A damaged one says nothing.)"""
    keeper = night_files.create_night(tmp_path, planned(entry()))
    keeper.close()
    file = keeper.folder / "night.json"
    file.write_bytes(file.read_bytes().replace(b"memory", b"\xffemory", 1))
    assert night_files.read_recent_nights(tmp_path) == []


# --- 8. What interrupted a night is told as it was


def test_a_night_that_ended_on_a_full_disk_was_not_killed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def start_worker(job: EntryJob, output: Path) -> Any:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    machines: Any = SimpleNamespace(get_concurrency_limit=lambda: 1, start_worker=start_worker)
    night = Scheduler(night_files.create_night(tmp_path, planned(entry())), tmp_path, machines)
    with pytest.raises(StoreError):
        list(night.run_entries())
    (folder,) = night_files.list_nights(tmp_path)
    assert night_files.read(folder).entries[0].reason != "the night was killed"


# --- 9. A sweep that found nothing, and whose run for the report was in doubt


def test_a_run_in_doubt_is_done_again_with_its_own_seed() -> None:
    runs = [RunRecord(folder="a", seed=7, outcome="unknown")]
    before = entry(state="done", tried=100, seeds=100, runs=runs)
    (again,) = order.order_entries([entry(seeds=100)], [planned(before)])
    assert again.seed == 7
