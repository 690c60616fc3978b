"""Simulated runs for tests."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from splitbrain.harness.scenarios.scenario import SimulatedRun, simulate_seed
from splitbrain.harness.simulation.sweep import SweepPlan

Play = Callable[..., SimulatedRun]


@pytest.fixture(scope="session")
def play() -> Play:
    """Runs what a seed draws: `play("register", "partition", 7)`; keywords are `SweepPlan`'s."""

    def played(workload: str, nemesis: str, seed: int, **fields: Any) -> SimulatedRun:
        fields = {"time_limit": 15.0, **fields}
        return simulate_seed(
            SweepPlan(workloads=(workload,), nemesis=nemesis, **fields).build_test_record(workload, seed)
        )

    return played
