"""A node owes its clients an answer while it is cut off, and none while it is dead."""

from __future__ import annotations

import pytest

from splitbrain.checkers.total_availability import TotalAvailability
from splitbrain.harness.history import NEMESIS, History, Op, OpType


@pytest.mark.parametrize(
    ("fault", "f", "outcome", "valid"),
    [
        ("partition", "read", "ok", "valid"),
        ("partition", "read", "fail", "invalid"),
        ("partition", "cas", "fail", "valid"),
        ("network", "cas", "info", "invalid"),
        ("kill", "read", "info", "unknown"),
    ],
)
def test_an_operation_during_a_fault(fault: str, f: str, outcome: OpType, valid: str) -> None:
    ops = [Op(index, index, "info", NEMESIS, f"start-{fault}") for index in (0, 1)]
    ops += [Op(2, 2, "invoke", 0, f), Op(3, 3, outcome, 0, f)]
    assert TotalAvailability().check(History(ops)).valid == valid
