"""The workload of a scripted test that has no background load."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from splitbrain.harness.generator import Operation, Source
from splitbrain.harness.run_view import RunView
from splitbrain.harness.systems.described.system import DescribedSystem
from splitbrain.harness.test import Checker, Client, Test, Workload
from splitbrain.harness.worlds import Cluster


class Idle(Workload):
    """A workload without operations. It only probes the nodes during the set-up."""

    name = "script"
    claim = "The test's own assertions hold"
    is_idle = True

    def generator(self, test: Test) -> Source:
        return None

    def make_probe_operation(self) -> Operation:
        return Operation("read", key="probe")

    async def open(self, test: Test, cluster: Cluster, node: str) -> Client:
        system = test.system
        has_client = (
            not isinstance(system, DescribedSystem) or system.description.requests or test.options.client
        )
        return _Probe(await test.open_system_client(cluster, node) if has_client else None)

    def checkers(self, test: RunView) -> Sequence[Checker]:
        return ()


class _Probe:
    def __init__(self, client: Any) -> None:
        self._client = client

    async def invoke(self, operation: Operation) -> Any:
        return await self._client.read(operation.key) if hasattr(self._client, "read") else None

    async def close(self) -> None:
        if self._client is not None:
            await self._client.close()
