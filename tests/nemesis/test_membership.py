"""The nemesis `membership`: what it has begun it finishes."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest

from splitbrain.harness.active_faults import ActiveFaults
from splitbrain.harness.generator import Operation
from splitbrain.harness.roster import Roster
from splitbrain.harness.systems import Options
from splitbrain.harness.worlds import InjectionError
from splitbrain.nemesis.membership import MembershipNemesis


class Slow:
    """A system that has no time for the first change of its members."""

    def __init__(self) -> None:
        self.tries = 0

    async def are_all_servers_members(self, cluster: Any, options: Any) -> bool:
        return True

    async def try_leadership_transfer(self, cluster: Any, options: Any, node: str) -> bool:
        return True

    async def remove_and_wipe_node(self, cluster: Any, options: Any, node: str) -> None:
        self.tries += 1
        if self.tries == 1:
            raise TimeoutError


class Nodes:
    nodes = ("n1", "n2", "n3")

    def __init__(self) -> None:
        self.up = set(self.nodes)

    def is_process_running(self, node: str) -> bool:
        return node in self.up

    async def kill(self, node: str) -> None:
        self.up.discard(node)


def test_a_replacement_that_failed_is_finished_when_everything_is_healed() -> None:
    async def scenario() -> None:
        cluster, nemesis = Nodes(), MembershipNemesis()

        async def start(node: str) -> None:
            cluster.up.add(node)

        environment: Any = SimpleNamespace(
            plans=[],
            victims=None,
            cluster=cluster,
            system=Slow(),
            options=Options(cluster.nodes, servers=3),
            where=Options(cluster.nodes, servers=3),
            start=start,
            random=None,
            taken=set(),
            spared=frozenset(),
            active=ActiveFaults(),
            roster=Roster(),
        )
        order = {"nodes": ["n3"], "target": "one", "change": "replace"}
        with pytest.raises(InjectionError, match="n3 cannot be replaced: no answer in time"):
            await nemesis.invoke(environment, Operation("start-membership", order))
        assert cluster.up == {"n1", "n2"}
        await nemesis.invoke(environment, Operation("stop-membership"))
        assert cluster.up == {"n1", "n2", "n3"}

    asyncio.run(scenario())


def test_a_server_is_replaced_once_the_last_one_is_a_member() -> None:
    """Else a majority could lose its disks. It is restarted meanwhile, and the history says so."""

    class Growing(Slow):
        async def are_all_servers_members(self, cluster: Any, options: Any) -> bool:
            return False

    class Restarted(Nodes):
        async def resume(self, node: str) -> None: ...

        async def stop(self, node: str) -> None:
            self.up.discard(node)

    async def scenario() -> None:
        cluster, system = Restarted(), Growing()

        async def start(node: str) -> None:
            cluster.up.add(node)

        environment: Any = SimpleNamespace(
            plans=[],
            victims=None,
            cluster=cluster,
            system=system,
            options=Options(cluster.nodes, servers=3),
            where=Options(cluster.nodes, servers=3),
            start=start,
            random=None,
            taken=set(),
            spared=frozenset(),
            active=ActiveFaults(),
            roster=Roster(),
        )
        order = {"nodes": ["n3"], "target": "one", "change": "replace"}
        done = await MembershipNemesis().invoke(environment, Operation("start-membership", order))
        assert done["note"] == "not every server is a full member: it was only restarted"
        assert (system.tries, cluster.up) == (0, {"n1", "n2", "n3"})

    asyncio.run(scenario())
