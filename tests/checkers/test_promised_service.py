"""Service during faults: each broken promise beside the nearest correct system."""

from random import Random

import pytest
from msgspec.structs import replace

from splitbrain.checkers.faults import FaultEffectiveness
from splitbrain.checkers.majority_service import MajorityService
from splitbrain.checkers.promised_service import PromisedService
from splitbrain.harness.history import History
from splitbrain.harness.records.options import Roles
from splitbrain.harness.systems import AvailabilityPromise, Options
from tests.support.absences import NODES, TIMEOUT, build_history, down, lose

KILL = lose("kill", "n1", 5, 25)
STORE = Options(NODES, 3)
FIVE = (*NODES, "n4", "n5")
SHOP = Options(("api", "db", "cache"), 3, roles=Roles(requests_to=("api",), has_majority=False))


def check(history, without=("one",), options=STORE, **terms):
    return PromisedService(AvailabilityPromise(without, 4, **terms), options, 20).check(history)


def by_chance(at, share):
    return Random(at).random() < share


@pytest.mark.parametrize("kind", ["kill", "terminate", "power", "pause", "partition"])
def test_a_store_that_never_fails_over_is_blamed_beside_a_harmless_fault(kind):
    verdict = check(build_history(lose(kind, "n2", 1, 3) + lose(kind, "n1", 5, 25), down(5, 25)))
    assert (verdict.valid, verdict.outcome) == ("invalid", "liveness")
    details = verdict.evidence[0].details
    assert (details["away"], details["nodes"], details["answers"]) == (["n1"], ["n2", "n3"], 0)
    assert "n2, n3 did not serve for 20.0 s" in verdict.summary


@pytest.mark.parametrize(
    ("fails", "words"),
    [
        (lambda at: 5 <= at < 7 or 8 < at < 25, "served only in part for 20.0 s"),
        (lambda at: 15 <= at < 25, "116 of 116 attempts from 19.2 s on went unserved"),
        (lambda at: 5 <= at < 25, "attempts went unserved"),
    ],
)
def test_the_summary_says_what_was_served_and_what_was_counted(fails, words):
    assert words in check(build_history(KILL, lambda at, *_: fails(at))).summary


def test_a_fault_that_another_one_interrupts_counts_once():
    faults = lose("kill", "n1", 2, 28) + lose("pause", "n2", 10, 20)
    verdict = check(build_history(faults, down(0, 0)), ("one",))
    assert verdict.summary.startswith("During 1 fault, the unharmed nodes served")


BROKEN = {
    "late": lambda at, host, f: at < 11,
    "blocks until late": lambda at, host, f: max(0.0, 12 - at),
    "hangs": lambda at, host, f: TIMEOUT,
    "only reads": lambda at, host, f: f == "write",
    "one node": lambda at, host, f: host == "n3",
    "one node's writes": lambda at, host, f: (host, f) == ("n3", "write"),
    "a fifth": lambda at, host, f: by_chance(at, 0.2),
    "stops later": lambda at, host, f: at > 15,
    "slower than the bound": lambda at, host, f: 4.5,
}
CORRECT = {
    "just in time": lambda at, host, f: at < 8.9,
    "timeouts beyond the bound": lambda at, host, f: TIMEOUT if at < 8.9 else 0.0,
    "second election": lambda at, host, f: at < 7 or 14 < at < 17,
    "slow": lambda at, host, f: 3.0,
    "the lost node": lambda at, host, f: host == "n1",
    "probes of a circuit breaker": lambda at, host, f: at < 7 or at % 2 < 0.04,
}


@pytest.mark.parametrize("noise", [0, 0.02])
@pytest.mark.parametrize("name", BROKEN | CORRECT)
def test_the_rest_must_serve_as_before_within_the_bound(name, noise):
    behave = (BROKEN | CORRECT)[name]
    history = build_history(
        KILL, lambda at, *more: by_chance(-at - 1, noise) or (5 <= at < 25 and behave(at, *more))
    )
    verdict = check(history)
    assert verdict.valid == ("invalid" if name in BROKEN else "valid"), verdict.summary
    assert ("tested" in verdict.details) == (name in CORRECT)


@pytest.mark.parametrize(("elected", "valid"), [(8, "valid"), (15, "invalid"), (25, "invalid")])
def test_replicas_may_go_on_refusing_writes_if_a_new_primary_takes_them(elected, valid):
    def refuses(at, host, f):
        return f == "write" and host != ("n1" if at < 5 else "n2" if at >= elected else None)

    assert check(build_history(KILL, refuses)).valid == valid


@pytest.mark.parametrize(
    "steps",
    [
        lose("kill", "n1 n2", 5, 25),
        KILL + lose("pause", "n2", 6, 24),
        KILL + lose("clock", "n2", 4, 26),
        KILL + lose("membership", "n2", 1, 2),
        [(5, "start-partition", {"cut": [["n1", "n2"], ["n1", "n3"]]}), (25, "stop-partition", {"cut": []})],
        lose("kill", "n1", 5, 8),
    ],
)
def test_other_faults_and_short_ones_leave_the_promise_untested(steps):
    verdict = check(build_history(steps, down(5, 25)))
    assert verdict.valid == "valid" and verdict.details.keys() == {"untested"}


@pytest.mark.parametrize(
    ("without", "away", "valid"),
    [
        (["cache"], "cache", "invalid"),
        (["cache"], "db", "valid"),
        (["cache", "db"], "cache db", "valid"),
        (["one"], "api", "valid"),
    ],
)
def test_only_one_entry_may_be_away_at_a_time(without, away, valid):
    history = build_history(lose("kill", away, 5, 25), down(5, 25), ["api"])
    assert check(history, without, SHOP).valid == valid


@pytest.mark.parametrize(("target", "valid"), [("leader", "invalid"), ("one", "valid")])
def test_the_leader_is_no_other_node(target, valid):
    history = build_history(lose("kill", "n1", 5, 25, target=target), down(5, 25))
    assert check(history, ["leader"]).valid == valid


@pytest.mark.parametrize(("away", "valid"), [("n1 n4", "invalid"), ("n1 n2", "valid")])
def test_a_minority_is_one_of_the_voters(away, valid):
    history = build_history(lose("kill", away, 5, 25), down(5, 25), FIVE)
    assert check(history, ["minority"], Options(FIVE, 3), voters=NODES).valid == valid
    assert check(history, ["minority"], Options((*FIVE, "n6"), 3, datacenters=2)).valid == valid


@pytest.mark.parametrize(("kind", "valid"), [("kill", "invalid"), ("partition", "valid")])
def test_a_node_is_not_cut_off_from_a_spared_proxy(kind, valid):
    options = Options(NODES, 3, roles=Roles(requests_to=("proxy",)))
    assert (
        check(build_history(lose(kind, "n1", 5, 25), down(5, 25), ["proxy"]), options=options).valid == valid
    )


@pytest.mark.parametrize(
    ("served", "healed", "valid"), [(14, 25, "valid"), (25, 25, "unknown"), (35, 35, "invalid")]
)
def test_a_node_that_is_still_starting_gets_its_time_to_recover(served, healed, valid):
    steps = lose("kill", "n2", 2, 4) + lose("kill", "n1", 5, healed)
    history = build_history(steps, lambda at, host, f: (2 if host == "n2" else 5) <= at < served)
    assert check(history).valid == valid


@pytest.mark.parametrize(("seconds", "valid"), [(1, "invalid"), (10, "valid")])
def test_a_node_without_its_vote_counts_as_away(seconds, valid):
    history = build_history(lose("kill", "n2", 1, 3) + KILL, down(5, 25))
    assert check(history, ["minority"], rejoin_seconds=seconds).valid == valid


@pytest.mark.parametrize(
    ("f", "code", "valid"),
    [
        ("acquire", "refused", "valid"),
        ("acquire", "conflict", "valid"),
        ("acquire", "no-connection", "invalid"),
        ("write", "unfamiliar-response", "unknown"),
    ],
)
def test_a_held_lock_is_no_outage_and_an_unclear_response_is_no_service(f, code, valid):
    assert check(build_history(KILL, down(5, 25), functions=[f], code=code)).valid == valid


def test_a_total_outage_shows_at_a_low_rate_and_without_a_baseline():
    assert check(build_history(lose("kill", "n1", 0.01, 15), down(0, 15), rate=1)).valid == "invalid"


@pytest.mark.parametrize(
    ("failover", "away", "served", "valid"),
    [
        (4, "n1", 25, "unknown"),
        (4, "n1", 21, "unknown"),
        (4, "n1", 19, "valid"),
        (7, "n1", 25, "valid"),
        (4, "n1 n2", 25, "valid"),
    ],
)
def test_a_bare_failover_is_doubted_after_three_times_as_long_and_fifteen_seconds(
    failover, away, served, valid
):
    history = build_history(lose("kill", "n2", 1, 3) + lose("kill", away, 5, 25), down(5, served))
    assert MajorityService(failover, NODES).check(history).valid == valid


@pytest.mark.parametrize(("is_expected", "valid"), [(True, "unknown"), (False, "valid")])
def test_only_an_expected_failover_is_missed(is_expected, valid):
    checker = FaultEffectiveness(servers=NODES, nodes=NODES, expects_failover=is_expected)
    assert checker.check(build_history(KILL, down(5, 25))).valid == valid


def test_a_missing_failover_is_noted_if_the_leader_was_hit_by_name():
    steps = [
        *lose("kill", "n2", 1, 3),
        KILL[0],
        (10, "stop-kill", {"nodes": ["n1"], "leaders": [[5.1, "n1"]]}),
    ]
    verdict = FaultEffectiveness(servers=NODES, nodes=NODES).check(build_history(steps, down(5, 10)))
    assert "No failover was seen" in verdict.details["untested"]


@pytest.mark.parametrize("kind", ["kill", "partition"])
@pytest.mark.parametrize(("lost", "has_data"), [("n11", True), ("n21", False)])
def test_a_fault_in_a_datacenter_without_data_tests_no_failover(kind, lost, has_data):
    datacenters = {"dc1": ("n11", "n12", "n13"), "dc2": ("n21", "n22", "n23")}
    nodes, empty = (*datacenters["dc1"], *datacenters["dc2"]), frozenset(datacenters["dc2"])
    history = build_history(lose(kind, lost, 5, 25, nodes), hosts=nodes)
    promise, options = AvailabilityPromise(("minority",), 4), Options(nodes, 3, datacenters=2)
    assert ("tested" in PromisedService(promise, options, 20, empty).check(history).details) == has_data
    faults = FaultEffectiveness(nodes=nodes, datacenters=datacenters, without_data=empty).check(history)
    assert ("A failover in dc2" in faults.details.get("untested", "")) != has_data


@pytest.mark.parametrize(
    ("steps", "why"),
    [
        ([*lose("kill", "n1", 2, 16), *lose("pause", "n2", 2.1, 16.1)], "another fault overlapped it"),
        (lose("kill", "n1", 2, 4), "the fault ended before"),
    ],
)
def test_an_untested_promise_names_the_cause(steps, why):
    verdict = check(build_history(sorted(steps, key=lambda step: step[0]), down(2, 17)))
    assert why in verdict.details["untested"][0]


@pytest.mark.parametrize(("away", "valid"), [("cache", "unknown"), ("db", "valid")])
def test_connections_beside_a_load_do_not_keep_the_promise(away, valid):
    probes = build_history(lose("kill", away, 5, 25), hosts=["api"], functions=["probe"])
    history = History(replace(op, key="connection") if op.f == "probe" else op for op in probes.ops)
    assert check(history, ("cache",), SHOP).valid == valid


def test_a_pass_says_which_bound_was_met_and_where_it_comes_from():
    verdict = check(build_history(KILL, down(5, 6)), source="from `timeout`")
    assert verdict.summary == (
        "During 1 fault, the unharmed nodes served within 4 s, "
        "the bound for service during a fault (from `timeout`)."
    )
