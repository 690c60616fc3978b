"""A few reruns find the faults that matter, and their record claims no more than they have shown."""

import itertools
import math
from pathlib import Path
from random import Random

import pytest

from splitbrain.harness.campaigns.shrinking.candidates import Candidate, ScriptBuilder, SimulationBuilder
from splitbrain.harness.campaigns.shrinking.idle_faults import list_idle_faults
from splitbrain.harness.campaigns.shrinking.script_runs import ScriptExperiment
from splitbrain.harness.campaigns.shrinking.search import Budget, Search
from splitbrain.harness.campaigns.shrinking.suspects import (
    Suspect,
    list_first_guesses,
    rank_suspects,
)
from splitbrain.harness.history import History
from splitbrain.harness.records.run import FailureRecord
from splitbrain.harness.scenarios.fault_script import FaultScript, RecordedStep, ScriptStep
from splitbrain.harness.scenarios.scenario import Fault, PacketOrDiskFault, Scenario, validate
from splitbrain.harness.store import StoreError, repeats
from splitbrain.harness.store.repeats import FaultSet, Repeats
from splitbrain.nemesis.schedule import FaultTiming, schedule_faults

LOST = FailureRecord(symptom="lost-write", evidence="", at=6.5, seen=30)
KINDS = ["pause", "kill", "partition"] * 3
SUSPECTS = tuple(Suspect(number, kind, 2 * number, 2 * number + 1) for number, kind in enumerate(KINDS))


def test_a_lost_write_is_first_blamed_on_the_next_kill():
    first, second, *_ = list_first_guesses(rank_suspects(SUSPECTS, LOST))
    assert (first[0].began, {one.kind for one in first}) == (8, {"kill"})
    assert {one.kind for one in second} == {"pause"}


def test_the_fault_that_hit_the_operation_goes_first_and_alone():
    suspects = [Suspect(at, "request", at, at + 0.5, "delay") for at in range(12)]
    assert list_first_guesses(rank_suspects(suspects, LOST, hit_at=10.2))[0] == (suspects[10],)


def build(faults):
    return Candidate(ScriptExperiment(faults), faults, 0.0, build)


def run_search(search, fails):
    while rerun := search.choose(math.inf):
        search.learn(rerun, "failed" if fails(rerun.candidate) else "passed", 1.0)
    return [rerun.candidate.faults for rerun in search.reruns]


@pytest.mark.parametrize("size", [0, 1, 2, 3])
def test_subsets_lead_to_exactly_the_needed_faults(size):
    for needed in itertools.combinations(SUSPECTS, size):
        run_search(search := Search([build(SUSPECTS)], Budget()), lambda one: {*needed} <= {*one.faults})  # noqa: B023
        assert search.best.faults == needed


def test_a_failure_of_every_second_run_is_narrowed_to_its_faults():
    search = Search([build(SUSPECTS[:1]), build(SUSPECTS[:3])], Budget(attempts=2))
    tried = run_search(search, lambda one: SUSPECTS[1] in one.faults and search.count(one).attempts)
    assert tried[:4] == [SUSPECTS[:1], SUSPECTS[:3]] * 2
    assert search.best.faults == SUSPECTS[1:2]


def test_parallel_reruns_differ_and_a_late_failure_does_not_replace_the_best():
    first = [build(SUSPECTS[:1]), build(SUSPECTS[1:2]), build(SUSPECTS[:2])]
    search = Search(first, Budget(attempts=2))
    reruns = [*iter(lambda: search.choose(math.inf), None)]
    assert [rerun.candidate for rerun in reruns] == first
    for rerun in reruns:
        search.learn(rerun, "failed", 1.0)
    assert search.best is first[0] and search.choose(math.inf).candidate.faults == ()


def test_a_rerun_without_a_verdict_uses_an_attempt_and_is_no_pass():
    search = Search([undecided := build(SUSPECTS)], Budget())
    search.learn(search.choose(math.inf), "no verdict", 1.0)
    assert (search.is_finished, search.count(undecided).runs, search.best) == (True, 0, None)


def test_a_rerun_that_is_too_long_gives_way_and_stays_due():
    long, short = Candidate(None, SUSPECTS, 60.0), build(SUSPECTS[:1])
    search = Search([long, short], Budget())
    search.learn(rerun := search.choose(30.0), "passed", 1.0)
    assert (rerun.candidate, search.choose(30.0), search.is_finished) == (short, None, False)


def test_a_script_leaves_time_to_recover_where_faults_are_left_out():
    recorded = []
    for one in SUSPECTS:
        kind = "kill" if one.kind == "kill" else "pause"
        recorded.append(RecordedStep(one.began, ScriptStep(1, f"start-{kind}", {"nodes": ["n1"]})))
        recorded.append(RecordedStep(one.ended, ScriptStep(1, f"stop-{kind}")))
    skew = ScriptStep(0, "start-clock", {"clocks": {"n1": {"offset": 60}}})
    base = Scenario(workload="set", world="netns", time_limit=20, script=FaultScript("", background=[skew]))
    builder = ScriptBuilder(base, recorded, LOST, None)
    assert builder.list_first()[0].scenario.script.background == [skew]
    alone = builder.build_scenario(builder.suspects[:1])
    validate(alone, Path())
    assert [(one.after, one.f) for one in alone.script.all_steps] == [(4, "start-kill"), (1, "stop-kill")]
    assert alone.time_limit < base.time_limit / 2


def test_a_simulated_rerun_keeps_no_effect_of_a_fault_that_it_leaves_out():
    kill = [Fault(7, "start-kill", {"nodes": ["n1"]}), Fault(8, "stop-kill")]
    recorded = Scenario(
        workload="set",
        time_limit=9,
        startup=[Fault(0, "start-pause", {"nodes": ["n2"]}), Fault(1, "stop-pause")],
        faults=[Fault(1, "start-network", {}), Fault(2, "stop-network"), *kill],
        departures=[PacketOrDiskFault("n1>n2 datagram", 3, "lost")],
    )
    builder = SimulationBuilder(recorded, LOST)
    alone = builder.build_scenario(builder.suspects[:1])
    assert (len(builder.suspects), alone.faults, alone.startup, alone.departures) == (3, kill, [], [])


def test_a_pass_is_counted_but_proves_nothing():
    record = Repeats(symptom="Lost", fault_count=9, is_out_of_time=True)
    record = record.add_run(FaultSet(size=1, key="a"), has_failed=False)
    assert record.smallest is None and "unknown which faults" in record.describe()[1]
    record = record.add_run(FaultSet(size=2, kinds=("kill",), key="b"), has_failed=True)
    assert record.describe() == [
        "The failure repeated in 1 of 1 rerun with only 2 faults (kill). The original run had 9 faults.",
        "With other sets of faults, it repeated in 0 of 1 rerun. A rerun can pass by chance. "
        "The time ran out, so fewer faults may be enough.",
    ]


def test_format_1_opens(tmp_path):
    (tmp_path / repeats.FILE).write_text(
        '{"format": 1, "symptom": "Lost", "fault_count": 9, "smallest": 0, "run": "../../set/20260101T00",'
        '"sets": [{"size": 1, "kinds": ["kill"], "runs": 3, "failures": 2, "is_looped": true, "key": "a"}],'
        '"original": "", "without_faults": "passed", "is_out_of_time": false, "is_simulated": false}'
    )
    expected = FaultSet(size=1, kinds=("kill",), runs=3, failures=2, is_looped=True, key="a")
    assert repeats.read(tmp_path).smallest_set == expected


@pytest.mark.parametrize("field", ['"format": 3', '"smallest": 0', '"run": "../../../x"', '"original": "/x"'])
def test_a_damaged_or_newer_record_is_refused(tmp_path, field):
    (tmp_path / repeats.FILE).write_text(f'{{"symptom": "Lost", "fault_count": 1, {field}}}')
    with pytest.raises(StoreError, match=repeats.FILE):
        repeats.read(tmp_path)


def test_a_late_power_cut_goes_before_an_early_pause_if_the_loss_was_seen_after_both():
    suspects = [Suspect(0, "pause", 7, 8), Suspect(1, "power", 20, 21)]
    assert rank_suspects(suspects, LOST)[0].kind == "power"


def test_a_fault_without_a_least_length_takes_turns_with_others():
    timing = FaultTiming(time_limit=12, fault_seconds=0.0, slot=(0, 3))
    assert len(schedule_faults("request", ["reset"], timing, Random(1))) >= 4


def test_the_only_fault_of_a_run_comes_as_late_in_its_rerun():
    recorded = [
        RecordedStep(17, ScriptStep(17, "start-kill", {"nodes": ["n1"]})),
        RecordedStep(18, ScriptStep(1, "stop-kill")),
    ]
    base = Scenario(workload="set", world="netns", time_limit=21, script=FaultScript(""))
    first = ScriptBuilder(base, recorded, LOST, None).list_first()[0].scenario
    assert (first.script.steps[0].after, first.time_limit) == (17, 21)


def test_a_retry_drops_a_fault_that_never_fired_and_the_wait_for_a_line_that_never_came():
    steps = [
        ScriptStep(1, "start-kill", {"nodes": ["n1"]}),
        ScriptStep(1, "stop-kill"),
        ScriptStep(1, "start-pause", {"nodes": ["n1"]}, moment="log:elected"),
        ScriptStep(1, "stop-pause"),
    ]
    base = Scenario(workload="set", world="netns", time_limit=20, script=FaultScript(""))
    builder = ScriptBuilder(base, [RecordedStep(*timed) for timed in enumerate(steps)], LOST, None)
    search = Search([whole := builder.select(builder.suspects)], Budget())
    search.learn(search.choose(math.inf), "no verdict", 1.0, list_idle_faults(whole.scenario, History([])))
    retry = search.choose(math.inf)
    for candidate in (retry.candidate, retry.candidate.select(retry.candidate.faults)):
        assert [(step.f, step.moment) for step in candidate.scenario.script.faults] == [("start-pause", "")]
    search.learn(retry, "no verdict", 1.0, frozenset(["pause"]))
    assert search.is_finished


def test_the_rerun_of_one_cause_is_narrowed_with_the_symptom_and_the_suspects_of_another():
    recorded = [
        RecordedStep(at + end, ScriptStep(1, f"stop-{kind}" if end else f"start-{kind}", value))
        for at, kind in ((1, "pause"), (3, "kill"))
        for end, value in enumerate(({"nodes": ["n1"]}, None))
    ]

    def create_builder(symptom, at):
        base = Scenario(workload="set", world="netns", time_limit=20, script=FaultScript(symptom))
        return ScriptBuilder(base, recorded, FailureRecord(symptom=symptom, evidence="", at=at, seen=at))

    loss, staleness = create_builder("lost-write", 4), create_builder("stale-read", 2)
    earlier = loss.select(loss.suspects)
    shared = earlier.rebind(staleness)
    first = next(one.scenario for one in shared.list_smaller() if one.faults)
    assert (shared.key, first.script.symptom, first.nemesis) == (earlier.key, "stale-read", "pause")


def select_with_lucky_kill():
    steps = [
        ScriptStep(1, "start-kill", {"nodes": ["n1"]}, moment="log:elected"),
        ScriptStep(1, "stop-kill"),
        ScriptStep(1, "start-pause", {"nodes": ["n2"]}),
        ScriptStep(1, "stop-pause"),
    ]
    base = Scenario(workload="set", world="netns", time_limit=20, script=FaultScript(""))
    builder = ScriptBuilder(base, [RecordedStep(*timed) for timed in enumerate(steps)], LOST)
    return builder.select(builder.suspects), frozenset(["kill (at log:elected)"])


def test_a_trimmed_best_script_gets_no_trials_beyond_the_guaranteed_round():
    whole, idle = select_with_lucky_kill()
    search = Search([whole], Budget(measurements=1, round_size=1))
    search.add_result(whole.trim(idle), "failed")
    while rerun := search.choose(0.0):
        search.learn(rerun, "passed", 1.0)
    assert [rerun.is_measurement for rerun in search.reruns] == [False, True]


def test_a_script_that_never_fails_is_measured_without_the_fault_that_it_keeps_missing():
    whole, idle = select_with_lucky_kill()
    search = Search([whole], Budget(measurements=2, round_size=2))
    while rerun := search.choose(0.0):
        search.learn(rerun, "passed" if rerun.candidate.idle else "no verdict", 1.0, idle)
    assert (search.best, search.measured.idle, search.count_measurements().runs) == (None, idle, 2)
