"""The requests for the leader with which the nemesis aims its faults.

A scenario names each fault's nodes, so its replay needs no answer. But the system sees every request, and
may draw a random number to serve it. In virtual time the requests are therefore recorded, and a replay sends
them again.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Annotated

import msgspec

from splitbrain.harness.roster import Roster
from splitbrain.harness.systems import Options, System, try_fetch_leader
from splitbrain.harness.worlds import Cluster
from splitbrain.harness.worlds.instants import VirtualTimeLoop, await_idle

_OWN_INSTANT_SECONDS = 2e-9
"""The delay before a request, which gives it an instant in which no fault, client or request acts."""


class LeaderLookup(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """A record of one request in which the nemesis asked the system for its leader. It is stored as the JSON
    list [at, node, timeout]."""

    at: Annotated[float, msgspec.Meta(ge=0)]
    node: str
    """The first node of the datacenter whose leader is asked for."""
    timeout: float | None = None
    """The seconds after which the nemesis cancelled the request, if it did."""


class LeaderLookupRecorder:
    """Asks the system for its current leader on behalf of the nemesis.

    In a simulated run it also records each such query, so that a replay of the run can send the same queries.
    The argument `now` is a function that returns the run's time in nanoseconds.
    """

    def __init__(self, now: Callable[[], int] = lambda: 0, roster: Roster | None = None) -> None:
        self._now = now
        self._roster = roster or Roster()
        self._made: list[LeaderLookup] = []
        self._open: list[LeaderLookup] = []
        self._latest_ns = -1

    async def find_leader(self, system: System, cluster: Cluster, datacenter: Options) -> str | None:
        if not isinstance(asyncio.get_running_loop(), VirtualTimeLoop):
            return await self._ask(system, cluster, datacenter)
        while True:
            await asyncio.sleep(_OWN_INSTANT_SECONDS)
            await await_idle()
            if (began := self._now()) != self._latest_ns or not self._open:
                break
        self._latest_ns, timeout = began, None
        self._open.append(lookup := LeaderLookup(began / 1e9, datacenter.nodes[0]))
        try:
            return await self._ask(system, cluster, datacenter)
        except asyncio.CancelledError:
            timeout = (self._now() - began) / 1e9
            raise
        finally:
            self._open.remove(lookup)
            self._made.append(LeaderLookup(lookup.at, lookup.node, timeout))

    async def _ask(self, system: System, cluster: Cluster, datacenter: Options) -> str | None:
        return await try_fetch_leader(system, cluster, self._roster.select_present(datacenter))

    def drain_recorded_lookups(self, *, with_open: bool = False) -> list[list[object]]:
        """Remove and return the leader queries that have ended since the last call.

        Each query is a list of the fields of `LeaderLookup`: [at, node, timeout]. Set `with_open` when the
        run ends at once, to add the queries that are under way.
        """
        made, self._made = [*self._made, *(self._open if with_open else ())], []
        return [[one.at, one.node, one.timeout] for one in made]

    async def replay_lookups(
        self, recorded: Sequence[LeaderLookup], system: System, cluster: Cluster, options: Options
    ) -> None:
        """Send the recorded leader queries again at their original times, and ignore the responses."""

        async def send(lookup: LeaderLookup) -> None:
            with suppress(TimeoutError):
                async with asyncio.timeout(lookup.timeout):
                    await self._ask(system, cluster, options.restrict_to_datacenter_of(lookup.node))

        async with asyncio.TaskGroup() as queries:  # those of different faults overlap
            for lookup in recorded:
                await asyncio.sleep(lookup.at - self._now() / 1e9)
                await await_idle()
                queries.create_task(send(lookup))
