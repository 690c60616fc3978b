"""Small runs whose outcomes follow from the laws, and mutations of the judge that they catch.

The mutation of the fourth law is beside its cases, in tests/checkers/test_serves_as_before.py.
"""

import math

import pytest
from msgspec.structs import replace

from splitbrain import Evidence, Exemption, History, Op, Verdict
from splitbrain.checkers.counter import StaleCounter
from splitbrain.checkers.invariant import FinalChecks
from splitbrain.checkers.linearizability.linearizable import Linearizable
from splitbrain.checkers.set_full import SetFull
from splitbrain.checkers.streams import StreamContentsChecker
from splitbrain.harness.reading.judge import doubts, exemptions, refusals, windows
from splitbrain.harness.reading.judge.exemptions import SurvivedFaults, apply_terms
from splitbrain.harness.reading.judge.judgement import amend_results, decide
from splitbrain.harness.reading.judge.weakening import Loss
from splitbrain.harness.reading.judge.windows import Terms
from splitbrain.harness.records.options import Roles
from splitbrain.harness.run.checking import check_history_and_decide_outcome
from splitbrain.harness.run.problems import Problem
from splitbrain.harness.store import ProblemRecord
from splitbrain.harness.verdict import Excuse

NODES = ("api", "db")
SERVICES = {node: (node,) for node in NODES}


def unless(after="crash", loses=None, **roles):
    exemption = Exemption(after, window_seconds=loses, only_loses_writes=True)
    return Terms(NODES, Roles(**roles), unless=[exemption], failover_seconds=0.5)


def unsurvived(**roles):
    return Terms(NODES, Roles(**{"services": SERVICES, **roles}, requests_to=("api",), survives={"db": ()}))


def fault(kind, *during, **stop):
    return [(f"start-{kind}", {"nodes": ["db"]}), *during, (f"stop-{kind}", {"nodes": ["db"], **stop})]


def adds(*elements):
    return [("add", one) for one in elements]


def read(*elements):
    return "read", [*elements]


def orders(listed, within=2):
    """Return twelve orders, a kill of the database with one more, and checks that show these."""
    query = {"expect": "exactly once", "operations": ["order"], "within": within, "checks": ["listed"]}
    check = "check", {"ids": [[one] for one in listed]}, "listed", query
    *before, during = [("submit", one, "order") for one in range(13)]
    return [*before, *fault("kill", during), *[check] * (within + 2)]


def stream(*messages):
    """Return three publishes around a kill, of which the second acknowledges the first, and a scan."""
    receipts = {"a": "", "b": "ab", "c": "c"}
    first, *later = [
        ("publish", {"acknowledged": [[None, one] for one in known]}, None, [sent])
        for sent, known in receipts.items()
    ]
    scan = {"first": True, "last": True, "records": [[None, one] for one in messages]}
    return [("exists", True), first, *fault("kill"), *later, ("read", scan)]


def judge(terms, steps, problems=(), checker=None):
    """A step begins each second. It is a function, its result, and perhaps its key and its argument."""
    ops = []
    for second, (f, result, *rest) in enumerate(steps):
        is_fault, key = f.startswith(("start-", "stop-")), next(iter(rest), None)
        argument = rest[1] if rest[1:] else None if f == "read" else result
        for late, (kind, value) in enumerate([("invoke", argument), ("ok", result)]):
            kind, process = ("info", "nemesis") if is_fault else (kind, 0)
            ops.append(Op(len(ops), second * 10**9 + late * 10**6, kind, process, f, key, value))
    checker = checker or (FinalChecks() if steps[-1][0] == "check" else SetFull(linearizable=True))
    checkers = [apply_terms(checker, terms), SurvivedFaults(terms)]
    return check_history_and_decide_outcome(History(ops), checkers, problems)


def refused(at, node="db"):
    return Problem("untested", "a note", at, "refused-call", node, detail="ioctl(FS_IOC_FIEMAP)")


def ended(at):
    return Problem("crash", "db ended", at, "exited", "db")


SERVED = [*adds(1, 2, 3), read(1, 2, 3)]
OUTAGE = Problem("recovery", "db did not serve")


class Finds:
    """A checker that finds a violation in any history that has a stop."""

    name = "own"

    def __init__(self, kind):
        self.evidence = [Evidence(kind=kind, summary="Wrong.")]

    def check(self, history):
        valid = "invalid" if "stop-kill" in history.fs else "valid"
        return Verdict(checker=self.name, valid=valid, summary="Wrong.", evidence=self.evidence)


KILL, CROWDED = fault("kill"), [Problem("crowded", "Saturated.", code="saturated")]
STALE = [*adds(1, 2), read(1), read(1, 2)]
OFFSETS = [("commit", 1), *KILL, ("commit", 2)]
BROAD = Terms(NODES, unless=[Exemption("crash", only_loses_writes=False, covers_clean_stops=True)])
BOTH = unless(loses=1, survives={"db": ("kill",)})
TWO_FAULTS = [*adds(*range(4)), *KILL, *adds(*range(4, 12)), *fault("pause")]
APART = {"unconnected": ("db",)}


def lose_in(*steps):
    return [*adds(1), *steps, *adds(2), read(2)]


CASES = {
    "a loss in a crash": ("allowed", unless(), lose_in(*KILL)),
    "a loss in a pause": ("invalid", unless(), lose_in(*fault("pause"))),
    "a loss in a pause that may be a failover": ("allowed", unless("failover"), lose_in(*fault("pause"))),
    "a loss in a kill, which is no power cut": ("invalid", unless("power cut"), lose_in(*KILL)),
    "a loss after the crash": ("invalid", unless(), [*adds(1), *KILL, *adds(2, 3), read(1, 3)]),
    "a loss of what had survived": ("invalid", unless(), [*adds(1), *KILL, read(1), *adds(2), read(2)]),
    "a stale read before a loss": ("invalid", unless(), [*STALE, *KILL, read()]),
    "a stale read before the promise ends": ("invalid", BROAD, [*STALE, *KILL, read()]),
    "a stale read after a loss": ("invalid", unless(), [*adds(0), *KILL, *STALE]),
    "a stale read after the promise ends": ("allowed", BROAD, [*adds(0), *KILL, *STALE]),
    "a stale read while a node is down": (
        "invalid",
        unless(),
        [*adds(0), *fault("kill", *STALE), read(1, 2)],
    ),
    "a lost write is read while a node is down": ("allowed", unless(), lose_in(*fault("kill", read(1)))),
    "an old loss in a crash without an end": ("invalid", unless(loses=1), [*adds(1, 2), KILL[0], read()]),
    "a register loses a write while a node is down": (
        *("invalid", unless(), [("write", 1), *fault("kill", ("write", 2), ("read", None)), ("read", 2)]),
        *((), Linearizable()),
    ),
    "a register shows a lost write while a node is down": (
        *("allowed", unless(), [("write", 1), *fault("kill", ("read", 1)), ("read", None)]),
        *((), Linearizable()),
    ),
    "a counter that may lag has lost what it may": (
        *("allowed", unless(), [*adds(1, 1), *KILL, *adds(1, 1), ("read", 2)]),
        *((), StaleCounter()),
    ),
    "a stream reports a lost message late": (
        "allowed",
        unless(),
        stream("b", "c"),
        (),
        StreamContentsChecker(),
    ),
    "a stream repeats a later message": (
        "invalid",
        unless(),
        stream("b", "c", "c"),
        (),
        StreamContentsChecker(),
    ),
    "operations of other shapes": (
        *("allowed", unless(), [("publish", 1), ("txn", [{"put": 1}]), *KILL, ("read", {1: 5})]),
        *((), Finds("lost-order")),
    ),
    "a recent loss": ("allowed", unless(loses=2), [*adds(1, 2, 3), *KILL, read(1)]),
    "an old loss": ("invalid", unless(loses=2), [*adds(1, 2, 3), *KILL, read()]),
    "an old loss on a slow machine": ("unknown", unless(loses=2), [*adds(1, 2, 3), *KILL, read()], CROWDED),
    "a new loss on a slow machine": ("invalid", unless(loses=2), [*KILL, *adds(1, 2), read(2)], CROWDED),
    "a loss that a pause made old": ("allowed", unless(loses=2.5), lose_in(*fault("pause"), *KILL)),
    "a loss without a later read": ("unknown", unless(), [*lose_in(*KILL), *adds(3)]),
    "an own fault that does nothing": ("invalid", unless(), lose_in(*fault("own", ended_nodes=[]))),
    "an own fault that kills": ("allowed", unless(), lose_in(*fault("own", ended_nodes=["db"]))),
    "a declared kill": ("allowed", unless(), lose_in(*fault("own", ended_nodes=[], acts_like=["kill"]))),
    "a declared pause": ("invalid", unless(), lose_in(*fault("own", ended_nodes=[], acts_like=["pause"]))),
    "a declared, unsurvived fault": ("allowed", unsurvived(), lose_in(*fault("own", acts_like=["pause"]))),
    "a crash of an unused service": ("invalid", unless(**APART), lose_in(*fault("kill", read(1)))),
    "a crash that stopped the clients": ("allowed", unless(**APART), lose_in(*KILL)),
    "an offset after a loss": ("allowed", unless(), OFFSETS, (), Finds("overlap")),
    "an offset after a bounded loss": ("unknown", unless(loses=2), OFFSETS, (), Finds("overlap")),
    "an assertion without a time": ("unknown", unsurvived(), KILL, (), Finds("failed-assertion")),
    "an old loss, and then an unsurvived pause": (
        "unknown",
        BOTH,
        [*TWO_FAULTS, read(*range(4, 12))],
        (),
        SetFull(),
    ),
    "a recent loss, and then an unsurvived pause": (
        "allowed",
        BOTH,
        [*TWO_FAULTS, read(0, 1, 2, *range(4, 12))],
        (),
        SetFull(),
    ),
    "a database that lost all": ("allowed", unsurvived(), orders([12])),
    "a database that lost the newest": ("allowed", unsurvived(), orders(range(5))),
    "every other order is missing": ("invalid", unsurvived(), orders(range(1, 13, 2))),
    "every other order may have been under way": ("unknown", unsurvived(), orders(range(1, 13, 2), 20)),
    "a lost shard": ("allowed", unsurvived(services={"db": ("db", "db2")}), orders(range(1, 13, 2))),
    "a service that may be a worker": ("unknown", unsurvived(**APART), orders(range(5))),
    "an exit of an unused service": (
        *("allowed", unsurvived(**APART), orders(range(13))),
        [Problem("crash", "db ended", 15, "exited", "db")],
    ),
    "an exit beside an unused service": (
        *("crashed", unsurvived(**APART), orders(range(13))),
        [Problem("crash", "api ended", 15, "exited", "api")],
    ),
    "a refused probe": ("valid", unless(), SERVED, [refused(-1)]),
    "an exit at a refused call": ("unknown", unless(), SERVED, [refused(2.5), ended(2.6), OUTAGE]),
    "an exit long after a refused probe": ("crashed", unless(), SERVED, [refused(0.5), ended(2.6)]),
    "an early exit after the set-up's probe": ("crashed", unless(), SERVED, [refused(-0.1), ended(0.2)]),
    "an exit before a refused call": ("crashed", unless(), SERVED, [refused(2.7), ended(2.6)]),
    "an exit beside another node's call": ("crashed", unless(), SERVED, [refused(2.5, "api"), ended(2.6)]),
    "an outage from a refused call on": ("unknown", unless(), SERVED, [refused(3.5), OUTAGE]),
    "an outage long after a refused probe": ("no liveness", unless(), SERVED, [refused(0.5), OUTAGE]),
    "a loss beside a refused call": ("invalid", unless(), [*adds(1, 2), read(2)], [refused(1.5), ended(1.6)]),
    "a doubt beside an exempt outage": (
        *("unknown", unsurvived(), orders(range(1, 13, 2), 20)),
        [Problem("recovery", "api did not serve")],
    ),
}


@pytest.mark.parametrize("name", CASES)
def test_outcome(name):
    outcome, *run = CASES[name]
    results = judge(*run)
    assert results.outcome == outcome, results.summary
    if outcome == "allowed":
        assert {one.excuse.kind for one in (*results.verdicts, *results.problems) if one.excuse} == {
            "exemption"
        }


def test_the_result_says_what_an_exemption_kept_from_being_judged():
    assert judge(*CASES["an offset after a loss"][1:]).untested == [
        "What follows the fault kill at 1.0 s was not judged by own."
    ]


def test_the_doubt_of_a_refused_call_has_its_name_and_is_repeated_from_the_stored_problems():
    results = judge(*CASES["an exit at a refused call"][1:])
    assert "refused ioctl(FS_IOC_FIEMAP) on db" in results.summary
    assert judge(unless(), SERVED, results.problems).problems == results.problems


def test_an_amendment_never_improves_an_outcome():
    late = [ProblemRecord(kind="harness", message="no report")]
    assert amend_results(judge(*CASES["an old loss"][1:]), problems=late).outcome == "invalid"
    assert amend_results(judge(*CASES["a recent loss"][1:]), problems=late).outcome == "unknown"


def pass_doubted_verdict(found, rule, reason):
    return replace(found, valid="allowed")


MUTATIONS = {
    "1: a window never ends": (windows, "Loss", lambda since, _, settled: Loss(since, math.inf, settled)),
    "1: the time before a fault is excused": (exemptions._Violation, "_check_prefixes", lambda _: None),
    "1: each fault is a power cut": (windows, "_list_effects", lambda _: [windows.POWER]),
    "2: a loss ends the check": (exemptions, "can_weaken", lambda _: False),
    "3: a doubt passes": (exemptions.causes, "doubt", pass_doubted_verdict),
    "3: a refused call explains any exit": (refusals._Aftermath, "explains_exit", lambda *_: True),
    "3: load excuses anything": (doubts, "_list_excusing_problem_kinds", lambda _: ["crowded"]),
}


@pytest.mark.parametrize("mutation", MUTATIONS)
def test_the_cases_catch_a_mutation(mutation, monkeypatch):
    monkeypatch.setattr(*MUTATIONS[mutation])
    assert any(judge(*run).outcome != outcome for outcome, *run in CASES.values())


def test_a_crash_in_doubt_is_no_pass_whichever_rule_doubts_it(monkeypatch):
    monkeypatch.setattr(refusals, "get_doubt", lambda problem: Excuse("doubt", "new-rule", "It is unsure."))
    passed = Verdict(checker="set", valid="valid", summary="Nothing was lost.")
    decision = decide([passed], [ProblemRecord(kind="crash", message="n1 exited")], False)
    assert (decision.outcome, decision.summary) == ("unknown", "n1 exited. It is unsure.")
