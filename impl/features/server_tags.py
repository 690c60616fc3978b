"""Reads a server's identity and address from its gossip tags (Consul: agent/metadata/server.go)."""

from __future__ import annotations

from dataclasses import dataclass

from splitbrain.impl.gossip import Member
from splitbrain.impl.net.addresses import join_host_port
from splitbrain.impl.ports import Address


@dataclass(frozen=True, slots=True)
class ServerInfo:
    """A server's identity and address, as advertised in its gossip tags."""

    id: str
    name: str
    address: Address
    """The address of the server port."""
    expect: int
    """The server's `bootstrap_expect`; 0 if it does not bootstrap."""

    @property
    def address_text(self) -> str:
        return join_host_port(*self.address)


def parse_server_tags(member: Member, datacenter: str) -> ServerInfo | None:
    """Parse a member's tags. Returns None if it is not a server of `datacenter`, or the tags are invalid."""
    tags = member.tags
    if tags.get("role") != "consul" or tags.get("dc") != datacenter or "id" not in tags:
        return None
    port, expect = tags.get("port", ""), tags.get("expect", "0")
    if not port.isdecimal() or not expect.isdecimal() or not 0 < int(port) < 65536:
        return None
    return ServerInfo(tags["id"], member.name, (member.address[0], int(port)), int(expect))
