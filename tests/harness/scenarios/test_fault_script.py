"""A fault script hits roles instead of names, waits for its moments, and can be read back from a history."""

from __future__ import annotations

from itertools import pairwise
from pathlib import Path
from typing import Any

import msgspec
import pytest

from splitbrain.harness.campaigns.shrinking.reliability import list_first_scripts
from splitbrain.harness.campaigns.shrinking.script_extraction import (
    extract_fault_script_steps,
    find_first_anomaly_window,
    list_symptom_keys,
    split_off_constant_faults,
)
from splitbrain.harness.campaigns.shrinking.script_formatting import (
    format_script,
    format_script_as_pytest_test,
)
from splitbrain.harness.campaigns.shrinking.script_injection import build_script_test
from splitbrain.harness.campaigns.shrinking.steps import get_script, select_fault_steps
from splitbrain.harness.campaigns.shrinking.variants import list_variants
from splitbrain.harness.faults.plan import NemesisError
from splitbrain.harness.faults.timeline import list_injected_faults
from splitbrain.harness.history import NEMESIS, History, Op
from splitbrain.harness.records.run import FailureRecord
from splitbrain.harness.run.loop import run_synchronously
from splitbrain.harness.run.progress import PhaseRecorder
from splitbrain.harness.scenarios.fault_script import FaultScript, ScriptStep
from splitbrain.harness.scenarios.scenario import (
    BrokenScenario,
    Scenario,
    check_trust,
    encode,
    read,
    validate,
)
from splitbrain.harness.store import Results
from splitbrain.harness.trust import TrustRequired
from splitbrain.harness.verdict import Evidence, Verdict
from splitbrain.harness.worlds.sim import Sim

SAMPLE = Path(__file__).parent / "scripts" / "version-3.json"


def build(*steps: ScriptStep, **fields: Any) -> Scenario:
    fields = {"nodes": 3, "servers": 3, "concurrency": 3, "rate": 2.0, "time_limit": 12.0, **fields}
    return Scenario(workload="register", script=FaultScript("Stale reads", list(steps)), **fields)


def start(kind: str, *nodes: str, after: float = 1.0, **fields: Any) -> ScriptStep:
    return ScriptStep(after, f"start-{kind}", {"nodes": list(nodes)}, **fields)


def record(*operations: tuple[float, float, str, Any]) -> History:
    """Return the history of nemesis operations, each given as (invoked, completed, f, completion)."""
    ops: list[Op] = []
    for began, ended, f, value in operations:
        ops.append(Op(len(ops), round(began * 1e9), "info", NEMESIS, f))
        ops.append(Op(len(ops), round(ended * 1e9), "info", NEMESIS, f, None, value))
    return History(ops)


# --- Injection, observed in the simulator


def inject(scenario: Scenario, directory: Path) -> History:
    problems = run_synchronously(build_script_test(scenario), Sim(), directory, PhaseRecorder())
    assert {problem.kind for problem in problems} <= {"no-success"}  # there are very few operations
    return History.read(directory / "history.jsonl")


def test_a_name_follows_the_leader_and_then_stays_with_its_node(tmp_path: Path) -> None:
    scenario = build(
        start("kill", "n1", leader="n1"),
        ScriptStep(4.0, "stop-kill"),
        start("pause", "n1", after=0.5),
        ScriptStep(0.1, "stop-pause"),
        time_limit=17.0,
    )
    history = inject(scenario, tmp_path)
    faults = list_injected_faults(history)
    kills, pauses = ([one for one in faults if one.kind == kind] for kind in ("kill", "pause"))
    assert len(kills) == len(pauses) == 3
    assert [one.nodes for one in kills] == [one.nodes for one in pauses]
    assert all(later.nodes == {earlier.leaders[-1][1]} for earlier, later in pairwise(kills))
    assert all(round((one.end_ns - one.begin_ns) / 1e9, 3) == 4.0 for one in kills)
    again = [one.step for one in extract_fault_script_steps(history)][:4]
    assert [(step.after, step.f) for step in again] == [
        (step.after, step.f) for step in get_script(scenario).steps
    ]
    assert again[0].victims == [again[0].leader]


@pytest.mark.parametrize("name", ["n1", "n2", "n3"])
def test_a_fault_on_a_follower_spares_the_leader(name: str, tmp_path: Path) -> None:
    leader = "n2" if name == "n1" else "n1"
    scenario = build(start("kill", name, leader=leader), ScriptStep(0.5, "stop-kill"), time_limit=2.0)
    [fault] = list_injected_faults(inject(scenario, tmp_path))
    assert fault.leaders and all(node not in (None, *fault.nodes) for _, node in fault.leaders)


def test_a_fault_follows_its_line_by_its_delay_and_hits_the_node_that_logged_it(tmp_path: Path) -> None:
    scenario = build(
        start("kill", "n1", leader="n1"),
        start("pause", "n1", after=0.0, moment="log:entering leader state", logger="n1", delay=0.25),
        ScriptStep(0.1, "stop-pause"),
        ScriptStep(0.1, "stop-kill"),
        time_limit=6.0,
    )
    history = inject(scenario, tmp_path)
    kill, pause = list_injected_faults(history)[:2]
    seen = next(end for _, end in history.nemesis if end and end.f == "await-moment" and end.value["node"])
    assert pause.nodes == {seen.value["node"]} != kill.nodes
    assert round((pause.begin_ns - seen.time) / 1e9, 3) == 0.25
    step = extract_fault_script_steps(history)[1].step
    assert (step.moment, step.logger, step.delay) == ("log:entering leader state", seen.value["node"], 0.25)


def test_a_line_that_never_comes_is_reported(tmp_path: Path) -> None:
    scenario = build(start("kill", "n1", moment="log:never logged"), ScriptStep(0.1, "stop-kill"))
    [fault] = list_injected_faults(inject(scenario, tmp_path))
    assert fault.value["missed"] and fault.begin_ns >= 11e9


def test_a_step_can_cause_an_election_and_hit_the_winner(tmp_path: Path) -> None:
    scenario = build(
        start("kill", "n1", leader="n1", moment="election"), ScriptStep(3.0, "stop-kill"), time_limit=3.0
    )
    [fault] = list_injected_faults(inject(scenario, tmp_path))
    assert fault.value["moment"] == "election"
    assert fault.nodes == {fault.value["deposed"]["heir"]}


# --- Extraction


def test_a_fault_keeps_the_role_that_it_hit_by_luck_and_loses_what_was_only_observed() -> None:
    history = record(
        (2.0, 2.1, "start-kill", {"target": "one", "nodes": ["n1"], "unverified": "why"}),
        (3.1, 3.2, "stop-kill", {"nodes": ["n1"], "leaders": [[2.11, "n2"]]}),
        (3.5, 3.5, "start-pause", {"target": "one", "nodes": []}),
        (3.6, 3.6, "stop-pause", {"nodes": []}),
        (4.2, 4.2, "start-kill", {"target": "one", "nodes": ["n2"]}),
        (5.2, 5.2, "stop-kill", {"nodes": ["n2"], "leaders": [[4.3, None], [5.0, "n3"]]}),
        (6.2, 6.2, "start-pause", {"target": "held-leader", "nodes": ["n1"], "held": True}),
        (7.2, 7.2, "stop-pause", {"nodes": ["n1"]}),
        (9.0, 9.0, "stop-kill", {"nodes": []}),
    )
    assert [one.step for one in extract_fault_script_steps(history)] == [
        start("kill", "n1", after=2.0, leader="n2"),
        ScriptStep(1.0, "stop-kill"),
        start("kill", "n2", leader="n2"),
        ScriptStep(1.0, "stop-kill"),
        ScriptStep(1.0, "start-pause", {"nodes": ["n1"], "held": True}, leader="n1"),
        ScriptStep(1.0, "stop-pause"),
    ]


def test_only_a_fault_at_a_system_call_that_fired_is_kept() -> None:
    order = {
        "nodes": ["n2"],
        "call": "sync",
        "file": "log",
        "ordinal": 3,
        "action": "hold-kill",
        "hold": 0.02,
    }
    value = {**order, "target": "one", "step": "hold-kill at sync 3 of log"}
    history = record(
        (1.0, 1.0, "start-syscall", value),
        (2.0, 2.0, "stop-syscall", {"nodes": [], "fired": {}, "missed": ["n2"]}),
        (3.0, 3.0, "start-syscall", value),
        (4.0, 4.0, "stop-syscall", {"nodes": [], "fired": {"n2": "killed"}, "missed": []}),
    )
    steps = [one.step for one in extract_fault_script_steps(history)]
    assert steps == [ScriptStep(3.0, "start-syscall", order), ScriptStep(1.0, "stop-syscall")]
    assert "block n2 in the 3rd sync of log for 0.02 s, then kill it" in format_script(build(*steps))


def test_a_delay_that_the_history_lacks_stays_random() -> None:
    value = {"target": "one", "nodes": ["n3"], "moment": "log:snapshot", "waited": 2.0}
    [recorded] = extract_fault_script_steps(record((1.0, 3.0, "start-kill", value)), "log+0.05:snapshot")
    assert recorded.step == start("kill", "n3", moment="log:snapshot", logger="n3", jitter=0.05)


def test_the_first_anomaly_is_one_of_the_wanted_symptom() -> None:
    kinds = ("invoke", "ok") * 4
    history = History(
        [Op(index, index * 500_000_000, kind, 0, "write", "x", 1) for index, kind in enumerate(kinds)]
    )
    evidence = [
        Evidence(
            summary="", operations=operations, kind=kind.lower().replace(" ", "-"), details={"kind": kind}
        )
        for kind, operations in (("Lost write", [5, 7]), ("Stale read", [0, 1]), ("Lost write", [2, 4]))
    ]
    verdict = Verdict(checker="linearizable", valid="invalid", summary="", evidence=evidence)
    results = Results(
        outcome="invalid", summary="", verdicts=[verdict], problems=[], operations=0, counts={}, seconds=4
    )
    assert [find_first_anomaly_window(history, results, one) for one in list_symptom_keys(results)] == [
        (2.5, 2.5),
        (0.5, 0.5),
    ]
    verdict.valid = results.outcome = "allowed"
    assert "stale-read" not in list_symptom_keys(results)


# --- Variants


def test_a_fault_keeps_its_length_when_an_overlapping_one_is_dropped() -> None:
    steps = [
        start("kill", "n1"),
        start("pause", "n2"),
        ScriptStep(1.0, "stop-kill"),
        ScriptStep(1.0, "stop-pause"),
    ]
    assert select_fault_steps(steps, [0]) == [steps[0], ScriptStep(2.0, "stop-kill")]
    assert select_fault_steps(steps, [1]) == [steps[1], ScriptStep(2.0, "stop-pause")]


def test_a_kill_at_a_held_call_is_a_valid_variant_of_a_kill() -> None:
    variants = list_variants(
        build(start("kill", "n2", leader="n2"), ScriptStep(2.0, "stop-kill"), world="netns")
    )
    held = [one for one in variants if one.nemesis == "syscall"]
    for one in held:
        validate(one, Path("variant"))
    faults = [get_script(one).steps[0] for one in held]
    assert [(step.value["call"], step.value["boot"], step.leader) for step in faults] == [
        ("write", 2.0, "n2"),
        ("sync", 2.0, "n2"),
    ]


def test_every_variant_is_valid_and_fewer_nodes_keep_the_victims() -> None:
    held = {"links": [[f"n{number}", "n5"] for number in range(1, 5)], "held": True}
    best = build(
        ScriptStep(1.0, "start-network", held, leader="n5"),
        start("kill", "n4", "n5", moment="election", jitter=0.1),
        ScriptStep(1.0, "start-clock", {"clocks": {"n4": {"offset": 5.0}}}),
        *(ScriptStep(1.0, f"stop-{kind}") for kind in ("network", "kill", "clock")),
        world="netns",
        nodes=5,
        servers=5,
    )
    variants = list_variants(best)
    for one in variants:
        validate(one, Path("variant"))
    [smaller] = [one for one in variants if one.nodes < 5 and get_script(one).faults]
    assert [step.victims for step in get_script(smaller).faults] == [["n3"], ["n2", "n3"], ["n2"]]
    assert get_script(smaller).steps[0].leader == "n3"


# --- The file


def test_the_sample_of_version_3_is_read_written_and_printed(tmp_path: Path) -> None:
    (tmp_path / "copy.json").write_bytes(encode(read(SAMPLE)))
    assert read(tmp_path / "copy.json") == read(SAMPLE)
    assert encode(read(SAMPLE)).splitlines()[-7:] == SAMPLE.read_bytes().splitlines()[-7:]
    assert format_script(read(SAMPLE)).splitlines()[2:] == [
        "repeat for 12 s:",
        "  after   1.5 s  partition n2 (the leader) from n1, n3",
        "  after     4 s  end the partition fault",
        '  after     0 s  wait until n3 logs "follower"; 0.01 to 0.03 s later, kill n3',
        "  after   0.2 s  restart the dead nodes",
        "  -> Acknowledged writes were lost, in 9 of 10 runs",
    ]


@pytest.mark.parametrize(
    ("step", "message"),
    [
        (start("kill", "n9"), "step 1, start-kill: there is no node n9"),
        (start("kill", "n1", leader="n9"), "there is no node n9"),
        (start("kil", "n1"), "step 1: no 'start-kil'"),
        (start("kill", "n1", moment="action"), "no trigger 'action'"),
        (start("kill", "n1", logger="n1"), "a logger needs"),
        (start("kill", "n1", delay=1.0), "need a trigger"),
        (start("kill", "n1", after=0.0), "more than 0"),
        (start("kill", "n1", after=1e30), "script"),
        (ScriptStep(1.0, "start-kill", "leader"), "must name nodes"),
        (ScriptStep(1.0, "start-clock", "constant"), 'as in {"clocks"'),
        (ScriptStep(1.0, "start-network", "slow"), 'as in {"links"'),
        (ScriptStep(1.0, "start-disk", "constant"), "and have condition"),
        (ScriptStep(1.0, "start-clock", {"clocks": {"n1": {"ofset": 1}}}), "no 'ofset'; there are offset"),
        (start("kill", "n1", after=30.0), "due at 30 s; raise `time_limit`"),
        (ScriptStep(1.0, "stop-kill", leader="n1"), "a stop has no"),
    ],
)
def test_a_wrong_step_is_named(step: ScriptStep, message: str, tmp_path: Path) -> None:
    (tmp_path / "wrong.json").write_bytes(encode(build(step, world="netns")))
    with pytest.raises(BrokenScenario, match=message):
        read(tmp_path / "wrong.json")


def test_an_untrusted_script_cannot_pass_its_own_text_to_the_adapter() -> None:
    step = ScriptStep(1.0, "start-maintenance", {"nodes": ["n1"], "condition": "made up"})
    with pytest.raises(TrustRequired, match="made up"):
        check_trust(msgspec.structs.replace(build(step), system="etcd"), Path("script.json"))


def test_the_sample_of_version_4_keeps_its_compose_project_and_needs_trust(tmp_path: Path) -> None:
    sample = SAMPLE.with_name("version-4.json")
    (tmp_path / "copy.json").write_bytes(encode(read(sample)))
    script = read(tmp_path / "copy.json")
    assert script == read(sample)
    record = script.build_test_record("docker")
    assert (record.nodes, record.compose, record.adopted) == (["red", "green", "blue"], "compose.yaml", True)
    assert (record.client, record.assertions) == (["node", "client.js"], True)
    with pytest.raises(TrustRequired, match="chooses the nodes' software"):
        check_trust(msgspec.structs.replace(script, system="etcd", client=None), sample)


def test_the_sample_of_version_7_keeps_its_closed_network():
    script = read(SAMPLE.with_name("version-7.json"))
    assert script.build_test_record("docker").egress == "deny"
    assert script.version == 7


def test_the_sample_of_version_8_has_an_optional_fault():
    scenario = read(SAMPLE.with_name("version-8.json"))
    assert (scenario.version, scenario.optional) == (8, ["pause"])
    assert len(scenario.build_test().nemesis.asked) == 1


def test_the_sample_of_version_9_needs_a_world_with_new_addresses():
    scenario = read(SAMPLE.with_name("version-9.json"))
    assert (scenario.version, scenario.faults[0].f) == (9, "start-readdress")
    with pytest.raises(NemesisError, match="cannot give a node a new address"):
        scenario.build_test()


# --- Long and overlapping faults

SKEW = ScriptStep(0.0, "start-clock", {"clocks": {"n1": {"offset": 60.0}}})


def extract_beside_kills(*operations):
    kills = [(at, "start-kill", {"nodes": ["n1"]}) for at in range(2, 58, 3)]
    stops = [(at + 1, "stop-kill", {}) for at, *_ in kills]
    events = sorted([*kills, *stops, *operations])
    return extract_fault_script_steps(record(*((at, at, f, value) for at, f, value in events)))


def fail_at(seconds):
    return FailureRecord(symptom="stale-read", evidence="", at=seconds, seen=seconds)


def test_a_constant_fault_is_the_background_of_every_candidate_until_a_variant_drops_it():
    recorded = extract_beside_kills((0, SKEW.f, SKEW.value), (60, "stop-clock", {}))
    assert split_off_constant_faults(recorded, "clock,kill") == ([], recorded)
    background, others = split_off_constant_faults(recorded, "clock:constant,kill")
    assert (background, others) == ([SKEW], extract_beside_kills())
    base = msgspec.structs.replace(
        build(world="netns"), script=FaultScript("stale-read", background=background)
    )
    candidates = list_first_scripts(base, others, fail_at(30))
    assert all(one.scenario.script.background == [SKEW] for one in candidates)
    smaller = [one.scenario.script for one in candidates[0].list_smaller()]
    assert [one.steps for one in smaller if one.steps and not one.background] == [
        candidates[0].scenario.script.steps
    ]


@pytest.mark.parametrize("steps", [[], [start("pause", "n2"), ScriptStep(0.1, "stop-pause")]])
def test_the_background_starts_once_and_lasts(steps, tmp_path):
    script = FaultScript("Stale reads", steps, background=[SKEW])
    skew, *others = list_injected_faults(
        inject(msgspec.structs.replace(build(time_limit=3.0), script=script), tmp_path)
    )
    assert skew.kind == "clock" and skew.end_ns >= 2.5e9
    assert [one.kind for one in others] == (["pause", "pause"] if steps else [])


def test_a_step_that_would_end_the_background_is_refused():
    script = FaultScript("Stale reads", [ScriptStep(1.0, "stop-clock")], background=[SKEW])
    with pytest.raises(BrokenScenario, match="step 1, stop-clock: it would end the background's clock fault"):
        validate(msgspec.structs.replace(build(world="netns"), script=script), Path("script.json"))


def test_a_background_survives_in_a_file_and_in_a_generated_test(tmp_path):
    scenario = read(SAMPLE.with_name("version-6.json"))
    assert scenario.script.background == [SKEW]
    assert "throughout: skew clocks: n1 +60 s\n" in format_script(scenario)
    (tmp_path / "copy.json").write_bytes(encode(scenario))
    assert read(tmp_path / "copy.json") == scenario
    module, replayed = {}, []
    exec(format_script_as_pytest_test(scenario), module)
    module["repeat_script"] = lambda one, _: replayed.append(one.script) or ()
    module["test_register_stale_reads"](tmp_path)
    assert replayed == [scenario.script]


def test_an_early_candidate_has_a_long_fault_with_those_that_it_spans():
    cut = {"cut": [["n3", "n1"], ["n1", "n3"]]}
    recorded = extract_beside_kills((19, "start-partition", cut), (31, "stop-partition", {}))
    candidates = list_first_scripts(build(world="netns", time_limit=60.0), recorded, fail_at(33))
    faults = [[step.f for step in one.scenario.script.faults] for one in candidates[:5]]
    assert ["start-partition", *["start-kill"] * 5] in faults


def test_a_second_pause_waits_for_the_successor(tmp_path):
    scenario = build(
        start("pause", "n2", leader="n2"),
        start("pause", "n2", "n3", after=4.0, leader="n3"),
        ScriptStep(1.0, "stop-pause"),
        time_limit=30.0,
    )
    history = inject(scenario, tmp_path)
    faults = list_injected_faults(history)
    starts = [one.step for one in extract_fault_script_steps(history) if one.step.value]
    assert len(faults) >= 6
    for first, second, step in zip(faults[::2], faults[1::2], starts[1::2], strict=False):
        successor = [node for _, node in first.leaders if node][-1]
        assert second.nodes - first.nodes == {successor} == {step.leader}


def test_a_longer_hold_delays_its_stop():
    value = {"nodes": ["n1"], "call": "sync", "file": "*", "ordinal": 1, "action": "hold", "hold": 0.5}
    scenario = build(ScriptStep(1.0, "start-syscall", value), ScriptStep(0.6, "stop-syscall"))
    [longer] = [one for one in list_variants(scenario) if one.script.steps[0].value != value]
    hold, stop = longer.script.steps
    assert (hold.value["hold"], stop.after) == (1.5, 1.6)
