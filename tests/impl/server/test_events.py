"""Events: all agents hear of them, once, and keep those that are meant for them."""

from __future__ import annotations

import asyncio
import json
from typing import Any

import msgspec
import pytest

from splitbrain.impl import gossip
from splitbrain.impl.features.events import EVENTS_MAX, PREFIX, EventBuffer
from splitbrain.impl.records import Event
from tests.impl.http.conftest import Api

pytestmark = pytest.mark.anyio


async def fire(agent: Any, target: str, payload: bytes = b"") -> Any:
    answer = await Api(agent).ask("PUT", f"/v1/event/fire/{target}", payload)
    assert answer.status == 200, answer.body
    return json.loads(answer.body)


async def heard(agent: Any, query: str = "") -> list[str]:
    return [
        event["Name"] for event in json.loads((await Api(agent).ask("GET", f"/v1/event/list{query}")).body)
    ]


async def test_an_event_reaches_all_agents_whoever_fires_it(cluster: Any, eventually: Any) -> None:
    async with cluster(1, 2) as c:
        await c.leader()
        agents = [c[name].agent for name in ("s1", "c1", "c2")]
        told = await fire(agents[1], "deploy", b"v2")
        assert (told["Name"], told["Payload"]) == ("deploy", "djI=")

        async def everywhere() -> bool:
            return [await heard(agent) for agent in agents] == [["deploy"]] * 3

        await eventually(everywhere, "all have heard it")


async def test_who_waits_is_told_of_the_next_one(cluster: Any) -> None:
    async with cluster(1, 0) as c:
        await c.leader()
        agent = c["s1"].agent
        await fire(agent, "first")
        answer = await Api(agent).ask("GET", "/v1/event/list?name=first")
        index = answer.headers["x-consul-index"]
        waiting = asyncio.create_task(heard(agent, f"?index={index}&wait=20s"))
        await asyncio.sleep(0)
        await fire(agent, "second")
        assert await asyncio.wait_for(waiting, 10) == ["first", "second"]
        assert await heard(agent, f"?name=first&index={index}&wait=10ms") == ["first"]


async def test_an_event_is_kept_where_its_patterns_match(cluster: Any, eventually: Any) -> None:
    async with cluster(1, 1) as c:
        await c.leader()
        server, client = c["s1"].agent, c["c1"].agent
        web = json.dumps({"Name": "web", "Tags": ["blue"]}).encode()
        assert (await Api(client).ask("PUT", "/v1/agent/service/register", web)).status == 200
        for target in (
            "a?node=^s",
            "b?node=1$&service=we",
            "c?service=web&tag=^blue$",
            "d?service=web&tag=red",
            "z",
        ):
            await fire(server, target)
        await eventually(lambda: hears(client, ["b", "c", "z"]), "those that are meant for it")
        await eventually(lambda: hears(server, ["a", "z"]), "those that are meant for it")


async def hears(agent: Any, names: list[str]) -> bool:
    return sorted(await heard(agent)) == names


@pytest.mark.parametrize(
    ("target", "status", "text"),
    [
        ("", 400, "Missing name"),
        ("a?tag=x", 500, "?tag needs ?service"),
        ("a?node=(", 500, "Invalid node filter: missing )"),
        ("a?service=x&tag=*", 500, "Invalid tag filter"),
    ],
)
async def test_mistakes_are_told_and_nobody_hears_of_them(
    cluster: Any, target: str, status: int, text: str
) -> None:
    async with cluster(1, 0) as c:
        await c.leader()
        answer = await Api(c["s1"].agent).ask("PUT", f"/v1/event/fire/{target}")
        assert (answer.status, text in answer.body.decode()) == (status, True), answer.body
        assert await heard(c["s1"].agent) == []


async def test_an_event_that_gossip_cannot_carry_is_refused(cluster: Any) -> None:
    async with cluster(1, 0) as c:
        await c.leader()
        answer = await Api(c["s1"].agent).ask("PUT", "/v1/event/fire/large", b"x" * 600)
        assert (answer.status, b"512 are allowed" in answer.body) == (500, True)


def test_whatever_gossip_brings_an_agent_keeps_what_makes_sense() -> None:
    heard = EventBuffer("n1", None)  # type: ignore[arg-type]

    def hear(name: str, payload: bytes) -> None:
        heard.add_gossip_event(gossip.UserEvent(1, name, payload, False))

    good = msgspec.msgpack.encode(Event("00000000-0000-4000-8000-000000000001", "a"))
    hear("consul:new-leader", good)
    hear(f"{PREFIX}allowed", good)  # for which its sender had no permission
    hear(f"{PREFIX}a", b"\xc1")
    hear(f"{PREFIX}a", msgspec.msgpack.encode(Event("7", "a")))
    hear(f"{PREFIX}a", msgspec.msgpack.encode(Event("00000000-0000-4000-8000-000000000002", "a", node="(")))
    assert heard.list_by_name("") == []
    hear(f"{PREFIX}a", good)
    hear(f"{PREFIX}a", good)  # fired again, for want of an answer
    assert len(heard.list_by_name("a")) == 1
    for number in range(EVENTS_MAX):
        hear(f"{PREFIX}b", msgspec.msgpack.encode(Event(f"00000000-0000-4000-8000-{100 + number:012}", "b")))
    assert (len(heard.list_by_name("")), heard.list_by_name("a")) == (EVENTS_MAX, [])


async def test_who_waits_for_another_list_wakes_with_the_next_event() -> None:
    heard = EventBuffer("n1", None)  # type: ignore[arg-type]
    waiting = asyncio.create_task(heard.wait_for_change("", 1, 20 * 10**9))
    await asyncio.sleep(0)
    event = Event("00000000-0000-4000-8000-000000000001", "a")
    heard.add_gossip_event(gossip.UserEvent(1, f"{PREFIX}a", msgspec.msgpack.encode(event), False))
    await asyncio.wait_for(waiting, 5)
