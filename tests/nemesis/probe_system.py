"""The conformance suite's probe as a system that nemeses can restart."""

import asyncio

import pytest

from splitbrain.harness.systems.memory.adapter import Memory
from splitbrain.harness.worlds.conformance.suite import PROBE_ARGUMENTS


class ProbeSystem(Memory):
    async def start(self, cluster, options, node):
        await cluster.start(node, [*cluster.get_python_command(node), *PROBE_ARGUMENTS], {})


async def append_until_killed(probes):
    """Append 1, 2 and so on, and return when the node has exited."""
    cluster, before = probes.cluster, len(probes.cluster.exits)
    exited = asyncio.Event()
    cluster.on_exit(lambda _: exited.set())
    with pytest.raises(ConnectionResetError):
        for number in range(1, 10):
            await probes.ask("n1", "append", str(number))
    await exited.wait()
    assert [record.expected for record in cluster.exits[before:]] == [True]
