"""A run's keys are its own, in a store that others use, too."""

from __future__ import annotations

import asyncio
import base64
from typing import Any
from unittest.mock import AsyncMock

from splitbrain.harness.systems.support.keys import KeyPrefixClient, decode_base64_value


class Store:
    """Has some of the operations that there are."""

    def __init__(self) -> None:
        self.values: dict[str, Any] = {"r1": "its owner's"}

    async def read(self, key: str) -> Any:
        return self.values.get(key)

    async def write(self, key: str, value: Any) -> None:
        self.values[key] = value

    async def scan(self, prefix: str) -> dict[str, Any]:
        return {key: value for key, value in self.values.items() if key.startswith(prefix)}


def test_a_client_below_a_prefix_neither_sees_nor_touches_other_keys() -> None:
    async def scenario() -> None:
        store = Store()
        client = KeyPrefixClient("splitbrain/7/", store)
        assert await client.read("r1") is None
        await client.write("r1", 5)
        assert await client.scan("r") == {"r1": 5}
        assert store.values == {"r1": "its owner's", "splitbrain/7/r1": 5}
        assert not hasattr(client, "cas"), "it has no operation that the store lacks"

    asyncio.run(scenario())


def test_a_value_that_is_no_json_is_the_text_that_it_is() -> None:
    values = (b'{"a": 1}', b"not JSON", b"\xff", b"")
    shown = [decode_base64_value(base64.b64encode(value).decode()) for value in values]
    assert shown == [{"a": 1}, "not JSON", "\\xff", ""]
    assert decode_base64_value(None) == ""


def test_logs_and_whole_transactions_are_below_the_prefix_too() -> None:
    store = AsyncMock()
    client = KeyPrefixClient("run/", store)
    for name in ("send", "poll", "commit_offset", "fetch_committed_offset", "find_nearest_instances"):
        asyncio.run(getattr(client, name)("1"))
        getattr(store, name).assert_awaited_once_with("run/1")
    store.execute_one_shot_transaction.return_value = [["r", "run/t0", 5]]
    assert asyncio.run(client.execute_one_shot_transaction([["r", "t0", None]])) == [["r", "t0", 5]]
    store.execute_one_shot_transaction.assert_awaited_once_with([["r", "run/t0", None]])
