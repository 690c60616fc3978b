"""Standings and cross-checks, on histories that have only faults."""

import pytest
from msgspec.structs import replace

from splitbrain.harness.campaigns.night import plan
from splitbrain.harness.campaigns.night.context import TrialContext
from splitbrain.harness.campaigns.night.cross_check import JudgedRun, NoRerun, cross_check
from splitbrain.harness.campaigns.night.fault_removal import remove_needed_faults
from splitbrain.harness.campaigns.night.gate import Gate
from splitbrain.harness.campaigns.night.runs import EntryRuns
from splitbrain.harness.campaigns.night.work import EntryJob, EntryRunner
from splitbrain.harness.cli import main
from splitbrain.harness.execution.supervisors import ImageOrigin
from splitbrain.harness.faults.plan_text import format_plan, parse_plan
from splitbrain.harness.history import NEMESIS, History, Op
from splitbrain.harness.options import parse_run_options, resolve
from splitbrain.harness.records.options import Roles
from splitbrain.harness.records.standings import KeptRecord, Standing
from splitbrain.harness.store import ProblemRecord, Results
from splitbrain.harness.store.night import EntryRecord, NightRecord, PlanRecord, RunRecord
from splitbrain.harness.store.trial_records import TrialRecord
from splitbrain.harness.verdict import Verdict
from tests.support.forgetful_store import write_entry

CRASH = ProblemRecord(kind="crash", message="n1 exited", at=1.5, code="exit", status="abort")
HANG = ProblemRecord(kind="recovery", message="no leader")
STALE = ProblemRecord(kind="violation", message="stale", at=1.5, code="anomaly", detail="Stale read")
BUG = ProblemRecord(kind="harness", message="the client raised")


def keep(*needs, keys=("crash:abort",), status="open"):
    return KeptRecord(name=keys[0], system="proconsul", status=status, keys=keys, needs=needs)


def build_record(nemesis):
    return resolve.build_test_record(parse_run_options(["--world=sim", "--seed=1"]), "set", nemesis)


def judge(gate, record, *problems, kinds=None):
    """Return a run in which one kind of fault takes effect each second."""
    events = []
    for second, kind in enumerate(record.plan.kinds if kinds is None else kinds, 1):
        for value in ("one", {"target": "one", "nodes": ["n1"]}):
            events.append(
                Op(
                    index=len(events),
                    time=second * 10**9,
                    type="info",
                    process=NEMESIS,
                    f=f"start-{kind}",
                    value=value,
                )
            )
    outcome = "unknown" if problems == (BUG,) else "crashed" if problems else "valid"
    results = Results(
        outcome=outcome, summary="why", verdicts=[], problems=[*problems], operations=1, counts={}, seconds=3
    )
    gate.review(record, History(events), results)
    return JudgedRun(record, History(events), results)


@pytest.mark.parametrize(
    ("status", "nemesis", "problems", "statuses", "outcome"),
    [
        ("open", "kill", [CRASH], ["open"], "allowed"),
        ("fixed", "kill", [CRASH], ["back again"], "crashed"),
        ("open", "pause", [CRASH], ["new"], "crashed"),
        ("open", "pause,kill", [CRASH], ["new"], "crashed"),
        ("open", "kill", [CRASH, HANG], ["open", "new"], "crashed"),
        ("open", "kill", [CRASH, BUG], ["open"], "unknown"),
    ],
)
def test_only_an_open_key_after_its_faults_is_excused(status, nemesis, problems, statuses, outcome):
    results = judge(Gate([keep(("kill",), status=status)]), build_record(nemesis), *problems).results
    assert ([standing.status for standing in results.standings], results.counted_outcome) == (
        statuses,
        outcome,
    )


@pytest.mark.parametrize(
    ("reruns", "kinds", "result"),
    [
        ([[]], None, "passed"),
        ([[]], [], "no verdict"),
        ([[CRASH]], None, "failed"),
        ([[BUG], [CRASH]], None, "failed"),
        ([[BUG]], None, "no verdict"),
        ([], None, "not run"),
    ],
)
def test_a_fault_after_the_open_failure_is_tried_alone(reruns, kinds, result):
    gate, remaining = Gate([keep(("kill",), ("power",))]), [*reruns]

    def rerun(record):
        assert record.nemesis == "pause" and "--nemesis=pause" in record.command
        if not remaining:
            raise NoRerun("no time")
        return judge(gate, record, *remaining.pop(0), kinds=kinds)

    run = judge(gate, build_record("kill,pause,power"), CRASH)
    assert bool(cross_check(run, gate, rerun)) == (result == "failed")
    assert [standing.cross_check for standing in run.results.standings] == [result]


def test_two_open_failures_do_not_cover_for_each_other():
    gate = Gate([keep(("kill",)), keep(("pause",), keys=("not-recovered",))])
    run = judge(gate, build_record("kill,pause"), CRASH, HANG)
    assert run.results.is_open

    def hang_after_any_fault(record):
        return judge(gate, record) if record.plan.is_empty else judge(gate, record, HANG)

    assert cross_check(run, gate, hang_after_any_fault).record.nemesis == "kill"


def test_the_faults_that_a_stopped_run_never_reached_are_tried():
    gate = Gate([keep(("kill",), keys=("stale-read",))])
    [standing] = judge(gate, build_record("kill,pause"), STALE, kinds=["kill"]).results.standings
    assert standing.other_faults == ("pause",)


@pytest.mark.parametrize(("crash", "status"), [("kill", "open"), ("power", "new")])
def test_the_faults_of_a_recording_that_passed_excuse_no_image(crash, status):
    gate, record = Gate([keep(("kill",))]), build_record("kill")
    image, origin = judge(gate, record, CRASH), ImageOrigin(judge(gate, record).results, crash)
    assert gate.list_standings(record, image.history, image.results, origin)[0].status == status


@pytest.mark.parametrize(
    ("given", "need", "rest"),
    [
        ("kill[name=a],pause:same[after=a duration=1]", "kill", "pause[duration=1]"),
        ("maintenance:compaction,maintenance:snapshot", "maintenance:compaction", "maintenance:snapshot"),
        ("kill[duration=1]", "kill@db", "kill[target=worker-1 duration=1]"),
        ("kill:db[duration=1],pause", "kill@db", "pause"),
        ("pause[at=election duration=1]", "kill", "pause[duration=1]"),
    ],
)
def test_a_plan_loses_only_what_the_failure_needs(given, need, rest):
    roles = Roles({"db": ("db",), "worker": ("worker-1", "worker-2")}, has_majority=False)
    record = replace(build_record("none"), roles=roles, nodes=["db", "worker-1", "worker-2"])
    assert format_plan(remove_needed_faults(parse_plan(given), [need], record)) == rest


@pytest.mark.parametrize(("status", "known"), [("open", []), ("new", ["lost-write"])])
def test_a_new_failure_is_no_repeat_of_an_open_one(status, known):
    trial = TrialRecord(symptoms=["lost-write"], faults={}, aimed=0, events=[])
    run = RunRecord(outcome="invalid", trial=trial, standings=[Standing(key="lost-write", status=status)])
    entry = EntryRecord(system="memory", world="memory", workload="set", nemesis="kill", seed=1, runs=[run])
    hunt = NightRecord(
        started="", plan=PlanRecord(path=None, text=""), budget_seconds=1, versions={}, entries=[entry]
    )
    context = TrialContext.from_record(hunt, "", workload="set")
    assert context.known_causes == context.known_symptoms == known


@pytest.mark.parametrize("command", ["hunt", "night"])
def test_a_damaged_entry_is_one_error_before_any_run(command, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    write_entry(tmp_path, [], status="closed", system="memory")
    assert main([command, "--system=memory", "--world=memory", "--workload=set", "--nemesis=none"]) != 0
    [line] = capsys.readouterr().err.splitlines()
    assert "failure.toml:1" in line and not (tmp_path / "store").exists()


def test_a_night_performs_a_cross_check_after_its_budget(tmp_path):
    options = parse_run_options(["--system=memory", "--world=memory", "--time-limit=0.5", "--rate=200"])
    runs = EntryRuns(
        entry=plan.build_entry(options, "set", 1),
        root=tmp_path,
        options=options,
        seconds=0,
        send_update=lambda entry: None,
    )
    runs._perform_cross_check(resolve.build_test_record(options, "set", "none"))
    assert [(run.role, bool(run.outcome)) for run in runs.entry.runs] == [("cross-check", True)]


@pytest.mark.nightly
def test_a_sweep_goes_past_seeds_with_an_open_failure(tmp_path):
    words = "--world=sim --nodes=3 --time-limit=12 --rate=20 --nemesis=partition:leader"
    words += " --bug=AcknowledgesBeforeReplication"
    entry = replace(plan.build_entry(parse_run_options(words.split()), "set", 1), seeds=3, state="running")
    kept = [keep((), keys=("lost-write", "stale-read", "broken-invariant:Leader Completeness"))]
    EntryRunner(EntryJob(entry=entry, store=str(tmp_path), seconds=600, kept=kept), lambda entry: None).run()
    assert (entry.tried, entry.outcome, entry.failures) == (3, "invalid", [])
    assert entry.runs[0].seed < 3 and not [*tmp_path.glob("*/*/scenario.small.json")]


@pytest.mark.parametrize(("problems", "outcome"), [([], "unknown"), ([CRASH], "allowed")])
def test_only_an_outage_explains_missing_evidence(problems, outcome):
    gate = Gate([keep(("kill",), keys=("counter", "crash:abort"))])
    run = judge(gate, build_record("kill"), *problems)
    verdicts = [
        Verdict(checker="counter", valid="invalid", summary="wrong"),
        Verdict(checker="evidence", valid="unknown", summary="no final read"),
    ]
    gate.review(
        run.record, run.history, results := replace(run.results, outcome="invalid", verdicts=verdicts)
    )
    assert results.counted_outcome == outcome


@pytest.mark.parametrize(
    ("problems", "result", "outcome"),
    [([], "passed", "allowed"), ([CRASH], "failed", "crashed"), ([BUG], "no verdict", "unknown")],
)
def test_an_open_failure_is_tried_without_its_only_fault(problems, result, outcome):
    gate = Gate([keep(("kill",))])

    def rerun(record):
        assert record.nemesis == "none"
        return judge(gate, record, *problems)

    run = judge(gate, build_record("kill"), CRASH)
    decisive = cross_check(run, gate, rerun) or run
    assert (run.results.standings[0].cross_check, decisive.results.counted_outcome) == (result, outcome)


def test_the_faults_that_missed_a_crashed_node_are_tried():
    run = judge(Gate([keep(("kill",))]), build_record("kill,pause"), CRASH, kinds=["kill"])
    assert run.results.standings[0].other_faults == ("pause",)
