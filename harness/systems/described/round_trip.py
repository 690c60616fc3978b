"""Verifies, before a run, that a client returns what it has written.

A wrong path or decoding in a system file would otherwise make every read look like a lost write.
"""

from __future__ import annotations

import asyncio
import uuid
from collections.abc import Awaitable, Callable
from typing import Any

from splitbrain.harness.systems import Options, System, format_log_tail
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.described.http import UnexpectedResponse, format_json
from splitbrain.harness.worlds import Cluster, SetupError

_VALUE = 12
_ATTEMPT_SECONDS = 2.0
_MISTAKE_SECONDS = 5.0
"""How long an unexpected response may last. A node may send one while it starts."""
_POLL_SECONDS = 0.1
_REMEDY = 'set `value` to where the response has it, or decode = ["json"] if it is stored as text'


class _NotYet(Indeterminate):
    """A write is not visible yet."""


async def verify_client(system: System, cluster: Cluster, options: Options, timeout: float) -> None:
    """Write a key and a queue on the first node, and read them back. Raises SetupError."""
    node = options.nodes[0]
    prefix = f"splitbrain/{uuid.uuid4().hex[:8]}/"
    key = f"{prefix}check"

    def require(name: str, found: Any, expected: Any, *, absent: Any = ...) -> None:
        if found == absent:
            raise _NotYet(f"`{name}` does not find what was written")
        if found != expected:
            remedy = (
                ""
                if options.client
                else f"; {_REMEDY if expected is not None else 'list that response under `missing`'}"
            )
            raise SetupError(
                f"{system.name}: `{name}` returned {format_json(found)} instead of "
                f"{format_json(expected)}{remedy}"
            )

    async def read_missing_key(client: Any) -> None:
        require("read", await client.read(f"{prefix}missing"), None)

    async def read_key(client: Any) -> None:
        require("read", await client.read(key), _VALUE, absent=None)

    async def scan_keys(client: Any) -> None:
        require("scan", list((await client.scan(prefix)).values()), [_VALUE], absent=[])

    async def dequeue_element(client: Any) -> None:
        if (
            element := await client.dequeue(f"{prefix}queue")
        ) is None:  # an earlier attempt may have taken it
            await client.enqueue(f"{prefix}queue", _VALUE)
        require("dequeue", element, _VALUE, absent=None)

    async def write_key(client: Any) -> None:
        await client.write(key, _VALUE)

    for methods, step in (
        (("read",), read_missing_key),
        (("write",), write_key),
        (("write", "read"), read_key),
        (("write", "scan"), scan_keys),
        (("enqueue", "dequeue"), dequeue_element),
    ):

        async def attempt(
            methods: tuple[str, ...] = methods, step: Callable[[Any], Awaitable[None]] = step
        ) -> None:
            client = await system.open_key_value_client(cluster, options, node)
            try:
                if all(hasattr(client, name) for name in methods):
                    await step(client)
            finally:
                await client.close()

        await _repeat_until_done(attempt, cluster, node, timeout)


async def _repeat_until_done(
    attempt: Callable[[], Awaitable[None]], cluster: Cluster, node: str, timeout: float
) -> None:
    loop = asyncio.get_running_loop()
    began = expected = loop.time()
    while True:
        try:
            async with asyncio.timeout(_ATTEMPT_SECONDS):
                return await attempt()
        except UnexpectedResponse as error:
            if loop.time() - expected > _MISTAKE_SECONDS:
                raise SetupError(str(error)) from error
        except (Refused, Indeterminate, OSError) as error:
            expected = loop.time()
            if loop.time() - began > timeout or not cluster.is_process_running(node):
                why = str(error) or "it does not answer"
                raise SetupError(
                    f"{node} did not become ready: {why}\n{format_log_tail(cluster, node)}"
                ) from error
        await asyncio.sleep(_POLL_SECONDS)
