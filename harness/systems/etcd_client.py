"""A client of one etcd member, over the JSON gateway."""

from __future__ import annotations

import asyncio
import base64
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from typing import Any

import msgspec

from splitbrain.harness.history import Versioned
from splitbrain.harness.systems.clients import NOT_SENT, Indeterminate, Refused
from splitbrain.harness.systems.etcd_watch import WatchStream
from splitbrain.harness.systems.http import HttpClient
from splitbrain.harness.systems.keys import legible

LOCK_SECONDS = 2
"""A lock is its holder's for so long without a sign. etcd allows no less: it has to outlast an election."""

_NO_SUCH_REVISION = "mvcc: required revision"
"""In the errors for a compacted and for a future revision."""

Connect = Callable[[], Awaitable[tuple[asyncio.StreamReader, asyncio.StreamWriter]]]


class Expired(Refused):
    """There is no such lease any more."""


class EtcdKV:
    """One client's connection to one member. Keys and values travel in base64, values as JSON."""

    def __init__(self, client: HttpClient, *, serializable: bool, connect: Connect | None = None) -> None:
        self._client = client
        self._serializable = serializable
        self._connect = connect
        """Opens the connection of a watch."""
        self._watch: WatchStream | None = None
        self._leases: dict[str, str] = {}
        """Those that end locks, by key."""

    async def read(self, key: str) -> Any:
        found = await self._range({"key": _encode(key)})
        return found[key] if found else None

    async def write(self, key: str, value: Any) -> None:
        await self._call("kv/put", {"key": _encode(key), "value": _encode_value(value)})

    async def cas(self, key: str, old: Any, new: Any) -> bool:
        compare = {"key": _encode(key), "result": "EQUAL"}
        if old is None:
            compare |= {"target": "VERSION", "version": "0"}
        else:
            compare |= {"target": "VALUE", "value": _encode_value(old)}
        put = {"requestPut": {"key": _encode(key), "value": _encode_value(new)}}
        answer = await self._call("kv/txn", {"compare": [compare], "success": [put]})
        return bool(answer.get("succeeded", False))

    async def delete(self, key: str) -> None:
        await self._call("kv/deleterange", {"key": _encode(key)})

    async def scan(self, prefix: str) -> dict[str, Any]:
        return await self._range(_prefix_range(prefix))

    async def read_all(self, keys: Sequence[str]) -> dict[str, Versioned]:
        ranges = [{"requestRange": {"key": _encode(key), "serializable": self._serializable}} for key in keys]
        answer = await self._call("kv/txn", {"success": ranges})
        found = dict.fromkeys(keys, Versioned(None, 0))
        for response in answer["responses"]:
            for pair in response["response_range"].get("kvs", ()):
                found[_decode(pair["key"])] = Versioned(_decode_value(pair), int(pair["mod_revision"]))
        return found

    async def write_all(self, values: Mapping[str, Any], versions: Mapping[str, int]) -> bool:
        # The mod_revision of a missing key is 0.
        compares = [
            {"key": _encode(key), "target": "MOD", "result": "EQUAL", "mod_revision": str(version)}
            for key, version in versions.items()
        ]
        puts = [
            {"requestPut": {"key": _encode(key), "value": _encode_value(value)}}
            for key, value in values.items()
        ]
        answer = await self._call("kv/txn", {"compare": compares, "success": puts})
        return bool(answer.get("succeeded", False))

    # --- Revisioned

    async def change(self, values: Mapping[str, Any]) -> tuple[int, Sequence[str]]:
        requests = [
            {"requestDeleteRange": {"key": _encode(key)}}
            if value is None
            else {"requestPut": {"key": _encode(key), "value": _encode_value(value)}}
            for key, value in values.items()
        ]
        if len(requests) == 1:  # the member has separate code for requests outside a transaction
            ((name, request),) = requests[0].items()
            answer = await self._call("kv/put" if name == "requestPut" else "kv/deleterange", request)
            deletes = [answer]
        else:
            answer = await self._call("kv/txn", {"success": requests})
            deletes = [response.get("response_delete_range", {}) for response in answer["responses"]]
        changed = [
            key
            for (key, value), delete in zip(values.items(), deletes, strict=True)
            if value is not None or int(delete.get("deleted", 0))
        ]
        return _revision(answer), changed

    async def read_at(self, prefix: str, revision: int | None) -> tuple[int, Mapping[str, Versioned]]:
        request = _prefix_range(prefix) | {"revision": revision or 0, "serializable": self._serializable}
        answer = await self._call("kv/range", request)
        return _revision(answer), _versioned(answer)

    async def compact(self, revision: int) -> None:
        await self._call("kv/compaction", {"revision": revision})

    async def subscribe(self, key: str, is_prefix: bool, start: int | None) -> int:
        assert self._connect is not None, "this client was made without `connect`"
        self._close_watch()
        watch = self._watch = WatchStream(*await self._connect())
        keys = _prefix_range(key) if is_prefix else {"key": _encode(key)}
        watch.send({"create_request": keys | {"start_revision": start or 0, "progress_notify": True}})
        response = await watch.receive()
        if response.get("canceled") or not response.get("created"):
            raise Refused(f"the watch was not created: {response.get('cancel_reason', response)}")
        return _revision(response)

    async def request_progress(self) -> None:
        self._current_watch().send({"progress_request": {}})

    async def notifications(self, wait: float) -> Sequence[Mapping[str, Any]]:
        watch = self._current_watch()
        try:
            async with asyncio.timeout(wait):
                responses = [await watch.receive()]
        except TimeoutError:
            return []
        while watch.has_response():
            responses.append(await watch.receive())
        return [_notification(response) for response in responses]

    def _current_watch(self) -> WatchStream:
        if self._watch is None:
            raise Refused(f"{NOT_SENT}: this client has no watch")
        return self._watch

    def _close_watch(self) -> None:
        if self._watch is not None:
            self._watch.close()
            self._watch = None

    # --- Locks, as etcd's own library makes them: a key that goes with a lease

    async def acquire(self, key: str) -> int:
        await self.release(key)
        lease = (await self._call("lease/grant", {"TTL": LOCK_SECONDS}))["ID"]
        self._leases[key] = lease
        free = {"key": _encode(key), "target": "CREATE", "result": "EQUAL", "create_revision": "0"}
        put = {"requestPut": {"key": _encode(key), "value": _encode_value(lease), "lease": lease}}
        answer = await self._call("kv/txn", {"compare": [free], "success": [put]})
        if not answer.get("succeeded", False):
            raise Refused("another one has it")
        return int(answer["header"]["revision"])

    async def use(self, key: str, token: int) -> None:
        guard = {"key": _encode(key), "target": "CREATE", "result": "EQUAL", "create_revision": str(token)}
        put = {"requestPut": {"key": _encode(f"{key}/used"), "value": _encode_value(token)}}
        answer = await self._call("kv/txn", {"compare": [guard], "success": [put]})
        if not answer.get("succeeded", False):
            raise Refused("the lock is lost")

    async def release(self, key: str) -> None:
        lease = self._leases.pop(key, None)
        if lease is not None:
            with suppress(Expired):
                await self._call("lease/revoke", {"ID": lease})

    async def everything(self) -> dict[str, Versioned]:
        """All keys, with their versions. (From the key of one zero byte to that end means all.)"""
        request = {"key": _encode("\0"), "range_end": _encode("\0"), "serializable": self._serializable}
        return _versioned(await self._call("kv/range", request))

    async def close(self) -> None:
        self._close_watch()
        await self._client.close()

    async def _range(self, request: dict[str, Any]) -> dict[str, Any]:
        answer = await self._call("kv/range", request | {"serializable": self._serializable})
        pairs: Sequence[dict[str, str]] = answer.get("kvs", ())
        return {_decode(pair["key"]): _decode_value(pair) for pair in pairs}

    async def _call(self, method: str, request: dict[str, Any]) -> dict[str, Any]:
        answer = await self._client.request("POST", f"/v3/{method}", msgspec.json.encode(request))
        if answer.status == 404:
            raise Expired(answer.text())
        if answer.status == 400 and _NO_SUCH_REVISION in answer.text():
            raise Refused(answer.text())
        if answer.status != 200:
            # "request timed out", "leader changed", ...: none of them says that it has not happened.
            raise Indeterminate(f"{answer.status} {answer.text()}")
        return msgspec.json.decode(answer.body, type=dict[str, Any])


def _prefix_range(prefix: str) -> dict[str, Any]:
    end = prefix[:-1] + chr(ord(prefix[-1]) + 1)
    return {"key": _encode(prefix), "range_end": _encode(end)}


def _revision(response: Mapping[str, Any]) -> int:
    return int(response["header"].get("revision", 0))


def _versioned(response: Mapping[str, Any]) -> dict[str, Versioned]:
    return {
        _decode(pair["key"]): Versioned(_decode_value(pair), int(pair["mod_revision"]))
        for pair in response.get("kvs", ())
    }


def _notification(response: Mapping[str, Any]) -> dict[str, Any]:
    """Translate a WatchResponse for `Revisioned.notifications`."""
    if oldest := int(response.get("compact_revision", 0)):
        return {"oldest": oldest}
    if response.get("canceled"):
        raise Refused(f"the member has cancelled the watch: {response.get('cancel_reason', 'no reason')}")
    events = []
    for event in response.get("events", ()):
        pair = event["kv"]
        value = None if event.get("type") == "DELETE" else _decode_value(pair)
        events.append([int(pair["mod_revision"]), _decode(pair["key"]), value])
    return {"events": events} if events else {"progress": _revision(response)}


def _encode(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def _decode(text: str) -> str:
    return base64.b64decode(text).decode(errors="backslashreplace")


def _decode_value(pair: Mapping[str, str]) -> Any:
    return legible(pair.get("value"))  # the gateway omits an empty value


def _encode_value(value: Any) -> str:
    return base64.b64encode(msgspec.json.encode(value)).decode()
