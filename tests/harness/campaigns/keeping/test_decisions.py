"""What the search and the proof make of given results."""

from dataclasses import replace
from itertools import chain, repeat
from pathlib import Path
from types import SimpleNamespace

import pytest

from splitbrain.harness.campaigns.keeping.candidates import Candidates, list_suspects, select_nearest
from splitbrain.harness.campaigns.keeping.experiments import ScriptExperiment
from splitbrain.harness.campaigns.keeping.images import (
    ImageExperiment,
    choose_points,
    iter_reduced_points,
    read_remains,
)
from splitbrain.harness.campaigns.keeping.problem import Problem
from splitbrain.harness.campaigns.keeping.proving import ProofOptions, repeat_until_proved
from splitbrain.harness.campaigns.keeping.reruns import rerun_problem
from splitbrain.harness.campaigns.shrinking.candidates import Candidate
from splitbrain.harness.campaigns.shrinking.idle_faults import name_step
from splitbrain.harness.campaigns.shrinking.search import Search
from splitbrain.harness.campaigns.shrinking.suspects import Suspect
from splitbrain.harness.cli._keeping import describe_undecided
from splitbrain.harness.crash_images.points import NodeLoss, Point
from splitbrain.harness.execution.pool import Observation
from splitbrain.harness.faults.kinds.images import CrashImageRecord, DiskChange, LostChange
from splitbrain.harness.reading.confirmation import RerunsCannotStart
from splitbrain.harness.reading.kept.entries import parse_entry
from splitbrain.harness.records.options import Roles
from splitbrain.harness.scenarios.fault_script import FaultScript, ScriptStep
from splitbrain.harness.scenarios.scenario import Scenario
from splitbrain.harness.worlds.disk.cuts import Loss
from splitbrain.harness.worlds.disk.journal import Kind
from tests.support.planned_pool import PlannedPool

PASSED = Observation("valid", "", is_complete=True, faults=frozenset(["kill"]))
MISSED = Observation("unknown", "a fault never fired")
BROKEN = Observation("setup failed", "no such program")


def fail(*keys, labels=("kill",)):
    faults = frozenset(labels)
    return Observation("invalid", "", dict.fromkeys(keys, faults), is_complete=True, faults=faults)


def build_candidate(suspects):
    experiment = ScriptExperiment(frozenset(one.kind for one in suspects))
    return Candidate(experiment, suspects, 0.0, build_candidate, attempts_max=None if suspects else 1)


def search(observe, suspects=("clock", "kill", "pause"), budget=1e9, **known):
    problem = Problem(Path(), None, ["lost-write"], frozenset(suspects), {"crash:other"}, **known)
    candidates = Candidates([build_candidate(list_suspects(suspects, {}, problem))], False)
    pool = PlannedPool(lambda experiment: observe(experiment.spec))
    return problem, rerun_problem(problem, candidates, pool, budget, 6, print)[1]


@pytest.mark.parametrize("needed", [(), ("pause",), ("kill", "pause")])
def test_the_search_finds_the_needed_faults_and_further_keys(needed):
    keys = "lost-write", "stale-read", "crash:other"
    problem, repeats = search(lambda labels: fail(*keys, labels=labels) if {*needed} <= labels else PASSED)
    assert (problem.list_needs(), problem.keys, repeats) == ((needed,), [*keys[:2]], (6, 6))


def test_the_rate_has_neither_the_run_that_chose_the_script_nor_those_without_a_verdict():
    results = chain([fail("lost-write"), MISSED], repeat(PASSED))
    assert search(lambda labels: next(results) if labels else PASSED, ["kill"])[1] == (0, 5)


def test_without_time_one_round_is_measured_and_no_fault_is_ruled_out():
    problem, repeats = search(lambda _: PASSED, budget=0)
    assert (problem.list_needs(), repeats) == ((("clock", "kill", "pause"),), (0, 3))


def test_after_the_budget_measurements_beyond_the_first_round_do_not_count(monkeypatch):
    clock = SimpleNamespace(monotonic=lambda: 0.0)
    monkeypatch.setattr("splitbrain.harness.campaigns.shrinking.parallel.time", clock)
    learn = Search.learn

    def learn_slowly(self, *ended):
        learn(self, *ended)
        if self.count_measurements().failures == 3:
            clock.monotonic = lambda: 1100.0

    monkeypatch.setattr(Search, "learn", learn_slowly)
    assert search(lambda labels: fail("lost-write") if labels else PASSED, ["kill"], budget=1000)[1] == (3, 3)


def test_a_system_that_never_starts_ends_the_search():
    with pytest.raises(RerunsCannotStart, match="no such program"):
        search(lambda _: BROKEN)


@pytest.mark.parametrize(
    ("repeats", "runs", "budget", "result"),
    [
        ([5, 5], [PASSED] * 4, 1e9, "gone"),
        ([5, 5], [PASSED, MISSED] * 4, 1e9, "gone"),
        ([5, 5], [PASSED] * 3, 1e9, "too few runs"),
        ([5, 5], [PASSED] * 4, 0, "too few runs"),
        ([0, 5], [PASSED] * 99, 1e9, "too few runs"),
        ([5, 5], [Observation("valid", "", is_complete=True)] * 99, 1e9, "too few runs"),
        ([5, 5], [], 1e9, "no verdict"),
        ([5, 5], [PASSED] * 3 + [fail("lost-write")], 1e9, "returned"),
        ([5, 5], [fail("diverged")], 1e9, "other failure"),
        ([5, 5], [fail("stale-read")] * 4, 1e9, "gone"),
        ([5, 5], [fail("stale-read", labels=())], 1e9, "other failure"),
    ],
)
def test_only_enough_runs_whose_faults_fired_are_a_proof(repeats, runs, budget, result):
    results = chain(runs, repeat(MISSED))
    assert prove(None, lambda _: next(results), repeats, budget) == result


def prove(experiment, observe, repeats="[12, 12]", budget=1e9):
    shared = f"reason = 'x'\nsystem = 'etcd'\nneeds = ['kill']\nrepeats = {repeats}\n"
    entry = parse_entry(f"{shared}status = 'fixed'\nkeys = ['lost-write', 'transactions:g2']", Path("lost"))
    other = parse_entry(f"{shared}status = 'open'\nkeys = ['stale-read']", Path("stale"))
    pool, options = PlannedPool(observe), ProofOptions(Path(), print, budget=budget)
    return repeat_until_proved(pool, experiment, entry, entry.routes[0], [entry, other], options).result


@pytest.mark.parametrize(("entropy", "result"), [(7, "returned"), (20, "returned"), (None, "gone")])
def test_a_shift_in_a_simulations_timing_is_no_fix(entropy, result):
    exact = ScriptExperiment(Scenario(workload="set", time_limit=1.0, entropy=7))
    assert prove(exact, lambda run: fail("lost-write") if run.spec.entropy == entropy else PASSED) == result


def test_a_recording_that_ends_in_an_open_failure_says_nothing_of_its_images(monkeypatch):
    monkeypatch.setattr(Observation, "of_run", lambda directory, seen: seen)
    image = ImageExperiment(None, CrashImageRecord(), Path())
    assert prove(image, lambda _: image.observe(None, fail("stale-read"))) == "too few runs"
    assert prove(image, lambda _: image.observe(None, PASSED)) == "gone"


def test_an_image_is_tried_at_its_place_or_else_at_its_files():
    crash = CrashImageRecord(last=DiskChange("create", "7.meta"), following=DiskChange("write", "7.meta"))
    same = Point("n1", 1, False, "a", DiskChange("create", "12.meta"), DiskChange("write", "12.meta"))
    near = Point("n1", 2, False, "b", DiskChange("write", "tmp"), DiskChange("rename", "tmp", "12.meta"))
    others = [same._replace(is_power_cut=True), near._replace(following=near.last)]
    assert choose_points(crash, [*others, near, same]) == [same]
    assert choose_points(crash, [*others, near]) == [near]
    assert choose_points(crash, others) == []
    cut = CrashImageRecord(last=crash.last, following=crash.following, lost="all", is_posix_only=True)
    assert choose_points(cut, [same, *others]) == [others[0]._replace(is_posix=True)]


def test_a_power_cut_is_tried_where_its_needed_loss_recurs():
    def lose(path, to=""):
        return NodeLoss("n1", Loss(1.0, Kind.WRITE, path, to))

    same = Point("n1", 1, True, "a", DiskChange("write", "log"), DiskChange("sync", "log"))
    renamed = Point("n1", 2, True, "b", DiskChange("replace", "9.tmp", "conf"), DiskChange("sync", ""))
    needed = (lose("5.tmp", "conf").to_record(),)
    crash = CrashImageRecord(last=same.last, following=same.following, lost="some", needed=needed)
    losses = {same: [lose("log")], renamed: [lose("log"), lose("9.tmp", "conf")]}
    assert [*iter_reduced_points(crash, [*losses], losses.get)] == [
        renamed._replace(losses=(lose("9.tmp", "conf"),))
    ]
    assert choose_points(crash, [*losses]) == [same, renamed]


def test_a_short_script_has_the_nearest_faults_from_before_the_failure():
    late, near, far = (Suspect(second, "kill", second, second + 1) for second in (7, 4, 1))
    labels = dict.fromkeys([near, far, late], frozenset(["kill"]))
    assert select_nearest(labels, {"kill"}, 6, 1) == (near,)
    assert select_nearest(labels, {"kill"}, 6, None) == (near, far)


LUCKY = frozenset(["kill (at log:elected)"])


@pytest.mark.parametrize(
    ("first_runs", "without_luck", "name", "repeats"),
    [
        ([replace(fail("lost-write"), idle={"lost-write": LUCKY})], fail("lost-write"), "kill", (3, 3)),
        ([], fail("lost-write"), "kill", (3, 3)),
        ([fail("lost-write")], fail("lost-write"), "kill", (3, 3)),
        ([fail("lost-write")] * 2, PASSED, *LUCKY, (1, 1)),
    ],
)
@pytest.mark.parametrize("budget", [0, 1e9])
def test_a_script_stops_waiting_for_luck_unless_its_failures_depend_on_it(
    first_runs, without_luck, name, repeats, budget
):
    steps = [ScriptStep(1, "start-kill", {"nodes": ["n1"]}, moment="log:elected"), ScriptStep(1, "stop-kill")]
    script = ScriptExperiment(
        Scenario(workload="set", world="netns", time_limit=9, script=FaultScript("", steps=steps))
    )
    problem = Problem(Path(), SimpleNamespace(roles=Roles()), ["lost-write"], frozenset(["kill"]))
    results = chain(first_runs, repeat(replace(MISSED, missed=LUCKY)))
    pool = PlannedPool(lambda run: next(results) if run == script else without_luck)
    candidates = Candidates([Candidate(script, (Suspect(0, "kill"),), 0.0)], False)
    best, measured, _ = rerun_problem(problem, candidates, pool, budget, 3, print)
    assert ([*map(name_step, best.spec.script.faults)], measured) == ([name], repeats)


@pytest.mark.parametrize(
    ("key", "shown", "added"),
    [
        ("lost-write", ["stale-read"], ["stale-read"]),
        ("stale-read", ["lost-write"], []),
        ("lost-write", ["lost-write", "crash:abort", "not-recovered"], []),
        ("crash:abort", ["crash:abort", "lost-write", "not-recovered"], ["not-recovered"]),
        ("transactions:g2", ["transactions:g-single"], ["transactions:g-single"]),
    ],
)
def test_only_related_keys_join_an_entry(key, shown, added):
    problem = Problem(Path(), None, [key], frozenset(["kill"]))
    problem.add_related_keys(fail(*shown))
    assert problem.keys == [key, *added]


def test_a_proof_matches_keys_exactly_like_the_gate():
    assert prove(None, lambda _: fail("transactions:g2")) == "returned"
    assert prove(None, lambda _: fail("transactions:g0")) == "other failure"


def test_progress_is_one_short_line():
    assert len(Observation("unknown", "a long reason " * 40).describe()) <= 60


@pytest.mark.parametrize(("content", "rest"), [(b"", "nothing"), (bytes(9), "zeros"), (b"old", "data")])
def test_an_empty_file_differs_from_one_with_zeros(tmp_path, content, rest):
    (data := tmp_path / "nodes/n1/data").mkdir(parents=True)
    (data / "conf").write_bytes(content)
    assert read_remains(tmp_path, [LostChange("n1", DiskChange("write", "tmp", "conf"))]) == {("conf", rest)}


def test_abandoned_images_measure_no_rate(monkeypatch):
    monkeypatch.setattr("splitbrain.harness.campaigns.keeping.reruns._IMAGE_ROUND_SECONDS", -1)
    candidates = Candidates([Candidate(ImageExperiment("record", CrashImageRecord(), Path()), (), 0.0)], True)
    problem, pool = (
        Problem(Path(), None, ["lost-write"], frozenset()),
        PlannedPool(lambda _: fail("lost-write")),
    )
    assert rerun_problem(problem, candidates, pool, 0, 3, print)[1] == (0, 0)


def test_the_search_begins_with_the_kinds_that_were_not_tried_alone():
    def observe(labels):
        return fail("lost-write", labels=labels) if "clock" in labels else PASSED

    problem, _ = search(observe, ["processor", "pause@db", "clock"], 0, passed_alone={"processor", "pause"})
    assert problem.list_needs() == (("clock",),)


def test_each_reason_for_a_missing_verdict_has_its_own_count():
    ends = [("unknown", "2 s late"), ("injection failed", "no n1"), ("valid", ""), ("unknown", "13 s late")]
    assert describe_undecided([Observation(*end) for end in ends]) == [
        "2 reruns had no verdict: 13 s late",
        "1 rerun had no verdict: no n1",
    ]
