"""What objects held at first: told, or found out."""

from collections.abc import Callable
from typing import Any

import msgspec
import pytest
from hypothesis import given

from splitbrain.checkers._common.values import INFER_INITIAL, make_hashable
from splitbrain.checkers.catalogue import build_checker_by_name, validate_initial_option
from splitbrain.checkers.linearizability.linearizable import Linearizable
from splitbrain.harness.history import History, Op
from splitbrain.harness.verdict import Verdict
from tests.support.register_histories import EXHAUSTIVE, history_from, steps
from tests.support.steps import Choices

Record = Callable[..., History]


@pytest.mark.parametrize(
    ("model", "initial", "f", "shown", "other"),
    [
        ("register", 7, "read", 7, None),
        ("cas-register", "x", "read", "x", ":x"),
        ("kv", "ab", "get", "ab", ""),
        ("counter", 5, "read", 5, 0),
        ("set", [1, 2], "read", [2, 1], [1]),
        ("queue", [1, 2], "dequeue", 1, 2),
        ("stack", [1, 2], "pop", 2, 1),
        ("priority-queue", [2, 1], "delete-min", 1, 2),
        ("unordered-queue", [1, 2], "dequeue", 2, 3),
        ("log", ["a"], "tail", 1, 0),
        ("multi-register", {"x": 0}, "txn", [["r", "x", 0]], [["r", "x", 1]]),
        ("multi-register", 0, "txn", [["r", "y", 0]], [["r", "y", 1]]),
    ],
)
def test_every_model_may_begin_with_something(
    recorded: Record, model: str, initial: Any, f: str, shown: Any, other: Any
) -> None:
    for value, valid in ((shown, "valid"), (other, "invalid")):
        history = recorded((0, 0, "invoke", f), (1, 0, "ok", f, value))
        assert Linearizable(model, initial=initial).check(history).valid == valid


@pytest.mark.parametrize(("model", "initial"), [("mutex", True), ("semaphore:2", 2), ("owner-mutex", 0)])
def test_a_lock_may_be_taken_at_first(recorded: Record, model: str, initial: Any) -> None:
    taken = recorded((0, 1, "invoke", "acquire"), (1, 1, "ok", "acquire"))
    given_back = recorded((0, 0, "invoke", "release"), (1, 0, "ok", "release"))
    assert Linearizable(model, initial=initial).check(taken).valid == "invalid"
    assert Linearizable(model, initial=initial).check(given_back).valid == "valid"


def test_each_key_may_begin_with_its_own(recorded: Record) -> None:
    history = recorded(
        (0, 0, "invoke", "read", None, "x"),
        (1, 0, "ok", "read", 1, "x"),
        (2, 0, "invoke", "read", None, "y"),
        (3, 0, "ok", "read", 2, "y"),
    )
    assert Linearizable(initial={"x": 1, "y": 2}).check(history).valid == "valid"
    assert Linearizable(initial={"x": 2, "y": 2}).check(history).valid == "invalid"
    assert "there is no key z" in Linearizable(initial={"z": 2}).check(history).summary
    unsaid = Linearizable(initial=INFER_INITIAL).check(history)
    assert unsaid.valid == "unknown"
    assert "x with 1, y with 2" in unsaid.summary


def test_what_a_failed_write_tried_was_not_there_at_first(recorded: Record) -> None:
    history = recorded(
        (0, 0, "invoke", "read"),
        (1, 1, "invoke", "write", 3),
        (2, 1, "fail", "write", 3),
        (3, 0, "ok", "read", 3),
    )
    verdict = Linearizable(initial=INFER_INITIAL).check(history)
    assert verdict.valid == "invalid"
    assert verdict.evidence[0].kind == "read-of-a-failed-write"


def test_a_write_that_failed_later_says_nothing_of_what_was_read_before(recorded: Record) -> None:
    history = recorded(
        (0, 0, "invoke", "read"),
        (1, 0, "ok", "read", 3),
        (2, 1, "invoke", "write", 3),
        (3, 1, "fail", "write", 3),
    )
    assert "if it began with 3" in Linearizable(initial=INFER_INITIAL).check(history).summary
    assert [one.kind for one in Linearizable().check(history).evidence] == ["read-from-nowhere"]


@EXHAUSTIVE
@given(steps(16))
def test_a_register_is_invalid_only_if_it_is_whatever_it_began_with(choices: Choices) -> None:
    history = history_from(choices, unique=False, cas=True)
    seen = set()
    for begun, ended in history.pairs():
        over = len(history) if ended is None else ended.index
        value = begun.value[0] if begun.f == "cas" else begun.value if ended is None else ended.value
        if not any(_tried(op, end, value) and op.index < over for op, end in history.pairs()):
            seen.add(make_hashable(value))
    found = Linearizable(initial=INFER_INITIAL, evidence_max=0).check(history).valid
    ways = {Linearizable(initial=value, evidence_max=0).check(history).valid for value in {None, *seen}}
    if "valid" in ways:
        assert found == "valid"
    else:
        assert found in ways


def _tried(begun: Op, ended: Op | None, value: Any) -> bool:
    """Whether a write failed that would have written the value."""
    if ended is None or ended.type != "fail" or begun.f == "read":
        return False
    return bool(make_hashable(begun.value[1] if begun.f == "cas" else begun.value) == make_hashable(value))


# --- Checkers of reads that may be stale, and of sets, lists and counters -------------------------------


def done(*steps: tuple[Any, ...]) -> History:
    """(process, f, value, key), one after the other."""
    ops: list[Op] = []
    for process, f, value, *key in steps:
        name = key[0] if key else None
        asked = None if f == "read" else value
        ops.append(Op(len(ops), len(ops), "invoke", process, f, name, asked))
        ops.append(Op(len(ops), len(ops), "ok", process, f, name, value))
    return History(ops)


@pytest.mark.parametrize("model", ["sessions:monotonic-reads", "staleness", "consistent-prefix"])
def test_a_stale_read_may_show_what_was_there_at_first(model: str) -> None:
    history = done((0, "write", 1), (1, "read", 0), (1, "read", 1))
    found_out, told = (judged(model, history, initial) for initial in (INFER_INITIAL, 0))
    kept = "allowed" if model == "consistent-prefix" else "valid"
    assert (found_out.valid, told.valid) == (kept, kept)
    assert "if it began with 0, which was read before any client wrote it" in found_out.summary
    assert "if it began with" not in told.summary


@pytest.mark.parametrize("model", ["sessions:monotonic-reads", "consistent-prefix"])
def test_where_some_register_began_with_nothing_a_value_of_nobody_is_from_nowhere(model: str) -> None:
    history = done((0, "read", None, "y"), (0, "write", 1, "x"), (1, "read", 0, "x"), (1, "read", 1, "x"))
    verdict = judged(model, history, INFER_INITIAL)
    assert verdict.valid == "invalid"
    assert "no client wrote 0" in verdict.summary


@pytest.mark.parametrize("model", ["sessions:monotonic-reads", "staleness", "consistent-prefix"])
def test_registers_that_began_with_different_values_are_not_decided(model: str) -> None:
    history = done((0, "read", 1, "x"), (0, "read", 2, "y"), (0, "read", 1, "x"), (0, "read", 2, "y"))
    unsaid = judged(model, history, INFER_INITIAL)
    assert unsaid.valid == "unknown"
    assert "x with 1, y with 2" in unsaid.summary
    assert judged(model, history, {"x": 1, "y": 2}).valid == "valid"


def test_a_session_that_goes_back_to_the_first_value_is_caught_whatever_that_was() -> None:
    history = done((0, "write", 1), (1, "read", 1), (1, "read", 0))
    for initial in (INFER_INITIAL, 0, None):
        assert judged("sessions:monotonic-reads", history, initial).valid == "invalid"


def test_the_first_value_may_have_a_version_of_its_own() -> None:
    ops = done((0, "read", 7), (0, "write", 8), (0, "read", 8)).ops
    versions = {1: 5, 3: 6, 5: 6}
    history = History([msgspec.structs.replace(op, version=versions.get(op.index)) for op in ops])
    for initial in (INFER_INITIAL, 7):
        assert Linearizable(initial=initial).check(history).valid == "valid"
    assert Linearizable().check(history).valid == "invalid"


@pytest.mark.parametrize(
    ("model", "initial", "kept", "broken"),
    [
        ("set-full", [1], [1, 2], [2]),
        ("set-full", {"x": [1]}, [1, 2], [2]),
        ("set-final", [1], [1, 2], [2]),
        ("counter-bounds", 5, 7, 2),
        ("counter-bounds", {"x": 5}, 7, 2),
    ],
)
def test_sets_and_counters_may_begin_with_something(model: str, initial: Any, kept: Any, broken: Any) -> None:
    for value, valid in ((kept, "valid"), (broken, "invalid")):
        history = done((0, "add", 2, "x"), (0, "read", value, "x"))
        assert judged(model, history, initial).valid == valid
        if model != "counter-bounds":
            assert judged(model, history, None).valid != valid


def test_what_a_set_held_at_first_and_lost_is_told() -> None:
    history = done((0, "add", 2), (0, "read", [2]))
    for model in ("set-full", "set-final"):
        assert [one.kind for one in judged(model, history, [1]).evidence] == ["lost"]
    assert judged("set-full", history, [1]).summary.startswith(
        "Lost: 1 was an initial element, and is missing"
    )
    assert judged("set-final", history, [1]).summary.startswith(
        "Lost: 1 was an initial element, and the last"
    )


@pytest.mark.parametrize(
    ("model", "initial", "why"),
    [
        ("bank", 5, "bank takes no initial value"),
        ("set-full", 5, "set-full: the initial value must be a list, not 5"),
        ("list-append", {"x": 5}, "list-append: the initial value must be a list, not 5"),
        ("counter-bounds", "a", "counter-bounds: the initial value must be a number, not 'a'"),
    ],
)
def test_what_cannot_have_been_there_at_first_is_refused(model: str, initial: Any, why: str) -> None:
    with pytest.raises(ValueError, match=why):
        validate_initial_option(model, initial)


def judged(model: str, history: History, initial: Any) -> Verdict:
    checker = build_checker_by_name(model, initial=initial)
    assert checker is not None
    return checker.check(history)
