"""uvloop does not call `connection_lost` if `create_connection` is cancelled after `connection_made`."""

import asyncio
import socket

import pytest
import uvloop

from splitbrain.impl.real_ports import SystemDisk, make_system_ports
from splitbrain.impl.requests import DEFAULT, ServerRequest
from splitbrain.impl.server import rpc
from splitbrain.impl.server.frames import FramedConnection


class Ping(ServerRequest[str], frozen=True, tag="ping"):
    pass


def test_a_connection_that_is_made_as_its_timeout_expires_is_not_used(tmp_path, monkeypatch):
    timeouts = []

    def note_timeout(seconds, timeout=asyncio.timeout):
        timeouts.append(timeout(seconds))
        return timeouts[-1]

    class Late(FramedConnection):
        def connection_made(self, transport):
            super().connection_made(transport)
            timeouts[-1].reschedule(0)

    async def call(address):
        clients = rpc.RpcClientPool(make_system_ports(SystemDisk(tmp_path)))
        try:
            await clients.call(address, Ping(), DEFAULT, False, 10**9)
        finally:
            clients.close()

    monkeypatch.setattr(asyncio, "timeout", note_timeout)
    monkeypatch.setattr(rpc, "FramedConnection", Late)
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        pytest.raises(rpc.ServerUnreachable, match="no answer"),
    ):
        uvloop.run(call(listener.getsockname()))
