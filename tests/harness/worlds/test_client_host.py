"""The process that runs blocking clients."""

import asyncio
import pickle
import time

from splitbrain.harness.worlds.node import client_host


def test_constructors_whose_threads_have_ended_block_no_later_ones(monkeypatch):
    """A leaked slot made every later connection time out, and the system seemed not to recover."""
    wait = asyncio.wait

    async def wait_until_thread_has_ended(futures, timeout):
        await wait(futures)
        await asyncio.sleep(0.05)

    monkeypatch.setattr(asyncio, "wait", wait_until_thread_has_ended)

    async def create_clients():
        registry = client_host._ClientRpcServer(writer=None)
        for number in range(client_host._CONSTRUCTORS_MAX + 1):
            async with asyncio.timeout(10):
                await registry._create_client(number, pickle.dumps((time.sleep, (0.01,))))
            await registry._close_client(number)
        return await asyncio.gather(*registry._watched)

    assert set(asyncio.run(create_clients())) <= {None}
