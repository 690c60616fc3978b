"""The stored record of a run's set-up."""

import json
from pathlib import Path

import msgspec
import pytest

from splitbrain.harness.reading.report import run_files
from splitbrain.harness.store.errors import NewerFormat
from splitbrain.harness.store.setup_record import FILE, SecretPosition, SetupRecord, read_secrets


@pytest.mark.parametrize("version", [1, 2])
def test_the_sample_opens_whole_and_a_newer_format_is_refused(tmp_path, version):
    sample = Path(__file__).with_name(f"setup-format-{version}.json").read_text()
    (tmp_path / FILE).write_text(sample)
    assert json.loads(msgspec.json.encode(run_files.load(tmp_path).setup)) == {
        "steps": [],
        "client": "",
    } | json.loads(sample)
    (tmp_path / FILE).write_text('{"format": 3}')
    with pytest.raises(NewerFormat):
        run_files.load(tmp_path)


def test_only_the_runs_own_files_are_read_for_secrets(tmp_path):
    (run := tmp_path / "run").mkdir()
    for path in (tmp_path / "other", run / "history.jsonl"):
        path.write_text("a hunter2")
    positions = [SecretPosition(name, 2, 7) for name in ("../other", "history.jsonl")]
    assert read_secrets(run, SetupRecord(secrets=positions)) == ["hunter2"]
