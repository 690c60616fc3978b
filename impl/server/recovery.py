"""Outage recovery: after quorum is lost for good, the operator lists the surviving servers in `peers.json`.

    [{"id": "c21d...", "address": "10.1.0.1:8300"}, ...]

The operator stops every surviving server, puts the same file in its data directory, and starts it. The
survivors hold a normal election, which the most up-to-date log of a majority wins. So uncommitted writes may
reappear, and writes that only the lost servers had are gone. The lost servers can rejoin as new servers, with
empty disks.

The file's content is saved as `recovery`, with the term up to which it overrides the log, so it survives a
power cut. The format of `peers.json` is Consul's. (RecoverCluster in hashicorp/raft's api.go instead treats
each server's whole log as committed.)
"""

from __future__ import annotations

import logging

import msgspec

from splitbrain.impl.config import is_ip, parse_address
from splitbrain.impl.formats.versions import to_versioned_dict
from splitbrain.impl.ports import Disk
from splitbrain.impl.raft import Configuration, EntryKind, RestoredState, Server
from splitbrain.impl.raft.membership import Recovery, compute_first_term_of_era
from splitbrain.impl.server.raft_files import read_raft_file
from splitbrain.impl.state import StateError

FILE = "peers.json"
SAVED_FILE = "recovery"
FORMAT_VERSION = 1
"""The format version of the file `SAVED_FILE`."""

log = logging.getLogger("agent.server")


class InvalidPeersFile(StateError):
    """An invalid `peers.json`. Nothing on disk has changed."""

    def __init__(self, why: str) -> None:
        super().__init__(f"{FILE}: {why}")


class _Peer(msgspec.Struct, forbid_unknown_fields=True):
    id: str
    address: str
    non_voter: bool = False


def _parse_peers(data: bytes) -> Configuration:
    try:
        peers = msgspec.json.decode(data, type=list[_Peer])
        for peer in peers:
            if not is_ip(parse_address(peer.address, 8300)[0]):
                raise InvalidPeersFile(f"{peer.address!r} is not an IP address")
    except (msgspec.MsgspecError, ValueError) as error:
        raise InvalidPeersFile(str(error)) from error
    servers = tuple(Server(peer.id, peer.address, not peer.non_voter) for peer in peers)
    if len({server.id for server in servers}) < len(servers):
        raise InvalidPeersFile("it lists a server twice")
    if not any(server.voter for server in servers):
        raise InvalidPeersFile("it lists no voter")
    return Configuration(servers)


def _find_last_configuration_term(restored: RestoredState) -> int:
    """Return the term of the last configuration entry in the restored log.

    If the log has no such entry, return the snapshot's term, or 0 if there is no snapshot either.
    """
    terms = [entry.term for entry in restored.entries if entry.kind == EntryKind.CONFIGURATION]
    return max(terms, default=0 if restored.snapshot is None else restored.snapshot.term)


async def apply_peers_file_recovery(disk: Disk, restored: RestoredState) -> Recovery | None:
    """Return the Raft configuration that an operator has forced with `peers.json`, or None if none was
    forced.

    If the disk has a `peers.json`, its content is saved as `SAVED_FILE` and the file is removed. Otherwise an
    earlier recovery is read from `SAVED_FILE`. `restored` is the Raft state from the disk.
    """
    if FILE in disk.list_file_names():
        configuration = _parse_peers(disk.read(FILE))
        recovery = Recovery(compute_first_term_of_era(configuration, restored.hard_state.term), configuration)
        if SAVED_FILE in disk.list_file_names():
            before = read_raft_file(disk, SAVED_FILE, Recovery)
            if (
                before.configuration == configuration
                and _find_last_configuration_term(restored) <= before.term
            ):
                recovery = before  # the same file was given twice, with no configuration change in between
        kept = msgspec.msgpack.encode(to_versioned_dict(recovery, FORMAT_VERSION))
        await disk.replace(SAVED_FILE, kept)
        disk.remove(FILE)
        # Write again to sync the directory: `peers.json` must not reappear after a power cut.
        await disk.replace(SAVED_FILE, kept)
        log.warning(
            "recovering the cluster with the servers %s",
            ", ".join(server.address for server in recovery.configuration.servers),
        )
        return recovery
    if SAVED_FILE in disk.list_file_names():
        return read_raft_file(disk, SAVED_FILE, Recovery)
    return None
