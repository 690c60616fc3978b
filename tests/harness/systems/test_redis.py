"""Redis' adapter: outcomes, settings, and collections."""

from __future__ import annotations

import asyncio
import shutil
import socket
import subprocess
import time
from collections.abc import Iterator
from itertools import islice
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest

from splitbrain.checkers.linearizability.linearizable import Linearizable
from splitbrain.harness import registry
from splitbrain.harness.generator import Operation
from splitbrain.harness.history import History, Op
from splitbrain.harness.systems import Options, get_unknown_setting_error
from splitbrain.harness.systems.clients import Disconnected, ErrorCode, Indeterminate, Refused
from splitbrain.harness.systems.redis import admin as redis_admin
from splitbrain.harness.systems.redis.adapter import Redis, RedisKV, build_start_script
from splitbrain.workloads.data_types import CollectionClient, Log, MutableSet, PriorityQueue, Stack

redis = pytest.importorskip("redis")
pytestmark = pytest.mark.skipif(shutil.which("redis-server") is None, reason="redis-server is not installed")

NODES = ("n1", "n2", "n3")


@pytest.fixture
def port(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[int]:
    """That of a master without replicas, which a sentinel names."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = int(free.getsockname()[1])
    command = [
        "redis-server",
        "--port",
        str(port),
        "--bind",
        "127.0.0.1",
        "--save",
        "",
        "--dir",
        str(tmp_path),
    ]
    monkeypatch.setattr(redis.Sentinel, "discover_master", lambda *_: ("127.0.0.1", port))
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as server:
        deadline = time.monotonic() + 20
        while True:
            try:
                socket.create_connection(("127.0.0.1", port)).close()
                break
            except ConnectionRefusedError:
                assert time.monotonic() < deadline
                time.sleep(0.01)
        try:
            yield port
        finally:
            server.kill()


@pytest.mark.parametrize("kind", Redis.lifecycle_requests)
def test_each_request_of_lifecycle_has_its_declared_effect(port, kind):
    client, table, before = RedisKV([]), Redis.lifecycle_requests[kind], {"a.0": 1, "a.1": 2, "b.0": 3}
    after = {"put": before | {"a.1": 7}, "remove": {"a.0": 1, "b.0": 3}, "purge": {"b.0": 3}, "touch": before}
    for effect, requests in table.items():
        for request in requests:
            name = f"{effect} {request}"
            for item, value in before.items():
                client.change_object(name, kind, table["put"][0], item, value)
            try:
                client.change_object(name, kind, request, "a." if effect == "purge" else "a.1", 7)
            except Refused as error:
                if error.code == ErrorCode.UNSUPPORTED:
                    continue
                raise
            left = client.read_object(name, kind)
            left.pop("sequence", None)
            assert left.items() <= before.items() if effect == "trim" else left == after.get(effect, {}), name


def test_a_register_is_written_and_compared_and_set(port: int) -> None:
    kv = RedisKV([])
    assert kv.read("x") is None
    assert kv.cas("x", None, 1)
    assert not kv.cas("x", None, 2)
    assert not kv.cas("x", 2, 3)
    assert kv.cas("x", 1, 3)
    assert kv.scan("") == {"x": 3}
    kv.delete("x")
    assert kv.scan("") == {}
    kv.close()


def test_a_write_that_no_replica_confirms_has_been_made_and_nobody_knows(port: int) -> None:
    kv = RedisKV([], replicas=1)
    with pytest.raises(Indeterminate, match="of 1 replicas"):
        kv.write("x", 1)
    assert kv.read("x") == 1
    kv.close()


def test_what_a_server_refuses_has_not_happened(port: int) -> None:
    kv, other = RedisKV([]), redis.Redis(port=port)
    other.config_set("min-replicas-to-write", 1)
    with pytest.raises(Refused, match="NOREPLICAS"):
        kv.write("x", 1)
    other.config_set("min-replicas-to-write", 0)
    other.replicaof("127.0.0.1", 1)
    with pytest.raises(Disconnected, match="now a slave"):
        kv.write("x", 1)
    assert other.get("x") is None
    kv.close()
    other.close()


def test_nobody_knows_what_became_of_a_write_whose_connection_breaks(port: int) -> None:
    kv, other = RedisKV([]), redis.Redis(port=port)
    other.shutdown(nosave=True)
    with pytest.raises(Indeterminate):
        kv.write("x", 1)
    with pytest.raises(Refused, match="no master"):
        RedisKV([])
    kv.close()
    other.close()


@pytest.mark.parametrize(
    ("setting", "told"),
    [
        (("appendfsync", "sometimes"), "appendfsync is one of always, everysec, no, not 'sometimes'"),
        (("wait", "3"), "wait is a number of replicas, 2 at most, not '3'"),
        (("wait", "2"), None),
    ],
)
def test_a_wrong_setting_is_told_in_a_sentence(setting: tuple[str, str], told: str | None) -> None:
    options = Options(NODES, servers=3, extra=dict([setting]))
    assert registry.create_system("redis").find_setup_problem(options) == told


@pytest.mark.parametrize(
    "workload", [Stack(), PriorityQueue(), Log(), MutableSet()], ids=lambda one: one.name
)
@pytest.mark.parametrize("flushed", [False, True])
def test_collections_are_linearizable_unless_data_is_lost(workload: Any, flushed: bool, port: int) -> None:
    kv = RedisKV([])
    client = CollectionClient(
        SimpleNamespace(apply_to_collection=AsyncMock(side_effect=kv.apply_to_collection), close=None)
    )
    events: list[Op] = []

    def record(type_: Any, operation: Operation, value: Any) -> None:
        at = len(events)
        events.append(
            Op(index=at, time=at, type=type_, process=0, f=operation.f, key=operation.key, value=value)
        )

    for number, operation in enumerate(islice(workload.generator(None), 60)):
        if flushed and number == 30:
            kv._execute("FLUSHALL")
        record("invoke", operation, operation.value)
        record("ok", operation, asyncio.run(client.invoke(operation)))
    kv.close()
    verdict = Linearizable(workload.model).check(History(events))
    assert verdict.valid == ("invalid" if flushed else "valid"), verdict.summary


@pytest.mark.parametrize(
    ("nodes", "sync", "strict"), [(1, "always", True), (1, "everysec", False), (3, "always", False)]
)
def test_only_one_server_that_always_syncs_promises_to_lose_nothing(
    nodes: int, sync: str, strict: bool
) -> None:
    options = Options(nodes=("n1", "n2", "n3")[:nodes], servers=nodes, extra={"appendfsync": sync})
    assert Redis().promises(options)["set"].is_unconditional is strict


@pytest.mark.parametrize(
    ("name", "value", "rejection"),
    [
        ("save", "60 1", None),
        ("hz", "50", None),
        ("hz", "often", "rejects the setting hz=often: argument couldn't be parsed"),
        ("sentinel.parallel-syncs", "2", None),
    ],
)
def test_the_server_validates_any_setting(name: str, value: str, rejection: str | None) -> None:
    assert get_unknown_setting_error(Redis(), f"{name}={value}") is None
    found = Redis().find_setup_problem(Options(NODES, servers=3, extra={name: value}))
    assert found is None if rejection is None else rejection in found


def test_the_server_accepts_its_search_space() -> None:
    for setting in Redis.search_space.settings:
        if not setting.optional:
            assert (
                Redis().find_setup_problem(Options(NODES, servers=3, extra={setting.name: setting.values[0]}))
                is None
            )


def test_a_setting_reaches_the_server_as_text() -> None:
    options = Options(NODES, servers=3, extra={"a": "$(b) c", "wait": "1", "sentinel.d": "1"})
    assert build_start_script(options).endswith("../redis.conf --a '$(b)' c")


@pytest.mark.parametrize("weakening", ["appendonly=no", "no-appendfsync-on-rewrite=yes"])
def test_a_setting_that_weakens_durability_weakens_the_promise(weakening: str) -> None:
    options = Options(("n1",), servers=1, extra=dict([("appendfsync", "always"), weakening.split("=")]))
    assert not Redis().promises(options)["set"].is_unconditional


@pytest.mark.parametrize("nodes", [("n1",), NODES])
@pytest.mark.parametrize(
    ("policy", "limit", "evicts"),
    [("allkeys-lru", "1mb", True), ("allkeys-lru", "0", False), ("volatile-lru", "1mb", False)],
)
def test_eviction_excuses_no_loss(nodes: tuple[str, ...], policy: str, limit: str, evicts: bool) -> None:
    options = Options(nodes, servers=len(nodes), extra={"maxmemory-policy": policy, "maxmemory": limit})
    promises = Redis().promises(options)
    assert (not promises) == evicts
    assert all(one.given for one in promises.values())


def test_a_copy_has_the_values_of_every_type(port: int) -> None:
    async def connect(factory: Any, node: str, _: int) -> Any:
        return await asyncio.get_running_loop().create_connection(factory, "127.0.0.1", port)

    async def read() -> Any:
        cluster = SimpleNamespace(connect=connect)
        writes = [("SET", "a", "é"), ("RPUSH", "b", 2, 1), ("SADD", "c", "y", "x"), ("ZADD", "d", 1, "z")]
        await redis_admin.send_commands(cluster, "n1", writes, timeout=30)
        with pytest.raises(Refused, match="WRONGTYPE"):
            await redis_admin.send_command(cluster, "n1", "GET", "b", timeout=30)
        return {
            key: one.value for key, one in (await Redis().read_local_replica(cluster, None, "n1")).items()
        }

    assert asyncio.run(read()) == {"a": "é", "b": ["2", "1"], "c": ["x", "y"], "d": ["z", "1"]}
