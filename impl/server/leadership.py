"""What a server does for as long as it leads.

Duties begin once leadership is won and an entry of its term is committed: before that the leader does not
know what earlier ones have done. They are cancelled when it is lost, in the middle of whatever they do. So
they are when a snapshot is restored, and then begin anew: what they remember is of another state.
(Consul: agent/consul/leader.go, leaderLoop, reassertLeadership.)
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
from splitbrain.impl.records import Place
from splitbrain.impl.server.driver import Driver, LeadershipLost
from splitbrain.impl.state import Command, Store, encode_command

RETRY_NS = 200_000_000
"""After a duty could not have something replicated, and this server leads on all the same."""

Result = TypeVar("Result")

log = logging.getLogger("agent.leader")


class Leadership:
    """The duties of one server, while it leads."""

    def __init__(
        self,
        driver: Driver,
        clock: Clock,
        members: Callable[[], Sequence[Member]],
        duties: Iterable[Duty],
    ) -> None:
        self.clock = clock
        self.members = members
        self._members_changed = asyncio.Event()
        self._driver = driver
        self._duties = tuple(duties)
        self._changed = asyncio.Event()
        driver.observers.leadership.append(self._changed.set)
        self._task = asyncio.get_running_loop().create_task(self._follow())

    def close(self) -> None:
        self._task.cancel()

    # What a duty may do

    @property
    def store(self) -> Store:
        return self._driver.machine.store

    @property
    def last_applied(self) -> int:
        return self._driver.machine.last_applied

    @property
    def signs(self) -> dict[str, int]:
        return self._driver.signs

    @property
    def places(self) -> dict[str, Place]:
        return self._driver.places

    def members_changed(self) -> None:
        """Gossip tells of a change."""
        self._members_changed.set()

    async def members_change(self, timeout_ns: int) -> None:
        timer = self.clock.call_at(self.clock.monotonic_ns() + timeout_ns, self._members_changed.set)
        try:
            await self._members_changed.wait()
        finally:
            timer.cancel()
            self._members_changed.clear()

    async def apply(self, command: Command[Result]) -> Result:
        """Change the state. Raises ProposalRefused or LeadershipLost."""
        result: Result = await self._driver.propose(encode_command(command))
        return result

    # Winning and losing

    async def _follow(self) -> None:
        while True:
            await self._until(leads=True)
            try:
                await self._driver.read_barrier()  # an entry of this term is committed, and applied
            except ProposalRefused:
                await self.clock.sleep(RETRY_NS)
                continue
            async with asyncio.TaskGroup() as group:
                tasks = [group.create_task(self._do(duty)) for duty in self._duties]
                await self._until(leads=False)
                for task in tasks:
                    task.cancel()

    async def _until(self, leads: bool) -> None:
        """Return when this server leads; or when its term of leadership is over, or its state another one."""
        core, store = self._driver.core, self.store
        began = core.term, store.generation
        while (core.role is Role.LEADER and (leads or (core.term, store.generation) == began)) is not leads:
            self._changed.clear()
            await self._changed.wait()

    async def _do(self, duty: Duty) -> None:
        while True:
            try:
                await duty(self)
                return  # there is nothing to do, or no more
            except (ProposalRefused, LeadershipLost) as error:
                log.debug("%s: %s", duty, error)
                await self.clock.sleep(RETRY_NS)
            except Exception as error:
                self._driver.fail(error)  # a duty that nobody does any more is worse than no server
                return
