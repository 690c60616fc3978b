"""Prepared queries: whom they find, where, and by what names."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

import pytest

from splitbrain.impl.features.catalog import Check, Node, Register, Service
from splitbrain.impl.features.coordinate import WriteCoordinates
from splitbrain.impl.features.query.execution import (
    ExecutePreparedQuery,
    ExecuteRemoteQuery,
    ExecutionParameters,
)
from splitbrain.impl.features.sessions import Create, Destroy, Session
from splitbrain.impl.gossip import Coordinate
from splitbrain.impl.records import NodeCoordinate
from splitbrain.impl.requests import DEFAULT, Options, Reply, Request, RequestFailed
from tests.impl.http.conftest import Api, FakeAgent


def put(api: Api, *commands: Any) -> None:
    for command in commands:
        asyncio.run(api.agent.send_request(command, DEFAULT))


def define(api: Api, name: str = "q", **wanted: Any) -> str:
    """A query for the service `web`; returns its id."""
    query: dict[str, Any] = {"Name": name}
    query |= {key: wanted.pop(key) for key in ("Template", "Session") if key in wanted}
    query["Service"] = {"Service": "web", **wanted}
    answer = api("POST", "/v1/query", json.dumps(query).encode())
    assert answer.status == 200, answer.body
    id_: str = json.loads(answer.body)["ID"]
    return id_


def nodes(api: Api, name: str = "q", query: str = "", client: str = "") -> list[str]:
    answer = api("GET", f"/v1/query/{name}/execute{query}", b"", **{"x-forwarded-for": client})
    assert answer.status == 200, answer.body
    return [one["Node"]["Node"] for one in json.loads(answer.body)["Nodes"]]


@pytest.fixture
def web(api: Api) -> Api:
    """Four instances on a line of nodes; b has a warning, c is of another version, d is critical."""
    states = {"a": "passing", "b": "warning", "c": "passing", "d": "critical"}
    for number, (name, state) in enumerate(states.items()):
        meta = {"colour": "red"} if name == "a" else {}
        service = Service(name, "web", "web", (f"v{number // 2}", "All"), meta=meta)
        check = Check(name, "web", "web", state, service_id="web")
        put(api, Register(Node(name, address=f"10.0.0.{number}", meta={"rack": name}), (service,), (check,)))
        put(
            api,
            WriteCoordinates(
                (NodeCoordinate(name, Coordinate((0.01 * number, *[0.0] * 7), 1.5, 0.0, 1e-5)),)
            ),
        )
    return api


@pytest.mark.parametrize(
    ("wanted", "found"),
    [
        ({}, "abc"),
        ({"OnlyPassing": True}, "ac"),
        ({"OnlyPassing": True, "IgnoreCheckIDs": ["web"]}, "abcd"),
        ({"Tags": ["V0", "all"]}, "ab"),
        ({"Tags": ["!v0"]}, "c"),
        ({"Tags": ["all", "!ALL"]}, ""),
        ({"NodeMeta": {"rack": "b"}}, "b"),
        ({"ServiceMeta": {"colour": "red"}}, "a"),
        ({"Service": "db"}, ""),
    ],
)
def test_a_query_finds_what_it_wants(web: Api, wanted: dict[str, Any], found: str) -> None:
    define(web, **wanted)
    assert sorted(nodes(web)) == list(found)


def test_elsewhere_nobody_is_near_an_agent_but_by_its_name(web: Api) -> None:
    """Another datacenter has a node of that name, which is somebody else. (Consul: agent/consul/rtt.go)"""
    web.agent.config = replace(web.agent.config, node_name="d")
    define(web, IgnoreCheckIDs=["web"])
    assert nodes(web, query="?near=_agent") == nodes(web, query="?near=_agent&dc=dc1") == [*"dcba"]
    assert len({tuple(nodes(web, query="?near=_agent&dc=dc2")) for _ in range(20)}) > 5


def test_the_order_is_any_or_by_distance(web: Api) -> None:
    define(web, IgnoreCheckIDs=["web"])
    assert len({tuple(nodes(web)) for _ in range(20)}) > 5
    assert nodes(web, query="?near=d") == ["d", "c", "b", "a"]
    assert nodes(web, query="?near=d&limit=2") == ["d", "c"]
    assert nodes(web, query="?near=_ip", client="10.0.0.0, 1.2.3.4") == ["a", "b", "c", "d"]
    define(web, "near", IgnoreCheckIDs=["web"], Near="C")
    assert nodes(web, "near")[0] == "c"
    assert nodes(web, "near", "?near=a") == ["a", "b", "c", "d"], "the client has the last word"


def test_the_node_that_all_are_to_be_near_comes_first_though_another_is_as_near(web: Api) -> None:
    put(web, WriteCoordinates(tuple(NodeCoordinate(name, Coordinate((0.0,) * 8)) for name in "abcd")))
    define(web, IgnoreCheckIDs=["web"])
    assert {nodes(web, query="?near=b")[0] for _ in range(10)} == {"b"}


def test_a_query_is_found_by_its_id_and_its_name_in_any_case(web: Api) -> None:
    id_ = define(web, "Web-Query")
    assert nodes(web, id_) and nodes(web, id_.upper()) and nodes(web, "web-query")
    assert web("GET", "/v1/query/web/execute").status == 404
    assert web("GET", f"/v1/query/{id_}0/execute").body == b"Query not found"


def test_a_query_is_changed_and_removed_by_its_id(web: Api) -> None:
    id_ = define(web, "old")
    changed = {"Name": "new", "Service": {"Service": "web"}, "DNS": {"TTL": "10s"}}
    assert web("PUT", f"/v1/query/{id_}", json.dumps(changed).encode()).status == 200
    assert web("GET", "/v1/query/old/execute").status == 404
    (shown,) = json.loads(web("GET", f"/v1/query/{id_}").body)
    assert (shown["Name"], shown["DNS"]) == ("new", {"TTL": "10s"})
    assert shown["CreateIndex"] < shown["ModifyIndex"]
    assert json.loads(web("GET", "/v1/query").body) == [shown]
    assert web("DELETE", f"/v1/query/{id_}").status == 200
    assert json.loads(web("GET", "/v1/query").body) == []
    answer = web("DELETE", f"/v1/query/{id_}")
    assert (answer.status, answer.body.decode()) == (
        500,
        f"'{id_}' is a non-existent prepared query",
    )


def test_a_query_goes_with_its_session(web: Api) -> None:
    session = "11111111-0000-4000-8000-000000000001"
    put(web, Create(Session(session, "a")))
    define(web, "bound", Session=session)
    define(web, "free")
    put(web, Destroy(session))
    assert [query["Name"] for query in json.loads(web("GET", "/v1/query").body)] == ["free"]
    define(web, "bound")


# --- Templates


TEMPLATE = {"Type": "name_prefix_match", "Regexp": "^geo-(.*?)-([^-]+)$", "RemoveEmptyTags": True}


def explained(api: Api, name: str) -> dict[str, Any]:
    answer = api("GET", f"/v1/query/{name}/explain")
    assert answer.status == 200, answer.body
    service: dict[str, Any] = json.loads(answer.body)["Query"]["Service"]
    return service


def test_a_template_is_filled_in_with_parts_of_the_name(web: Api) -> None:
    texts = {"Tags": ["${match(2)}", "${match(3)}", "$${match(2)}"], "NodeMeta": {"x": "${name.suffix}$"}}
    define(web, "geo-", Service="${match(1)}", Template=TEMPLATE, **texts)
    service = explained(web, "geo-web-v0")
    assert (service["Service"], service["Tags"], service["NodeMeta"]) == (
        "web",
        ["v0", "${match(2)}"],
        {"x": "web-v0$"},
    )
    assert explained(web, "geo-nothing")["Service"] == "", "its pattern is not there"


def test_the_longest_beginning_decides_and_a_whole_name_before_that(web: Api) -> None:
    plain = {"Type": "name_prefix_match"}
    for name in ("", "w", "we"):
        define(web, name, Service=f"{name}: ${{name.full}}", Template=plain)
    define(web, "web", Service="whole")
    found = {name: explained(web, name)["Service"] for name in ("web", "WEB2", "wa", "x")}
    assert found == {"web": "whole", "WEB2": "we: WEB2", "wa": "w: wa", "x": ": x"}


@pytest.mark.parametrize(
    ("query", "text"),
    [
        ({"ID": "x"}, "omit ID: the servers choose that of a new query"),
        ({"Name": ""}, "Invalid prepared query: it needs a Name"),
        ({"Service": {}}, "Invalid prepared query: Service.Service is required"),
        ({"Token": "<hidden>"}, "Invalid prepared query: Token is '<hidden>'"),
        ({"DNS": {"TTL": "x"}}, "Invalid prepared query: Bad DNS TTL 'x'"),
        ({"DNS": {"TTL": "-1s"}}, "Invalid prepared query: DNS.TTL '-1000000000' is negative"),
        ({"Service": {"Service": "web", "Failover": {"NearestN": -1}}}, "NearestN '-1' is negative"),
        ({"Service": {"Service": "web", "Connect": True}}, "there is no service mesh"),
        ({"Service": {"Service": "web", "NodeMeta": {"a b": "c"}}}, "the key has a forbidden character"),
        ({"Name": "TAKEN"}, "raft apply failed: a query named 'TAKEN' already exists"),
        ({"Session": "x"}, 'raft apply failed: invalid session "x"'),
        ({"Template": {"Type": "x"}}, "failed compiling template: Bad Template.Type 'x'"),
        ({"Template": {"Type": "name_prefix_match", "Regexp": "("}}, "Bad Regexp: missing )"),
        (
            {"Template": {"Type": "name_prefix_match"}, "Service": {"Service": "a", "Tags": ["${name}"]}},
            "Bad format '${name}' in Service.Tags[0]: only match(N) and name.full,",
        ),
        (
            {"Template": {"Type": "name_prefix_match"}, "Service": {"Service": "${name.full"}},
            "Bad format '${name.full' in Service.Service",
        ),
    ],
)
def test_what_could_not_be_executed_is_refused(web: Api, query: dict[str, Any], text: str) -> None:
    define(web, "taken")
    given = {"Name": "q", "Service": {"Service": "web"}} | query
    answer = web("POST", "/v1/query", json.dumps(given).encode())
    assert answer.status == 500 and text in answer.body.decode()
    assert len(json.loads(web("GET", "/v1/query").body)) == 1


# --- Other datacenters


class Datacenters(FakeAgent):
    """A server without the service, and what others have."""

    def __init__(self, there: dict[str, Sequence[str] | None]) -> None:
        super().__init__()
        self.there = there
        """Nodes by datacenter, the nearest first; None: it fails."""
        self.asked_there: list[str] = []

    def list_other_datacenters(self) -> list[str]:
        return list(self.there)

    async def send_request(self, request: Request[Any], options: Options) -> Reply[Any]:
        if not options.datacenter:
            return await super().send_request(request, options)
        assert isinstance(request, ExecuteRemoteQuery), "who is asked for another datacenter does not ask on"
        self.asked_there.append(options.datacenter)
        other = FakeAgent()
        found = self.there[options.datacenter]
        if found is None:
            raise RequestFailed("No cluster leader")
        for node in found:
            instance = Service(node, "web", "web")
            await other.send_request(Register(Node(node, address="10.0.0.1"), (instance,)), DEFAULT)
        return await other.send_request(request, DEFAULT)


@pytest.mark.parametrize(
    ("failover", "there", "asked", "datacenter"),
    [
        ({}, {"dc2": "x"}, [], "dc1"),
        ({"NearestN": 1}, {"dc2": "x", "dc3": "y"}, ["dc2"], "dc2"),
        ({"NearestN": 1}, {"dc2": "", "dc3": "y"}, ["dc2"], "dc2"),
        ({"NearestN": 5}, {"dc2": "", "dc3": None, "dc4": "z"}, ["dc2", "dc3", "dc4"], "dc4"),
        ({"Datacenters": ["dc3", "nowhere", "dc1", "dc2"]}, {"dc2": "x", "dc3": ""}, ["dc3", "dc2"], "dc2"),
        ({"NearestN": 1, "Datacenters": ["b", "c", "c"]}, {"b": "", "c": ""}, ["b", "c"], "c"),
        ({"Targets": [{"Datacenter": "dc3"}]}, {"dc2": "x", "dc3": "y"}, ["dc3"], "dc3"),
        ({"NearestN": 2}, {"dc2": "", "dc3": None}, ["dc2", "dc3"], "dc2"),
    ],
)  # fmt: skip
def test_a_service_that_is_not_well_here_is_looked_for_elsewhere(
    failover: dict[str, Any], there: dict[str, str | None], asked: list[str], datacenter: str
) -> None:
    api = Api(Datacenters(there))  # type: ignore[arg-type]
    define(api, Failover=failover)
    answer = json.loads(api("GET", "/v1/query/q/execute").body)
    assert api.agent.asked_there == asked  # type: ignore[attr-defined]
    assert (answer["Datacenter"], answer["Failovers"]) == (datacenter, len(asked))
    assert [one["Node"]["Node"] for one in answer["Nodes"]] == list(there.get(datacenter) or "")
    assert {one["Node"]["Datacenter"] for one in answer["Nodes"]} <= {datacenter}


def test_a_failover_timeout_is_logged_with_a_reason(caplog: pytest.LogCaptureFixture) -> None:
    class TimingOut(Datacenters):
        async def send_request(self, request: Request[Any], options: Options) -> Reply[Any]:
            if options.datacenter:
                raise TimeoutError
            return await super().send_request(request, options)

    api = Api(TimingOut({"dc2": "x"}))
    define(api, Failover={"NearestN": 1})
    api("GET", "/v1/query/q/execute")
    assert "web in dc2: no answer" in caplog.messages


def test_nobody_else_is_asked_while_somebody_is_well_here() -> None:
    api = Api(Datacenters({"dc2": "x"}))
    put(api, Register(Node("a", address="10.0.0.1"), (Service("a", "web", "web"),)))
    define(api, Failover={"NearestN": 1})
    reply = asyncio.run(
        ExecutePreparedQuery(ExecutionParameters("q", "a", "", "chance"), DEFAULT).execute(api.agent)
    )
    assert reply.result is not None and (reply.result.datacenter, reply.result.failovers) == ("dc1", 0)
