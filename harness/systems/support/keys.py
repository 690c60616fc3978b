"""A key prefix that isolates a run from the existing data of an adopted store.

Workloads assume that every key starts empty. A key of an earlier run, or of the store's owner, would look
like a value that no client wrote. So a run's keys get a prefix with its name, which the workload and the
history do not see.
"""

from __future__ import annotations

import base64
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any

import msgspec

from splitbrain.harness.history import VersionedValue

_SINGLE_KEY_METHODS = (
    "read",
    "write",
    "cas",
    "delete",
    "put_leased",
    "watch",
    "acquire",
    "write_under_lock",
    "release",
    "claim_leadership",
    "resign",
    "read_leader_term",
    "acquire_semaphore_slot",
    "release_semaphore_slot",
    "fire_event",
    "register",
    "deregister",
    "discover",
    "append",
    "enqueue",
    "dequeue",
    "add",
    "read_counter_value",
    "generate_unique_id",
    "apply_to_collection",
    "change_object",
    "read_object",
    "find_nearest_instances",
    "send",
    "poll",
    "commit_offset",
    "fetch_committed_offset",
    "read_to_end",
)
"""The client methods (`harness.systems.clients`) whose first argument is a key or another shared name."""
_MULTI_KEY_METHODS = (
    "scan",
    "read_all",
    "write_all",
    "execute_one_shot_transaction",
    "list_received_events",
    "poll_group",
)
"""The client methods that take or return several keys."""


class KeyPrefixClient:
    """A wrapper around a client that adds `prefix` to every key. It has the same methods as the wrapped
    client."""

    def __init__(self, prefix: str, client: Any) -> None:
        self._client = client
        below = _KeyPrefixingMethods(prefix, client)
        for name in _SINGLE_KEY_METHODS:
            if hasattr(client, name):
                setattr(self, name, _prefix_first_argument(prefix, getattr(client, name)))
        vars(self).update(
            {name: getattr(below, name) for name in _MULTI_KEY_METHODS if hasattr(client, name)}
        )

    def __getattr__(self, name: str) -> Any:
        return getattr(self._client, name)


def _prefix_first_argument(
    prefix: str, method: Callable[..., Awaitable[Any]]
) -> Callable[..., Awaitable[Any]]:
    async def call_with_prefix(key: str, *others: Any) -> Any:
        return await method(prefix + key, *others)

    return call_with_prefix


class _KeyPrefixingMethods:
    def __init__(self, prefix: str, client: Any) -> None:
        self._prefix = prefix
        self._client = client

    async def scan(self, prefix: str) -> Any:
        found = await self._client.scan(self._prefix + prefix)
        return self._remove_prefix(found) if isinstance(found, Mapping) else found

    async def read_all(self, keys: Sequence[str]) -> dict[str, VersionedValue]:
        return self._remove_prefix(await self._client.read_all([self._prefix + key for key in keys]))

    async def write_all(self, values: Mapping[str, Any], versions: Mapping[str, int]) -> bool:
        done: bool = await self._client.write_all(self._add_prefix(values), self._add_prefix(versions))
        return done

    async def execute_one_shot_transaction(self, micros: list[list[Any]]) -> list[list[Any]]:
        done = await self._client.execute_one_shot_transaction(
            [[f, self._prefix + key, value] for f, key, value in micros]
        )
        return [[f, key.removeprefix(self._prefix), value] for f, key, value in done]

    async def list_received_events(self) -> list[str]:
        names: list[str] = await self._client.list_received_events()
        return [name.removeprefix(self._prefix) for name in names if name.startswith(self._prefix)]

    async def poll_group(self) -> dict[str, Any]:
        polled = await self._client.poll_group()
        return self._remove_prefix({key: one for key, one in polled.items() if key.startswith(self._prefix)})

    def _add_prefix(self, values_by_key: Mapping[str, Any]) -> dict[str, Any]:
        return {self._prefix + key: value for key, value in values_by_key.items()}

    def _remove_prefix(self, values_by_key: Mapping[str, Any]) -> dict[str, Any]:
        return {key.removeprefix(self._prefix): value for key, value in values_by_key.items()}


def list_scanned_values(found: Mapping[str, Any] | Sequence[Any]) -> list[Any]:
    """Return the values in either form of a `scan`'s result."""
    return list(found.values() if isinstance(found, Mapping) else found)


def decode_base64_value(value: str | None) -> Any:
    """Decode a base64 value. Return it parsed if it is JSON, as the workloads' values are, and else as
    text."""
    data = base64.b64decode(value or "")
    try:
        return msgspec.json.decode(data)
    except msgspec.DecodeError:
        return data.decode(errors="backslashreplace")
