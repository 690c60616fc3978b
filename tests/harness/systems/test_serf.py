"""Serf's adapter: what its agents say of each other, and that they keep to memberlist's formulas."""

from __future__ import annotations

import asyncio
import json
import subprocess
import sys
from pathlib import Path
from typing import cast

import pytest

from splitbrain.harness import store
from splitbrain.harness.systems import Options
from splitbrain.harness.systems.clients import Refused
from splitbrain.harness.systems.serf.adapter import Serf
from splitbrain.harness.worlds import Cluster, CommandResult

OPTIONS = Options(("n1", "n2", "n3"), servers=3)


class Saying:
    """A cluster whose programs all say the same."""

    def __init__(self, status: int, said: str) -> None:
        self.completed = CommandResult(status, said.encode(), b"")

    async def run(self, node: str, argv: list[str]) -> CommandResult:
        return self.completed


def members(cluster: Saying) -> dict[str, str]:
    return asyncio.run(Serf().read_member_statuses(cast(Cluster, cluster), OPTIONS, "n1"))


def test_who_is_leaving_has_left() -> None:
    statuses = {"n1": "alive", "n2": "failed", "n3": "leaving"}
    said = json.dumps({"members": [{"name": name, "status": status} for name, status in statuses.items()]})
    assert members(Saying(0, said)) == {"n1": "alive", "n2": "failed", "n3": "left"}


def test_an_agent_that_does_not_answer_has_no_view() -> None:
    with pytest.raises(Refused, match="does not answer"):
        members(Saying(124, ""))


@pytest.mark.nightly
def test_a_killed_agent_is_seen_failed_in_time_and_nobody_else(tmp_path: Path) -> None:
    missing = Serf().find_setup_problem(OPTIONS)
    if missing is not None:
        pytest.skip(missing)
    command = "test --system=serf --workload=gossip --nemesis=kill --nodes=3 --time-limit=50 --seed=1"
    done = subprocess.run(
        [sys.executable, "-m", "splitbrain.harness.cli", *command.split()],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        timeout=600,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    verdicts = store.read_results((tmp_path / "store" / "latest").resolve()).verdicts
    assert {one.checker: one.valid for one in verdicts}["gossip"] == "valid"
