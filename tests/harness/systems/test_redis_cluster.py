"""Redis Cluster's adapter: the number of nodes, outcomes, and changes of a real cluster."""

from __future__ import annotations

import shutil
from pathlib import Path
from unittest.mock import Mock

import pytest

from splitbrain.harness import registry
from splitbrain.harness.store import read_results
from splitbrain.harness.systems import Options
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.redis_cluster import adapter as redis_cluster
from tests.support import sessions

SUITE = Path(__file__).parents[3] / "harness" / "test_promises.py"


def test_each_master_needs_a_replica() -> None:
    pytest.importorskip("redis")
    nodes = ("n1", "n2", "n3", "n4", "n5")
    assert "--nodes=6" in str(
        registry.create_system("redis-cluster").find_setup_problem(Options(nodes, servers=5))
    )


@pytest.mark.parametrize(("was_sent", "outcome"), [(False, Refused), (True, Indeterminate)])
def test_an_error_of_reloading_the_slots_does_not_refuse_a_write_that_was_sent(
    monkeypatch: pytest.MonkeyPatch, was_sent: bool, outcome: type[Exception]
) -> None:
    errors = pytest.importorskip("redis.exceptions")
    down = errors.ClusterDownError("the cluster is down")
    down.__context__ = errors.TimeoutError() if was_sent else None
    monkeypatch.setattr(
        redis_cluster, "_get_shared_client", lambda *_: Mock(execute_command=Mock(side_effect=down))
    )
    with pytest.raises(outcome):
        redis_cluster.ClusterKV(()).write("x", 1)


def test_a_cluster_has_no_sentinels() -> None:
    options = Options(tuple("abcdef"), servers=6, extra={"sentinel.parallel-syncs": "2"})
    assert "no sentinels" in str(registry.create_system("redis-cluster").find_setup_problem(options))


@pytest.mark.nightly
@pytest.mark.parametrize("nemesis", ["maintenance:migration", "membership"])
def test_nodes_agree_on_slots_and_keys_after_changes(nemesis: str, tmp_path: Path) -> None:
    pytest.importorskip("redis")
    if shutil.which("redis-server") is None:
        pytest.skip("redis-server is not installed")
    options = ("--system=redis-cluster", "--workload=ids", "--nodes=6", "--rate=20", "--time-limit=12")
    ran = sessions.run(str(SUITE), *options, f"--nemesis={nemesis}", "--interval=3", cwd=tmp_path)
    results = read_results((tmp_path / "store" / "latest").resolve())
    assert results.outcome in ("valid", "allowed"), ran.stdout
    (replicas,) = (one for one in results.verdicts if one.checker == "replicas")
    assert replicas.valid == "valid"
    assert replicas.details["keys"] > (2 if "migration" in nemesis else 1)


@pytest.mark.nightly
@pytest.mark.parametrize(("system", "nodes"), [("redis", 3), ("redis-cluster", 6)])
def test_a_burst_leaves_a_replica_behind_the_backlog(system, nodes, tmp_path):
    pytest.importorskip("redis")
    if shutil.which("redis-server") is None:
        pytest.skip("redis-server is not installed")
    options = f"--system={system} --nodes={nodes} --workload=set --time-limit=8 --interval=2"
    faults = "--nemesis=maintenance:burst", "--setting=repl-backlog-size=16384"
    ran = sessions.run(str(SUITE), *options.split(), *faults, cwd=tmp_path)
    run = (tmp_path / "store" / "latest").resolve()
    assert read_results(run).outcome == "valid", ran.stdout
    line = registry.create_system(system).search_space.events["a replica fell behind the backlog"]
    assert any(line in log.read_text() for log in run.glob("nodes/*/log"))
