"""Agents tell the leader where they are, and datacenters are as far as their servers."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace

from splitbrain.impl.features import coordinate
from splitbrain.impl.features.coordinate import WAITING_MAX, GetCoordinate, UpdateCoordinate
from splitbrain.impl.features.distances import collect_server_coordinates, list_datacenters_by_distance
from splitbrain.impl.gossip import Coordinate, Member
from splitbrain.impl.gossip.config import MILLISECOND, SECOND
from splitbrain.impl.records import NodeCoordinate
from splitbrain.impl.requests import Options, RequestFailed


@pytest.mark.anyio
async def test_agents_tell_where_they_are_whoever_leads(
    cluster: Any, eventually: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(coordinate, "UPDATE_INTERVAL_NS_MIN", 100 * MILLISECOND)
    async with cluster(3, 1) as c:
        leader = await c.leader()
        follower = c.followers[0].agent

        async def is_told(name: str) -> bool:
            place = (await follower.send_request(GetCoordinate(name), Options(consistency="stale"))).result
            return place is not None and place.coordinate.is_finite

        for name in ("s1", "s2", "s3", "c1"):
            await eventually(lambda name=name: is_told(name), f"{name} is in the state")
        await leader.stop()
        await c.leader()
        before = (await follower.send_request(GetCoordinate("c1"))).index
        reply = await follower.send_request(
            GetCoordinate("c1"), Options(min_index=before, wait_ns=15 * SECOND)
        )
        assert reply.index > before, "it is told anew"


@pytest.mark.anyio
async def test_a_leader_is_not_flooded(cluster: Any) -> None:
    async with cluster(1) as c:
        leader = (await c.leader()).agent
        place = NodeCoordinate("", leader.coordinate)
        leader._driver.pending_coordinates |= {f"n{number}": place for number in range(WAITING_MAX)}
        assert (await leader.send_request(UpdateCoordinate(NodeCoordinate("n7", leader.coordinate)))).result
        with pytest.raises(RequestFailed, match=f"{WAITING_MAX} coordinate updates are pending"):
            await leader.send_request(UpdateCoordinate(NodeCoordinate("new", leader.coordinate)))


def test_datacenters_are_sorted_by_the_median_round_trip_to_their_servers() -> None:
    away_ms: dict[str, tuple[int | None, ...]] = {
        "far": (5, 80, 90),
        "here": (0,),
        "near": (5, 70, 500),
        "unknown": (None, None),
        "unmeasured": (None,),
    }
    places: dict[str, Coordinate | None] = {}
    members = []
    for datacenter, times in away_ms.items():
        for number, time_ms in enumerate(times):
            name = f"s{number}.{datacenter}"
            places[name] = None if time_ms is None else Coordinate((time_ms / 1000,))
            tags = {"role": "consul", "dc": datacenter, "id": name, "port": "8300"}
            members.append(Member(name, ("10.0.0.1", 8302), tags, "alive", False, 1, (1, 5, 2, 2, 5, 5), 0))
    members.append(replace(members[0], name="s9.far", status="left"))
    gossip: Any = SimpleNamespace(
        coordinate=Coordinate((0.0,)), get_member_coordinate=places.get, list_members=lambda: members
    )
    assert list_datacenters_by_distance(gossip, "here") == ["near", "far", "unknown", "unmeasured"]
    assert list(collect_server_coordinates(gossip)["far"]) == ["s0", "s1", "s2"]
