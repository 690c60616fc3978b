"""Tests of the outages in `benchmarks.judgement`, and of splitbrain's verdicts on some of them."""

from __future__ import annotations

import sys
from dataclasses import replace

import pytest

from benchmarks.judgement import outage_files, outages, score
from benchmarks.judgement.outage_oracle import AFTER_FAULT, DURING_FAULT
from benchmarks.judgement.planted.planted_service import Service
from benchmarks.judgement.runs import Result, Settings, run_cases

SYMPTOMS = {
    "never-fails-over.backoff.three.after-follower.kill.3s.register.refusal": DURING_FAULT,
    "never-fails-over.cold-cache.unpromised.after-follower.partition.3s.set.error": DURING_FAULT,
    "needs-cache.pool.cache.once.pause.3s.invariant.timeout": DURING_FAULT,
    "needs-every-node.backoff.three.default.terminate.3s.counter.timeout": DURING_FAULT,
    "down-until-repair.breaker.database.apart.kill.5s.invariant.timeout": AFTER_FAULT,
    "third-fails.steady-errors.single.once.kill.5s.counter.error": AFTER_FAULT,
    "third-fails.cold-cache.database.last.terminate.default.invariant.error": AFTER_FAULT,
    "fifth-fails.backlog.five.once.terminate.5s.set.error": AFTER_FAULT,
    "fifth-fails.backoff.five.last.terminate.10s.set.timeout": AFTER_FAULT,
    "fifth-fails.cold-cache.database.overlapping.pause.default.invariant.refusal": AFTER_FAULT,
}
"""Together they have every quirk and layout."""


@pytest.fixture(scope="module")
def sample():
    return outages.draw_outages(0)[:200]


@pytest.fixture(scope="module")
def results(tmp_path_factory):
    both = [outages.find_outage(name + suffix) for name in SYMPTOMS for suffix in ("", ".twin")]
    return [*run_cases(both, Settings(sys.executable, tmp_path_factory.mktemp("outages")))]


def test_a_sample_has_every_bug_in_each_of_its_schedules(sample):
    expected = {(name, schedule) for name, bug in outages.BUGS.items() for schedule in bug.schedules.split()}
    assert {(case.bug, case.schedule) for case in sample} == expected
    assert {case.quirk for case in sample} == set(outages.QUIRKS)


def test_a_twin_differs_only_in_the_bug(sample):
    for case in sample:
        without_bug = outage_files.format_system_file(case).replace(case.bug, "")
        assert outage_files.format_system_file(case.twin) == without_bug
        assert outage_files.format_plan(case.twin) == outage_files.format_plan(case)


@pytest.mark.parametrize("quirk", ["backoff", "breaker", "cold-cache", "backlog", "pool"])
def test_a_quirk_shows_after_a_fault_and_ends_before_the_deadline(quirk):
    design = outages.find_outage("stays-down.none.single.once.kill.5s.set.error.twin").design
    times = [0.0]
    service = Service(replace(design, quirk=quirk), ["n1"], lambda: times[-1], pytest.fail)
    service.set_away({"n1"})
    times.append(4)
    service.set_away(set())
    disturbed = []
    for step in range(1000):
        times.append(4 + step / 100)
        if not service.is_serving("n1", is_write=True) or service.compute_latency_seconds():
            disturbed.append(step / 100)
    assert 2 < max(disturbed) < design.recovery


@pytest.mark.parametrize(
    ("outcome", "error"),
    [("valid", score.FALSE_PASS), ("unknown", None), ("no liveness", score.UNPROMISED_RED)],
)
def test_an_outage_without_a_promise_must_be_unknown(outcome, error):
    case = outages.find_outage("never-fails-over.none.unpromised.once.kill.5s.set.error")
    assert score.classify(Result(case, outcome, has_acted=True)) == error


def test_the_oracle_sees_each_bug_and_nothing_in_its_twin(results):
    assert {one.case.name: one.symptom for one in results if one.symptom} == SYMPTOMS
    assert {one.case.name for one in results if one.has_acted} == set(SYMPTOMS)


def test_splitbrain_judges_these_outages_rightly(results):
    errors = {one.case.name: error for one in results if (error := score.classify(one))}
    assert errors == {}


@pytest.mark.nightly
@pytest.mark.timeout(1800)
def test_splitbrain_meets_the_targets_on_a_sample_of_outages(sample, tmp_path):
    both = [one for case in sample[:48] for one in (case, case.twin)]
    found = [*run_cases(both, Settings(sys.executable, tmp_path))]
    assert not score.list_missed_targets(found), "\n".join(score.format_report(found))
