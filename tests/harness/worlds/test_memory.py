"""The memory world's cluster follows the `Cluster` protocol."""

import asyncio

import pytest

from splitbrain.harness.worlds import InjectionError
from splitbrain.harness.worlds.memory import MemoryCluster


def test_resuming_a_stopped_node_does_nothing_and_pausing_it_is_an_error(tmp_path):
    cluster = MemoryCluster(("n1",), tmp_path)
    asyncio.run(cluster.resume("n1"))
    assert not cluster.is_process_running("n1")
    with pytest.raises(InjectionError):
        asyncio.run(cluster.pause("n1"))
