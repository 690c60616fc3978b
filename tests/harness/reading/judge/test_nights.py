"""The one judge of nights and hunts, and the outputs that print its value."""

import argparse
import tempfile
from contextlib import closing, redirect_stdout
from io import StringIO
from pathlib import Path
from types import SimpleNamespace
from xml.etree import ElementTree

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from splitbrain.checkers.promised_service import PromisedService
from splitbrain.harness import registry, store
from splitbrain.harness.campaigns.night.trial import map_promised_entries
from splitbrain.harness.cli._ending import conclude, read_night_view
from splitbrain.harness.reading import index
from splitbrain.harness.reading.index import digests
from splitbrain.harness.reading.index.hunt import summarize
from splitbrain.harness.reading.judge.judgement import judge_run
from splitbrain.harness.reading.judge.nights import judge_night
from splitbrain.harness.reading.report.formatting import OUTCOME_NAMES
from splitbrain.harness.records import formats
from splitbrain.harness.records.availability import AvailabilityPromise
from splitbrain.harness.store import night, night_files
from splitbrain.harness.store.checklist import PlannedCell
from splitbrain.harness.store.night import RunRecord
from splitbrain.harness.store.trial_records import AVAILABLE
from splitbrain.harness.suite.night import PytestNightRunner
from splitbrain.harness.systems import Options
from tests.support.absences import NODES, build_history, down, lose
from tests.support.hunt_records import build_hunt, build_trial

ONE = f"{AVAILABLE}one"
TESTED, UNTESTED = {"one": True}, {"one": False}


def build_run(outcome, **fields):
    entry = build_trial(outcome, **fields)
    entry.runs[0].trial, entry.outcome = None, outcome
    return entry


def build_unrun(state, code="", system="etcd"):
    return replace(build_trial("valid"), system=system, state=state, reason="why", reason_code=code, runs=[])


def as_test(entry, table=1):
    test = night.PytestRecord(table=table, paths=["."], timeout_seconds=60)
    return replace(entry, system="pytest", world="pytest", test=test)


def build_night(*entries):
    return replace(build_hunt(*entries), hunt=None, plan=night.PlanRecord(path="night.toml", text=""))


def stop(record):
    return replace(record, finished=None)


PASS = build_run("valid")
UNRUN = "untested-system"
_, SURVEYED = next(registry.iter_known_results(()))
GOOD_HUNT = build_hunt(build_trial("valid", "kill db"))


@pytest.mark.parametrize(
    ("entries", "hunts", "outcome", "codes"),
    [
        ([], [GOOD_HUNT], "valid", []),
        ([], [build_hunt()], "unknown", ["empty-hunt"]),
        ([], [build_hunt(build_unrun("skipped", night.OUT_OF_TIME))], "unknown", ["empty-hunt", UNRUN]),
        ([], [build_hunt(build_trial("unknown"))], "unknown", ["empty-hunt"]),
        ([], [build_hunt(build_unrun("skipped", night.CANNOT_START))], "unknown", ["cannot-start", UNRUN]),
        ([], [build_hunt(build_unrun("skipped", "", "old.toml"))], "unknown", ["cannot-start", UNRUN]),
        ([], [build_hunt(build_unrun("skipped", night.NOT_INSTALLED))], "unknown", [UNRUN, "absent"]),
        ([], [stop(GOOD_HUNT)], "setup failed", ["stopped"]),
        ([], [stop(build_hunt(build_trial("crashed")))], "crashed", ["failed", "stopped"]),
        ([build_unrun("skipped", night.CANNOT_START)], [], "unknown", ["cannot-start", UNRUN]),
        ([build_unrun("skipped", night.NOT_INSTALLED)], [], "unknown", [UNRUN, "absent"]),
        ([replace(build_unrun("skipped", night.NOT_INSTALLED), known=SURVEYED)], [], "valid", ["absent"]),
        ([build_unrun("skipped", night.OUT_OF_TIME)], [], "unknown", [UNRUN, "out-of-time"]),
        ([build_unrun("skipped", night.OUT_OF_TIME, PASS.system)], [], "valid", ["out-of-time"]),
        ([build_unrun("skipped")], [], "unknown", [UNRUN, "excluded"]),
        ([build_unrun("skipped", "", PASS.system)], [], "valid", ["excluded"]),
        ([build_unrun("interrupted")], [], "unknown", ["unfinished"]),
        ([as_test(PASS), as_test(build_unrun("skipped"))], [], "valid", ["excluded"]),
        ([as_test(PASS), as_test(build_unrun("skipped"), 2)], [], "unknown", ["skipped-tests", "excluded"]),
        ([as_test(PASS), as_test(build_unrun("skipped", night.OUT_OF_TIME))], [], "unknown", ["late-test"]),
        ([as_test(build_unrun("interrupted", night.OUT_OF_TIME))], [], "unknown", ["late-test"]),
        ([replace(build_run("valid"), state="interrupted")], [], "unknown", ["unfinished"]),
        ([build_unrun("done")], [], "unknown", ["unfinished"]),
        ([build_run("invalid", is_open=True)], [], "valid", []),
        ([build_run("unknown"), build_run("invalid")], [], "invalid", ["failed", "no-verdict"]),
    ],
)
def test_a_passing_run_hides_nothing_beside_it(entries, hunts, outcome, codes):
    judgement = judge_night([build_night(PASS, *entries), *hunts])
    assert (judgement.outcome, [reason.code for reason in judgement.reasons]) == (outcome, codes)


def test_a_passing_test_does_not_stand_in_for_the_real_runs():
    record = build_night(as_test(PASS), build_unrun("skipped", night.NO_WORLD))
    assert judge_night([record]).reasons[0].code == "no-world"


@pytest.mark.parametrize("record", [build_night(PASS), GOOD_HUNT])
def test_only_a_night_that_reached_its_end_passes(record):
    assert judge_night([record]).outcome == "valid"
    assert judge_night([record], has_error=True).outcome == "setup failed"
    for is_running, code in ((False, "stopped"), (True, "running")):
        judgement = judge_night([stop(record)], is_running=is_running)
        assert (judgement.outcome, judgement.reasons[0].code) == ("unknown", code)


@pytest.mark.parametrize(
    ("change", "outcome"),
    [
        (lambda record: None, "unknown"),
        (lambda record: record.entries.append(build_trial("unknown", promised_entries=TESTED)), "unknown"),
        (lambda record: record.hunt.checklist.cells.append(PlannedCell(row="db", column="crash")), "valid"),
        (lambda record: record.hunt.options.append("--fault-duration=1"), "valid"),
        (lambda record: setattr(record.hunt, "trials_max", 3), "valid"),
        (lambda record: setattr(record.hunt.checklist, "is_alone", True), "valid"),
    ],
)
def test_an_untested_promise_is_named_and_rules_out_the_pass_of_a_complete_hunt(change, outcome):
    cells = [(row, "crash") for row in ("api", "cache", "queue")]
    trials = (build_trial("valid", "kill", cell=one, promised_entries=UNTESTED) for one in cells)
    record = build_hunt(*trials)
    change(record)
    judgement = judge_night([record])
    assert (judgement.outcome, judgement.reasons[0].names) == (outcome, (ONE,))
    record.hunt.checklist.rows["db"] = []
    assert f"promises ({ONE})" in summarize(record).headline
    record.entries.append(build_trial("valid", "kill", promised_entries=TESTED))
    assert not judge_night([record]).reasons


def test_a_complete_hunt_needs_a_verdict_on_each_workload_that_it_tried():
    cells = [build_trial("valid", "kill", cell=(row, "crash")) for row in ("api", "db")]
    for outcome in ("unknown", "valid"):
        trial = replace(build_trial(outcome, workload="lock"), system="mine.toml")
        assert judge_night([build_hunt(*cells, trial)]).outcome == outcome


def test_a_trial_records_which_entries_of_the_promise_it_tested():
    history = build_history(lose("kill", "n1", 3, 13), down(3, 4))
    promise = AvailabilityPromise(without=("one", "n2"), within_seconds=2)
    verdict = PromisedService(promise, Options(nodes=NODES, servers=3), 10).check(history)
    entries = map_promised_entries(promise, judge_run(history, [verdict], []))
    assert entries == {"one": True, "n2": False}


OUTCOMES = st.sampled_from(["valid"] * 12 + [*store.EXIT_CODES])
CODES = [night.OUT_OF_TIME, night.NOT_INSTALLED, night.CANNOT_START, night.NO_WORLD, ""]
UNRUN = st.builds(build_unrun, st.just("skipped"), st.sampled_from(CODES)) | st.builds(
    build_unrun, st.just("interrupted"), st.sampled_from([night.STOPPED, night.OUT_OF_TIME, ""])
)
RUNS = st.builds(build_run, OUTCOMES) | st.builds(build_run, st.just("invalid"), is_open=st.booleans())
TRIALS = st.builds(
    build_trial,
    OUTCOMES,
    st.sampled_from(["kill db", "pause api"]),
    cell=st.sampled_from([None, ("db", "crash")]),
    promised_entries=st.sampled_from([{}, TESTED, UNTESTED]),
)


@st.composite
def draw_records(draw):
    def draw_record(build, entries):
        record = build(*draw(st.lists(entries, max_size=4)), *draw(st.lists(UNRUN, max_size=1)))
        return stop(record) if draw(st.integers(0, 7)) == 7 else record

    if draw(st.booleans()):
        return [draw_record(build_hunt, TRIALS)]
    return [
        draw_record(build_night, RUNS),
        *(draw_record(build_hunt, TRIALS) for _ in range(draw(st.integers(0, 2)))),
    ]


def index_runs(root, name, records):
    """Give the index the summaries that the runs' own files would."""
    summaries = []
    for entry in (entry for record in records for entry in record.entries):
        for run in entry.runs:
            symptoms = () if run.outcome in store.KEPT else ("lost-write",)
            if run.trial and run.outcome in store.FAILED:
                run.trial.symptoms = [*symptoms]
            names = {name: getattr(entry, name) for name in ("system", "world", "workload", "nemesis")}
            summaries.append(
                digests.RunSummary(
                    **names,
                    format=formats.DIGEST,
                    run=run.folder,
                    night=name,
                    outcome=run.outcome,
                    symptoms=symptoms,
                    standings=tuple(run.standings),
                    operations=9,
                )
            )
    with digests.open_locked_summary_file(root) as file:
        file.add(summaries)


@settings(max_examples=120, deadline=None)
@given(draw_records())
def test_all_outputs_agree_with_the_judge(records):
    with tempfile.TemporaryDirectory() as name, redirect_stdout(StringIO()) as terminal:
        root = Path(name)
        with closing(night_files.create_night(root, records[0], records[1:])) as writer:
            index_runs(root, writer.folder.name, records)
            for folder, record in zip(
                [writer.folder, *night_files.list_hunts(writer.folder)], records, strict=True
            ):
                store.write(folder / "night.json", record)
        page, summary = index.update(root).read_text(), (root / "summary.md").read_text()
        suite = ElementTree.parse(root / "junit.xml").find("testsuite")
        options = argparse.Namespace(json=True, document={})
        code = conclude(options, writer, root, read_night_view(root, writer.folder), None)
    judgement = judge_night(records)
    outcome, is_pass = judgement.outcome, judgement.outcome == "valid"
    tone, mark = ("good", "✅") if is_pass else ("bad", "❌") if outcome in store.FAILED else ("doubt", "❔")
    assert code == store.EXIT_CODES[outcome]
    last_line = terminal.getvalue().splitlines()[-1]
    assert last_line.startswith(f"Outcome: {OUTCOME_NAMES[outcome]} (exit code {code}). ")
    assert summary.startswith(f"### {mark} ") and f'class="verdict {tone}"' in page
    assert (suite.get("failures") == suite.get("errors") == "0") == is_pass
    assert (suite.get("failures") != "0") == any(one.code == "failed" for one in judgement.reasons)
    assert options.document["outcome"] == outcome
    assert [one["code"] for one in options.document["reasons"]] == [one.code for one in judgement.reasons]

    assert not is_pass or all(record.finished for record in records)
    for entry in records[0].entries if records[0].hunt is None else ():
        assert entry.outcomes or any(reason.entry is entry for reason in judgement.reasons)
    if len(records) == 1 and records[0].hunt is None and records[0].finished and records[0].entries:
        runner = SimpleNamespace(_record=records[0], _finished=iter(()))
        assert any(PytestNightRunner.list_objections(runner, one) for one in records[0].entries) != is_pass


def test_a_failure_that_a_kill_left_out_of_the_record_counts():
    judgement = judge_night([stop(build_night(PASS))], [RunRecord(folder="set/1", outcome="invalid")])
    assert judgement.outcome == "invalid"
