"""Logs with offsets: each anomaly has a history that shows it, and a log's freedoms raise no alarm."""

from __future__ import annotations

from typing import Any

import pytest

from splitbrain.checkers.offsets import Offsets
from splitbrain.harness.history import History, Op, OpType
from splitbrain.harness.verdict import Verdict

Done = tuple[int, str, Any, OpType, Any]


def send(message: str, offset: int, process: int = 0, outcome: OpType = "ok") -> Done:
    return process, "send", message, outcome, [offset, message] if outcome == "ok" else message


def poll(start: int, records: str, f: str = "poll") -> Done:
    """Records as "0a 1b"."""
    return 9, f, None, "ok", {"from": start, "records": [[int(one[0]), one[1]] for one in records.split()]}


def resume(offset: int | None) -> Done:
    return 9, "resume", None, "ok", offset


def judged(operations: list[Done]) -> Verdict:
    ops: list[Op] = []
    for process, f, argument, outcome, result in operations:
        ops.append(Op(len(ops), len(ops), "invoke", process, f, "k", argument))
        ops.append(Op(len(ops), len(ops), outcome, process, f, "k", result))
    return Offsets().check(History(ops))


@pytest.mark.parametrize(
    ("kind", "operations"),
    [
        ("inconsistent offset", [send("a", 0), send("b", 0, process=1)]),
        ("duplicate", [send("a", 0), poll(0, "0a 1a")]),
        ("unexpected message", [send("a", 0, outcome="fail"), poll(0, "0a")]),
        ("unexpected message", [poll(0, "0a"), send("a", 0)]),
        ("nonmonotonic send", [send("a", 1), send("b", 0)]),
        ("nonmonotonic poll", [send("a", 0), send("b", 1), poll(0, "1b 0a")]),
        ("nonmonotonic poll", [send("a", 0), poll(1, "0a")]),
        ("skipped message", [send("a", 0), send("b", 1), poll(0, "1b")]),
        ("skipped message", [send("b", 1), poll(0, "1b"), send("a", 0, process=1)]),
        ("early commit", [send("a", 0), send("b", 1), poll(0, "0a"), resume(2)]),
        ("lost message", [send("a", 0), poll(0, "0a", "drain"), poll(0, "", "drain")]),
        ("lost message", [send("a", 0, outcome="info"), poll(0, "0a"), poll(0, "", "drain")]),
        ("lost message", [send("a", 0), poll(0, "0a"), poll(0, "", "drain")]),
    ],
)
def test_an_anomaly_is_found_and_named(kind: str, operations: list[Done]) -> None:
    verdict = judged(operations)
    assert verdict.valid == "invalid"
    assert [one.details["kind"] for one in verdict.evidence] == [kind]


def test_gaps_stale_polls_lost_commits_and_crashed_sends_are_valid() -> None:
    sends = [send("a", 2), send("b", 5), send("c", 7, 1, "info"), send("d", 8, 2, "info")]
    polls = [poll(0, ""), poll(0, "2a"), resume(5), resume(None), poll(0, "2a 5b 7c", "drain")]
    assert judged([poll(0, "", "drain"), *sends, *polls]).valid == "valid"


@pytest.mark.parametrize("operations", [[], [poll(0, "")], [send("a", 0), poll(0, "")]])
def test_a_message_that_no_client_looked_for_is_not_known_to_be_there(operations: list[Done]) -> None:
    assert judged(operations).valid == "unknown"
