"""The services that Maelstrom's programs may ask. No fault touches them.

The weaker stores use their freedom, so that a program which relies on more fails here.
"""

from __future__ import annotations

import itertools
import json
from bisect import bisect_right
from collections import defaultdict
from enum import IntEnum
from random import Random
from typing import Any

SERVICES = ("lin-kv", "seq-kv", "lww-kv", "lin-tso")

_MISSING = object()
_Fields = dict[str, Any]


class Code(IntEnum):
    """The errors after which a request has definitely not happened. After any other code it may have."""

    NODE_NOT_FOUND = 1
    NOT_SUPPORTED = 10
    TEMPORARILY_UNAVAILABLE = 11
    MALFORMED_REQUEST = 12
    ABORT = 14
    KEY_DOES_NOT_EXIST = 20
    KEY_ALREADY_EXISTS = 21
    PRECONDITION_FAILED = 22
    TXN_CONFLICT = 30


class Services:
    """All of them, for all nodes."""

    def __init__(self) -> None:
        self._stores = {"lin-kv": _Linearizable(), "seq-kv": _Sequential(), "lww-kv": _LastWriteWins()}
        self._times = itertools.count(1)

    def answer(self, service: str, node: str, body: _Fields) -> _Fields:
        """The body of the service's reply to the node."""
        try:
            reply = self._serve(service, node, body)
        except KeyError as field:
            reply = _error(Code.MALFORMED_REQUEST, f"the message has no {field}")
        return {**reply, "in_reply_to": body.get("msg_id")}

    def _serve(self, service: str, node: str, body: _Fields) -> _Fields:
        kind = body["type"]
        if service == "lin-tso" and kind == "ts":
            return {"type": "ts_ok", "ts": next(self._times)}
        store = self._stores.get(service)
        if store is None or kind not in ("read", "write", "cas"):
            return _error(Code.NOT_SUPPORTED, f"{service} knows no {kind!r}")
        key = json.dumps(body["key"], sort_keys=True)
        value = store.find(key, store.state(node, changes=False))
        if kind == "cas" and value == body["from"] == body["to"]:
            return {"type": "cas_ok"}  # it only reads, so it is no barrier
        if kind != "read":
            value = store.find(key, store.state(node, changes=True))
        if value is _MISSING and kind != "write" and not (kind == "cas" and body.get("create_if_not_exists")):
            return _error(Code.KEY_DOES_NOT_EXIST, f"there is no key {key}")
        if kind == "read":
            return {"type": "read_ok", "value": value}
        if kind == "cas" and value is not _MISSING and value != body["from"]:
            return _error(Code.PRECONDITION_FAILED, f"{key} is {value!r}, not {body['from']!r}")
        store.write(key, body["to" if kind == "cas" else "value"], node)
        return {"type": f"{kind}_ok"}


def _error(code: Code, text: str) -> _Fields:
    return {"type": "error", "code": code, "text": text}


class _Linearizable:
    """Keeps every past state. State n is the result of the first n writes."""

    def __init__(self) -> None:
        self._random = Random(0)
        self._writes = 0
        self._versions: defaultdict[str, list[tuple[int, Any]]] = defaultdict(list)
        self._seen: defaultdict[str, int] = defaultdict(int)

    def state(self, node: str, *, changes: bool) -> int:
        """The state that the node's request meets."""
        return self._writes

    def find(self, key: str, state: int) -> Any:
        versions = self._versions[key]
        place = bisect_right(versions, state, key=lambda one: one[0])
        return versions[place - 1][1] if place else _MISSING

    def write(self, key: str, value: Any, node: str) -> None:
        self._writes += 1
        self._versions[key].append((self._writes, value))
        self._seen[node] = self._writes


class _Sequential(_Linearizable):
    """A read meets any state that is no older than the last state that its node met."""

    def state(self, node: str, *, changes: bool) -> int:
        oldest = self._writes if changes else self._seen[node]
        self._seen[node] = self._random.randint(oldest, self._writes)
        return self._seen[node]


class _LastWriteWins(_Linearizable):
    """Half of all requests, also compare-and-sets, meet a replica that catches up only now and then."""

    _replica = 0

    def state(self, node: str, *, changes: bool) -> int:
        if self._random.random() < 0.25:
            self._replica = self._writes
        return self._random.choice((self._replica, self._writes))
