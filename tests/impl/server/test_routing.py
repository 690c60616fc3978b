"""Who answers, what is tried again, and in which words it is told that nobody could."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from splitbrain.harness.systems.clients import Indeterminate
from splitbrain.harness.systems.consul_api.client import check_response
from splitbrain.harness.systems.support.http import HttpResponse
from splitbrain.impl.features.kv import PAIRS, Get, Set
from splitbrain.impl.features.status import GetLeaderAddress, ListPeerAddresses
from splitbrain.impl.requests import DEFAULT, FailureCode, Options, Reply, RequestFailed
from splitbrain.impl.server import rpc
from splitbrain.impl.server.queries import QueryExecutor
from splitbrain.impl.state import Query

pytestmark = pytest.mark.anyio

SECOND_NS = 1_000_000_000
WRITE = Set("key", b"value")


async def test_everyone_knows_the_leader_and_the_peers(cluster: Any) -> None:
    async with cluster(3, clients=1) as c:
        leader = await c.leader()
        for node in c.nodes:
            assert (await node.agent.send_request(GetLeaderAddress())).result == f"{leader.host}:8300"
            peers = (await node.agent.send_request(ListPeerAddresses())).result
            assert sorted(peers) == sorted(f"{server.host}:8300" for server in c.servers)


async def test_another_datacenter_is_out_of_reach(cluster: Any) -> None:
    async with cluster(1) as c:
        server = await c.leader()
        for request in (Get("key"), WRITE, GetLeaderAddress()):
            with pytest.raises(RequestFailed, match=r"^No path to datacenter$"):
                await server.agent.send_request(request, Options(datacenter="dc2"))
        reply = await server.agent.send_request(GetLeaderAddress(), Options(datacenter="dc1"))
        assert reply.result == f"{server.host}:8300"


async def test_a_client_agent_that_knows_no_server_says_so(cluster: Any) -> None:
    async with cluster(0, clients=1) as c:
        with pytest.raises(RequestFailed, match=r"^No known Consul servers$"):
            await c["c1"].put("key", b"value")


async def test_without_a_leader_a_server_says_so_and_a_client_agent_says_who_said_so(
    cluster: Any, eventually: Any
) -> None:
    async with cluster(0, rpc_hold_timeout_ns=300_000_000) as c:
        server = c.add_node("s1", server=True, bootstrap_expect=3)
        client = c.add_node("c1", server=False)
        await c.start()
        await eventually(lambda: len(client.statuses()) == 2, "the client agent sees the server")
        with pytest.raises(RequestFailed, match=r"^No cluster leader$"):
            await server.put("key", b"value")
        with pytest.raises(RequestFailed, match=r"^rpc error making call: No cluster leader$"):
            await client.put("key", b"value")
        assert (await client.agent.send_request(GetLeaderAddress())).result == ""


async def test_what_comes_while_there_is_no_leader_waits_for_the_next(cluster: Any) -> None:
    async with cluster(3) as c:
        leader = await c.leader()
        survivor = c.followers[0]
        noticed = asyncio.Event()
        survivor.agent._driver.observers.leadership.append(noticed.set)
        await leader.stop()
        await noticed.wait()
        assert survivor.agent.collect_stats()["consul"]["leader_addr"] == ""
        assert await survivor.put("key", b"value")
        assert await survivor.get("key", consistency="consistent") == b"value"


async def test_a_write_whose_answer_is_lost_is_told_as_open_and_never_sent_again(
    cluster: Any, eventually: Any
) -> None:
    async with cluster(3) as c:
        leader = await c.leader()
        follower = c.followers[0]
        await follower.put("key", b"before")  # opens the connection
        await c.switch.cut(leader.host, follower.host)
        write = asyncio.ensure_future(follower.put("key", b"after"))
        await eventually(lambda: leader.times_logged(b"after"), "it arrives")
        c.switch.reset(leader.host, follower.host)
        with pytest.raises(RequestFailed, match=r"^rpc error making call: EOF$"):
            await write
        await c.switch.heal()
        leader = await c.leader()

        async def happened() -> bool:
            return bool(await leader.get("key", consistency="consistent") == b"after")

        await eventually(happened, "it did happen, or is about to")
        assert leader.times_logged(b"after") == 1


async def test_a_read_whose_answer_is_lost_is_asked_again(cluster: Any, eventually: Any) -> None:
    async with cluster(3) as c:
        leader = await c.leader()
        follower = c.followers[0]
        await follower.put("key", b"value")
        await c.switch.cut(leader.host, follower.host)
        read = asyncio.ensure_future(follower.get("key"))
        await asyncio.sleep(0.05)
        c.switch.reset(leader.host, follower.host)
        await c.switch.heal()
        assert await read == b"value"


async def test_nobody_waits_for_a_leader_that_is_cut_off(cluster: Any) -> None:
    """Once another leads, or nobody: a write may have happened, what only reads is asked again."""
    async with cluster(3, clients=1) as c:
        old = await c.leader()
        follower = c.followers[0]
        await follower.put("key", b"before")  # opens the connection
        index = (await follower.query("key")).index
        await c.isolate(old)
        write = asyncio.ensure_future(follower.put("other", b"lost"))
        reads = [
            asyncio.ensure_future(follower.query("key", consistency=consistency, min_index=min_index))
            for consistency in ("default", "consistent")
            for min_index in (0, index)
        ]
        async with asyncio.timeout(10):
            with pytest.raises(RequestFailed, match=rf"{old.host}:8300 lost leadership and has not") as told:
                await write
            with pytest.raises(Indeterminate):
                check_response(HttpResponse(500, {}, str(told.value).encode()))
            assert (await reads[0]).result.value == b"before"
            assert (await reads[2]).result.value == b"before"
            assert await follower.put("key", b"after")
            assert (await reads[1]).result.value == b"after"
            assert (await reads[3]).result.value == b"after"
            assert await follower.get("other") is None, "it was not sent again"


async def test_who_waits_for_a_leader_is_woken_by_it_and_not_by_a_timer(cluster: Any) -> None:
    """With this hold timeout the pauses between two tries are a minute on average."""
    async with cluster(3, rpc_hold_timeout_ns=2_000_000_000_000) as c:
        old = await c.leader()
        follower = c.followers[0]
        leaderless = asyncio.Event()
        follower.agent._driver.observers.leadership.append(leaderless.set)
        await c.isolate(old)
        await leaderless.wait()
        async with asyncio.timeout(10):
            assert await follower.put("key", b"value")
            assert await follower.get("key") == b"value"


async def test_a_blocking_query_that_is_asked_again_waits_for_the_rest_of_its_time(
    cluster: Any, eventually: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    waits_ns: list[int] = []
    execute = QueryExecutor.execute

    async def noting(queries: QueryExecutor, query: Query[Any], options: Options) -> Reply[Any]:
        if options.min_index:
            waits_ns.append(options.wait_ns)
        return await execute(queries, query, options)

    async with cluster(3) as c:
        old = await c.leader()
        follower = c.followers[0]
        await follower.put("key", b"old")
        index = (await follower.query("key")).index
        monkeypatch.setattr(QueryExecutor, "execute", noting)
        waiting = asyncio.ensure_future(follower.query("key", min_index=index, wait_ns=60 * SECOND_NS))
        await eventually(lambda: waits_ns, "it waits at the leader")
        await c.isolate(old)
        async with asyncio.timeout(10):
            await (await c.leader()).put("key", b"new")
            assert (await waiting).result.value == b"new"
    first_ns, *_, last_ns = waits_ns
    assert first_ns == 60 * SECOND_NS
    assert 50 * SECOND_NS < last_ns < 59.8 * SECOND_NS, "no election takes less than 0.3 s"


async def test_a_client_agent_does_not_wait_for_a_server_that_gossip_calls_failed(
    cluster: Any, eventually: Any
) -> None:
    # Longer than gossip takes to find out, on whatever machine: else there is no time left to ask again.
    async with cluster(3, clients=1, rpc_hold_timeout_ns=15 * SECOND_NS) as c:
        await c.leader()
        client = c["c1"]
        await eventually(lambda: len(client.statuses()) == 4, "the client agent sees all")
        await client.put("key", b"value")
        front = client.agent._servers.get_preferred_server()
        await c.isolate(c[front.name])
        write = asyncio.ensure_future(client.put("other", b"lost"))
        read = asyncio.ensure_future(client.get("key"))
        async with asyncio.timeout(20):
            with pytest.raises(
                RequestFailed, match=rf"^rpc error .* {front.address_text} has failed and not answered$"
            ):
                await write
            assert await read == b"value"
            assert client.statuses()[front.name] == "failed"
            assert await client.get("other") is None, "it was not sent again"


async def test_a_query_that_its_client_gives_up_ends_at_the_leader(cluster: Any, eventually: Any) -> None:
    """Whoever went through a client agent and a follower."""
    async with cluster(3, clients=1) as c:
        leader = await c.leader()
        client = c["c1"]
        await client.put("key", b"value")
        watches = leader.agent._driver.machine.store[PAIRS].watches
        asked = (client, *c.followers)
        waiting = [asyncio.ensure_future(node.query("key", min_index=10**9)) for node in asked]
        await eventually(lambda: len(watches) == len(asked), "they wait at the leader")
        for query in waiting:
            query.cancel()
        await eventually(lambda: len(watches) == 0, "and no more")


async def test_a_leader_that_cannot_commit_does_not_know_what_became_of_a_write(cluster: Any) -> None:
    async with cluster(3) as c:
        leader = await c.leader()
        await c.isolate(leader)
        with pytest.raises(RequestFailed, match=r"^leadership lost before the entry was committed$"):
            await leader.put("key", b"value")


async def test_a_write_that_a_deposed_leader_took_is_gone_when_the_next_one_wrote(
    cluster: Any, eventually: Any
) -> None:
    async with cluster(3) as c:
        old = await c.leader()
        others = c.followers
        await c.isolate(old)
        with pytest.raises(RequestFailed):
            await old.put("key", b"never committed")
        await eventually(lambda: any(node.leads for node in others), "another is elected")
        new = await c.leader()
        assert await new.get("key", consistency="consistent") is None
        await c.switch.heal()
        await eventually(
            lambda: old.raft("applied_index") == new.raft("applied_index"), "the old one follows"
        )
        for consistency in ("stale", "default", "consistent"):
            assert await old.get("key", consistency=consistency) is None


async def test_a_write_that_was_one_call_too_many_is_done_later(
    cluster: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with cluster(3) as c:
        leader = await c.leader()
        follower = c.followers[0]
        await follower.put("key", b"old")
        index = (await follower.query("key")).index
        waiting = [asyncio.ensure_future(follower.query("key", min_index=index)) for _ in range(3)]
        await asyncio.sleep(0.2)
        monkeypatch.setattr(rpc, "CALLS_IN_PROGRESS_MAX", 3)
        write = asyncio.ensure_future(follower.put("key", b"new"))
        done, _ = await asyncio.wait([*waiting, write], timeout=0.3)
        assert not done
        waiting[0].cancel()
        await leader.put("key", b"other")  # the calls in progress end
        async with asyncio.timeout(5):
            assert await write
        assert await leader.get("key") == b"new"


async def test_what_was_passed_on_is_not_passed_on_again(cluster: Any) -> None:
    """Two servers that take each other for the leader would else send it round for ever."""
    async with cluster(3) as c:
        await c.leader()
        follower = c.followers[0]
        for request in (WRITE, Get("key")):
            with pytest.raises(RequestFailed, match=r"^No cluster leader$") as refused:
                await follower.agent._router.handle_rpc(request, DEFAULT, forwarded=True)
            assert refused.value.code is FailureCode.NO_LEADER


async def test_a_client_agent_turns_to_another_server_when_its_own_fails(
    cluster: Any, eventually: Any
) -> None:
    async with cluster(3, clients=1) as c:
        await c.leader()
        client = c["c1"]
        await eventually(lambda: len(client.statuses()) == 4, "the client agent sees all")
        await client.put("key", b"value")
        front = client.agent._servers.get_preferred_server()
        assert front is not None
        await c[front.name].stop()
        async with asyncio.timeout(10):
            assert await client.get("key") == b"value"
        assert client.agent._servers.get_preferred_server() != front


async def test_requests_during_a_graceful_change_of_leadership_only_take_longer(cluster: Any) -> None:
    """Also writes that the leader took before it handed over, and answers when others know of a new term."""
    async with cluster(3) as c:
        leader = await c.leader()
        followers = c.followers
        leaving = asyncio.ensure_future(leader.stop(leave=True))

        async def go_on(follower: Any) -> None:
            while not leaving.done():
                assert await follower.put("key", b"value")
                assert await follower.get("key", consistency="consistent") == b"value"

        await asyncio.gather(leaving, *(go_on(follower) for follower in followers for _ in range(5)))


async def test_a_blocking_query_outlives_its_leader_however_long_it_has_waited(cluster: Any) -> None:
    async with cluster(3, rpc_hold_timeout_ns=1500 * 1_000_000) as c:
        leader = await c.leader()
        follower = c.followers[0]
        await follower.write("key", b"old")
        index = (await follower.query("key")).index
        asked = asyncio.ensure_future(follower.query("key", min_index=index, wait_ns=4 * SECOND_NS))
        await asyncio.sleep(3)  # more than half of what it may take
        await leader.stop()
        assert (await asked).result.value == b"old"
