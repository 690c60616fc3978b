"""Leases: each anomaly has a history that shows it, and what a store may do raises no alarm."""

import pytest

from splitbrain.checkers.catalogue import build_checker_by_name
from splitbrain.checkers.leases import Leases
from splitbrain.harness.history import History, Op


def grant(outcome="ok"):
    return 0.0, 0.1, "grant", {"ttl": 2, "keys": ["a", "b"]}, outcome, {"ttl": 2}


def renew(at, takes=0.01, outcome="ok"):
    return at, takes, "renew", None, outcome, None


def revoke(at, outcome="ok"):
    return at, 0.01, "revoke", None, outcome, None


def read(at, keys, takes=0.01):
    return at, takes, "read", None, "ok", list(keys)


def clock_fault(at):
    return at, 0.01, "start-clock", None, "info", {"clocks": {"n1": 5.0}}


def check(operations, grace=10):
    events = []
    for process, (at, takes, f, argument, outcome, result) in enumerate(operations):
        key = None if f == "read" or f.startswith("start-") else 0
        who, begin = ("nemesis", "info") if f.startswith("start-") else (process, "invoke")
        events += [(at, begin, who, f, key, argument), (at + takes, outcome, who, f, key, result)]
    events.sort(key=lambda event: event[0])
    ops = [Op(index, int(at * 1e9), *rest) for index, (at, *rest) in enumerate(events)]
    return Leases(grace).check(History(ops))


ALIVE = [grant(), read(0.2, "ab"), renew(1.5), renew(3)]


@pytest.mark.parametrize(
    ("kind", "operations"),
    [
        ("early-expiry", [grant(), read(0.5, "")]),
        ("early-expiry", [*ALIVE, read(3.5, "")]),
        ("early-expiry", [*ALIVE, read(2.5, "")]),
        ("early-expiry", [*ALIVE, revoke(3.1, "fail"), read(3.5, ""), revoke(3.6)]),
        ("key-outlives-its-lease", [*ALIVE, revoke(3.1), read(3.2, "ab")]),
        ("resurrected-key", [*ALIVE, read(6, ""), read(7, "ab")]),
        ("partial-expiry", [*ALIVE, read(6, "b")]),
        ("overdue-expiry", [*ALIVE, read(16, "ab")]),
        ("overdue-expiry", [grant("info"), read(13, "a")]),
    ],
)
def test_an_anomaly_is_found_and_named(kind, operations):
    verdict = check(operations)
    assert (verdict.valid, [one.kind for one in verdict.evidence]) == ("invalid", [kind])
    assert verdict.outcome == ("liveness" if kind == "overdue-expiry" else "safety")


@pytest.mark.parametrize(
    "operations",
    [
        [*ALIVE, read(0.05, "a"), read(0.01, "")],
        [*ALIVE, read(4.1, "")],
        [*ALIVE, read(3.5, "", takes=1)],
        [*ALIVE, revoke(3.1, "info"), read(3.2, "ab"), read(3.3, "")],
        [*ALIVE, renew(4.5, takes=1), renew(5.6), read(5.7, "")],
        [*ALIVE, renew(4, outcome="info"), read(4.2, "")],
        [*ALIVE, renew(6, outcome="info"), read(16, "ab")],
        [*ALIVE, read(6, "", takes=1), read(6.5, "ab")],
    ],
)
def test_what_a_store_may_do_is_valid(operations):
    assert check(operations).valid == "valid"


def test_clock_faults_excuse_only_the_time_of_an_expiry():
    assert check([*ALIVE, clock_fault(1), read(3.5, "")]).valid == "allowed"
    assert check([*ALIVE, clock_fault(1), read(3.5, "a")]).valid == "invalid"


def test_a_clock_fault_does_not_excuse_an_earlier_expiry():
    assert check([*ALIVE, read(3.5, ""), clock_fault(4)]).valid == "invalid"


def test_a_lease_that_outlasts_the_history_does_not_pass_under_a_long_grace():
    assert check([*ALIVE, read(28, "ab")], grace=40).valid == "unknown"
    assert check([*ALIVE, read(28, "ab"), read(29, "")], grace=40).valid == "valid"


@pytest.mark.parametrize(
    ("operations", "reason"),
    [([grant()], "nothing to check"), ([renew(1)], "history:1: this renew cannot be checked")],
)
def test_a_history_that_proves_nothing_is_unknown(operations, reason):
    verdict = check(operations)
    assert verdict.valid == "unknown" and reason in verdict.summary


def test_the_catalogue_takes_the_grace():
    assert (build_checker_by_name("leases"), build_checker_by_name("leases:15")) == (Leases(), Leases(15))


@pytest.mark.parametrize(
    ("fault", "is_agents", "valid"),
    [
        *((fault, True, "invalid") for fault in ("partition", "kill", "pause", "power")),
        *((fault, True, "valid") for fault in ("terminate", "membership", "maintenance", "users-own")),
        ("terminate", False, "invalid"),
    ],
)
def test_only_a_fault_that_removes_nodes_may_end_the_lease_of_an_agent(fault, is_agents, valid):
    granted = 0.0, 0.1, "grant", {"ttl": 600, "keys": ["a"], "agent": is_agents}, "ok", {"ttl": 600}
    start = 1, 0.01, f"start-{fault}", None, "info", {"nodes": ["n1"]}
    assert check([granted, read(0.2, "a"), start, read(5, "")]).valid == valid
    assert check([granted, read(0.2, "a"), read(0.5, ""), start]).valid == "invalid"
