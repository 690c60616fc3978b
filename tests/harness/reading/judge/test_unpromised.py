"""A violation is `invalid` only where the promise covers it."""

from __future__ import annotations

from functools import partial
from typing import Any

import pytest

from splitbrain.checkers.counter import Counter
from splitbrain.checkers.set_full import SetFull
from splitbrain.checkers.versions.stale_reads import StaleReads
from splitbrain.harness.history import History, Op
from splitbrain.harness.reading.judge.exemptions import apply_terms
from splitbrain.harness.reading.judge.windows import Terms, get_required_reads
from splitbrain.harness.reading.report.formatting import build_headline
from splitbrain.harness.run.checking import check_history_and_decide_outcome
from splitbrain.harness.run.problems import Problem
from splitbrain.harness.systems import Exemption, Promise

NODES = ("n1", "n2", "n3")
broad = partial(Exemption, only_loses_writes=False, covers_clean_stops=True)
CRASH, POWER_CUT = broad("crash"), broad("power cut")
TWO_CRASHES, PRIMARY = broad("crash", count=2), broad("crash", nodes=("n1",))


def restrict_checker_to_promise(checker, promise, nodes):
    terms = Terms(
        nodes,
        given=promise.given,
        unless=promise.unless,
        durable_reads=promise.durable_reads,
        reads=get_required_reads(promise),
    )
    return apply_terms(checker, terms)


def counter(shown: int) -> History:
    """One is added, and then so much is read."""
    ops: list[Op] = []
    for f, asked, answered in (("add", 1, 1), ("read", None, shown)):
        ops.append(Op(len(ops), len(ops), "invoke", 0, f, None, asked))
        ops.append(Op(len(ops), len(ops), "ok", 0, f, None, answered))
    return History(ops)


def test_a_hope_that_is_broken_is_allowed_to_be() -> None:
    results = check_history_and_decide_outcome(counter(0), [apply_terms(Counter(), Terms(given=False))], [])
    assert results.outcome == "allowed"
    assert results.verdicts[0].evidence == Counter().check(counter(0)).evidence != []
    assert build_headline(results)[:2] == (
        "The counter is wrong: the system does not promise otherwise",
        "kept",
    )


def test_a_hope_that_is_kept_is_valid() -> None:
    assert (
        check_history_and_decide_outcome(counter(1), [apply_terms(Counter(), Terms(given=False))], []).outcome
        == "valid"
    )


def history(*steps: tuple[Any, ...]) -> History:
    """One operation after the other. A step is (f, value), with the outcome if that is not `ok`."""
    ops: list[Op] = []
    for process, (f, value, *outcome) in enumerate(steps):
        if f.startswith(("start-", "stop-")):
            events = [("info", "nemesis", None), ("info", "nemesis", value)]
        else:
            events = [
                ("invoke", process, None if f == "read" else value),
                ((*outcome, "ok")[0], process, value),
            ]
        for type_, who, carried in events:
            ops.append(Op(len(ops), len(ops) * 10**9, type_, who, f, None, carried))
    return History(ops)


def fault(kind: str, *nodes: str, **told: Any) -> list[tuple[str, Any]]:
    value = {"cut": [["n1", "n2"]]} if kind == "partition" else {"nodes": list(nodes), **told}
    return [(f"start-{kind}", value), (f"stop-{kind}", {"cut": []} if kind == "partition" else value)]


def check(exemption: Exemption, *steps: tuple[Any, ...], linearizable: bool = True) -> Any:
    promise = Promise("No write is lost", unless=(exemption,))
    return restrict_checker_to_promise(SetFull(linearizable), promise, NODES).check(history(*steps))


@pytest.mark.parametrize(
    ("exemption", "faults", "valid"),
    [
        (CRASH, [], "invalid"),
        (CRASH, fault("partition"), "invalid"),
        (CRASH, fault("pause", "n1"), "invalid"),
        (CRASH, fault("kill"), "invalid"),  # it missed
        (CRASH, fault("memory", "n1", lacked=[]), "invalid"),
        (CRASH, fault("memory", "n1", lacked=["n1"]), "allowed"),
        (CRASH, fault("kill", "n2"), "allowed"),
        (CRASH, fault("power", "n2"), "allowed"),
        (CRASH, fault("upgrade", "n2"), "allowed"),
        (POWER_CUT, fault("kill", *NODES), "invalid"),
        (POWER_CUT, fault("disk", "n1", condition="slow"), "invalid"),
        (POWER_CUT, fault("power", "n2"), "allowed"),
        (POWER_CUT, fault("a-users-own"), "allowed"),
        (PRIMARY, fault("kill", "n2", "n3"), "invalid"),
        (PRIMARY, fault("kill", "n1"), "allowed"),
        (TWO_CRASHES, fault("kill", "n1") + fault("kill", "n2"), "invalid"),
        (TWO_CRASHES, fault("upgrade", *NODES), "invalid"),  # one node at a time
        (TWO_CRASHES, fault("kill", *NODES), "allowed"),
        (TWO_CRASHES, fault("power", *NODES), "allowed"),
        (TWO_CRASHES, [fault("kill", "n1")[0], *fault("power", "n2")], "allowed"),
    ],
)
def test_a_loss_is_allowed_only_after_an_exempting_fault(
    exemption: Exemption, faults: Any, valid: str
) -> None:
    verdict = check(exemption, ("add", 1), *faults, ("read", []))
    assert (verdict.valid, verdict.evidence[0].details["kind"]) == (valid, "lost")
    assert ("The promise does not cover" in verdict.summary) == (valid == "allowed")


def test_a_fault_does_not_excuse_an_earlier_violation() -> None:
    steps = [("add", 1), ("read", []), ("read", [1]), *fault("kill", "n1"), ("read", [1])]
    assert check(CRASH, *steps).valid == "invalid"


def test_a_lagging_read_before_the_fault_is_no_earlier_violation() -> None:
    steps = [("add", 1), ("read", []), *fault("kill", "n1"), ("read", [])]
    assert check(CRASH, *steps, linearizable=False).valid == "allowed"


def test_a_fault_does_not_excuse_a_value_that_no_client_wrote() -> None:
    verdict = check(CRASH, ("add", 1), *fault("kill", "n1"), ("read", [7]))
    assert (verdict.valid, verdict.evidence[0].kind) == ("invalid", "unexpected")


@pytest.mark.parametrize(("outcome", "valid"), [("info", "allowed"), ("ok", "invalid")])
def test_without_durable_reads_only_an_unacknowledged_write_may_vanish(outcome: str, valid: str) -> None:
    promise = Promise("No acknowledged write is lost", durable_reads=False)
    elements = history(("add", 1), ("add", 2, outcome), ("read", [1, 2]), ("read", [1]))
    register = history(("write", 1), ("write", 2, outcome), ("read", 2), ("cas", [1, 3]))
    for checker, recorded in ((SetFull(), elements), (StaleReads(), register)):
        assert checker.check(recorded).valid == "invalid"
        assert restrict_checker_to_promise(checker, promise, NODES).check(recorded).valid == valid


@pytest.mark.parametrize(
    ("recovers", "kind", "outcome"),
    [(False, "power", "allowed"), (False, "kill", "no liveness"), (True, "power", "no liveness")],
)
def test_an_outage_counts_unless_the_fault_ends_the_promise_to_recover(
    recovers: bool, kind: str, outcome: str
) -> None:
    promise = Promise("No write is lost", unless=(Exemption("power cut", recovers=recovers),))
    recorded = history(("add", 1), *fault(kind, "n1"), ("read", [1]))
    outage = Problem("recovery", "no operation succeeded on n1")
    assert (
        check_history_and_decide_outcome(
            recorded, [restrict_checker_to_promise(SetFull(), promise, NODES)], [outage]
        ).outcome
        == outcome
    )


@pytest.mark.parametrize(("restarted", "valid"), [(["n1"], "allowed"), ([], "invalid")])
def test_a_leader_that_was_killed_to_cause_an_election_has_crashed(restarted, valid):
    deposed = {"leader": "n1", "heir": None, "after": 0}
    cut = {"cut": [["n1", "n2"]], "moment": "election", "deposed": deposed, "restarted": restarted}
    steps = ("add", 1), ("start-partition", cut), ("stop-partition", {"cut": []}), ("read", [])
    assert check(CRASH, *steps).valid == valid


def test_a_crash_does_not_excuse_a_register_value_that_no_client_wrote():
    invented = history(("write", 1), *fault("kill", "n1"), ("read", 777))
    verdict = restrict_checker_to_promise(StaleReads(), Promise("x", unless=(CRASH,)), NODES).check(invented)
    assert verdict.valid == "invalid" and "777" in verdict.summary


def test_an_unacknowledged_write_does_not_excuse_a_read_before_it_began():
    early = history(("add", 1), ("read", [1, 2]), ("add", 2, "info"), ("read", [1, 2]))
    assert (
        restrict_checker_to_promise(SetFull(), Promise("x", durable_reads=False), NODES).check(early).valid
        == "invalid"
    )


@pytest.mark.parametrize(("at", "outcome"), [(0.0, "crashed"), (1000.0, "allowed")])
def test_a_fault_that_ends_the_promise_of_recovery_excuses_only_later_crashes(at, outcome):
    checker = restrict_checker_to_promise(
        SetFull(), Promise("x", unless=(Exemption("power cut", recovers=False),)), NODES
    )
    run = history(("add", 1), *fault("power", "n1"), ("read", [1]))
    assert (
        check_history_and_decide_outcome(
            run, [checker], [Problem("crash", "n3 ended on its own", at, node="n3")]
        ).outcome
        == outcome
    )


@pytest.mark.parametrize(
    ("between", "left", "expected"),
    [([], [1], "allowed"), ([], [2], "invalid"), (fault("pause", "n1"), [2], "allowed")],
)
def test_a_window_excuses_only_the_writes_that_had_no_time_to_sync(between, left, expected) -> None:
    steps = ("add", 1), *between, ("add", 2), *fault("kill", "n1"), ("read", left)
    assert check(broad("crash", window_seconds=2), *steps).valid == expected


def test_a_window_does_not_bound_the_loss_from_a_damaged_disk():
    steps = ("add", 1), ("add", 2), *fault("disk", "n1"), *fault("kill", "n1"), ("read", [2])
    assert check(broad("crash", window_seconds=2), *steps).valid == "allowed"
