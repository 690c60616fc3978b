"""Prepared queries in a cluster: any agent defines and executes them."""

from __future__ import annotations

import json
from typing import Any

import pytest

from splitbrain.impl.features.catalog import ListInstances
from tests.impl.http.conftest import Api

pytestmark = pytest.mark.anyio


async def test_whichever_agent_is_asked_the_leader_knows_the_query(cluster: Any, eventually: Any) -> None:
    async with cluster(2, 1) as c:
        leader = await c.leader()

        async def both_are_known() -> bool:
            return len((await leader.agent.send_request(ListInstances("consul"))).result) == 2

        await eventually(both_are_known, "both servers are in the catalog")
        client, follower = Api(c["c1"].agent), Api(c.followers[0].agent)
        wanted = {"Service": "consul", "Near": "_agent", "Tags": ["!${match(1)}"]}
        template = {"Type": "name_prefix_match", "Regexp": "all-(.*)"}
        query = {"Name": "all", "Template": template, "Service": wanted}
        defined = await client.ask("POST", "/v1/query", json.dumps(query).encode())
        assert defined.status == 200, defined.body
        for api in (client, follower, Api(leader.agent)):
            found = json.loads((await api.ask("GET", "/v1/query/all-others/execute")).body)
            assert (found["Service"], found["Datacenter"], found["Failovers"]) == ("consul", "dc1", 0)
            names = [one["Node"]["Node"] for one in found["Nodes"]]
            assert sorted(names) == ["s1", "s2"]
            assert api is client or names[0] == api.agent.config.node_name, "it is the nearest to itself"
            assert (await api.ask("GET", "/v1/query/other/execute")).status == 404
        id_ = json.loads(defined.body)["ID"]
        refused = await client.ask("GET", f"/v1/query/{id_}/execute")
        assert refused.status == 500 and b"call a template by its name" in refused.body
