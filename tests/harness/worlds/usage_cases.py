"""What every world with splitbrain's init must measure of a node's processes."""

import asyncio
import os
import sys

PYTHON = os.path.realpath(sys.executable)
PROGRAM = """
import socket, threading, time
server = socket.create_server(("127.0.0.1", 0))
kept = [(socket.create_connection(server.getsockname()), server.accept()) for _ in range(10)]
for _ in range(4):
    threading.Thread(target=time.sleep, args=[99]).start()
while True:
    pass
"""


async def check_usage(cluster):
    assert "n1" in cluster.list_sampled_nodes()
    assert await cluster.measure_usage("n1") is None
    await cluster.start("n1", [PYTHON, "-c", PROGRAM], {})
    for _ in range(600):
        if (await cluster.measure_usage("n1")).threads >= 5:
            break
        await asyncio.sleep(0.05)
    command = asyncio.create_task(cluster.run("n1", ["sleep", "1"]))
    await asyncio.sleep(0.5)
    usage = await cluster.measure_usage("n1")
    await command
    assert usage.threads == 5 and 24 <= usage.descriptors < 32 and usage.accepted >= 10
    assert usage.cores > 0 and 0.5 < usage.cores + usage.waiting < 1.5
    await cluster.kill("n1")
    await cluster.start("n1", ["sleep", "99"], {})
    assert (await cluster.measure_usage("n1")).process != usage.process
