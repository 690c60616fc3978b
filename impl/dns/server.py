"""The DNS listener, for UDP and TCP.

`answers` builds the responses. It is imported at the first query, because most agents never get one, and all
should start quickly.
"""

from __future__ import annotations

import asyncio
import errno
import logging
from typing import Any, cast

from splitbrain.impl.config import DNS_PORT
from splitbrain.impl.http.backend import Agent
from splitbrain.impl.net.connection_limit import ConnectionLimiter
from splitbrain.impl.ports import Address, Listener, Ports

IN_PROGRESS_MAX = 1000
"""The limit of UDP queries in progress. Further ones are dropped, and their clients retry."""
IDLE_SECONDS = 10.0
"""The idle timeout of a TCP connection."""

log = logging.getLogger("agent.dns")


class DnsServer:
    """An agent's DNS server, which may listen on several addresses."""

    def __init__(self, agent: Agent, ports: Ports) -> None:
        self._agent = agent
        self._random = ports.random
        self._connection_limit = ConnectionLimiter(agent.config.http_max_conns_per_client)
        self._tasks: set[asyncio.Task[None]] = set()
        self._in_progress = 0
        """The number of UDP queries being answered."""
        self._open: list[asyncio.DatagramTransport | Listener] = []

    async def listen(self, ports: Ports, address: Address) -> None:
        """Listen on one more address, for both UDP and TCP. Raises OSError if the port is taken."""
        try:
            self._open.append(
                await ports.network.open_datagram_endpoint(lambda: _DatagramProtocol(self), address)
            )
            self._open.append(await ports.network.listen(self._make_tcp_protocol, address))
        except OSError:
            self.close()
            raise

    def close(self) -> None:
        for one in self._open:
            one.close()
        for task in self._tasks:
            task.cancel()

    def on_datagram(self, message: bytes, client: Address, transport: asyncio.DatagramTransport) -> None:
        if self._in_progress < IN_PROGRESS_MAX:
            self._in_progress += 1
            self._spawn_task(self._answer_datagram(message, client, transport))

    def _spawn_task(self, work: Any) -> None:
        task = asyncio.get_running_loop().create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _answer_datagram(
        self, message: bytes, client: Address, transport: asyncio.DatagramTransport
    ) -> None:
        try:
            answer = await self._build_response(message, client[0], is_tcp=False)
        finally:
            self._in_progress -= 1
        if answer is not None and not transport.is_closing():
            transport.sendto(answer, client)

    async def _build_response(self, message: bytes, client: str, *, is_tcp: bool) -> bytes | None:
        from splitbrain.impl.dns.answers import answer_dns_query

        try:
            return await answer_dns_query(self._agent, self._random, message, client=client, is_tcp=is_tcp)
        except Exception:
            log.exception("internal error while answering %s", message.hex())
            return None

    def _make_tcp_protocol(self) -> asyncio.Protocol:
        return asyncio.StreamReaderProtocol(
            asyncio.StreamReader(),
            lambda reader, writer: self._spawn_task(self._serve_connection(reader, writer)),
        )

    async def _serve_connection(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Answer the length-prefixed queries on one TCP connection, one at a time."""
        client = cast(Address, writer.get_extra_info("peername"))[0]
        if not self._connection_limit.try_acquire(client):
            writer.close()
            return
        try:
            while True:
                async with asyncio.timeout(IDLE_SECONDS):
                    size = int.from_bytes(await reader.readexactly(2))
                    message = await reader.readexactly(size)
                answer = await self._build_response(message, client, is_tcp=True)
                if answer is None or writer.is_closing():  # uvloop raises on a write to a closed transport
                    return
                writer.write(len(answer).to_bytes(2) + answer)
                async with asyncio.timeout(IDLE_SECONDS):
                    await writer.drain()
        except (TimeoutError, OSError, asyncio.IncompleteReadError):
            pass  # the client disconnected or timed out
        finally:
            self._connection_limit.release(client)
            writer.close()


class _DatagramProtocol(asyncio.DatagramProtocol):
    def __init__(self, server: DnsServer) -> None:
        self._server = server
        self._transport: asyncio.DatagramTransport

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.DatagramTransport, transport)

    def datagram_received(self, data: bytes, addr: tuple[Any, ...]) -> None:
        self._server.on_datagram(data, cast(Address, addr), self._transport)


async def start_dns_server(agent: Agent, ports: Ports) -> DnsServer:
    """Start the DNS server on the configured addresses. Raises OSError if a configured port is taken.

    If the default port is taken, the agent logs a warning and runs without DNS. A second agent on a machine
    thus needs no DNS setting.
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
