"""The linearizability checker against an oracle that tries every order: small random histories of every
kind. SPLITBRAIN_NIGHTLY=1 tries 100,000 of each."""

import time
from collections.abc import Callable
from typing import Any

import msgspec
import numpy as np
from hypothesis import assume, example, given
from hypothesis import strategies as st

from splitbrain.checkers._common import describe
from splitbrain.checkers._common.register_columns import FailedCas, to_register_columns
from splitbrain.checkers.linearizability import _search
from splitbrain.checkers.linearizability._configurations import EXHAUSTED, LINEARIZABLE
from splitbrain.checkers.linearizability._search import SearchProblem, search_for_linearization
from splitbrain.checkers.linearizability._simplify import build_search_arrays
from splitbrain.checkers.linearizability._versioned import UNDECIDED, check_versions
from splitbrain.checkers.linearizability._zones import NO_VIOLATION, check_zones, drop_uncheckable_operations
from splitbrain.checkers.linearizability.linearizable import Linearizable, build_register_problem
from splitbrain.harness.history import History, Op, OpType
from tests.support.oracle import (
    Simulated,
    at_their_word,
    register_counts,
    register_step,
    registers_are_linearizable,
    shown_alone,
    some_order,
    strings_are_linearizable,
    versioned_are_linearizable,
    without_the_accused,
)
from tests.support.register_histories import EXHAUSTIVE, history_from, steps
from tests.support.steps import Choices

Oracle = Callable[[History], bool]


def agree(
    history: History,
    failed_cas: FailedCas = "dropped",
    model: str = "cas-register",
    oracle: Oracle | None = None,
) -> None:
    if oracle is None:

        def oracle(history: History) -> bool:
            return registers_are_linearizable(history, failed_cas)

    verdict = Linearizable(model, failed_cas, time_limit=10).check(history)
    nothing = not any(op.type == "ok" for op in history.ops)
    expected = "invalid" if not oracle(history) else "unknown" if nothing else "valid"
    assert verdict.valid == expected, verdict
    assert bool(verdict.evidence) == (expected == "invalid")
    for one in verdict.evidence:
        # What is shown of a violation is one.
        assert not oracle(shown_alone(history, one.operations)), one
        if one.accused is not None and (picture := one.details.get("picture")) is not None:
            assert picture["operations"][picture["stuck"]]["event"] == one.accused
            row = int(np.flatnonzero(history.operations.invoke == one.accused)[0])
            assert describe.describe_operation(history, row) in one.summary, (
                "the picture accuses another than the words"
            )
        msgspec.json.encode(one)


LATER = {"Lost write": "Stale read"}
"""Whether a write is lost cannot be known from a part of the history: it may have been read later."""


@EXHAUSTIVE
@given(steps(40), st.booleans(), st.booleans())
def test_the_evidence_is_wrong_by_itself_and_right_without_the_accused(
    choices: Choices, simulated: bool, cas: bool
) -> None:
    whole = Simulated(unique=True, cas=cas).history(choices) if simulated else None
    history = whole or history_from(choices, unique=True, cas=cas)
    for one in Linearizable(failed_cas="dropped").check(history).evidence:
        (again,) = Linearizable(failed_cas="dropped").check(at_their_word(history, one.operations)).evidence
        kind, kind_again = one.details["kind"], again.details["kind"]
        assert LATER.get(kind_again, kind_again) == LATER.get(kind, kind)
        assert registers_are_linearizable(without_the_accused(history, one))
        assert "picture" in one.details


@EXHAUSTIVE
@given(steps())
def test_zones_agree_with_every_order_of_reads_and_writes(choices: Choices) -> None:
    agree(history_from(choices, unique=True, cas=False))


@EXHAUSTIVE
@given(steps(26))
def test_zones_agree_with_every_order_of_reads_writes_and_cas(choices: Choices) -> None:
    agree(history_from(choices, unique=True, cas=True))


@EXHAUSTIVE
@given(steps())
def test_the_search_agrees_with_every_order_when_values_repeat(choices: Choices) -> None:
    agree(history_from(choices, unique=False, cas=True))


@EXHAUSTIVE
@given(steps(), st.booleans())
def test_the_search_agrees_with_every_order_when_failed_cas_are_observed(
    choices: Choices, unique: bool
) -> None:
    agree(history_from(choices, unique=unique, cas=True), "observed")


@EXHAUSTIVE
@given(steps(), st.booleans(), st.integers(1, 2))
def test_stated_mismatches_agree_with_every_order(choices: Choices, unique: bool, keys: int) -> None:
    agree(history_from(choices, unique=unique, cas=True, keys=keys), "stated")


@EXHAUSTIVE
@given(steps(40), st.booleans(), st.sampled_from(["stated", "dropped", "observed"]))
def test_histories_that_could_be_true_get_the_verdict_of_every_order(
    choices: Choices, unique: bool, failed_cas: FailedCas
) -> None:
    agree(Simulated(unique=unique, cas=True).history(choices), failed_cas)


@EXHAUSTIVE
@given(steps(40), st.booleans(), st.sampled_from(["stated", "dropped", "observed"]))
def test_histories_without_a_lie_are_linearizable(
    choices: Choices, unique: bool, failed_cas: FailedCas
) -> None:
    history = Simulated(unique=unique, cas=True, lies=0).history(choices)
    assert Linearizable(failed_cas=failed_cas).check(history).valid != "invalid"


@EXHAUSTIVE
@given(steps(40), st.booleans())
def test_the_order_that_versions_give_agrees_with_every_order(choices: Choices, unique: bool) -> None:
    history = Simulated(unique=unique, cas=True, versions=True).history(choices)
    columns = to_register_columns(history, "dropped")
    versions = check_versions(history, columns)
    assume(versions is not None and len(columns.row) and versions[0][0] < UNDECIDED)
    agree(history, oracle=versioned_are_linearizable)


@EXHAUSTIVE
@given(steps(40), st.booleans())
def test_without_the_accused_versions_have_an_order(choices: Choices, unique: bool) -> None:
    history = Simulated(unique=unique, cas=True, versions=True).history(choices)
    versions = check_versions(history, to_register_columns(history, "dropped"))
    # The checker ignores the versions of a key that sorting cannot decide, and so does its evidence.
    has_order = versions is not None and versions[0][0] < UNDECIDED
    oracle = versioned_are_linearizable if has_order else registers_are_linearizable
    for one in Linearizable(failed_cas="dropped").check(history).evidence:
        assert one.accused in one.operations
        rest = without_the_accused(history, one)
        if "whatever the value was before" in one.summary:  # the evidence starts in the middle of the history
            values = {None} | {op.value[1] if op.f == "cas" else op.value for op in history.ops}
            assert any(some_order(rest, value, register_step, register_counts("dropped")) for value in values)
        else:
            assert oracle(rest), one


@EXHAUSTIVE
@given(steps(30), st.booleans())
def test_several_keys_are_judged_one_by_one(choices: Choices, unique: bool) -> None:
    agree(history_from(choices, unique=unique, cas=True, keys=3))


@EXHAUSTIVE
@given(steps(40))
def test_zones_and_the_search_agree(choices: Choices) -> None:
    history = history_from(choices, unique=True, cas=True)
    columns = to_register_columns(history, "dropped")
    general, *_ = drop_uncheckable_operations(
        columns.kind, columns.key, columns.observed, columns.written, columns.keys, columns.values
    )
    found, _, _ = check_zones(columns)
    for key in range(columns.keys):
        assert not general[key]
        problem = build_register_problem(columns, np.flatnonzero(columns.key == key), key)
        result = search_for_linearization(problem, deadline=time.monotonic() + 10, memory_bytes_max=1 << 30)
        assert (result.verdict == "linearizable") == (found[key] == NO_VIOLATION)


@EXHAUSTIVE
@given(steps(40), st.booleans(), st.booleans(), st.integers(1, 3))
def test_a_search_by_stretches_finds_what_one_in_depth_finds(
    choices: Choices, unique: bool, simulated: bool, stretch: int
) -> None:
    if simulated:
        history = Simulated(unique=unique, cas=True).history(choices)
    else:
        history = history_from(choices, unique=unique, cas=True)
    columns = to_register_columns(history, "observed")
    problem = build_register_problem(columns, np.arange(len(columns.row)), 0)
    expected = by_stretches(problem, 0)
    assert by_stretches(problem, stretch) == expected


def by_stretches(problem: SearchProblem, stretch: int) -> str:
    plan = build_search_arrays(
        problem.kind, problem.observed, problem.written, problem.start, problem.finish, problem.horizon, 0, 99
    )
    if not len(plan.completion_order):
        return "linearizable"
    outcome = _search._SearchState(plan, 0, _search._TransitionTable(plan, None), stretch).continue_search(
        1 << 30
    )
    return {LINEARIZABLE: "linearizable", EXHAUSTED: "not linearizable"}[outcome]


def strings_from(choices: Choices, pieces: str, lies: int) -> History:
    """Gets, puts and appends that a real object could have seen, but for a lie here and there."""
    events: list[Op] = []
    busy: dict[int, tuple[Op, list[Any]]] = {}
    crashes: dict[int, int] = {}
    held, old = "", ["", "a"]
    for client, what, how in choices:
        process = client + 4 * crashes.setdefault(client, 0)
        at = len(events)
        if client not in busy:
            f = ("get", "append", "append", "put", "get")[what % 5]
            value = None if f == "get" else pieces[(at if what % 2 else how) % len(pieces)]
            busy[client] = (Op(at, at // 2, "invoke", process, f, "k", value), [])
            events.append(busy[client][0])
        elif not busy[client][1] and what % 6:
            begun, result = busy[client]
            held = begun.value if begun.f == "put" else held + (begun.value or "")
            result.append(held)
            old.append(held)
        else:
            begun, result = busy.pop(client)
            kind: OpType = "ok" if result and how % 5 < 4 else "info"
            value = begun.value
            if begun.f == "get" and result:
                value = old[-1 - how % min(len(old), 4)] if lies and what % lies == 1 else result[0]
                if lies and what % (2 * lies) == 3 and value:
                    value += value[-1]
            events.append(Op(at, at // 2, kind, process, begun.f, "k", value))
            crashes[client] += kind == "info"
    return History(events)


THREE_APPENDS_AND_A_READ_OF_FOUR = [
    *((1, 1, 0), (3, 2, 0), (0, 1, 0), (0, 1, 0), (3, 1, 0), (2, 0, 0), (1, 1, 0)),
    *((3, 0, 0), (3, 0, 0), (2, 1, 0), (2, 0, 0), (3, 1, 0), (0, 0, 0), (3, 23, 0)),
]


@EXHAUSTIVE
@given(
    steps(34),
    st.sampled_from(["abcdefghijklmnopqrstuvwxyz", "abcdef", "ab"]),
    st.sampled_from([0, 5]),
)
@example(THREE_APPENDS_AND_A_READ_OF_FOUR, "ab", 5)
def test_strings_agree_with_every_order(choices: Choices, pieces: str, lies: int) -> None:
    agree(strings_from(choices, pieces, lies), model="kv", oracle=strings_are_linearizable)


def test_the_evidence_has_the_read_that_orders_an_append_after_a_put() -> None:
    events = [
        *(
            ("invoke", 0, "put", "c"),
            ("invoke", 1, "append", "d"),
            ("ok", 0, "put", "c"),
            ("ok", 1, "append", "d"),
        ),
        *(
            ("invoke", 0, "get", None),
            ("ok", 0, "get", "c"),
            ("invoke", 0, "get", None),
            ("ok", 0, "get", "cd"),
        ),
    ]
    history = History(
        [Op(at, at, kind, process, f, "k", value) for at, (kind, process, f, value) in enumerate(events)]
    )
    agree(history, model="kv", oracle=strings_are_linearizable)
    [evidence] = Linearizable("kv").check(history).evidence
    assert {6, 7} <= set(evidence.operations)
    assert "the reads that limit the order of the appends" in evidence.summary
