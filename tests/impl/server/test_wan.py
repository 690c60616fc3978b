"""Datacenters that know each other, and answer for each other."""

from __future__ import annotations

import asyncio
import contextlib
import json
import random
from base64 import b64encode
from collections.abc import AsyncIterator, Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import dns.message
import msgspec
import pytest

from splitbrain.harness.systems.clients import Indeterminate
from splitbrain.harness.systems.consul_api.client import check_response
from splitbrain.harness.systems.support.http import HttpResponse
from splitbrain.impl.dns.answers import answer_dns_query
from splitbrain.impl.features.acl.changes import PolicyOrRoleLink
from splitbrain.impl.features.acl.leader_requests import DeleteToken, SetToken
from splitbrain.impl.features.acl.queries import ReadOwnToken
from splitbrain.impl.features.acl.rows import MANAGEMENT_ID, Token
from splitbrain.impl.features.catalog import Node as CatalogNode
from splitbrain.impl.features.catalog import Register, Service
from splitbrain.impl.features.cluster import AssignClusterId
from splitbrain.impl.features.datacenters import ListDatacenters
from splitbrain.impl.features.events import FireEvent
from splitbrain.impl.features.keyring import KeyringOperation
from splitbrain.impl.features.kv import PAIRS, Get, Set
from splitbrain.impl.features.query.rows import FailoverPolicy, PreparedQuery, PutPreparedQuery, ServiceQuery
from splitbrain.impl.gossip import keys
from splitbrain.impl.records import Event
from splitbrain.impl.requests import FailureCode, Options, Reply, RequestFailed
from splitbrain.impl.server import rpc
from splitbrain.impl.server.routing import _NoResponseError
from tests.impl.http.conftest import Api
from tests.support.acl import ACCESSOR, DENY, ROOT, SECRET, ask, make_token, ready, refused
from tests.support.agents import QUICK_GOSSIP, Cluster, Node, QuickRaft, Switch, eventually

pytestmark = pytest.mark.anyio

SECOND_NS = 1_000_000_000
THERE = Options(datacenter="dc2")


@pytest.fixture
def datacenters(tmp_path: Path) -> Callable[..., Any]:
    """`async with datacenters((servers, clients), ...) as (dc1, dc2, ...)`: none knows another yet."""

    @contextlib.asynccontextmanager
    async def run(*sizes: tuple[int, int], **settings: Any) -> AsyncIterator[list[Cluster]]:
        switch = Switch()
        running = [
            Cluster(
                *size, tmp_path / f"dc{number}", QuickRaft, {"datacenter": f"dc{number}"} | settings, switch
            )
            for number, size in enumerate(sizes, 1)
        ]
        try:
            for one in running:
                await one.start()
            yield running
        finally:
            for one in running:
                await one.stop()

    return run


def seen(node: Node) -> dict[str, str]:
    """The members of the WAN pool, as the server knows them."""
    assert node.agent.wan is not None
    return {member.name: member.status for member in node.agent.wan.list_members()}


async def introduce(dc1: Cluster, dc2: Cluster) -> None:
    """By one address, and wait until all servers know all."""
    await dc2["s1"].agent.join([dc1["s1"].host], wan=True)
    servers = [*dc1.servers, *dc2.servers]
    everybody = ["alive"] * len(servers)
    await eventually(lambda: all([*seen(node).values()] == everybody for node in servers), "all know all")


async def test_one_address_brings_two_datacenters_together(datacenters: Any) -> None:
    async with datacenters((2, 1), (1, 0)) as (dc1, dc2):
        await introduce(dc1, dc2)
        assert set(seen(dc2["s1"])) == {"s1.dc1", "s2.dc1", "s1.dc2"}
        client = dc1["c1"]
        await eventually(lambda: len(client.statuses()) == 3, "the client agent knows whom to ask")
        assert (await client.agent.send_request(ListDatacenters())).result == ["dc1", "dc2"]
        assert (await dc2["s1"].agent.send_request(ListDatacenters())).result == ["dc2", "dc1"]


async def test_whoever_is_asked_for_another_datacenter_has_it_answered_there(datacenters: Any) -> None:
    async with datacenters((1, 1), (2, 0)) as (dc1, dc2):
        await introduce(dc1, dc2)
        await dc2.leader()
        await eventually(lambda: len(dc1["c1"].statuses()) == 2, "the client agent knows whom to ask")
        for number, node in enumerate(dc1.nodes):
            key = f"from-{node.name}"
            assert (await node.agent.send_request(Set(key, b"%d" % number), THERE)).result
            assert (await node.agent.send_request(Get(key), THERE)).result.value == b"%d" % number
            assert await dc2["s2"].get(key) == b"%d" % number
            assert await node.get(key) is None


async def test_a_write_whose_answer_is_lost_between_datacenters_is_not_sent_again(datacenters: Any) -> None:
    async with datacenters((1, 0), (1, 0)) as (dc1, dc2):
        await introduce(dc1, dc2)
        here, there = dc1["s1"], await dc2.leader()
        await here.agent.send_request(Set("key", b"before"), THERE)  # opens the connection
        await dc1.switch.cut(there.host, here.host)
        write = asyncio.ensure_future(here.agent.send_request(Set("key", b"after"), THERE))
        await eventually(lambda: there.times_logged(b"after"), "it arrives")
        dc1.switch.reset(there.host, here.host)
        with pytest.raises(RequestFailed, match=r"^rpc error making call: EOF$") as told:
            await write
        assert told.value.code is FailureCode.UNKNOWN
        await dc1.switch.heal()
        await here.agent.send_request(Get("key"), THERE)
        assert there.times_logged(b"after") == 1


async def test_an_event_whose_answer_is_lost_between_datacenters_is_not_sent_again(datacenters: Any) -> None:
    async with datacenters((1, 0), (2, 0)) as (dc1, dc2):
        await introduce(dc1, dc2)
        await dc2.leader()
        here = dc1["s1"]
        await here.agent.send_request(ListDatacenters(), THERE)  # opens the connection
        (there,) = (
            one
            for one in dc2.servers
            if one.host == here.agent.wan.get_server_list("dc2").get_preferred_server().address[0]
        )
        await dc1.switch.cut(there.host, here.host)
        event = msgspec.msgpack.encode(Event("00000000-0000-4000-8000-000000000001", "a"))
        firing = asyncio.ensure_future(here.agent.send_request(FireEvent("a", event), THERE))
        await eventually(lambda: there.agent.events.list_by_name("a"), "it arrives")
        dc1.switch.reset(there.host, here.host)
        with pytest.raises(RequestFailed, match=r"^rpc error making call: EOF$") as told:
            await firing
        assert told.value.code is FailureCode.UNKNOWN


async def test_a_key_that_misses_a_datacenter_is_not_reported_as_refused(datacenters: Any) -> None:
    old, new = bytes(32), bytes([1]) * 32
    async with datacenters((1, 0), (1, 0), encrypt=b64encode(old).decode()) as (dc1, dc2):
        await introduce(dc1, dc2)
        here = dc1["s1"]
        await dc2["s1"].stop()
        await eventually(lambda: seen(here)["s1.dc2"] == "failed", "it has failed")
        with pytest.raises(RequestFailed) as told:
            await here.agent.send_request(KeyringOperation(keys.INSTALL, new))
        assert told.value.code is FailureCode.UNKNOWN
        with pytest.raises(Indeterminate):
            check_response(HttpResponse(500, {}, str(told.value).encode()))
        (ring,) = (await here.agent.send_request(KeyringOperation(keys.LIST, here_only=True))).result
        assert len(ring.keys) == 2


async def test_a_server_that_is_gone_is_not_asked_a_second_time(datacenters: Any) -> None:
    slow = replace(QUICK_GOSSIP, probe_interval_ns=60 * SECOND_NS)  # gossip has not missed it yet
    async with datacenters((1, 0), (3, 0), gossip_wan=slow) as (dc1, dc2):
        await introduce(dc1, dc2)
        await dc2.leader()  # else two of three could not agree on who they are
        here = dc1["s1"]
        assert here.agent.wan is not None
        servers = here.agent.wan.get_server_list("dc2")
        assert servers is not None
        first = servers.get_preferred_server()
        assert first is not None
        gone = next(node for node in dc2.nodes if node.host == first.address[0])
        await gone.stop()
        assert (await here.agent.send_request(Set("key", b"value"), THERE)).result
        assert servers.get_preferred_server() != first


async def test_where_nobody_answers_that_is_said_at_once(datacenters: Any) -> None:
    async with datacenters((1, 0), (1, 0)) as (dc1, dc2):
        await introduce(dc1, dc2)
        here = dc1["s1"]
        with pytest.raises(RequestFailed, match=r"^No path to datacenter$"):
            await here.agent.send_request(Get("key"), Options(datacenter="dc3"))
        await dc2["s1"].stop()
        await eventually(lambda: seen(here)["s1.dc2"] == "failed", "it is missed")
        with pytest.raises(RequestFailed, match=r"^Remote DC has no server currently reachable$"):
            await here.agent.send_request(Get("key"), THERE)


async def test_a_client_agent_does_not_wait_for_a_lost_datacenter_either(datacenters: Any) -> None:
    """Its server has asked everybody there: to ask that server again, or another one, finds nobody else."""
    slow = replace(QUICK_GOSSIP, probe_interval_ns=60 * SECOND_NS)  # gossip has not missed it yet
    async with datacenters((1, 1), (1, 0), gossip_wan=slow) as (dc1, dc2):
        await introduce(dc1, dc2)
        server, client = dc1["s1"].agent, dc1["c1"].agent
        await eventually(lambda: len(dc1["c1"].statuses()) == 2, "the client agent knows whom to ask")
        await client.send_request(Get("key"), THERE)
        await dc2["s1"].stop()
        before = server.collect_counters()["consul.rpc.request"]
        with pytest.raises(RequestFailed, match=r"^rpc error making call: "):
            await client.send_request(Get("key"), THERE)
        assert server.collect_counters()["consul.rpc.request"] == before + 1, "it is asked once"


async def test_each_server_of_a_datacenter_is_asked_whoever_else_asks_there(
    datacenters: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Others change the order meanwhile: two were asked three times, and the one that lives never."""
    async with datacenters((1, 0), (3, 0)) as (dc1, dc2):
        await introduce(dc1, dc2)
        here = dc1["s1"].agent
        assert here.wan is not None
        servers = here.wan.get_server_list("dc2")
        assert servers is not None
        first, second, third = servers
        asked = []

        async def call(address: Any, *given: Any, **named: Any) -> Reply[Any]:
            asked.append(address)
            if address == third.address:
                return Reply(None)
            if address == second.address:  # another request fails here, and then is refused by the third
                servers.mark_failed(second)
                servers.mark_failed(third)
            raise _NoResponseError("no answer")

        monkeypatch.setattr(here._router, "_attempt_rpc", call)
        await here.send_request(Get("key"), THERE)
        assert asked == [first.address, second.address, third.address]


async def test_what_was_one_call_too_many_elsewhere_is_done_later(
    datacenters: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As in this datacenter, and as where a client agent is asked for it."""
    async with datacenters((1, 0), (1, 0)) as (dc1, dc2):
        await introduce(dc1, dc2)
        here = dc1["s1"].agent
        await here.send_request(Get("key"), THERE)
        monkeypatch.setattr(rpc, "CALLS_IN_PROGRESS_MAX", 0)
        write = asyncio.ensure_future(here.send_request(Set("key", b"value"), THERE))
        await asyncio.wait([write], timeout=0.3)
        monkeypatch.undo()
        assert (await write).result


async def test_a_datacenter_that_is_sent_what_another_is_asked_does_not_pass_it_on(datacenters: Any) -> None:
    async with datacenters((1, 0), (1, 0)) as (dc1, dc2):
        await introduce(dc1, dc2)
        with pytest.raises(RequestFailed, match="No path to datacenter"):
            await dc1["s1"].agent._router.handle_rpc(
                Get("key"), Options("dc2", crossed=True), forwarded=False
            )


async def test_a_pool_refuses_the_members_of_another_kind(datacenters: Any) -> None:
    async with datacenters((1, 1), (1, 0), (0, 1)) as (dc1, dc2, lonely):
        with pytest.raises(RequestFailed, match=r"'s1\.dc2' is in the WAN pool, and this is the LAN's port"):
            await dc2["s1"].agent.join([f"{dc1['s1'].host}:8301"], wan=True)
        with pytest.raises(RequestFailed, match="'s1' is in a LAN pool, and this is the WAN's port"):
            await dc2["s1"].agent.join([f"{dc1['s1'].host}:8302"])
        with pytest.raises(RequestFailed, match="'c1' is a client"):
            await lonely["c1"].agent.join([f"{dc2['s1'].host}:8302"])
        with pytest.raises(RequestFailed, match="only servers join the WAN pool"):
            await dc1["c1"].agent.join([dc2["s1"].host], wan=True)
        assert set(seen(dc1["s1"])) == {"s1.dc1"}
        assert set(seen(dc2["s1"])) == {"s1.dc2"}
        assert set(dc1["s1"].statuses()) == {"s1", "c1"}


async def test_a_copy_of_a_server_does_not_take_its_place(datacenters: Any) -> None:
    async with datacenters((1, 0), (1, 0)) as (dc1, dc2):
        await introduce(dc1, dc2)
        copy = dc2.add_node("s2", server=True, join=())
        copy.config = replace(copy.config, node_id=dc2["s1"].config.node_id)
        await copy.start()
        with pytest.raises(RequestFailed, match=r"'s2\.dc2' claims the node ID .* 's1\.dc2'"):
            await copy.agent.join([dc1["s1"].host], wan=True)
        assert set(seen(dc1["s1"])) == {"s1.dc1", "s1.dc2"}


async def test_another_cluster_that_is_called_the_same_is_refused(datacenters: Any) -> None:
    async with datacenters((1, 0), (1, 0), datacenter="dc1") as (one, other):
        pools = [cluster["s1"].agent.wan.pool for cluster in (one, other)]
        await eventually(lambda: all(pool.tags["cluster"] for pool in pools), "both have an id")
        with pytest.raises(RequestFailed, match=r"belongs to another cluster .* that is also called dc1"):
            await other["s1"].agent.join([one["s1"].host], wan=True)
        assert len(seen(one["s1"])) == len(seen(other["s1"])) == 1


async def test_a_cluster_that_has_another_id_since_a_recovery_is_the_same_to_the_others(
    datacenters: Any, caplog: pytest.LogCaptureFixture
) -> None:
    """All of its servers were called failed for it, and calls to them given up."""
    async with datacenters((1, 0), (2, 0)) as (dc1, dc2):
        await introduce(dc1, dc2)
        leader = await dc2.leader()
        pools = [node.agent.wan.pool for node in (*dc1.servers, *dc2.servers)]

        def clusters() -> set[str]:
            """Of the second datacenter, as everybody knows them."""
            members = [member for pool in pools for member in pool.gossip.list_members()]
            return {member.tags["cluster"] for member in members if member.tags["dc"] == "dc2"}

        await eventually(lambda: len(clusters()) == 1 and "" not in clusters(), "they have an id")
        caplog.clear()
        await leader.agent.send_request(AssignClusterId("another", anew=True))  # as after a recovery
        await eventually(lambda: clusters() == {"another"}, "everybody knows it")
        assert "another cluster" not in caplog.text


async def test_a_service_that_is_not_well_here_is_found_in_another_datacenter(datacenters: Any) -> None:
    """By HTTP and by DNS, whichever agent is asked; and here again as soon as it is."""
    async with datacenters((1, 1), (1, 0)) as (dc1, dc2):
        await introduce(dc1, dc2)
        await dc1.leader()
        await dc2.leader()
        await eventually(lambda: len(dc1["c1"].statuses()) == 2, "the client agent knows whom to ask")
        client = dc1["c1"].agent
        web = Register(CatalogNode("far", address="10.9.0.1"), (Service("far", "web", "web", port=80),))
        assert (await client.send_request(web, THERE)).result == ""
        query = PreparedQuery("id", "web", service=ServiceQuery("web", FailoverPolicy(nearest_n=1)))
        assert (await client.send_request(PutPreparedQuery(query, is_new=True))).result == ""

        async def found() -> tuple[str, int, list[str]]:
            answer = json.loads((await Api(client).ask("GET", "/v1/query/web/execute")).body)
            nodes = [(one["Node"]["Node"], one["Node"]["Datacenter"]) for one in answer["Nodes"]]
            assert all(datacenter == answer["Datacenter"] for _, datacenter in nodes)
            return answer["Datacenter"], answer["Failovers"], [node for node, _ in nodes]

        assert await found() == ("dc2", 1, ["far"])
        question = dns.message.make_query("web.query.consul", "SRV")
        wire = await answer_dns_query(client, random.Random(1), question.to_wire(), client="", is_tcp=False)
        assert wire is not None
        ((place,),) = dns.message.from_wire(wire).answer
        assert place.to_text() == "1 1 80 far.node.dc2.consul."
        near = Register(CatalogNode("near", address="10.1.0.1"), (Service("near", "web", "web", port=80),))
        assert (await client.send_request(near)).result == ""
        assert await found() == ("dc1", 0, ["near"])


async def test_what_a_server_asks_other_datacenters_it_asks_in_the_name_of_its_client(
    datacenters: Callable[..., Any],
) -> None:
    """With access control on they told it nothing, whoever had asked."""
    async with datacenters((1, 0), (1, 0), acl=DENY, encrypt="MDEyMzQ1Njc4OWFiY2RlZg==") as (dc1, dc2):
        await introduce(dc1, dc2)
        api = Api(dc1["s1"].agent)

        async def is_told(path: str, expected: bytes) -> bool:
            answer = await api.ask("GET", path, headers={"x-consul-token": ROOT})
            return answer.status == 200 and expected in answer.body

        await eventually(lambda: is_told("/v1/operator/usage?global", b'"dc2":{'), "the usage of both")
        await eventually(lambda: is_told("/v1/operator/keyring", b'"Datacenter":"dc2"'), "the keys of both")


async def test_a_query_that_waits_far_from_its_token_ends_with_it(datacenters: Callable[..., Any]) -> None:
    """The datacenter that has no tokens believes what it was told of one for a while, not as long as a
    client waits."""
    async with datacenters((1, 0), (1, 0), acl=DENY, primary_datacenter="dc1") as (dc1, dc2):
        await introduce(dc1, dc2)
        await ready(dc1, eventually)
        await ready(dc2, eventually)
        here, there = dc1["s1"], dc2["s1"]
        await make_token(here, 'key "a" { policy = "read" }')
        reply = await there.agent.send_request(Get("a"), Options(token=SECRET))
        waiting = asyncio.ensure_future(ask(there, Get("a"), SECRET, min_index=reply.index))
        pairs = there.agent._router.driver.machine.store[PAIRS]
        await eventually(lambda: len(pairs.watches), "somebody who waits")
        await ask(here, DeleteToken(ACCESSOR))
        await ask(there, Set("a", b"a secret of later"))
        with pytest.raises(RequestFailed, match="ACL not found"):
            await waiting


async def test_a_local_token_is_valid_in_its_own_datacenter_only(datacenters: Callable[..., Any]) -> None:
    async with datacenters((1, 0), (1, 0), acl=DENY, primary_datacenter="dc1") as (dc1, dc2):
        await introduce(dc1, dc2)
        await ready(dc1, eventually)
        await ready(dc2, eventually)
        local = SetToken(Token(ACCESSOR, SECRET, local=True), (PolicyOrRoleLink(MANAGEMENT_ID),), is_new=True)
        await ask(dc1["s1"], local)
        assert await ask(dc1["s1"], Set("a", b"here"), SECRET)
        assert await refused(dc2["s1"], Set("a", b"there"), SECRET) == "ACL not found"


async def test_tokens_are_managed_through_a_secondary_datacenter(datacenters: Callable[..., Any]) -> None:
    async with datacenters((1, 0), (1, 1), acl=DENY, primary_datacenter="dc1") as (dc1, dc2):
        await introduce(dc1, dc2)
        await ready(dc1, eventually)
        await ready(dc2, eventually)
        primary, client = dc1["s1"], dc2["c1"]
        await make_token(client, 'key "a" { policy = "write" }')
        assert await ask(primary, Set("a", b"2"), SECRET)
        assert (await ask(client, ReadOwnToken(SECRET), SECRET)).token.accessor == ACCESSOR
        assert "acl:write" in await refused(client, DeleteToken(ACCESSOR), SECRET)
        assert await ask(client, DeleteToken(ACCESSOR))
        assert await refused(primary, Set("a", b"3"), SECRET) == "ACL not found"
        with pytest.raises(RequestFailed, match="this datacenter keeps no local tokens"):
            await ask(client, SetToken(Token(ACCESSOR, SECRET, local=True), is_new=True))
        with pytest.raises(RequestFailed, match="ask the primary datacenter, dc1"):
            await ask(primary, DeleteToken(ACCESSOR), datacenter="dc2")
