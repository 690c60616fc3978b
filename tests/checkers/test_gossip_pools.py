"""Two LAN pools and a WAN pool: each has its own members, bounds and evidence."""

from itertools import permutations

import pytest

from splitbrain.checkers.evidence.detection import FailureOutlastsBound
from splitbrain.checkers.evidence.requirement import ObservedRun
from splitbrain.checkers.membership.gossip import Gossip
from splitbrain.checkers.membership.pools import GossipPool
from splitbrain.harness.history import NEMESIS

DC1 = GossipPool(("n11", "n12", "n13"), 5, 6, kind="LAN", datacenter="dc1")
DC2 = GossipPool(("n21", "n22", "n23"), 5, 6, kind="LAN", datacenter="dc2")
WAN = GossipPool(("n11", "n12", "n21", "n22"), 20, 15, kind="WAN")
POOLS, NODES = (DC1, DC2, WAN), (*DC1.nodes, *DC2.nodes)
CHECKER = Gossip(5, 6, nodes=NODES, pools=POOLS)
REQUIREMENT = FailureOutlastsBound(5, NODES, pools=POOLS)


def view(at, pool, node, **statuses):
    seen = dict.fromkeys(pool.nodes, "alive") | statuses
    return [
        (at, 0, "invoke", pool.function, None, None, node),
        (at, 0, "ok", pool.function, seen, None, node),
    ]


def agree(at, pools=POOLS):
    return [row for pool in pools for node in pool.nodes for row in view(at, pool, node)]


def fault(at, f, **value):
    return [(at, NEMESIS, "info", f), (at, NEMESIS, "info", f, value)]


def kill(*nodes, start=10, stop=40):
    return fault(start, "start-kill", nodes=[*nodes]) + fault(stop, "stop-kill", nodes=[*nodes])


@pytest.fixture
def history(recorded):
    return lambda *rows: recorded(*sorted((row for some in rows for row in some), key=lambda row: row[0]))


def test_each_pool_has_its_own_bounds(history):
    lan = view(12, DC2, "n22", n21="failed") + agree(41, (DC1, DC2))
    wan = view(25, WAN, "n11") + view(28, WAN, "n11", n21="failed") + view(50, WAN, "n11", n21="failed")
    verdict = CHECKER.check(history(kill("n21"), lan, wan, agree(52)))
    assert verdict.valid == "valid"
    assert verdict.summary == (
        "Unreachable agents were marked failed within 2.0 s on the LAN (limit 5 s) and 18.0 s on the WAN "
        "(limit 20 s). The slowest agreement of the views after a heal took at most 1.0 s on the LAN "
        "(limit 6 s) and 12.0 s on the WAN (limit 15 s), including the wait for the next sample."
    )
    detections = {one["name"]: one["detections seconds"] for one in verdict.details["pools"]}
    assert detections == {"LAN pool of dc1": [], "LAN pool of dc2": [2.0], "WAN pool": [18.0]}


@pytest.mark.parametrize(
    ("victims", "at", "pool", "statuses", "kind"),
    [
        (["n22"], 31, WAN, {}, "wan-completeness"),
        (DC2.nodes, 31, WAN, {"n21": "failed"}, "wan-completeness"),
        (DC2.nodes, 56, WAN, {"n21": "failed"}, "wan-accuracy"),
        (["n13"], 20, WAN, {"n21": "failed"}, "wan-accuracy"),
        (["n22"], 1, WAN, {"n23": "alive"}, "wan-separation"),
        (["n23"], 16, DC2, {}, "completeness"),
        (DC2.nodes, 11, DC1, {"n12": "failed"}, "accuracy"),
        (["n22"], 1, DC1, {"n21": "alive"}, "separation"),
    ],
)
def test_one_wrong_view_fails_and_names_its_pool(history, victims, at, pool, statuses, kind):
    verdict = CHECKER.check(history(kill(*victims), view(at, pool, pool.nodes[0], **statuses), agree(60)))
    assert verdict.valid == "invalid"
    assert [(one.kind, one.details["pool"]) for one in verdict.evidence] == [(kind, pool.name)]
    assert verdict.summary.startswith(f"In the {pool.name}, ")


def test_a_client_agent_does_not_connect_the_parts_of_the_wan_pool(history):
    cut = [[*link] for link in permutations(WAN.nodes, 2) if "n22" in link]
    partition = fault(10, "start-partition", cut=cut) + fault(40, "stop-partition", cut=[])
    verdict = CHECKER.check(history(partition, view(35, DC2, "n21"), view(35, WAN, "n21"), agree(60)))
    assert [one.kind for one in verdict.evidence] == ["wan-completeness"]


def test_many_violations_in_one_pool_hide_none_in_another(history):
    early = [view(20, WAN, node, n21="failed", n22="failed") for node in WAN.nodes]
    verdict = CHECKER.check(history(*early, view(30, DC1, "n11", n13="failed")))
    assert {one.kind for one in verdict.evidence} == {"wan-accuracy", "accuracy"}


@pytest.mark.parametrize("unseen", POOLS, ids=lambda pool: pool.name)
@pytest.mark.parametrize("before", [[], agree(1)], ids=["never", "only before the fault"])
def test_a_pool_that_was_not_sampled_does_not_pass(history, unseen, before):
    verdict = CHECKER.check(history(before, kill("n21"), agree(60, [one for one in POOLS if one != unseen])))
    assert verdict.valid == "unknown"
    assert unseen.name in verdict.summary


def test_several_pools_are_not_checked_as_one(history):
    assert Gossip(5, 6).check(history(agree(60))).valid == "unknown"


LAN_SEES, WAN_SEES = view(13, DC2, "n22", n21="failed"), view(18, WAN, "n11", n21="failed")


@pytest.mark.parametrize(
    ("rows", "lan", "wan"),
    [
        ([], "untested", "untested"),
        (kill("n21") + LAN_SEES + WAN_SEES, "tested", "tested"),
        (kill("n21", stop=20) + LAN_SEES + WAN_SEES, "tested", "missing"),
        (kill("n21") + LAN_SEES + view(18, WAN, "n11"), "tested", "missing"),
        (kill("n23") + view(13, DC2, "n22", n23="failed"), "tested", "missing"),
        (kill(*DC2.nodes) + WAN_SEES, "missing", "tested"),
    ],
    ids=["no fault", "a server", "too brief", "not observed", "a client agent", "a datacenter"],
)
def test_each_kind_of_pool_needs_evidence(history, rows, lan, wan):
    findings = REQUIREMENT.check(ObservedRun(history(rows, agree(60)), 10))
    assert {one.kind: one.status for one in findings} == {"detection": lan, "wan-detection": wan}


@pytest.mark.parametrize(
    ("faults", "victims", "spare_seconds"),
    [
        (kill(*DC2.nodes), ["n22"], 15),
        (kill("n23"), ["n11"], 0),
        (kill("n12", start=1, stop=2) + kill(*DC2.nodes, stop=11), ["n12"], 0),
    ],
)
def test_one_more_fault_tests_every_kind_of_pool_that_needs_it(history, faults, victims, spare_seconds):
    assert REQUIREMENT.find_fault_to_prolong(history(faults)).value == {"nodes": victims}
    assert REQUIREMENT.compute_spare_seconds(history(faults)) == spare_seconds


def test_the_long_failure_of_a_server_needs_no_repetition(history):
    assert REQUIREMENT.find_fault_to_prolong(history(kill("n21"))) is None
