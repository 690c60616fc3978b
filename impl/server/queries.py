"""Answers queries from this server's state, at once or after a change (blocking queries).

A blocking query verifies leadership each time it is evaluated, because the server may have been deposed while
the query waited. (Consul: agent/blockingquery.)
"""

from __future__ import annotations

import asyncio
from typing import Any, Protocol, TypeVar

import msgspec

from splitbrain.impl.ports import Ports
from splitbrain.impl.requests import Options, Reply, Request, get_blocking_wait_ns
from splitbrain.impl.server.driver import Driver
from splitbrain.impl.state import Query, Store

JITTER_FRACTION = 16
"""Each wait is extended by up to a sixteenth at random, so that waiting clients do not all return
together."""

Result = TypeVar("Result")
Result_co = TypeVar("Result_co", covariant=True)


class ExecutableQuery(Protocol[Result_co]):
    """A query that can be evaluated against the store, with or without an ACL filter."""

    def execute(self, store: Store) -> tuple[int, Result_co]: ...


def compute_max_blocking_ns(request: Request[Any], options: Options) -> int:
    """Return how long a blocking query may wait at most, including jitter. Return 0 for any other request."""
    if options.min_index == 0 or not isinstance(request, Query):
        return 0
    longest_ns = get_blocking_wait_ns(options)
    return longest_ns + longest_ns // JITTER_FRACTION


def deduct_time_waited(options: Options, waited_ns: int) -> Options:
    """Return `options` for retrying a request, with a blocking query's wait time reduced by `waited_ns`.

    The options of a request that does not block are returned unchanged.
    """
    if options.min_index == 0:
        return options
    return msgspec.structs.replace(options, wait_ns=max(1, get_blocking_wait_ns(options) - waited_ns))


class QueryExecutor:
    """The executor of one server's queries, for all consistency modes."""

    def __init__(self, driver: Driver, ports: Ports) -> None:
        self._driver = driver
        self._ports = ports

    async def execute(self, query: ExecutableQuery[Result], options: Options) -> Reply[Result]:
        """Evaluate a query, blocking if `options.min_index` is set.

        Raises NotLeader on a follower, unless the consistency mode is stale.
        """
        if options.min_index > 0:
            return await self._execute_blocking_query(query, options)
        await self._verify_leadership_for_read(options)
        return self._make_reply(*query.execute(self._driver.machine.store))

    async def _execute_blocking_query(
        self, query: ExecutableQuery[Result], options: Options
    ) -> Reply[Result]:
        store = self._driver.machine.store
        longest_ns = get_blocking_wait_ns(options)
        longest_ns += self._ports.random.randrange(longest_ns // JITTER_FRACTION + 1)
        changed = asyncio.Event()
        # Read the clock once: if the deadline were later than the timer, nothing would wake the query.
        end_ns = self._ports.clock.monotonic_ns() + longest_ns
        timer = self._ports.clock.call_at(end_ns, changed.set)
        try:
            while True:
                changed.clear()
                await self._verify_leadership_for_read(options)
                # There is no `await` from here until the watches are set, so no change is missed.
                (index, result), seen = store.run_query_tracking_reads(query.execute)
                if index > options.min_index or self._ports.clock.monotonic_ns() >= end_ns:
                    return self._make_reply(index, result)
                watches = [register(name, changed.set) for register, name in seen]
                try:
                    await changed.wait()
                finally:
                    for watch in watches:
                        watch.cancel()
        finally:
            timer.cancel()

    async def _verify_leadership_for_read(self, options: Options) -> None:
        """Confirm that this server is still the leader before a read (Consul: rpc.go, consistentRead).

        A "consistent" read always asks a quorum. A "default" read does so only if there is no valid lease. A
        "stale" read needs no confirmation, but a lone server applies its log first: no other has the data.
        """
        core = self._driver.core
        match options.consistency:
            case "stale" if core.configuration.voters != (core.id,):
                pass
            case "stale" | "default":
                if not self._driver.has_lease():
                    await self._driver.wait_for_read_barrier()  # this leader is new, or may be partitioned
            case "consistent":
                await self._driver.wait_for_read_barrier()

    def _make_reply(self, index: int, result: Result) -> Reply[Result]:
        contact_ms = (self._driver.get_time_since_leader_contact_ns() or 0) // 1_000_000
        return Reply(result, max(index, 1), self._driver.core.leader is not None, contact_ms)
