"""Makes Redis end the commands that were already blocked when `request:error` began.

A forged error would leave such a command waiting in Redis, where it would take the next element.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Collection, Iterable

from splitbrain.harness.worlds import Cluster

_TIMEOUT_SECONDS = 2.0


async def unblock_clients(cluster: Cluster, blocked: Iterable[tuple[str, int, str]]) -> list[str]:
    """Unblock each (node, port, client's address). Return the nodes that refused or did not respond."""
    servers: dict[tuple[str, int], set[str]] = {}
    for node, port, address in blocked:
        servers.setdefault((node, port), set()).add(address)
    failed = []
    for (node, port), addresses in servers.items():
        try:
            await asyncio.wait_for(_unblock(cluster, node, port, addresses), _TIMEOUT_SECONDS)
        except (OSError, EOFError, ValueError):
            failed.append(node)
    return failed


async def _unblock(cluster: Cluster, node: str, port: int, addresses: Collection[str]) -> None:
    reader = asyncio.StreamReader()
    transport, _ = await cluster.connect(lambda: asyncio.StreamReaderProtocol(reader), node, port)

    async def ask_for_number(command: str) -> int:
        transport.write(f"{command}\r\n".encode())
        return int((await reader.readline())[1:])

    try:
        clients = await reader.readexactly(await ask_for_number("CLIENT LIST") + 2)
        for identifier, address in re.findall(r"^id=(\d+) addr=(\S+)", clients.decode(), re.MULTILINE):
            if address in addresses:
                await ask_for_number(f"CLIENT UNBLOCK {identifier} ERROR")
    finally:
        transport.close()
