"""Tests of `benchmarks.judgement` itself, and of splitbrain's verdicts on some of its cases."""

from __future__ import annotations

import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from benchmarks.judgement import cases, score
from benchmarks.judgement.runs import Result, Settings, run_cases
from benchmarks.judgement.system_file import format_system_file, list_options
from tests.support.privileges import require_real_processes

ROOT = Path(__file__).parents[1]

SYMPTOMS = {
    "drops-writes.fault.set.unless-crash.none.kill": "an acknowledged write is missing",
    "drops-writes.brief.counter.loses.none.kill": "a count is out of bounds",
    "drops-updates.fault.eventual-register.none.none.kill": "a read has a wrong value",
    "forgets.late.counter.unless-power-cut.none.power": "a count is out of bounds",
    "stale-reads.brief.register.survives.none.kill": "a read has a wrong value",
    "corrupts-reads.early.eventual-set.none.busy.pause": "a listed value was refused or never written",
    "repeats-writes.brief.orders.stub.none.kill-other": "a write is listed twice",
    "applies-refused.late.orders.none.none.no-effect": "a listed value was refused or never written",
    "repeats-writes.brief.orders.unless-failover.none.pause": "a write is listed twice",
    "repeats-writes.late.audited-orders.unless-crash.none.stop": "a write is listed twice",
    "repeats-writes.early.orders.loses-long.none.forced-stop": "a write is listed twice",
    "skips-flush.fault.set.own-unless.none.stop": "an acknowledged write is missing",
    "skips-flush.fault.orders.others-unless.none.kill": "an acknowledged write is missing",
    "drops-updates.fault.eventual-register.loses-long.none.kill": "a read has a wrong value",
    # Exactly 100 rows remain, as on a page.
    "drops-writes.early.orders.unless-failover.none.forced-stop": "an acknowledged write is missing",
    "drops-updates.late.eventual-register.unless-crash.unfamiliar.power": "a read has a wrong value",
    "unreadable.fault.register.none.none.kill": "a value is unreadable",
    "fails-all.late.counter.none.none.missed": "most of the last writes were rejected",
    "fails-most.fault.set.none.unfamiliar.kill": "most of the last writes were rejected",
    "hangs.early.counter.none.slow-restart.kill": "a write got no response outside the fault",
    "declines.fault.orders.none.none.kill": "most of the last writes were rejected",
    "exits.late.orders.restart.none.kill-other": "a write got no response outside the fault",
}
"""A case for each bug. Together they have every workload, exemption and doubt."""
ONLY_IN_SETUP = "overflows.start.orders.none.none.none"


@pytest.fixture(scope="module")
def results(tmp_path_factory):
    broken = [cases.find_case(name) for name in (*SYMPTOMS, ONLY_IN_SETUP)]
    settings = Settings(sys.executable, tmp_path_factory.mktemp("judgement"))
    return {one.case.name: one for one in run_cases([*broken, *(case.twin for case in broken)], settings)}


def judge_with(decide, count=300):
    """Return the results of a judge that needs no run."""
    both = [one for case in cases.list_cases()[:count] for one in (case, case.twin)]
    return [Result(case, decide(case), has_acted=not case.is_twin) for case in both]


def decide_rightly(case):
    return {"red": "invalid", "no pass": "unknown", "pass": "valid", "unknown": "unknown"}[case.expectation]


def test_another_process_lists_the_same_cases():
    argv = [sys.executable, "-m", "benchmarks.judgement", "--list", "--sample=0"]
    printed = subprocess.run(argv, cwd=ROOT, capture_output=True, text=True, check=True).stdout
    names = [line.split()[0] for line in printed.splitlines()]
    assert names[::2] == [case.name for case in cases.draw_sample(cases.list_cases(), 0)]
    assert len(set(names)) == len(names) > 10_000


def test_the_default_sample_has_every_value_of_every_dimension():
    tables = cases.BUGS, cases.ONSETS, cases.WORKLOADS, cases.EXEMPTIONS, cases.DOUBTS, cases.FAULTS
    sample = cases.draw_sample(cases.list_cases(), 0)[:800]
    for dimension, table in zip(cases.DIMENSIONS, tables, strict=True):
        assert {case.labels[dimension] for case in sample} == set(table)


@pytest.mark.parametrize(
    "name",
    [
        "forgets.fault.set.unless-crash.none.kill",
        "drops-writes.brief.eventual-set.unless-crash.none.power",
        "repeats-writes.brief.orders.loses-long.none.kill",
        "fails-all.late.set.survives.none.kill",
        "stale-reads.early.eventual-set.none.none.none",
    ],
)
def test_what_a_promise_permits_is_no_case(name):
    with pytest.raises(LookupError):
        cases.find_case(name)


def test_a_twin_differs_only_in_the_bug():
    for case in cases.list_cases()[:300]:
        assert case.twin.behaviour == replace(case.behaviour, bug="")
        assert format_system_file(case.twin) == format_system_file(case).replace(
            f"bug={case.bug.name}", "bug="
        )
        assert list_options(case.twin, is_real=False) == list_options(case, is_real=False)


def test_each_bug_shows_in_its_history(results):
    assert {one.case.bug.name for one in results.values()} == set(cases.BUGS)
    assert {name: results[name].symptom for name in SYMPTOMS} == SYMPTOMS
    assert all(results[name].has_acted for name in (*SYMPTOMS, ONLY_IN_SETUP))


def test_splitbrain_judges_these_cases_rightly(results):
    assert {name: one.summary for name, one in results.items() if score.classify(one)} == {}


@pytest.mark.nightly
@pytest.mark.timeout(1800)
def test_splitbrain_meets_the_targets_on_a_sample(tmp_path):
    sample = [one for case in cases.draw_sample(cases.list_cases(), 0)[:200] for one in (case, case.twin)]
    found = [*run_cases(sample, Settings(sys.executable, tmp_path))]
    assert not score.list_missed_targets(found), "\n".join(score.format_report(found))


def test_no_twin_shows_a_bug(results):
    twins = [one for one in results.values() if one.case.is_twin]
    assert [one.case.name for one in twins if one.symptom or one.has_acted] == []
    assert score.NOT_RUN not in map(score.classify, twins)


@pytest.mark.parametrize(
    ("decide", "missed"),
    [
        (decide_rightly, []),
        (lambda case: "valid", [score.FALSE_PASS, score.UNTESTED_PASS]),
        (lambda case: "allowed", [score.FALSE_PASS, score.UNTESTED_PASS]),
        (lambda case: "invalid", [score.BLAMED_TWIN]),
        (lambda case: "unknown", [score.UNDESERVED_UNKNOWN, score.UNKNOWN_TWIN]),
        (lambda case: None, [score.NOT_RUN]),
    ],
    ids=["right", "valid", "allowed", "invalid", "unknown", "silent"],
)
def test_a_judge_with_one_answer_misses_a_target(decide, missed):
    assert score.list_missed_targets(judge_with(decide)) == missed


def test_a_bug_that_never_acted_is_not_held_against_the_judge():
    result = Result(cases.list_cases()[0], "valid", has_acted=False)
    assert score.list_missed_targets([result]) == [score.MISBUILT]


def test_the_groups_name_the_cause():
    def decide(case):
        is_excused = case.exemption.name == "unless-crash" and case.fault.name == "kill"
        return "allowed" if is_excused else decide_rightly(case)

    groups = score.group(score.FALSE_PASS, judge_with(decide))
    assert [labels for labels, _, _ in groups] == [("exemption=unless-crash", "fault=kill")]


@pytest.mark.nightly
def test_real_processes_behave_like_the_virtual_ones(tmp_path):
    require_real_processes()
    case = cases.find_case(name := "drops-writes.fault.set.unless-crash.none.kill")
    broken, twin = run_cases([case, case.twin], Settings(sys.executable, tmp_path, is_real=True), jobs=2)
    assert (broken.symptom, broken.has_acted) == (SYMPTOMS[name], True)
    assert (twin.symptom, twin.has_acted) == (None, False)
    assert score.classify(twin) != score.NOT_RUN
