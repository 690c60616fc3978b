"""TLS between agents: outgoing connections to server ports, and the check of a server's certificate.

A connection starts with one plaintext byte that announces TLS. The usual protocol byte follows inside TLS
(Consul: agent/pool/conn.go, RPCTLS).

Source: Consul, tlsutil/config.go (`wrapTLSClient`, `AuthorizeServerConn`), agent/consul/rpc.go.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final

from splitbrain.impl.ports import Address, Listener, Network
from splitbrain.impl.tls.settings import TlsContexts
from splitbrain.impl.tls.stream import TlsProtocol, TlsSession

TLS: Final = 3


def build_certificate_name(datacenter: str, domain: str) -> str:
    """Return the host name that a server's certificate must have."""
    return f"server.{datacenter}.{domain.rstrip('.')}"


def has_server_certificate(session: TlsSession, datacenter: str, domain: str) -> bool:
    """Return whether the peer's certificate is that of a server of this datacenter."""
    name = build_certificate_name(datacenter, domain).lower()
    accepted = (name, f"*.{name.partition('.')[2]}")
    return any(one.lower() in accepted for one in session.get_peer_dns_names())


class NetworkWithOutgoingTls:
    """A `ports.Network` whose outgoing connections use TLS if the agent's TLS settings require it."""

    def __init__(
        self,
        network: Network,
        contexts: Callable[[], TlsContexts],
        datacenter_of: Callable[[Address], str],
        domain: str,
    ) -> None:
        self._network = network
        self._contexts = contexts
        self._datacenter_of = datacenter_of
        self._domain = domain

    async def listen(self, factory: Callable[[], asyncio.Protocol], address: Address) -> Listener:
        return await self._network.listen(factory, address)

    async def open_datagram_endpoint(
        self, factory: Callable[[], asyncio.DatagramProtocol], address: Address
    ) -> asyncio.DatagramTransport:
        return await self._network.open_datagram_endpoint(factory, address)

    async def connect(self, factory: Callable[[], asyncio.Protocol], address: Address) -> asyncio.Transport:
        """Connect to a server. Raises OSError if that fails, or if its certificate is rejected."""
        contexts = self._contexts()
        if contexts.rpc_out is None:
            return await self._network.connect(factory, address)
        name = build_certificate_name(self._datacenter_of(address), self._domain)
        session = TlsSession(
            contexts.rpc_out,
            server_side=False,
            server_name=name if contexts.verifies_server_hostname else None,
        )
        protocol = TlsProtocol(factory(), session, greeting=bytes((TLS,)))
        transport = await self._network.connect(lambda: protocol, address)
        try:
            await asyncio.shield(protocol.opened)
        except BaseException:
            transport.abort()
            raise
        return protocol.transport
