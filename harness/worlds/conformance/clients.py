"""Conformance checks for clients that open their own sockets (`Cluster.create_client_in_network`)."""

from __future__ import annotations

import asyncio
import json
import socket
import time
from typing import Any

from splitbrain.harness.errors import Indeterminate, Refused
from splitbrain.harness.worlds import ClientError, SetupError
from splitbrain.harness.worlds.conformance import suite
from splitbrain.harness.worlds.conformance.suite import (
    ALL_LINKS,
    PROBE_PORT,
    ProbeClient,
    assert_raises,
    check,
)


class BlockingClient:
    """A test client with blocking sockets. Like most client libraries, it opens its own connection."""

    def __init__(self, address: str) -> None:
        self._socket = socket.create_connection((address, PROBE_PORT), timeout=suite.PATIENCE_SECONDS)

    def send_request(self, *request: Any) -> Any:
        self._socket.sendall(json.dumps(request).encode() + b"\n")
        return json.loads(self._socket.makefile().readline())

    def sleep(self, seconds: float) -> None:
        time.sleep(seconds)

    def raise_refused(self) -> None:
        raise Refused("not today")

    def raise_indeterminate(self) -> None:
        raise Indeterminate("who knows")

    def raise_key_error(self) -> None:
        raise KeyError("a bug")

    def close(self) -> None:
        self._socket.close()


class AsyncClient:
    """A test client that uses asyncio to query the test program on a node."""

    def __init__(self, address: str) -> None:
        self._address = address

    async def send_request(self, *request: Any) -> Any:
        reader, writer = await asyncio.open_connection(self._address, PROBE_PORT)
        try:
            return await suite.send_probe_request(reader, writer, *request)
        finally:
            writer.close()


@check("clients")
async def a_client_with_sockets_of_its_own_reaches_every_node(probes: ProbeClient) -> None:
    await probes.start()

    async def query_node(factory: type[BlockingClient | AsyncClient], node: str) -> None:
        client = await probes.cluster.create_client_in_network(factory, probes.cluster.address(node))
        assert await client.send_request("environment", "PROBE_OF") == node
        await client.close()

    visits = [
        query_node(factory, node)
        for node in probes.cluster.nodes
        for factory in (BlockingClient, AsyncClient)
    ]
    await asyncio.gather(*visits)


@check("clients", "cut")
async def a_partition_affects_only_clients_placed_on_a_node(probes: ProbeClient) -> None:
    """Check that a partition cuts off a client created with `at=node`, but not one created without `at`."""
    await probes.start()
    there = probes.cluster.address("n2")
    behind = await probes.cluster.create_client_in_network(AsyncClient, there, at="n1")
    outside = await probes.cluster.create_client_in_network(AsyncClient, there)
    assert await behind.send_request("pid") == await outside.send_request("pid")
    await probes.cluster.cut(ALL_LINKS)
    assert await outside.send_request("pid")
    try:
        async with asyncio.timeout(suite.SILENCE_SECONDS):
            await behind.send_request("pid")
        raise AssertionError("a client behind a node's links got through")
    except TimeoutError:
        pass
    await probes.cluster.cut([])
    assert await behind.send_request("pid")


@check("clients", "kill")
async def a_client_placed_on_a_node_survives_a_kill(probes: ProbeClient) -> None:
    """Check that a client created with `at=node` still works after that node's process is killed."""
    await probes.start()
    client = await probes.cluster.create_client_in_network(AsyncClient, probes.cluster.address("n2"), at="n1")
    await probes.cluster.kill("n1")
    assert await client.send_request("pid")


@check("clients")
async def client_exceptions_reach_the_caller(probes: ProbeClient) -> None:
    """Check that the exceptions of a client's methods reach the caller of its proxy.

    Refused and Indeterminate keep their type. Any other exception becomes a ClientError that names the source
    line where it was raised.
    """
    await probes.start("n1")
    client = await probes.cluster.create_client_in_network(BlockingClient, probes.cluster.address("n1"))
    await assert_raises(Refused, client.raise_refused())
    await assert_raises(Indeterminate, client.raise_indeterminate())
    try:
        await client.raise_key_error()
        raise AssertionError("a bug was swallowed")
    except ClientError as error:
        assert "KeyError: 'a bug'" in str(error)
        assert "clients.py:" in str(error)
    assert await client.send_request("pid"), "it goes on"


@check("clients")
async def a_hanging_client_does_not_block_other_clients(probes: ProbeClient) -> None:
    """Check that a client that is stuck in a call blocks neither other clients nor its own `close`."""
    await probes.start("n1")
    address = probes.cluster.address("n1")
    hanging, other = [
        await probes.cluster.create_client_in_network(BlockingClient, address) for _ in range(2)
    ]
    try:
        async with asyncio.timeout(suite.SILENCE_SECONDS):
            await hanging.sleep(1000)
    except TimeoutError:
        pass
    assert await other.send_request("pid")
    async with asyncio.timeout(suite.PATIENCE_SECONDS):
        await hanging.close()


@check("clients")
async def a_client_that_cannot_be_imported_is_an_error_that_says_so(probes: ProbeClient) -> None:
    await assert_raises(SetupError, probes.cluster.create_client_in_network(lambda: None))
