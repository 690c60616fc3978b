"""Commands on a run of which only the report is left."""

import json
import re
import shutil
from pathlib import Path

import pytest
from msgspec.structs import replace

from splitbrain.harness import registry, store
from splitbrain.harness.campaigns.keeping.problem import read_problem
from splitbrain.harness.cli import main
from splitbrain.harness.execution.restoration import restore_run
from splitbrain.harness.reading import report
from splitbrain.harness.records.spec import Origin
from splitbrain.harness.scenarios import scenario
from splitbrain.harness.simulation.sweep import SweepPlan
from splitbrain.harness.store.commands import format_published_command
from tests.support.stored_runs import run_record

SECRET = "zq7madeupsecret"


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    options = {"system": "memory", "time_limit": 0.5, "rate": 200.0, "extra": {"fault": "lose-writes"}}
    record = SweepPlan(workloads=("set",), nemesis="none", **options).build_test_record("set", seed=1)
    world = registry.create_world("memory")
    directory, _ = run_record(replace(record, world="memory"), world, tmp_path_factory.mktemp("store"))
    script = scenario.Scenario(
        workload="set",
        time_limit=1.0,
        extra={"password": SECRET, "broker": f"amqp://me:{SECRET}@host", "mode": "fast"},
        agent=["server", "--password", SECRET],
    )
    scenario.write(script, directory / "script.json")
    (directory / "scenario.small.json").write_text(f'{{"damaged {SECRET}')
    (directory / "adapter.py").write_text("raise SystemExit")
    report.write(directory)
    return directory


@pytest.fixture
def run(original, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    directory = Path("download", *original.parts[-2:])
    directory.mkdir(parents=True)
    shutil.copy(original / "report.html", directory)
    return directory


def test_a_restored_run_has_its_data_but_no_secret_or_code_and_keeps_its_report(original, run):
    assert main(["check", str(run)]) == 1
    assert restore_run(run) == run
    assert store.read_results(run) == store.read_results(original)
    assert json.loads((run / "script.json").read_text())["extra"]["mode"] == "fast"
    assert not any(SECRET in file.read_text() or file.suffix == ".py" for file in run.iterdir())
    assert report.write(run).read_bytes() == (original / "report.html").read_bytes()


def test_its_script_needs_trust_and_its_secrets(run, capsys):
    assert main(["replay", str(run / "script.json")]) == 65
    assert "add --trust" in capsys.readouterr().err
    for command in ("replay", "shrink"):
        assert main([command, "--trust", str(run / "script.json")]) == 64
        assert "--setting=password=VALUE" in capsys.readouterr().err


def test_an_artifact_is_found_under_another_name_unless_there_are_two(run):
    printed = Path("/runner/store", *run.parts[1:], "script.json")
    assert restore_run(printed) == run / "script.json"
    shutil.copytree("download", "other")
    with pytest.raises(store.StoreError, match=r"name download/.* or other/"):
        restore_run(printed)


def test_an_interrupted_restoration_is_completed_and_no_other_file_is_replaced(run):
    (restore_run(run) / "test.json").unlink()
    (restore_run(run) / "test.json").unlink()
    (run / "script.json").write_text("mine")
    with pytest.raises(store.StoreError, match="it is in the way"):
        restore_run(run)
    assert (run / "script.json").read_text() == "mine"


@pytest.mark.parametrize(("pattern", "message"), [(".{99}", "is damaged"), ("[^<]*", "too large to embed")])
def test_a_report_without_a_run_is_one_error_and_leaves_nothing(run, capsys, pattern, message):
    page = run / "report.html"
    page.write_text(re.sub(f'id="run">{pattern}', 'id="run">', page.read_text()))
    assert main(["keep", str(run), "--reason=x"]) == 65
    assert message in capsys.readouterr().err and [*run.iterdir()] == [page]


def test_the_sightings_of_a_hunt_add_its_other_keys_and_faults(run):
    key = read_problem(restore_run(run)).key
    loss = {"lost": [1.0], "survived": [0.1], "faults": [[1.5, 1.4, 1.6, ["pause"]]]}
    other = {"outcome": "invalid", "labels": {key: ["pause"]}, "losses": {key: loss}}
    found = {"keys": [key, "stale-read"], "causes": [key], "keys_of_hunt": [key, "counter"], "runs": [other]}
    (run / "sightings.json").write_text(json.dumps({"format": 1, "problems": [found]}))
    problem = read_problem(run)
    assert "stale-read" in problem.followers and "counter" in problem.foreign_keys
    assert problem.sightings == [{"pause"}] and problem.list_losses()[-1].lost == [1.0]
    (run / "sightings.json").write_text('{"format": 2}')
    with pytest.raises(store.NewerFormat):
        read_problem(run)


def test_a_file_that_the_report_lacks_is_named(run):
    with pytest.raises(store.StoreError, match="does not carry this file"):
        restore_run(run / "scenario.small.json")


@pytest.mark.parametrize(
    ("option", "expected"), [("--client=/ci/client", "--workload=set"), ("--agent=/ci/server", "--again={}")]
)
def test_a_published_command_has_no_path_of_the_runner(original, run, option, expected):
    record = replace(
        store.read_test_record(original),
        command=["/venv/bin/splitbrain", "test", "--workload=set", option],
        origin=Origin(project="../../..", implied=["client"], paths={"/ci": "{project}"}),
    )
    assert format_published_command(record, run) == f"splitbrain test {expected.format(run)}"
