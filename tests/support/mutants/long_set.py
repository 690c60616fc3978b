"""The workload `set` with long values: most of the log is data then, where a bit that changes goes unnoticed
without a checksum."""

from __future__ import annotations

from typing import Any

from splitbrain.harness.systems.clients import KV
from splitbrain.harness.test import Client, Test
from splitbrain.harness.worlds import Cluster
from splitbrain.workloads.set import Set, SetClient

PADDING = "x" * 2000


class _PaddedKV:
    """A wrapper of a KV client that pads each value that it writes. It has only the methods that `SetClient`
    calls."""

    def __init__(self, kv: Any) -> None:
        self._kv, self.close = kv, kv.close

    async def write(self, key: str, value: Any) -> None:
        await self._kv.write(key, f"{value} {PADDING}")

    async def scan(self, prefix: str) -> dict[str, Any]:
        return {key: int(value.split()[0]) for key, value in (await self._kv.scan(prefix)).items()}


class LongSet(Set):
    """The `set` workload with long values, which checks that acknowledged writes survive with all their
    data."""

    async def open(self, test: Test, cluster: Cluster, node: str) -> Client:
        padded: KV = _PaddedKV(await test.open_system_client(cluster, node, "write", "scan"))  # type: ignore[assignment]
        return SetClient(padded)
