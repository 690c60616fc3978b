"""Runs the leader's duties: background tasks that run only while this server is the leader.

Duties start once an entry of the new term is committed, because until then the leader's state may miss
earlier leaders' writes. They are cancelled, at any `await`, when leadership is lost. A snapshot restore
cancels and restarts them, because what they hold in memory describes the old state. (Consul:
agent/consul/leader.go, leaderLoop, reassertLeadership.)
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterable, Sequence
from typing import TypeVar

from splitbrain.impl.features.feature import Duty
from splitbrain.impl.gossip import Member
from splitbrain.impl.ports import Clock
from splitbrain.impl.raft import ProposalRefused, Role
from splitbrain.impl.records import NodeCoordinate
from splitbrain.impl.server.driver import Driver, LeadershipLost
from splitbrain.impl.state import Command, Store, encode_command

RETRY_NS = 200_000_000
"""The delay before a duty restarts after a failed proposal, if this server is still the leader."""

Result = TypeVar("Result")

log = logging.getLogger("agent.leader")


class LeaderTaskSupervisor:
    """The supervisor that runs the leader's background tasks (duties) while this server is the leader."""

    def __init__(
        self,
        driver: Driver,
        clock: Clock,
        list_members: Callable[[], Sequence[Member]],
        duties: Iterable[Duty],
    ) -> None:
        self.clock = clock
        self.list_members = list_members
        self._members_changed = asyncio.Event()
        self._driver = driver
        self._duties = tuple(duties)
        self._changed = asyncio.Event()
        driver.observers.leadership.append(self._changed.set)
        self._task = asyncio.get_running_loop().create_task(self._run_tasks_while_leader())

    def close(self) -> None:
        self._task.cancel()

    # --- The interface for duties

    @property
    def store(self) -> Store:
        return self._driver.machine.store

    @property
    def last_applied(self) -> int:
        return self._driver.machine.last_applied

    @property
    def session_renewals(self) -> dict[str, int]:
        return self._driver.session_renewals

    @property
    def pending_coordinates(self) -> dict[str, NodeCoordinate]:
        return self._driver.pending_coordinates

    def on_members_changed(self) -> None:
        """Signal that the gossip pool has changed, which wakes the task in `wait_for_member_change`."""
        self._members_changed.set()

    async def wait_for_member_change(self, timeout_ns: int) -> None:
        timer = self.clock.call_at(self.clock.monotonic_ns() + timeout_ns, self._members_changed.set)
        try:
            await self._members_changed.wait()
        finally:
            timer.cancel()
            self._members_changed.clear()

    async def apply(self, command: Command[Result]) -> Result:
        """Replicate a command and return its result. Raises ProposalRefused or LeadershipLost."""
        result: Result = await self._driver.propose(encode_command(command))
        return result

    # --- Gaining and losing leadership

    async def _run_tasks_while_leader(self) -> None:
        while True:
            await self._wait_for_leadership_change(until_leader=True)
            try:
                await self._driver.wait_for_read_barrier()  # an entry of this term is committed, and applied
            except ProposalRefused:
                await self.clock.sleep(RETRY_NS)
                continue
            async with asyncio.TaskGroup() as group:
                tasks = [group.create_task(self._run_leader_task_with_retries(duty)) for duty in self._duties]
                await self._wait_for_leadership_change(until_leader=False)
                for task in tasks:
                    task.cancel()

    async def _wait_for_leadership_change(self, until_leader: bool) -> None:
        """Wait until this server becomes the leader (`until_leader` is true) or stops being the leader
        (false).

        The second wait also ends if the term changes, or if an operator restores a snapshot.
        """
        core, store = self._driver.core, self.store
        began = core.term, store.generation
        while (
            core.role is Role.LEADER and (until_leader or (core.term, store.generation) == began)
        ) is not until_leader:
            self._changed.clear()
            await self._changed.wait()

    async def _run_leader_task_with_retries(self, task: Duty) -> None:
        while True:
            try:
                await task(self)
                return  # the duty is finished
            except (ProposalRefused, LeadershipLost) as error:
                log.debug("%s: %s", task, error)
                await self.clock.sleep(RETRY_NS)
            except Exception as error:
                self._driver.stop_with_error(
                    error
                )  # a leader with a dead duty is worse than a stopped server
                return
