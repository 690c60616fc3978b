"""Sessions, locks and services with one known bug each.

"Bug N" at the start of a docstring identifies the bug in `tests/support/mutants`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, cast

import msgspec

from splitbrain.impl.features import catalog, sessions
from splitbrain.impl.features.catalog.rows import GONE, VERSIONS
from splitbrain.impl.features.feature import Duty, LeaderContext
from splitbrain.impl.gossip import Member
from splitbrain.impl.ports import Clock, Timer
from splitbrain.impl.requests import RequestFailed
from splitbrain.impl.server.agent import Agent
from splitbrain.impl.server.local import LocalState
from splitbrain.impl.state import StateMachine, encode_command


class IgnoresLockDelay(StateMachine):
    """Bug 53. The lock-delay is not enforced."""

    def apply(self, index: int, data: bytes) -> Any:
        command = self.decode_command(data)
        if isinstance(command, sessions.Create):
            at_once = msgspec.structs.replace(command.session, lock_delay_ns=0)
            data = encode_command(sessions.Create(at_once))
        return super().apply(index, data)


class WallAsMonotonicClock:
    """A faulty clock that uses the wall clock as its monotonic clock."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self.sleep, self.wall_ns = clock.sleep, clock.wall_ns

    def monotonic_ns(self) -> int:
        return self.wall_ns()

    def call_at(self, when_ns: int, callback: Callable[[], None]) -> Timer:
        return self._clock.call_at(self._clock.monotonic_ns() + when_ns - self.wall_ns(), callback)


class EndsSessionsByTheWallClock(Agent):
    """Session timeouts use the wall clock, which may jump."""

    skips_shell_invariants = True

    async def start(self) -> None:
        await super().start()
        if self._leadership is not None:
            self._leadership.clock = WallAsMonotonicClock(self._leadership.clock)


class KeepsLocksOfDestroyedSession(StateMachine):
    """Bug 56. A destroyed session keeps its locks."""

    def apply(self, index: int, data: bytes) -> Any:
        command = self.decode_command(data)
        if isinstance(command, sessions.Destroy):
            if self.store[sessions.SESSIONS].get(command.id) is not None:
                self.store[sessions.SESSIONS].remove(index, command.id)
            data = encode_command(sessions.Destroy("nobody"))
        return super().apply(index, data)


class LowersIndexOnLastDeregistration(StateMachine):
    """Bug 59. A service's query index decreases when its last instance is deregistered."""

    skips_shell_invariants = True

    def apply(self, index: int, data: bytes) -> Any:
        result = super().apply(index, data)
        if self.store[VERSIONS].get(GONE) is not None:
            self.store[VERSIONS].remove(index, GONE)
        return result


class _LocalStateWithoutRetry(LocalState):
    async def _sync_to_catalog(self) -> bool:
        try:
            return await super()._sync_to_catalog()
        except RequestFailed:
            return True


class NeverRetriesCatalogSync(Agent):
    """An agent does not retry a failed catalog sync (breaks anti-entropy)."""

    skips_shell_invariants = True

    def __init__(self, *parts: Any, **others: Any) -> None:
        super().__init__(*parts, **others)
        self.local.__class__ = _LocalStateWithoutRetry


class ListsFailedNodesAsHealthy(Agent):
    """Services of failed nodes are still listed as healthy (a stale view of health)."""

    def list_members(self) -> list[Member]:
        return [
            msgspec.structs.replace(one, status="alive") if one.status == "failed" else one
            for one in super().list_members()
        ]


class _AgentWithOtherCatalogSync(Agent):
    async def _sync_catalog(self, leader: LeaderContext) -> None:
        raise NotImplementedError

    def _list_duties(self) -> tuple[Duty, ...]:
        usual = catalog.sync_catalog_with_gossip
        return tuple(self._sync_catalog if duty is usual else duty for duty in super()._list_duties())


class EndsSessionsOfAbsentNode(_AgentWithOtherCatalogSync):
    """Restarted servers deregister a node that is still away, which ends its sessions before their TTL."""

    async def _sync_catalog(self, leader: LeaderContext) -> None:
        await catalog.sync_catalog_with_gossip(leader, in_use_hooks=())


class _FailedServersAsLeft:
    def __init__(self, leader: LeaderContext) -> None:
        self._leader = leader

    def __getattr__(self, name: str) -> Any:
        return getattr(self._leader, name)

    def list_members(self) -> list[Member]:
        return [
            msgspec.structs.replace(one, status="left")
            if one.status == "failed" and one.tags.get("role") == "consul"
            else one
            for one in self._leader.list_members()
        ]


class DeregistersFailedServer(_AgentWithOtherCatalogSync):
    """A failed server is deregistered, which ends its sessions before their TTL (Consul's issue 6793)."""

    async def _sync_catalog(self, leader: LeaderContext) -> None:
        await catalog.sync_catalog_with_gossip(cast(LeaderContext, _FailedServersAsLeft(leader)))
