"""A server has duties for as long as it leads, and not a moment longer."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest

from splitbrain.impl.features.feature import LeaderContext
from splitbrain.impl.raft import Role
from splitbrain.impl.real_ports import SystemClock
from splitbrain.impl.server.driver import DriverCallbacks
from splitbrain.impl.server.leadership import LeaderTaskSupervisor

pytestmark = pytest.mark.anyio


async def test_duties_end_with_the_term_and_begin_anew_in_the_next(eventually: Any) -> None:
    events: list[str] = []

    async def duty(leader: LeaderContext) -> None:
        term = driver.core.term
        events.append(f"begins in {term}")
        try:
            await asyncio.Event().wait()
        finally:
            events.append(f"of {term} ends")

    async def wait_for_read_barrier() -> None:
        pass

    core = SimpleNamespace(role=Role.FOLLOWER, term=1)
    store = SimpleNamespace(generation=0)
    machine = SimpleNamespace(store=store)
    driver: Any = SimpleNamespace(
        core=core, machine=machine, observers=DriverCallbacks(), wait_for_read_barrier=wait_for_read_barrier
    )

    def become(role: Role, term: int) -> None:
        core.role, core.term = role, term
        for notice in driver.observers.leadership:
            notice()

    leadership = LeaderTaskSupervisor(driver, SystemClock(), list, [duty])
    try:
        await asyncio.sleep(0)
        assert events == []
        become(Role.LEADER, 2)
        await eventually(lambda: events == ["begins in 2"], "it has")
        become(Role.FOLLOWER, 3)
        await eventually(lambda: events[1:] == ["of 2 ends"], "it has")
        become(Role.LEADER, 4)
        await eventually(lambda: events[2:] == ["begins in 4"], "it has")
        become(Role.LEADER, 6)  # it was a follower for less than a moment
        await eventually(lambda: events[3:] == ["of 4 ends", "begins in 6"], "it has")
        store.generation += 1  # a snapshot is restored: what a duty remembers is of another state
        become(Role.LEADER, 6)
        await eventually(lambda: events[5:] == ["of 6 ends", "begins in 6"], "it has")
    finally:
        leadership.close()
