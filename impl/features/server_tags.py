"""Reads a server's identity and address from its gossip tags (Consul: agent/metadata/server.go)."""

from __future__ import annotations

from dataclasses import dataclass

from splitbrain.impl.gossip import Member
from splitbrain.impl.net.addresses import host_port
from splitbrain.impl.ports import Address


@dataclass(frozen=True, slots=True)
class ServerInfo:
    """A server agent."""

    id: str
    name: str
    address: Address
    """Of its server port."""
    expect: int
    """With how many servers it waits to bootstrap; 0: it does not."""

    @property
    def text(self) -> str:
        return host_port(*self.address)


def server_info(member: Member, datacenter: str) -> ServerInfo | None:
    """The server that this member is; None if it is none of this datacenter, or its tags make no sense."""
    tags = member.tags
    if tags.get("role") != "consul" or tags.get("dc") != datacenter or "id" not in tags:
        return None
    port, expect = tags.get("port", ""), tags.get("expect", "0")
    if not port.isdecimal() or not expect.isdecimal() or not 0 < int(port) < 65536:
        return None
    return ServerInfo(tags["id"], member.name, (member.address[0], int(port)), int(expect))
