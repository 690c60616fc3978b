"""Runs that tested nothing are no evidence, and the others say what was tested during each fault."""

from __future__ import annotations

from typing import Any

import pytest

from splitbrain.checkers.faults import FaultEffectiveness
from splitbrain.harness.faults.timeline import ClusterFaultState
from splitbrain.harness.history import NEMESIS, History, Op
from tests.support.absences import build_history, lose
from tests.support.fault_histories import CUT, HEAL, NODES, SECOND, judge

HALVES = {"cut": [[a, b] for a in NODES for b in NODES if (a in ("n1", "n2")) != (b in ("n1", "n2"))]}
RING = {"cut": [["n1", "n3"], ["n3", "n1"], ["n1", "n4"], ["n4", "n1"], ["n2", "n4"], ["n4", "n2"]]}


def test_each_fault_is_told_with_its_sides_what_their_clients_did_and_who_led() -> None:
    verdict = judge(CUT, HEAL, served=("n2", "n3"))
    assert verdict.valid == "valid"
    assert verdict.summary == "1 fault. During faults, 20 of 50 operations succeeded."
    assert verdict.details["faults"] == [
        {
            "fault": "partition",
            "target": "leader",
            "at": 2.0,
            "seconds": 5.0,
            "sides": [
                {
                    "side": "majority",
                    "nodes": ["n2", "n3", "n4", "n5"],
                    "begun": 40,
                    "ok": 20,
                    "first ok": 0.15,
                },
                {"side": "minority", "nodes": ["n1"], "begun": 10, "ok": 0},
            ],
            "leaders": [[0.1, "n1"], [1.4, "n2"]],
        }
    ]


def test_who_is_dead_when_a_partition_begins_is_no_part_of_its_majority() -> None:
    killed = [(1.5, "start-kill", {"nodes": ["n2"]}), (7.5, "stop-kill", {"nodes": ["n2"]})]
    faults = judge(killed[0], CUT, HEAL, killed[1], served=("n3", "n4", "n5")).details["faults"]
    sides = {side["side"]: side["nodes"] for side in faults[1]["sides"]}
    assert sides == {"majority": ["n3", "n4", "n5"], "minority": ["n1", "n2"]}


@pytest.mark.parametrize("nodes", [None, []])
def test_a_kind_that_was_asked_for_and_hit_nobody_is_unknown_in_words(nodes: list[str] | None) -> None:
    missed = (
        [] if nodes is None else [(3.0, "start-kill", {"nodes": nodes}), (4.0, "stop-kill", {"nodes": []})]
    )
    verdict = judge(CUT, HEAL, *missed, served=NODES, asked=("partition", "kill"))
    assert (verdict.valid, verdict.outcome) == ("unknown", "test")
    assert "No kill took effect" in verdict.summary


def test_a_store_that_writes_elsewhere_than_to_the_disk_whose_power_is_cut_is_told_where_to_write() -> None:
    cut = (2.0, "start-power", {"nodes": ["n1"], "unwritten": ["n1"]})
    verdict = judge(cut, (7.0, "stop-power", {"nodes": ["n1"]}), served=NODES, asked=("power",))
    assert verdict.valid == "unknown"
    assert "Nothing was ever written to the disk of n1" in verdict.summary
    assert "`cluster.get_home_directory(node)/data`" in verdict.summary


def test_a_limit_that_nobody_ran_into_is_no_fault_and_its_end_tells_so() -> None:
    little = (2.0, "start-memory", {"nodes": ["n1"]})
    for lacked, valid in (([], "unknown"), (["n1"], "valid")):
        verdict = judge(
            little, (7.0, "stop-memory", {"nodes": [], "lacked": lacked}), served=NODES, asked=("memory",)
        )
        assert verdict.valid == valid
        assert ("No node ran into the limit" in verdict.summary) == (not lacked)


def test_of_kinds_that_were_drawn_one_that_took_effect_is_enough() -> None:
    history = History([Op(i, i, "info", NEMESIS, "start-kill", value={"nodes": ["n1"]}) for i in range(2)])
    assert FaultEffectiveness([frozenset({"kill", "disk"})], NODES, NODES).check(history).valid == "valid"


def test_a_majority_that_was_together_while_nobody_was_served_is_unknown_with_the_stretch_that_shows_it() -> (
    None
):
    verdict = judge(CUT, HEAL)
    assert (verdict.valid, verdict.outcome) == ("unknown", "test")
    assert "No operation succeeded during the faults" in verdict.summary
    assert "n2 n3 n4 n5 were together for 5.0 s, and none of the 40 operations" in verdict.evidence[0].summary


def test_what_is_answered_as_the_fault_ends_was_not_served_during_it() -> None:
    """Found with Redis: whoever waits for a paused node is answered while `stop-pause` is under way."""
    assert judge(CUT, HEAL, takes=0.2, answered=7.1).valid == "unknown"


def test_what_is_answered_once_all_nodes_run_again_was_not_served_during_a_kill() -> None:
    killed = (2.0, "start-kill", {"nodes": ["n1"]})
    again = (6.0, "stop-power", {"nodes": ["n1"]})
    assert (
        judge(killed, again, (9.5, "stop-kill", {"nodes": []}), asked=("kill",), answered=6.5).valid
        == "unknown"
    )


def test_faults_that_were_over_before_anybody_was_served_took_nothing_from_the_system() -> None:
    early = [(0.0, "start-kill", {"nodes": ["n1"]}), (0.1, "stop-kill", {"nodes": ["n1"]})]
    verdict = judge(*early, asked=("kill",))
    assert (verdict.valid, verdict.outcome) == ("unknown", "test")
    assert verdict.summary.startswith("The first operation succeeded at")
    assert judge(*early, CUT, HEAL, asked=("kill",), served=NODES).valid == "valid"
    before_all = [early[0], (0.04, "stop-kill", {"nodes": ["n1"]})]
    assert judge(*before_all, asked=("kill",)).valid == "valid", "nobody had asked for anything yet"


def test_traps_that_nobody_fell_into_are_no_fault() -> None:
    traps = (2.0, "start-crash-point", {"nodes": list(NODES), "step": "written", "record": "snapshot"})
    untouched = judge(
        traps,
        (7.0, "stop-crash-point", {"nodes": [], "fell": []}),
        served=NODES,
        asked=("crash-point",),
    )
    assert untouched.valid == "unknown" and "No crash-point took effect" in untouched.summary
    sprung = (7.0, "stop-crash-point", {"nodes": [], "fell": ["n2"]})
    assert judge(traps, sprung, served=NODES, asked=("crash-point",)).valid == "valid"


@pytest.mark.parametrize(
    ("faults", "why"),
    [
        ([CUT, (3.0, "stop-partition", {"cut": []})], "shorter than an election"),
        ([(2.0, "start-partition", RING), HEAL], "nobody knows what a system makes of a ring"),
        ([CUT, HEAL, (2.5, "start-network", {"links": [["n2", "n3"]], "lost": 0.5})], "packets are lost"),
        ([CUT, HEAL, (2.0, "start-disk", {"nodes": ["n2"], "condition": "slow"})], "disks are slow"),
        ([CUT, HEAL, (2.0, "start-kill", {"nodes": ["n3", "n4"]})], "with two dead no majority is left"),
    ],
)
def test_where_nobody_could_be_expected_to_serve_nothing_is_made_of_it(
    faults: list[tuple[float, str, Any]], why: str
) -> None:
    assert judge(*sorted(faults, key=lambda fault: fault[0])).valid == "valid", why


def test_a_run_that_was_ended_before_its_first_fault_is_not_blamed_for_it() -> None:
    history = History([Op(0, 0, "invoke", 0, "read"), Op(1, SECOND, "ok", 0, "read")])
    verdict = FaultEffectiveness([frozenset({"kill"})], NODES, NODES, time_limit=12.0).check(history)
    assert (verdict.valid, verdict.summary) == ("valid", "The run was ended before the first fault.")
    assert (
        FaultEffectiveness([frozenset({"kill"})], NODES, NODES, time_limit=1.0).check(history).valid
        == "unknown"
    )


def test_without_faults_there_is_nothing_to_say() -> None:
    verdict = judge(served=NODES, asked=())
    assert (verdict.valid, verdict.summary, verdict.details) == ("valid", "There was no fault.", {})


def test_the_smaller_half_and_the_larger_are_told_apart_by_the_servers() -> None:
    (fault,) = judge((2.0, "start-partition", HALVES), HEAL, served=NODES).details["faults"]
    assert [(side["side"], side["nodes"]) for side in fault["sides"]] == [
        ("majority", ["n3", "n4", "n5"]),
        ("minority", ["n1", "n2"]),
    ]
    assert (
        len(
            list(
                ClusterFaultState(
                    0, 0, cut=frozenset((a, b) for a, b in HALVES["cut"])
                ).find_connected_components(NODES)
            )
        )
        == 2
    )


def test_a_majority_is_told_with_the_nodes_that_another_fault_took_from_it() -> None:
    verdict = judge(CUT, (3.0, "start-kill", {"nodes": ["n2", "n3"]}), HEAL)
    assert verdict.details["faults"][0]["sides"][0]["down"] == ["n2", "n3"]


def test_all_nodes_together_are_no_minority() -> None:
    verdict = judge((1.5, "start-kill", {"nodes": ["n2", "n3"]}), CUT, HEAL)
    assert [side["side"] for side in verdict.details["faults"][1]["sides"]] == ["no majority"]


def test_faults_without_effect_are_counted() -> None:
    assert judge(CUT, HEAL, (8.0, "start-kill", {"nodes": []})).details["faults without effect"] == 1


def heal(**fields: Any) -> tuple[float, str, Any]:
    return (*HEAL[:2], {**HEAL[2], **fields})


def test_partitions_that_dropped_nothing_are_unknown_unless_there_was_another_fault() -> None:
    alone = judge(CUT, heal(dropped=0), served=NODES)
    assert (alone.valid, alone.outcome) == ("unknown", "test")
    assert "--nemesis=kill" in alone.summary
    kill = [(8.0, "start-kill", {"nodes": ["n2"]}), (9.0, "stop-kill", {"nodes": ["n2"]})]
    mixed = judge(CUT, heal(dropped=0), *kill, served=NODES)
    assert mixed.valid == "valid"
    assert "dropped no packet" in mixed.details["untested"]
    assert "untested" not in judge(CUT, heal(dropped=1), served=NODES).details


def test_the_count_in_a_start_belongs_to_the_partition_that_it_replaces() -> None:
    verdict = judge(CUT, (4.0, "start-partition", {**HALVES, "dropped": 0}), HEAL, served=NODES)
    assert [one.get("dropped") for one in verdict.details["faults"]] == [0, None]
    assert verdict.valid == "valid"


def test_a_new_leader_in_the_details_is_a_failover_even_if_it_is_not_among_the_servers() -> None:
    assert "failover" not in judge(CUT, heal(leaders=[[2.1, "n1"], [5.8, "n6"]]), served=NODES).summary


def test_a_failover_is_missed_only_in_a_history_that_records_leaders() -> None:
    assert "failover" not in judge(CUT, heal(leaders=[]), served=NODES).summary
    asked = (*CUT[:2], {**CUT[2], "lookups": [[2.0, "n1", None]]})
    assert "No failover was seen" in judge(asked, heal(leaders=[]), served=NODES).summary


def test_no_failover_is_expected_of_a_run_that_was_cut_short() -> None:
    stays = heal(leaders=[[2.1, "n1"]])
    assert "failover" in judge(CUT, stays, served=NODES).summary
    assert "failover" not in judge(CUT, stays, served=NODES, time_limit=60).summary


def test_a_file_on_which_no_call_was_made_is_named():
    armed = (2.0, "start-syscall", {"nodes": ["n1"], "call": "sync", "file": "wall", "action": "kill"})
    verdict = judge(
        armed, (7.0, "stop-syscall", {"nodes": [], "fired": {}}), served=NODES, asked=("syscall",)
    )
    assert verdict.valid == "unknown" and "The call on wall never came" in verdict.summary


def judge_requests_to(host: str, **fields: Any) -> Any:
    """Judge a run in which n1 is cut off, and all requests go to the host and fail meanwhile."""
    events = [(at, "info", NEMESIS, f, value, None) for at, f, value in (CUT, CUT, HEAL, HEAL)]
    for at, outcome in ((1, "ok"), (3, "fail"), (9, "ok")):
        events += [(at, "invoke", 0, "read", None, host), (at + 0.1, outcome, 0, "read", None, host)]
    events.sort(key=lambda event: event[0])
    history = History(
        Op(index, round(at * SECOND), kind, process, f, value=value, node=node)
        for index, (at, kind, process, f, value, node) in enumerate(events)
    )
    return FaultEffectiveness([frozenset({"partition"})], NODES, NODES, **fields).check(history)


def test_requests_to_a_proxy_count_for_the_majority() -> None:
    verdict = judge_requests_to("proxy")
    assert (verdict.valid, verdict.evidence[0].kind) == ("unknown", "majority-unserved")
    assert [side["begun"] for side in verdict.details["faults"][0]["sides"]] == [1, 0]
    assert judge_requests_to("proxy", requests_to=["proxy"]).valid == "valid"


def test_a_majority_without_requests_is_no_evidence() -> None:
    verdict = judge_requests_to("n1")
    assert (verdict.valid, "--concurrency" in verdict.summary) == ("unknown", True)


@pytest.mark.parametrize("host", ["n1", "n2"])
def test_requests_through_one_of_the_nodes_get_the_advice_for_services(host: str) -> None:
    summary = judge_requests_to(host, has_via=True).summary
    assert ("`requests_to`" in summary, "--concurrency" in summary) == (True, False)


def test_faults_too_brief_for_any_success_are_reported() -> None:
    verdict = judge_requests_to("n2", seconds=9)
    assert (verdict.valid, "No operation succeeded during" in verdict.details["untested"]) == ("valid", True)


@pytest.mark.parametrize(("is_mixture", "outcome"), [(True, "valid"), (False, "unknown")])
def test_a_fault_on_files_need_not_hit_a_stateless_service_unless_it_was_named(is_mixture, outcome):
    steps = lose("disk", "n1", 2, 4, unwritten=["n1"]) + lose("pause", "n2", 6, 8)
    asked = [frozenset({"disk"}), frozenset({"pause"})]
    verdict = FaultEffectiveness(asked, is_mixture=is_mixture).check(build_history(steps))
    assert verdict.valid == outcome
    assert ("Never took effect: disk" if is_mixture else "leave that fault out") in verdict.summary
