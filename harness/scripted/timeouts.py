"""Shortens the timeout of a scripted test's request to a node that a partition has left in the minority.

Such a node usually gives no answer, and tests ask it on purpose. Any other request may have to wait for a
failover, and keeps the run's timeout. So does each request to a user's own system, because its node may give
a wrong answer after a timeout of its own.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Set
from contextlib import asynccontextmanager

from splitbrain.harness.errors import Indeterminate
from splitbrain.harness.systems import Options
from splitbrain.harness.test import Environment
from splitbrain.harness.worlds import Link

_ELECTION_SHARE = 0.5
"""The share of a system's failover time in which it notices the loss of a node, and elects a new leader."""


@asynccontextmanager
async def time_out_in_minority(environment: Environment, node: str) -> AsyncIterator[None]:
    """Raise Indeterminate after an election's time, if the node is in a minority both now and then."""
    options = environment.options
    if not is_in_minority(node, environment.active.state.cut, options):
        yield
        return
    seconds = _ELECTION_SHARE * environment.system.get_fault_duration_seconds(options)
    loop = asyncio.get_running_loop()

    def expire_unless_healed() -> None:
        if is_in_minority(node, environment.active.state.cut, options):
            limit.reschedule(loop.time())

    timer = loop.call_later(seconds, expire_unless_healed)
    try:
        async with asyncio.timeout(None) as limit:
            yield
    except TimeoutError:
        if not limit.expired():
            raise
        raise Indeterminate(f"no answer within {seconds:g} s from a node in the minority") from None
    finally:
        timer.cancel()


def is_in_minority(node: str, cut: Set[Link], options: Options) -> bool:
    """Return whether the node reaches less than half of its datacenter's servers, even through others."""
    if not options.roles.has_majority or node not in options.nodes:
        return False
    reached = [node]
    for sender in reached:
        reached += [one for one in options.nodes if one not in reached and (sender, one) not in cut]
    datacenter = options.restrict_to_datacenter_of(node)
    servers = datacenter.nodes[: datacenter.servers]
    return 2 * len(set(reached).intersection(servers)) < len(servers)
