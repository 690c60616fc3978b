"""Containers get the Python packages that the system declares."""

import asyncio

from splitbrain import Proconsul
from splitbrain.harness.worlds.docker.cluster import Docker
from tests.harness.worlds.agent_features import check_encryption_dns_and_filters


def test_proconsul_has_encryption_dns_and_filters(engine, tmp_path):
    async def scenario():
        world = Docker()
        world.packages = Proconsul.packages
        cluster = await world.open(("n1",), tmp_path)
        try:
            await check_encryption_dns_and_filters(cluster)
        finally:
            await cluster.close()

    asyncio.run(scenario())
