"""Listens for DNS, by datagrams and by streams.

What the messages say is in `answers`. That is loaded with the first of them: most agents are never asked, and
all should start quickly.
"""

from __future__ import annotations

import asyncio
import errno
import logging
from typing import Any, cast

from splitbrain.impl.config import DNS_PORT
from splitbrain.impl.http.backend import Agent
from splitbrain.impl.net.connection_limit import Guests
from splitbrain.impl.ports import Address, Listener, Ports

IN_PROGRESS_MAX = 1000
"""Datagrams that are being answered. More are dropped: their clients ask again."""
IDLE_SECONDS = 10.0
"""A stream on which nothing comes is closed."""

log = logging.getLogger("agent.dns")


class DnsServer:
    """A port on which names are answered."""

    def __init__(self, agent: Agent, ports: Ports) -> None:
        self._agent = agent
        self._chance = ports.random
        self._guests = Guests(agent.config.http_max_conns_per_client)
        self._tasks: set[asyncio.Task[None]] = set()
        self._in_progress = 0
        """Datagrams."""
        self._open: list[asyncio.DatagramTransport | Listener] = []

    async def listen(self, ports: Ports, address: Address) -> None:
        """One address more. Raises OSError if the port is taken."""
        try:
            self._open.append(await ports.network.datagrams(lambda: _Datagrams(self), address))
            self._open.append(await ports.network.listen(self._stream, address))
        except OSError:
            self.close()
            raise

    def close(self) -> None:
        for one in self._open:
            one.close()
        for task in self._tasks:
            task.cancel()

    def received(self, message: bytes, client: Address, transport: asyncio.DatagramTransport) -> None:
        if self._in_progress < IN_PROGRESS_MAX:
            self._in_progress += 1
            self._begin(self._answer_datagram(message, client, transport))

    def _begin(self, work: Any) -> None:
        task = asyncio.get_running_loop().create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _answer_datagram(
        self, message: bytes, client: Address, transport: asyncio.DatagramTransport
    ) -> None:
        try:
            answer = await self._answer(message, client[0], stream=False)
        finally:
            self._in_progress -= 1
        if answer is not None and not transport.is_closing():
            transport.sendto(answer, client)

    async def _answer(self, message: bytes, client: str, *, stream: bool) -> bytes | None:
        from splitbrain.impl.dns.answers import respond

        try:
            return await respond(self._agent, self._chance, message, client=client, stream=stream)
        except Exception:
            log.exception("a bug: no answer to %s", message.hex())
            return None

    def _stream(self) -> asyncio.Protocol:
        return asyncio.StreamReaderProtocol(
            asyncio.StreamReader(), lambda reader, writer: self._begin(self._talk(reader, writer))
        )

    async def _talk(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """One message after the other, each behind its length."""
        client = cast(Address, writer.get_extra_info("peername"))[0]
        if not self._guests.admit(client):
            writer.close()
            return
        try:
            while True:
                async with asyncio.timeout(IDLE_SECONDS):
                    size = int.from_bytes(await reader.readexactly(2))
                    message = await reader.readexactly(size)
                answer = await self._answer(message, client, stream=True)
                if answer is None or writer.is_closing():  # uvloop raises on a write to a closed transport
                    return
                writer.write(len(answer).to_bytes(2) + answer)
                async with asyncio.timeout(IDLE_SECONDS):
                    await writer.drain()
        except (TimeoutError, OSError, asyncio.IncompleteReadError):
            pass  # the client has gone, or has nothing more to ask
        finally:
            self._guests.leave(client)
            writer.close()


class _Datagrams(asyncio.DatagramProtocol):
    def __init__(self, server: DnsServer) -> None:
        self._server = server
        self._transport: asyncio.DatagramTransport

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.DatagramTransport, transport)

    def datagram_received(self, data: bytes, addr: tuple[Any, ...]) -> None:
        self._server.received(data, cast(Address, addr), self._transport)


async def serve(agent: Agent, ports: Ports) -> DnsServer:
    """Listen where the configuration says. Raises OSError if that port is taken.

    Nobody has to think of a port for DNS who only wants a second agent on a machine: if Consul's is taken and
    no other was asked for, the agent does without, and says so.
    """
    server = DnsServer(agent, ports)
    port = agent.config.dns.port
    if port is None or port >= 0:
        try:
            for host in agent.config.dns.addresses:
                await server.listen(ports, (host, DNS_PORT if port is None else port))
        except OSError as error:
            if port is not None or error.errno != errno.EADDRINUSE:
                raise
            log.warning("no DNS: %s (see -dns-port)", error.strerror)
    return server
