"""Every reader opens history format 3, whose completions have a `response`, and takes it for no result."""

import shutil
from pathlib import Path

import pytest
from msgspec.structs import replace

from splitbrain.harness.history import BrokenHistory, History, Op, formats, lines, stored
from splitbrain.harness.history.op import encode
from splitbrain.harness.reading.report.responses import list_response_forms
from tests.harness.history.large_files import read_as_large

SAMPLE = Path(__file__).parent / "inputs" / "history-format-3.jsonl"
"""The start of a run on dqlite, followed by two overlapping faults."""


def list_operations(history):
    return [(op.type, op.f, op.key, op.value, op.code) for op in history.ops if op.process != "nemesis"]


@pytest.mark.parametrize("is_large", [False, True])
def test_a_stored_run_keeps_its_responses(tmp_path, monkeypatch, is_large):
    monkeypatch.setattr(stored, "_SCAN_BYTES", 0 if is_large else 1 << 30)
    shutil.copyfile(SAMPLE, tmp_path / "history.jsonl")
    (tmp_path / "test.json").write_text('{"world": "netns", "workload": "register", "history_format": 3}')
    for _ in ("writes the cache", "reads it"):
        history = formats.read(tmp_path, keep=True)
        assert b"".join(map(encode, history.ops)) == SAMPLE.read_bytes()
        forms = {
            (one.operation, one.outcome, one.form, bool(one.doubt)) for one in list_response_forms(history)
        }
        assert {
            ("write", "ok", "200 done", False),
            ("write", "unknown", "200 Error: database is locked", True),
        } <= forms
        assert [(begun.fault_id, ended.value) for begun, ended in history.nemesis] == [
            ("kill #1", {"nodes": ["n1"]}),
            ("kill #2", {"nodes": ["n2"]}),
        ]


@pytest.mark.parametrize("is_large", [False, True])
def test_the_general_reader_skips_them(monkeypatch, is_large):
    if is_large:
        read_as_large(monkeypatch)
    history = formats.read(SAMPLE)
    assert list_operations(history) == list_operations(History.read(SAMPLE))
    assert not [one for one in history.warnings if "response" in one]


@pytest.mark.parametrize("suffix", formats.WRITERS)
def test_an_export_reads_back(tmp_path, suffix):
    history, path = History.read(SAMPLE), tmp_path / f"export{suffix}"
    formats.WRITERS[suffix](history, path)
    assert list_operations(formats.read(path, keyed=True)) == list_operations(history)


def test_a_result_under_that_name_is_still_noticed(tmp_path):
    read = Op(0, 0, "invoke", 0, "read")
    (tmp_path / "h.jsonl").write_bytes(encode(read) + encode(replace(read, index=1, type="ok", response=7)))
    with pytest.raises(BrokenHistory, match="--field=value=response"):
        formats.read(tmp_path / "h.jsonl")


@pytest.mark.parametrize(("response", "is_plain"), [('200 {"a": "\\\\"}', True), ("200 \0", False)])
def test_the_scanner_accepts_the_quotes_of_a_json_body(response, is_plain):
    scanned, _ = lines.scan(encode(Op(0, 0, "ok", 0, "write", response=response, answerer="n2")))
    assert scanned.plain.tolist() == [is_plain]


def test_the_scanner_accepts_the_events_of_faults():
    scanned, _ = lines.scan(SAMPLE.read_bytes())
    assert scanned.plain[-4:].all()
