"""After a quorum is lost for good: the operator says who is left, in `peers.json` in the data directory.

    [{"id": "c21d...", "address": "10.1.0.1:8300"}, ...]

Every server that is left is stopped, gets the same file, and is started. They elect a leader among them as
always: the one whose log is the longest of a majority. So writes that no quorum had may come back, and what
only the lost servers had is gone. They themselves may come back as new servers, with empty disks. What the
file says is kept as `recovery`, with the term up to which it overrules the log, and so can be read again
after any power cut. (The file is Consul's. hashicorp/raft, api.go, RecoverCluster, takes what each server has
for decided.)
"""

from __future__ import annotations

import logging

import msgspec

from splitbrain.impl.config import is_ip, parse_address
from splitbrain.impl.formats.versions import add_version
from splitbrain.impl.ports import Disk
from splitbrain.impl.raft import Configuration, EntryKind, Restored, Server
from splitbrain.impl.raft.membership import Recovery, first_term
from splitbrain.impl.state import StateError

FILE = "peers.json"
KEPT = "recovery"
FORMAT_VERSION = 1
"""Of the file `KEPT`."""

log = logging.getLogger("agent.server")


class BrokenPeers(StateError):
    """The file makes no sense. Nothing has changed."""

    def __init__(self, why: str) -> None:
        super().__init__(f"{FILE}: {why}")


class _Peer(msgspec.Struct, forbid_unknown_fields=True):
    id: str
    address: str
    non_voter: bool = False


def _configuration(data: bytes) -> Configuration:
    try:
        peers = msgspec.json.decode(data, type=list[_Peer])
        for peer in peers:
            if not is_ip(parse_address(peer.address, 8300)[0]):
                raise BrokenPeers(f"{peer.address!r} is not an IP address")
    except (msgspec.MsgspecError, ValueError) as error:
        raise BrokenPeers(str(error)) from error
    servers = tuple(Server(peer.id, peer.address, not peer.non_voter) for peer in peers)
    if len({server.id for server in servers}) < len(servers):
        raise BrokenPeers("it lists a server twice")
    if not any(server.voter for server in servers):
        raise BrokenPeers("it lists no voter")
    return Configuration(servers)


def _configured(restored: Restored) -> int:
    """The term of the latest configuration that the log may tell of."""
    terms = [entry.term for entry in restored.entries if entry.kind == EntryKind.CONFIGURATION]
    return max(terms, default=0 if restored.snapshot is None else restored.snapshot.term)


async def recover(disk: Disk, restored: Restored) -> Recovery | None:
    """Who is in the cluster by the operator's word, if he has given it; `restored`: what else is on disk."""
    if FILE in disk.names():
        configuration = _configuration(disk.read(FILE))
        recovery = Recovery(first_term(configuration, restored.hard_state.term), configuration)
        if KEPT in disk.names():
            before = msgspec.msgpack.decode(disk.read(KEPT), type=Recovery)
            if before.configuration == configuration and _configured(restored) <= before.term:
                recovery = before  # he was told the same twice, and has heard nothing else since
        kept = msgspec.msgpack.encode(add_version(recovery, FORMAT_VERSION))
        await disk.replace(KEPT, kept)
        disk.remove(FILE)
        await disk.replace(KEPT, kept)  # flushes the directory: the file must not be back after a power cut
        log.warning("goes on with %s", ", ".join(server.address for server in recovery.configuration.servers))
        return recovery
    if KEPT in disk.names():
        return msgspec.msgpack.decode(disk.read(KEPT), type=Recovery)
    return None
