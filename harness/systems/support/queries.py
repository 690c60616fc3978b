"""The short requests with which an adapter asks its nodes for their state."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import asynccontextmanager, suppress
from typing import Protocol, TypeVar

from splitbrain.harness.systems.clients import Indeterminate, Refused


class _Closable(Protocol):
    async def close(self) -> None: ...


_Client = TypeVar("_Client", bound=_Closable)
_Result = TypeVar("_Result")


@asynccontextmanager
async def use_client(client: _Client, timeout: float | None = None) -> AsyncIterator[_Client]:
    """Close the client after the block. Raises TimeoutError if the block takes `timeout` seconds."""
    try:
        async with asyncio.timeout(timeout):
            yield client
    finally:
        await client.close()


async def query_nodes(
    nodes: Iterable[str], query: Callable[[str], Awaitable[_Result]], *ignored: type[Exception]
) -> dict[str, _Result]:
    """Query all nodes at once, and return the results in the order of `nodes`.

    A node is left out if `query` raises `Refused`, `Indeterminate`, TimeoutError or one of `ignored`.
    """
    nodes, results = list(nodes), dict[str, _Result]()

    async def record(node: str) -> None:
        with suppress(Refused, Indeterminate, TimeoutError, *ignored):
            results[node] = await query(node)

    await asyncio.gather(*map(record, nodes))
    return {node: results[node] for node in nodes if node in results}
