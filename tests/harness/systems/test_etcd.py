"""What etcd's adapter has to know of etcd."""

from __future__ import annotations

import asyncio
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

from splitbrain.harness.systems.clients import Refused
from splitbrain.harness.systems.etcd import Etcd, EtcdKV
from splitbrain.harness.test import Environment
from splitbrain.harness.worlds import Cluster
from tests.support.nemeses import NODES, Watched, on_cluster


class Booting(Etcd):
    """Its members know more of each other each time that they are asked."""

    def __init__(self) -> None:
        self.known = {node: [0, 4, 5] for node in NODES}

    async def _ask(
        self, cluster: Cluster, node: str, what: str, request: Any, *, decoded: bool = True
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
        await system._await_others(cluster, environment.options, "n1")
        assert [system.known[node] for node in ("n2", "n3", "n4")] == [[5]] * 3

    on_cluster(tmp_path, work)


def test_the_gateway_omits_an_empty_value() -> None:
    response = SimpleNamespace(status=200, body=b'{"kvs": [{"key": "eA==", "mod_revision": "7"}]}')
    kv = EtcdKV(SimpleNamespace(request=AsyncMock(return_value=response)), serializable=False)
    assert asyncio.run(kv.read("x")) == ""
    assert asyncio.run(kv.everything()) == {"x": ("", 7)}
