"""A client library that others wrote for Consul (py-consul), against an agent in a process of its own."""

from __future__ import annotations

import base64
import os
import subprocess
import sys
import threading
import time
from collections.abc import Iterator

import consul
import dns.resolver
import pytest


@pytest.fixture(scope="module")
def client() -> Iterator[consul.Consul]:
    # An address of its own has every port free, whatever else runs on this machine.
    address = f"127.{200 + os.getpid() // 62500 % 50}.{1 + os.getpid() // 250 % 250}.{1 + os.getpid() % 250}"
    agent = subprocess.Popen(
        [
            sys.executable,
            "-m",
            "impl",
            "agent",
            "-dev",
            "-node=tested",
            f"-bind={address}",
            f"-client={address}",
        ],
        stderr=subprocess.PIPE,
    )
    try:
        client = consul.Consul(host=address)
        await_leader(client)
        yield client
    finally:
        agent.terminate()
        _, log = agent.communicate(timeout=10)
        assert agent.returncode == 0, log.decode()


def await_leader(client: consul.Consul, seconds: float = 20.0) -> None:
    deadline = time.monotonic() + seconds
    while True:
        try:
            if client.status.leader():
                return
        except (OSError, consul.ConsulException):
            pass  # it does not listen yet, or knows no server
        assert time.monotonic() < deadline, f"no leader within {seconds:g} s"
        time.sleep(0.05)


def test_the_cluster_is_as_clients_expect_it(client: consul.Consul) -> None:
    assert client.status.peers() == [client.status.leader()]
    assert client.agent.self()["Config"]["NodeName"] == "tested"
    assert [member["Name"] for member in client.agent.members()] == ["tested"]


def test_values_are_written_read_listed_and_deleted(client: consul.Consul) -> None:
    assert client.kv.put("app/a", "1", flags=7)
    assert client.kv.put("app/b/c", b"\x00\xff")
    _, pair = client.kv.get("app/a", consistency="consistent")
    assert (pair["Value"], pair["Flags"]) == (b"1", 7)
    _, pairs = client.kv.get("app/", recurse=True)
    assert {pair["Key"]: pair["Value"] for pair in pairs} == {"app/a": b"1", "app/b/c": b"\x00\xff"}
    assert client.kv.get("app/", keys=True, separator="/")[1] == ["app/a", "app/b/"]
    assert client.kv.delete("app/", recurse=True)
    assert client.kv.get("app/a")[1] is None


def test_cas_lets_one_of_two_win(client: consul.Consul) -> None:
    assert client.kv.put("cas", "1", cas=0)
    _, pair = client.kv.get("cas")
    assert client.kv.put("cas", "2", cas=pair["ModifyIndex"])
    assert not client.kv.put("cas", "3", cas=pair["ModifyIndex"])
    assert client.kv.get("cas", consistency="stale")[1]["Value"] == b"2"


def test_a_transaction_happens_as_a_whole_or_not_at_all(client: consul.Consul) -> None:
    def operation(verb: str, key: str, **others: object) -> dict[str, object]:
        return {"KV": {"Verb": verb, "Key": key, **others}}

    one = base64.b64encode(b"1").decode()
    client.kv.put("txn/other", "1")
    done = client.txn.put([operation("set", "txn/a", Value=one), operation("get-or-empty", "txn/b")])
    assert [result["KV"]["Key"] for result in done["Results"]] == ["txn/a", "txn/b"]
    with pytest.raises(consul.ConsulException, match="has another index"):
        client.txn.put([operation("delete", "txn/a"), operation("check-index", "txn/other", Index=1)])
    assert client.kv.get("txn/a")[1]["Value"] == b"1"


def test_a_blocking_query_wakes_with_the_change(client: consul.Consul) -> None:
    client.kv.put("watched", "before")
    index, _ = client.kv.get("watched")
    answers: list[bytes] = []

    def watch() -> None:
        answers.append(client.kv.get("watched", index=index, wait="30s")[1]["Value"])

    watcher = threading.Thread(target=watch)
    watcher.start()
    consul.Consul(host=client.http.host).kv.put("watched", "after")
    watcher.join(10)
    assert answers == [b"after"]


def test_a_blocking_query_gives_up_in_time_with_what_there_is(client: consul.Consul) -> None:
    client.kv.put("quiet", "still")
    index, _ = client.kv.get("quiet")
    begun = time.monotonic()
    again, pair = client.kv.get("quiet", index=index, wait="200ms")
    assert (again, pair["Value"]) == (index, b"still")
    assert time.monotonic() - begun >= 0.2


def test_a_service_is_registered_found_and_gone(client: consul.Consul) -> None:
    client.agent.service.register("web", "web1", port=80, tags=["v1"], check=consul.Check.ttl("10s"))
    client.agent.check.ttl_pass("service:web1")
    index, found = client.health.service("web", passing=True)
    while not found:
        index, found = client.health.service("web", passing=True, index=index, wait="10s")
    assert (found[0]["Service"]["ID"], found[0]["Node"]["Node"]) == ("web1", "tested")
    assert client.catalog.services()[1]["web"] == ["v1"]
    assert client.agent.services()["web1"]["Port"] == 80
    client.agent.service.deregister("web1")
    while found:
        index, found = client.health.service("web", index=index, wait="10s")
    assert "web1" not in client.agent.services()


def test_a_lock_is_one_sessions_until_it_ends(client: consul.Consul) -> None:
    one, other = (client.session.create(name, lock_delay=0, ttl=10) for name in ("one", "other"))
    assert client.kv.put("lock", "1", acquire=one)
    assert not client.kv.put("lock", "2", acquire=other)
    assert client.kv.get("lock")[1]["Session"] == one
    assert client.session.renew(one)["ID"] == one
    assert client.session.destroy(one)
    assert client.kv.put("lock", "2", acquire=other)
    assert [session["Name"] for session in client.session.list()[1]] == ["other"]


def test_who_is_no_node_is_registered_in_the_catalog(client: consul.Consul) -> None:
    assert client.catalog.register("printer", "10.9.9.9", service={"Service": "print"})
    assert [node["Node"] for node in client.catalog.nodes()[1]] == ["printer", "tested"]
    assert client.catalog.service("print")[1][0]["Address"] == "10.9.9.9"
    assert client.catalog.deregister("printer")
    assert client.catalog.service("print")[1] == []


@pytest.mark.parametrize("over_tcp", [False, True])
def test_a_service_is_found_by_any_resolver(client: consul.Consul, over_tcp: bool) -> None:
    client.agent.service.register("resolved", port=80, address="127.0.0.9")
    resolver = dns.resolver.Resolver(configure=False)
    resolver.nameservers, resolver.port = [client.http.host], 8600
    deadline = time.monotonic() + 10
    while True:
        try:
            answer = resolver.resolve("resolved.service.consul", "SRV", tcp=over_tcp)
            break
        except dns.resolver.NXDOMAIN:
            assert time.monotonic() < deadline  # the agent has not told the servers yet
            time.sleep(0.05)
    assert [record.port for record in answer] == [80]
    assert [str(record) for record in resolver.resolve(answer[0].target, tcp=over_tcp)] == ["127.0.0.9"]


def test_a_prepared_query_finds_a_service_by_a_name_of_its_own(client: consul.Consul) -> None:
    assert client.catalog.register("plotter", "10.9.9.8", service={"Service": "plot"})
    id_ = client.query.create("${match(1)}", name="any-", regexp="any-(.*)", nearestn=2, ttl="10s")["ID"]
    found = client.query.execute("any-plot", near="_agent", limit=1)
    assert [one["Node"]["Address"] for one in found["Nodes"]] == ["10.9.9.8"]
    assert client.query.explain("any-other")["Query"]["Service"]["Service"] == "other"
    assert [query["Name"] for query in client.query.list()] == ["any-"]
    assert client.query.delete(id_)
    assert client.query.list() == []


def test_a_nodes_coordinate_is_known_soon_after_it_is_told(client: consul.Consul) -> None:
    assert client.catalog.register("scanner", "10.9.9.7")
    (server,) = client.coordinate.datacenters()[0]["Coordinates"]
    assert client.coordinate.update("scanner", {**server["Coord"], "Height": 0.5})
    index, nodes = client.coordinate.nodes()
    while "scanner" not in {one["Node"] for one in nodes}:
        index, nodes = client.coordinate.nodes(index=index, wait="10s")
    assert client.coordinate.node("scanner")[1][0]["Coord"]["Height"] == 0.5
