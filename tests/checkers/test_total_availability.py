"""A node owes its clients an answer while it is cut off, and none while it is dead."""

from __future__ import annotations

import pytest

from splitbrain.checkers.total_availability import TotalAvailability
from splitbrain.harness.history import NEMESIS, History, Op, OpType


@pytest.mark.parametrize(
    ("fault", "error", "outcome", "valid"),
    [
        ("partition", None, "ok", "valid"),
        ("partition", "no leader", "fail", "invalid"),
        ("partition", "the value was not 3", "fail", "valid"),
        ("network", "timeout", "info", "invalid"),
        ("kill", "timeout", "info", "unknown"),
    ],
)
def test_an_operation_during_a_fault(fault: str, error: str | None, outcome: OpType, valid: str) -> None:
    ops = [Op(index, index, "info", NEMESIS, f"start-{fault}") for index in (0, 1)]
    ops += [Op(2, 2, "invoke", 0, "cas"), Op(3, 3, outcome, 0, "cas", error=error)]
    assert TotalAvailability(("the value was not",)).check(History(ops)).valid == valid
