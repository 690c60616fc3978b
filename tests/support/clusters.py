"""Start a real system through its adapter, for tests that call the adapter directly."""

import asyncio

from splitbrain.harness.run.replicas import compare_replicas
from splitbrain.harness.systems import Options
from splitbrain.harness.worlds.netns.cluster import Netns

TIMEOUT = 180


def options_of(nodes, **settings):
    return Options(tuple(f"n{number + 1}" for number in range(nodes)), servers=nodes, extra=settings)


def run_on(system, options, directory, use):
    """Await `use(cluster)` on a ready cluster of the system."""
    world = Netns()

    async def main():
        cluster = await world.open(options.nodes, directory, 1)
        try:
            for step in (system.install, system.start):
                await asyncio.gather(*(step(cluster, options, node) for node in options.nodes))
            await system.join_nodes_into_cluster(cluster, options)
            await system.await_ready(cluster, options, TIMEOUT)
            async with asyncio.timeout(TIMEOUT):
                await use(cluster)
        finally:
            await cluster.close()

    world.run(main())


async def wait_until(condition):
    while not await condition():  # noqa: ASYNC110
        await asyncio.sleep(0.1)


async def agreed_copy(system, cluster, options):
    """Wait until all replicas are equal, and return their values."""
    bugs = []
    found = await compare_replicas(system, cluster, options, TIMEOUT / 2, bugs.append)
    assert (bugs, found["differences"], found["nodes"]) == ([], {}, list(system.list_replica_nodes(options)))
    return {
        key: one.value
        for key, one in (await system.read_local_replica(cluster, options, options.nodes[0])).items()
    }
