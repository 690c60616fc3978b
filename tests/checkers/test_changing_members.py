"""The judge follows the members of a cluster that grows and shrinks."""

import pytest

from splitbrain.checkers.availability import Availability
from splitbrain.checkers.majority_service import MajorityService
from splitbrain.checkers.promised_service import PromisedService
from splitbrain.harness.faults.timeline import find_last_heal_time_ns, list_cluster_fault_states
from splitbrain.harness.systems import AvailabilityPromise, Options
from tests.support.absences import NODES, build_history, down, lose

FOUR, FIVE = (*NODES, "n4"), (*NODES, "n4", "n5")


def change(word, nodes, members, undecided=()):
    """Return a change of the members from 1 s to 2 s."""
    result = {"members": [*members], "undecided": [*undecided]}
    return [
        (1, "start-membership", {"change": word, "nodes": nodes.split(), **result}),
        (2, "stop-membership", result),
    ]


GROWN = change("add", "n4 n5", FIVE)


def check_minority(history, first_nodes=NODES):
    promise = AvailabilityPromise(("minority",), 4, voters=first_nodes)
    return PromisedService(promise, Options(first_nodes, len(first_nodes)), 20).check(history)


def test_each_state_has_the_members_of_its_time():
    states = list_cluster_fault_states(build_history(GROWN + lose("kill", "n1", 5, 6)))
    assert [state.members for state in states] == [None, FIVE, FIVE, FIVE, FIVE]


@pytest.mark.parametrize(("steps", "valid"), [(GROWN, "invalid"), ([], "valid")], ids=["five", "three"])
def test_two_dead_nodes_excuse_an_outage_of_three_members_but_not_of_five(steps, valid):
    hosts = FIVE if steps else NODES
    history = build_history(steps + lose("kill", "n1 n2", 5, 25), down(5, 25), hosts)
    assert check_minority(history).valid == valid


def test_a_grown_cluster_that_serves_keeps_its_promise():
    history = build_history(GROWN + lose("kill", "n1 n2", 5, 25), down(5, 7), FIVE)
    assert check_minority(history).summary.startswith("During 1 fault, the unharmed nodes served")


@pytest.mark.parametrize(("dead", "valid"), [("n1", "invalid"), ("n1 n2", "valid")])
def test_a_shrunk_cluster_bears_the_loss_of_fewer_nodes(dead, valid):
    history = build_history(change("remove", "n4 n5", NODES) + lose("kill", dead, 5, 25), down(5, 25))
    assert check_minority(history, FIVE).valid == valid


@pytest.mark.parametrize(("undecided", "valid"), [(["n4"], "valid"), ([], "invalid")])
def test_an_unconfirmed_change_counts_both_ways(undecided, valid):
    """Without n1, n2 and n3 are a majority of three, but not of four."""
    steps = change("remove", "n4", NODES, undecided) + lose("kill", "n1", 5, 25)
    assert check_minority(build_history(steps, down(5, 25)), FOUR).valid == valid


def test_a_majority_of_both_possible_clusters_must_serve():
    """Without n1, three nodes are a majority of four and of five."""
    steps = change("add", "n5", FOUR, ["n5"]) + lose("kill", "n1", 5, 25)
    verdict = check_minority(build_history(steps, down(5, 25), FOUR), FOUR)
    assert verdict.valid == "invalid"
    assert "n1 was dead and n5 was joining or leaving" in verdict.summary


@pytest.mark.parametrize(("dead", "valid"), [("n1 n2", "unknown"), ("n1 n4 n5", "valid")])
def test_added_nodes_count_for_a_majority_without_a_promise(dead, valid):
    history = build_history(GROWN + lose("kill", dead, 5, 25), down(5, 25), FIVE)
    assert MajorityService(2, NODES).check(history).valid == valid


@pytest.mark.parametrize(("members", "valid"), [(NODES, "valid"), (FOUR, "invalid")])
def test_only_a_member_must_serve_after_the_heal(members, valid):
    steps = change("remove", "n5", members) + lose("kill", "n1", 5, 6)
    history = build_history(steps, lambda at, host, f: host == "n4" and at > 1, FOUR)
    assert Availability(2).check(history).valid == valid


def test_the_recovery_counts_from_the_stop_that_finished_a_change():
    steps = [*change("add", "n4", NODES, ["n4"]), (9, "stop-membership", {"members": FOUR})]
    assert find_last_heal_time_ns(build_history(steps)) == pytest.approx(9e9, rel=0.001)
