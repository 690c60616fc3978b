"""A client that translates operations into Maelstrom's requests (its doc/workloads.md and
doc/protocol.md)."""

from __future__ import annotations

import re
import zlib
from typing import Any

import msgspec

from splitbrain.harness.history import UNSUPPORTED
from splitbrain.harness.systems.clients import NOT_SENT, ErrorCode, Indeterminate, Refused
from splitbrain.harness.systems.maelstrom.hub import RelayHub
from splitbrain.harness.systems.maelstrom.relay import summarize_body
from splitbrain.harness.systems.maelstrom.services import DefiniteErrorCode

_NAMED_KEYS = range(10**9, 2 * 10**9)
"""The integers for keys with a longer name. They lie above all counted keys, and fit into 32 bits."""


class MaelstromClient:
    """A workload's client that sends Maelstrom requests to one node, through the `RelayHub`."""

    def __init__(self, hub: RelayHub, node: str) -> None:
        self._hub, self._node, self._name = hub, node, next(hub.clients)

    async def _request(self, type_: str, returns: tuple[str, Any] | None = None, /, **fields: Any) -> Any:
        """Send one request, and return one field of the reply.

        `returns` has the field's name and type, such as `("value", int)`. Without it, the result is None. An
        error reply raises Refused or Indeterminate, depending on its code. A malformed reply raises
        SetupError.
        """
        reply = await self._hub.send_request(self._name, self._node, {"type": type_, **fields})
        if reply.get("type") == "error":
            code = reply.get("code")
            text = f"error {code}: {reply.get('text', '')}"
            raise (
                _DefiniteError(text, DefiniteErrorCode(code))
                if code in list(DefiniteErrorCode)
                else Indeterminate(text)
            )
        if reply.get("type") != f"{type_}_ok":
            mistake = f"its type must be {type_}_ok or error"
        elif returns is None:
            return None
        else:
            name, kind = returns
            try:
                return msgspec.convert(reply[name], kind)
            except KeyError:
                mistake = f"the field `{name}` is missing"
            except msgspec.ValidationError as error:
                mistake = f"the field `{name}` is wrong: {error}"
        raise self._hub.fail_all_requests(
            f"{self._node} answered `{type_}` with `{summarize_body(reply)}`: {mistake}"
        )

    async def echo(self, text: str) -> Any:
        return await self._request("echo", ("echo", Any), echo=text)

    async def generate_unique_id(self, name: str) -> Any:
        id_ = await self._request("generate", ("id", Any))
        if id_ is None:  # in a history that means "no id", and the checker would pass over it
            raise self._hub.fail_all_requests(f"{self._node} answered `generate` with the id null")
        return id_

    # --- Sets and registers

    async def write(self, key: str, value: Any) -> None:
        if not key.startswith("set/"):
            await self._request("write", key=_parse_key_number(key), value=value)
        elif self._hub.settings.set == "g-set":
            await self._request("add", element=value)
        else:
            await self._request("broadcast", message=value)

    async def scan(self, prefix: str) -> dict[str, Any]:
        broadcast = self._hub.settings.set == "broadcast"
        if broadcast:  # a run begins with a read of every node
            await self._hub.send_topology(self._node)
        # Go encodes a nil slice as null.
        elements = await self._request("read", ("messages" if broadcast else "value", list[int] | None))
        return {f"{prefix}{one}": one for one in elements or ()}

    async def read(self, key: str) -> Any:
        try:
            return await self._request("read", ("value", Any), key=_parse_key_number(key))
        except _DefiniteError as error:
            if error.status == DefiniteErrorCode.KEY_DOES_NOT_EXIST:
                return None
            raise

    async def cas(self, key: str, old: Any, new: Any) -> bool:
        if old is None:
            raise Refused(f"{NOT_SENT}: Maelstrom's cas needs a key that exists", code=ErrorCode.NOT_SENT)
        try:
            await self._request("cas", key=_parse_key_number(key), **{"from": old, "to": new})
        except _DefiniteError as error:
            if error.status == DefiniteErrorCode.NOT_SUPPORTED:
                raise Refused(UNSUPPORTED, code=ErrorCode.UNSUPPORTED) from error
            if error.status in (DefiniteErrorCode.KEY_DOES_NOT_EXIST, DefiniteErrorCode.PRECONDITION_FAILED):
                return False
            raise
        return True

    # --- Counters and transactions

    async def add(self, key: str, amount: int) -> None:
        await self._request("add", delta=amount)

    async def read_counter_value(self, key: str) -> Any:
        return await self._request("read", ("value", int))

    async def execute_one_shot_transaction(self, micros: list[list[Any]]) -> list[list[Any]]:
        asked = [(f, _parse_key_number(key), value) for f, key, value in micros]
        done = await self._request("txn", ("txn", list[tuple[str, int, Any]]), txn=asked)
        if [(f, key, None if f == "r" else value) for f, key, value in done] != asked:
            raise self._hub.fail_all_requests(
                f"{self._node} answered the transaction {asked} with other operations: {done}"
            )
        return [[f, key, one[2]] for (f, key, _), one in zip(micros, done, strict=True)]

    # --- Logs

    async def send(self, key: str, message: Any) -> Any:
        return await self._request("send", ("offset", int), key=key, msg=message)

    async def poll(self, key: str, offset: int) -> list[tuple[int, Any]]:
        logs = dict[str, list[tuple[int, Any]] | None] | None
        return (await self._request("poll", ("msgs", logs), offsets={key: offset}) or {}).get(key) or []

    async def commit_offset(self, key: str, offset: int) -> None:
        await self._request("commit_offsets", offsets={key: offset})

    async def fetch_committed_offset(self, key: str) -> Any:
        offsets = await self._request(
            "list_committed_offsets", ("offsets", dict[str, int] | None), keys=[key]
        )
        return (offsets or {}).get(key)

    async def close(self) -> None:
        """Do nothing: the hub owns the connection."""


class _DefiniteError(Refused):
    def __init__(self, text: str, code: DefiniteErrorCode) -> None:
        is_conflict = code == DefiniteErrorCode.TXN_CONFLICT
        super().__init__(text, code=ErrorCode.CONFLICT if is_conflict else None, status=code.value)


def _parse_key_number(key: str) -> int:
    """Convert a key such as "r7" to 7, because Maelstrom's programs expect integer keys.

    Any other key is hashed, so that "kept0" differs from "r0", and "kept" from "probe".
    """
    if counted := re.fullmatch(r"[a-z]?(\d+)", key):
        return int(counted[1])
    return _NAMED_KEYS[zlib.crc32(key.encode()) % len(_NAMED_KEYS)]
