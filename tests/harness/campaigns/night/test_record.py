"""The record of a night is true, whoever was killed when."""

from __future__ import annotations

import signal
import subprocess
import sys
from pathlib import Path

import pytest

from splitbrain.harness.store import StoreError, night_files
from splitbrain.harness.store.night import EntryRecord, NightRecord, PlanRecord

NIGHT = NightRecord(
    started="2026-01-01T22:00:00+0000",
    plan=PlanRecord(path=None, text=""),
    budget_seconds=60.0,
    versions={},
    entries=[
        EntryRecord(
            system="memory", world="memory", workload="set", nemesis="kill", seed=1, state=state, options=[]
        )
        for state in ("done", "running", "planned")
    ],
)

GOES_ON = """
import sys
from pathlib import Path
from splitbrain.harness import store
from splitbrain.harness.store import night as record, night_files
folder = Path(sys.argv[1])
keeper = night_files.NightRecordWriter(folder, store.read(folder / "night.json", record.NightRecord))
print("begun", flush=True)
sys.stdin.read()
"""


def test_what_ran_when_a_night_was_killed_has_been_interrupted(tmp_path: Path) -> None:
    keeper = night_files.create_night(tmp_path, NIGHT)
    keeper.close()
    (folder,) = night_files.list_nights(tmp_path)
    assert folder == keeper.folder
    argv = [sys.executable, "-c", GOES_ON, str(folder)]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as night:
        assert night.stdout is not None and night.stdout.readline() == b"begun\n"
        assert night_files.is_running(folder)
        assert [entry.state for entry in night_files.read(folder).entries] == ["done", "running", "planned"]
        with pytest.raises(StoreError, match="is running in another process"):
            night_files.NightRecordWriter(folder, NIGHT)

        night.send_signal(signal.SIGKILL)
    assert not night_files.is_running(folder)
    assert [entry.state for entry in night_files.read(folder).entries] == ["done", "interrupted", "planned"]


def test_a_record_that_cannot_be_written_leaves_the_one_before(tmp_path, monkeypatch):
    keeper = night_files.create_night(tmp_path, NIGHT)
    before = (keeper.folder / "night.json").read_bytes()
    (tmp_path / "full").mkdir()  # makes the write fail, as a full disk does
    monkeypatch.setattr(
        "splitbrain.harness.store.paths.choose_temporary_path", lambda path: tmp_path / "full"
    )
    keeper.record.finished = "2026-01-02T06:00:00+0000"
    with pytest.raises(StoreError, match="cannot write the store"):
        keeper.save()
    keeper.close()
    assert (keeper.folder / "night.json").read_bytes() == before
