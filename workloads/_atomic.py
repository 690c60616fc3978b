"""One interface to the three kinds of transactional client.

An `InteractiveTransactions` client keeps a transaction open while it reads and writes. A `Transactional`
client reads a snapshot, and then writes if none of the keys has changed. A `OneShotTransactions` client sends
the whole transaction in one request.

With the first two, only the commit or the conditional write has an effect. An error before that step is
therefore a definite failure, even if the outcome of the failed request itself is unknown.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager
from typing import Any, Protocol

from splitbrain.harness.errors import ErrorCode
from splitbrain.harness.systems.clients import (
    Disconnected,
    Indeterminate,
    InteractiveTransactions,
    OneShotTransactions,
    Refused,
    Transactional,
)
from splitbrain.harness.test import Test
from splitbrain.harness.workload_profile import get_profile
from splitbrain.harness.worlds import Cluster, SetupError

Change = Callable[[Mapping[str, Any]], Mapping[str, Any]]
"""A function from the values read to the values to write. It may raise `Refused`."""


class AtomicClient(Protocol):
    """The common interface through which workloads run transactions, whichever kind the system's client
    supports.

    Its methods raise `Refused` if a transaction had no effect, and `Indeterminate` if its outcome is unknown.
    """

    async def read(self, keys: Sequence[str]) -> Mapping[str, Any]:
        """Return the value of each key, from one transaction."""
        ...

    async def read_modify_write(self, keys: Sequence[str], change: Change) -> None:
        """Read the keys and write the values that `change` computes from them, in one transaction."""
        ...

    async def execute_transaction(self, micros: list[list[Any]]) -> list[list[Any]]:
        """Execute micro-operations (`workloads._transactions`) in order, and return them with the values
        read."""
        ...

    async def close(self) -> None: ...


async def open_atomic_client(test: Test, cluster: Cluster, node: str) -> AtomicClient:
    """Open a client of the node, and wrap it in the matching `AtomicClient` adapter. Raises SetupError if the
    client does not support transactions."""
    client = await test.open_system_client(cluster, node)
    if hasattr(client, "execute_one_shot_transaction"):
        return OneShotAtomicClient(client)
    if hasattr(client, "begin"):
        appends = ["append"] * (get_profile(test.workload).transaction_write == "append")
        test.require_methods(client, "begin", "read", "write", *appends, "commit", "rollback")
        return InteractiveAtomicClient(client)
    test.require_methods(client, "read_all", "write_all")
    return OptimisticAtomicClient(client)


class OneShotAtomicClient:
    """The `AtomicClient` adapter for a client that sends each transaction as one request.

    It does not support `read_modify_write`, because a write in such a request cannot depend on a read.
    """

    def __init__(self, client: Any) -> None:
        self._client: OneShotTransactions = client
        self.execute_transaction, self.close = client.execute_one_shot_transaction, client.close

    async def read(self, keys: Sequence[str]) -> Mapping[str, Any]:
        return {
            key: value
            for _, key, value in await self._client.execute_one_shot_transaction(
                [["r", key, None] for key in keys]
            )
        }

    async def read_modify_write(self, keys: Sequence[str], change: Change) -> None:
        raise SetupError("the system's clients send whole transactions, so a write cannot depend on a read")


class InteractiveAtomicClient:
    """The `AtomicClient` adapter for a client with interactive transactions (begin, read, write, commit)."""

    def __init__(self, client: Any) -> None:
        self._client: InteractiveTransactions = client
        self.close = client.close

    async def read(self, keys: Sequence[str]) -> Mapping[str, Any]:
        async with self._open_transaction() as client:
            return {key: await client.read(key) for key in keys}

    async def read_modify_write(self, keys: Sequence[str], change: Change) -> None:
        async with self._open_transaction() as client:
            for key, value in change({key: await client.read(key) for key in keys}).items():
                await client.write(key, value)

    async def execute_transaction(self, micros: list[list[Any]]) -> list[list[Any]]:
        done = []
        async with self._open_transaction() as client:
            for f, key, argument in micros:
                match f:
                    case "r":
                        done.append([f, key, await client.read(key)])
                        continue
                    case "append":
                        await client.append(key, argument)
                    case "w":
                        await client.write(key, argument)
                    case _:
                        raise ValueError(f"no such micro-operation: {f}")
                done.append([f, key, argument])
        return done

    @asynccontextmanager
    async def _open_transaction(self) -> AsyncIterator[InteractiveTransactions]:
        try:
            await self._client.begin()
            yield self._client
        except Disconnected:
            raise
        except Refused:
            await self._roll_back()
            raise
        except Indeterminate as error:
            raise Disconnected(f"nothing was committed yet: {error}", code=error.code) from error
        await self._client.commit()

    async def _roll_back(self) -> None:
        try:
            await self._client.rollback()
        except Indeterminate as error:
            raise Disconnected(f"nothing was committed: {error}", code=error.code) from error


class OptimisticAtomicClient:
    """The `AtomicClient` adapter for a `Transactional` client, using optimistic concurrency control.

    It reads the keys, and then writes only if none of them has changed.
    """

    def __init__(self, client: Any) -> None:
        self._client: Transactional = client
        self.close = client.close

    async def read(self, keys: Sequence[str]) -> Mapping[str, Any]:
        return {key: found.value for key, found in (await self._client.read_all(keys)).items()}

    async def read_modify_write(self, keys: Sequence[str], change: Change) -> None:
        try:
            found = await self._client.read_all(keys) if keys else {}
        except Indeterminate as error:
            raise Disconnected(f"nothing was written yet: {error}", code=error.code) from error
        written = change({key: one.value for key, one in found.items()})
        versions = {key: one.version for key, one in found.items()}
        if written and not await self._client.write_all(written, versions):
            raise Refused("another transaction came in between", code=ErrorCode.CONFLICT)

    async def execute_transaction(self, micros: list[list[Any]]) -> list[list[Any]]:
        first: dict[str, str] = {}
        for f, key, _ in micros:
            first.setdefault(key, f)
        done: list[list[Any]] = []

        def compute_writes(values: Mapping[str, Any]) -> Mapping[str, Any]:
            written: dict[str, Any] = {}
            for f, key, argument in micros:
                before = written.get(key, values.get(key))
                match f:
                    case "r":
                        done.append([f, key, before])
                        continue
                    case "append":
                        written[key] = [*(before or ()), argument]
                    case "w":
                        written[key] = argument
                    case _:
                        raise ValueError(f"no such micro-operation: {f}")
                done.append([f, key, argument])
            return written

        await self.read_modify_write([key for key, f in first.items() if f != "w"], compute_writes)
        return done


Sent, Open, Optimistic = OneShotAtomicClient, InteractiveAtomicClient, OptimisticAtomicClient
