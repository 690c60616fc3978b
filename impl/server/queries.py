"""Queries, answered from this server's state: at once, or when it has changed (blocking queries).

A blocking query is verified anew at every look: the leader that it began with may not be one any more.
(Consul: agent/blockingquery.)
"""

from __future__ import annotations

import asyncio
from typing import Any, Protocol, TypeVar

import msgspec

from splitbrain.impl.ports import Ports
from splitbrain.impl.requests import Options, Reply, Request, wait_ns
from splitbrain.impl.server.driver import Driver
from splitbrain.impl.state import Query, Store

JITTER_FRACTION = 16
"""Up to a sixteenth is added to each wait, lest all who wait come back together."""

Result = TypeVar("Result")
Result_co = TypeVar("Result_co", covariant=True)


class Answered(Protocol[Result_co]):
    """A query, or as much of it as somebody may see."""

    def answer(self, store: Store) -> tuple[int, Result_co]: ...


def wait_ns_max(request: Request[Any], options: Options) -> int:
    """How long the answer may be held back, jitter and all; 0 for anything but a blocking query."""
    if options.min_index == 0 or not isinstance(request, Query):
        return 0
    longest_ns = wait_ns(options)
    return longest_ns + longest_ns // JITTER_FRACTION


def after_waiting(options: Options, waited_ns: int) -> Options:
    """For the same request, asked again: a blocking query waits only for what is left of its time."""
    if options.min_index == 0:
        return options
    return msgspec.structs.replace(options, wait_ns=max(1, wait_ns(options) - waited_ns))


class Queries:
    """Reads of one server."""

    def __init__(self, driver: Driver, ports: Ports) -> None:
        self._driver = driver
        self._ports = ports

    async def answer(self, query: Answered[Result], options: Options) -> Reply[Result]:
        """Raises NotLeader unless the query is stale."""
        if options.min_index > 0:
            return await self._answer_when_changed(query, options)
        await self._verify(options)
        return self._reply(*query.answer(self._driver.machine.store))

    async def _answer_when_changed(self, query: Answered[Result], options: Options) -> Reply[Result]:
        store = self._driver.machine.store
        longest_ns = wait_ns(options)
        longest_ns += self._ports.random.randrange(longest_ns // JITTER_FRACTION + 1)
        changed = asyncio.Event()
        # One reading of the clock: were the end any later than the timer, nobody would wake us for it.
        end_ns = self._ports.clock.monotonic_ns() + longest_ns
        timer = self._ports.clock.call_at(end_ns, changed.set)
        try:
            while True:
                changed.clear()
                await self._verify(options)
                # From here to the watches there is no `await`: no change falls in between.
                (index, result), seen = store.look(query.answer)
                if index > options.min_index or self._ports.clock.monotonic_ns() >= end_ns:
                    return self._reply(index, result)
                watches = [register(name, changed.set) for register, name in seen]
                try:
                    await changed.wait()
                finally:
                    for watch in watches:
                        watch.cancel()
        finally:
            timer.cancel()

    async def _verify(self, options: Options) -> None:
        """Whether this server may answer with that consistency (Consul: rpc.go, consistentRead)."""
        match options.consistency:
            case "stale":
                pass
            case "default":
                if not self._driver.has_lease():
                    await self._driver.read_barrier()  # as a new leader must, and one that may be cut off
            case "consistent":
                await self._driver.read_barrier()

    def _reply(self, index: int, result: Result) -> Reply[Result]:
        contact_ms = (self._driver.leader_contact_age_ns() or 0) // 1_000_000
        return Reply(result, max(index, 1), self._driver.core.leader is not None, contact_ms)
