"""Snapshots are restored while servers fail and clients go on: each is one entry of the log."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from splitbrain.impl.features import snapshot
from tests.harness.simulation import restoring

if TYPE_CHECKING:
    from tests.harness.simulation.conftest import Play

SEEDS = 2


def run(play: Play, nemesis: str, seed: int) -> str | None:
    """What went wrong."""
    own = f"{restoring.__name__}:"
    small = {"nodes": 3, "servers": 3, "rate": 40.0}
    return play(f"{own}OneRegister", nemesis, seed, system=f"{own}Restoring", **small).failure


def test_a_restore_is_a_write_like_others_whatever_happens_meanwhile(play: Play) -> None:
    assert [run(play, "partition,kill", seed) for seed in range(SEEDS)] == [None] * SEEDS


def test_a_restore_that_lets_indexes_fall_is_found(play: Play, monkeypatch: pytest.MonkeyPatch) -> None:
    """Who compares and sets then overwrites what he has never seen."""
    monkeypatch.setattr(snapshot, "STAMPS", frozenset())
    # The shell's invariants would end the run before the history shows the bug.
    monkeypatch.setattr("splitbrain.impl.simulation.watch.is_left_to_other_checks", lambda make: True)
    assert any((run(play, "none", seed) or "").startswith("invalid: linearizable") for seed in range(6))
