"""A client of an agent's DNS interface. It uses TCP, because a cluster offers no datagrams to the harness."""

from __future__ import annotations

import dns.exception
import dns.message

from splitbrain.harness.systems.clients import Indeterminate
from splitbrain.harness.systems.consul_api.features import DNS_PORT
from splitbrain.harness.systems.consul_api.probes import send_bytes
from splitbrain.harness.worlds import Cluster


async def query_dns(cluster: Cluster, node: str, name: str, record_type: str) -> dns.message.Message:
    """Ask a node for the records of one type, such as "SRV", and return the response, whatever its code.

    Raises `Refused` if the node accepts no connection, and `Indeterminate` if no valid response arrives.
    There is no timeout.
    """
    query = dns.message.make_query(name, record_type, id=1).to_wire()
    async with send_bytes(cluster, node, DNS_PORT, len(query).to_bytes(2) + query) as reader:
        response = await reader.readexactly(int.from_bytes(await reader.readexactly(2)))
    try:
        return dns.message.from_wire(response)
    except dns.exception.DNSException as error:
        raise Indeterminate(f"{node}: no DNS response: {error}") from error
