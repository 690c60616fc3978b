"""Deleted IDs and checks on every replica, alone and under exemptions, on histories that are written out."""

import pytest

from splitbrain import Exemption, History, Op
from splitbrain.checkers.evidence.requirement import ObservedRun
from splitbrain.checkers.invariant import EffectsAreSeen, FinalChecks
from splitbrain.harness.reading.judge.exemptions import apply_terms
from splitbrain.harness.reading.judge.windows import Terms
from splitbrain.harness.records.options import Roles

NODES = ("api", "db")
KILL = [(f, None, {"nodes": ["db"]}, "info", {"nodes": ["db"]}) for f in ("start-kill", "stop-kill")]
LOSES_3S = Terms(NODES, unless=[Exemption("crash", window_seconds=3, only_loses_writes=True)])
UNSURVIVED = Terms(NODES, Roles({node: (node,) for node in NODES}, ("api",), survives={"db": ()}))
UNCONDITIONAL = Terms()


def order(identifier, outcome="ok"):
    return "submit", "order", identifier, outcome, identifier


def cancel(identifier, outcome="ok"):
    if outcome == "declined":
        return "submit", "cancel", identifier, "ok", outcome
    return "submit", "cancel", identifier, outcome, identifier


def polls(*listings, phase="final", **query):
    """Return two rounds of a check. Several listings are those of replicas, and None is a timeout."""
    keys = [f"c@n{number + 1}" for number in range(len(listings))] if listings[1:] else ["c"]
    usual = {"expect": "at least once", "operations": ["order"], "deleting": ["cancel"], "gone": ["cancel"]}
    query = usual | query | {"within": 0.5, "checks": keys, "phase": phase}
    results = [ids if isinstance(ids, dict | None) else {"ids": [[key] for key in ids]} for ids in listings]
    return [
        ("check", key, query, "ok" if result else "info", result)
        for key, result in zip(keys, results, strict=True)
    ] * 2


def build_history(steps):
    ops = []
    for second, (f, key, argument, outcome, result) in enumerate(steps):
        process, first = ("nemesis", "info") if "kill" in f else (second, "invoke")
        for kind, value in ((first, argument), (outcome, result)):
            ops.append(Op(len(ops), second * 10**9 + len(ops), kind, process, f, key, value))
    return History(ops)


def judge(*steps, terms=UNCONDITIONAL):
    verdict = apply_terms(FinalChecks(), terms).check(build_history(steps))
    return " ".join([verdict.valid, *(evidence.kind for evidence in verdict.evidence)])


@pytest.mark.parametrize(
    ("steps", "if_listed", "if_absent"),
    [
        ([order(7), cancel(7)], "invalid deleted", "valid"),
        ([order(7), cancel(7, "info")], "valid", "valid"),
        ([order(7), cancel(7, "fail")], "valid", "invalid missing"),
        ([order(7), cancel(7, "declined")], "valid", "invalid missing"),
        ([order(7, "info"), cancel(7)], "valid", "valid"),
        ([cancel(7), order(7)], "valid", "valid"),
        ([order(7, "fail"), cancel(7)], "invalid refused", "valid"),
    ],
)
def test_an_id_must_be_gone_only_after_a_certain_deletion(steps, if_listed, if_absent):
    assert (judge(*steps, *polls([7])), judge(*steps, *polls([]))) == (if_listed, if_absent)


def test_each_listing_says_what_a_deletion_means_to_it():
    steps = order(7), order(8), cancel(7)
    assert judge(*steps, *polls([7, 8], gone=[])) == "valid"
    assert 'add gone = "cancel"' in FinalChecks().check(build_history([*steps, *polls([8], gone=[])])).summary
    assert judge(*steps, *polls([7], operations=["cancel"], gone=[])) == "valid"
    assert judge(*steps, *polls([], operations=["cancel"], gone=[])) == "invalid missing"
    assert judge(*steps, *polls([7], expect="any number")) == "invalid deleted"


def test_a_deletion_or_a_replica_may_be_late():
    steps = order(7), cancel(7)
    assert judge(*steps, polls([7])[0]) == "unknown not-settled"
    for timely, late in (([[7]], [[]]), ([[], [7]], [[], []])):
        verdict = FinalChecks().check(
            build_history([*steps, *polls(*timely), *polls(*late, phase="overtime")])
        )
        assert (verdict.valid, [*verdict.details["late checks"]]) == ("valid", ["c"])


@pytest.mark.parametrize(
    ("listings", "expected"),
    [
        ([[2, 4]], "allowed missing deleted"),
        ([[1, 2, 4]], "invalid deleted"),
        ([[2, 3, 4]], "invalid deleted"),
        ([[2]], "invalid missing"),
        ([[2, 4], [2, 4]], "allowed missing deleted"),
        ([[2, 4], [4]], "invalid replicas-differ"),
    ],
)
def test_a_crash_may_undo_only_the_operations_in_its_window(listings, expected):
    steps = order(4), order(1), cancel(1), order(2), order(3), order(5), cancel(2), *KILL, cancel(3)
    assert judge(*steps, *polls(*listings), terms=LOSES_3S) == expected


def test_the_absence_of_a_deleted_id_does_not_show_that_its_operations_outlived_a_fault():
    pairs = [step for key in range(1, 9) for step in (order(key), cancel(key))]
    assert judge(order(0), *pairs, *KILL, *polls([]), terms=UNSURVIVED) == "allowed missing"
    assert judge(*pairs, *KILL, *polls([1]), terms=UNSURVIVED) == "allowed deleted"
    assert judge(*pairs[::2], *pairs[1::2], *KILL, *polls([1]), terms=UNSURVIVED) == "invalid deleted"


@pytest.mark.parametrize(
    ("expect", "first", "second", "expected"),
    [
        ("at least once", [8], [8, 8, 99], "valid"),
        ("exactly once", [8], [8, 8], "invalid replicas-differ"),
        ("at least once", [8], [], "invalid replicas-differ"),
        ("at least once", [8], [7, 8], "invalid replicas-differ"),
        ("at least once", [8], [8, 9], "invalid replicas-differ"),
        ("at least once", [], [], "invalid missing"),
        ("at least once", [], [7], "invalid replicas-differ missing"),
        ("at least once", [8], None, "unknown check-did-not-run"),
        ("at least once", [], None, "invalid missing"),
        ("nothing", [], [8], "invalid replicas-differ"),
        ("nothing", [7], [8], "invalid not-empty"),
        ("growth", {"ids": [], "count": 2}, {"ids": [], "count": 1}, "invalid replicas-differ"),
        ("growth", {"ids": [], "count": 2}, {"ids": [], "count": 2}, "valid"),
    ],
)
def test_replicas_must_each_pass_and_agree(expect, first, second, expected):
    query = {} if "once" in expect else {"operations": [], "gone": []}
    assert (
        judge(order(7), order(8), order(9, "info"), cancel(7), *polls(first, second, expect=expect, **query))
        == expected
    )


@pytest.mark.parametrize(
    ("steps", "listed", "is_enough"),
    [
        ([cancel(7), *KILL], [8], True),
        ([cancel(7), *KILL], [], False),
        ([cancel(7, "info")], [8], False),
        ([], [7, 8], False),
        ([*KILL, cancel(7)], [8], False),
    ],
)
def test_a_pass_needs_a_deletion_and_a_listing_that_could_show_it(steps, listed, is_enough):
    history = build_history([order(7), order(8), *steps, *polls(listed, expect="any number")])
    assert (
        all(found.status != "missing" for found in EffectsAreSeen().check(ObservedRun(history, 1)))
        == is_enough
    )


@pytest.mark.parametrize(
    ("listed", "expected"),
    [([*range(30), *range(46, 56)], "unknown page-limit"), (range(56), "invalid missing")],
)
def test_a_page_that_a_burst_has_filled_is_no_work_that_the_first_fault_stopped(listed, expected):
    result = polls({"ids": [[key] for key in listed], "size": len(listed)})
    probe = "trickle", "order", 99, "ok", 99
    steps = *map(order, range(56)), *KILL, *map(order, range(56, 70))
    assert judge(*steps, *result, probe, *result) == expected


def test_a_listing_that_may_be_cut_off_is_told_from_a_loss():
    orders = [*map(order, range(70))]
    for steps, is_suspect in ((orders, True), ([*orders[:51], KILL[0], *orders[51:], KILL[1]], False)):
        verdict = FinalChecks().check(build_history([*steps, *polls(range(51))]))
        assert ("51 rows look like a page limit" in verdict.summary) == is_suspect
        assert verdict.valid == ("unknown" if is_suspect else "invalid")


@pytest.mark.parametrize(("last", "status"), [(99, "untested"), (0, "missing")])
def test_a_fall_that_deletions_explain_does_not_hide_a_later_loss(last, status):
    query = {"phase": "early", "expect": "growth", "operations": [], "gone": []}
    first, *later = (polls({"ids": [], "count": count}, **query)[0] for count in (100, 99, last))
    findings = EffectsAreSeen().check(ObservedRun(build_history([first, *KILL, *later]), 1))
    assert [found.status for found in findings] == [status]
