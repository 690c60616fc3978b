"""What the leader does for the catalog and for sessions: members are nodes, and the silent hold nothing."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest

from splitbrain.impl.features import catalog
from splitbrain.impl.features.catalog import Check, GetNodeWithServicesAndChecks, Node, Register
from splitbrain.impl.features.catalog.members import make_catalog_sync_command
from splitbrain.impl.features.kv import Acquire
from splitbrain.impl.features.sessions import ENDING, SESSIONS, Create, List, Renew, Session, expire_sessions
from splitbrain.impl.gossip import Member
from splitbrain.impl.requests import Options, RequestFailed
from splitbrain.impl.server.driver import DriverCallbacks
from tests.support import states

pytestmark = pytest.mark.anyio

MILLISECOND_NS = 1_000_000


async def becomes(node: Any, name: str, status: str | None) -> None:
    """Waits for it, as a client does: by the index of what it has seen."""
    index = 0
    while True:
        reply = await node.agent.send_request(
            GetNodeWithServicesAndChecks(name), Options(min_index=index, wait_ns=10 * 10**9)
        )
        index = reply.index
        found = reply.result
        if (None if found is None else next(one.status for one in found.checks)) == status:
            return


async def test_members_are_nodes_as_gossip_sees_them(cluster: Any) -> None:
    async with cluster(3, 1) as c:
        leader = await c.leader()
        await becomes(leader, "c1", "passing")
        await becomes(leader, "s1", "passing")
        servers = (await leader.agent.send_request(catalog.ListInstances("consul"))).result
        assert {one.node.name for one in servers} == {"s1", "s2", "s3"}
        await c["c1"].stop()
        await becomes(leader, "c1", "critical")
        await c["c1"].start()
        await becomes(leader, "c1", "passing")
        await c["c1"].stop(leave=True)
        await becomes(leader, "c1", None)


async def test_the_next_leader_knows_who_died_with_the_last(cluster: Any) -> None:
    async with cluster(3) as c:
        leader = await c.leader()
        for node in c.servers:
            await becomes(leader, node.name, "passing")
        await leader.stop()
        await becomes(await c.leader(), leader.name, "critical")


async def test_a_session_that_nobody_renews_ends_and_frees_its_keys_after_a_while(
    cluster: Any, eventually: Any
) -> None:
    async with cluster(3) as c:
        leader = await c.leader()
        node = Node("client", address="10.0.0.9")
        alive = Check("client", "alive", status="passing")
        assert (await leader.agent.send_request(Register(node, checks=(alive,)))).result == ""
        delay_ns = 300 * MILLISECOND_NS
        for id_ in ("kept", "lost"):
            session = Session(id_, "client", ttl="400ms", ttl_ns=400 * MILLISECOND_NS, lock_delay_ns=delay_ns)
            assert (await leader.agent.send_request(Create(session))).result == ""
            assert (await leader.agent.send_request(Acquire(id_, b"", id_))).result is True

        async def sessions() -> list[str]:
            assert (await c.followers[0].agent.send_request(Renew("kept"))).result is not None
            return [one.id for one in (await leader.agent.send_request(List())).result]

        while await sessions() == ["kept", "lost"]:
            await leader.agent._ports.clock.sleep(20 * MILLISECOND_NS)
        assert await sessions() == ["kept"]
        assert (await leader.agent.send_request(Acquire("lost", b"", "kept"))).result is False, (
            "it has to wait"
        )

        async def locks() -> bool:
            await sessions()
            return (await leader.agent.send_request(Acquire("lost", b"", "kept"))).result is True

        while not await locks():
            await leader.agent._ports.clock.sleep(20 * MILLISECOND_NS)


async def test_a_member_that_cannot_be_registered_costs_one_entry_of_the_log(
    cluster: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It was tried again at once, for ever."""
    async with cluster(1) as c:
        leader = await c.leader()
        await becomes(leader, "s1", "passing")
        odd = Member("a\0b", ("10.0.0.9", 8301), {"role": "node"}, "alive", False, 1, (1, 5, 2, 2, 5, 4), 0)
        members = leader.agent.list_members
        monkeypatch.setattr(leader.agent._leadership, "list_members", lambda: [*members(), odd])
        before = int(leader.raft("applied_index"))
        leader.agent._leadership.on_members_changed()
        await asyncio.sleep(0.5)
        assert int(leader.raft("applied_index")) == before + 1


async def test_who_leads_again_gives_all_sessions_their_time_anew() -> None:
    """What it heard before it lost the lead is old."""
    slept: list[int] = []

    class Clock:
        def monotonic_ns(self) -> int:
            return 10**12 + sum(slept)

        async def sleep(self, ns: int) -> None:
            slept.append(ns)
            if sum(slept) > 15 * 10**9:
                raise asyncio.CancelledError

    machine = states.empty()
    machine.store[SESSIONS].put(1, Session("one", "n1", ttl="10s", ttl_ns=10**10))
    ended: list[Any] = []

    async def apply(command: Any) -> None:
        ended.append(command)

    leader: Any = SimpleNamespace(
        store=machine.store, session_renewals={"one": 7}, clock=Clock(), apply=apply
    )
    with pytest.raises(asyncio.CancelledError):
        await expire_sessions(leader)
    assert not ended


async def test_a_renewal_that_comes_too_late_is_not_heard() -> None:
    """The session was ended while it was told that it lives on."""
    machine = states.empty()
    machine.store[SESSIONS].put(1, Session("one", "n1", ttl="10s", ttl_ns=10**10))
    driver = SimpleNamespace(
        machine=machine, session_renewals={"one": 1}, has_lease=lambda: True, observers=DriverCallbacks()
    )
    server: Any = SimpleNamespace(driver=driver, now_ns=lambda: 2)
    assert (await Renew("one").execute(server)) is not None
    driver.session_renewals["one"] = ENDING
    assert (await Renew("one").execute(server)) is None


async def test_a_new_leader_knows_the_sessions_of_the_old_one(cluster: Any) -> None:
    """It said that there is none while it had not applied all entries: the holder gave its lock up."""
    async with cluster(3) as c:
        leader = await c.leader()
        await becomes(leader, leader.name, "passing")
        other = c.followers[0]
        assert (
            await leader.agent.send_request(Create(Session("kept", other.name, ttl="9s", ttl_ns=9 * 10**9)))
        ).result == ""
        await leader.stop()
        while True:
            try:
                renewed = (await other.agent.send_request(Renew("kept"))).result
            except RequestFailed:  # it may have been heard: whoever asks again does no harm
                continue
            break
        assert renewed is not None


async def test_nobody_is_forgotten_because_all_servers_start_again(cluster: Any, eventually: Any) -> None:
    """Their gossip does not know the client agents for a while: these lost nodes, services and locks."""
    async with cluster(3, 1) as c:
        leader = await c.leader()
        await becomes(leader, "c1", "passing")
        assert (
            await leader.agent.send_request(Create(Session("kept", "c1", "", ("serfHealth",))))
        ).result == ""
        for node in c.servers:
            await node.stop()
        for node in c.servers:
            await node.start()
        leader = await c.leader()
        await eventually(lambda: leader.statuses().get("c1") == "alive", "it is known again")
        assert [one.id for one in (await leader.agent.send_request(List())).result] == ["kept"]


def test_tags_of_a_member_may_be_anything() -> None:
    """One with a port that is no number ended each leader in turn."""
    tags = {"role": "consul", "dc": "dc1", "id": "x", "port": "x"}
    member = Member("odd", ("10.0.0.9", 8301), tags, "alive", False, 1, (1, 5, 2, 2, 5, 4), 0)
    change = make_catalog_sync_command(states.empty().store, member)
    assert isinstance(change, Register) and change.services == ()


def test_a_renamed_agent_takes_over_a_healthy_row_without_an_id():
    store = states.empty().store
    healthy = Check("new", "serfHealth", "Serf Health Status", "passing")
    Register(Node("old", "x", "10.0.0.9")).apply(store, 1)
    Register(Node("new", "", "10.0.0.9"), checks=(healthy,)).apply(store, 2)
    member = Member("new", ("10.0.0.9", 8301), {"id": "x"}, "alive", False, 1, (1, 5, 2, 2, 5, 4), 0)
    for index in 3, 4:
        make_catalog_sync_command(store, member).apply(store, index)
    assert [(node.name, node.id) for node in store[catalog.NODES]] == [("new", "x")]
