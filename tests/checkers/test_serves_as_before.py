"""Recovered means that it serves as before: broken systems, their nearest correct ones, and mutations."""

from functools import cache
from random import Random

import pytest

from splitbrain import ErrorCode, History, Op, OperationsRecover
from splitbrain.checkers._common import recovery
from splitbrain.checkers.convergence import Deadline, EventualRegister
from splitbrain.checkers.evidence.checker import EvidenceForPass
from splitbrain.checkers.evidence.old_data import OldDataIsServed
from splitbrain.checkers.evidence.requirement import ObservedRun, Progress
from splitbrain.checkers.invariant import EffectsAreSeen

FAULT, HEAL, BOUND, END = 10, 12, 8, 32
OUTCOMES = {
    "o": ("ok", None),
    "d": ("ok", None),  # an application's decline
    "x": ("info", ErrorCode.INDETERMINATE),
    "r": ("fail", ErrorCode.REFUSED),
    "m": ("fail", ErrorCode.MISMATCH),
    "c": ("fail", ErrorCode.CONFLICT),
    "?": ("info", ErrorCode.UNFAMILIAR_RESPONSE),
    "t": ("info", ErrorCode.TIMEOUT),
    "s": ("ok", None),  # an answer that needed a longer timeout
}
SECONDS = {"t": 0.02, "s": 0.03}
NEARLY_DEAD = "o" + "x" * 99


def send(pattern, begin, end, rate=10, **fields):
    """Return calls whose outcomes repeat the pattern."""
    return [
        (begin + (n + 0.1) / rate, pattern[n % len(pattern)], {"f": "write", "node": "n1"} | fields)
        for n in range(round((end - begin) * rate))
    ]


def change(before, after, **fields):
    return send(before, 0, FAULT, **fields) + send(after, HEAL, END, **fields)


def change_three_nodes(after):
    return [call for node in ("n1", "n2", "n3") for call in change("o", after, node=node)]


def build(calls, fault="pause"):
    steps = [(FAULT, f"start-{fault}"), (HEAL, f"stop-{fault}")] * 2 if fault else []
    events = [
        (at, {"type": "info", "process": "nemesis", "f": f, "value": {"nodes": ["n1"]}}) for at, f in steps
    ]
    for process, (at, letter, fields) in enumerate(calls):
        outcome, code = OUTCOMES[letter]
        call = {"type": "invoke", "process": process, "key": process, "value": process} | fields
        result = {"value": "declined"} if letter == "d" else {}
        end = at + SECONDS.get(letter, 0.001)
        events += [(at, call), (end, call | {"type": outcome, "code": code, "error": code} | result)]
    events.sort(key=lambda event: event[0])
    return History(Op(index, round(at * 1e9), **fields) for index, (at, fields) in enumerate(events))


CASES = {
    "healthy": ("valid", change("o", "o")),
    "fails 99 in 100": ("invalid", change("o", NEARLY_DEAD)),
    "fails 3 in 4": ("invalid", change("o", "oxxx")),
    "refuses 9 in 10": ("invalid", change("o", "o" + "r" * 9)),
    "fails 1 in 2": ("invalid", change("o", "ox")),
    "fails 1 in 3": ("invalid", change("o", "oox")),
    "fails 1 in 5": ("invalid", change("o", "oooox")),
    "always failed 1 in 5": ("valid", change("oooox", "oooox")),
    "fails 1 in 5 after few answers": ("unknown", send("o", 0, 0.9) + send("oooox", HEAL, END, rate=50)),
    "fails 1 in 25": ("valid", change("o", "o" * 24 + "x", rate=100)),
    "stalls twice": ("valid", change("o", "o" * 5 + "x" * 4 + "o" * 25 + "x" * 4 + "o" * 999, rate=2.5)),
    "always failed 3 in 4": ("valid", change("oxxx", "oxxx")),
    "always failed 99 in 100": ("invalid", change(NEARLY_DEAD, NEARLY_DEAD)),
    "always refused 99 in 100": ("valid", change("o" + "r" * 99, "o" + "r" * 99)),
    "breaks before the fault": ("invalid", change("o" * 30 + "x" * 70, "oxxxx")),
    "serves in bursts": ("invalid", change("o", "o" * 8 + "x" * 42)),
    "serves 25 requests": ("invalid", change("o", "o" * 25 + "x" * 999)),
    "stumbles again": ("valid", change("o", "o" * 25 + "x" * 50 + "o" * 999)),
    "warms up": ("valid", change("o", "oxxxxxxxxx" * 7 + "o" * 999)),
    "breaks near the end": ("unknown", change("o", "o" * 150 + "x" * 999)),
    "fails the last few": ("valid", change("o", "o" * 195 + "x" * 999)),
    "fails most of a few": ("unknown", change("o", "o" + "x" * 9, rate=0.5)),
    "has a tiny rate": ("valid", change("o", "xxooo", rate=0.3)),
    "loses most races": ("valid", change("o", "o" + "m" * 30)),
    "loses all races": ("unknown", change("o", "m")),
    "aborts most": ("valid", change("o", "o" + "c" * 30)),
    "rewords most": ("valid", change("o", "o???")),
    "declines since the fault": ("unknown", change("o" * 19 + "c", "c")),
    "sells one item out with the fault": ("valid", change("o", "c", key="item")),
    "sells out": ("valid", change("o" * 50 + "c" * 50, "c")),
    "one node fails most": ("invalid", change("o", "o") + change("o", NEARLY_DEAD, node="n2")),
    "needs a longer timeout": ("valid", change_three_nodes("t" * 20 + "s" + "t" * 178 + "s")),
    "needs a longer timeout, and then hangs": ("invalid", change_three_nodes("t" * 20 + "s" + "t" * 179)),
    "hangs between quick answers": ("invalid", change_three_nodes("t" * 20 + "o" + "t" * 178 + "o")),
    "hangs after each slow answer": ("invalid", change_three_nodes("st")),
    "hangs after a slow answer in 5": ("invalid", change_three_nodes("ooost")),
    "has a new primary": ("valid", change("o", "x") + change("x", "o", node="n2", rate=4)),
    "the new primary fails most": ("invalid", change("o", "x") + change("x", NEARLY_DEAD, node="n2")),
}


@cache
def build_case(name):
    return build(CASES[name][1] + change("o", "o", f="read", rate=1))


def judge(history, requirement=None, **options):
    return EvidenceForPass([requirement or OperationsRecover()], BOUND, **options).check(history).valid


@pytest.mark.parametrize("name", CASES)
def test_the_share_of_answers_is_compared(name):
    assert judge(build_case(name)) == CASES[name][0]


@pytest.mark.parametrize(
    ("attribute", "mutation", "caught_by"),
    [
        ("_bound_probability", lambda count, attempts, share: float(count > 0), "fails 99 in 100"),
        ("TOLERANCE", 0.5, "fails 1 in 5"),
        ("TOLERANCE", 0.01, "fails 1 in 25"),
        ("BASELINE_PROBABILITY_MAX", 1.0, "fails 1 in 5 after few answers"),
        ("SHARE_MIN", 0.0, "always failed 99 in 100"),
        ("PROBABILITY_MAX", 1.0, "fails most of a few"),
        ("estimate_share", lambda answered: 0.99, "always failed 3 in 4"),
        ("find_lasting_declines", lambda answers, changes_ns: None, "declines since the fault"),
    ],
)
def test_the_cases_catch_a_mutation_of_the_law(monkeypatch, attribute, mutation, caught_by):
    monkeypatch.setattr(recovery, attribute, mutation)
    assert judge(build_case(caught_by)) != CASES[caught_by][0]


def test_lasting_declines_are_counted_since_a_few_requests_may_succeed():
    answers = [(at * 10**9, at < 20 or at == 50) for at in range(80)]
    onset = recovery.find_lasting_declines(answers, [20 * 10**9])
    words = "declined 59 of 60 attempts at order since a fault at 20.0 s, against 0 of 20 before"
    assert recovery.describe_declines("order", answers, onset) == words


def test_a_system_may_break_without_a_fault():
    assert judge(build(change("o", "oxxxx"), fault=None)) == "invalid"


@pytest.mark.parametrize(("last", "expected"), [("o", "valid"), ("oxxxx", "invalid")])
def test_a_default_bound_leaves_time_until_the_longest_wait(last, expected):
    history = build(change("o", "oxxxx") + send(last, END, END + 2))
    assert judge(history, recovery_limit_seconds=END - HEAL) == expected


def test_probes_that_end_with_their_first_success_are_no_shortfall():
    calls = change("o", "x" * 199 + "o") + send("x" * 9 + "o", HEAL, HEAL + 1, node="n2")
    calls += send("o", 0, FAULT, node="n2")
    assert judge(build(calls), recovery_limit_seconds=90) == "valid"


@pytest.mark.parametrize("settings", [{"may_be_sold_out": True}, {"on_every_node": False}])
def test_a_refusal_without_a_code_is_an_answer_for_older_workloads_and_for_locks(settings):
    assert judge(build_case("refuses 9 in 10"), OperationsRecover(**settings)) == "valid"
    assert judge(build_case("fails 99 in 100"), OperationsRecover(**settings)) == "invalid"


@pytest.mark.parametrize("share", [0.15, 0.3, 0.6])
def test_chance_does_not_cost_a_steady_system_its_pass(share):
    for seed in range(20):
        before, after = (Random(2 * seed + n).choices("ox", [share, 1 - share], k=200) for n in range(2))
        assert judge(build(change(before, after))) == "valid", seed


def count_awaited(before, since_heal, then, required=("write",)):
    """Return how many operations the recovery waits for, or None if it waits until its time is up."""
    run = ObservedRun(build(change(before, since_heal + then * 200)), BOUND)
    healed = [op for _, op in run.iter_completed(run.heal_ns)]
    latest, rest = healed[: len(since_heal)], healed[len(since_heal) :]
    earliest = run.list_earliest()
    baseline = [op for op in earliest if op.type == "ok"]
    progress = Progress({"n1"}, {"write"}, baseline, earliest, latest, lambda: run)
    collector = OperationsRecover(required).create_collector(progress)
    for count, op in enumerate(rest, 1):
        collector.record(op)
        if collector.is_complete():
            return count
    return None


@pytest.mark.parametrize(
    ("since_heal", "then", "count"),
    [("ooo", "o", 1), ("", "o", 3), ("x" * 100, "o", 4), ("", NEARLY_DEAD, None), ("oxxx" * 9, "oxxx", None)],
)
def test_the_recovery_waits_only_while_answers_are_missing(since_heal, then, count):
    assert count_awaited("o", since_heal, then) == count


def test_the_recovery_waits_only_for_declines_that_began_with_a_fault():
    assert count_awaited("o", "", "c", required=()) is None
    assert count_awaited("o" * 50 + "c" * 50, "", "c", required=()) == 100


@pytest.mark.parametrize(
    ("after", "is_doubted"),
    [
        ("d", True),
        ("ooo" + "d" * 999, True),
        ("d" * 30 + "o", True),
        ("d" * 197 + "ooo", False),
        ("o" * 50 + "d" * 999, False),
        ("odd", False),
    ],
    ids=["all", "soon", "nearly all", "ends", "sells out later", "more often"],
)
def test_an_application_that_seldom_declined_before_the_fault(after, is_doubted):
    history = build(change("o" * 19 + "d", after, f="submit", key="order"))
    statuses = [one.status for one in EffectsAreSeen().check(ObservedRun(history, BOUND))]
    assert ("missing" in statuses) == is_doubted


def access(at, f, value, letter="o"):
    return at, letter, {"f": f, "key": "kept0", "value": value, "node": "n1"}


@pytest.mark.parametrize(
    ("seen", "update", "last", "fault", "expected"),
    [
        (1, "o", 2, "pause", "valid"),
        (1, "o", 1, "pause", "invalid"),
        (1, "o", 1, None, "invalid"),
        (1, "o", 1, "clock", "valid"),
        (1, "x", 1, "pause", "valid"),
        (None, "o", 1, "pause", "valid"),
    ],
)
def test_an_eventual_register_keeps_the_update_of_an_old_value(seen, update, last, fault, expected):
    calls = [access(0, "write", 1), access(20, "read", seen), access(21, "write", 2, update)]
    history = build([*calls, access(40, "read", last)], fault)
    assert EventualRegister(Deadline(BOUND)).check(history).valid == expected


@pytest.mark.parametrize(
    ("reads", "updates", "expected"),
    [("", "", "valid"), ("xo", "ro", "valid"), ("xx", "", "unknown"), ("o", "rr", "unknown")],
)
def test_old_data_must_be_served_if_the_run_asked_for_it(reads, updates, expected):
    calls = [access(20 + n, "read", 1, letter) for n, letter in enumerate(reads)]
    calls += [access(30 + n, "write", 2 + n, letter) for n, letter in enumerate(updates)]
    assert judge(build([access(0, "write", 1), *calls]), OldDataIsServed("kept")) == expected
