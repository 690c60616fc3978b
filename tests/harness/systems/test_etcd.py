"""What etcd's adapter has to know of etcd."""

from __future__ import annotations

import asyncio
import shutil
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

from splitbrain.harness.systems import Options
from splitbrain.harness.systems.clients import Refused
from splitbrain.harness.systems.etcd.adapter import Etcd, EtcdKV
from splitbrain.harness.systems.etcd.watch import WatchStream
from splitbrain.harness.systems.support.http import HttpResponse
from splitbrain.harness.test import Environment
from splitbrain.harness.worlds import Cluster
from splitbrain.harness.worlds.netns.cluster import Netns
from tests.support.nemeses import NODES, Watched, on_cluster


class Booting(Etcd):
    """Its members know more of each other each time that they are asked."""

    def __init__(self) -> None:
        self.known = {node: [0, 4, 5] for node in NODES}

    async def _request_as_admin(
        self,
        cluster: Cluster,
        node: str,
        what: str,
        request: Any,
        *,
        decoded: bool = True,
        timeout: float = 2,
    ) -> Any:
        if self.known[node][0] == 0:
            self.known[node].pop(0)
            raise Refused("nobody listens yet")
        if what != "cluster/member/list":
            return {}
        known = self.known[node]
        return {"members": [None] * (known.pop(0) if known[1:] else known[0])}


def test_a_member_without_a_log_starts_once_the_others_know_all_members(tmp_path: Path) -> None:
    """It would exit if one of them told it of fewer."""

    async def work(cluster: Watched, environment: Environment) -> None:
        await cluster.kill("n5")  # who is not there is not waited for
        system = Booting()
        await system._await_peers_ready(cluster, environment.options, "n1")
        assert [system.known[node] for node in ("n2", "n3", "n4")] == [[5]] * 3

    on_cluster(tmp_path, work)


def test_the_gateway_omits_an_empty_value() -> None:
    response = SimpleNamespace(status=200, body=b'{"kvs": [{"key": "eA==", "mod_revision": "7"}]}')
    kv = EtcdKV(SimpleNamespace(request=AsyncMock(return_value=response)), serializable=False)
    assert asyncio.run(kv.read("x")) == ""
    assert asyncio.run(kv.read_all_keys()) == {"x": ("", 7)}


@pytest.mark.parametrize("error", [b"user name is empty", b"user name not found"])
def test_a_request_that_was_rejected_for_lack_of_a_token_is_repeated_after_a_login(error):
    responses = [
        HttpResponse(400, {}, error),
        HttpResponse(200, {}, b'{"token": "t"}'),
        HttpResponse(200, {}, b"{}"),
    ]
    client = SimpleNamespace(request=AsyncMock(side_effect=responses))
    asyncio.run(EtcdKV(client, serializable=False, tokens={}).remove_user("u"))
    _, path, _, headers = client.request.await_args.args
    assert (path, headers) == ("/v3/auth/user/delete", {"Authorization": "t"})


def test_a_client_of_an_adopted_store_does_not_log_in():
    client = SimpleNamespace(request=AsyncMock(return_value=HttpResponse(400, {}, b"user name is empty")))
    with pytest.raises(Refused, match="user name is empty"):
        asyncio.run(EtcdKV(client, serializable=False).write("k", 1))
    assert client.request.await_count == 1


@pytest.mark.parametrize(("reads", "model"), [("consistent", "linearizable"), ("stale", "consistent-prefix")])
def test_the_promise_of_revisions_follows_the_reads(reads, model):
    assert (
        Etcd().promises(Options(("n1", "n2", "n3"), servers=3, reads=reads))["revisions"].model
        == f"{model},dense"
    )


@pytest.mark.parametrize("end", [b"", b"0\r\n\r\n", b'd\r\n{"error":{}}\n\r\n', b"not a chunk\r\n"])
def test_a_watch_joins_the_pieces_of_a_response_and_is_refused_when_it_ends(end):
    head = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"
    pieces = [head, b'a\r\n{"result":\r\n9\r\n{"a"', b":1}}\n\r\n", end, b""]
    watch = WatchStream(SimpleNamespace(read=AsyncMock(side_effect=pieces)), Mock())
    assert asyncio.run(watch.receive()) == {"a": 1}
    with pytest.raises(Refused, match="the watch has ended"):
        asyncio.run(watch.receive())


async def use_revisions(kv):
    async def receive():
        while not (notifications := await kv.receive_notifications(1.0)):
            pass
        return notifications

    start = await kv.subscribe("k/", True, None)
    assert await kv.write_at_new_revision({"k/a": 1, "k/b": 2, "k/c": None}) == (start + 1, ["k/a", "k/b"])
    assert await receive() == [{"events": [[start + 1, "k/a", 1], [start + 1, "k/b", 2]]}]
    await kv.request_progress()
    assert await receive() == [{"progress": start + 1}]

    assert await kv.write_at_new_revision({"k/a": None}) == (start + 2, ["k/a"])
    assert await kv.write_at_new_revision({"k/a": None}) == (start + 2, [])
    assert await kv.write_at_new_revision({"k/b": 3}) == (start + 3, ["k/b"])
    assert await kv.read_at("k/", start + 2) == (start + 3, {"k/b": (2, start + 1)})
    # etcd starts a watch before it notes `prev_kv` (v3rpc/watch.go), so a busy member may replay without it.
    for _ in range(5):
        await kv.subscribe("k/a", False, start + 2)
        if (replayed := await receive()) != [{"events": [[start + 2, "k/a", None]]}]:
            break
    assert replayed == [{"events": [[start + 2, "k/a", None, [1, start + 1]]]}]

    await kv.compact(start + 3)
    for revision in (start + 2, start + 4):
        with pytest.raises(Refused, match="required revision"):
            await kv.read_at("k/", revision)
    await kv.subscribe("k/", True, start + 1)
    assert await receive() == [{"oldest": start + 3}]

    await kv.write_at_new_revision({"k/c": 4})
    assert await kv.read_page("k/", None, 1) == (start + 4, {"k/b": (3, start + 3)}, 2)
    assert await kv.delete_prefix("k/") == (start + 5, ["k/b", "k/c"])


async def use_leases(kv):
    lease, ttl = await kv.grant_lease(600)
    await kv.put_leased("l/a", 1, lease)
    await kv.renew_lease(lease)
    assert (ttl, await kv.scan("l/")) == (600, {"l/a": 1})
    for _ in range(2):
        await kv.revoke_lease(lease)
    assert await kv.scan("l/") == {}
    with pytest.raises(Refused):
        await kv.renew_lease(lease)


async def use_permissions(kv):
    async def modes():
        return [mode for mode in "rw" if await kv.try_access("u", "p/a", mode)]

    for _ in range(2):
        await kv.enable_access_control()
        await kv.add_user("u")
        await kv.add_role("r")
        await kv.assign_role("u", "r", False)
        await kv.set_permission("r", "p/", "")
    await kv.assign_role("u", "r", True)
    for permitted in ("", "r", "w", "", "rw"):
        await kv.set_permission("r", "p/", permitted)
        assert await modes() == list(permitted)
    await kv.remove_role("r")
    assert await modes() == []
    await kv.remove_user("u")
    assert await modes() == []


@pytest.mark.skipif(shutil.which("etcd") is None, reason="etcd is not installed")
def test_a_real_member_serves_revisions_leases_and_permissions(tmp_path):
    world, system, options = Netns(), Etcd(), Options(("n1",), servers=1)

    async def main():
        cluster = await world.open(options.nodes, tmp_path, 1)
        try:
            await system.install(cluster, options, "n1")
            await system.start(cluster, options, "n1")
            await system.await_ready(cluster, options, 60)
            kv = await system.open_key_value_client(cluster, options, "n1")
            async with asyncio.timeout(60):
                await use_revisions(kv)
                await use_leases(kv)
                await use_permissions(kv)
                copy = await system.read_local_replica(cluster, options, "n1")  # logs in
                assert {"p/a", "(revision)", "(leases)"} <= copy.keys()
            await kv.close()
        finally:
            await cluster.close()

    world.run(main())


@pytest.mark.skipif(shutil.which("etcd") is None, reason="etcd is not installed")
def test_a_compaction_in_the_smallest_batches_gets_its_time(tmp_path: Path) -> None:
    """A hunt chooses this setting, with which etcd sleeps for 10 ms after each revision."""
    settings = {"experimental-compaction-batch-limit": "1"}
    world, system, options = Netns(), Etcd(), Options(("n1",), servers=1, extra=settings)

    async def main() -> None:
        cluster = await world.open(options.nodes, tmp_path, 1)
        try:
            await system.install(cluster, options, "n1")
            await system.start(cluster, options, "n1")
            await system.await_ready(cluster, options, 60)
            kv = await system.open_key_value_client(cluster, options, "n1")
            for value in range(210):
                await kv.write("x", str(value))
            await kv.close()
            await system.perform_maintenance_operation(cluster, options, "n1", "compaction")
        finally:
            await cluster.close()

    world.run(main())
