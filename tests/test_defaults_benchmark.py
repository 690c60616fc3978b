"""Tests of the cases of default settings in `benchmarks.judgement`, and of splitbrain's verdicts on them."""

from __future__ import annotations

import sys

import pytest

from benchmarks.judgement import default_files, defaults, score
from benchmarks.judgement.defaults import DefaultCase, find_default_case
from benchmarks.judgement.runs import Result, Settings, run_cases
from benchmarks.judgement.scripted import find_scripted_case

NAMES = (
    "split-brain.three.partition-leader.register.5s.0s.data.10s.nothing.named.nothing",
    "split-brain.five.pause-leader.set.1s.0s.data.2s.all.unnamed.available",
    "lossy-takeover.three.kill-leader.counter.0s.0s.data.7s.reads.unnamed.failover",
    "wedges.three.partition-leader+kill-leader.set.0s.0s.data.never.nothing.named.no-failover",
    "wedges.single.pause+power.register.1s.all.data.none.nothing.unnamed.nothing",
    "stuck-worker.worker.kill-db+kill-worker.invariant.15s.0s.data.none.nothing.unnamed.nothing",
    "forgets.single.kill.set.0s.30s.data.none.nothing.unnamed.nothing",
    "never-syncs.database.power.counter.5s.0s.data.none.nothing.unnamed.nothing",
)
"""Together they have every layout and declaration, and every bug that a well-timed fault makes red."""

NEVER = "wedges.three.{}.set.0s.0s.data.never.nothing.named.{}.twin"
OFF_THE_DISK = "never-syncs.single.power.set.0s.0s.elsewhere.none.nothing.unnamed.nothing"

list_default_options = default_files.list_options


def list_informed_options(case: DefaultCase) -> list[str]:
    """Return the options of a user who knows the bug, and so gives the one fault that shows it."""
    kinds = [fault.partition("-")[0] for fault in case.faults.split("+")]
    provoking = {"wedges": ("pause", "partition"), "forgets": ("kill", "power"), "never-syncs": ("power",)}
    kind = next(kind for kind in kinds if kind in provoking.get(case.bug, kinds))
    replicas = {"single": 1, "three": 3, "five": 5}.get(case.layout)
    node = f"n{case.seed % replicas + 1}" if replicas else "db"
    start = 8 + (0 if case.loses == "all" else case.traits.loses_seconds)
    seconds = 6 + (case.traits.takeover_seconds if case.bug in ("split-brain", "lossy-takeover") else 0)
    nemesis = f"--nemesis={kind}:{node}[start={start} duration={seconds} times=1]"
    return [*list_default_options(case)[:-1], nemesis, f"--time-limit={start + seconds + 4}"]


@pytest.fixture(scope="module")
def sample():
    return defaults.draw_default_cases(0)[: 20 * len(defaults.FAMILIES)]


def test_a_sample_has_every_value_of_each_dimension(sample):
    for dimension in defaults.Family._fields:
        values = {value for family in defaults.FAMILIES for value in getattr(family, dimension).split()}
        assert {case.labels[dimension] for case in sample} == values


def test_a_name_finds_its_case(sample):
    for case in sample[: len(defaults.FAMILIES)]:
        assert (find_default_case(case.name), find_default_case(case.twin.name)) == (case, case.twin)
    assert find_default_case("wedges.single") is None


def test_a_twin_differs_only_in_the_bug(sample):
    for case in sample:
        without_bug = default_files.format_system_file(case).replace(case.bug, "")
        assert default_files.format_system_file(case.twin) == without_bug
        assert default_files.list_options(case.twin) == default_files.list_options(case)


def test_a_case_gives_no_times(sample):
    for case in sample:
        options = dict(option.split("=") for option in default_files.list_options(case))
        assert options.keys() == {"--world", "--workload", "--seed", "--nemesis"}
        assert "[" not in options["--nemesis"]


@pytest.mark.parametrize(
    ("name", "outcome", "error"),
    [
        (NAMES[0], "valid", score.FALSE_PASS),
        (NAMES[0], "unknown", None),
        (f"{NAMES[0]}.twin", "unknown", score.UNKNOWN_TWIN),
        (NEVER.format("pause-leader+kill-leader", "nothing"), "valid", score.UNTESTED_PASS),
        (NEVER.format("pause-leader+kill-leader", "nothing"), "unknown", None),
        (NEVER.format("pause-leader+kill-leader", "no-failover"), "unknown", score.UNKNOWN_TWIN),
        (NEVER.format("pause+kill", "nothing"), "valid", None),
        (NEVER.format("pause+kill", "nothing"), "unknown", None),
        (NEVER.format("pause+kill", "nothing"), "no liveness", score.BLAMED_TWIN),
        (OFF_THE_DISK, "valid", score.FALSE_PASS),
        (f"{OFF_THE_DISK}.twin", "valid", score.UNTESTED_PASS),
    ],
)
def test_the_right_outcome_does_not_depend_on_whether_the_bug_was_provoked(name, outcome, error):
    assert score.classify(Result(find_default_case(name), outcome, has_acted=False)) == error


@pytest.mark.parametrize(("unknown", "missed"), [(2, []), (3, [score.UNKNOWN_TWIN])])
def test_two_twins_in_a_hundred_may_be_unknown(unknown, missed):
    twin = find_default_case(f"{NAMES[0]}.twin")
    results = [Result(twin, "unknown")] * unknown + [Result(twin, "valid")] * (100 - unknown)
    assert score.list_missed_targets(results) == missed


def test_a_well_timed_fault_shows_each_bug_and_nothing_in_its_twin(monkeypatch, tmp_path):
    monkeypatch.setattr(default_files, "list_options", list_informed_options)
    both = [find_default_case(name + suffix) for name in NAMES for suffix in ("", ".twin")]
    for result in run_cases(both, Settings(sys.executable, tmp_path)):
        right = score.PASSES if result.case.is_twin else score.REJECTIONS
        assert result.outcome in right, f"{result.case.name}: {result.summary}"
        assert result.has_acted != result.case.is_twin, result.case.name


def test_a_node_that_still_recovers_within_the_default_deadline_is_not_blamed(tmp_path):
    twin = find_default_case("wedges.three.partition+kill.register.60s.0s.data.4s.all.named.available.twin")
    (result,) = run_cases([twin], Settings(sys.executable, tmp_path))
    assert result.outcome in (*score.PASSES, "unknown"), result.summary


@pytest.mark.usefixtures("real_processes")
def test_a_scripted_case_passes_only_on_its_twin(tmp_path):
    case = find_scripted_case("script.read-only.command.set-get.fixture.ls.own.kill")
    broken, twin = run_cases([case, case.twin], Settings(sys.executable, tmp_path))
    assert (broken.outcome, twin.outcome) == ("unknown", "valid"), (broken.summary, twin.summary)


@pytest.mark.nightly
@pytest.mark.timeout(1800)
def test_splitbrain_meets_the_targets_on_a_sample_with_default_settings(sample, tmp_path):
    both = [one for case in sample[:60] for one in (case, case.twin)]
    found = [*run_cases(both, Settings(sys.executable, tmp_path))]
    assert not score.list_missed_targets(found), "\n".join(score.format_report(found))
