"""The check of faster time that containers and hosts share."""

from __future__ import annotations

import asyncio
import threading
import time

from splitbrain.harness.worlds import Cluster
from splitbrain.harness.worlds.fast_loop import ClusterWithAdjustableSpeed
from splitbrain.harness.worlds.skew import ClusterTimeScale

SLEEP = "import time; time.sleep(60); print(time.time_ns())"


async def check_faster_time(cluster: Cluster) -> None:
    """Check that the nodes and clients of a new cluster wait a minute in less time, and agree on the time."""
    assert isinstance(cluster, ClusterWithAdjustableSpeed)
    now_ns = time.time_ns()
    speed = ClusterTimeScale(50, now_ns, now_ns)
    await cluster.set_speed(speed)
    for node, user in (("n1", None), ("n2", "nobody")):
        earliest_ns = speed.to_cluster_ns(time.time_ns()) + 60 * 10**9
        done = await cluster.run(node, [*cluster.get_python_command(node), "-c", SLEEP], 50, user)
        assert earliest_ns <= int(done.check().stdout) <= speed.to_cluster_ns(time.time_ns())
    for at in (None, "n1"):
        event = await cluster.create_client_in_network(threading.Event, at=at)
        assert await asyncio.wait_for(event.wait(60), 50) is False
