"""Membership changes, one server at a time (thesis section 4.1).

A configuration is a log entry. It takes effect on a server as soon as it is in that server's log, and is
undone if the entry is truncated. `impl.raft.membership` defines the changes, and tracks which configuration
applies at which index.
"""

from __future__ import annotations

from splitbrain.impl.raft.errors import ConfigurationChangeRefused
from splitbrain.impl.raft.membership import ConfigurationChange, apply_change, encode_configuration
from splitbrain.impl.raft.messages import Configuration, Entry, EntryKind
from splitbrain.impl.raft.replication import ReplicationMixin


class ReconfigurationMixin(ReplicationMixin):
    """The methods of `Raft` that bootstrap a cluster and change its membership."""

    def bootstrap(self, configuration: Configuration) -> None:
        """Give a new cluster its first configuration. All servers that bootstrap must pass the same one.

        The configuration always becomes entry 1 with term 1, even if this server has already voted in a later
        term. That way, this server's first entry matches the first entry of any leader. Raises
        ConfigurationChangeRefused if this server already has a log, or if the configuration has no voter.
        """
        if self._log.last_index:
            raise ConfigurationChangeRefused(
                f"server {self.id} is already in a cluster: term {self.term}, log up to {self.last_index}"
            )
        if not configuration.voters:
            raise ConfigurationChangeRefused("a cluster needs a voter")
        if self.term == 0:
            self.term = 1
            self._mark_hard_state_changed()
        first = Entry(1, 1, int(EntryKind.CONFIGURATION), encode_configuration(configuration))
        self._log.append(first)
        self._configurations.append(first)
        self._switch_to_latest_configuration()

    def propose_configuration(self, change: ConfigurationChange, now_ns: int) -> int:
        """Append a changed configuration, which takes effect at once, and return its index.

        Raises NotLeader, LeadershipTransferInProgress or ConfigurationChangeRefused.
        """
        self._now_ns = now_ns
        self._raise_unless_accepting_proposals()
        self._raise_unless_configuration_can_change()
        return self._append_configuration(apply_change(self.configuration, change))

    @property
    def is_configuration_from_recovery(self) -> bool:
        """Whether the current configuration comes from an operator's recovery and is not in the log yet."""
        return self._configurations.is_from_recovery

    def propose_current_configuration(self, now_ns: int) -> int:
        """Append the current configuration so that it is replicated, and return its index.

        Raises the same errors as `propose_configuration`.
        """
        self._now_ns = now_ns
        self._raise_unless_accepting_proposals()
        self._raise_unless_configuration_can_change()
        return self._append_configuration(self.configuration)

    def _raise_unless_configuration_can_change(self) -> None:
        """Raise ConfigurationChangeRefused if the previous membership change is not committed yet, or if the
        leader has not committed an entry of its own term.

        The second condition corrects the published algorithm (Ongaro, raft-dev, 2015-07-10: "bug in
        single-server membership changes"). Without it, the changes of two leaders can have disjoint quorums.
        """
        if not self.has_committed_in_own_term:
            raise ConfigurationChangeRefused(
                "the leader has not yet committed an entry of its term; try again"
            )
        if self._configurations.latest_index > self.commit_index:
            raise ConfigurationChangeRefused(
                f"the change at {self._configurations.latest_index} is not yet committed; try again"
            )

    def _append_configuration(self, configuration: Configuration) -> int:
        index = self._append_entry(EntryKind.CONFIGURATION, encode_configuration(configuration))
        self._configurations.append(self._log.slice(index, index)[0])
        self._switch_to_latest_configuration()
        return index
