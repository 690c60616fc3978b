"""A client of one etcd member, over the JSON gateway."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from typing import Any

import msgspec

from splitbrain.harness.history import VersionedValue
from splitbrain.harness.systems.clients import NOT_SENT, ErrorCode, Indeterminate, Refused
from splitbrain.harness.systems.etcd.auth import EtcdPermissions
from splitbrain.harness.systems.etcd.gateway import (
    GatewayConnection,
    LeaseExpired,
    build_prefix_range,
    decode_base64,
    encode_base64,
    encode_value,
)
from splitbrain.harness.systems.etcd.objects import EtcdObjects
from splitbrain.harness.systems.etcd.watch import WatchStream
from splitbrain.harness.systems.support.http import HttpClient
from splitbrain.harness.systems.support.keys import decode_base64_value

LOCK_SECONDS = 2
"""The TTL of a lock's lease. It is etcd's minimum, because a lease must outlast an election."""

Connect = Callable[[], Awaitable[tuple[asyncio.StreamReader, asyncio.StreamWriter]]]


class EtcdKV(EtcdPermissions, EtcdObjects):
    """One client's connection to one etcd member. Values are stored as JSON.

    Each watch needs its own connection, which the callback `connect` opens. `tokens` caches the
    authentication token of each user. If `tokens` is None, the client never logs in.
    """

    def __init__(
        self,
        client: HttpClient,
        *,
        serializable: bool,
        connect: Connect | None = None,
        tokens: dict[str, str] | None = None,
    ) -> None:
        self._gateway = GatewayConnection(client, tokens)
        self._call = self._gateway.call
        self._serializable = serializable
        self._connect = connect
        self._watch: WatchStream | None = None
        self._leases: dict[str, str] = {}
        """The lease of each lock that this client has tried to take, by key."""

    async def read(self, key: str) -> Any:
        found = await self._read_range({"key": encode_base64(key)})
        return found[key] if found else None

    async def write(self, key: str, value: Any) -> None:
        await self._call("kv/put", {"key": encode_base64(key), "value": encode_value(value)})

    async def cas(self, key: str, old: Any, new: Any) -> bool:
        compare = {"key": encode_base64(key), "result": "EQUAL"}
        if old is None:
            compare |= {"target": "VERSION", "version": "0"}
        else:
            compare |= {"target": "VALUE", "value": encode_value(old)}
        put = {"requestPut": {"key": encode_base64(key), "value": encode_value(new)}}
        answer = await self._call("kv/txn", {"compare": [compare], "success": [put]})
        return bool(answer.get("succeeded", False))

    async def delete(self, key: str) -> None:
        await self._call("kv/deleterange", {"key": encode_base64(key)})

    async def scan(self, prefix: str) -> dict[str, Any]:
        return await self._read_range(build_prefix_range(prefix))

    async def read_all(self, keys: Sequence[str]) -> dict[str, VersionedValue]:
        ranges = [
            {"requestRange": {"key": encode_base64(key), "serializable": self._serializable}} for key in keys
        ]
        answer = await self._call("kv/txn", {"success": ranges})
        found = dict.fromkeys(keys, VersionedValue(None, 0))
        for response in answer["responses"]:
            for pair in response["response_range"].get("kvs", ()):
                found[decode_base64(pair["key"])] = VersionedValue(
                    _decode_value(pair), int(pair["mod_revision"])
                )
        return found

    async def write_all(self, values: Mapping[str, Any], versions: Mapping[str, int]) -> bool:
        # The mod_revision of a missing key is 0.
        compares = [
            {"key": encode_base64(key), "target": "MOD", "result": "EQUAL", "mod_revision": str(version)}
            for key, version in versions.items()
        ]
        puts = [
            {"requestPut": {"key": encode_base64(key), "value": encode_value(value)}}
            for key, value in values.items()
        ]
        answer = await self._call("kv/txn", {"compare": compares, "success": puts})
        return bool(answer.get("succeeded", False))

    # --- Revisioned

    async def write_at_new_revision(self, values: Mapping[str, Any]) -> tuple[int, Sequence[str]]:
        requests = [
            {"requestDeleteRange": {"key": encode_base64(key)}}
            if value is None
            else {"requestPut": {"key": encode_base64(key), "value": encode_value(value)}}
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
        return _parse_revision(answer), changed

    async def read_at(self, prefix: str, revision: int | None) -> tuple[int, Mapping[str, VersionedValue]]:
        request = build_prefix_range(prefix) | {"revision": revision or 0, "serializable": self._serializable}
        answer = await self._call("kv/range", request)
        return _parse_revision(answer), _parse_versioned_values(answer)

    async def compact(self, revision: int) -> None:
        await self._call("kv/compaction", {"revision": revision})

    async def subscribe(self, key: str, is_prefix: bool, start: int | None) -> int:
        assert self._connect is not None, "this client was made without `connect`"
        self._close_watch_stream()
        watch = self._watch = WatchStream(*await self._connect())
        keys = build_prefix_range(key) if is_prefix else {"key": encode_base64(key)}
        options = {"start_revision": start or 0, "progress_notify": True, "prev_kv": True}
        watch.send({"create_request": keys | options})
        response = await watch.receive()
        if response.get("canceled") or not response.get("created"):
            raise Refused(f"the watch was not created: {response.get('cancel_reason', response)}")
        return _parse_revision(response)

    async def request_progress(self) -> None:
        self._require_watch_stream().send({"progress_request": {}})

    async def receive_notifications(self, wait: float) -> Sequence[Mapping[str, Any]]:
        watch = self._require_watch_stream()
        try:
            async with asyncio.timeout(wait):
                responses = [await watch.receive()]
        except TimeoutError:
            return []
        while watch.has_response():
            responses.append(await watch.receive())
        return [_parse_notification(response) for response in responses]

    def _require_watch_stream(self) -> WatchStream:
        if self._watch is None:
            raise Refused(f"{NOT_SENT}: this client has no watch", code=ErrorCode.NOT_SENT)
        return self._watch

    def _close_watch_stream(self) -> None:
        if self._watch is not None:
            self._watch.close()
            self._watch = None

    # --- Ranges

    async def delete_prefix(self, prefix: str) -> tuple[int, Sequence[str]]:
        answer = await self._call("kv/deleterange", build_prefix_range(prefix) | {"prev_kv": True})
        return _parse_revision(answer), [decode_base64(pair["key"]) for pair in answer.get("prev_kvs", ())]

    async def read_page(
        self, prefix: str, revision: int | None, limit: int
    ) -> tuple[int, Mapping[str, VersionedValue], int]:
        options = {"revision": revision or 0, "limit": limit, "serializable": self._serializable}
        answer = await self._call("kv/range", build_prefix_range(prefix) | options)
        return _parse_revision(answer), _parse_versioned_values(answer), int(answer.get("count", 0))

    # --- Leases

    async def grant_lease(self, seconds: int) -> tuple[str, float]:
        answer = await self._call("lease/grant", {"TTL": seconds})
        return answer["ID"], int(answer["TTL"])

    async def put_leased(self, key: str, value: Any, lease: str) -> None:
        await self._call("kv/put", {"key": encode_base64(key), "value": encode_value(value), "lease": lease})

    async def renew_lease(self, lease: str) -> None:
        # The response is a stream. It may have an error, despite its status, before or after the result.
        line = (await self._gateway.call_without_decoding("lease/keepalive", {"ID": lease})).partition(b"\n")[
            0
        ]
        result = msgspec.json.decode(line or b"{}").get("result")
        if result is None:
            raise Indeterminate(line.decode(errors="replace") or "the stream ended without a response")
        if int(result.get("TTL", 0)) <= 0:
            raise LeaseExpired("the lease was not found")

    async def revoke_lease(self, lease: str) -> None:
        with suppress(LeaseExpired):
            await self._call("lease/revoke", {"ID": lease})

    # --- Locking, as in etcd's own library: a lock is a key with a lease

    async def acquire(self, key: str) -> int:
        await self.release(key)
        lease, _ = await self.grant_lease(LOCK_SECONDS)
        self._leases[key] = lease
        free = {"key": encode_base64(key), "target": "CREATE", "result": "EQUAL", "create_revision": "0"}
        put = {"requestPut": {"key": encode_base64(key), "value": encode_value(lease), "lease": lease}}
        answer = await self._call("kv/txn", {"compare": [free], "success": [put]})
        if not answer.get("succeeded", False):
            raise Refused("another client holds the lock", code=ErrorCode.CONFLICT)
        return int(answer["header"]["revision"])

    async def write_under_lock(self, key: str, token: int) -> None:
        guard = {
            "key": encode_base64(key),
            "target": "CREATE",
            "result": "EQUAL",
            "create_revision": str(token),
        }
        put = {"requestPut": {"key": encode_base64(f"{key}/used"), "value": encode_value(token)}}
        answer = await self._call("kv/txn", {"compare": [guard], "success": [put]})
        if not answer.get("succeeded", False):
            raise Refused("the lock is lost", code=ErrorCode.CONFLICT)

    async def release(self, key: str) -> None:
        lease = self._leases.pop(key, None)
        if lease is not None:
            await self.revoke_lease(lease)

    async def read_all_keys(self) -> dict[str, VersionedValue]:
        """Return all keys with their versions. In etcd, the range from "\\0" to "\\0" selects all keys."""
        request = {
            "key": encode_base64("\0"),
            "range_end": encode_base64("\0"),
            "serializable": self._serializable,
        }
        return _parse_versioned_values(await self._call("kv/range", request))

    async def close(self) -> None:
        self._close_watch_stream()
        await self._gateway.close()

    async def _read_range(self, request: dict[str, Any]) -> dict[str, Any]:
        answer = await self._call("kv/range", request | {"serializable": self._serializable})
        pairs: Sequence[dict[str, str]] = answer.get("kvs", ())
        return {decode_base64(pair["key"]): _decode_value(pair) for pair in pairs}


def _parse_revision(response: Mapping[str, Any]) -> int:
    return int(response["header"].get("revision", 0))


def _parse_versioned_values(response: Mapping[str, Any]) -> dict[str, VersionedValue]:
    return {
        decode_base64(pair["key"]): VersionedValue(_decode_value(pair), int(pair["mod_revision"]))
        for pair in response.get("kvs", ())
    }


def _parse_notification(response: Mapping[str, Any]) -> dict[str, Any]:
    """Convert an etcd WatchResponse to a notification in the format that `Revisioned.receive_notifications`
    returns."""
    if oldest := int(response.get("compact_revision", 0)):
        return {"oldest": oldest}
    if response.get("canceled"):
        raise Refused(f"the member has cancelled the watch: {response.get('cancel_reason', 'no reason')}")
    events = []
    for event in response.get("events", ()):
        pair = event["kv"]
        value = None if event.get("type") == "DELETE" else _decode_value(pair)
        events.append([int(pair["mod_revision"]), decode_base64(pair["key"]), value])
        if previous := event.get("prev_kv"):
            events[-1].append([_decode_value(previous), int(previous["mod_revision"])])
    return {"events": events} if events else {"progress": _parse_revision(response)}


def _decode_value(pair: Mapping[str, str]) -> Any:
    return decode_base64_value(pair.get("value"))  # the gateway omits an empty value
