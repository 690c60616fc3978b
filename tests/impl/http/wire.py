"""A connection to the HTTP server without a socket."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable
from typing import Any

from splitbrain.impl.http.server import start_http_server
from splitbrain.impl.ports import Address, Ports
from splitbrain.impl.real_ports import SystemClock


class Wire(asyncio.Transport):
    """A transport without a socket."""

    def __init__(self) -> None:
        super().__init__({"peername": ("10.0.0.9", 4000), "sockname": ("10.0.0.1", 8500)})
        self.written = b""
        self.closed = False
        self.gone = asyncio.Event()
        self.answered = asyncio.Event()
        self.protocol: asyncio.Protocol | None = None

    def write(self, data: bytes | bytearray | memoryview) -> None:
        self.written += data
        self.answered.set()

    def is_closing(self) -> bool:
        return self.closed

    def close(self) -> None:
        self.closed = True
        self.gone.set()

    def abort(self) -> None:
        self.close()
        assert self.protocol is not None
        asyncio.get_running_loop().call_soon(self.protocol.connection_lost, None)

    def pause_reading(self) -> None:
        """Nobody reads ahead here."""

    def resume_reading(self) -> None:
        """The same."""


class Listening:
    """A network that only remembers who listens."""

    def __init__(self) -> None:
        self.address: Address = ("10.0.0.1", 8500)
        self.open = False
        self.factory: Callable[[], asyncio.Protocol] | None = None

    async def listen(self, factory: Callable[[], asyncio.Protocol], address: Address) -> Listening:
        self.factory = factory
        self.open = True
        return self

    def close(self) -> None:
        self.open = False


async def connected(api: Any) -> tuple[asyncio.Protocol, Wire]:
    """A connection to a server of its own."""
    network: Any = Listening()
    await start_http_server(api.agent, Ports(SystemClock(), None, network, random.Random()))  # type: ignore[arg-type]
    protocol, wire = network.factory(), Wire()
    wire.protocol = protocol
    protocol.connection_made(wire)
    return protocol, wire
