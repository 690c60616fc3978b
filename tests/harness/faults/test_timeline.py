"""What was broken when, read from the nemesis's events."""

from typing import Any

import pytest

from splitbrain.harness.faults.kinds import decode_record
from splitbrain.harness.faults.timeline import (
    ClusterFaultState,
    Fault,
    find_last_heal_time_ns,
    list_cluster_fault_states,
    list_injected_faults,
)
from splitbrain.harness.history import NEMESIS, History, Op

NODES = ("n1", "n2", "n3")


def history(*events: tuple[int, str, Any]) -> History:
    return History(
        [Op(i, time, "info", NEMESIS, f, value=value) for i, (time, f, value) in enumerate(events)]
    )


def test_conditions_last_from_a_completion_to_the_next_invocation() -> None:
    assert list_cluster_fault_states(
        history(
            (10, "start-partition", "halves"),
            (12, "start-partition", {"cut": [["n1", "n2"]]}),
            (20, "start-kill", "one"),
            (23, "start-kill", {"nodes": ["n3"]}),
            (30, "stop-partition", None),
            (31, "stop-partition", {"cut": []}),
            (40, "stop-kill", None),
            (45, "stop-kill", {"nodes": ["n3"]}),
        )
    ) == [
        ClusterFaultState(0, 10),
        ClusterFaultState(12, 20, cut=frozenset({("n1", "n2")})),
        ClusterFaultState(23, 30, cut=frozenset({("n1", "n2")}), dead=frozenset({"n3"})),
        ClusterFaultState(31, 40, dead=frozenset({"n3"})),
        ClusterFaultState(45, 45),
    ]


def test_killing_a_paused_node_ends_its_pause() -> None:
    last = list_cluster_fault_states(
        history(
            (1, "start-pause", "one"),
            (2, "start-pause", {"nodes": ["n1"]}),
            (3, "start-kill", "one"),
            (4, "start-kill", {"nodes": ["n1"]}),
        )
    )[-1]
    assert (last.paused, last.dead) == (frozenset(), frozenset({"n1"}))


def test_nothing_is_known_after_an_operation_that_did_not_complete() -> None:
    torn = history((1, "start-kill", "one"))
    assert list_cluster_fault_states(torn) == [ClusterFaultState(0, 1)]
    assert find_last_heal_time_ns(torn) is None


def test_the_last_heal_is_when_everything_is_whole_for_good() -> None:
    healed = history(
        (1, "start-kill", "one"),
        (2, "start-kill", {"nodes": ["n1"]}),
        (3, "stop-kill", None),
        (4, "stop-kill", {"nodes": ["n1"]}),
        (5, "stop-partition", None),
        (6, "stop-partition", {"cut": []}),
    )
    assert find_last_heal_time_ns(healed) == 4
    assert find_last_heal_time_ns(history()) == 0


def test_a_one_way_cut_keeps_two_nodes_in_one_component() -> None:
    one_way = ClusterFaultState(0, 1, cut=frozenset({("n1", "n2"), ("n1", "n3"), ("n2", "n3"), ("n3", "n2")}))
    assert list(one_way.find_connected_components(NODES)) == [frozenset(NODES)]
    both = ClusterFaultState(0, 1, cut=frozenset({("n1", "n2"), ("n2", "n1")}), paused=frozenset({"n3"}))
    assert list(both.find_connected_components(NODES)) == [frozenset({"n1"}), frozenset({"n2"})]


def test_traps_kill_who_leads_which_ends_its_pause() -> None:
    trapped = history(
        (1, "start-pause", "one"),
        (2, "start-pause", {"nodes": ["n1"]}),
        (3, "start-crash-point", ["all", "written", "vote"]),
        (4, "start-crash-point", {"nodes": ["n2"], "leader": "n1", "step": "written", "record": "vote"}),
        (5, "stop-pause", None),
        (6, "stop-pause", {"nodes": []}),
        (7, "stop-crash-point", None),
        (8, "stop-crash-point", {"nodes": ["n2"]}),
    )
    assert list_cluster_fault_states(trapped)[-1].is_fault_free
    assert find_last_heal_time_ns(trapped) == 8


def test_who_died_in_a_trap_while_it_was_paused_is_not_paused_when_it_is_started_again() -> None:
    """Found by a sweep (register, seed 335), which could not say whether the cluster had recovered."""
    trapped = history(
        (1, "start-crash-point", ["all", "sent", "vote"]),
        (2, "start-crash-point", {"nodes": ["n1"], "leader": None, "step": "sent", "record": "vote"}),
        (3, "start-pause", "one"),
        (4, "start-pause", {"nodes": ["n1"]}),
        (5, "stop-pause", None),
        (6, "stop-pause", {"nodes": []}),
        (7, "stop-crash-point", None),
        (8, "stop-crash-point", {"nodes": ["n1"]}),
    )
    assert list_cluster_fault_states(trapped)[-1].is_fault_free
    assert find_last_heal_time_ns(trapped) == 8


def test_a_fault_within_another_operation_moves_the_last_heal():
    slow, done = (10, "stop-partition", None), (20, "stop-partition", {"cut": []})
    kill = (
        (12, "start-kill", "one"),
        (13, "start-kill", {"nodes": ["n1"]}),
        (14, "stop-kill", None),
        (15, "stop-kill", {"nodes": ["n1"]}),
    )
    assert find_last_heal_time_ns(history(slow, *kill, done)) == 20
    assert find_last_heal_time_ns(history(slow, done)) == 0


def test_while_packets_are_lost_nobody_knows_who_hears_whom() -> None:
    lossy = history((1, "start-network", {"links": "all", "lost": 0.5}), (2, "start-network", {"links": []}))
    assert not list_cluster_fault_states(lossy)[-1].is_fault_free
    assert list(list_cluster_fault_states(lossy)[0].find_connected_components(NODES)) == [frozenset(NODES)]
    assert list(list_cluster_fault_states(lossy)[-1].find_connected_components(NODES)) == []


def test_a_stalled_disk_promises_nothing_until_it_is_restored() -> None:
    stalled = {"nodes": ["n1"], "condition": "stalled"}
    events = (1, "start-disk", ["one", "stalled"]), (2, "start-disk", stalled)
    assert not list_cluster_fault_states(history(*events))[-1].is_fault_free
    healed = history(*events, (3, "stop-disk", None), (4, "stop-disk", {"nodes": []}))
    assert list_cluster_fault_states(healed)[-1].is_fault_free


def test_after_a_disk_was_broken_nothing_is_known_but_a_slow_one_changes_nothing() -> None:
    slow = {"nodes": ["n1"], "condition": "slow"}
    full = {"nodes": ["n1"], "condition": "full"}
    assert list_cluster_fault_states(history((1, "start-disk", ["one", "slow"]), (2, "start-disk", slow)))[
        -1
    ].is_fault_free
    assert (
        find_last_heal_time_ns(history((1, "start-disk", ["one", "full"]), (2, "start-disk", full))) is None
    )


@pytest.mark.parametrize(
    ("value", "hit"),
    [
        ({"target": "one", "nodes": []}, False),
        ({"target": "one", "nodes": ["n1"]}, True),
        ({"cut": []}, False),
        ({"links": [["n1", "n2"]], "lost": 0.1}, True),
        ({"clocks": {}}, False),
        ({"nodes": ["n1", "n2"], "condition": "rotten", "damaged": {"n1": None, "n2": None}}, False),
        ({"nodes": ["n1", "n2"], "condition": "rotten", "damaged": {"n1": None, "n2": "byte 7"}}, True),
        ({"nodes": [], "step": "sent", "record": "vote", "leader": "n1"}, True),
        ({"nodes": [], "step": "sent", "record": "vote", "leader": None}, False),
        ({"nodes": ["n1"], "step": "sent", "record": "snapshot", "fell": []}, False),
        ({"nodes": ["n1"], "step": "sent", "record": "snapshot", "fell": ["n1"]}, True),
        ({"nodes": ["n1"], "step": "sent", "record": "vote", "leader": "n2", "fell": []}, True),
        ({"nodes": ["n1", "n2"], "unwritten": ["n1", "n2"]}, False),
        ({"nodes": ["n1", "n2"], "unwritten": ["n1"]}, True),
        ({"nodes": ["n1"], "lacked": []}, False),
        (None, True),
    ],
)
def test_a_fault_that_hit_nobody_is_known_by_its_completion(value: Any, hit: bool) -> None:
    assert decode_record("", value).has_taken_effect == hit


def test_a_fault_lasts_until_the_stop_of_its_kind_or_the_next_one_in_its_place_or_the_end() -> None:
    cut, other, killed = {"cut": [["n1", "n2"]]}, {"cut": [["n2", "n3"]]}, {"nodes": ["n1"]}
    led = {
        "cut": [],
        "leaders": [[0.000000015, "n1"], [0.000000025, None], [0.000000033, "n2"], [0.000000035, "n2"]],
    }
    assert list_injected_faults(
        history(
            (10, "start-partition", "one"),
            (12, "start-partition", cut),
            (20, "start-partition", "one"),
            (22, "start-partition", other),
            (30, "start-kill", "one"),
            (31, "start-kill", killed),
            (40, "stop-partition", None),
            (41, "stop-partition", led),
            (50, "look", None),
            (51, "look", None),
        )
    ) == [
        Fault("partition", 12, 20, cut, ((15, "n1"),)),
        Fault("partition", 22, 40, other, ((25, None), (33, "n2"))),
        Fault("kill", 31, 51, killed, ((33, "n2"),)),
    ]


def test_a_fault_that_takes_a_while_begins_when_it_has_found_whom_it_hits() -> None:
    restart = {"change": "restart", "nodes": ["n1", "n2"], "waited": 0.5}
    second = 10**9
    (fault,) = list_injected_faults(
        history(
            (1 * second, "start-membership", ["all", "restart"]),
            (6 * second, "start-membership", restart),
            (7 * second, "stop-membership", None),
            (7 * second, "stop-membership", {}),
        )
    )
    assert (fault.begin_ns, fault.end_ns) == (1.5 * second, 7 * second)


def test_a_fault_ends_with_whatever_undoes_it() -> None:
    """`stop-power` starts whatever does not run, and a kill takes the place of a pause."""
    both = history(
        (10, "start-pause", "one"),
        (11, "start-pause", {"nodes": ["n1"]}),
        (20, "start-kill", "one"),
        (21, "start-kill", {"nodes": ["n1"]}),
        (30, "stop-power", None),
        (31, "stop-power", {"nodes": ["n1"]}),
        (40, "stop-kill", None),
        (41, "stop-kill", {"nodes": []}),
    )
    assert [(one.kind, one.begin_ns, one.end_ns) for one in list_injected_faults(both)] == [
        ("pause", 11, 20),
        ("kill", 21, 30),
    ]
    assert [
        (one.begin_ns, one.end_ns) for one in list_cluster_fault_states(both) if not one.is_fault_free
    ] == [
        (11, 20),
        (21, 30),
    ]


def test_who_fell_into_traps_is_told_when_they_are_taken_away() -> None:
    traps = {"nodes": ["n1", "n2"], "step": "written", "record": "snapshot"}
    (fault,) = list_injected_faults(
        history(
            (10, "start-crash-point", ["all", "written", "snapshot"]),
            (11, "start-crash-point", traps),
            (20, "stop-crash-point", None),
            (21, "stop-crash-point", {"nodes": [], "fell": ["n2"]}),
        )
    )
    assert fault.value == {**traps, "fell": ["n2"]}


@pytest.mark.parametrize(
    ("value", "said"),
    [
        ({"target": "one", "condition": "rotten", "nodes": ["n1"]}, "one (rotten)"),
        ({"target": "leader", "change": "replace", "nodes": ["n1"]}, "leader (replace)"),
        ({"target": "leader", "nodes": ["n1"]}, "leader"),
        ({"clocks": {}}, None),
    ],
)
def test_a_fault_is_called_by_whom_it_was_to_hit_and_what_was_to_happen_there(
    value: Any, said: str | None
) -> None:
    assert decode_record("", value).describe_target() == said
