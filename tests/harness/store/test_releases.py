"""Files of earlier releases open with their own results. `execution/test_recheck.py` does this for runs."""

import json
import shutil
from pathlib import Path

import msgspec
import pytest

from splitbrain.checkers.invariant import FinalChecks
from splitbrain.harness.cli import main
from splitbrain.harness.crash_images import image
from splitbrain.harness.faults import places as place_notes
from splitbrain.harness.faults.operations import list_leader_answers
from splitbrain.harness.faults.timeline import list_injected_faults
from splitbrain.harness.history import History
from splitbrain.harness.reading.index import digests
from splitbrain.harness.reading.judge.doubts import doubt_unreached_files
from splitbrain.harness.records.failure_kinds import format_title, is_key
from splitbrain.harness.scenarios import scenario
from splitbrain.harness.store import (
    EXIT_CODES,
    calls,
    night_files,
    places,
    protocol_trace,
    repeats,
    run_directory,
    samples,
)
from splitbrain.harness.store.setup_record import SetupRecord
from tests.support.releases import RELEASES

RUNS = Path(__file__).parents[1] / "execution" / "stored"
TRIAL = "3d3b6103/stores/hunt/invariant-kill/20261231T233330"
CELL = "cd88f789/stores/hunt/invariant-request/20270104T143646"
KEPT_TRIAL = "ca1da9bf/stores/hunt/invariant-kill/20270102T115041"
DROPPED = {"format", "former_names"}
"""An upgraded record has today's format, and needs no table of old names."""


@pytest.fixture(autouse=True)
def empty_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize("release", ["ba1630d", "d0c180e", "2eba0c2", "1ef762c"])
def test_an_export_is_still_invalid(release):
    assert main(["check", "--keyed", str(RELEASES / release / "history.edn")]) == 1


@pytest.mark.parametrize(
    ("release", "note"),
    [
        ("ba1630d", "note: the recorded failure"),
        ("d0c180e", "note: the recorded failure returned"),
        ("2eba0c2", "note: the recorded failure returned"),
        ("1ef762c", "note: the recorded failure returned"),
    ],
)
def test_a_scenario_replays_without_trust(release, note, capsys):
    assert main(["replay", str(RELEASES / release / "scenario.json")]) in (0, 1)
    assert note in capsys.readouterr().out


@pytest.mark.parametrize(
    "sample", sorted(RELEASES.glob("*/runs/*")), ids=lambda path: f"{path.parts[-3]}-{path.name}"
)
def test_a_run_of_a_release_keeps_its_verdict(sample):
    outcome = json.loads((sample / "verdicts.json").read_text())["outcome"]
    run = shutil.copytree(sample, "store/run/20260101T000000")
    assert main(["index"]) == 0
    assert [one.outcome for one in digests.read(Path("store")).values()] == [outcome]
    assert main(["check", run]) == EXIT_CODES[outcome]


def test_the_index_has_the_stored_verdict_of_each_run():
    expected = {}
    for sample in RUNS.iterdir():
        run = f"{sample.name}/20260101T000000"
        shutil.copytree(sample, Path("store", run))
        expected[run] = json.loads((sample / "verdicts.json").read_text())["outcome"]
    assert main(["index"]) == 0
    assert {run: one.outcome for run, one in digests.read(Path("store")).items()} == expected


def test_the_index_allows_the_stale_reads_of_the_first_release():
    shutil.copytree(RELEASES / "ba1630d" / "stale-run", "store/register/20260101T000000")
    assert main(["index"]) == 0
    assert [one.outcome for one in digests.read(Path("store")).values()] == ["allowed"]


def test_an_index_keeps_its_lines():
    old = (RELEASES / "d0c180e" / "runs.jsonl").read_text()
    shutil.copytree(RUNS / "replay-format-2", "store/replay/20270101T000000")
    Path("store/runs.jsonl").write_text(old)
    assert main(["index"]) == 0
    assert Path("store/runs.jsonl").read_text().startswith(old)
    assert len(digests.read(Path("store"))) == len(old.splitlines()) + 1


def test_a_page_is_still_invalid():
    assert main(["check", str(RELEASES / "d0c180e" / "report.html")]) == 1


def test_a_trace_opens_whole():
    lines = (RELEASES / "d0c180e" / protocol_trace.FILE).read_text().splitlines()
    steps = protocol_trace.read(RELEASES / "d0c180e")
    assert [(one.at, one.node) for one in steps] == [
        (one["at"], one["node"]) for one in map(json.loads, lines)
    ]


def test_a_night_is_resumed_without_trust(monkeypatch):
    monkeypatch.setattr("signal.signal", lambda *_: None)
    directory = Path("store/nights/20260101T000000")
    directory.mkdir(parents=True)
    record = json.loads((RELEASES / "d0c180e" / "night.json").read_text())
    (directory / "night.json").write_text(json.dumps(record | {"budget_seconds": 0}))  # so that nothing runs
    assert main(["night", "--resume"]) == 2
    [entry] = night_files.read(directory).entries
    assert (entry.options, entry.state) == (record["entries"][0]["options"], "skipped")


def assert_contains(found, stored):
    """Assert that `found` has every stored value. It may have further fields."""
    if isinstance(stored, dict):
        for name in stored.keys() - DROPPED:
            assert_contains(found[name], stored[name])
    elif isinstance(stored, list):
        for one, value in zip(found, stored, strict=True):
            assert_contains(one, value)
    else:
        assert found == stored or (is_key(found) and format_title(found) == stored)  # names become keys


@pytest.mark.parametrize(
    ("name", "read"),
    [
        ("1ef762c/script.json", scenario.read),
        ("1ef762c/scenario.json", scenario.read),
        ("1ef762c/places.json", places.read_table),
        ("1ef762c/hunt.json", lambda path: night_files.read(Path(shutil.copy(path, "night.json")).parent)),
        ("1ef762c/runs/application/calls.json", lambda path: calls.read(path.parent)),
        ("3d3b6103/scenarios/notes-script.json", scenario.read),
        ("3d3b6103/scenarios/overlap.json", scenario.read),
        ("3d3b6103/stores/programs/places/notes-toml-crash-images-1-49a890fb.json", places.read_table),
        (
            "3d3b6103/stores/hunt/nights/20261231T233252/night.json",
            lambda path: night_files.read(path.parent),
        ),
        (f"{TRIAL}/repeats.json", lambda path: repeats.read(path.parent)),
        (f"{TRIAL}/setup.json", lambda path: run_directory.read(path, SetupRecord)),
        (f"{TRIAL}/test.json", lambda path: run_directory.read_test_record(path.parent)),
        (f"{TRIAL}/verdicts.json", lambda path: run_directory.read_results(path.parent)),
        (
            "3d3b6103/stores/calls/invariant-lose/20261231T234705/calls.json",
            lambda path: calls.read(path.parent),
        ),
        ("ca1da9bf/scenarios/shelf-script.json", scenario.read),
        ("ca1da9bf/scenarios/own-faults.json", scenario.read),
        ("ca1da9bf/stores/programs/places/lossy-toml-crash-images-1-d337aeff.json", places.read_table),
        (
            "ca1da9bf/stores/hunt/nights/20270102T115035/night.json",
            lambda path: night_files.read(path.parent),
        ),
        (f"{KEPT_TRIAL}/repeats.json", lambda path: repeats.read(path.parent)),
        (f"{KEPT_TRIAL}/setup.json", lambda path: run_directory.read(path, SetupRecord)),
        (f"{KEPT_TRIAL}/test.json", lambda path: run_directory.read_test_record(path.parent)),
        (f"{KEPT_TRIAL}/verdicts.json", lambda path: run_directory.read_results(path.parent)),
        ("cd88f789/scenarios/errors-script.json", scenario.read),
        ("cd88f789/scenarios/unavailable.json", scenario.read),
        (
            "cd88f789/stores/hunt/nights/20270104T143628/night.json",
            lambda path: night_files.read(path.parent),
        ),
        (f"{CELL}/calls.json", lambda path: calls.read(path.parent)),
        (f"{CELL}/test.json", lambda path: run_directory.read_test_record(path.parent)),
        (f"{CELL}/verdicts.json", lambda path: run_directory.read_results(path.parent)),
        ("format-4/calls.json", lambda path: calls.read(path.parent)),
        ("format-4/night.json", lambda path: night_files.read(path.parent)),
        ("format-5/verdicts.json", lambda path: run_directory.read_results(path.parent)),
        ("format-5/repeats.json", lambda path: repeats.read(path.parent)),
        ("format-5/night.json", lambda path: night_files.read(path.parent)),
        ("format-5/test.json", lambda path: run_directory.read_test_record(path.parent)),
        ("format-5/runs.jsonl", lambda path: next(iter(digests.read(path.parent).values()))),
        ("format-8/own-adapter/test.json", lambda path: run_directory.read_test_record(path.parent)),
        ("format-7/lease/test.json", lambda path: run_directory.read_test_record(path.parent)),
        ("format-7/planned-exits/verdicts.json", lambda path: run_directory.read_results(path.parent)),
        ("format-7/hint/verdicts.json", lambda path: run_directory.read_results(path.parent)),
        ("format-7/hunt/night.json", lambda path: night_files.read(path.parent)),
        ("format-8/tests/night.json", lambda path: night_files.read(path.parent)),
        ("format-7/samples.json", lambda path: samples.read(path.parent)),
        ("format-6/night.json", lambda path: night_files.read(path.parent)),
        ("format-6/runs/wan-gossip/test.json", lambda path: run_directory.read_test_record(path.parent)),
    ],
)
def test_a_file_opens_whole(name, read):
    found = read(RELEASES / name)
    fields = found.to_builtins() if isinstance(found, scenario.Scenario) else msgspec.to_builtins(found)
    text = (RELEASES / name).read_text()
    if isinstance(found, scenario.Scenario):  # its reader makes paths absolute
        project = str((RELEASES / name).parents[1] / "programs")
        text = text.replace("{project}", project).replace("../programs", project)
    assert_contains(fields, json.loads(text))


def test_a_run_with_a_clean_stop_keeps_its_finding(capsys):
    run = Path(shutil.copytree(RELEASES / "format-6/runs/clean-stop", "run"))
    record, results = run_directory.read_test_record(run), run_directory.read_results(run)
    assert record.history_format == 5
    assert_contains(msgspec.to_builtins(results), json.loads((run / "verdicts.json").read_text()))
    assert main(["check", str(run)]) == 0
    assert "finding: A graceful stop lost acknowledged writes" in capsys.readouterr().out


def test_a_crash_image_of_format_4_has_the_lines_of_a_healthy_start():
    header = image.unpack(RELEASES / "format-7/crash.image", Path("image"))
    assert [*header.start_lines] == ["n1"]


def test_a_crash_image_of_format_5_has_what_its_report_needs_of_the_workload():
    assert image.unpack(RELEASES / "format-8/crash.image", Path("image")).record.drives_application


def test_a_history_of_format_7_and_a_scenario_of_version_10_have_a_silent_kill():
    run = RELEASES / "format-8/silent-kill"
    assert run_directory.read_test_record(run).history_format == 7
    [fault] = list_injected_faults(History.read(run / "history.jsonl"))
    assert fault.kind == "silent-kill" and fault.record.has_taken_effect
    script = scenario.read(run / "scenario.json").script
    assert [step.f for step in script.steps] == ["start-silent-kill", "stop-silent-kill"]


def test_a_history_of_format_8_has_the_files_that_a_power_cut_did_not_reach():
    run = RELEASES / "format-8/unreached"
    assert run_directory.read_test_record(run).history_format == 8
    verdict = doubt_unreached_files(History.read(run / "history.jsonl", keep=False))
    assert verdict.valid == "unknown" and "/var/lib/shelf/" in verdict.summary


def test_a_history_of_format_7_has_the_leaders_that_a_scripted_test_saw():
    run = RELEASES / "format-8/scripted-leaders"
    assert run_directory.read_test_record(run).history_format == 7
    answers = list_leader_answers(History.read(run / "history.jsonl"))
    assert (answers[0], answers[-1]) == ((0.0004, "n2"), (1.3106, "n1"))


def test_a_history_of_format_4_keeps_the_meaning_of_its_fields():
    run = Path(shutil.copytree(RELEASES / "format-5", "run"))
    assert run_directory.read_test_record(run).history_format == 4
    history = History.read(run / "history.jsonl")
    reboot, maintenance = list_injected_faults(history)
    assert (reboot.stop.record.ended_nodes, reboot.stop.record.acts_like) == (("n1",), ("kill",))
    assert maintenance.record.failed == ("n1",)
    [loss] = FinalChecks().check(history).evidence
    assert loss.operations == [2, 3, 4, 5]  # the early check proves it
    assert "The work was not done within" in loss.summary


def test_the_lines_of_a_hunts_index_open():
    lines = [*map(json.loads, (RELEASES / "1ef762c/runs.jsonl").read_text().splitlines())]
    found = digests.read(RELEASES / "1ef762c")
    assert {run: one.outcome for run, one in found.items()} == {one["run"]: one["outcome"] for one in lines}


@pytest.mark.parametrize("release", ["1ef762c", "format-4"])
def test_a_nodes_places_open_with_and_without_a_version(release):
    lines = [*map(json.loads, (RELEASES / release / "places.jsonl").read_text().splitlines())]
    notes = place_notes.read_notes(RELEASES / release / "log")
    assert_contains([msgspec.structs.asdict(one) | msgspec.to_builtins(one) for one in notes], lines)
