"""Carries many TCP connections over the frames of one `session`. Both ends use this module.

Channel 0 has JSON requests and responses. Every other channel is a connection, which an empty frame closes.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import cast


class Tunnel:
    """One end's connections, by channel."""

    def __init__(self, send: Callable[[int, bytes], None]) -> None:
        self.send = send
        self.transports: dict[int, asyncio.Transport] = {}

    def deliver(self, channel: int, data: bytes) -> None:
        """Pass a frame from the other end to its connection."""
        if (transport := self.transports.get(channel)) is None or transport.is_closing():
            return
        if data:
            transport.write(data)
        else:
            transport.close()

    def close(self) -> None:
        for transport in list(self.transports.values()):
            transport.abort()


class TunnelledConnection(asyncio.Protocol):
    """The protocol of a local socket whose data goes through the tunnel."""

    def __init__(self, tunnel: Tunnel, channel: int) -> None:
        self._tunnel = tunnel
        self._channel = channel

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._tunnel.transports[self._channel] = cast(asyncio.Transport, transport)

    def data_received(self, data: bytes) -> None:
        self._tunnel.send(self._channel, data)

    def connection_lost(self, exc: Exception | None) -> None:
        del self._tunnel.transports[self._channel]
        self._tunnel.send(self._channel, b"")
