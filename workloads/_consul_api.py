"""A JSON client of one agent, for the workloads that call Consul's HTTP API directly."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import msgspec

from splitbrain.harness.systems.consul_api.client import ServesConsulApi, check_response
from splitbrain.harness.systems.support.http import HttpClient, HttpResponse
from splitbrain.harness.test import Test
from splitbrain.harness.worlds import Cluster, SetupError


class ConsulApi:
    """A connection to one agent. A request is written as its method and its path below /v1/: "GET kv/a"."""

    def __init__(self, test: Test, cluster: Cluster, node: str) -> None:
        if not isinstance(test.system, ServesConsulApi):
            raise SetupError(
                f"the workload {test.workload.name} needs Consul's API, which {test.system.name} lacks: "
                "use --system=proconsul"
            )
        self.http: HttpClient = test.system.open_http_client(cluster, test.options, node)

    async def close(self) -> None:
        await self.http.close()

    async def send(
        self, request: str, body: Any = b"", headers: Mapping[str, str] | None = None
    ) -> HttpResponse:
        """Return the response, whatever its status. A body other than bytes is sent as JSON."""
        method, path = request.split(" ", 1)
        encoded = body if isinstance(body, bytes) else msgspec.json.encode(body)
        return await self.http.request(method, f"/v1/{path.replace(' ', '%20')}", encoded, headers)

    async def call(self, request: str, body: Any = b"") -> Any:
        """Return the response's decoded body. Raises Refused or Indeterminate unless the status is 200."""
        return decode_body(check_response(await self.send(request, body)))


def decode_body(response: HttpResponse) -> Any:
    """Return a response's body as JSON, or else as text."""
    try:
        return msgspec.json.decode(response.body)
    except (msgspec.DecodeError, UnicodeDecodeError):
        return response.text()
