"""Nodes that end with different copies have broken a promise, whatever clients saw."""

from __future__ import annotations

from typing import Any

import pytest

from splitbrain.checkers.replicas import Replicas
from splitbrain.harness.history import COMPARE, NEMESIS, History, Op
from splitbrain.harness.verdict import Verdict

EQUAL = {"nodes": ["n1", "n2", "n3"], "keys": 1204, "waited": 0.2, "differences": {}}
DIFFERENT = {
    **EQUAL,
    "waited": 10.2,
    "differing": 2,
    "differences": {
        "r1": {"n1": [17, 120], "n2": [12, 99], "n3": [17, 120]},
        "r2": {"n1": [None, 0], "n2": [5, 30], "n3": [5, 31]},
    },
}


def check(value: Any, error: str | None = None) -> Verdict:
    events = [Op(i, i, "info", NEMESIS, COMPARE, value=value if i else None, error=error) for i in range(2)]
    return Replicas().check(History(events))


def test_copies_that_still_differ_are_a_violation_that_names_key_nodes_and_values() -> None:
    verdict = check(DIFFERENT)
    assert (verdict.valid, verdict.outcome) == ("invalid", "safety")
    assert {one.kind for one in verdict.evidence} == {"diverged"}
    assert verdict.summary.startswith("2 of 1,204 keys still differ from node to node 10.2 s after")
    assert [(one.key, one.summary) for one in verdict.evidence] == [
        ("r1", "Key r1 is 17 (version 120) on n1 n3, and 12 (version 99) on n2."),
        ("r2", "Key r2 is missing on n1, and 5 (version 30) on n2, and 5 (version 31) on n3."),
    ]


def test_equal_copies_are_valid() -> None:
    verdict = check(EQUAL)
    assert (verdict.valid, verdict.summary) == (
        "valid",
        "All 3 nodes ended with equal copies (stored entries: 1,204).",
    )


@pytest.mark.parametrize(
    ("value", "error"), [({**EQUAL, "silent": {"n4": "no answer"}}, None), (None, "not done within 60 s")]
)
def test_a_node_that_was_not_heard_leaves_doubt(value: Any, error: str | None) -> None:
    verdict = check(value, error)
    assert (verdict.valid, verdict.outcome) == ("unknown", "safety" if error else "liveness")


def test_a_difference_weighs_more_than_a_node_that_was_not_heard() -> None:
    assert check({**DIFFERENT, "silent": {"n4": "no answer"}}).valid == "invalid"


def test_a_history_that_ends_before_leaves_doubt() -> None:
    assert Replicas().check(History([])).valid == "unknown"


@pytest.mark.parametrize(
    ("n2_copy", "n2_outcome", "silent", "excuses"),
    [
        ([12, 99], "ok", {}, None),
        ([12, 99], "ok", {"n4": "not running"}, ["crash"]),
        ([12, 99], "info", {}, ["crash", "crowded", "recovery"]),
        ([12, 120], "info", {"n4": "not running"}, None),
    ],
)
def test_only_a_copy_that_could_not_catch_up_has_an_excuse(recorded, n2_copy, n2_outcome, silent, excuses):
    differences = {"r1": {"n1": [17, 120], "n2": n2_copy, "n3": [17, 120]}}
    history = recorded(
        (1, 0, "invoke", "read", None, "r1", "n2"),
        (2, 0, "ok", "read", 12, "r1", "n2"),
        *[(3, NEMESIS, "info", "start-kill", "one")] * 2,
        *[(4, NEMESIS, "info", "stop-kill")] * 2,
        (5, 0, "invoke", "read", None, "r1", "n2"),
        (6, 0, n2_outcome, "read", 12, "r1", "n2"),
        (7, NEMESIS, "info", COMPARE),
        (8, NEMESIS, "info", COMPARE, {**DIFFERENT, "differences": differences, "silent": silent}),
    )
    verdict = Replicas().check(history)
    assert (verdict.valid, verdict.details.get("excused by")) == ("invalid", excuses)
