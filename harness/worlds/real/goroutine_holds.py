"""Holds of goroutines, for clusters whose inits can trace their processes."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from typing import Any, cast

from splitbrain.harness.worlds import make_unsupported_error
from splitbrain.harness.worlds.capabilities import GOROUTINE_HOLD
from splitbrain.harness.worlds.real.cluster import RealCluster


class GoroutineHolds(RealCluster):
    """The implementation of `worlds.cluster.GoroutineHoldingCluster`."""

    async def enable_goroutine_holds(self) -> None:
        """Trace all processes on the nodes. Call this before the first one starts."""
        self.capabilities |= {GOROUTINE_HOLD}
        await asyncio.gather(*(self._request_of_tracer(node, "trace") for node in self.nodes))

    async def explain_why_holds_fail(self, node: str) -> str | None:
        return cast("str | None", await self._request_of_tracer(node, "explain"))

    async def find_functions(self, node: str, word: str) -> Sequence[str]:
        return [*await self._request_of_tracer(node, "find", word=word)]

    async def list_reached_functions(self, node: str, *, forget: bool = False) -> Sequence[str]:
        names: list[str] = []
        while more := await self._request_of_tracer(node, "reached", start=len(names)):
            names += more
        if forget:
            await self._request_of_tracer(node, "forget")
        return names

    async def hold_goroutines(self, node: str, functions: Sequence[str], seconds: float) -> None:
        await self._request_of_tracer(node, "arm", functions=functions, seconds=seconds)

    async def release_goroutines(self, node: str) -> Mapping[str, Any] | None:
        return cast("Mapping[str, Any] | None", await self._request_of_tracer(node, "disarm"))

    async def _request_of_tracer(self, node: str, step: str, **arguments: object) -> Any:
        if GOROUTINE_HOLD not in self.capabilities:
            raise make_unsupported_error(self, GOROUTINE_HOLD)
        return await self._hosts[node].send_request_for_result(
            {"op": "goroutines", "step": step, **arguments}
        )
