"""/v1/catalog/ and /v1/health/ as Consul answers them."""

from __future__ import annotations

import json
from random import Random
from typing import Any

import pytest

from splitbrain.impl.features import catalog

WEB = {"ID": "web1", "Service": "web", "Tags": ["v1"], "Port": 80, "Meta": {"a": "b"}}


def put(api: Any, path: str, content: Any) -> Any:
    return api("PUT", path, json.dumps(content).encode())


def register(api: Any, node: str = "db1", **more: Any) -> Any:
    return put(api, "/v1/catalog/register", {"Node": node, "Address": "10.1.0.1", **more})


def get(api: Any, path: str) -> Any:
    answer = api("GET", path)
    assert answer.status == 200, answer.body
    return json.loads(answer.body)


def index(api: Any, path: str) -> int:
    return int(api("GET", path).headers["x-consul-index"])


def test_what_is_registered_is_found(api: Any) -> None:
    check = {"Name": "alive", "Status": "passing", "ServiceID": "web1"}
    assert register(api, NodeMeta={"rack": "7"}, Service=WEB, Check=check).body == b"true"
    (node,) = get(api, "/v1/catalog/nodes")
    assert (node["Node"], node["Address"], node["Datacenter"]) == ("db1", "10.1.0.1", "dc1")
    assert get(api, "/v1/catalog/services") == {"web": ["v1"]}
    (flat,) = get(api, "/v1/catalog/service/web")
    assert (flat["Node"], flat["ServiceID"], flat["ServicePort"], flat["NodeMeta"]) == (
        "db1", "web1", 80, {"rack": "7"}
    )  # fmt: skip
    whole = get(api, "/v1/catalog/node/db1")
    assert whole["Services"]["web1"]["Weights"] == {"Passing": 1, "Warning": 1}
    (entry,) = get(api, "/v1/health/service/web?passing")
    assert entry["Service"]["Service"] == "web"
    assert [one["CheckID"] for one in entry["Checks"]] == ["alive"]
    assert get(api, "/v1/catalog/datacenters") == ["dc1"]


def test_a_service_is_passing_while_nothing_is_wrong_with_it_or_its_node(api: Any) -> None:
    register(api, Service=WEB, Checks=[{"CheckID": "own", "Status": "passing", "ServiceID": "web1"}])
    assert len(get(api, "/v1/health/service/web?passing")) == 1
    register(api, Check={"CheckID": "disk", "Status": "warning"})
    assert get(api, "/v1/health/service/web?passing") == []
    assert len(get(api, "/v1/health/service/web")) == 1
    assert [one["CheckID"] for one in get(api, "/v1/health/state/warning")] == ["disk"]
    assert [one["CheckID"] for one in get(api, "/v1/health/checks/web")] == ["own"]
    assert len(get(api, "/v1/health/node/db1")) == 2


def test_tags_and_meta_data_of_nodes_choose(api: Any) -> None:
    register(api, "n1", NodeMeta={"rack": "1"}, Service={**WEB, "Tags": ["a", "b"]})
    register(api, "n2", NodeMeta={"rack": "2"}, Service={**WEB, "Tags": ["a"]})
    assert len(get(api, "/v1/catalog/service/web?tag=A")) == 2
    assert [one["Node"] for one in get(api, "/v1/catalog/service/web?tag=a&tag=b")] == ["n1"]
    assert [one["Node"]["Node"] for one in get(api, "/v1/health/service/WEB?node-meta=rack:2")] == ["n2"]
    assert get(api, "/v1/catalog/services?node-meta=rack:1") == {"web": ["a", "b"]}


def test_what_is_gone_takes_along_what_it_had(api: Any) -> None:
    register(api, Service=WEB, Check={"Name": "own", "ServiceID": "web1"})
    put(api, "/v1/catalog/deregister", {"Node": "db1", "ServiceID": "web1"})
    assert (get(api, "/v1/catalog/services"), get(api, "/v1/health/state/any")) == ({}, [])
    register(api, Service=WEB, Check={"Name": "disk"})
    put(api, "/v1/catalog/deregister", {"Node": "db1"})
    assert (get(api, "/v1/catalog/nodes"), get(api, "/v1/health/state/any")) == ([], [])
    assert get(api, "/v1/catalog/node/db1") is None


def test_an_index_rises_with_each_change_of_the_answer_and_with_no_other(api: Any) -> None:
    register(api, Service=WEB)
    register(api, "other", Service={"Service": "cache"})
    paths = ["/v1/health/service/web", "/v1/catalog/node/db1", "/v1/catalog/services"]
    before = [index(api, path) for path in paths]
    register(api, "other", Check={"Name": "disk"})
    assert [index(api, path) for path in paths] == before
    register(api, Service=WEB)
    assert [index(api, path) for path in paths] == before, "nothing has changed"
    put(api, "/v1/catalog/deregister", {"Node": "db1", "ServiceID": "web1"})
    assert all(index(api, path) > old for path, old in zip(paths, before, strict=True))


def changed_at_random(api: Any, random: Random) -> None:
    node, service = random.choice(["n1", "n2"]), random.choice(["a", "b"])
    if random.random() < 0.4:
        only = random.choice([{}, {"ServiceID": service}, {"CheckID": service}, {"CheckID": "disk"}])
        put(api, "/v1/catalog/deregister", {"Node": node, **only})
        return
    rank = random.randrange(3)
    of_service = {"ID": service, "Service": random.choice(["web", "db"]), "Port": rank}
    status = random.choice(["passing", "critical"])
    what: dict[str, Any] = random.choice(
        [
            {"NodeMeta": {"rank": str(rank)}},
            {"Service": of_service, "Check": {"CheckID": service, "ServiceID": service, "Status": status}},
            {"SkipNodeUpdate": True, "Check": {"CheckID": "disk", "Status": status}},
        ]
    )
    register(api, node, **what)


def test_what_is_remembered_of_an_answer_is_what_would_be_found(api: Any, new_api: Any) -> None:
    """After each change, compared with a store that remembers nothing."""
    random, fresh = Random(5), new_api()
    kinds = ("health/service/web", "health/service/db", "catalog/service/web", "catalog/services")
    for _ in range(80):
        changed_at_random(api, random)
        fresh.agent.machine.restore(api.agent.machine.encode_snapshot())
        for path in (f"/v1/{kind}" for kind in kinds):
            one, other = api("GET", path), fresh("GET", path)
            assert (one.body, one.headers) == (other.body, other.headers), path


def test_what_is_remembered_of_one_datacenter_is_not_shown_of_another(api: Any) -> None:
    """Both may have the very same instances, which come as one object then."""
    register(api, Service=WEB)
    for datacenter in ("dc1", "dc2"):
        (one,) = get(api, f"/v1/health/service/web?dc={datacenter}")
        (flat,) = get(api, f"/v1/catalog/service/web?dc={datacenter}")
        assert (one["Node"]["Datacenter"], flat["Datacenter"]) == (datacenter, datacenter)


def test_a_node_may_be_renamed_and_keeps_its_name_while_it_lives(api: Any) -> None:
    one, another = ("0a5b9d5c-0000-4000-8000-00000000000" + last for last in "12")
    alive = {"CheckID": "serfHealth", "Status": "passing"}
    register(api, "old", ID=one, Service=WEB, Check=alive)
    taken = register(api, "old", ID=another)
    assert taken.status == 500
    assert b"the name old is taken" in taken.body
    register(api, "new", ID=one)
    assert [node["Node"] for node in get(api, "/v1/catalog/nodes")] == ["new"]


@pytest.mark.parametrize(
    ("content", "status", "text"),
    [
        ({"Node": ""}, 500, "Must provide node"),
        ({"Node": "a"}, 500, "Must provide Address, or set SkipNodeUpdate"),
        ({"Node": "a", "Address": "b", "ID": "x"}, 500, "Bad node ID"),
        ({"Node": "a", "Address": "b", "Service": {"ID": "x"}}, 500, "Must provide Service.Service"),
        (
            {"Node": "a", "Address": "b", "Check": {"Name": "x", "ServiceID": "y"}},
            500,
            "Unknown service 'y'",
        ),
        ({"Node": "a", "Address": "b", "Check": {"Status": "passing"}}, 500, "Must provide CheckID or Name"),
        ({"Node": "a", "Address": "b", "Service": {}}, 500, "Must provide Service.Service"),
        ({"Node": "a\0b", "Address": "b"}, 500, "cannot be a name"),
        ({"Node": "a", "Address": "b", "Service": {"Service": "c", "Port": 10**30}}, 400, "Request decode"),
        ({"Nodes": "a"}, 400, 'Request decode failed: json: unknown field "Nodes"'),
        ({"Node": 7}, 400, "Request decode failed"),
        ([], 400, "Request decode failed"),
    ],
)
def test_a_mistake_is_told_and_changes_nothing(api: Any, content: Any, status: int, text: str) -> None:
    answer = put(api, "/v1/catalog/register", content)
    assert (answer.status, text in answer.body.decode()) == (status, True), answer.body
    assert get(api, "/v1/catalog/nodes") == []


def test_names_of_fields_are_taken_in_any_case(api: Any) -> None:
    put(api, "/v1/catalog/register", {"node": "a", "ADDRESS": "b", "nodemeta": {"Rack": "1"}, "check": None})
    assert get(api, "/v1/catalog/nodes")[0]["Meta"] == {"Rack": "1"}


def test_a_check_that_moves_and_a_service_that_is_renamed_change_both_answers(api: Any) -> None:
    register(api, Service=WEB, Check={"CheckID": "c", "ServiceID": "web1"})
    register(api, Service={"ID": "api1", "Service": "api"})
    before = [index(api, f"/v1/health/service/{name}") for name in ("web", "api")]
    register(api, Check={"CheckID": "c", "ServiceID": "api1"})
    between = [index(api, f"/v1/health/service/{name}") for name in ("web", "api")]
    assert all(new > old for new, old in zip(between, before, strict=True))
    register(api, Service={"ID": "api1", "Service": "next"})
    put(api, "/v1/catalog/deregister", {"Node": "db1", "CheckID": "c"})
    assert index(api, "/v1/health/service/next") > between[1]
    (entry,) = get(api, "/v1/health/service/next")
    assert entry["Checks"] == []


def test_what_is_no_utf8_is_refused(api: Any) -> None:
    assert api("GET", "/v1/catalog/nodes?node-meta=%ff").status == 400


def test_of_a_nodes_services_those_are_shown_that_the_filter_wants(api: Any) -> None:
    for name, tag in (("web", "blue"), ("db", "red")):
        register(api, Service={"Service": name, "Tags": [tag]})
    for path in ("node/db1", "node-services/db1"):
        found = get(api, f"/v1/catalog/{path}?filter=blue%20in%20Tags")["Services"]
        assert [one["ID"] for one in (found.values() if isinstance(found, dict) else found)] == ["web"]


def test_a_proxy_is_a_service_with_words_of_its_own(api: Any) -> None:
    proxy = {"DestinationServiceName": "web", "LocalServicePort": 80}
    service = {"Service": "web-proxy", "Kind": "connect-proxy", "Proxy": proxy, "SocketPath": "/run/web"}
    register(api, Service=service)
    (one,) = get(api, "/v1/catalog/service/web-proxy")
    assert (one["ServiceKind"], one["ServiceSocketPath"]) == ("connect-proxy", "/run/web")
    assert one["ServiceProxy"]["DestinationServiceName"] == "web"


def test_a_service_in_a_mesh_is_found_by_its_proxies_and_by_instances_that_need_none(api: Any) -> None:
    proxy = {"Service": "web-proxy", "Kind": "connect-proxy", "Proxy": {"DestinationServiceName": "web"}}
    register(api, Service=WEB)
    register(api, Service={**proxy, "Port": 21000})
    register(api, "db2", Service={"Service": "web", "Port": 443, "Connect": {"Native": True}})
    for path, port in (("catalog", "ServicePort"), ("health", "Port")):
        found = get(api, f"/v1/{path}/connect/web")
        assert {one.get("Service", one)[port] for one in found} == {21000, 443}


def test_what_is_too_deep_to_be_passed_on_is_refused(api: Any) -> None:
    """It ended whoever passed it on."""
    deep: Any = []
    for _ in range(100):
        deep = [deep]
    for service, status in (({"Proxy": {"a": deep}}, 400), ({"Proxy": {"a": [[1]]}}, 200)):
        assert register(api, Service={"Service": "web", **service}).status == status


def test_a_filter_that_asks_a_number_what_it_contains_is_a_mistake(api: Any) -> None:
    register(api, Service=WEB)
    answer = api("GET", "/v1/catalog/service/web?filter=%228%22%20in%20ServicePort")
    assert (answer.status, b"is not a collection" in answer.body) == (400, True)


def test_many_checks_of_a_node_with_many_services_are_no_work(api: Any) -> None:
    """Each of them touched every service, and looked through all checks: seven seconds on every server."""
    store = api.agent.machine.store
    register(api)
    for number in range(300):
        register(api, Service={"ID": f"s{number}", "Service": f"s{number}"})
    touched = store[catalog.VERSIONS].index
    register(api, Checks=[{"CheckID": f"c{number}", "Status": "passing"} for number in range(200)])
    assert index(api, "/v1/health/service/s7") == store[catalog.VERSIONS].index > touched


def test_a_node_is_removed_only_if_it_is_still_the_one_that_was_meant(api: Any) -> None:
    id_ = "00000000-0000-4000-8000-000000000001"
    register(api, ID=id_)
    store = api.agent.machine.store
    catalog.Deregister("db1", only_id=id_.replace("1", "2")).apply(store, 9)
    assert len(get(api, "/v1/catalog/nodes")) == 1
    catalog.Deregister("db1", only_id=id_).apply(store, 10)
    assert get(api, "/v1/catalog/nodes") == []
