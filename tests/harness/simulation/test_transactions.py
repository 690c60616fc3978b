"""Bugs of transactions are found in whole agents, and called by their names; and what is promised holds."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from splitbrain.checkers.transactions import Transactions
from splitbrain.impl.simulation.watch import ClusterInvariantChecker
from tests.support.mutants.catalogue import MUTANTS

if TYPE_CHECKING:
    from splitbrain.harness.scenarios.scenario import SimulatedRun
    from splitbrain.harness.verdict import Verdict
    from tests.harness.simulation.conftest import Play

SEEDS = range(8)
"""The first of them does, but that changes with the agent's timing."""
SMALL = {"nodes": 3, "servers": 3, "time_limit": 8.0}

NAMED = {
    "ChecksTransactionsWhenProposed": ("lost-update", "G-single-item"),
    "AppliesTransactionsInPart": ("G1a", "dirty-update"),
    "ServesStaleReadOnlyTransactions": ("G-single-item-realtime",),
}


def verdict(played: SimulatedRun) -> Verdict:
    return next(one for one in played.results.verdicts if one.checker == "transactions")


@pytest.mark.parametrize("name", NAMED)
@pytest.mark.nightly(keep=1)
def test_a_bug_of_transactions_is_found_as_the_anomaly_that_it_makes(
    play: Play, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    # Otherwise the run stops at the first partial transaction.
    monkeypatch.setattr(ClusterInvariantChecker, "report_to", lambda self, ledger: None)
    mutant = next(one for one in MUTANTS if one.name == name)
    unnamed = set(NAMED[name])
    for seed in SEEDS:
        played = play(mutant.workload, mutant.nemesis, seed, bug=name, **SMALL | mutant.fields)
        found = verdict(played)
        if found.valid == "invalid":
            unnamed -= {anomaly for anomaly in unnamed if anomaly in found.summary}
            assert played.failure == "invalid: transactions"
            assert all(one.operations for one in found.evidence)
        if not unnamed:
            return
    pytest.fail(f"not named in {len(SEEDS)} seeds: {unnamed}")


@pytest.mark.parametrize("nemesis", ["none", "swarm"])
@pytest.mark.nightly(keep=1)
def test_transactions_are_strict_serializable_under_whatever_faults(play: Play, nemesis: str) -> None:
    for seed in range(2):
        played = play("append", nemesis, seed, **SMALL)
        assert (played.failure, verdict(played).valid) == (None, "valid")


@pytest.mark.parametrize("mutant", [None, "ServesStaleReadOnlyTransactions"])
@pytest.mark.nightly(keep=1)
def test_what_judges_in_the_simulators_process_judges_as_elle_py_does(play: Play, mutant: str | None) -> None:
    played = play("append", "partition", 3, bug=mutant, **SMALL)
    assert verdict(played) == Transactions().check(played.history)


def test_stale_transactions_are_serializable_and_no_more(play: Play) -> None:
    played = play("append", "partition", 0, reads="stale", **SMALL)
    found = verdict(played)
    assert (played.results.outcome, found.valid) == ("allowed", "allowed")
    assert (played.failure, played.shown) == (None, "allowed: transactions")
    assert found.models is not None and found.models.promised == ["serializable"]
    assert set(found.models.broken) <= {"strong-session-serializable", "strict-serializable"}
    assert "realtime" in found.summary


def test_registers_show_stale_transactions_too(play: Play) -> None:
    assert verdict(play("wr", "swarm", 0, **SMALL)).valid == "valid"
    summaries = []
    for seed in SEEDS:
        found = verdict(play("wr", "partition", seed, bug="ServesStaleReadOnlyTransactions", **SMALL))
        summaries.append(found.summary)
        if found.valid == "invalid" and "realtime" in found.summary:
            return
    pytest.fail(f"not found in {len(SEEDS)} seeds: {summaries}")
