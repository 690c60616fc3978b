"""Invariants of a leader's changes of the Raft configuration. An operator's changes need only the first.

Verifies
--------
- One Change at a Time: a change affects one server. The previous change and an entry of the leader's term
  are committed before it (thesis 4.1).
- Changes Keep a Quorum: after a change of the voters, a majority of them responds and has not failed.
- Voters Are Stable: a server joins as a non-voter. It is promoted only when it is alive, has caught up, and
  has been a member for the stabilization time. It is never demoted.
- Removals Are Justified: a removed server has left, or is dead to both gossip and Raft. A dead voter is
  removed only from an even number of voters, or to make way for a leaving one.
- Removals Happen: while all other voters respond, a server that left is removed, and so is a dead one whose
  removal is justified.
"""

from __future__ import annotations

from collections.abc import Iterator

from splitbrain.impl.features.cluster import ClusterSettings, get_cluster_settings
from splitbrain.impl.raft import Configuration, ConfigurationChange, Server
from splitbrain.impl.server.driver import Driver
from splitbrain.impl.simulation.shell.driver import DutyObserver
from splitbrain.impl.simulation.shell.hooks import Observation, observe, observe_before
from splitbrain.impl.simulation.shell.quorums import QuorumObserver, is_majority
from splitbrain.impl.simulation.shell.subject import SECOND_NS, Obligation, Subject

SILENT_NS = 2 * SECOND_NS
"""The silence after which Raft may take a server for dead."""
SILENT_NS_MAX = 3 * SILENT_NS
"""The silence after which it must. It is longer because a leader does not count its own short pauses."""


class MembershipObserver:
    """The checks of one server's configuration changes, against its gossip pool and its received messages."""

    def __init__(
        self, subject: Subject, driver: Driver, quorums: QuorumObserver, duties: DutyObserver
    ) -> None:
        self._subject = subject
        self._driver = driver
        self._core = driver.core
        self._quorums = quorums
        self._duties = duties
        self._ordered: list[ConfigurationChange] = []
        """The changes that an operator has requested."""
        self._added_ns: dict[str, int] = {}
        self._seen: set[str] = set()
        """The servers that gossip has ever listed."""
        observe_before(driver, "commit_configuration", self._ordered.append)
        observe(driver, "propose_configuration_change", self._observe_change)
        observe_before(
            subject.agent._router, "on_members_changed", lambda *_: self._seen.update(self._find_in_pool())
        )
        subject.obligations.append(self._list_obligations)

    @property
    def _settings(self) -> ClusterSettings:
        return get_cluster_settings(self._driver.machine.store)

    def _find_in_pool(self, status: str = "") -> set[str]:
        """Return the ids of the servers in the pool, or of those with `status`."""
        return {one.tags["id"] for one in self._subject.list_servers() if status in ("", one.status)}

    def _find_responding(self, within_ns: int) -> set[str]:
        since_ns = self._subject.now_ns() - within_ns
        heard = {server for server, at_ns in self._quorums.heard_ns.items() if at_ns >= since_ns}
        return {self._core.id, *heard} - (self._find_in_pool("failed") - self._find_in_pool("alive"))

    def _measure_silence_ns(self, server: str) -> int:
        return self._subject.now_ns() - self._quorums.heard_ns.get(server, self._quorums.followed_ns)

    def _is_settled(self) -> bool:
        core = self._core
        return (
            core.log.term_at(core.commit_index) == core.term
            and core.configuration_at(core.commit_index) == core.configuration
        )

    def _observe_change(self, change: ConfigurationChange) -> Observation:
        before, was_settled, report = self._core.configuration, self._is_settled(), self._subject.report
        yield
        after = self._core.configuration
        changed = sorted({one.id for one in {*before.servers} ^ {*after.servers}})
        if len(changed) > 1:
            report("One Change at a Time", f"changes {' and '.join(changed)} in one entry")
        if not was_settled:
            report("One Change at a Time", f"proposes {change} before its earlier entries are committed")
        if not changed or any(change is one for one in self._ordered):
            return
        if {*before.voters} != {*after.voters} and not is_majority(
            self._find_responding(SILENT_NS_MAX), after
        ):
            report("Changes Keep a Quorum", f"proposes {change}, which leaves too few responding voters")
        old, new = before.get(changed[0]), after.get(changed[0])
        if new is not None:
            if why := self._explain_wrong_suffrage(old, new):
                report("Voters Are Stable", f"proposes {change}, but that server {why}")
            self._added_ns.setdefault(new.id, self._subject.now_ns() if old is None else 0)
        elif old is not None:
            if why := self._explain_wrong_removal(old, before):
                report("Removals Are Justified", f"removes {old.id}, which {why}")
            self._added_ns.pop(old.id, None)

    def _explain_wrong_suffrage(self, old: Server | None, new: Server) -> str:
        if old is None:
            return "has not been a non-voter" if new.voter else ""
        if old.voter or not new.voter:
            return "" if old.voter == new.voter else "is a voter"
        autopilot, now_ns = self._settings.autopilot, self._subject.now_ns()
        if new.id not in self._find_in_pool("alive"):
            return "is not alive"
        if self._quorums.acknowledged.get(new.id, 0) < max(
            1, self._core.commit_index - autopilot.max_trailing_logs
        ):
            return "has not caught up"
        needed_ns = autopilot.server_stabilization_ns
        is_new_leader = now_ns - self._duties.started_ns <= 1.1 * needed_ns
        if not is_new_leader and now_ns - self._added_ns.get(new.id, 0) < needed_ns:
            return "joined less than the stabilization time ago"
        return ""

    def _explain_wrong_removal(self, server: Server, before: Configuration) -> str:
        alive = self._find_in_pool("alive")
        gone = (self._find_in_pool("left") | (self._seen - self._find_in_pool())) - alive
        if server.id in gone:
            return ""
        if server.id in alive or self._measure_silence_ns(server.id) < SILENT_NS:
            return "is alive"
        if any(one.id in gone for one in before.servers) or self._is_dispensable(server, before):
            return ""
        return f"has only failed, from {len(before.voters)} voters"

    def _is_dispensable(self, dead: Server, configuration: Configuration) -> bool:
        autopilot, voters = self._settings.autopilot, len(configuration.voters)
        shrinks_quorum = voters % 2 == 0 and voters > max(2, autopilot.min_quorum)
        return autopilot.cleanup_dead_servers and (shrinks_quorum or not dead.voter)

    def _list_obligations(self) -> Iterator[Obligation]:
        core = self._core
        if not (self._duties.is_on_duty and self._settings.id and self._is_settled()) or core.transfer_target:
            return
        alive, configuration = self._find_in_pool("alive"), core.configuration
        for server in (one for one in configuration.servers if one.id not in alive):
            others = {*configuration.voters} - {server.id}
            if not others or not others <= self._find_responding(SECOND_NS):
                continue
            where = f"among its {len(configuration.servers)} servers"
            # The leader may wait 2 s for a new server's identity, and looks for dead servers every 3 s.
            if server.id in self._find_in_pool("left"):
                yield Obligation("Removals Happen", f"keeps {server.id}, which has left, {where}", 6)
            elif self._measure_silence_ns(server.id) > SILENT_NS and self._is_dispensable(
                server, configuration
            ):
                yield Obligation("Removals Happen", f"keeps the dead {server.id} {where}", 9)
