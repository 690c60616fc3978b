"""Cluster configurations: single-server changes (thesis section 4.1), history and manual recovery."""

from __future__ import annotations

import zlib
from collections.abc import Iterable

import msgspec

from splitbrain.impl.raft.errors import ConfigurationChangeRefused
from splitbrain.impl.raft.messages import Configuration, Entry, EntryKind, Server, ServerId


class AddVoter(msgspec.Struct, frozen=True, tag=True):
    """A change that adds a voter, promotes a non-voter, or updates a server's address."""

    id: ServerId
    address: str


class AddNonvoter(msgspec.Struct, frozen=True, tag=True):
    """A change that adds a non-voter: a server that receives the log but does not vote.

    If the server is already a voter, it is not demoted.
    """

    id: ServerId
    address: str


class DemoteVoter(msgspec.Struct, frozen=True, tag=True):
    """A change that turns a voter into a non-voter."""

    id: ServerId


class RemoveServer(msgspec.Struct, frozen=True, tag=True):
    """A change that removes a server from the cluster."""

    id: ServerId


ConfigurationChange = AddVoter | AddNonvoter | DemoteVoter | RemoveServer
"""A single-server change. Every quorum of the old configuration overlaps every quorum of the new one."""


def apply_change(configuration: Configuration, change: ConfigurationChange) -> Configuration:
    """Return the configuration that results from applying `change` to `configuration`.

    Raises ConfigurationChangeRefused if the server to demote or remove is unknown, or if no voter would
    remain. A server may be added at an address that another server in the configuration has, because that
    other server may be gone or may have moved.
    """
    old = configuration.get(change.id)
    new: Server | None
    match change:
        case AddVoter() | AddNonvoter():
            voter = isinstance(change, AddVoter) or (old is not None and old.voter)
            new = Server(id=change.id, address=change.address, voter=voter)
        case DemoteVoter() | RemoveServer():
            if old is None:
                raise ConfigurationChangeRefused(f"server {change.id} is not in the configuration")
            remains = isinstance(change, DemoteVoter)
            new = Server(id=old.id, address=old.address, voter=False) if remains else None
    servers = [new if server is old else server for server in configuration.servers]
    if old is None:
        servers.append(new)
    result = Configuration(servers=tuple(server for server in servers if server is not None))
    if not result.voters:
        raise ConfigurationChangeRefused(f"{change} would leave no voter")
    return result


ERA = 2**40
"""The number of terms in an era. Each manual recovery starts a new era.

The surviving servers have different terms and do not know those of the lost servers, so they all jump to a
term that no sequence of elections can have reached.
"""
_ERAS_PER_RECOVERY = 2**12
"""The number of eras per recovery count. A hash of the recovered configuration selects one of them."""


def compute_first_term_of_era(configuration: Configuration, latest_term: int) -> int:
    """Return the term in which a server restarts after a manual recovery to `configuration`.

    Each recovery starts a new range of terms, called an era. `latest_term` is the server's term before the
    recovery. Servers get the same era only if they have the same configuration and have been through the same
    number of recoveries.
    """
    configuration_hash = zlib.crc32(encode_configuration(configuration)) % _ERAS_PER_RECOVERY
    return ((count_manual_recoveries(latest_term) + 1) * _ERAS_PER_RECOVERY + configuration_hash) * ERA


def count_manual_recoveries(term: int) -> int:
    """Return the number of manual recoveries that preceded `term`."""
    return term // ERA // _ERAS_PER_RECOVERY


class Recovery(msgspec.Struct, frozen=True):
    """A manual recovery from a permanent loss of quorum: the operator's list of the surviving servers.

    All survivors get the same list. Their logs are unchanged; the leader that they elect reconciles them.

    The survivors move to a new range of terms, called an era, and refuse messages with terms outside it. This
    shuts out the unlisted servers, which may hold entries that were committed without the survivors, and may
    form a quorum of their own.
    """

    term: int
    """The first term of the new era. Configuration entries up to this term are ignored."""
    configuration: Configuration

    @property
    def server_ids(self) -> frozenset[str]:
        return frozenset(server.id for server in self.configuration.servers)

    def build_configuration_history(self, index: int, entries: Iterable[Entry]) -> ConfigurationHistory:
        """Return a `ConfigurationHistory` that starts at `index` with the operator's list of servers.

        `entries` are the log entries after `index`. Their configurations are added to the history, except for
        those from before the recovery.
        """
        return ConfigurationHistory(index, self.configuration, entries, max(1, self.term))


def encode_configuration(configuration: Configuration) -> bytes:
    """Encode a configuration as the data of a CONFIGURATION entry."""
    return msgspec.msgpack.encode(configuration)


def decode_configuration(data: bytes) -> Configuration:
    """Decode the data of a CONFIGURATION entry. Raises msgspec.DecodeError."""
    return msgspec.msgpack.decode(data, type=Configuration)


class ConfigurationHistory:
    """The configurations in the uncompacted log, each with the index where it starts, oldest first.

    A server uses the latest configuration in its log, whether or not it is committed. If that entry is
    truncated, the previous configuration applies again.
    """

    def __init__(
        self, index: int, configuration: Configuration, entries: Iterable[Entry], forced_term: int = 0
    ) -> None:
        """Start with `configuration` at `index`, and add the configurations in the later log `entries`.

        If `configuration` comes from a manual recovery, pass a nonzero `forced_term`. Entries with that term
        or a lower one predate the recovery, and are ignored.
        """
        self._history = [(index, configuration)]
        self._start = self._history[0]
        self._forced_term = forced_term
        for entry in entries:
            self.append(entry)

    @property
    def is_from_recovery(self) -> bool:
        """Whether the current configuration comes from a manual recovery and is not in the log yet."""
        return self._forced_term > 0 and self._history[-1] is self._start

    @property
    def latest(self) -> Configuration:
        """The current configuration."""
        return self._history[-1][1]

    @property
    def latest_index(self) -> int:
        """The log index at which the current configuration starts."""
        return self._history[-1][0]

    def configuration_at(self, index: int) -> Configuration:
        """Return the last configuration that starts at or before the log index `index`.

        The history must not have been compacted past `index`.
        """
        return next(configuration for first, configuration in reversed(self._history) if first <= index)

    def append(self, entry: Entry) -> bool:
        """Add the configuration in a new log entry to the history, and return whether one was added.

        Other kinds of entries are ignored, and so are configurations from before a manual recovery.
        """
        if entry.kind != EntryKind.CONFIGURATION or (self._forced_term and entry.term <= self._forced_term):
            return False
        self._history.append((entry.index, decode_configuration(entry.data)))
        return True

    def truncate(self, first: int) -> bool:
        """Drop the configurations from index `first` on, and return whether there were any."""
        length = len(self._history)
        while self._history[-1][0] >= first:
            self._history.pop()
        return len(self._history) != length

    def compact(self, index: int) -> None:
        """Drop the configurations that were superseded at or before `index`."""
        while len(self._history) > 1 and self._history[1][0] <= index:
            self._history.pop(0)

    def reset_to_snapshot(self, index: int, configuration: Configuration) -> None:
        """Replace the history with the configuration of an installed snapshot."""
        self._history = [(index, configuration)]
