"""TCP connections to a node, for adapters that implement a system's protocol themselves."""

from __future__ import annotations

import asyncio

from splitbrain.harness.systems.clients import ErrorCode, Refused
from splitbrain.harness.worlds import Cluster


async def open_stream(
    cluster: Cluster, node: str, port: int
) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Connect to a node like `asyncio.open_connection`, over a network that no fault affects.

    Raises Refused if the connection fails, since nothing has been sent.
    """
    loop = asyncio.get_running_loop()
    reader = asyncio.StreamReader(loop=loop)
    protocol = asyncio.StreamReaderProtocol(reader, loop=loop)
    try:
        transport, _ = await cluster.connect(lambda: protocol, node, port)
    except ConnectionRefusedError as error:
        raise Refused(f"{node}: nothing listens on port {port}", code=ErrorCode.NO_CONNECTION) from error
    except OSError as error:
        raise Refused(f"{node}: {error}", code=ErrorCode.NO_CONNECTION) from error
    return reader, asyncio.StreamWriter(transport, protocol, reader, loop)
