"""The nodes' own copies show what no client's history does."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from splitbrain.impl.program import AgentRunner

if TYPE_CHECKING:
    from tests.harness.simulation.conftest import Play


def test_a_node_that_keeps_what_the_others_never_committed_is_found_though_no_client_saw_it(
    play: Play, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(Path(__file__).parents[3])
    monkeypatch.delattr(AgentRunner, "watch")  # as on real machines, where nobody looks into the agents
    found = []
    for seed in range(6):
        played = play("set", "partition", seed, bug="KeepsConflictingEntries", rate=20.0)
        found.append({one.checker for one in played.results.verdicts if one.valid != "valid"})
        if found[-1] == {"replicas"} and not played.results.problems:
            assert played.results.outcome == "invalid"
            return
    pytest.fail(f"no seed in which it alone finds the bug: {found}")
