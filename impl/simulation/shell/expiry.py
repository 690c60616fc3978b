"""Invariants of when a leader ends sessions and lock delays, measured on its monotonic clock.

Verifies
--------
- Timers Run in Full: a session lasts for its TTL after its creation and its last renewal, and a lock delay
  for its duration. Both start again with a new leader. A session that is being destroyed is not renewed.
- Timers Expire: a leader ends a session soon after twice its TTL, and a lock delay soon after its duration.
"""

from __future__ import annotations

from collections.abc import Iterator

from splitbrain.impl.features import sessions
from splitbrain.impl.server.driver import Driver
from splitbrain.impl.simulation.shell.driver import DutyObserver
from splitbrain.impl.simulation.shell.hooks import Observation, observe, observe_async, observe_before
from splitbrain.impl.simulation.shell.subject import SECOND_NS, Obligation, Subject

SLACK_SECONDS = 2


class ExpiryObserver:
    """The checks of one server's timers for sessions and lock delays."""

    def __init__(self, subject: Subject, driver: Driver, duties: DutyObserver) -> None:
        self._subject = subject
        self._store = driver.machine.store
        self._duties = duties
        self._applied_ns: dict[int, int] = {}
        self._renewed_ns: dict[str, int] = {}
        self._proposed: list[object] = []
        """The commands that duties are waiting for."""
        driver.observers.renewal.append(self._record_renewal)
        observe_before(driver.machine, "apply", self._record_entry)
        observe(subject.agent, "_make_leadership", self._observe_supervisor)
        subject.obligations.append(self._list_obligations)

    def _observe_supervisor(self, *arguments: object) -> Observation:
        observe_async((yield), "apply", self._observe_command)

    def _record_entry(self, index: int, data: bytes) -> None:
        self._applied_ns[index] = self._subject.now_ns()

    def _record_renewal(self, session: str) -> None:
        self._renewed_ns[session] = self._subject.now_ns()
        if sessions.Destroy(session) in self._proposed:
            self._subject.report("Timers Run in Full", f"renews the session {session} while it destroys it")

    def _observe_command(self, command: object) -> Observation:
        # A duty may run once more between the end of its term and its cancellation.
        if not (isinstance(command, sessions.EndLockDelays | sessions.Destroy) and self._duties.is_on_duty):
            yield
            return
        if isinstance(command, sessions.EndLockDelays):
            for delay in command.delays:
                began_ns = self._applied_ns.get(delay.index, 0)
                self._check_age(f"the lock delay of {delay.key}", began_ns, delay.delay_ns)
        elif (session := self._store[sessions.SESSIONS].get(command.id)) is not None:
            began_ns = max(self._applied_ns.get(session.create_index, 0), self._renewed_ns.get(session.id, 0))
            self._check_age(f"the session {session.id}", began_ns, session.ttl_ns)
        self._proposed.append(command)
        try:
            yield
        finally:
            self._proposed.remove(command)

    def _check_age(self, timer: str, began_ns: int, duration_ns: int) -> None:
        age_ns = self._subject.now_ns() - max(began_ns, self._duties.took_office_ns)
        if age_ns < duration_ns:
            share = f"{age_ns / SECOND_NS:.2f} of its {duration_ns / SECOND_NS:g} s"
            self._subject.report("Timers Run in Full", f"ends {timer} after {share}")

    def _list_obligations(self) -> Iterator[Obligation]:
        if not self._duties.is_on_duty or self._proposed:  # a duty does not poll while it waits for a commit
            return
        started_ns = self._duties.started_ns
        for session in self._store[sessions.SESSIONS]:
            if session.ttl_ns:
                seconds = 2 * session.ttl_ns / SECOND_NS + SLACK_SECONDS
                instance = started_ns, self._renewed_ns.get(session.id)
                yield Obligation("Timers Expire", f"keeps the session {session.id}", seconds, instance)
        for delay in self._store[sessions.DELAYED]:
            seconds = delay.delay_ns / SECOND_NS + SLACK_SECONDS
            yield Obligation("Timers Expire", f"delays locks on {delay.key}", seconds, (started_ns, delay))
