"""The simulated order, and the night and the sweep that run it."""

import json
import os
import shlex
import subprocess
import sys
from collections import Counter
from itertools import islice
from pathlib import Path
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from splitbrain.harness import store
from splitbrain.harness.campaigns.night import order, plan, stalls, sweeps
from splitbrain.harness.campaigns.night.scheduler import Scheduler
from splitbrain.harness.campaigns.night.simulated_order import GATE_RUNS, GATE_SEED, deal_seeds
from splitbrain.harness.campaigns.night.work import EntryJob
from splitbrain.harness.cli import main
from splitbrain.harness.cli.night import check_entries_are_trusted
from splitbrain.harness.reading.index import claims
from splitbrain.harness.reading.index.claim_results import list_claim_results
from splitbrain.harness.reading.index.seed_counts import describe_seed_counts
from splitbrain.harness.reading.judge.nights import judge_night
from splitbrain.harness.scenarios.scenario import simulate_seed
from splitbrain.harness.simulation import cores, seeds
from splitbrain.harness.simulation.cores import CORES
from splitbrain.harness.store import night, night_files
from splitbrain.harness.store.night import NightRecord, PlanRecord, RunRecord
from splitbrain.harness.store.signatures import list_keys
from splitbrain.harness.workers.local import LocalPool
from splitbrain.harness.worlds.guarded import start_guarded
from splitbrain.workloads.set import Set

SMALL = ["--nodes=3", "--time-limit=4", "--rate=10"]


@pytest.fixture(autouse=True)
def empty_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("signal.signal", lambda *_: None)


@pytest.fixture(scope="module")
def rows():
    return plan.list_order_rows([], GATE_SEED)


class InProcess:
    """A pool of one worker, which has done its job by the time that it is started."""

    def __init__(self, perform=lambda job: job.run(lambda entry: None)):
        self._perform = perform
        self.turn_seeds = []

    def get_concurrency_limit(self):
        return 1

    def start_worker(self, job, output):
        self.turn_seeds.append(job.turn_seeds)
        self._perform(replace(job, turn_seeds=1))
        reading, writing = os.pipe()
        os.close(writing)
        stdout = os.fdopen(reading, "rb")
        return SimpleNamespace(
            stdout=stdout,
            receive_update=[None, job.entry].pop,
            confirm_update_saved=lambda: None,
            wait_for_exit=stdout.close,
        )


def build_night(entries):
    return NightRecord(
        started=store.format_current_time(),
        plan=PlanRecord(path=None, text=""),
        budget_seconds=3600,
        versions={},
        entries=entries,
    )


def run_night(entries, pool):
    record = build_night(entries)
    ended = [*Scheduler(night_files.create_night(Path("store"), record), Path("store"), pool).run_entries()]
    assert sorted(entry.key for entry in ended) == sorted(entry.key for entry in entries)
    return record


def test_the_gate_has_the_cores_each_claim_and_every_workload_once(rows):
    assert [number for number, _ in islice(deal_seeds(rows), len(rows))] == [*range(len(rows))]
    assert len(rows) <= GATE_RUNS
    assert all(any(map(test.is_run_by, rows)) for test in (*claims.TESTS, claims.LONG_ABSENCE))
    swept = {row.workload for row in rows if row.seeds > 1}
    assert swept >= {*CORES, "register", "model", "events", "cross-dc", "tokens"} and "kafka" not in swept


def test_later_seeds_follow_the_weights_and_the_costs(rows):
    dealt = [*islice(deal_seeds(rows), 2000)]
    counts = Counter(rows[number].workload for number, _ in dealt if rows[number].nemesis == "swarm")
    assert counts["model"] > 5 * counts["register"]
    assert counts["register"] > 2 * counts["failover"] > 0
    assert len({*dealt}) == len(dealt)


def test_most_seeds_of_whole_agents_are_quick_ones(rows):
    dealt = [(own, seed) for own, seed in islice(plan.iter_order(rows), 500) if own.workloads[0] not in CORES]
    quick = [own.build_test_record(own.workloads[0], seed) for own, seed in dealt if own.is_quick]
    assert len(quick) > len(dealt) / 2
    assert {record.nemesis.partition(":")[0] for record in quick} == {"partition", "kill"}
    assert all(record.time_limit < 15 and "raft_snapshot_threshold" in record.extra for record in quick)


def test_the_built_in_night_has_the_order_and_a_real_run_with_new_addresses(rows):
    entries = order.order_entries(plan.read(None, [], GATE_SEED).entries, [])
    if entries[0].world == "sim":
        pytest.skip("this machine has no real processes")
    assert [entry for entry in entries if entry.world == "sim"] == rows
    first = entries[: len(claims.TESTS) + 1]
    assert all(any(map(test.is_run_by, first)) for test in (*claims.TESTS, claims.READDRESS))


@pytest.mark.parametrize(("outcome", "status"), [("valid", "not tested"), ("invalid", "test failed")])
def test_a_simulated_run_can_fail_a_claim_but_does_not_replace_its_real_run(rows, outcome, status):
    row = next(filter(claims.CLAIMS[0].test.is_run_by, rows))
    entries = [replace(row, world="netns", stride=0), replace(row, runs=[RunRecord(outcome=outcome)])]
    assert list_claim_results(build_night(entries))[0].status == status


@pytest.mark.parametrize("option", ["--nemesis=kill", "--system=etcd", "--world=netns"])
def test_other_systems_worlds_and_faults_have_no_order(option):
    assert plan.list_order_rows([option], 1) == []


def test_the_scheduler_deals_the_same_order(rows):
    dealt = []

    def take_turn(job):
        row = job.entry
        dealt.append((row.workload, row.seed + row.tried))
        row.tried += 1
        row.state = "planned" if sweeps.has_seeds_left(row) else "done"

    few = [replace(row, seeds=min(row.seeds, 3)) for row in rows]
    expected = [(few[number].workload, seed) for number, seed in deal_seeds(few)]
    run_night(few, InProcess(take_turn))
    assert dealt == expected


def test_in_a_shared_pool_first_seeds_follow_the_claims_and_later_turns_alternate(rows):
    started = []

    def perform(job):
        entry = job.entry
        started.append(entry.workload if entry.stride else entry.nemesis)
        entry.tried += 1
        entry.state = "planned" if entry.stride and sweeps.has_seeds_left(entry) else "done"

    claim = replace(next(filter(claims.CLAIMS[0].test.is_run_by, rows)), stride=0.0)
    others = [replace(claim, nemesis=name) for name in ("pause", "clock", "power")]
    few = [replace(row, seeds=2) for row in rows if row.seeds > 1 and row.workload in ("set", "wr")]
    run_night([claim, *others, *few], pool := InProcess(perform))
    assert started == [claim.nemesis, "set", "wr", "pause", "set", "clock", "wr", "power"]
    assert (pool.turn_seeds[1:3], pool.turn_seeds[4]) == ([1, 1], 8)


def test_the_summary_names_the_workloads_that_the_budget_left_without_a_seed(rows):
    [seeded, late] = (row for row in rows if row.seeds > 1 and row.workload in ("set", "wr"))
    record = build_night([replace(seeded, tried=2), replace(late, reason_code=night.OUT_OF_TIME)])
    assert [*describe_seed_counts(record)] == [
        "Simulated seeds: set 2.",
        "Not simulated within the budget: wr.",
    ]


def test_a_core_that_fails_without_a_message_still_names_its_seed(monkeypatch):
    output = json.dumps({"seed": 7, "rule": "AssertionError", "message": ""})
    simulator = ["sh", "-c", 'echo "$0"; exit 1', output]
    monkeypatch.setattr(cores, "start_guarded", lambda _, **pipes: start_guarded(simulator, **pipes))
    result = seeds.run_seed(seeds.SweepPlan(workloads=("raft-core",)), "raft-core", 0)
    assert (result.outcome, result.shown) == ("invalid", "invalid: AssertionError")
    assert result.summary.endswith("impl.bugs.search raft 7")


def test_a_failure_ends_only_its_row_and_is_stored(monkeypatch):
    monkeypatch.setattr(sweeps, "SHRINK_SECONDS", 0.1)
    failing, *_ = plan.list_order_rows(
        ["--bug=AppliesNondeterministically", "--workload=register", *SMALL], 1
    )
    passing, *_ = plan.list_order_rows(["--workload=set", *SMALL], 1)
    record = run_night([failing, replace(passing, seeds=3)], InProcess())
    failing, passing = record.entries
    assert (failing.state, failing.outcome) == ("done", "invalid")
    assert (Path("store") / failing.runs[-1].folder / night_files.SMALL).exists()
    assert (passing.state, passing.outcome, passing.tried, len(passing.runs)) == ("done", "valid", 3, 1)
    assert store.read_results(Path("store") / passing.runs[0].folder).outcome == "valid"
    assert [*describe_seed_counts(record)] == ["Simulated seeds: set 3, register 1."]


def test_a_failure_of_a_core_makes_the_night_red_and_its_command_repeats_it(capsys):
    core = plan.list_order_rows(["--bug=IgnoresPreviousTerm"], 1)[0]
    record = run_night([core], LocalPool(1))
    assert judge_night([record]).outcome == "invalid"
    directory = Path("store") / record.entries[0].runs[0].folder
    results = store.read_results(directory)
    [(kind, rule)] = (key.split(":") for key in list_keys(results))
    assert kind == "broken-invariant"
    replay = shlex.join(store.read_test_record(directory).command)
    for name in ("report.html", "issue.md"):
        text = (directory / name).read_text()
        assert replay in text and "cannot be read" not in text and "history.jsonl is missing" not in text
    for words in (["check"], ["keep", "--reason=known"]):
        capsys.readouterr()
        assert main([*words, str(directory)]) in (64, 65)
        [error] = capsys.readouterr().err.splitlines()
        assert f"records no history. Replay it with `{replay}`" in error
    summary = Path("store/summary.md").read_text()
    assert "impl.bugs.search" in summary and "splitbrain keep" not in summary
    _, *command = shlex.split(results.summary.rpartition("replay it with ")[2])
    again = subprocess.run([sys.executable, *command], capture_output=True, text=True, check=False)
    assert (again.returncode, json.loads(again.stdout)["rule"]) == (1, rule)


@pytest.mark.parametrize(
    ("problem", "code", "limits"),
    [
        ("no-success", "never-succeeded", [1, 4, 4]),
        ("no-success", "final-operations-failed", [1]),
        ("harness", "", [1]),
    ],
)
def test_only_a_seed_that_tested_nothing_runs_again_for_longer(problem, code, limits, monkeypatch):
    seen = []

    def simulate_in_vain(record):
        played = simulate_seed(record)
        seen.append(record.time_limit)
        played.results.outcome = "unknown"
        played.results.problems = [store.ProblemRecord(kind=problem, code=code, message="")]
        return played

    monkeypatch.setattr(seeds, "simulate_seed", simulate_in_vain)
    own, seed = next(plan.iter_order(plan.list_order_rows(["--workload=set", *SMALL, "--time-limit=1"], 1)))
    result, played = seeds.run_seed_with_history(replace(own, draws_plans=False), "set", seed)
    assert (seen, played.record.time_limit, result.outcome) == (limits, limits[-1], "unknown")


@pytest.mark.nightly
def test_a_seed_whose_faults_never_leave_a_leader_runs_again_with_rarer_faults(rows):
    own, _ = next(plan.iter_order([row for row in rows if row.workload == "snapshot"]))
    result = seeds.run_seed(own, "snapshot", 3992021270)
    assert (result.outcome, result.reached["dense run that tested nothing"]) == ("valid", 1)


@pytest.mark.parametrize("number", [0, -1])
def test_a_stall_in_a_later_turn_is_no_pass(rows, number):
    row = replace(rows[number], tried=5, outcome="valid", runs=[RunRecord(outcome="valid")])
    stalls.record_stall(row, "it hangs", Path("store"), earlier_runs=0, is_trial=False)
    assert (row.outcome, row.runs[-1].seed) == ("unknown", row.seed + 5)


def test_the_gate_names_the_rule_and_prints_a_command_that_replays_it(capsys):
    options = ["--bug=AppliesNondeterministically", "--workload=register", *SMALL]
    assert main(["sweep", "--order=1", "--jobs=1", *options]) == 1
    output = capsys.readouterr().out
    assert "Equal States" in output
    [command] = (line for line in output.splitlines() if line.startswith("replay: "))
    assert main(shlex.split(command)[2:]) == 1


@pytest.mark.parametrize("option", ["--seeds=0:2", "--nemesis=kill"])
def test_the_gate_chooses_its_own_seeds_and_faults(option, capsys):
    assert main(["sweep", "--order", option]) == 64
    assert "--order" in capsys.readouterr().err


def test_a_failure_that_a_later_turn_cannot_store_is_no_pass(monkeypatch):
    row, *_ = plan.list_order_rows(["--bug=AppliesNondeterministically", "--workload=register", *SMALL], 1)
    row = replace(row, state="running", outcome="valid", runs=[RunRecord(outcome="valid")])

    def refuse(*arguments):
        raise store.StoreError("the disk quota is exceeded")

    monkeypatch.setattr(sweeps, "_rerun_and_shrink", refuse)
    EntryJob(entry=row, store="store", seconds=60).run(lambda entry: None)
    assert (row.state, row.reason) == ("interrupted", "the disk quota is exceeded")


def test_a_night_with_the_order_resumes_without_trust(rows):
    check_entries_are_trusted(SimpleNamespace(folder=Path("store")), rows)


def test_a_weight_of_zero_is_refused_as_in_a_sweep(monkeypatch):
    monkeypatch.setattr(Set, "sweep_weight", 0, raising=False)
    with pytest.raises(plan.PlanError, match="the sweep_weight of set must be a number above 0"):
        plan.read(None, ["--workload=set"], 1)


def test_a_huge_weight_still_makes_a_row(monkeypatch):
    monkeypatch.setattr(Set, "sweep_weight", 10_000, raising=False)
    [row] = plan.list_order_rows(["--workload=set", *SMALL], 1)
    assert row.stride > 0


def test_jobs_limits_the_rows_and_the_other_entries_together():
    [row] = plan.list_order_rows(["--workload=set", *SMALL], 1)
    entries = [
        replace(row, seed=1, seeds=1, stride=0.0, options=[*row.options, "--concurrency=6"]),
        replace(row, seeds=2),
    ]
    running = []

    class CountingPool(LocalPool):
        def start_worker(self, job, output):
            running.append(sum(entry.state == "running" for entry in record.entries))
            return super().start_worker(job, output)

    record = build_night(entries)
    [
        *Scheduler(
            night_files.create_night(Path("store"), record), Path("store"), CountingPool(1)
        ).run_entries()
    ]
    assert running == [1, 1, 1]  # the row's first seed is a job of its own
    assert [entry.outcome for entry in record.entries] == ["valid", "valid"]


def test_a_swept_run_is_in_the_record_before_the_index_can_read_it():
    [row] = plan.list_order_rows(["--workload=set", *SMALL], 1)
    was_judged = {}

    def save(entry):
        for run in entry.runs:
            was_judged.setdefault(run.folder, Path("store", run.folder, "verdicts.json").exists())

    EntryJob(entry=replace(row, state="running"), store="store", seconds=60).run(save)
    [stored] = store.list_runs(Path("store"))
    assert was_judged == {str(stored.relative_to("store")): False}
