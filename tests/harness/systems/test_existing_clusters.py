"""A set-up refuses a user's cluster whose configuration would lead to a false verdict."""

import asyncio
import json
from types import SimpleNamespace

import pytest

from splitbrain.harness.systems import Options
from splitbrain.harness.systems.patroni import adapter as patroni
from splitbrain.harness.systems.redis_cluster import adapter as redis_cluster
from splitbrain.harness.systems.redis_cluster import topology as redis_topology
from splitbrain.harness.worlds import SetupError

NODES = ("n1", "n2")
CLUSTER = SimpleNamespace(
    nodes=NODES, address=lambda node: f"10.0.0.{node[1]}", is_process_running=lambda node: True
)
REWINDS = {"postgresql": {"use_pg_rewind": True}}


def verify_patroni(monkeypatch, configuration, **settings):
    async def respond(cluster, node, method, path, **_):
        return json.dumps(configuration if path == "config" else {"role": "primary", "state": "running"})

    monkeypatch.setattr(patroni, "_call_rest_api", respond)
    options = Options(nodes=NODES, servers=2, adopted=True, extra=settings)
    return asyncio.run(patroni._verify_existing_configuration(CLUSTER, options, "n1"))


def verify_redis(monkeypatch, address, timeout, settings=None):
    async def respond(cluster, node, *command, **_):
        if command[0] == "CONFIG":
            return ["cluster-node-timeout", timeout]
        return f"a {address}:6379@16379 myself,master - 0 0 1 connected 0-16383"

    monkeypatch.setattr(redis_cluster, "send_command", respond)
    monkeypatch.setattr(redis_topology, "send_command", respond)
    options = Options(nodes=NODES, servers=2, adopted=True, extra=settings)
    asyncio.run(redis_cluster._verify_existing_cluster(CLUSTER, options))
    return redis_cluster.RedisCluster().get_max_recovery_seconds(options)


def test_patroni_must_repair_a_deposed_primary(monkeypatch):
    assert verify_patroni(monkeypatch, REWINDS) == ""
    with pytest.raises(SetupError, match="use_pg_rewind"):
        verify_patroni(monkeypatch, {})


def test_a_longer_ttl_must_be_declared(monkeypatch):
    assert verify_patroni(monkeypatch, {**REWINDS, "ttl": 60}, ttl="60") == ""
    with pytest.raises(SetupError, match="--setting=ttl=60"):
        verify_patroni(monkeypatch, {**REWINDS, "ttl": 60})


def test_the_recovery_bound_follows_the_node_timeout(monkeypatch):
    assert verify_redis(monkeypatch, "10.0.0.1", "15000") > 2 * 15
    assert verify_redis(monkeypatch, "10.0.0.1", "40000", {"cluster-node-timeout": "40000"}) > 2 * 40
    with pytest.raises(SetupError, match="--setting=cluster-node-timeout=40000"):
        verify_redis(monkeypatch, "10.0.0.1", "40000")


def test_every_member_of_a_redis_cluster_must_be_a_node(monkeypatch):
    with pytest.raises(SetupError, match="no node has the address elsewhere"):
        verify_redis(monkeypatch, "elsewhere", "15000")
