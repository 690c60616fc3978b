"""A client of an agent's DNS interface. It uses TCP, because a cluster offers no datagrams to the harness."""

from __future__ import annotations

import asyncio

import dns.exception
import dns.message

from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.consul_features import DNS_PORT
from splitbrain.harness.worlds import Cluster


async def query_dns(cluster: Cluster, node: str, name: str, record_type: str) -> dns.message.Message:
    """Ask a node for the records of one type, such as "SRV", and return the response, whatever its code.

    Raises `Refused` if the node accepts no connection, and `Indeterminate` if no valid response arrives.
    There is no timeout.
    """
    query = dns.message.make_query(name, record_type, id=1).to_wire()
    reader = asyncio.StreamReader()
    try:
        transport, _ = await cluster.connect(lambda: asyncio.StreamReaderProtocol(reader), node, DNS_PORT)
    except OSError as error:
        raise Refused(f"{node}: no DNS on port {DNS_PORT}: {error}") from error
    try:
        if transport.is_closing():
            raise Refused(f"{node}: the connection was closed at once")
        transport.write(len(query).to_bytes(2) + query)
        size = int.from_bytes(await reader.readexactly(2))
        return dns.message.from_wire(await reader.readexactly(size))
    except (OSError, asyncio.IncompleteReadError, dns.exception.DNSException) as error:
        raise Indeterminate(f"{node}: no DNS response: {error}") from error
    finally:
        transport.abort()
