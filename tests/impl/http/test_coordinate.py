"""/v1/coordinate/, and lists that are sorted by distance (`?near=`)."""

from __future__ import annotations

import json
from dataclasses import replace
from typing import Any

import pytest

from splitbrain.impl.features.catalog import Check, Deregister, Node, Register, Service
from splitbrain.impl.features.coordinate import WriteCoordinates
from splitbrain.impl.gossip import Coordinate
from splitbrain.impl.records import NodeCoordinate
from splitbrain.impl.state import Command, encode_command
from tests.impl.http.conftest import Api


def at(seconds: float) -> Coordinate:
    return Coordinate((seconds, *[0.0] * 7), 1.5, 0.0, 1e-5)


def apply(api: Api, command: Command[Any]) -> None:
    machine = api.agent.machine
    machine.apply(machine.last_applied + 1, encode_command(command))


@pytest.fixture
def line(api: Api) -> Api:
    """Nodes with a service, some 10 ms from each other; nobody knows where the last is."""
    for number, name in enumerate(("a", "b", "c", "d", "lost")):
        service = Service(name, "web", "web")
        check = Check(name, "web", "web", "passing", service_id="web")
        apply(api, Register(Node(name, address=f"10.0.0.{number}"), (service,), (check,)))
    places = {"a": 0.0, "b": 0.010, "c": 0.021, "d": 0.033}
    apply(api, WriteCoordinates(tuple(NodeCoordinate(name, at(place)) for name, place in places.items())))
    return api


NAMED = {
    "/v1/catalog/nodes": lambda one: one["Node"],
    "/v1/catalog/service/web": lambda one: one["Node"],
    "/v1/health/service/web": lambda one: one["Node"]["Node"],
    "/v1/health/state/any": lambda one: one["Node"],
    "/v1/health/checks/web": lambda one: one["Node"],
}


@pytest.mark.parametrize("path", NAMED)
def test_a_list_begins_with_what_is_near(line: Api, path: str) -> None:
    def nodes(near: str) -> list[str]:
        return [NAMED[path](one) for one in json.loads(line("GET", f"{path}?near={near}").body)]

    assert nodes("c") == ["c", "b", "d", "a", "lost"]
    assert nodes("D") == ["d", "c", "b", "a", "lost"]
    assert nodes("lost") == nodes("nobody") == nodes("") == ["a", "b", "c", "d", "lost"]
    line.agent.config = replace(line.agent.config, node_name="b")
    assert nodes("_agent") == nodes("_agent&dc=dc1") == ["b", "a", "c", "d", "lost"]
    assert nodes("_agent&dc=dc2") == ["a", "b", "c", "d", "lost"], "there b is somebody else"


def test_a_node_in_another_space_is_as_far_as_one_that_nobody_knows(line: Api) -> None:
    apply(line, WriteCoordinates((NodeCoordinate("a", Coordinate((0.0, 0.0))),)))
    nodes = json.loads(line("GET", "/v1/catalog/nodes?near=b").body)
    assert [node["Node"] for node in nodes] == ["b", "c", "d", "a", "lost"]


def test_all_coordinates_are_told_and_each(line: Api) -> None:
    answer = line("GET", "/v1/coordinate/nodes")
    assert answer.headers["x-consul-index"] == "6"
    shown = json.loads(answer.body)
    assert [one["Node"] for one in shown] == ["a", "b", "c", "d"]
    coordinate = {"Vec": [0.01, 0, 0, 0, 0, 0, 0, 0], "Error": 1.5, "Adjustment": 0, "Height": 1e-5}
    assert shown[1] == {"Node": "b", "Segment": "", "Coord": coordinate}
    assert json.loads(line("GET", "/v1/coordinate/node/b").body) == [shown[1]]
    assert line("GET", "/v1/coordinate/node/lost").status == 404
    assert json.loads(line("GET", "/v1/coordinate/nodes?segment=alpha").body) == []


def test_a_coordinate_goes_with_its_node_and_does_not_come_before_it(line: Api) -> None:
    apply(line, Deregister("b"))
    assert line("GET", "/v1/coordinate/node/b").status == 404
    apply(line, WriteCoordinates((NodeCoordinate("b", at(0.010)),)))
    apply(line, Register(Node("b", address="10.0.0.2")))
    assert line("GET", "/v1/coordinate/node/b").status == 404


@pytest.mark.parametrize(
    ("body", "status", "text"),
    [
        ({"Node": "a", "Coord": {"Vec": [0.1]}}, 500, "incompatible coordinate"),
        ({"Node": "a"}, 500, "incompatible coordinate"),
        ({"Node": "a", "Segment": "alpha", "Coord": {"Vec": [0] * 8}}, 400, "no network segments"),
        ({"Node": "a", "Colour": "red"}, 400, 'Request decode failed: json: unknown field "Colour"'),
    ],
)
def test_what_is_no_coordinate_is_refused(api: Api, body: object, status: int, text: str) -> None:
    answer = api("PUT", "/v1/coordinate/update", json.dumps(body).encode())
    assert answer.status == status and text in answer.body.decode()
    assert not api.agent.pending_coordinates


def test_what_is_told_of_a_node_waits_for_the_leader_to_write_it_down(api: Api) -> None:
    body = {"Node": "a", "Coord": {"Vec": [0.1, 0, 0, 0, 0, 0, 0, 0], "Error": 1.5, "Height": 1e-5}}
    answer = api("PUT", "/v1/coordinate/update", json.dumps(body).encode())
    assert (answer.status, answer.body) == (200, b"")
    assert api.agent.pending_coordinates == {"a": NodeCoordinate("a", at(0.1))}


def test_an_agent_tells_where_it_is_and_where_the_servers_of_its_datacenter_are(api: Api) -> None:
    own = json.loads(api("GET", "/v1/agent/self").body)["Coord"]
    assert own == {"Vec": [0] * 8, "Error": 1.5, "Adjustment": 0, "Height": 1e-5}
    assert json.loads(api("GET", "/v1/coordinate/datacenters").body) == [
        {
            "Datacenter": "dc1",
            "AreaID": "wan",
            "Coordinates": [{"Node": "n1", "Segment": "", "Coord": own}],
        }
    ]


def test_coordinates_can_be_switched_off(api: Api) -> None:
    api.agent.config = replace(api.agent.config, disable_coordinates=True)
    for method, path in (("GET", "datacenters"), ("GET", "nodes"), ("GET", "node/a"), ("PUT", "update")):
        answer = api(method, f"/v1/coordinate/{path}")
        assert (answer.status, answer.body) == (401, b"Coordinate support disabled")
    assert json.loads(api("GET", "/v1/agent/self").body)["Coord"] is None
