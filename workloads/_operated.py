"""The common part of the workloads that act as the operator of a proconsul cluster."""

from __future__ import annotations

from typing import Any

import msgspec

from splitbrain.harness import generator as gen
from splitbrain.harness.generator import Operation, Source
from splitbrain.harness.systems.consul_client import check_response
from splitbrain.harness.systems.proconsul import Proconsul
from splitbrain.harness.test import Test
from splitbrain.harness.worlds import Cluster, SetupError


class OperatorClient:
    """The base class of a client that uses one agent's HTTP API directly."""

    def __init__(self, test: Test, cluster: Cluster, node: str) -> None:
        if not isinstance(test.system, Proconsul) or test.options.adopted:
            raise SetupError(
                f"the workload {test.workload.name} needs proconsul agents that the harness starts"
            )
        self.system, self.options = test.system, test.options
        self.cluster, self.node = cluster, node
        self.is_server = node in test.nodes[: test.options.servers]
        self.http = self.system.open_http_client(cluster, test.options, node)

    async def call(self, method: str, path: str, body: Any = None) -> Any:
        """Send JSON, and return the decoded response. Raises `Refused` or `Indeterminate` on errors."""
        response = await self.http.request(method, path, b"" if body is None else msgspec.json.encode(body))
        return msgspec.json.decode(check_response(response).body or b"null")

    async def close(self) -> None:
        await self.http.close()


def perform_in_order(*operations: Operation) -> Source:
    """Return a generator that performs the operations on the first server, trying each a few times."""
    tries = (gen.until_ok(gen.repeat(one, 8)) for one in operations)
    return gen.phases(*(gen.on_threads(lambda thread: thread == 0, one) for one in tries))
