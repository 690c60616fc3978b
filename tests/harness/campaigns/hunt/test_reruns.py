"""A hunt repeats a failure from its faults, pays once for it, and says what it found."""

import json
import os
import re
import shlex
import shutil
from pathlib import Path
from types import SimpleNamespace
from xml.etree import ElementTree

import pytest
from msgspec.structs import replace

from splitbrain.harness import runner, store
from splitbrain.harness.campaigns.night import transfer
from splitbrain.harness.campaigns.shrinking.reruns import list_rerun_scripts
from splitbrain.harness.cli import main
from splitbrain.harness.log_errors.record import LoggedError
from splitbrain.harness.reading.index import digests
from splitbrain.harness.reading.index.bugs import collect_bugs_with_status
from splitbrain.harness.reading.index.hunt import summarize
from splitbrain.harness.reading.index.nights import read_store
from splitbrain.harness.reading.judge.judgement import amend_results
from splitbrain.harness.records.run import FailureRecord
from splitbrain.harness.scenarios import scenario
from splitbrain.harness.scenarios.fault_script import FaultScript, RecordedStep, ScriptStep
from splitbrain.harness.store import night, night_files, repeats
from splitbrain.harness.systems.memory.adapter import MemoryKV
from splitbrain.harness.verdict import FINDINGS, Verdict
from tests.support.night_command import last

HUNT = ["hunt", "--system=memory", "--workload=set", "--nodes=3", "--rate=400", "--budget=1h", "--seed=1"]
BRIEF = ["--nemesis=none", "--time-limit=0.3"]
LOST = "Acknowledged writes were lost"


@pytest.fixture(autouse=True)
def workers(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("signal.signal", lambda *_: None)
    machines = SimpleNamespace(get_concurrency_limit=lambda: 1, start_worker=run_in_this_process)
    monkeypatch.setattr("splitbrain.harness.cli.night.create_worker_pool", lambda options: machines)


def run_in_this_process(job, output):
    job.run(lambda entry: None)
    reading, writing = os.pipe()
    os.close(writing)
    ended = os.fdopen(reading, "rb")
    return SimpleNamespace(
        stdout=ended,
        receive_update=[None, job.entry].pop,
        confirm_update_saved=lambda: None,
        wait_for_exit=ended.close,
    )


def run_hunt(capfd, *options):
    code, printed = main([*HUNT, *options, "--json"]), capfd.readouterr()
    [hunt] = json.loads(printed.out[printed.out.index("{\n") :])["hunts"]
    return code, hunt, printed.out + printed.err


def list_runs_with(name):
    runs = (run for entry in last(Path()).entries for run in entry.runs)
    return [Path("store", run.folder, name).exists() for run in runs]


def test_the_printed_command_repeats_the_failure_and_confirms_a_fix(capfd):
    code, hunt, printed = run_hunt(capfd, *BRIEF, "--setting=fault=lose-writes", "--trials=2")
    [failure] = (one for one in hunt["failures"] if one["name"] == LOST)
    assert (code, failure["trials"], failure["repeats"]) == (1, 2, 1)
    assert [[run.script for run in entry.runs] for entry in last(Path()).entries] == [[0, 1], [0]]
    assert list_runs_with("report.html") == [True, True, False]
    assert all(list_runs_with("history.jsonl"))
    assert f"again:  {failure['command']}" in printed
    replay = [*shlex.split(failure["command"])[1:], "--budget=1s"]
    assert replay[-2] in Path("store/index.html").read_text()
    assert main(replay) == 1
    assert main([*replay, "--symptom=Other", "--budget=0.1s"]) == 1
    assert re.search(r"did not return in \d+ s: Other", capfd.readouterr().out)
    assert main([*replay, "--setting=fault=", "--agent=fixed -v"]) == 0
    assert store.read_test_record(Path("store/latest")).agent == ["fixed", "-v"]
    for wrong in ("falt=x", "falt=", "fault"):
        assert main([*replay, f"--setting={wrong}"]) == 64


def test_a_script_that_misses_gives_way_and_the_best_is_printed(monkeypatch):
    def fix_first_script(*arguments):
        scripts = list_rerun_scripts(*arguments)
        return [replace(scripts[0], extra={}), *scripts[1:]]

    monkeypatch.setattr("splitbrain.harness.campaigns.shrinking.reruns.list_rerun_scripts", fix_first_script)
    main([*HUNT, *BRIEF, "--setting=fault=lose-writes", "--trials=1"])
    group = summarize(last(Path())).failures[0]
    assert [run.script for run in group.example.runs] == [0, 1, 2]
    assert group.example.runs[2].folder in group.format_best_command(Path("store"))


def test_a_hunt_names_the_one_fault_that_matters_and_later_commands_go_on(monkeypatch, capfd):
    def is_any_node_down(client):
        return not all(map(client._cluster.is_process_running, client._cluster.nodes))

    monkeypatch.setattr(MemoryKV, "_should_lose_write", is_any_node_down)
    faults = ["--nemesis=kill:one,pause:one,partition:one", "--interval=0.6", "--fault-duration=0.25"]
    _, hunt, printed = run_hunt(capfd, *faults, "--time-limit=3", "--rate=100", "--trials=1")
    [failure] = (one for one in hunt["failures"] if one["name"] == LOST)
    original, smallest = Path(failure["run"]), Path(failure["smallest_run"])
    record = repeats.read(original)
    assert record.fault_count >= 5 and (record.without_faults, record.is_out_of_time) == ("passed", False)
    assert (record.smallest_set.size, record.smallest_set.kinds) == (1, ("kill",))
    assert (original / record.run).samefile(smallest)
    assert (smallest / repeats.read(smallest).original).samefile(original)
    assert f"report: {smallest}/report.html" in printed and (smallest / "history.jsonl").exists()
    assert f'{smallest.name}/report.html">Start with' in Path("store/index.html").read_text()
    block = printed[printed.index(f"FAILED: {LOST}") :].partition("\n\n")[0]
    assert len(re.findall(r"^ {0,2}\S", block, re.MULTILINE)) <= 10

    replay = ["replay", str(smallest / "script.json"), "--budget=1s"]
    assert (main(replay), main([*replay, "--agent=other"])) == (1, 1)
    assert [repeats.read(one).smallest_set.failures for one in (original, smallest)] == [2, 2]
    assert main(["shrink", str(original), "--budget=1s", "--jobs=1"]) == 2
    errors = capfd.readouterr().err
    assert (
        "Continuing from a scenario that failed in 2 of 2 runs" in errors and "too short to judge" in errors
    )

    runs = last(Path()).entries[0].runs  # as from another machine, with names that are taken here
    transfer.unpack_runs(runs, transfer.pack_runs(runs, Path("store")), Path("store"))
    moved = Path("store", runs[0].folder)
    assert (moved / repeats.read(moved).run).resolve() in [
        Path("store", run.folder).resolve() for run in runs
    ]


def test_scripts_keep_roles_and_places_and_vary_the_faults_before_the_failure():
    steps = [
        ScriptStep(1, "start-kill", {"nodes": ["n2"]}, leader="n2", moment="log:saved", delay=0.01),
        ScriptStep(1, "stop-kill"),
        ScriptStep(1, "start-pause", {"nodes": ["n1"]}),
        ScriptStep(1, "stop-pause"),
    ]
    recorded = [RecordedStep(at, step) for at, step in enumerate(steps, 1)]
    base = scenario.Scenario(workload="set", world="netns", time_limit=10, script=FaultScript(LOST))
    scripts = list_rerun_scripts(
        base, recorded, FailureRecord(symptom="lost-write", evidence="", at=1.5, seen=2.5)
    )
    for script in scripts:
        scenario.validate(script, Path())
    first, second, third = (one.script for one in scripts)
    assert (first.steps[:2], third.steps) == (steps[:2], steps)
    for script in (first, second):
        assert {(one.f, one.leader, one.moment) for one in script.faults} == {
            ("start-kill", "n2", "log:saved")
        }
        assert len({(one.after, one.delay) for one in script.faults}) >= 5


def test_two_faults_that_met_on_the_leader_meet_again():
    steps = [
        ScriptStep(1, "start-pause", {"nodes": ["n2"]}),
        ScriptStep(0, "start-kill", {"nodes": ["n2"]}, "n2"),
    ]
    base = scenario.Scenario(workload="set", time_limit=2, script=FaultScript(LOST))
    failure = FailureRecord(symptom="lost-write", evidence="", at=2, seen=2)
    for one in list_rerun_scripts(base, [RecordedStep(1, step) for step in steps], failure):
        assert [step.leader for step in one.script.steps[:2]] == ["n2", None]


def test_a_trial_with_a_finding_keeps_its_report_and_is_shown_everywhere(monkeypatch, capfd):
    harm = Verdict(checker="harm", valid="valid", summary="", details={FINDINGS: {"A leak": "n1 leaks <b>"}})
    monkeypatch.setattr(runner, "add_harms", lambda results, *_: amend_results(results, [harm]))
    code, hunt, printed = run_hunt(capfd, *BRIEF, "--trials=4")
    assert (code, [(one["title"], one["runs"]) for one in hunt["findings"]]) == (0, [("A leak", 4)])
    assert "Finding in 4 runs: n1 leaks <b>\n  report: " in printed and "1 finding." in hunt["headline"]
    assert list_runs_with("report.html") == [True, False, False, False]
    assert list_runs_with("history.jsonl") == [True, True, True, False]
    for name in ("index.html", "junit.xml"):
        assert "n1 leaks &lt;b&gt;" in Path("store", name).read_text()


def test_errors_in_logs_and_untried_places_are_shown_everywhere(monkeypatch, capfd):
    check = runner.check_history_on_shared_machine
    error = LoggedError(kind="exception", name="KeyError: <b>", message="KeyError: 41", node="n1", line=7)
    monkeypatch.setattr(
        runner,
        "check_history_on_shared_machine",
        lambda *given: replace(check(*given), log_findings=[error]),
    )
    code, hunt, printed = run_hunt(capfd, *BRIEF, "--trials=4")
    assert (code, [one["trials"] for one in hunt["log_findings"]]) == (0, [4])
    assert "LOGGED: KeyError: <b>\n  In 4 trials." in printed
    assert list_runs_with("report.html") == [True, False, False, False]
    assert list_runs_with("history.jsonl") == [True, True, True, False]
    record = last(Path())
    record.hunt.places = night.PlaceCoverage(
        known={"log": 1}, missed_count=0, missed=[], untried_count=1, untried=["log:<i>"]
    )
    store.write(night_files.list_nights(Path("store"))[0] / "night.json", record)
    main(["index"])
    page, suite = Path("store/index.html").read_text(), ElementTree.parse("store/junit.xml").getroot()[0]
    assert "KeyError: 41" not in page + printed, "a pass only names an error"
    assert "KeyError: &lt;b&gt;" in page and "log:&lt;i&gt;" in page
    assert suite.findtext("testcase/system-err").endswith("/nodes/n1/log:7")
    assert "Locations never tried: log:<i>" in suite.findtext("system-out")
    assert suite.get("failures") == "0"


def test_a_crash_that_an_earlier_release_named_otherwise_is_not_new():
    shutil.copy(Path(__file__).parents[2] / "store" / "releases" / "format-3" / digests.FILE, ".")
    nights = read_store(Path()).nights
    [bug] = collect_bugs_with_status(nights)
    assert (bug.symptom, bug.status, bug.seen) == ("crash:KeyError in apply", "ongoing", 2)
