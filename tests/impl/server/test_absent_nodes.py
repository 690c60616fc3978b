"""Whole agents in the simulator, while a node is dead or cut off."""

import json

import pytest

from splitbrain import start_cluster
from splitbrain.harness.campaigns.night import plan
from splitbrain.harness.campaigns.night.simulated_order import GATE_SEED
from splitbrain.harness.reading.index.claims import LONG_ABSENCE
from splitbrain.harness.simulation.seeds import run_seed

PLAIN = {"world": "sim", "seed": 1}


@pytest.fixture(autouse=True)
def own_store(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def call(cluster, node, method, path, body=None):
    return json.loads(cluster.request(node, method, f"/v1/{path}", body).body)


def test_a_restarted_server_keeps_an_absent_node_only_for_its_sessions():
    with start_cluster(nodes=3, servers=1, **PLAIN) as cluster:
        cluster.sleep(5)
        sessions = {"TTL": "600s", "NodeChecks": []}, {"TTL": "600s"}
        holder, checked = (call(cluster, "n2", "PUT", "session/create", one)["ID"] for one in sessions)
        rival = call(cluster, "n1", "PUT", "session/create", {"NodeChecks": []})["ID"]
        assert call(cluster, "n2", "PUT", f"kv/job?acquire={holder}", b"holder")
        with cluster.isolate("n2", "n3"):
            cluster.restart("n1")  # before it has seen them fail
            cluster.sleep(190)
            assert not call(cluster, "n1", "PUT", f"kv/job?acquire={rival}", b"rival")
            assert call(cluster, "n1", "GET", f"session/info/{checked}") == []
            assert [one["Status"] for one in call(cluster, "n1", "GET", "health/node/n2")] == ["critical"]
            assert [one["Node"] for one in call(cluster, "n1", "GET", "catalog/nodes")] == ["n1", "n2"]
            call(cluster, "n1", "PUT", f"session/destroy/{holder}")
            cluster.sleep(65)
            assert [one["Node"] for one in call(cluster, "n1", "GET", "catalog/nodes")] == ["n1"]


@pytest.mark.parametrize(
    "bug", ["EndsSessionsOfAbsentNode", pytest.param("DeregistersFailedServer", marks=pytest.mark.nightly)]
)
def test_the_night_finds_a_session_that_ends_with_its_absent_agent(bug):
    rows = [*filter(LONG_ABSENCE.is_run_by, plan.list_order_rows([f"--bug={bug}"], GATE_SEED))]
    ((sweep, seed),) = plan.iter_order(rows)
    assert run_seed(sweep, "leases", seed).key == "leases:early-expiry"


def test_a_transfer_has_consuls_method_and_statuses():
    with start_cluster(nodes=3, **PLAIN) as cluster:
        leader = cluster.leader()
        dead, alive = cluster.others(leader)
        servers = call(cluster, leader, "GET", "operator/raft/configuration")["Servers"]
        paths = {one["Node"]: f"/v1/operator/raft/transfer-leader?id={one['ID']}" for one in servers}
        assert cluster.request(leader, "PUT", paths[alive]).status == 405
        with cluster.kill(dead):
            assert cluster.request(leader, "POST", paths[dead]).status == 500
            assert cluster.leader() == leader
            assert json.loads(cluster.request(leader, "POST", paths[alive]).body) == {"Success": True}


def test_wan_without_a_value_means_the_lan():
    with start_cluster(nodes=2, servers=1, **PLAIN) as cluster:
        assert len(call(cluster, "n2", "GET", "agent/members?wan")) == 2
        assert call(cluster, "n2", "GET", "agent/members?wan=1") == []
        join = f"/v1/agent/join/{call(cluster, 'n1', 'GET', 'agent/self')['Member']['Addr']}?wan"
        assert cluster.request("n2", "PUT", join).status == 200
        assert cluster.request("n2", "PUT", f"{join}=1").status != 200
