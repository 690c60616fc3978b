"""A mutant whose bug is in the adapter: its client reports unknown outcomes as failures."""

from __future__ import annotations

import asyncio
from typing import Any

from splitbrain.harness.systems import Options
from splitbrain.harness.systems.clients import KV, Indeterminate, Refused
from splitbrain.harness.systems.proconsul.adapter import Proconsul
from splitbrain.harness.worlds import Cluster


class TakesTimeoutsForRefusals(Proconsul):
    """Bug 27. An operation with an unknown outcome is reported as failed."""

    async def open_key_value_client(self, cluster: Cluster, options: Options, node: str) -> KV:
        return _TimeoutAsRefusalKV(await super().open_key_value_client(cluster, options, node))


class _TimeoutAsRefusalKV:
    """A wrapper of a KV client that wrongly reports timeouts and unknown outcomes as `Refused`."""

    def __init__(self, kv: KV) -> None:
        self._kv = kv

    def __getattr__(self, name: str) -> Any:
        method = getattr(self._kv, name)

        async def call_with_timeout(*arguments: Any) -> Any:
            try:
                async with asyncio.timeout(1.0):
                    return await method(*arguments)
            except (Indeterminate, TimeoutError) as error:
                raise Refused(str(error)) from error

        return call_with_timeout if name != "close" else method
