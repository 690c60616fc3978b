"""The names and links of a store do not reach the user's other files."""

import base64
import gzip
import json
import os
import shutil
from pathlib import Path

import pytest

from splitbrain.harness import store
from splitbrain.harness.cli import main
from splitbrain.harness.reading import report
from splitbrain.harness.reading.index import digests
from splitbrain.harness.reading.report import embedded_run, run_files
from splitbrain.harness.store import night, night_files

SAMPLE = Path(__file__).parents[1] / "execution" / "stored" / "replay-format-2"
STAMP = "20260101T000000"
SECRET = "MY-PRIVATE-NOTE"


@pytest.fixture
def run(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("mine").mkdir()
    Path("mine/notes.json").write_text(json.dumps({"note": SECRET}))
    return shutil.copytree(SAMPLE, Path("store/register-scenario") / STAMP)


def link(path, target):
    path.unlink(missing_ok=True)
    path.symlink_to(Path(target).absolute())


def assert_untouched():
    assert {path.name: json.loads(path.read_text()) for path in Path("mine").iterdir()} == {
        "notes.json": {"note": SECRET}
    }


@pytest.mark.parametrize("name", embedded_run.FILES)
def test_a_page_embeds_no_linked_file(name, run):
    link(run / name, "mine/notes.json")
    assert SECRET.encode() not in gzip.decompress(base64.b64decode(embedded_run.pack_run_files(run)))


@pytest.mark.parametrize("name", ["test.json", "verdicts.json", "history.jsonl"])
def test_a_linked_file_is_read_only_with_trust(name, run, capsys):
    link(run / name, shutil.move(run / name, "mine"))
    commands = [
        ["check", str(run)],
        ["export", str(run), "out.edn"],
        ["export", f"{run}/history.jsonl", "o.edn"],
    ]
    if name != "history.jsonl":
        commands.append(["compare", str(run), str(run)])
        assert main(["index"]) == 0
        assert digests.read(Path("store")) == {}
    for command in commands:
        assert main(command) == 65
        assert "a link that leaves its directory" in capsys.readouterr().err
    assert any("leaves its directory" in warning for warning in run_files.load(run).warnings)
    for command in commands:
        assert main([*command, "--trust"]) == (1 if command[0] == "check" else 0)  # the run is invalid
    assert main(["index", "--trust"]) == 0
    assert len(digests.read(Path("store"))) == 1


@pytest.mark.parametrize("name", ["verdicts.json", "lock"])
def test_a_pipe_does_not_block(name, run):
    (run / "verdicts.json").unlink()
    os.mkfifo(run / name)
    assert main(["check", str(run)]) == 65
    assert main(["index"]) == 0


def test_a_nodes_name_does_not_leave_the_run(run):
    record = json.loads((run / "test.json").read_text())
    (run / "test.json").write_text(json.dumps(record | {"nodes": ["../../../../mine"]}))
    (run / "nodes").mkdir()
    assert SECRET not in report.write(run).read_text()


def test_a_record_is_not_written_through_a_link(run):
    results = store.read_results(run)
    for name in ("verdicts.json", f".verdicts.json.{os.getpid()}"):
        link(run / name, "mine/notes.json")
    store.write_results(run, results)
    assert store.read_results(run) == results
    assert_untouched()


@pytest.mark.parametrize(
    ("name", "target"), [("runs.jsonl", "mine/notes.json"), ("nights", "mine"), (f"nights/{STAMP}", "mine")]
)
def test_the_index_is_not_written_through_a_link(name, target, run):
    Path("store", name).parent.mkdir(exist_ok=True)
    link(Path("store", name), target)
    assert main(["index"]) == 65
    assert_untouched()


@pytest.mark.parametrize(
    "fields",
    [
        {"night": "../../mine"},
        {"night": "x" * 5000},
        {"run": "../mine"},
        {"run": "/etc"},
        {"run": "x" * 5000},
    ],
    ids=lambda fields: str(fields)[:30],
)
def test_a_line_of_the_index_with_a_path_for_a_name_is_damaged(fields, run):
    assert main(["index"]) == 0
    line = json.loads(Path("store/runs.jsonl").read_text())
    Path("store/runs.jsonl").write_text(json.dumps(line | fields) + "\n")
    assert digests.read(Path("store")) == {}
    assert main(["index"]) == 0
    assert list(digests.read(Path("store"))) == [line["run"]]
    assert_untouched()


@pytest.mark.parametrize("name", ["lock", "output/0.txt"])
def test_a_night_is_not_resumed_through_a_link(name, run, capsys):
    plan = night.PlanRecord(path=None, text="")
    keeper = night_files.create_night(
        Path("store"), night.NightRecord(started="", plan=plan, budget_seconds=0, versions={}, entries=[])
    )
    keeper.close()
    (keeper.folder / "output").mkdir()
    link(keeper.folder / name, "mine/notes.json")
    assert main(["night", "--resume"]) == 64
    assert "a link that leaves its directory" in capsys.readouterr().err
    assert_untouched()


def test_a_night_names_no_run_outside_its_store(run):
    entry = night.EntryRecord(
        system="", world="", workload="", nemesis="", seed=1, runs=[night.RunRecord(folder="../mine")]
    )
    plan = night.PlanRecord(path=None, text="")
    record = night.NightRecord(started="", plan=plan, budget_seconds=0, versions={}, entries=[entry])
    keeper = night_files.create_night(Path("store"), record)
    keeper.close()
    with pytest.raises(store.StoreError, match="not the name of a run"):
        night_files.read(keeper.folder)


def test_clean_deletes_nothing_behind_a_link(run):
    elsewhere = shutil.copytree(run, Path("elsewhere") / STAMP)
    link(Path("store/linked"), "elsewhere")
    assert main(["clean", "--all"]) == 0
    assert not run.exists()
    assert (elsewhere / "test.json").exists()
