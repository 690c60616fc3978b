"""Message faults on real links, seen from the nodes."""

import asyncio
from pathlib import Path
from random import Random

import pytest

from splitbrain.harness.generator import Operation
from splitbrain.harness.run.audit import FaultVerifier
from splitbrain.harness.systems import Options
from splitbrain.harness.systems.memory.adapter import Memory
from splitbrain.harness.test import Environment
from splitbrain.harness.worlds import InjectionError
from splitbrain.harness.worlds.conformance import ProbeClient
from splitbrain.harness.worlds.conformance.suite import ALL_LINKS, NODES, PATIENCE_SECONDS
from splitbrain.harness.worlds.netns.cluster import Netns
from splitbrain.nemesis import FaultTiming, NemesisError
from splitbrain.nemesis.network import NetworkNemesis
from splitbrain.nemesis.pause import PauseNemesis
from splitbrain.nemesis.selection import build_package


def run_on_probes(directory, scenario):
    async def main():
        cluster = await Netns().open(NODES, directory)
        try:
            probes, verifier = ProbeClient(cluster), FaultVerifier(cluster)
            await probes.start()
            await verifier.record_working_links()
            environment = Environment(cluster, Memory(), Options(NODES, servers=3), Random(1), one="n2")

            async def inject(nemesis, f, value=None):
                completion = await nemesis.invoke(environment, Operation(f, value))
                await verifier.verify_fault(f, completion)
                return completion

            await scenario(probes, inject, verifier)
        finally:
            await cluster.close()

    asyncio.run(main())


@pytest.mark.usefixtures("real_processes")
def test_a_paused_node_gets_its_messages_in_another_order_and_other_faults_stay(tmp_path):
    async def scenario(probes, inject, verifier):
        pause, network = PauseNemesis(), NetworkNemesis()
        await inject(network, "start-network", {"links": [["n1", "n3"]], "lost": 1.0})
        started = await inject(pause, "start-pause", "held-one")
        assert started == {"target": "held-one", "nodes": ["n2"], "held": True}
        tags = [f"message {number}" for number in range(30)]
        for tag in tags:
            await probes.ask("n1", "send", probes.cluster.address("n2"), tag, 1)
        await inject(pause, "stop-pause")
        async with asyncio.timeout(PATIENCE_SECONDS):
            while not set(tags) <= (received := await probes.ask("n2", "received")).keys():
                pass
        assert [tag for tag in received if tag in tags] != tags
        await probes.assert_only_links_work(set(ALL_LINKS) - {("n1", "n3")})
        assert await inject(pause, "start-pause", started) == started, "a replay holds the messages too"
        await inject(network, "stop-network")
        await verifier.verify_fault("start-pause", started)

    run_on_probes(tmp_path, scenario)


@pytest.mark.usefixtures("real_processes")
def test_a_hold_is_verified_and_healed(tmp_path):
    async def scenario(probes, inject, verifier):
        network = NetworkNemesis()
        started = await inject(network, "start-network", {"links": "from-one", "held": True})
        await probes.assert_only_links_work({link for link in ALL_LINKS if link[0] != "n2"})
        await inject(network, "stop-network")
        await probes.assert_only_links_work(ALL_LINKS)
        with pytest.raises(InjectionError, match="recorded as held"):
            await verifier.verify_fault("start-network", started)

    run_on_probes(tmp_path, scenario)


@pytest.mark.usefixtures("real_processes")
def test_nodes_whose_messages_will_be_held_avoid_bbr_and_the_host_is_unchanged(tmp_path):
    setting = Path("/proc/sys/net/ipv4/tcp_congestion_control")

    async def read_on_node():
        world = Netns()
        world.needed = frozenset({"message order"})
        cluster = await world.open(["n1"], tmp_path)
        try:
            return (await cluster.run("n1", ["cat", str(setting)])).stdout.decode()
        finally:
            await cluster.close()

    before = setting.read_text()
    assert asyncio.run(read_on_node()) == ("reno\n" if before.startswith("bbr") else before)
    assert setting.read_text() == before


@pytest.mark.parametrize("name", ["pause:held-leader", "network:held", "network:held=true+links=leader"])
def test_a_world_without_holds_says_so(name):
    with pytest.raises(NemesisError, match="the world cannot hold the messages on a link"):
        build_package(
            name, capabilities=frozenset({"pause", "loss"}), nodes=3, timing=FaultTiming(20), seed=1
        )


@pytest.mark.usefixtures("real_processes")
def test_a_pause_leaves_out_a_node_that_ends_first(tmp_path, monkeypatch):
    async def scenario(probes, inject, verifier):
        pause = probes.cluster.pause

        async def kill_and_pause(node):
            await probes.cluster.kill(node)
            await pause(node)

        monkeypatch.setattr(probes.cluster, "pause", kill_and_pause)
        assert (await inject(PauseNemesis(), "start-pause", "one"))["nodes"] == []

    run_on_probes(tmp_path, scenario)
