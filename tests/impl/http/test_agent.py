"""/v1/status/ and /v1/agent/."""

from __future__ import annotations

import json
from dataclasses import replace
from typing import Any

import pytest

from splitbrain.impl.config import HttpConfig


def test_status_tells_the_leader_and_the_peers(api: Any) -> None:
    assert json.loads(api("GET", "/v1/status/leader").body) == "10.0.0.1:8300"
    assert json.loads(api("GET", "/v1/status/peers").body) == ["10.0.0.1:8300", "10.0.0.2:8300"]


def test_members_have_consuls_fields_and_serfs_numbers(api: Any) -> None:
    assert json.loads(api("GET", "/v1/agent/members").body) == [
        {
            "Name": "n1",
            "Addr": "10.0.0.1",
            "Port": 8301,
            "Tags": {"role": "consul"},
            "Status": 1,
            "ProtocolMin": 1,
            "ProtocolMax": 5,
            "ProtocolCur": 2,
            "DelegateMin": 2,
            "DelegateMax": 5,
            "DelegateCur": 4,
        }
    ]


def test_self_has_what_clients_read_of_it(api: Any) -> None:
    answer = json.loads(api("GET", "/v1/agent/self").body)
    assert answer["Config"]["Datacenter"] == "dc1"
    assert answer["Config"]["NodeName"] == "n1"
    assert answer["Config"]["Version"]
    assert answer["Member"]["Addr"] == "10.0.0.1"
    assert answer["Stats"]["raft"]["term"] == "3"


def test_metrics_have_the_shape_of_go_metrics(api: Any) -> None:
    answer = json.loads(api("GET", "/v1/agent/metrics").body)
    assert {"Name": "consul.raft.term", "Value": 3.0, "Labels": {}} in answer["Gauges"]
    assert answer["Counters"] == [{"Name": "consul.rpc.request", "Count": 5, "Sum": 5, "Labels": {}}]


def test_join_leave_and_force_leave_reach_the_agent(api: Any) -> None:
    assert api("PUT", "/v1/agent/join/10.0.0.7").status == 200
    assert api("PUT", "/v1/agent/force-leave/n9?prune").status == 200
    assert api("PUT", "/v1/agent/leave").status == 200
    assert (api.agent.joined, api.agent.forced, api.agent.left) == (["10.0.0.7"], [("n9", True)], True)


def test_how_servers_are_looked_after_is_said_by_who_knows_what_was_said_last(api: Any) -> None:
    path = "/v1/operator/autopilot/configuration"
    assert api("PUT", f"{path}?cas=0", b'{"MinQuorum": 3}').body == b"true"
    index = json.loads(api("GET", path).body)["ModifyIndex"]
    for stale in (0, index + 1):
        assert api("PUT", f"{path}?cas={stale}", b"{}").body == b"false"
    assert json.loads(api("GET", path).body)["MinQuorum"] == 3
    assert api("PUT", f"{path}?cas={index}", b"{}").body == b"true"


@pytest.mark.parametrize("target", ["/v1/agent/leave", "/v1/agent/join/10.0.0.7", "/v1/agent/force-leave/n9"])
def test_what_changes_something_is_put(api: Any, target: str) -> None:
    assert api("GET", target).status == 405


def test_an_agent_may_block_paths_and_writers_and_say_something_in_every_answer(api: Any) -> None:
    rules = HttpConfig(headers={"X-Site": "a"}, blocked=("/v1/kv/secret",), writers=("10.0.0.0/8",))
    api.agent.config = replace(api.agent.config, http=rules)
    for path in ("/v1/kv/secret/a", "/v1/kv/%73ecret"):
        answer = api("GET", path)
        assert (answer.status, answer.body) == (403, b"this path is in http_config.block_endpoints")
    assert api("PUT", "/v1/kv/a", b"1").body == b"Access is restricted"
    assert (api("GET", "/v1/kv/a").status, api("GET", "/v1/kv/a").headers["x-site"]) == (404, "a")


def test_who_asks_for_a_namespace_is_not_given_everything(api: Any) -> None:
    refused = b'Invalid query parameter: "ns": proconsul has no Namespaces'
    assert (api("GET", "/v1/kv/a?ns=team").status, api("GET", "/v1/kv/a?ns=team").body) == (400, refused)
    answer = api("PUT", "/v1/kv/a", b"1", **{"x-consul-partition": "east"})
    assert answer.body == b'Invalid header: "X-Consul-Partition": proconsul has no Partitions'
    assert api("GET", "/v1/catalog/nodes?partition=east").status == 400
    # Where it would choose nothing, it is overheard: the official client always has it.
    assert api("GET", "/v1/status/leader?ns=team").status == 200
    assert api("GET", "/v1/catalog/nodes?ns=team").status == 200
