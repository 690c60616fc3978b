"""What the end of a hunt's budget does to the work that is still under way."""

import asyncio
import math
import shutil
import time
from dataclasses import replace
from pathlib import Path

import pytest

from splitbrain.harness import assembly, runner, store
from splitbrain.harness.campaigns.night import plan
from splitbrain.harness.campaigns.night.context import TrialContext
from splitbrain.harness.campaigns.night.runs import _find_repeating_error
from splitbrain.harness.campaigns.night.work import EntryJob
from splitbrain.harness.crash_images import search
from splitbrain.harness.crash_images.triage import Triage
from splitbrain.harness.history import COMPARE, NEMESIS, History, Op
from splitbrain.harness.options import parse_run_options, resolve
from splitbrain.harness.reading.index.hunt import format_summary, summarize
from splitbrain.harness.reading.index.reasons import describe_reason
from splitbrain.harness.reading.judge import hunts
from splitbrain.harness.reading.judge.judgement import judge_run
from splitbrain.harness.reading.judge.nights import judge_night
from splitbrain.harness.records.run import CUT_OFF
from splitbrain.harness.run import last_wait
from splitbrain.harness.run.progress import PhaseRecorder
from splitbrain.harness.run.recovery import RecoveryPhase
from splitbrain.harness.runner import Run, run_and_check
from splitbrain.harness.store import night
from splitbrain.harness.support.secrecy import Secrets
from splitbrain.harness.verdict import OUTAGE_PROVEN_AT, Evidence, Verdict
from splitbrain.harness.workers import cutoff
from tests.support.hunt_records import build_trial
from tests.support.privileges import require_fuse

MEMORY = ["--system=memory", "--world=memory", "--time-limit=0.5", "--rate=200", "--seed=1"]


def build_run(workload, *words):
    options = parse_run_options([*MEMORY, *words], "hunt")
    record = resolve.build_test_record(options, workload, options.nemesis)
    return Run(record, assembly.build_test(record), resolve.build_world(options))


def cut_off_in(monkeypatch, phase):
    original = PhaseRecorder.on_phase

    def on_phase(self, name):
        original(self, name)
        if name == phase:
            monkeypatch.setattr(cutoff, "has_passed", lambda: True)

    monkeypatch.setattr(PhaseRecorder, "on_phase", on_phase)


def run_trial(root, words, overtime=math.inf, passes=0, **fields):
    """Return the summary of a hunt with one trial beside so many passes, and that trial."""
    entry, options = plan.build_trial(parse_run_options(words, "hunt"), "register", 1)
    entry.state, context = "running", TrialContext(known_causes=[], events={})
    EntryJob(
        entry=entry,
        store=str(root),
        options=options,
        trial=context,
        seconds=0,
        overtime_seconds=overtime,
        has_fixed_jobs=True,
        **fields,
    ).run(lambda update: None)
    record = night.NightRecord(
        started="",
        plan=night.PlanRecord(path=None, text=""),
        budget_seconds=1,
        versions={},
        entries=[entry, *(build_trial("valid") for _ in range(passes))],
        hunt=night.HuntRecord(options=[], seed=1),
    )
    return summarize(record), entry


@pytest.mark.parametrize("budget", [60, 180, 600, 28800])
def test_the_start_and_the_reports_fit_into_a_tenth_of_the_budget(budget):
    assert 3 + cutoff.compute_overtime_seconds(budget, 3) + 5 <= budget / 10


@pytest.mark.parametrize("method", ["await_ready", "has_finished_recovering"])
def test_a_system_that_hangs_is_neither_awaited_nor_blamed(tmp_path, method):
    async def hang(*arguments):
        await asyncio.Event().wait()

    run = build_run("register", "--time-limit=0.05")
    setattr(run.test.system, method, hang)
    run.test.system.get_max_recovery_seconds = lambda options: 1e6
    with cutoff.cut_off_after(0.3):
        results = run_and_check(run, tmp_path).results
    assert (results.outcome, results.problems[0].code) == ("unknown", CUT_OFF)


@pytest.mark.parametrize(
    ("workload", "words", "phase", "outcome"),
    [
        ("set", ["--setting=fault=lose-writes"], "recovery", "invalid"),
        ("set", [], "recovery", "unknown"),
        ("queue", [], "final", "unknown"),
        ("register", ["--world=sim", "--system=proconsul", "--nodes=1"], "main", "unknown"),
    ],
)
def test_a_run_keeps_its_failure_and_gains_none(tmp_path, monkeypatch, workload, words, phase, outcome):
    cut_off_in(monkeypatch, phase)
    results = run_and_check(build_run(workload, *words), tmp_path).results
    assert (results.outcome, results.problems[0].code) == (outcome, CUT_OFF)


@pytest.mark.parametrize(
    ("checker", "kind", "outcome"),
    [
        ("delivery", "lost", "unknown"),
        ("invariant", "missing", "unknown"),
        ("own", "wrong", "unknown"),
        ("invariant", "repeated", "invalid"),
        ("revisions", "early-progress", "invalid"),
    ],
)
def test_only_what_is_missing_is_doubted(checker, kind, outcome):
    evidence = [Evidence(summary="", operations=[], kind=kind)]
    verdicts = [Verdict(checker=checker, valid="invalid", summary="", evidence=evidence)]
    problem = store.ProblemRecord(kind="interrupted", message="", code=CUT_OFF)
    assert judge_run(History([]), verdicts, [problem]).outcome == outcome
    assert judge_run(History([]), verdicts, []).outcome == "invalid"


def test_a_doubt_blames_no_budget_because_pytest_cuts_off_runs_too():
    evidence = [Evidence(summary="", operations=[], kind="lost")]
    verdicts = [Verdict(checker="delivery", valid="invalid", summary="", evidence=evidence)]
    problem = store.ProblemRecord(kind="interrupted", message="pytest's -x ended the run", code=CUT_OFF)
    [verdict] = judge_run(History([]), verdicts, [problem]).verdicts
    assert "the run was cut off" in verdict.summary and "budget" not in verdict.summary


def test_a_loss_that_the_final_reads_have_shown_stays_a_failure():
    evidence = [Evidence(summary="", operations=[], kind="lost")]
    verdicts = [Verdict(checker="delivery", valid="invalid", summary="", evidence=evidence)]
    problem = store.ProblemRecord(kind="interrupted", message="", code=CUT_OFF)
    # The replicas are compared after the final reads.
    comparison = [Op(index=number, time=number, process=NEMESIS, type="info", f=COMPARE) for number in (0, 1)]
    assert judge_run(History(comparison), verdicts, [problem]).outcome == "invalid"


@pytest.mark.parametrize(("details", "outcome"), [({OUTAGE_PROVEN_AT: 9}, "no liveness"), ({}, "unknown")])
def test_an_outage_that_was_proven_before_the_cutoff_stays_a_failure(details, outcome):
    verdict = Verdict(checker="service", valid="invalid", outcome="liveness", summary="", details=details)
    problem = store.ProblemRecord(kind="interrupted", message="", code=CUT_OFF)
    assert judge_run(History([]), [verdict], [problem]).outcome == outcome


@pytest.mark.parametrize(("is_lost", "outcome"), [(True, "invalid"), (False, "unknown")])
def test_a_whole_run_keeps_its_loss_if_only_its_control_is_cut_off(tmp_path, monkeypatch, is_lost, outcome):
    def ask_for_control(results):
        cut_off_in(monkeypatch, "main")
        return 5

    evidence = [Evidence(summary="", operations=[], kind="lost")]
    loss = Verdict(checker="delivery", valid="invalid", summary="", evidence=evidence)
    monkeypatch.setattr(runner, "find_control_seconds", ask_for_control)
    checked = run_and_check(build_run("set"), tmp_path)
    assert [problem.code for problem in checked.results.problems] == [CUT_OFF]
    verdicts = [*checked.results.verdicts, *[loss] * is_lost]
    assert judge_run(checked.history, verdicts, checked.results.problems).outcome == outcome


@pytest.mark.parametrize(("limit", "outcome"), [(600, "valid"), (0, None)])
def test_a_late_trial_finishes_its_wait_up_to_the_limit(tmp_path, monkeypatch, limit, outcome):
    has_recovered = RecoveryPhase._has_recovered

    def recover_after_the_budget(self):
        cutoff._cutoff = min(cutoff._cutoff, time.monotonic())  # the job restores it
        return cutoff.is_waiting() and has_recovered(self)

    monkeypatch.setattr(RecoveryPhase, "_has_recovered", recover_after_the_budget)
    monkeypatch.setattr(last_wait, "_PROMPT_SECONDS", -100)
    summary, entry = run_trial(tmp_path, [*MEMORY, "--nemesis=none"], passes=9, wait_seconds=limit)
    assert (entry.outcome, summary.outcome) == (outcome, outcome or "unknown")
    text = "\n".join(format_summary(summary, tmp_path))
    assert ("had not recovered" in text and "--limit=wait=" in text) == (outcome is None)
    assert "may hang" not in text


def test_a_trial_that_is_cut_off_is_reported_and_can_be_resumed(tmp_path):
    summary, entry = run_trial(tmp_path, [*MEMORY, "--time-limit=3000"], overtime=0.3)
    assert (entry.state, entry.reason_code, summary.outcome) == ("interrupted", night.OUT_OF_TIME, "unknown")
    assert "No verdict in 1 trial: The budget ran out" in "\n".join(format_summary(summary, tmp_path))


@pytest.mark.timeout(900)
def test_an_image_that_fails_too_late_is_kept_and_prevents_a_pass(tmp_path, monkeypatch):
    require_fuse()
    for file in Path(__file__).parents[2].glob("crash_images/server.*"):
        shutil.copy(file, tmp_path)
    learn = Triage.learn

    def learn_until_failure(self, check, seen):
        learn(self, check, seen)
        monkeypatch.setattr(cutoff, "has_passed", lambda: bool(self.waiting))

    monkeypatch.setattr(Triage, "learn", learn_until_failure)
    words = [f"--system={tmp_path}/server.toml", "--world=netns", "--time-limit=2", "--setting=MODE=in-place"]
    summary, entry = run_trial(tmp_path, [*words, "--nemesis=crash-images:kill[duration=300]"], passes=9)
    image = tmp_path / entry.runs[0].folder / "unconfirmed.image"
    assert entry.outcome == "unknown" and image.exists()
    assert f"splitbrain replay --trust {image}" in "\n".join(format_summary(summary, tmp_path))
    assert (summary.outcome, replace(summary.judgement, unconfirmed=()).outcome) == ("unknown", "valid")


@pytest.mark.parametrize(("least", "outcome"), [(0, "unknown"), (1000, "valid")])
def test_quick_trials_do_not_outvote_one_that_has_hung_for_long(tmp_path, monkeypatch, least, outcome):
    def never_recover(self):
        due_ns = self._healed_ns + (self.test.seconds_after_heal + 0.6) * 1e9
        monkeypatch.setattr(cutoff, "has_passed", lambda: self.driver.now() > due_ns)
        return False

    monkeypatch.setattr(RecoveryPhase, "_has_recovered", never_recover)
    monkeypatch.setattr(hunts, "_HANG_SECONDS_MIN", least)
    summary, entry = run_trial(tmp_path, [*MEMORY, "--nemesis=none"], passes=9)
    assert (entry.reason_code, summary.outcome) == (night.OUT_OF_TIME, outcome)
    assert ("may hang" in summary.headline) == (outcome == "unknown")


@pytest.mark.nightly
@pytest.mark.timeout(900)
def test_an_image_that_has_hung_for_long_prevents_a_pass(tmp_path, monkeypatch):
    require_fuse()
    for file in Path(__file__).parents[2].glob("crash_images/server.*"):
        shutil.copy(file, tmp_path)
    start_jobs = search.ImageSearch._start_jobs

    def start_long_ago(self, group, pool):
        start_jobs(self, group, pool)
        for result in group.running.values():
            result.began -= 100
        monkeypatch.setattr(cutoff, "has_passed", lambda: True)

    monkeypatch.setattr(search.ImageSearch, "_start_jobs", start_long_ago)
    words = [f"--system={tmp_path}/server.toml", "--world=netns", "--time-limit=2"]
    summary, entry = run_trial(tmp_path, [*words, "--nemesis=crash-images:kill[optional=true]"])
    assert (entry.outcome, summary.outcome) == ("valid", "unknown")
    assert not [*tmp_path.rglob("images-*"), *tmp_path.rglob("disk.journal")]


@pytest.mark.parametrize(
    ("succeeding", "seconds", "error"), [("other", 9, "no (hidden)"), ("stored", 9, ""), ("other", 3, "")]
)
def test_an_error_is_quoted_if_it_repeats_until_the_cutoff(succeeding, seconds, error):
    events = [("invoke", "stored", None), ("fail", "stored", "no\ns3cr3t-s3cr3t")] * 3
    events += [("invoke", succeeding, None), ("ok", succeeding, None)]
    ops = [
        Op(at, at * 10**9, kind, 0, "check", key=key, error=why) for at, (kind, key, why) in enumerate(events)
    ]
    assert _find_repeating_error(History(ops), seconds, Secrets(["s3cr3t-s3cr3t"])) == error


def test_a_budget_that_fits_no_trial_is_named_as_the_reason():
    record = night.NightRecord(
        started="",
        plan=night.PlanRecord(path=None, text=""),
        budget_seconds=30,
        versions={},
        entries=[],
        hunt=night.HuntRecord(options=[], seed=1),
    )
    assert "budget" not in summarize(record).headline
    record.finished = store.format_current_time()
    assert "Raise the budget" in summarize(record).headline
    assert "budget may be too short" in describe_reason(judge_night([record]).reasons[0], is_lone_hunt=False)
