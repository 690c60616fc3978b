"""An agent that has crashed exits at once, so that its exit dates the crash."""

import socket
import sys
import time

from splitbrain.impl.http.server import CLOSE_SECONDS
from splitbrain.impl.program import BUG
from tests.support.addresses import subnet
from tests.support.processes import Process

CRASHING_AGENT = """
import asyncio, runpy, time
from splitbrain.impl.server.driver import Driver

propose = Driver.propose

async def crash(self, command):
    if b"poison" in command:
        print("crashed at", time.time(), flush=True)
        self.stop_with_error(RuntimeError("poisoned"))
        await asyncio.Event().wait()
    return await propose(self, command)

Driver.propose = crash
runpy.run_module("splitbrain.impl", run_name="__main__")
"""


def test_a_crashed_agent_does_not_wait_for_its_requests(tmp_path):
    program = (sys.executable, "-c", CRASHING_AGENT)
    agent = Process(tmp_path, f"{subnet()}.1", ["-server", "-bootstrap-expect=1"], program=program)
    try:
        agent.await_serving(60)
        with socket.create_connection((agent.host, 8500), timeout=30) as connection:
            connection.sendall(b"PUT /v1/kv/poison HTTP/1.1\r\nHost: a\r\nContent-Length: 0\r\n\r\n")
            deadline = time.time() + 30
            while "Traceback" not in agent.log and time.time() < deadline:
                time.sleep(0.01)
            logged_at = time.time()  # The traceback follows the shutdown of the API.
        assert agent.process.wait(30) == BUG
    finally:
        agent.kill()
    crashed_at = float(agent.log.partition("crashed at ")[2].split()[0])
    assert logged_at - crashed_at < CLOSE_SECONDS
