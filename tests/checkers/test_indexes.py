"""Indexes of services: they never go back, and each stands for one answer."""

from collections.abc import Callable
from typing import Any

import pytest

from splitbrain.checkers.membership.indexes import LookupIndexes
from splitbrain.harness.history import NEMESIS, History

Recorded = Callable[..., History]
Row = tuple[Any, ...]


def look(at: float, index: int, names: str = "", node: str = "n1", took: float = 0.1) -> list[Row]:
    """Answered with these names and that index."""
    process = round(at * 10)
    return [
        (at, process, "invoke", "discover", None, "web", node),
        (at + took, process, "ok", "discover", names.split(), "web", node, index),
    ]


def kill(at: float, node: str) -> list[Row]:
    return [(at, NEMESIS, "info", "start-kill", {"nodes": [node]})] * 2


def history_of(recorded: Recorded, *parts: list[Row]) -> History:
    return recorded(*sorted((row for part in parts for row in part), key=lambda row: row[0]))


def test_an_index_that_rises_with_each_change_is_right(recorded: Recorded) -> None:
    history = history_of(recorded, look(1, 5, "a"), look(2, 7, "a b"), look(3, 7, "b a", "n2"), look(4, 9))
    verdict = LookupIndexes().check(history)
    assert (verdict.valid, verdict.summary) == ("valid", "4 answers had 3 indexes, which never went back.")


def test_an_index_that_goes_back_is_caught(recorded: Recorded) -> None:
    verdict = LookupIndexes().check(history_of(recorded, look(1, 5, "a"), look(2, 1)))
    assert verdict.valid == "invalid"
    assert verdict.summary == (
        'The index went back on key web: process 10 on n1 found ["a"] (1.000 s to 1.100 s) at index 5, and '
        "then process 20 on n1 found [] (2.000 s to 2.100 s) at index 1."
    )
    assert verdict.evidence[0].operations == [0, 1, 2, 3]


def test_answers_at_the_same_time_have_no_order(recorded: Recorded) -> None:
    history = history_of(recorded, look(1, 5, "a", took=2), look(2, 4))
    assert LookupIndexes().check(history).valid == "valid"


def test_one_index_cannot_stand_for_two_answers(recorded: Recorded) -> None:
    """Who waits for a later one would not hear of the change."""
    verdict = LookupIndexes().check(history_of(recorded, look(1, 5, "a"), look(2, 5, "a b", "n2")))
    assert (verdict.valid, verdict.evidence[0].details) == ("invalid", {"kind": "two answers"})


@pytest.mark.parametrize(
    ("second", "between", "valid"),
    [("n2", [], "valid"), ("n1", [], "invalid"), ("n1", kill(1.5, "n1"), "valid")],
    ids=["another server", "the same", "the same, started again"],
)
def test_where_answers_may_be_stale_each_server_goes_forward_while_it_lives(
    recorded: Recorded, second: str, between: list[Row], valid: str
) -> None:
    history = history_of(recorded, look(1, 5, "a"), between, look(2, 4, node=second))
    assert LookupIndexes(fresh=False).check(history).valid == valid
    assert LookupIndexes().check(history).valid == "invalid"


def test_without_indexes_there_is_nothing_to_judge(recorded: Recorded) -> None:
    history = history_of(recorded, look(1, 0, "a"), look(2, 0))
    assert LookupIndexes().check(history).valid == "unknown"
    assert LookupIndexes(required=False).check(history).valid == "valid"
