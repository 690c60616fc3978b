"""Scenarios that run a Maelstrom program on real processes."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Any

import pytest

from splitbrain.harness.scenarios.scenario import Scenario

STRICT = Path(__file__).parents[1] / "harness" / "systems" / "programs" / "strict.py"
real = pytest.mark.usefixtures("real_processes")


def scenario(workload: str, program: Path, *arguments: str, **fields: Any) -> Scenario:
    agent = [sys.executable, str(program), *arguments]
    fields = {"nodes": 3, "servers": 3, "concurrency": 3, "time_limit": 0.1, **fields}
    return Scenario(system="maelstrom", world="netns", workload=workload, agent=agent, **fields)
