"""The nemesis `network` on real links: what comes and goes is seen to."""

from __future__ import annotations

import asyncio
from itertools import groupby
from pathlib import Path
from random import Random

import pytest

from splitbrain.harness.generator import Operation
from splitbrain.harness.systems import Options
from splitbrain.harness.systems.memory.adapter import Memory
from splitbrain.harness.test import Environment
from splitbrain.harness.worlds.conformance import ProbeClient
from splitbrain.harness.worlds.conformance.suite import ALL_LINKS, NODES
from splitbrain.harness.worlds.netns.cluster import Netns
from splitbrain.nemesis.network import NetworkNemesis


@pytest.mark.usefixtures("real_processes")
def test_links_that_flap_are_cut_and_whole_by_turns_until_they_are_healed(tmp_path: Path) -> None:
    async def main() -> None:
        cluster = await Netns().open(NODES, tmp_path)
        try:
            probes, network = ProbeClient(cluster), NetworkNemesis()
            await probes.start()
            environment = Environment(cluster, Memory(), Options(NODES, servers=3), Random(1))
            fault = {"links": "all", "lost": 1.0, "flap_seconds": 0.1}
            await network.invoke(environment, Operation("start-network", fault))
            sent: list[str] = []
            turns: list[bool] = []
            async with asyncio.timeout(10):
                while turns[:5] != [False, True, False, True, False]:
                    sent.append(f"datagram {len(sent)}")
                    await probes.ask("n1", "send", cluster.address("n2"), sent[-1], 1)
                    received = await probes.ask("n2", "received")
                    turns = [arrived for arrived, _ in groupby(one in received for one in sent)]
            await network.invoke(environment, Operation("stop-network"))
            await probes.assert_only_links_work(ALL_LINKS)
        finally:
            await cluster.close()

    asyncio.run(main())
