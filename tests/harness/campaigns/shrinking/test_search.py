"""The search finds a short, reliable script for made-up bugs whose probability of failure is known."""

from __future__ import annotations

import heapq
import math
from collections.abc import Callable
from itertools import count, pairwise
from random import Random
from types import SimpleNamespace

import pytest

from splitbrain.harness.campaigns.shrinking import parallel, reliability
from splitbrain.harness.campaigns.shrinking.reliability import FAULTS_MAX, is_reliable
from splitbrain.harness.campaigns.shrinking.script_runs import REPLAY_SECONDS
from splitbrain.harness.campaigns.shrinking.steps import copy_with_steps, get_script, sum_step_delay_seconds
from splitbrain.harness.execution.pool import Ended, Observation
from splitbrain.harness.reading.confirmation import RerunsCannotStart
from splitbrain.harness.records.run import FailureRecord
from splitbrain.harness.scenarios.fault_script import FaultScript, RecordedStep, ScriptStep
from splitbrain.harness.scenarios.scenario import Scenario

OVERHEAD_SECONDS = 6.0
SEEDS = range(20)
BASE = Scenario(world="netns", workload="set", time_limit=30.0, rate=50.0, script=FaultScript("lost-write"))

Bug = Callable[[Scenario], float]
"""Returns the probability that one trial of a script fails."""


class FakePool:
    """Draws the results of trials, in virtual time."""

    def __init__(self, bug, seed):
        self._bug, self._random, self._numbers, self._running = bug, Random(seed), count(), []
        self.now = 0.0

    @property
    def has_room(self):
        return len(self._running) < 4

    def observe(self, scenario):
        has_symptom = self._random.random() < self._bug(scenario)
        return Observation("invalid" if has_symptom else "valid", "", has_symptom=has_symptom)

    def start(self, experiment):
        seconds = experiment.spec.time_limit + OVERHEAD_SECONDS * self._random.uniform(0.8, 1.2)
        ended = Ended(next(self._numbers), self.observe(experiment.spec), seconds)
        heapq.heappush(self._running, (self.now + seconds, ended))
        return ended.number

    def wait(self, seconds):
        self.now = min(self.now + seconds, self._running[0][0])
        return [heapq.heappop(self._running)[1]] if self._running[0][0] <= self.now else []


def record(*faults: str) -> list[RecordedStep]:
    """Return a run in which the faults, such as "kill n2", each take two seconds."""
    steps = []
    for number, (kind, node) in enumerate(map(str.split, faults)):
        steps.append(RecordedStep(2.0 * number + 1, ScriptStep(1.0, f"start-{kind}", {"nodes": [node]})))
        steps.append(RecordedStep(2.0 * number + 2, ScriptStep(1.0, f"stop-{kind}")))
    return steps


RUN = record(
    *("pause n1", "power n3", "pause n2", "power n5", "power n1", "pause n4", "kill n4"),
    *("power n2", "pause n3", "power n3", "pause n5", "power n4", "pause n1", "power n2"),
)
AFTER_THE_KILL = (13.5, 14.5)


def in_any_round(scenario: Scenario, chance: float) -> float:
    rounds = scenario.time_limit / sum_step_delay_seconds(get_script(scenario).steps) if chance else 0
    return 1 - (1 - chance) ** math.floor(rounds)


def kill_after_pause(scenario: Scenario) -> float:
    faults = [step.f for step in get_script(scenario).faults]
    return in_any_round(scenario, 0.2 * (("start-pause", "start-kill") in pairwise(faults)))


def kill_of_the_leader(scenario: Scenario) -> float:
    """The recorded kill hit the leader by luck."""
    kills = [step for step in get_script(scenario).faults if step.f == "start-kill"]
    return in_any_round(scenario, max((0.2 if step.leader else 0.06 for step in kills), default=0))


def race(scenario: Scenario) -> float:
    return 1 - math.exp(-scenario.rate * scenario.time_limit / 3000)


def list_first(anomaly=AFTER_THE_KILL, run=RUN):
    at, seen = anomaly or (40.0, 40.0)
    failure = FailureRecord(symptom="lost-write", evidence="", at=at, seen=seen)
    return reliability.list_first_scripts(BASE, run, failure)


def shrink(bug, seed=0, first=None, budget=600.0, runs_max=None, pool_class=FakePool):
    search, pool = reliability.create_search(first or list_first(), budget, runs_max), pool_class(bug, seed)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(parallel, "time", SimpleNamespace(monotonic=lambda: pool.now))
        ended = parallel.run_search(search, pool, lambda seen: seen.has_symptom)
        pool.reported = [rerun for some in ended for rerun, _ in some]
    return search, pool


@pytest.fixture(autouse=True)
def capable_machine(monkeypatch):
    monkeypatch.setattr(reliability, "can_inject_script_faults", lambda scenario: True)


def compute_replay_probability(bug: Bug, scenario: Scenario) -> float:
    runs = 1 + (REPLAY_SECONDS - scenario.time_limit) // (scenario.time_limit + OVERHEAD_SECONDS)
    return 1 - (1 - bug(scenario)) ** max(1, int(runs))


@pytest.mark.parametrize(
    ("bug", "anomaly"),
    [
        (kill_after_pause, AFTER_THE_KILL),
        (kill_after_pause, None),
        (kill_of_the_leader, AFTER_THE_KILL),
        (race, AFTER_THE_KILL),
    ],
)
@pytest.mark.nightly(keep=1)
def test_a_rare_failure_mostly_becomes_a_short_script_that_fails_in_nine_of_ten_replays(
    bug: Bug, anomaly: tuple[float, float] | None
) -> None:
    assert compute_replay_probability(bug, copy_with_steps(BASE, [one.step for one in RUN])) < 0.4
    searches = [shrink(bug, seed, list_first(anomaly))[0] for seed in SEEDS]
    results = [search.best.scenario for search in searches if search.best]
    short = [one for one in results if len(get_script(one).faults) <= FAULTS_MAX]
    assert sum(compute_replay_probability(bug, one) >= 0.9 for one in short) >= 0.75 * len(SEEDS)


def test_a_certain_failure_loses_its_nodes_and_time_and_ends_the_search_early() -> None:
    search, pool = shrink(lambda one: float("kill" in one.nemesis and one.nodes >= 3), 0)
    assert search.best is not None and is_reliable(search)
    assert (search.best.scenario.describe_size(), search.best.scenario.time_limit) == (
        "3 nodes, 1 fault",
        3.0,
    )
    assert search.count(search.best).failures == search.count(search.best).runs >= 10
    assert pool.now < 400


@pytest.mark.parametrize("is_possible", [True, False])
def test_a_lucky_kill_becomes_a_kill_at_a_held_write_where_that_can_be_injected(is_possible, monkeypatch):
    def bug(scenario: Scenario) -> float:
        faults = get_script(scenario).faults
        is_held = any(step.value.get("call") == "write" for step in faults)
        return 0.95 if is_held else 0.3 * ("kill" in scenario.nemesis)

    monkeypatch.setattr(reliability, "can_inject_script_faults", lambda scenario: is_possible)
    search, _ = shrink(bug)
    assert search.best is not None
    assert ("syscall" in search.best.scenario.nemesis) == is_possible


def test_every_trial_is_counted_for_the_candidate_that_was_chosen() -> None:
    [only] = list_first()[:1]
    search, _ = shrink(lambda scenario: 1.0, first=[only], runs_max=1)
    assert search.best is only and search.count(only).results == ["failed"]


def test_the_first_trial_has_only_the_fault_before_the_anomaly() -> None:
    first = reliability.create_search(list_first(), 600.0).choose(600.0).candidate.scenario
    assert [step.f for step in get_script(first).steps] == ["start-kill", "stop-kill"]


def test_a_loss_that_only_the_final_read_shows_is_blamed_on_the_fault_after_the_write() -> None:
    assert list_first((12.5, 40.0))[0].scenario.nemesis == "kill"


def test_a_failure_that_never_returns_gives_no_script_within_the_budget() -> None:
    search, pool = shrink(lambda scenario: 0.0, 0, budget=200.0)
    assert search.best is None
    assert 170 < pool.now <= 200
    assert len({rerun.candidate.key for rerun in search.reruns}) >= 10


def test_a_lucky_script_does_not_stay_the_best() -> None:
    luck = [1.0] * 3

    def bug(scenario: Scenario) -> float:
        if scenario.nemesis == "none":
            return luck.pop() if luck else 0.0
        return 0.9 * ("kill" in scenario.nemesis)

    search, _ = shrink(bug, 0)
    assert not luck and search.best is not None
    assert search.best.scenario.nemesis == "kill"


def test_trials_that_cannot_start_end_the_search() -> None:
    class Broken(FakePool):
        def observe(self, scenario):
            return Observation("setup failed", "n1 exited")

    with pytest.raises(RerunsCannotStart, match="no rerun could start: n1 exited"):
        shrink(race, pool_class=Broken)


def test_the_number_of_trials_can_be_limited_and_each_is_reported() -> None:
    search, pool = shrink(race, runs_max=7)
    assert {*pool.reported} == {*search.reruns} and len(pool.reported) == 7


def test_the_second_trial_finds_a_race_without_faults_on_three_nodes() -> None:
    second = list_first()[1].scenario
    assert second.describe_size() == "3 nodes, 0 faults" and race(second) > 0.8


def test_a_fault_that_only_just_outlasts_a_timeout_is_made_longer() -> None:
    def bug(scenario: Scenario) -> float:
        seconds = sum_step_delay_seconds(get_script(scenario).steps[1:])
        return 0.0 if seconds < 4 else 0.25 if seconds < 5 else 1.0

    run = [RUN[0], RecordedStep(5.0, ScriptStep(4.0, "stop-pause"))]
    search, _ = shrink(bug, first=list_first((4.9, 4.9), run))
    assert search.best is not None and bug(search.best.scenario) == 1.0


@pytest.mark.parametrize(("result", "runs"), [("passed", 2), ("no verdict", 1)])
def test_a_scripts_rate_counts_only_trials_with_a_verdict(result, runs):
    search = reliability.create_search(first := list_first(), 600.0)
    search.add_result(first[0], "failed")
    search.add_result(first[0], result)
    assert (search.count(search.best).failures, search.count(search.best).runs) == (1, runs)
