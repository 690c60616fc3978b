"""Negative controls: what is broken on purpose is found broken, and the evidence names it.

Those that are nightly have a smaller one in CI: the same checkers reject a recorded history
(`tests/checkers`) or a run in memory (`tests/harness/run/test_replicas.py`).
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest
import real_mutants

from tests.support.privileges import require_fuse


def found_stale_as_allowed(run: Any) -> None:
    """It had its chances, the checker saw them taken, and nobody is accused."""
    verdict = run.verdict("register-partition", "linearizable")
    assert verdict.valid == "allowed", run.output
    assert verdict.models.broken == ["linearizable"]
    assert verdict.details["reads that had to be stale"]
    assert all(evidence.operations for evidence in verdict.evidence)
    assert verdict.evidence[0].summary in run.output
    # Of a key that others deleted meanwhile a search may be all that tells.
    assert any("Stale read" in evidence.summary for evidence in verdict.evidence)
    assert (run.exit_code, "1 xfailed" in run.output) == (0, True)


def test_stale_reads_of_proconsul_are_found_not_linearizable(suite: Callable[..., Any]) -> None:
    found_stale_as_allowed(
        suite("--nemesis=partition", "--workload=register", "--reads=stale", "--time-limit=12")
    )


@pytest.mark.nightly
@pytest.mark.usefixtures("etcd")
def test_serializable_reads_of_etcd_are_found_not_linearizable(suite: Callable[..., Any]) -> None:
    # Long enough for partitions that outlast an election and the timeouts of clients that hang meanwhile.
    found_stale_as_allowed(
        suite(
            "--system=etcd", "--nemesis=partition", "--workload=register", "--reads=stale", "--time-limit=30"
        )
    )


@pytest.mark.nightly
@pytest.mark.usefixtures("etcd")
@pytest.mark.parametrize(("agent", "outcome"), [("etcd --unsafe-no-fsync", "allowed"), ("etcd", "valid")])
def test_etcd_loses_acknowledged_writes_by_a_power_cut_unless_it_syncs(
    suite: Callable[..., Any], agent: str, outcome: str
) -> None:
    # Before the kernel has written the first files, a power cut leaves no cluster that could show a loss.
    run = suite(
        *("--system=etcd", f"--agent={agent}", "--nodes=3", "--workload=set", "--rate=20"),
        *("--nemesis=power:all[start=33 duration=1]", "--time-limit=36"),
    )
    assert run.results("set-power").outcome == outcome, run.output
    assert ("Lost: " in run.output) == (outcome == "allowed")


@pytest.mark.nightly
@pytest.mark.parametrize(
    "bug",
    [
        # Bug 1 shows only if an election wins a race with a reboot, which a busy machine decides otherwise.
        pytest.param(one, id=one.name, marks=[pytest.mark.alone] if one.number == 1 else [])
        for one in real_mutants.MUTANTS
        if one.number in (1, 4, 16, 17, 79, 81, 82, 85)
    ],
)
def test_a_bug_of_proconsul_that_takes_a_harsh_fault_is_found(bug: real_mutants.Mutant) -> None:
    """Chance decides what a power cut takes, and which bit changes."""
    require_fuse()
    result = real_mutants.search(bug, runs=10)
    assert result.is_found, result.runs


@pytest.mark.nightly
def test_a_leader_that_acknowledges_before_replication_loses_writes_and_the_checker_says_which(
    suite: Callable[..., Any],
) -> None:
    run = suite(
        "--nemesis=partition",
        "--workload=set",
        "--time-limit=12",
        "--op-timeout=1",  # some end by themselves, and the rest serve nobody any more
        "--bug=AcknowledgesBeforeReplication",
    )
    assert run.exit_code == 1, run.output
    verdict = run.verdict("set-partition", "set-full")
    assert verdict.valid == "invalid"
    # The bug may crash a majority. Without a read after the recovery, a missing write is only a stale read.
    has_crashed = any(one.kind == "crash" for one in run.results("set-partition").problems)
    lost = [one for one in verdict.evidence if one.kind == "lost" or (has_crashed and one.kind == "stale")]
    assert lost, verdict
    assert all(evidence.operations for evidence in lost)


@pytest.mark.nightly
def test_a_node_that_keeps_what_the_others_never_committed_is_found(suite: Callable[..., Any]) -> None:
    run = suite(
        "--nemesis=partition",
        "--workload=set",
        "--bug=KeepsConflictingEntries",
    )
    assert run.exit_code == 1, run.output
    replicas = run.verdict("set-partition", "replicas")
    assert replicas.valid == "invalid" and "missing on" in replicas.evidence[0].summary


@pytest.mark.nightly
def test_an_agent_that_never_refutes_is_caught(suite: Callable[..., Any]) -> None:
    run = suite("--nemesis=partition", "--workload=gossip", "--bug=NeverRefutes")
    assert run.exit_code == 1, run.output
    assert run.verdict("gossip-partition", "gossip").valid == "invalid"
