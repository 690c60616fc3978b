"""A fault on the client excuses an outage, and nothing else. Each case stands beside its nearest twin."""

import pytest

from splitbrain import Exemption
from splitbrain.checkers.cutoff import Cutoff
from splitbrain.checkers.faults import FaultEffectiveness
from splitbrain.checkers.majority_service import MajorityService
from splitbrain.checkers.promised_service import PromisedService
from splitbrain.checkers.total_availability import TotalAvailability
from splitbrain.harness.faults.shape import CLIENT_END
from splitbrain.harness.reading.judge.windows import Terms, list_windows
from splitbrain.harness.reading.kept.needs import are_needs_met, list_labels_before
from splitbrain.harness.records.availability import TESTED_ENTRIES
from splitbrain.harness.records.options import Roles
from splitbrain.harness.systems import AvailabilityPromise, Options
from splitbrain.harness.verdict import TESTED, UNTESTED
from tests.support.absences import NODES, build_history, down, lose

ENDS = (*NODES, CLIENT_END)


def cut_client(begin, end):
    return lose("partition", " ".join(NODES), begin, end, ENDS)


def slow_client(begin, end):
    links = [link for node in NODES for link in ([CLIENT_END, node], [node, CLIENT_END])]
    return [(begin, "start-network", {"links": links, "lost": 1.0}), (end, "stop-network", {})]


def check_promise(history):
    return PromisedService(AvailabilityPromise(("one",), 4), Options(NODES, 3), 20).check(history)


@pytest.mark.parametrize("hit_client", [cut_client, slow_client])
def test_an_outage_is_blamed_only_while_the_client_reaches_the_nodes(hit_client):
    kill = lose("kill", "n1", 5, 60)
    excused = build_history(kill + hit_client(4, 61), down(4, 61))
    assert check_promise(excused).valid == MajorityService(4, NODES).check(excused).valid == "valid"
    assert TESTED_ENTRIES not in check_promise(excused).details
    outlasting = build_history(kill + hit_client(4, 10), down(4, 61))
    assert check_promise(outlasting).valid == "invalid"
    assert MajorityService(4, NODES).check(outlasting).valid == "unknown"


def test_a_majority_that_the_client_cannot_reach_is_not_blamed():
    def behave(at, host, f):
        return 5 <= at < 25

    with_client = lose("partition", "n2 n3", 5, 25, ENDS)
    assert check_promise(build_history(with_client, behave)).valid == "valid"
    assert check_promise(build_history(lose("partition", "n2 n3", 5, 25), behave)).valid == "invalid"


def test_a_cut_of_the_client_is_no_tested_partition_and_no_missed_failover():
    history = build_history(cut_client(5, 25), down(5, 25))
    verdict = FaultEffectiveness([frozenset({"partition"})], NODES, NODES).check(history)
    assert verdict.valid == "valid"
    assert verdict.details[TESTED] == "Faults that took effect: partition:client (1)."
    assert UNTESTED not in verdict.details
    assert TESTED_ENTRIES not in check_promise(history).details
    assert not are_needs_met(["partition"], list_labels_before(history, Roles()))


@pytest.mark.parametrize(("dropped", "valid"), [(0, "unknown"), (7, "valid")])
def test_a_cut_of_the_client_must_drop_a_packet_even_if_the_nodes_need_none(dropped, valid):
    start, _ = cut_client(5, 9)
    history = build_history([start, (9, "stop-partition", {"cut": [], "dropped": dropped})])
    checker = FaultEffectiveness([frozenset({"partition"})], NODES, NODES, needs_traffic=False)
    assert checker.check(history).valid == valid


@pytest.mark.parametrize(("begin", "valid"), [(5, "valid"), (4, "invalid")])
def test_total_availability_is_owed_until_the_client_is_hit(begin, valid):
    assert TotalAvailability(()).check(build_history(cut_client(5, 9), down(begin, 9))).valid == valid


@pytest.mark.parametrize(
    "faults",
    [lose("partition", "n2 n3", 5, 25, ENDS), lose("partition", "n1", 5, 25) + slow_client(4, 26)],
)
def test_an_isolated_node_must_still_stop_serving(faults):
    assert Cutoff(3, NODES).check(build_history(faults)).valid == "invalid"
    assert Cutoff(3, NODES).check(build_history(faults, down(5, 25))).valid == "valid"


def hit_request(caller):
    start = {"nodes": ["n1"], "action": "delay", "place": f"* from {caller}"}
    return [(5, "start-request", start), (9, "stop-request", {"nodes": [], "fired": {"n1": {"after": 0.1}}})]


@pytest.mark.parametrize(
    ("faults", "count"),
    [
        (cut_client(5, 9), 0),
        (slow_client(5, 9), 0),
        (hit_request("client"), 0),
        (hit_request("n2"), 1),
        (lose("partition", "n2 n3", 5, 9, ENDS), 1),
    ],
)
def test_only_a_fault_between_nodes_permits_the_losses_of_a_failover(faults, count):
    terms = Terms(NODES, unless=[Exemption("failover")])
    assert len(list_windows(build_history(faults), terms)) == count


@pytest.mark.parametrize(("faults", "count"), [(cut_client(5, 9), 0), (lose("partition", "n1", 5, 9), 1)])
def test_a_node_that_survives_no_partition_must_survive_a_cut_of_its_client(faults, count):
    terms = Terms(NODES, Roles(survives={"n1": ("kill",)}))
    assert len(list_windows(build_history(faults), terms)) == count
