"""Every stored format has a version, and every command refuses a newer one and leaves it untouched."""

import json
import shutil
from pathlib import Path

import pytest
from msgspec.structs import replace

from splitbrain.harness import store
from splitbrain.harness.cli import main
from splitbrain.harness.faults import places
from splitbrain.harness.reading import report
from splitbrain.harness.reading.report import embedded_run
from splitbrain.harness.records import formats
from splitbrain.harness.store import night

SAMPLE = Path(__file__).parents[1] / "execution" / "stored" / "replay-format-4"
RUN = "store/register-scenario/20260101T000000"
NIGHT = "store/nights/20260102T000000"

OF_STORE = [["index"], ["clean"], ["compare", RUN, RUN], ["serve", "--port=0"]]
OF_RUN = [
    ["check", RUN],
    ["check", "--model=cas-register", RUN],
    ["check", f"{RUN}/history.jsonl"],
    ["check", "--trust", "store"],
    ["export", RUN, "history.edn"],
]


@pytest.fixture(autouse=True)
def whole_store(tmp_path, monkeypatch):
    """A store with a run, a night and an index, all written in today's formats."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("socketserver.BaseServer.serve_forever", lambda server: None)
    run = shutil.copytree(SAMPLE, Path(RUN))
    record = replace(store.read_test_record(run), format=formats.TEST, history_format=formats.HISTORY)
    store.write_test_record(run, record)
    store.write_results(run, replace(store.read_results(run), format=formats.VERDICTS))
    Path(NIGHT).mkdir(parents=True)
    plan = night.PlanRecord(path=None, text="")
    record = night.NightRecord(
        started=store.format_current_time(), plan=plan, budget_seconds=0, versions={}, entries=[]
    )
    store.write(Path(NIGHT, "night.json"), record)
    assert main(["index"]) == 0


def files():
    return {path: path.is_file() and path.read_bytes() for path in Path().rglob("*")}


def assert_refused(command, capsys):
    before = files()
    assert main(command) == (64 if command[0] == "night" else 65), command
    assert "use the newer version" in capsys.readouterr().err, command
    assert files() == before, command


@pytest.mark.parametrize("is_decodable", [True, False])
@pytest.mark.parametrize(
    ("file", "field", "version", "commands"),
    [
        (f"{RUN}/test.json", "format", formats.TEST, OF_RUN),
        (f"{RUN}/test.json", "history_format", formats.HISTORY, OF_RUN),
        (f"{RUN}/test.json", "trace_format", formats.TRACE, OF_RUN),
        (f"{RUN}/verdicts.json", "format", formats.VERDICTS, OF_RUN),
        (f"{NIGHT}/night.json", "format", formats.NIGHT, [["night", "--resume"]]),
        ("store/runs.jsonl", "format", formats.DIGEST, []),
    ],
)
def test_a_newer_file_is_refused_and_left_untouched(file, field, version, commands, is_decodable, capsys):
    content = json.loads(Path(file).read_text())
    assert content[field] == version
    Path(file).write_text(json.dumps((content if is_decodable else {}) | {field: version + 1}) + "\n")
    for command in [*commands, *OF_STORE]:
        assert_refused(command, capsys)


def test_a_newer_run_gets_no_report():
    Path(RUN, "verdicts.json").write_text('{"format": 99}')
    with pytest.raises(store.NewerFormat):
        report.write(Path(RUN))
    assert not Path(RUN, "report.html").exists()


def test_a_newer_page_is_refused(monkeypatch, capsys):
    with monkeypatch.context() as patch:
        patch.setattr(formats, "EMBEDDED_RUN", formats.EMBEDDED_RUN + 1)
        packed = embedded_run.pack_run_files(Path(RUN))
    Path("page.html").write_text(f'<script type="text/plain" id="run">{packed}</script>')
    assert_refused(["check", "page.html"], capsys)


@pytest.mark.parametrize("command", ["replay", "shrink"])
def test_a_newer_scenario_is_refused(command, capsys):
    Path("scenario.json").write_text('{"version": 99}')
    assert_refused([command, "scenario.json"], capsys)


def test_a_nodes_places_have_a_version_and_newer_ones_are_not_read():
    log, file = Path("log"), Path("places.jsonl")
    places.note_places(log, reached=["call:sync data"])
    assert json.loads(file.read_text()) == {"format": places.FORMAT, "reached": ["call:sync data"]}
    file.write_text(file.read_text() + json.dumps({"format": places.FORMAT + 1, "reached": ["new"]}) + "\n")
    assert [note.reached for note in places.read_notes(log)] == [["call:sync data"]]
