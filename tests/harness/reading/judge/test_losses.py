"""A permitted loss passes, and hides no other failure. How a store is built gives its outcome."""

import dataclasses
import math

import pytest
from msgspec.structs import replace

from splitbrain import Exemption, History, Op, Promise
from splitbrain.checkers.counter import Counter
from splitbrain.checkers.delivery import Delivery
from splitbrain.checkers.evidence.requirement import ObservedRun
from splitbrain.checkers.linearizability.linearizable import Linearizable
from splitbrain.checkers.set_full import SetFull
from splitbrain.checkers.transactions import InProcessTransactions
from splitbrain.checkers.unique_ids import UniqueIds
from splitbrain.checkers.versions.stale_reads import StaleReads
from splitbrain.harness.assembly import build_test
from splitbrain.harness.options import parse_options
from splitbrain.harness.options.resolve import build_test_record
from splitbrain.harness.reading.judge.exemptions import apply_terms
from splitbrain.harness.reading.judge.windows import Terms
from splitbrain.harness.systems.memory.adapter import Memory
from tests.harness.reading.judge.lossy_store import Store, record

CHECKERS = {
    "register": (Linearizable("cas-register"), "drops stale"),
    "register,lagging": (StaleReads(), "drops"),
    "set": (SetFull(linearizable=True), "drops stale repeats"),
    "set,lagging": (SetFull(), "drops repeats"),
    "counter": (Counter(), "drops stale repeats"),
    "counter,fresh": (Linearizable("counter"), "drops stale repeats"),
    "ids": (UniqueIds(increasing=True), "drops"),
    "queue": (Delivery("exactly-once", "total"), "drops"),
    "append": (InProcessTransactions("list-append", ("strict-serializable",)), "drops stale"),
}
FAULTS = {"kill": ("kill", False), "failover": ("partition", False), "hidden failover": ("partition", True)}
SEEDS = [range(1), pytest.param(range(1, 20), marks=pytest.mark.nightly)]


def judge(name, fault, bound, **behaviour):
    workload, _, reads = name.partition(",")
    store = Store(workload, FAULTS[fault][0], forwards=FAULTS[fault][1], **behaviour)
    exemption = Exemption(
        "crash" if fault == "kill" else "failover", window_seconds=bound, only_loses_writes=True
    )
    terms = Terms(store.nodes, unless=[exemption], reads=reads or "fresh", failover_seconds=1)
    return apply_terms(CHECKERS[name][0], terms).check(record(store))


@pytest.mark.parametrize("seeds", SEEDS)
@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize("name", CHECKERS)
def test_a_store_that_loses_only_what_it_may_passes(name, fault, seeds):
    for seed in seeds:
        for bound, loses in (2, 0), (2, 1.99), (None, 3), (None, math.inf):
            verdict = judge(name, fault, bound, loses=loses, seed=seed)
            assert verdict.valid in ("valid", "allowed"), (seed, bound, loses, verdict.summary)
            notes = verdict.details.get("untested", [])
            assert all(note.startswith("Reads during") and "set" not in name for note in notes)


@pytest.mark.parametrize(("second", "valid"), [(7.6, "allowed"), (25, "invalid")])
def test_a_mismatch_may_have_seen_a_write_only_until_its_permitted_loss(second, valid):
    calls = [(1, "write", 1), (7.3, "write", 2), (second, "cas", [1, 3]), (20, "read", 1), (28, "read", 1)]
    store = Store("register", "kill")
    ops = [op for op in record(store).ops if op.process == "nemesis"][:4]
    for at, f, value in calls:
        begun = Op(0, round(at * 1e9), "invoke", 0, f, "x", None if f == "read" else value, node="n1")
        done = replace(begun, time=begun.time + 1, type="ok", value=value)
        ops += [begun, replace(done, type="fail", code="mismatch") if f == "cas" else done]
    ops.sort(key=lambda op: op.time)
    terms = Terms(store.nodes, unless=[Exemption("crash", window_seconds=2, only_loses_writes=True)])
    history = History(replace(op, index=index) for index, op in enumerate(ops))
    assert apply_terms(Linearizable(), terms).check(history).valid == valid


@pytest.mark.parametrize("seeds", SEEDS)
@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize("name", CHECKERS)
def test_a_bug_before_between_or_after_the_losses_is_found(name, fault, seeds):
    # Only the final reads show that these have dropped a write, and without a bound each fault may take it.
    is_seen_late = name in ("queue", "set,lagging")
    for seed in seeds:
        for bug in CHECKERS[name][1].split():
            for during in (2, 6), (12, 16), (24, 29):
                for bound in (2,) if is_seen_late and during[0] < 18 else (2, None):
                    verdict = judge(name, fault, bound, bug=bug, during=during, seed=seed)
                    assert verdict.valid == "invalid", (seed, bug, during, bound, verdict.summary)


@pytest.mark.parametrize("seeds", SEEDS)
@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize("name", CHECKERS)
def test_a_write_that_timed_out_may_survive_one_fault_and_be_read_in_the_next(name, fault, seeds):
    for seed in seeds:
        verdict = judge(name, fault, 2, loses=1, timeouts=0.3, seed=seed)
        assert verdict.valid in ("valid", "allowed"), (seed, verdict.summary)


@pytest.mark.parametrize("fault", FAULTS)
def test_a_write_that_timed_out_and_has_survived_must_last(fault):
    store = Store("set", FAULTS[fault][0], forwards=FAULTS[fault][1], timeouts=0.3)
    ops = record(store).ops
    survivor = next(op.value for op in ops if (op.f, op.type) == ("add", "info") and 6.1e9 < op.time < 6.9e9)

    def lose(op):
        is_late = (op.f, op.type) == ("read", "ok") and op.time > 20e9
        return replace(op, value=[one for one in op.value if one != survivor]) if is_late else op

    exemption = Exemption(
        "crash" if fault == "kill" else "failover", window_seconds=2, only_loses_writes=True
    )
    checker = apply_terms(CHECKERS["set"][0], Terms(store.nodes, unless=[exemption], failover_seconds=1))
    verdict = checker.check(History(map(lose, ops)))
    assert verdict.valid == "invalid"
    assert [(one.kind, one.details["elements"]) for one in verdict.evidence] == [("lost", [survivor])]


def test_the_loss_of_a_write_that_timed_out_shows_without_reads_after_the_last_fault():
    store = Store("set", timeouts=0.3)
    ops = [op for op in record(store).ops if op.time < 19.5e9]
    survivor = next(op.value for op in ops if (op.f, op.type) == ("add", "info") and 6.1e9 < op.time < 6.9e9)

    def lose(op):
        is_late = (op.f, op.type) == ("read", "ok") and op.time > 14e9
        return replace(op, value=[one for one in op.value if one != survivor]) if is_late else op

    terms = Terms(store.nodes, unless=[Exemption("crash", window_seconds=2, only_loses_writes=True)])
    assert apply_terms(SetFull(), terms).check(History(ops)).valid == "allowed"
    assert apply_terms(SetFull(), terms).check(History(map(lose, ops))).valid == "invalid"


@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize("name", ["set", "set,lagging", "counter", "append"])
def test_a_loss_beyond_the_bound_breaks_the_promise(name, fault):
    verdict = judge(name, fault, 2, loses=7)
    assert verdict.valid == "invalid"
    assert "permits only the loss of writes from 6.0 s" in verdict.summary


def test_the_window_of_a_failover_ends_when_the_old_primary_steps_down():
    """It does so at 20.5 s, and the time for a failover after the heal ends at 21 s."""
    bug = {"bug": "drops", "during": (20.65, 20.95), "seed": 1}
    assert judge("set", "failover", 2, **bug).valid == "invalid"
    assert judge("set", "hidden failover", 2, **bug).valid == "allowed"


@pytest.mark.parametrize(("bug", "valid"), [("", "allowed"), ("drops", "invalid")])
def test_redirects_show_when_the_old_primary_steps_down(bug, valid):
    def redirect(op):
        primary = "n2" if 9 <= op.time / 1e9 < 19 else "n1"
        is_split = any(at <= op.time / 1e9 < at + 2.6 for at in (8, 18))
        is_own = op.type != "ok" or op.node == primary or is_split
        return op if is_own else replace(op, answerer=primary)

    store = Store("set", "partition", forwards=True, bug=bug, during=(21, 23))
    terms = Terms(store.nodes, unless=[Exemption("failover", window_seconds=2, only_loses_writes=True)])
    history = History(map(redirect, record(store).ops))
    assert apply_terms(SetFull(), terms).check(history).valid == valid


@pytest.mark.parametrize(("bound", "is_missing"), [(2, True), (None, False)])
def test_a_register_that_may_lag_must_show_its_first_write_unless_that_may_be_lost(bound, is_missing):
    exemption = Exemption("crash", window_seconds=bound, only_loses_writes=True)

    class Lossy(Memory):
        def promises(self, options):
            return {"register": Promise("", model="consistent-prefix", unless=(exemption,))}

    test = build_test(
        build_test_record(parse_options(["--world=memory", "--system=memory"]), "register", "none")
    )
    *_, requirement = test.workload.list_requirements(dataclasses.replace(test, system=Lossy()))
    events = [(0, kind, 0, "write", "kept", 1) for kind in ("invoke", "ok")]
    events += [(9, "info", "nemesis", "start-kill", None, {"nodes": ["n1"]})] * 2
    events += [(10, kind, 0, "read", "kept") for kind in ("invoke", "ok")]
    history = History(Op(index, at * 10**9, *rest) for index, (at, *rest) in enumerate(events))
    (finding,) = requirement.check(ObservedRun(history, 1))
    assert (finding.status == "missing") == is_missing
