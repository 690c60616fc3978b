"""The course and the result of a hunt, with runs whose outcomes the test decides."""

import itertools
import json
import os
import pickle
import re
import shutil
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest

from splitbrain.harness import store
from splitbrain.harness.campaigns.night.work import EntryRunner
from splitbrain.harness.cli import main
from splitbrain.harness.reading.index.hunt import _group_names_by_reason, summarize
from splitbrain.harness.records import formats
from splitbrain.harness.records.failure_kinds import LACKS_EVIDENCE, NOT_SET_UP, format_title
from splitbrain.harness.store import night as record
from splitbrain.harness.store import night_files
from splitbrain.harness.store.night import RunRecord
from splitbrain.harness.store.trial_records import TrialRecord
from splitbrain.harness.store.upgrade.failure_names import translate_name
from splitbrain.harness.verdict import Verdict
from splitbrain.harness.worlds.errors import SLOW_START
from tests.support.night_command import last

HUNT = ["hunt", "--system=memory", "--budget=1h", "--seed=3", "--checklist=off"]
SAMPLE = Path(__file__).parents[2] / "store" / "releases" / "0.2.0" / "night.json"

RUNS = itertools.count()


class Scripted(EntryRunner):
    """A worker whose runs take the next (outcome, symptom) of a script, and no time.

    A run without faults is valid, unless the script's next item is ("control", (outcome, symptom)).
    """

    def __init__(self, job, script):
        super().__init__(pickle.loads(pickle.dumps(job)), lambda entry: None)
        self._script, self._news = script, [self.entry]
        self._runs._run_once = self._run_once
        reading, writing = os.pipe()
        os.close(writing)
        self.stdout = os.fdopen(reading, "rb")

    def _run_once(self, test_record, request):
        is_scripted = self._script and (request.role != "control" or self._script[0][0] == "control")
        outcome, symptom, *codes = self._script.pop(0) if is_scripted else ("valid", "")
        if outcome == "control":
            assert test_record.nemesis == "none"
            outcome, symptom, *codes = symptom
        trial = TrialRecord(
            symptoms=symptom.split("; ") if symptom else [],
            faults={"kill": 2},
            aimed=0,
            events=[],
            problems=codes,
        )
        self.entry.runs.append(
            RunRecord(outcome=outcome, trial=trial, folder=f"run/20260101T{next(RUNS):06}", role=request.role)
        )
        if self.entry.outcome is None:
            self.entry.outcome, self.entry.summary = outcome, symptom
        return self.entry.runs[-1]

    def receive_update(self):
        if not self._news:
            return None
        if self._script[:1] == ["Ctrl-C"]:
            self._script.pop(0)
            self._news.clear()
            raise KeyboardInterrupt
        self.run()
        return self._news.pop()

    def confirm_update_saved(self):
        pass

    def interrupt(self):
        pass

    def wait_for_exit(self):
        self.stdout.close()
        return "stopped by Ctrl-C before its time was over" if self.entry.state == "running" else None


@pytest.fixture(autouse=True)
def script(tmp_path, monkeypatch):
    """The outcomes of the next runs. Any further run is valid."""
    outcomes = []
    machines = SimpleNamespace(
        get_concurrency_limit=lambda: 1, start_worker=lambda job, output: Scripted(job, outcomes)
    )
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("signal.signal", lambda *_: None)
    monkeypatch.setattr("splitbrain.harness.cli.night.create_worker_pool", lambda options: machines)
    return outcomes


VALID, LOST, PANIC = ("valid", ""), ("invalid", "Lost"), ("crashed", "Panic")
DOUBT, DEAD = ("unknown", "the checker gave up"), ("setup failed", "n1 ended by itself")
RACE = ("setup failed", NOT_SET_UP)
CROWDED = ("unknown", "the processors were saturated", "saturated")


def test_failures_are_grouped_and_each_cause_is_rerun_once(script, tmp_path, capsys):
    script += [LOST, VALID, PANIC, LOST, VALID, LOST, PANIC, PANIC, DOUBT]
    assert main([*HUNT, "--trials=5"]) == 1
    assert [len(entry.trial_runs) for entry in last(tmp_path).entries] == [4, 1, 1, 2, 1]
    printed = capsys.readouterr().out
    assert ": 3 failed (2 new failures), 1 valid, 1 without a verdict." in printed
    lost, panic = summarize(last(tmp_path)).failures
    assert (lost.name, len(lost.trials), panic.name) == ("Lost", 2, "Panic")
    assert lost.description.endswith("It repeated in 1 of 3 reruns.")
    assert panic.description.endswith("It repeated in 1 of 1 rerun.")
    assert "No verdict in 1 trial: the checker gave up" in printed
    assert "trial 1, rerun 3:" in printed
    assert "Faults that took effect: 18, " in Path("store/summary.md").read_text()


@pytest.mark.parametrize(
    ("control", "result", "sentence"),
    [
        (LOST, "same failure", "It also fails without faults. Check the adapter"),
        (PANIC, "other failure", "Without faults, the trial fails too: Panic. Check the adapter"),
        (VALID, "passed", "Without faults, the trial passed."),
        (DOUBT, "no verdict", "Without faults, the trial had no verdict: the checker gave up."),
    ],
)
def test_a_new_failure_is_repeated_once_without_faults(script, tmp_path, capfd, control, result, sentence):
    reruns = 1 if control == LOST else 3  # no set of faults is smaller than none
    script += [LOST, VALID, ("control", control), *[VALID] * (reruns - 1), LOST]
    assert main([*HUNT, "--trials=2", "--json"]) == 1
    roles = [[run.role for run in entry.runs] for entry in last(tmp_path).entries]
    assert roles == [["trial", "trial", "control", *["trial"] * (reruns - 1)], ["trial"]]
    printed = "".join(capfd.readouterr())
    [failure] = json.JSONDecoder().raw_decode(printed[printed.index("{\n") :])[0]["hunts"][0]["failures"]
    assert (failure["without_faults"], failure["trials"], failure["reruns"]) == (result, 2, reruns)
    assert f". {sentence}" in printed and "trial 1, without faults: " in printed
    assert (last(tmp_path).entries[0].runs[2].folder in failure["command"]) == (control == LOST)


@pytest.mark.parametrize(("second", "result"), [(VALID, "passed"), (CROWDED, "no verdict")])
def test_a_run_without_faults_that_the_load_has_spoiled_is_repeated_once(script, tmp_path, second, result):
    script += [LOST, LOST, ("control", CROWDED), ("control", second)]
    assert main([*HUNT, "--trials=1"]) == 1
    assert [run.role for run in last(tmp_path).entries[0].runs] == ["trial", "trial", "control", "control"]
    assert summarize(last(tmp_path)).failures[0].without_faults == result


def test_the_run_without_faults_does_not_overrun_the_budget(script, tmp_path, monkeypatch):
    script += [LOST]
    clock = SimpleNamespace(monotonic=lambda: 7200 * (1 - len(script)))
    monkeypatch.setattr("splitbrain.harness.campaigns.night.runs.time", clock)
    assert main([*HUNT, "--trials=1"]) == 1
    assert [run.role for run in last(tmp_path).entries[0].runs] == ["trial"]
    assert summarize(last(tmp_path)).failures[0].without_faults == "not run"


def test_a_start_up_race_costs_no_trial_or_rerun_and_is_reported(script, tmp_path, capsys):
    script += [RACE, VALID, RACE, RACE, LOST, RACE, VALID, VALID, LOST]
    assert main([*HUNT, "--trials=2"]) == 1
    summary, printed = summarize(last(tmp_path)), capsys.readouterr().out
    assert (summary.outcomes, summary.failures[0].repeats) == ({"valid": 1, "invalid": 1}, 1)
    assert printed.count("the set-up failed, and is tried again") == 4
    assert "4 set-ups failed, and were tried again" in printed


def test_a_set_up_that_keeps_failing_has_no_verdict_and_a_progress_line(script, tmp_path, capsys):
    script += [VALID, VALID, RACE, RACE, RACE]
    assert main([*HUNT, "--trials=4"]) == 0
    assert summarize(last(tmp_path)).outcomes == {"valid": 3, "setup failed": 1}
    assert re.search(rf"trial 3: .*: setup failed: {format_title(NOT_SET_UP)}", capsys.readouterr().out)


def test_a_frequent_symptom_hides_no_other(script, tmp_path, capsys):
    script += [LOST, VALID, VALID, VALID, ("invalid", "Lost; Gap"), LOST, LOST, ("crashed", "Panic")]
    assert main([*HUNT, "--trials=2"]) == 1
    assert [len(entry.trial_runs) for entry in last(tmp_path).entries] == [4, 4]
    [cause] = summarize(last(tmp_path)).failures
    assert list(cause.others) == ["Gap", "Panic"]
    assert "  Also seen as: Gap" in capsys.readouterr().out


def test_what_is_left_out_is_announced_first_and_grouped_by_reason(capsys):
    main([*HUNT, "--trials=1"])
    assert re.match(
        r"The random search leaves out these faults: .*power", capsys.readouterr().out.splitlines()[1]
    )
    assert [*_group_names_by_reason({"a": "x", "b": "y", "c": "x"})] == [("a, c", "x"), ("b", "y")]


def test_a_fault_that_never_took_effect_is_listed(capsys):
    assert main([*HUNT, "--trials=1", "--nemesis=kill,pause:leader", "--moment=election"]) == 0
    assert "Drawn, but never took effect: election; pause\n" in capsys.readouterr().out


@pytest.mark.parametrize(("outcomes", "code"), [([VALID, DOUBT], 2), ([VALID, DOUBT, VALID], 0)])
def test_a_hunt_passes_only_if_most_trials_have_a_verdict(script, outcomes, code):
    script += outcomes
    assert main([*HUNT, f"--trials={len(outcomes)}"]) == code


def test_a_budget_that_is_too_short_for_a_trial_does_not_pass(capsys):
    assert main([*HUNT, "--budget=1s"]) == 2
    assert "nothing was tested" in capsys.readouterr().out


def test_a_budget_that_is_too_short_is_told_one_that_suffices(script, capsys):
    script += [VALID]
    hunt = [*HUNT, "--trials=1", "--time-limit=100"]
    assert main([*hunt, "--budget=1s"]) == 2
    minutes, seconds = re.search(r"needs a budget of more than (\d+):(\d+)", capsys.readouterr().out).groups()
    needed = 60 * int(minutes) + int(seconds)
    assert main([*hunt, f"--budget={needed - 2}s"]) == 2
    assert main([*hunt, f"--budget={needed + 30}s"]) == 0


def test_a_resumed_hunt_keeps_its_trials_and_draws_the_same_ones(script, tmp_path, capsys):
    assert main([*HUNT, "--trials=4", "--store=whole"]) == 0
    whole = night_files.read(night_files.list_nights(Path("whole"))[0])
    script += [VALID, VALID, "Ctrl-C"]
    assert main([*HUNT, "--trials=4"]) == 130
    assert capsys.readouterr().err.endswith("continue it with splitbrain hunt --resume\n")
    assert [entry.state for entry in last(tmp_path).entries] == ["done", "done", "interrupted"]
    assert summarize(last(tmp_path)).outcomes == {"valid": 2}
    assert main(["night", "--resume"]) == 64
    assert main(["hunt", "--resume", "--nodes=3"]) == 64
    assert main(["hunt", "--resume"]) == 0
    assert [(one.command, one.outcomes) for one in last(tmp_path).entries] == [
        (one.command, ["valid"]) for one in whole.entries
    ]
    assert main(["hunt", "--resume"]) == 64
    assert main(["hunt", "--resume", "--budget=1h", "--trials=1"]) == 0
    assert len(last(tmp_path).entries) == 5


def test_a_trial_that_outlasts_a_ctrl_c_is_interrupted_again(script, tmp_path, monkeypatch):
    interrupts, receive_update = [], Scripted.receive_update

    def hang(worker):
        return worker.entry if len(interrupts) == 1 else receive_update(worker)

    monkeypatch.setattr("splitbrain.harness.campaigns.night.scheduler.STOP_SECONDS", 0.01)
    monkeypatch.setattr(Scripted, "interrupt", lambda worker: interrupts.append(worker))
    monkeypatch.setattr(Scripted, "receive_update", hang)
    script += [VALID, "Ctrl-C"]
    assert main(HUNT) == 130
    assert len(interrupts) == 2
    assert [entry.state for entry in last(tmp_path).entries] == ["done", "interrupted"]


def test_a_trial_that_the_budget_left_no_time_for_is_not_counted(script, tmp_path):
    script += [VALID, "Ctrl-C"]
    assert main(HUNT) == 130
    assert main(["hunt", "--resume", "--budget=1s"]) == 0
    assert summarize(last(tmp_path)).outcomes == {"valid": 1}


def mark_killed(directory):
    """Change a hunt's record to what `kill -9` leaves between the first verdict and the end of its trial."""
    with closing(night_files.NightRecordWriter(directory)) as writer:
        writer.record.finished, writer.record.entries[0].state = None, "running"
        writer.save()


def test_a_trial_with_a_verdict_is_not_repeated_after_a_kill(script, tmp_path):
    """The result counts a trial's first run, so it would leave out a failure of the repetition."""
    assert main([*HUNT, "--trials=1"]) == 0
    mark_killed(night_files.list_nights(Path("store"))[0])
    script += [LOST]
    assert main(["hunt", "--resume"]) == 0
    assert [(one.state, one.outcomes) for one in last(tmp_path).entries] == [("done", ["valid"])]


def test_a_stored_command_is_not_run_without_trust(script, capsys):
    assert main([*HUNT, "--trials=1", "--agent=my-store"]) == 0
    assert main(["hunt", "--resume", "--budget=1h", "--trials=1"]) == 64
    assert "add --trust" in capsys.readouterr().err
    assert main(["hunt", "--resume", "--budget=1h", "--trials=1", "--trust"]) == 0


@pytest.mark.parametrize("wrong", ["--nemesis=kil", "--workload=st", "--setting=falt=x", "--budget=soon"])
def test_wrong_usage_is_one_line_and_stores_nothing(wrong, capsys):
    assert main([*HUNT, wrong]) == 64
    assert len(capsys.readouterr().err.splitlines()) == 1
    assert not Path("store").exists()


def test_a_full_disk_keeps_the_finished_trials(tmp_path, monkeypatch, capsys):
    free = [1 << 40, 1 << 40, 1 << 20]
    monkeypatch.setattr("shutil.disk_usage", lambda path: SimpleNamespace(free=free.pop(0)))
    assert main(HUNT) == 5
    printed = capsys.readouterr()
    assert "2 trials in" in printed.out
    [message] = printed.err.splitlines()
    assert "only 1 MB are free" in message
    assert [entry.outcome for entry in last(tmp_path).entries] == ["valid", "valid", None]


@pytest.mark.parametrize(("checklist", "without_settings"), [("off", 1), ("first", 5)])
def test_settings_that_the_system_rejects_stop_the_hunt(script, capsys, checklist, without_settings):
    script += [*[VALID] * without_settings, DEAD]
    assert main(["hunt", "--world=sim", "--workload=set", "--trials=12", f"--checklist={checklist}"]) == 5
    assert "starts, but not with the settings of its search space: n1 ended" in capsys.readouterr().err


def test_one_slow_start_is_not_blamed_on_the_settings(script, tmp_path):
    script += [VALID, ("setup failed", "n1 took its time", SLOW_START)]
    main(["hunt", "--world=sim", "--workload=set", "--trials=4", "--checklist=off"])
    assert [entry.outcome for entry in last(tmp_path).entries] == ["valid", "setup failed", "valid", "valid"]


def test_only_several_failed_starts_in_a_row_stop_the_hunt(script, tmp_path, capsys):
    script += [VALID, DEAD, DEAD, DEAD, VALID, DEAD, DEAD, DEAD, DEAD]
    assert main([*HUNT, "--trials=20"]) == 5
    assert len(last(tmp_path).entries) == 9
    assert "4 trials in a row did not start" in capsys.readouterr().err


def test_a_hunt_that_stops_early_has_the_exit_code_of_its_failure(script, capsys):
    script += [LOST, VALID, VALID, VALID, VALID, DEAD, DEAD, DEAD, DEAD]
    assert main([*HUNT, "--trials=20"]) == 1
    assert "4 trials in a row did not start" in capsys.readouterr().err


def test_a_killed_worker_is_not_blamed_on_the_system(monkeypatch, capsys):
    monkeypatch.setattr(Scripted, "receive_update", lambda self: None)
    assert main([*HUNT, "--trials=20"]) == 5
    assert "the first trial could not run: " in capsys.readouterr().err


def test_a_resumed_checklist_goes_on_and_tries_a_doubt_again(script, tmp_path):
    script += [DOUBT, "Ctrl-C"]
    assert main([*HUNT, "--checklist=only"]) == 130
    assert main(["hunt", "--resume", "--checklist=off"]) == 64
    assert main(["hunt", "--resume"]) == 0
    cells = [entry.cell for entry in last(tmp_path).entries]
    repeated = cells.pop(cells.index(cells[0], 1))
    planned = [one.cell for one in last(tmp_path).hunt.checklist.cells if not one.reason]
    assert sorted(cells, key=planned.index) == planned and repeated == cells[0]


def test_all_outputs_count_the_same_cells(tmp_path, capsys):
    main([*HUNT, "--checklist=only", "--trials=1", "--time-limit=8"])
    cells, printed = last(tmp_path).hunt.checklist.cells, capsys.readouterr().out
    assert any(cell.reason for cell in cells)
    assert re.findall(r"(\d+) tests", printed) == [str(len(cells))] * 3


PLAN = """
[[hunts]]
system = "memory"
workload = ["set", "register"]
trials = 2
budget = "5min"
checklist = "off"
"""


def test_a_night_runs_the_hunts_of_its_plan_and_resumes_them(script, tmp_path, capsys):
    (tmp_path / "night.toml").write_text(PLAN)
    assert main(["night", "night.toml", "--list"]) == 0
    assert "--workload=register --budget=300s --trials=2 --checklist=off" in capsys.readouterr().out
    script += [LOST, VALID, VALID, VALID, VALID, VALID, "Ctrl-C"]
    assert main(["night", "night.toml"]) == 130
    assert "FAILED: Lost" in capsys.readouterr().out
    assert main(["night", "--resume"]) == 1
    printed = " ".join(capsys.readouterr().out.split())
    assert "--workload=set is over." in printed and "2 trials in" not in printed
    [directory] = night_files.list_nights(Path("store"))
    outcomes = [summarize(hunt).outcomes for hunt in night_files.read_hunts(directory)]
    assert outcomes == [{"invalid": 1, "valid": 1}, {"valid": 2}]
    assert "--workload=set is over. 2 trials in" in Path("store/summary.md").read_text()


def test_a_failure_before_a_kill_fails_a_night_that_is_resumed_without_time(script, tmp_path):
    (tmp_path / "night.toml").write_text(PLAN.replace("trials = 2", "trials = 1"))
    script += [LOST, VALID, VALID, VALID, "Ctrl-C"]
    assert main(["night", "night.toml"]) == 130
    mark_killed(night_files.list_hunts(night_files.list_nights(Path("store"))[0])[0])
    assert main(["night", "--resume", "--budget=1s"]) == 1


@pytest.mark.parametrize(("first", "code"), [([VALID], 5), ([LOST] * 2, 1)])
def test_a_night_does_not_pass_if_a_hunt_stops_early(script, tmp_path, capsys, first, code):
    (tmp_path / "night.toml").write_text(PLAN.replace("trials = 2", "trials = 10"))
    script += [*first, *[VALID] * 4, *[DEAD] * 4]
    assert main(["night", "night.toml"]) == code
    printed = capsys.readouterr().out
    assert "4 trials in a row did not start" in printed
    assert ("FAILED: Lost" in printed) == (code == 1)


def test_a_resumed_night_does_not_forget_that_a_hunt_stopped_early(script, tmp_path):
    (tmp_path / "night.toml").write_text(PLAN.replace("trials = 2", "trials = 20"))
    script += [*[VALID] * 9, *[DEAD] * 4, "Ctrl-C"]
    assert main(["night", "night.toml"]) == 130
    script += [DEAD] * 4
    assert main(["night", "--resume"]) == 5
    assert [
        len(one.entries) for one in night_files.read_hunts(night_files.list_nights(Path("store"))[0])
    ] == [17, 20]


def test_a_night_does_not_resume_a_hunt_of_a_stored_command_without_trust(script, tmp_path, capsys):
    (tmp_path / "night.toml").write_text(PLAN + 'agent = "my-store"')
    script += ["Ctrl-C"]
    assert main(["night", "night.toml"]) == 130
    assert capsys.readouterr().err.endswith("--resume --trust\n")
    assert main(["night", "--resume"]) == 64


def test_a_night_skips_the_hunt_of_a_system_that_is_not_installed(tmp_path, monkeypatch, capsys):
    (tmp_path / "night.toml").write_text(PLAN)
    reasons = [None, "not installed"]
    monkeypatch.setattr(
        "splitbrain.harness.campaigns.hunt.space.find_missing_run_dependency",
        lambda test, world: reasons.pop(),
    )
    assert main(["night", "night.toml"]) == 0
    assert "--workload=set cannot go on: not installed" in capsys.readouterr().out


@pytest.mark.parametrize("wrong", ['nemesis = "kil"', "seeds = 3", 'setting = "falt=x"', "nodes = 0"])
def test_a_mistake_in_a_planned_hunt_is_one_line_before_anything_runs(wrong, tmp_path, capsys):
    (tmp_path / "night.toml").write_text(PLAN + wrong)
    assert main(["night", "night.toml"]) == 64
    [line] = capsys.readouterr().err.splitlines()
    assert "night.toml: [[hunts]] number 1: " in line
    assert not Path("store").exists()


@pytest.mark.parametrize("sample", [SAMPLE, SAMPLE.parents[1] / "format-3" / "night.json"])
def test_the_stored_sample_opens_whole_and_is_extended(sample, tmp_path):
    directory = Path("store/nights/20260101T000000")
    directory.mkdir(parents=True)
    shutil.copy(sample, directory)
    expected = json.loads(sample.read_text())
    for entry in expected["entries"] if expected["format"] < 3 else ():
        entry |= {"reason_code": "", "priority": "", "plan_names": []}
        for run in entry["runs"]:
            added = {name: [] for name in ("problems", "reached", "hit", "tried", "log_findings", "failures")}
            run |= {"script": 0, "trial": run["trial"] and run["trial"] | added}
    for run in (run for entry in expected["entries"] for run in entry["runs"]):
        added = {
            "has_files": None,
            "idle": [],
            "load": None,
            "was_unserved": False,
            "takeover_wait_seconds": 0.0,
            "workload_symptoms": [],
            "symptom_names": {},
            "late_checks": [],
            "findings": [],
        }
        added |= {"images": None, "losses": {}, "exercise": None, "impact": None, "promised_entries": {}}
        run |= {"standings": [], "withstood": [], "waited_seconds": 0.0, "missing": ""}
        if trial := run["trial"]:
            trial["symptoms"] = [*map(translate_name, trial["symptoms"])]
            for one in trial["failures"]:
                one |= {name: translate_name(one[name]) for name in ("symptom", "follows")}
        run |= {"role": "trial", "faults": None, "trial": run["trial"] and run["trial"] | added}
    for entry in expected["entries"]:
        entry |= {"fault_count": 0, "unfinished_causes": [], "probes": [], "fallback": ""}
        entry |= {"cell": None, "is_advisory": False, "stride": 0.0, "batch": 1, "test": None}
    expected["hunt"] = {"places": None, "fallback": "", "checklist": None} | expected["hunt"]
    assert msgspec.to_builtins(store.read(sample, record.NightRecord)) == expected | {
        "kept": [],
        "format": formats.NIGHT,
    }
    before = summarize(last(tmp_path))
    assert main(["hunt", "--resume", "--budget=1h", "--trials=1"]) == 1
    after = summarize(last(tmp_path))
    assert after.failures == before.failures
    assert after.outcomes.total() == before.outcomes.total() + 1


def test_a_trial_without_evidence_tries_nothing_and_does_not_stop_the_hunt(script, tmp_path):
    script += [("unknown", LACKS_EVIDENCE)] * 5
    main([*HUNT, "--workload=set", "--nemesis=kill", "--trials=5"])
    summary = summarize(last(tmp_path))
    assert (summary.outcomes, summary.failures) == ({"unknown": 5}, [])
    assert (summary.untried_promises, summary.untried_faults) == (["set"], ["kill"])


def test_the_headline_names_what_was_not_tried(tmp_path, capfd):
    assert main([*HUNT, "--workload=set,register", "--nemesis=kill,pause", "--trials=1", "--json"]) == 0
    [other] = {"set", "register"} - {last(tmp_path).entries[0].workload}
    printed = capfd.readouterr().out
    [hunt] = json.loads(printed[printed.index("{\n") :])["hunts"]
    assert (hunt["untried_promises"], hunt["untried_faults"]) == ([other], ["pause"])
    assert f"Not tried: 1 of 2 promises ({other}) and 1 of 2 faults (pause)." in hunt["headline"]


def test_the_page_shows_a_trial_without_evidence_as_untried(script, tmp_path):
    script += [("unknown", LACKS_EVIDENCE)]
    main([*HUNT, "--workload=set", "--nemesis=kill", "--trials=1"])
    hunt, [directory] = last(tmp_path), night_files.list_nights(Path("store"))
    hunt.entries[0].runs[0].folder = name = f"run/{directory.name}"
    store.write(directory / "night.json", hunt)
    run = shutil.copytree(SAMPLE.parents[3] / "execution" / "stored" / "replay-format-3", Path("store", name))
    results = store.read_results(run)
    results.problems = []
    results.verdicts = [Verdict(checker="evidence", valid="unknown", outcome="test", summary="No reads.")]
    store.write_results(run, results)
    main(["index"])
    page = Path("store/index.html").read_text()
    assert "Nothing failed, but 1 of 1 promise and 1 of 1 fault went untried" in page
    assert format_title(LACKS_EVIDENCE) in page and "<article" not in page


def test_reruns_with_some_of_the_symptoms_count_as_repeats_and_as_variants(script, capsys):
    script += [("invalid", "Gap; Lost"), LOST, LOST, VALID]
    assert main([*HUNT, "--trials=1"]) == 1
    printed = capsys.readouterr().out
    assert "1 failed (1 new failure)" in printed and "Also seen as: Lost." in printed
    assert "It repeated in 2 of 3 reruns. In 2 of them, only its other keys showed." in printed


@pytest.fixture
def timed(monkeypatch):
    """Lets each run take `timed.seconds` on the worker's clock."""
    clock, run_once = SimpleNamespace(now=0, seconds=0, monotonic=lambda: clock.now), Scripted._run_once

    def run_slowly(*arguments):
        run = run_once(*arguments)
        run.seconds, run.faults = clock.seconds, arguments[2].faults
        clock.now += clock.seconds
        return run

    monkeypatch.setattr(Scripted, "_run_once", run_slowly)
    monkeypatch.setattr("splitbrain.harness.campaigns.night.runs.time", clock)
    return clock


def test_no_rerun_begins_that_would_outlast_the_budget(script, tmp_path, timed, monkeypatch):
    script += [LOST]
    timed.seconds = 25 * 60
    monkeypatch.setattr("splitbrain.harness.campaigns.night.reruns.BUDGET_SHARE", 10)
    assert main([*HUNT, "--trials=1"]) == 1
    assert [run.role for run in last(tmp_path).entries[0].runs] == ["trial", "trial"]


def test_a_failover_is_rerun_if_it_was_quick_although_its_bound_is_long(script, tmp_path, timed):
    script += [LOST]
    timed.seconds = 30
    plan = "--nemesis=partition:leader[duration=90 until=takeover]"
    assert main([*HUNT, "--system=etcd", "--workload=set", plan, "--budget=5min", "--trials=1"]) == 1
    assert last(tmp_path).entries[0].rerun_seconds


def test_beyond_its_first_rerun_a_cause_shares_a_fifth_of_the_budget(script, tmp_path, timed, capsys):
    script += [LOST, VALID, VALID, PANIC, VALID, ("invalid", "Gap")]
    timed.seconds = 200
    assert main([*HUNT, "--trials=3"]) == 1
    assert [entry.rerun_seconds for entry in last(tmp_path).entries] == [400, 200, 200]
    assert capsys.readouterr().out.count("The time for reruns ran out") == 3


@pytest.mark.parametrize(
    ("reruns", "sentence"),
    [
        ([DOUBT] * 3, "Its rate was not measured: 3 reruns had no verdict."),
        ([DOUBT, VALID, LOST], "It repeated in 1 of 2 reruns. A further 1 rerun had no verdict."),
    ],
)
def test_a_rerun_without_a_verdict_is_not_in_the_rate(script, capfd, reruns, sentence):
    script += [LOST, *reruns]
    assert main([*HUNT, "--trials=1"]) == 1
    assert sentence in " ".join("".join(capfd.readouterr()).split())
