"""What is promised is kept, and found kept, under every fault: on proconsul, and on etcd, a foreigner.

CI has each workload under partitions, here or by the README's own command (`suite.main_job`),
and a kill. The other faults are nightly, and other workloads of etcd than its transactions.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from splitbrain.checkers.locks import Locks
from splitbrain.harness.history import History
from tests.support.privileges import require_fuse

NIGHTLY = pytest.mark.nightly


@pytest.mark.parametrize(
    ("nemesis", "workload"),
    [
        ("partition,kill", "register"),
        pytest.param("partition,kill", "set", marks=NIGHTLY),
        pytest.param("kill", "register,set", marks=NIGHTLY),
        pytest.param("pause", "register,set", marks=NIGHTLY),
        pytest.param("clock", "register,leader", marks=NIGHTLY),
        pytest.param("power,disk", "register,set", marks=NIGHTLY),
        pytest.param("crash-point", "register,set", marks=NIGHTLY),
        pytest.param("syscall", "register,set", marks=NIGHTLY),
    ],
)
def test_proconsul_keeps_its_promises_under(nemesis: str, workload: str, suite: Callable[..., Any]) -> None:
    run = suite(f"--nemesis={nemesis}", f"--workload={workload}", "--time-limit=10")
    assert run.exit_code == 0, run.output


@NIGHTLY
@pytest.mark.parametrize("nemesis", ["kill", "pause"])
def test_the_gossip_of_proconsul_finds_the_dead_and_only_the_dead_under(
    nemesis: str, suite: Callable[..., Any]
) -> None:
    run = suite(f"--nemesis={nemesis}", "--workload=gossip")
    assert run.exit_code == 0, run.output


@pytest.mark.parametrize("reads", ["consistent", "stale"])
@pytest.mark.nightly
def test_sessions_and_servers_are_served_as_their_reads_promise(
    reads: str, suite: Callable[..., Any]
) -> None:
    run = suite("--nemesis=partition", "--workload=session", f"--reads={reads}", "--time-limit=8")
    assert run.exit_code == 0, run.output
    assert run.verdict("session-partition", "servers").valid == "valid"
    broken = run.verdict("session-partition", "sessions").details["violations"]["read-your-writes"]
    # What is not promised is seen all the same: Consul says so of its stale reads.
    assert (broken > 0) == (reads == "stale")


@pytest.mark.nightly
def test_watches_are_woken_under_partition(suite: Callable[..., Any]) -> None:
    run = suite("--nemesis=partition", "--workload=watch", "--time-limit=6")
    assert run.exit_code == 0, run.output
    assert run.verdict("watch-partition", "watch").details["woken"] > 20


@pytest.mark.nightly
def test_client_agents_forward_to_servers_under_partition(suite: Callable[..., Any]) -> None:
    run = suite("--nemesis=partition", "--workload=register", "--nodes=5", "--servers=3", "--time-limit=10")
    assert run.exit_code == 0, run.output


@NIGHTLY
@pytest.mark.usefixtures("etcd")
@pytest.mark.parametrize("nemesis", ["partition", "kill", "pause", "clock", "membership"])
def test_etcd_keeps_its_promises_under(nemesis: str, suite: Callable[..., Any]) -> None:
    run = suite("--system=etcd", f"--nemesis={nemesis}", "--workload=register,set", "--time-limit=15")
    assert run.exit_code == 0, run.output


@NIGHTLY
@pytest.mark.usefixtures("etcd")
@pytest.mark.parametrize("system", ["proconsul", "etcd"])
def test_a_store_on_full_disks_refuses_and_comes_back(system: str, suite: Callable[..., Any]) -> None:
    require_fuse()
    run = suite(f"--system={system}", "--nemesis=broken-disk:all", "--workload=set", "--time-limit=15")
    assert run.exit_code == 0, run.output
    history = History.read(run.store / "set-broken-disk-all" / "latest" / "history.jsonl")
    full, room = (
        [event.time for event in history.ops if event.f == f"{what}-disk" and event.type == "info"][1]
        for what in ("start", "stop")
    )
    adds = [(event.time, event.type) for event in history.ops if event.f == "add" and event.type != "invoke"]
    assert any(full < at < room and kind != "ok" for at, kind in adds)
    assert any(room < at and kind == "ok" for at, kind in adds)


@NIGHTLY
@pytest.mark.usefixtures("etcd")
def test_a_lock_of_etcd_has_two_holders_at_a_time_and_its_revisions_tell_them_apart(
    suite: Callable[..., Any],
) -> None:
    run = suite("--system=etcd", "--nemesis=clock,pause", "--workload=lock", "--time-limit=15")
    assert run.exit_code == 0, run.output
    history = History.read(run.store / "lock-clock-pause" / "latest" / "history.jsonl")
    without_tokens = Locks().check(history)
    assert without_tokens.valid == "invalid"
    assert without_tokens.summary.startswith("Two holders at once")


@pytest.mark.nightly
def test_transactions_of_proconsul_are_strict_serializable(suite: Callable[..., Any]) -> None:
    run = suite("--nemesis=partition,kill", "--workload=append", "--time-limit=8")
    assert run.exit_code == 0, run.output
    assert run.verdict("append-partition-kill", "transactions").valid == "valid"


@pytest.mark.nightly
@pytest.mark.usefixtures("etcd")
def test_transactions_of_etcd_are_strict_serializable(suite: Callable[..., Any]) -> None:
    run = suite("--system=etcd", "--nemesis=partition", "--workload=append", "--time-limit=8")
    assert run.exit_code == 0, run.output
    assert run.verdict("append-partition", "transactions").valid == "valid"
