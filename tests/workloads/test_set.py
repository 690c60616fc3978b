"""The workload set: a scenario without final reads, as the shrinker tries it, takes no lag for a loss."""

from __future__ import annotations

from typing import Any

import pytest

from splitbrain.harness.history import History, Op
from splitbrain.harness.scenarios.scenario import Scenario

MISSED_AT_ONCE = History(
    [
        Op(0, 0, "invoke", 0, "add", None, 7),
        Op(1, 1, "ok", 0, "add", None, 7),
        Op(2, 2, "invoke", 1, "read", None, None),
        Op(3, 3, "ok", 1, "read", None, []),
    ]
)


@pytest.mark.parametrize(
    ("reads", "final", "valid"),
    [
        ("default", False, "unknown"),
        ("stale", False, "unknown"),
        ("stale", True, "invalid"),
        ("consistent", False, "invalid"),
    ],
)
def test_a_read_that_may_lag_proves_no_loss(reads: Any, final: bool, valid: str) -> None:
    test = Scenario(workload="set", reads=reads, final=final, time_limit=1.0).build_test()
    assert test.workload.checkers(test)[0].check(MISSED_AT_ONCE).valid == valid
