"""A network port that records all incoming traffic."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

from splitbrain.impl.ports import Address, Listener, Ports


class Tap:
    """`ports.Network` that lets somebody hear all that arrives."""

    def __init__(self, ports: Ports, heard: list[tuple[Address, bytes]]) -> None:
        self._network = ports.network
        self._heard = heard

    def _tapped(self, factory: Callable[[], Any], address: Address) -> Callable[[], Any]:
        def make() -> Any:
            protocol = factory()
            for name in ("data_received", "datagram_received"):
                if hasattr(protocol, name):
                    setattr(protocol, name, self._hearing(getattr(protocol, name), address))
            return protocol

        return make

    def _hearing(self, receive: Callable[..., None], address: Address) -> Callable[..., None]:
        def received(data: bytes, *source: Any) -> None:
            self._heard.append((address, bytes(data)))
            receive(data, *source)

        return received

    async def listen(self, factory: Callable[[], asyncio.Protocol], address: Address) -> Listener:
        return await self._network.listen(self._tapped(factory, address), address)

    async def connect(self, factory: Callable[[], asyncio.Protocol], address: Address) -> asyncio.Transport:
        return await self._network.connect(self._tapped(factory, address), address)

    async def open_datagram_endpoint(
        self, factory: Callable[[], asyncio.DatagramProtocol], address: Address
    ) -> asyncio.DatagramTransport:
        return await self._network.open_datagram_endpoint(self._tapped(factory, address), address)
