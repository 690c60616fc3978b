"""What lists and registers held before any transaction wrote."""

from __future__ import annotations

from typing import Any

import pytest

from splitbrain.checkers._common.values import INFER_INITIAL
from splitbrain.checkers.elle.analysis import Analysis, Options, analyse
from splitbrain.checkers.elle.transactions import Workload, from_history
from splitbrain.harness.history import BrokenHistory, History, Op
from tests.checkers.elle.conftest import in_turn, recorded


def begun(workload: Workload, initial: Any, *texts: str, model: str = "strict-serializable") -> Analysis:
    """Transactions one after the other; nobody wrote what the history does not have."""
    history = recorded(in_turn(*texts), lists=workload == "list-append")
    return analyse(from_history(history), workload, Options((model,), ("garbage-read",), initial=initial))


def test_a_list_may_hold_something_at_first() -> None:
    texts = ("rx78 ax1", "rx781 ry7", "ay2 ry72")
    assert begun("list-append", {"x": [7, 8], "y": [7]}, *texts).valid == "valid"
    assert begun("list-append", None, *texts).valid == "invalid"
    assert begun("list-append", INFER_INITIAL, *texts).valid == "invalid"
    stale = begun("list-append", [7, 8], "ax1", "rx78")
    [case] = stale.cases["G-single-item-realtime"]
    assert "read x = [7 8], without" in case.summary


@pytest.mark.parametrize("read", ["rx", "rx1", "rx18"])
def test_a_list_that_lost_what_it_held_at_first_never_was(read: str) -> None:
    found = begun("list-append", [8], "ax1", read, model="read-committed")
    [case] = found.cases["garbage-read"]
    assert case.summary.endswith("although x held [8] at first")


def test_a_register_that_lost_what_it_held_at_first_never_was() -> None:
    [case] = begun("rw-register", "old", "rx_ wx1").cases["garbage-read"]
    assert case.summary.endswith("read x = nothing, although x held old at first")


@pytest.mark.parametrize(
    ("workload", "initial", "text"), [("list-append", [1], "ax1"), ("rw-register", 1, "wx1")]
)
def test_what_was_there_at_first_must_not_be_written(workload: Workload, initial: Any, text: str) -> None:
    with pytest.raises(BrokenHistory, match="1 is written to key x, which held it at first"):
        begun(workload, initial, text)


def test_a_stale_read_of_what_was_there_at_first_breaks_only_what_forbids_stale_reads() -> None:
    """Nobody wrote 9: it was there, though it was read late."""
    for model, valid in (("serializable", "valid"), ("strict-serializable", "invalid")):
        assert begun("rw-register", INFER_INITIAL, "wx1", "rx9", model=model).valid == valid
    assert begun("rw-register", INFER_INITIAL, "rx_", "wx1", "rx9", model="serializable").valid == "invalid"


@pytest.mark.parametrize("value", [2**63 - 1, -(2**63), 1.5])
def test_any_number_may_be_an_initial_value(value: float) -> None:
    events = [
        Op(0, 0, "invoke", 0, "txn", None, [["r", "x", None], ["w", "x", 1]]),
        Op(1, 1, "ok", 0, "txn", None, [["r", "x", value], ["w", "x", 1]]),
        Op(2, 2, "invoke", 0, "txn", None, [["r", "x", None]]),
        Op(3, 3, "ok", 0, "txn", None, [["r", "x", 1]]),
    ]
    options = Options(("serializable",), ("garbage-read",), initial=value)
    assert analyse(from_history(History(events)), "rw-register", options).valid == "valid"
