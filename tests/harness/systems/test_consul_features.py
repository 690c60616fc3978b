"""The features, configuration styles and operator actions of the proconsul adapter, seen from outside."""

import asyncio
import json
from dataclasses import replace
from random import Random
from types import SimpleNamespace

import pytest

from splitbrain.harness.simulation.seeds import SweepPlan
from splitbrain.harness.systems import Options
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.consul_api import probes as probes
from splitbrain.harness.systems.consul_api import stray_messages
from splitbrain.harness.systems.consul_api.dns import query_dns
from splitbrain.harness.systems.consul_api.http import call_agent
from splitbrain.harness.systems.consul_api.syntax import (
    draw_address_template,
    draw_config_files,
    format_interfaces,
)
from splitbrain.harness.systems.proconsul.adapter import Proconsul
from splitbrain.harness.systems.support.certificates import make_client_context
from splitbrain.harness.trust.settings import is_harmless_setting
from splitbrain.harness.worlds.sim import Sim
from splitbrain.impl.gossip.lzw import decompress
from splitbrain.impl.net.address_templates import expand_templates
from splitbrain.impl.settings.load import load_agent_config

OPTIONS = Options(("n1", "n2", "n3"), 3, extra={"features": "acl,dns,encrypt,tls", "config_style": "3"})


def run_on_cluster(directory, work, options=OPTIONS):
    world, system = Sim(), Proconsul()

    async def main():
        cluster = await world.open(options.nodes, directory, 1)

        async def perform(operation):
            await system.perform_maintenance_operation(cluster, options, "n1", operation)

        try:
            for node in options.nodes:
                await system.start(cluster, options, node)
            await system.await_ready(cluster, options, 30)
            await work(system, cluster, perform)
        finally:
            await cluster.close()

    world.run(main())


async def fetch(cluster, path, **options):
    return json.loads((await call_agent(cluster, OPTIONS, "n1", "GET", path, **options)).body)


def test_features_and_operations_take_effect(tmp_path):
    async def work(system, cluster, perform):
        with pytest.raises(Refused, match="403"):
            await fetch(cluster, "/v1/kv/x", token="anonymous")
        assert (await query_dns(cluster, "n2", "n1.node.consul", "A")).answer[0][0].address == "10.0.0.1"
        server = make_client_context("server.dc1.consul")
        contexts = server, make_client_context("client.dc1.consul"), make_client_context(None), None
        access = [await probes.probe_rpc_access(cluster, "n1", one) for one in contexts]
        assert access == ["server", "agent", "none", "none"]
        access = [await probes.probe_https_access(cluster, "n1", one) for one in contexts]
        assert access == ["agent", "agent", "none", "none"]
        for operation in ("reload", "autopilot", "agent-token", "snapshot"):
            await perform(operation)
        assert await probes.fetch_certificate_serial(cluster, "n1", 8300, server) == 2
        assert (await fetch(cluster, "/v1/operator/autopilot/configuration"))["MaxTrailingLogs"] == 50
        assert "updated the agent's token: agent" in cluster.get_log_path("n1").read_text()

    run_on_cluster(tmp_path, work)


@pytest.mark.parametrize("removal", ["remove-peer", "force-leave", "prune"])
def test_a_dead_server_is_removed_and_delays_the_key_rotation_until_it_returns(tmp_path, removal):
    async def work(system, cluster, perform):
        await cluster.kill("n3")
        await asyncio.sleep(6)
        await perform(removal)
        with pytest.raises((Refused, Indeterminate)):
            await perform("key-rotation")
        assert await probes.ping_gossip(cluster, "n2", 1, (0, 1)) == (True, 0)
        assert len(await fetch(cluster, "/v1/status/peers")) == 2
        await system.start(cluster, OPTIONS, "n3")
        await system.await_ready(cluster, OPTIONS, 30)
        await perform("key-rotation")
        pings = [await probes.ping_gossip(cluster, "n3", key, (0, 1)) for key in (None, 0, 1)]
        assert pings == [(False, 1), (False, 1), (True, 1)]

    run_on_cluster(tmp_path, work)


@pytest.mark.parametrize("removal", ["force-leave", "prune"])
def test_the_two_sides_of_a_partition_do_not_forget_each_other(tmp_path, removal):
    options = Options(("n1", "n2"), 1)

    async def work(system, cluster, perform):
        await asyncio.sleep(5)
        await cluster.cut([("n1", "n2"), ("n2", "n1")])
        await asyncio.sleep(10)
        await perform("prune")
        with pytest.raises(Refused, match="every other member"):
            await system.perform_maintenance_operation(cluster, options, "n2", removal)
        await cluster.cut([])
        await system.await_ready(cluster, options, 30)

    run_on_cluster(tmp_path, work, options)


def test_a_transfer_and_a_join_are_aimed_at_a_dead_server(tmp_path):
    async def work(system, cluster, perform):
        leader = await system.fetch_leader_node(cluster, OPTIONS)
        await cluster.kill("n2" if leader == "n3" else "n3")
        await asyncio.sleep(6)
        began = asyncio.get_running_loop().time()
        await perform("transfer-leader")
        assert asyncio.get_running_loop().time() - began >= 1, "the leader waits for an election timeout"
        await perform("join")
        assert await system.fetch_leader_node(cluster, OPTIONS) == leader

    run_on_cluster(tmp_path, work)


def test_a_transfer_needs_only_the_fields_that_consul_reports(monkeypatch):
    servers = [{"ID": name, "Voter": True, "Leader": name == "a"} for name in "ab"]
    paths = []

    async def call_consul(cluster, options, node, method, path):
        paths.append(f"{method} {path}")
        return SimpleNamespace(body=json.dumps({"Servers": servers}))

    monkeypatch.setattr("splitbrain.harness.systems.consul_api.operator.call_agent", call_consul)
    asyncio.run(Proconsul().perform_maintenance_operation(None, OPTIONS, "n1", "transfer-leader"))
    assert paths[-1] == "POST /v1/operator/raft/transfer-leader?id=b"


def test_a_server_catches_up_with_tiny_sizes(tmp_path):
    sizes = {"snapshot_chunk_bytes": 50, "segment_bytes": 1, "rpc_part_bytes": 9, "read_bytes": 7}
    sizes |= {"lost_chunk": 1, "rpc_calls_max": 1}
    settings = {"raft_snapshot_threshold": "8", "raft_snapshot_interval": "1s", "raft_trailing_logs": "0"}
    options = replace(OPTIONS, extra=settings | {"test_sizes": json.dumps(sizes)})

    async def work(system, cluster, perform):
        await cluster.kill("n3")
        await asyncio.sleep(3)
        for number in range(10):
            await call_agent(cluster, options, "n1", "PUT", f"/v1/kv/{number}", number)
        await asyncio.sleep(2)
        await system.start(cluster, options, "n3")
        await system.await_ready(cluster, options, 30)
        await asyncio.sleep(2)
        assert "restoring a snapshot" in cluster.get_log_path("n3").read_text()
        assert len(await system.read_local_replica(cluster, options, "n3")) == 10
        segments = [name for name in cluster._nodes["n1"].disk.list_file_names() if name.startswith("log-")]
        assert int(segments[-1].removeprefix("log-"), 16) > 10

    run_on_cluster(tmp_path, work, options)


def test_stray_messages_change_nothing_and_every_form_of_ping_is_read(tmp_path):
    async def work(system, cluster, perform):
        server = make_client_context("server.dc1.consul")
        for seed in range(150):
            await probes.send_stray_messages(cluster, "n1", 0, server, Random(seed))
        assert cluster.violation is None and not cluster.exits
        log = cluster.get_log_path("n1").read_text()
        assert "Traceback" not in log
        for refusal in ("dropped a Serf message", "another datacenter", "not a call", "not a Raft message"):
            assert refusal in log
        assert await system.read_member_statuses(cluster, OPTIONS, "n1") == dict.fromkeys(
            OPTIONS.nodes, "alive"
        )
        for form in probes.PING_FORMS:
            assert await probes.ping_gossip(cluster, "n1", 0, (0,), form=form) == (True, 0)

    run_on_cluster(tmp_path, work)


@pytest.mark.parametrize(
    "data", [b"a", b"a" * 500, Random(0).randbytes(1500)], ids=["one", "repeats", "wide"]
)
def test_compressed_data_can_be_decompressed(data):
    assert decompress(stray_messages.compress(data), 2000) == data


def test_a_healthy_cluster_rotates_its_key_although_gossip_misses_members(tmp_path):
    async def work(system, cluster, perform):
        for _ in range(20):
            await perform("key-rotation")
        assert await probes.ping_gossip(cluster, "n8", 20, (19, 20)) == (True, 20)

    nodes = tuple(f"n{number}" for number in range(1, 9))
    run_on_cluster(tmp_path, work, Options(nodes, 1, extra={"features": "encrypt"}))


def test_all_styles_mean_the_same_configuration(tmp_path, monkeypatch):
    cluster = SimpleNamespace(address=lambda node: f"10.0.0.{node[1]}", get_home_directory=str)
    config = Proconsul()._build_config(cluster, OPTIONS, "n1")
    expected, _ = load_agent_config(["-hcl", json.dumps(config)])
    monkeypatch.setenv("PROCONSUL_INTERFACES", format_interfaces("10.0.0.1"))
    for seed in range(50):
        home = tmp_path / str(seed)
        (home / "conf.d").mkdir(parents=True)
        template = draw_address_template("10.0.0.1", Random(seed))
        files, arguments = draw_config_files(config | {"bind_addr": template}, str(home), str(seed))
        for name, data in files.items():
            (home / name).write_bytes(data)
        assert load_agent_config(arguments)[0] == expected


def test_wrong_interfaces_are_named(monkeypatch):
    monkeypatch.setenv("PROCONSUL_INTERFACES", "eth0")
    with pytest.raises(ValueError, match="PROCONSUL_INTERFACES: 'eth0' is not like"):
        expand_templates("{{ GetPrivateIP }}")


@pytest.mark.parametrize(
    ("change", "error"),
    [
        ({"extra": {"features": "acls"}}, "no feature 'acls'"),
        ({"extra": {"config_style": "hcl"}}, "give a whole number"),
        ({"adopted": True}, "need agents that the harness configures"),
        ({"upgrade_to": ["features=acl"]}, "cannot change the features"),
    ],
)
def test_wrong_settings_are_refused(change, error):
    assert error in Proconsul().find_setup_problem(replace(OPTIONS, **change))


def test_workloads_and_named_operations_add_their_features():
    plan = SweepPlan(workloads=(), nemesis="maintenance:agent-token", extra={"features": "dns"})
    features = plan.build_test_record("security", 1).extra["features"]
    assert features == "acl,dns,encrypt,tls"
    assert is_harmless_setting(Proconsul(), "features", features)
