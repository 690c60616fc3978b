"""The checker of an application's final checks, on histories that are written out."""

import pytest

from splitbrain.checkers.evidence.requirement import ObservedRun
from splitbrain.checkers.invariant import EffectsAreSeen, FinalChecks
from splitbrain.harness.campaigns.night.causes import list_failures
from splitbrain.harness.history import History, Op
from splitbrain.harness.store import Results


def build_history(*operations):
    """Return a history with one operation each second."""
    ops = []
    for second, (f, key, argument, outcome, result) in enumerate(operations):
        for kind, value in (("invoke", argument), (outcome, result)):
            ops.append(Op(len(ops), second * 10**9 + len(ops), kind, second, f, key, value, node="api"))
    return History(ops)


def submit(identifier, outcome="ok", name="order"):
    return "submit", name, identifier, outcome, identifier


def poll(expect, rows, name="a", checks="a", **more):
    """Return a check that is final once it is repeated. It fails if `rows` is None."""
    query = {"expect": expect, "operations": ["order"] * (expect != "nothing"), "within": 0.5}
    outcome = "info" if rows is None else "ok"
    return "check", name, query | {"checks": [*checks]}, outcome, {"ids": rows, **more}


FURTHER = "trickle", "order", 99, "ok", 99


def judge(*operations):
    verdict = FinalChecks().check(build_history(*operations))
    return " ".join([verdict.valid, *(one.kind for one in verdict.evidence)])


@pytest.mark.parametrize(
    ("expect", "allowed"),
    [
        ("exactly once", {"ok": [1], "info": [0, 1], "fail": [0]}),
        ("at least once", {"ok": [1, 2], "info": [0, 1, 2], "fail": [0]}),
        ("at most once", {"ok": [0, 1], "info": [0, 1], "fail": [0]}),
        ("nothing", {"ok": [0], "info": [0], "fail": [0]}),
    ],
)
def test_how_often_an_id_may_be_listed(expect, allowed):
    for outcome, counts in allowed.items():
        for count in range(3):
            validity = judge(submit(7, outcome), *[poll(expect, [[7]] * count)] * 2).split()[0]
            assert validity == ("valid" if count in counts else "invalid"), (outcome, count)


@pytest.mark.parametrize(
    ("results", "expected"),
    [
        ([], "unknown check-did-not-run"),
        ([[[7]], None], "unknown check-did-not-run"),
        ([None, [[7]], None, [[7]]], "valid"),
        ([[]], "unknown not-settled"),
        ([[], [[7]]], "unknown not-settled"),
        ([[], [[7]], [[7]]], "valid"),
        ([[[7]], [[7], [7]]], "invalid repeated"),
        ([[[7, 8]]] * 2, "unknown ambiguous-row"),
        ([[[7, 1], [1], [9], [9]]] * 2, "valid"),
        (["text"], "unknown"),
    ],
)
def test_only_a_result_that_has_settled_passes(results, expected):
    sent = submit(7), submit(8, "info"), submit(9, name="other")
    assert judge(*sent, *(poll("exactly once", rows) for rows in results)) == expected


def test_a_check_that_never_began_prevents_a_pass_but_hides_no_violation():
    assert judge(*[poll("nothing", [], checks="ab")] * 2) == "unknown check-did-not-run"
    assert judge(*[poll("nothing", [[]], checks="ab")] * 2) == "invalid not-empty"


def test_each_check_and_kind_is_a_bug_of_its_own_and_names_its_operations():
    polls = [poll("exactly once", [[8], [8]], "a", "ab"), poll("nothing", [[7]], "b", "ab")] * 2
    verdict = FinalChecks().check(history := build_history(submit(7), submit(8), submit(9), *polls))
    assert verdict.evidence[1].summary == "The check “a” lists 1 ID more than once: order 8."
    assert [(one.details["ids"], one.accused) for one in verdict.evidence] == [
        ([7, 9], 0),
        ([8], 2),
        ([7], 0),
    ]
    results = Results(
        outcome="invalid", summary="", verdicts=[verdict], problems=[], operations=6, counts={}, seconds=5
    )
    failures = list_failures(history, results, ["api"])
    assert {one.symptom for one in failures if not one.follows} == {
        "missing-ids:a",
        "repeated-ids:a",
        "not-empty:b",
    }
    assert all(one.seen >= 4 for one in failures), "a rerun needs the faults after the acknowledgement"


@pytest.mark.parametrize(
    ("result", "if_listed"), [("declined", "invalid refused"), ("partly declined", "valid")]
)
def test_a_declined_operation_is_not_acknowledged(result, if_listed):
    declined = "submit", "order", 7, "ok", result
    assert judge(declined, *[poll("exactly once", [])] * 2) == "valid"
    assert judge(declined, *[poll("exactly once", [[7]])] * 2) == if_listed
    [finding] = EffectsAreSeen().check(ObservedRun(build_history(declined), 1))
    assert (finding.status, "{group}" in finding.sentence) == ("missing", True)


@pytest.mark.parametrize(
    ("expect", "listed", "expected"),
    [
        ("exactly once", range(20), "unknown page-limit"),
        ("exactly once", range(21), "unknown page-limit"),
        ("exactly once", range(7, 30), "unknown page-limit"),
        ("exactly once", [*range(20), 22], "invalid missing"),
        ("exactly once", [], "invalid missing"),
        ("exactly once", [*range(10), *range(20, 30)], "invalid missing"),
        ("exactly once", range(30), "valid"),
    ],
)
def test_one_page_of_a_listing_neither_passes_nor_shows_a_loss(expect, listed, expected):
    result = poll(expect, [[one] for one in listed], size=len(listed))
    assert judge(*map(submit, range(30)), result, result) == expected


@pytest.mark.parametrize(
    ("timely", "last", "size", "expected"),
    [
        (range(7), range(7), 7, "unknown page-limit"),
        (range(7), range(7), 12, "invalid missing"),  # it has the operations of the overtime
        (range(23, 30), [], 7, "unknown page-limit"),  # those have pushed the others off
        (range(23, 30), range(23, 30), 12, "invalid missing"),
    ],
)
def test_the_overtime_shows_whether_a_listing_is_a_page(timely, last, size, expected):
    late = poll("exactly once", [[one] for one in last], size=size)
    late[2]["phase"] = "overtime"
    result = poll("exactly once", [[one] for one in timely], size=7)
    assert judge(*map(submit, range(30)), result, result, FURTHER, late, late) == expected


@pytest.mark.parametrize(
    ("first", "size", "expected"), [(24, 7, "unknown page-limit"), (23, 8, "invalid missing")]
)
def test_a_listing_that_grows_by_a_further_operation_is_no_page(first, size, expected):
    before = poll("exactly once", [[one] for one in range(23, 30)], size=7)
    after = poll("exactly once", [[one] for one in range(first, 30)], size=size)
    assert judge(*map(submit, range(30)), before, before, FURTHER, after, after) == expected


def list_rows(expect, ids):
    return poll(expect, [[one] for one in ids], size=len(ids))


@pytest.mark.parametrize("expect", ["exactly once", "at most once"])
@pytest.mark.parametrize("page", [range(40), range(37), range(0, 60, 3)], ids=["40", "37", "unordered"])
def test_a_listing_that_cannot_grow_is_a_page_at_any_size(expect, page):
    result = list_rows(expect, page)
    assert judge(*map(submit, range(60)), result, result, FURTHER, result) == "unknown page-limit"


@pytest.mark.parametrize("after", [[*range(40), 99], [*range(60), 99]], ids=["lost", "flushed by the probe"])
def test_a_batch_that_was_missing_before_the_probe_is_a_violation(after):
    before, grown = list_rows("exactly once", range(40)), list_rows("exactly once", after)
    assert judge(*map(submit, range(60)), before, before, FURTHER, grown) == "invalid missing"


def test_a_shrinking_backlog_without_ids_is_progress():
    polls = [poll("nothing", [[]], examples=[f"{count} waiting"]) for count in (9, 5, 5)]
    assert judge(*polls[:2]) == "unknown not-settled"
    assert judge(*polls) == "invalid not-empty"


def find_effects(*operations, heal_second=0):
    run = ObservedRun(build_history(*operations), 1)
    vars(run)["heal_ns"] = heal_second * 10**9
    return " ".join(one.status for one in EffectsAreSeen().check(run))


def ask(operation, **query):
    return *operation[:2], operation[2] | query, *operation[3:]


def test_a_check_that_must_return_nothing_needs_proof_of_each_operation_that_writes():
    sent = submit(7), submit(8, name="refund")
    listing, empty = poll("exactly once", [[7]], "a", "ab"), poll("nothing", [], "b", "ab")
    assert find_effects(submit(7), poll("nothing", [])) == "missing"
    assert find_effects(*sent, listing, ask(empty, writes=["order", "refund"])) == "tested missing"
    assert find_effects(*sent, listing, ask(empty, writes=["order"])) == "tested untested"
    assert find_effects(*sent, ask(poll("exactly once", [[7]]), writes=["refund"])) == "tested untested"


@pytest.mark.parametrize(
    ("before", "after", "expected"), [(3, 4, "tested"), (3, 3, "missing"), (3, 2, "missing")]
)
def test_a_count_must_grow_with_the_last_operations(before, after, expected):
    first, last = (poll("growth", [], count=count) for count in (before, after))
    counts = [ask(one, operations=[]) for one in (first, last)]
    assert find_effects(submit(7), counts[0], submit(8), counts[1]) == expected
    assert find_effects(submit(7), *counts) == "missing"


@pytest.mark.parametrize("writes", [["order"], ["order", "refund"]])
def test_a_count_shows_neither_a_loss_nor_which_operation_raised_it(writes):
    first, last = (ask(poll("growth", [], count=count), operations=[], writes=writes) for count in (3, 4))
    sent = [submit(number, name=name) for number, name in enumerate(["look", *writes])]
    findings = EffectsAreSeen().check(ObservedRun(build_history(*sent, first, submit(8), last), 1))
    notes = [one.sentence for one in findings if one.status == "untested"]
    for name, note in zip(writes, notes, strict=True):
        assert f"the IDs of {name}" in note and "lost" in note
        assert ("raised it" in note) == (len(writes) > 1)


def test_a_count_from_before_the_last_operations_is_not_final():
    count = poll("growth", [], count=3)
    slow = ask(count, within=1.5)
    assert judge(slow, submit(7), submit(8), slow) == "unknown not-settled"
    assert judge(slow, submit(7), submit(8), slow, slow) == "valid"


@pytest.mark.parametrize(
    ("grouped", "declines", "expected"),
    [([], 30, "untested"), (["order"], 30, "missing"), (["order"], 9, "untested")],
)
def test_new_resources_cannot_be_sold_out_for_long(grouped, declines, expected):
    declined = [("submit", "order", 8 + one, "ok", "declined") for one in range(declines)]
    listing = ask(poll("exactly once", [[7]]), grouped=grouped)
    assert find_effects(submit(7), *declined, listing, heal_second=2) == f"{expected} tested"


@pytest.mark.parametrize(
    ("expect", "last", "status"),
    [("growth", 6, "tested"), ("growth", 5, "missing"), ("nothing", 6, "missing")],
)
def test_a_load_passes_only_if_a_count_grows_until_it_stops(expect, last, status):
    def count(number):
        query = {"expect": expect, "operations": [], "within": 0.5, "checks": ["a"]}
        return "check", "a", query, "ok", {"ids": [], "count": number}

    stops = [("stop-load", None, None, "ok", result) for result in (None, {"runs": 3, "failed": 2})]
    history = build_history(count(5), *stops, count(last), count(last))
    first, *_ = EffectsAreSeen().check(ObservedRun(history, 1.0))
    assert first.status == status
    assert ("ran 3 times and failed 2" in first.sentence) == (expect == "growth")
    assert FinalChecks().check(history).valid == "valid"
    assert judge(count(last), count(last), *stops) == "unknown not-settled"


@pytest.mark.parametrize(("rows", "expected"), [([], "invalid missing"), ([[7]], "valid")])
def test_an_id_that_was_overdue_before_the_faults_counts_although_its_operation_is_weakened(rows, expected):
    f, name, query, outcome, result = poll("exactly once", [], overdue=[7])
    early = f, name, query | {"phase": "early"}, outcome, result
    assert judge(submit(7, "info"), early, submit(8, "info"), *[poll("exactly once", rows)] * 2) == expected


@pytest.mark.parametrize(("outcome", "copies"), [("ok", 0), ("info", 2), ("fail", 1)])
def test_evidence_has_the_completion_of_every_affected_operation(outcome, copies):
    polls = [poll("exactly once", [[one] for one in range(9)] * copies)] * 2
    [evidence] = (
        FinalChecks().check(build_history(*(submit(one, outcome) for one in range(9)), *polls)).evidence
    )
    assert evidence.details["affected"] == [*range(1, 18, 2)]
