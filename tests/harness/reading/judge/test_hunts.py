"""The outcome of a whole hunt, and of a cell of its checklist."""

from pathlib import Path

import pytest

from splitbrain.harness.cli.machine_output import add_night
from splitbrain.harness.reading.index.hunt import format_summary, summarize
from splitbrain.harness.reading.judge.cells import judge_cell
from splitbrain.harness.reading.judge.exercise import find_exercise
from splitbrain.harness.reading.judge.hunts import judge_hunt
from splitbrain.harness.reading.judge.judgement import judge_run
from splitbrain.harness.records.run import UNCONFIRMED
from splitbrain.harness.store.checklist import PlannedCell
from splitbrain.harness.store.impact import Damage, Impact
from splitbrain.harness.store.night import OUT_OF_TIME, RunRecord
from splitbrain.harness.store.trial_records import ImageStatistics
from splitbrain.harness.verdict import Evidence, Verdict
from tests.support.absences import build_history, lose
from tests.support.hunt_records import DECLINED, build_hunt, build_trial

PASSES = [build_trial("valid", "pause db")] * 9
DOUBT = build_trial("unknown", "kill db")
OUTAGE = ("db", "long outage")
DOUBTED_CELL = build_trial("unknown", "kill db", cell=OUTAGE)


@pytest.mark.parametrize(
    ("trials", "never_passed"),
    [
        ([DOUBT], []),
        ([DOUBT, DOUBT], ["kill on db"]),
        ([DOUBT, DOUBT, build_trial("valid", "kill db")], []),
        ([DOUBT, DOUBT, build_trial("allowed", "kill db")], []),
        ([DOUBT, DOUBT, build_trial("invalid", "kill db", is_open=True)], []),
        ([DOUBT, DOUBT, build_trial("valid", "kill api")], ["kill on db"]),
        ([DOUBT, DOUBT, build_trial("valid")], ["kill on db"]),
        ([DOUBT, build_trial("unknown", "kill api")], ["kill"]),
        ([build_trial("unknown", "kill db", has_missed=True)] * 2, []),
        ([build_trial("setup failed", workload="queue")] * 2, []),
        ([build_trial("unknown", "pause db", workload="queue")] * 2, ["the promise queue"]),
        ([build_trial("unknown", workload="queue")] * 2 + [build_trial("valid", workload="queue")], []),
        ([build_trial("unknown", "kill db", cell=OUTAGE)] * 2, ["kill on db"]),
        ([build_trial("unknown", "pause db", cell=OUTAGE)] * 2, ["“long outage” on db"]),
    ],
)
def test_what_was_exercised_repeatedly_must_pass_once(trials, never_passed):
    judgement = judge_hunt(build_hunt(*PASSES, *trials))
    assert [str(subject) for subject, _ in judgement.never_passed] == never_passed
    assert judgement.outcome == ("unknown" if never_passed else "valid")


@pytest.mark.parametrize(
    ("trials", "cell", "outcome"),
    [
        ([DOUBT] * 2, {}, "valid"),
        ([DOUBT, DOUBT, DOUBTED_CELL], {}, "valid"),
        ([DOUBT] * 4, {}, "unknown"),
        ([DOUBTED_CELL] * 2, {}, "unknown"),
        ([DOUBTED_CELL, build_trial("unknown", "kill db", cell=("db", "crash"))], {}, "unknown"),
        ([DOUBT, DOUBT, build_trial("unknown", cell=OUTAGE, has_missed=True)], {}, "unknown"),
        ([DOUBT] * 2, {"reason": "--time-limit has no room"}, "unknown"),
        ([DOUBT] * 2, {"row": "api"}, "unknown"),
        ([DOUBT] * 2, {"kind": "pause"}, "unknown"),
    ],
)
def test_a_few_doubts_of_the_search_wait_for_the_cell_of_their_fault(trials, cell, outcome):
    record = build_hunt(*PASSES, *trials, planned=[PlannedCell(row="db", column="long outage")])
    fields = {"row": "db", "column": "long outage", "kind": "kill"} | cell
    record.hunt.checklist.cells = [PlannedCell(**fields)]
    assert judge_hunt(record).outcome == outcome


def test_a_red_failure_outweighs_any_doubt():
    assert judge_hunt(build_hunt(DOUBT, DOUBT, build_trial("invalid", "pause db"))).outcome == "invalid"


def test_cut_off_trials_raise_no_doubt_about_their_fault():
    cut_off = build_trial("unknown", "kill db", cell=OUTAGE)
    cut_off.runs, cut_off.state, cut_off.reason_code = [], "interrupted", OUT_OF_TIME
    assert judge_hunt(build_hunt(*PASSES, cut_off, cut_off)).outcome == "valid"


def test_a_failure_after_a_new_address_fails_the_hunt():
    failed = build_trial("no liveness", "readdress db", cell=("db", "new address"))
    assert judge_hunt(build_hunt(*PASSES, failed)).outcome == "no liveness"


@pytest.mark.parametrize("wait", [{"missing": "api is down."}, {"waited_seconds": 200}])
def test_an_ended_wait_after_a_new_address_is_a_doubt(wait):
    waiting = build_trial("unknown", "readdress db", cell=("db", "new address"))
    waiting.state, waiting.reason_code = "interrupted", OUT_OF_TIME
    waiting.runs = [RunRecord(folder=waiting.runs[0].folder, **wait)]
    summary = summarize(build_hunt(*PASSES, waiting))
    assert (summary.outcome, summary.checklist.cells[0].status) == ("unknown", "no verdict")


def test_the_majority_leaves_out_cells_that_missed_or_were_tried_again():
    first, retry = (build_trial(outcome, "kill db", cell=OUTAGE) for outcome in ("unknown", "valid"))
    missed = build_trial("unknown", cell=("db", "errors"), has_missed=True)
    assert judge_hunt(build_hunt(first, retry, missed)).outcome == "valid"
    assert judge_hunt(build_hunt(DOUBT, retry)).outcome == "unknown"
    assert judge_hunt(build_hunt(missed)).outcome == "unknown"


def test_the_result_says_never_passed_and_why(tmp_path):
    record, document = build_hunt(*PASSES, DOUBT, DOUBT), {}
    printed = "\n".join(format_summary(summarize(record), Path()))
    assert f"UNKNOWN: Never passed: kill on db (2 trials)\n  {DECLINED}" in printed
    assert "Not tried:" not in printed
    add_night(document, record, tmp_path)
    [found] = document["hunts"][0]["never_passed"]
    assert (found["name"], found["service"], found["reason"], len(found["runs"])) == (
        "kill",
        "db",
        DECLINED,
        2,
    )


def test_a_kill_of_all_services_does_not_count_as_a_try_of_each():
    summary = summarize(build_hunt(build_trial("valid", "kill api db", "kill api")))
    assert "Not tried on one service alone: kill on db." in summary.headline


def test_an_image_in_doubt_is_named_unless_its_failure_is_red_anyway():
    images = ImageStatistics(doubt="A write was lost at a rename.", doubted=["lost-write"])
    trial = build_trial("unknown", images=images, problems=[UNCONFIRMED])
    summary = summarize(build_hunt(*PASSES, trial))
    assert (summary.outcome, summary.undecided[0].evidence) == ("unknown", images.doubt)
    assert not summarize(build_hunt(trial, build_trial("invalid", "kill db"))).undecided


def build_outage(*allowed_keys):
    return Impact(has_returned=False, damage=tuple(Damage(key=key) for key in allowed_keys))


def test_a_stored_finding_of_a_new_address_explains_an_outage():
    trial = build_trial("allowed", "readdress db", impact=build_outage("crash:exit"))
    trial.is_advisory = True
    assert judge_cell(trial) == "known"


@pytest.mark.parametrize(
    ("trial", "status"),
    [
        (build_trial("valid", "kill db"), "passed"),
        (build_trial("valid", "kill db", impact=Impact(has_returned=False)), "no verdict"),
        (build_trial("valid", "kill db", impact=build_outage(), findings=["A leak"]), "no verdict"),
        (build_trial("allowed", "kill db", impact=build_outage("lost-write")), "no verdict"),
        (build_trial("allowed", "kill db", impact=build_outage("lost-write", "not-recovered")), "known"),
        (build_trial("invalid", "kill db", is_open=True), "known"),
        (build_trial("invalid"), "failed"),
        (build_trial("valid"), "missed"),
        (build_trial("injection failed"), "no verdict"),
    ],
)
def test_a_cell_passes_if_the_promises_hold_and_the_service_returns(trial, status):
    assert judge_cell(trial) == status


def test_only_faults_that_the_system_met_are_exercised():
    idle = [lose("partition", "n1", 5, 6)[0], (6, "stop-partition", {"cut": [], "dropped": 0})]
    history = build_history([*lose("kill", "n1 n2", 1, 2), *lose("partition", "n3", 3, 4), *idle])
    services = {"n1": "api", "n2": "api", "n3": "db"}

    def find(*verdicts):
        return find_exercise(history, judge_run(history, verdicts, []), services)

    def doubt(checker, *evidence):
        return Verdict(checker=checker, valid="unknown", summary="", evidence=[*evidence])

    assert find().faults == (("kill", ("api",)), ("partition", ("db",)))
    assert find(doubt("faults")).has_missed
    assert not find(doubt("faults"), doubt("evidence")).has_missed
    assert not find(doubt("faults", Evidence(kind="majority-unserved", summary=""))).has_missed
