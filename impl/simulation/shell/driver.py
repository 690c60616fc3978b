"""Invariants of the Raft driver and of the leader's duties.

Verifies
--------
- Synced Before Sent: a vote or an acknowledgement leaves only after its term, vote and entries are on disk.
- Commits Are Applied: the state machine does not stand still behind the commit index.
- Proposals End: no proposal stays pending after its leader's term.
- Duties Follow Leadership: duties start once the leader has applied an entry of its term, and not before.
  They end with the term, and start again after a snapshot restore.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from splitbrain.impl.features.feature import Duty
from splitbrain.impl.raft import Entry, HardState, Message, Role, Snapshot
from splitbrain.impl.raft.messages import AppendReply, RequestVote, VoteReply
from splitbrain.impl.server.driver import Driver
from splitbrain.impl.simulation.shell.hooks import Observation, observe_async, observe_before, wrap_async
from splitbrain.impl.simulation.shell.subject import Obligation, Subject


class DriverObserver:
    """A record of what one server has synced and proposed, and the checks of its messages against it."""

    def __init__(self, subject: Subject, driver: Driver) -> None:
        self._subject = subject
        self._driver = driver
        self.durable_index = self._written_index = driver.core.last_index
        """The highest index that has been on disk. A truncation does not lower it."""
        self._durable = self._written = HardState(driver.core.term, driver.core.vote)
        self._proposal_terms: list[int] = []
        observe_before(driver._storage, "append", self._record_append)
        observe_async(driver._storage, "sync", self._observe_sync)
        observe_async(driver._storage, "install_snapshot", self._observe_snapshot)
        observe_before(driver, "_send", self._check_message)
        observe_async(driver, "propose", self._observe_proposal)
        subject.obligations.append(self._list_obligations)

    def _record_append(self, hard_state: HardState | None, entries: Sequence[Entry]) -> None:
        if hard_state is not None:
            self._written = hard_state
        if entries:
            self._written_index = max(self._written_index, entries[-1].index)

    def _observe_sync(self) -> Observation:
        written, index = self._written, self._written_index
        yield
        self._durable, self.durable_index = written, max(self.durable_index, index)

    def _observe_snapshot(self, snapshot: Snapshot) -> Observation:
        yield
        self.durable_index = max(self.durable_index, snapshot.index)

    def _check_message(self, message: Message) -> None:
        term, vote = self._durable.term, self._durable.vote
        if isinstance(message, AppendReply):
            is_durable = (message.sent_ns is None or message.term <= term) and (
                message.rejected or message.index <= self.durable_index
            )
        elif isinstance(message, RequestVote):
            is_durable = message.term < term or (message.term, message.source) == (term, vote)
        elif isinstance(message, VoteReply) and message.granted:
            is_durable = message.term < term or (message.term, message.target) == (term, vote)
        else:
            return
        if not is_durable:
            stored = f"term {term}, a vote for {vote}, and entries up to {self.durable_index}"
            self._subject.report("Synced Before Sent", f"sends {message}, but its disk has {stored}")

    def _observe_proposal(self, command: bytes) -> Observation:
        self._proposal_terms.append(term := self._driver.core.term)
        try:
            yield
        finally:
            self._proposal_terms.remove(term)

    def _list_obligations(self) -> Iterator[Obligation]:
        core, applied = self._driver.core, self._driver.machine.last_applied
        if applied < core.commit_index:
            yield Obligation("Commits Are Applied", f"has not applied the committed entry {applied + 1}", 2)
        for term in self._proposal_terms:
            if core.role is not Role.LEADER or term != core.term:
                yield Obligation("Proposals End", f"still holds a proposal of its past term {term}", 2)


class DutyObserver:
    """The checks of when one server runs the leader's duties."""

    def __init__(self, subject: Subject, driver: Driver) -> None:
        self.started_ns = 0
        """When a duty last started."""
        self.took_office_ns = 0
        """When the first duty of the current term started."""
        self._term = 0
        self._subject = subject
        self._driver = driver
        self._running: list[tuple[int, int]] = []
        """The term and the store's generation in which each running duty started."""
        agent: Any = subject.agent
        make = agent._make_leadership

        def make_supervisor(driver: Driver, clock: object, members: object, duties: Sequence[Duty]) -> Any:
            return make(driver, clock, members, [wrap_async(duty, self._observe_duty) for duty in duties])

        agent._make_leadership = make_supervisor
        subject.obligations.append(self._list_obligations)

    @property
    def is_on_duty(self) -> bool:
        return self._driver.core.role is Role.LEADER and self._get_epoch() in self._running

    def _get_epoch(self) -> tuple[int, int]:
        return self._driver.core.term, self._driver.machine.store.generation

    def _has_applied_own_entry(self) -> bool:
        core = self._driver.core
        return core.log.term_at(self._driver.machine.last_applied) == core.term

    def _observe_duty(self, leader: object) -> Observation:
        if self._driver.core.role is Role.LEADER and not self._has_applied_own_entry():
            self._subject.report("Duties Follow Leadership", "starts a duty before it has caught up")
        self.started_ns = self._subject.now_ns()
        if self._term != self._driver.core.term:
            self._term, self.took_office_ns = self._driver.core.term, self.started_ns
        self._running.append(epoch := self._get_epoch())
        try:
            yield
        finally:
            self._running.remove(epoch)

    def _list_obligations(self) -> Iterator[Obligation]:
        is_leader, now = self._driver.core.role is Role.LEADER, self._get_epoch()
        for epoch in self._running:
            if not is_leader or epoch != now:
                yield Obligation("Duties Follow Leadership", f"runs an outdated duty of term {epoch[0]}", 1)
        if is_leader and not self._running and self._has_applied_own_entry():
            yield Obligation("Duties Follow Leadership", f"leads term {now[0]} without duties", 5)
