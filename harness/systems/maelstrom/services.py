"""The services that Maelstrom provides to programs. No fault affects them.

The weaker stores return stale results on purpose, so that a program that relies on more than they promise
fails. As in Maelstrom's src/maelstrom/service.clj, a missing field of a request is null.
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
_STALE_STATES_MAX = 31
"""seq-kv keeps the newest state and this many older ones, as Maelstrom's does."""
_Fields = dict[str, Any]


class DefiniteErrorCode(IntEnum):
    """The Maelstrom error codes that mean that a request certainly had no effect. With any other code, the
    outcome is unknown."""

    NODE_NOT_FOUND = 1
    NOT_SUPPORTED = 10
    TEMPORARILY_UNAVAILABLE = 11
    MALFORMED_REQUEST = 12
    ABORT = 14
    KEY_DOES_NOT_EXIST = 20
    KEY_ALREADY_EXISTS = 21
    PRECONDITION_FAILED = 22
    TXN_CONFLICT = 30


class BuiltInServices:
    """Maelstrom's built-in services, which any node can call: three key-value stores and a timestamp
    oracle."""

    def __init__(self) -> None:
        self._stores = {
            "lin-kv": _LinearizableStore(),
            "seq-kv": _SequentialStore(),
            "lww-kv": _LastWriteWinsStore(),
        }
        self._times = itertools.count(0)

    def handle_request(self, service: str, node: str, body: _Fields) -> _Fields:
        """Serve a node's request, and return the body of the reply."""
        return {**self._dispatch_request(service, node, body), "in_reply_to": body.get("msg_id")}

    def _dispatch_request(self, service: str, node: str, body: _Fields) -> _Fields:
        kind = body.get("type")
        if service == "lin-tso" and kind == "ts":
            return {"type": "ts_ok", "ts": next(self._times)}
        store = self._stores.get(service)
        if store is None or kind not in ("read", "write", "cas"):
            return _build_error(DefiniteErrorCode.NOT_SUPPORTED, f"{service} knows no {kind!r}")
        return store.execute_request(node, _to_canonical_json(body.get("key")), body)


def _evaluate_kv_request(body: _Fields, value: Any) -> tuple[_Fields, Any]:
    """Evaluate a read, write or cas request on a key whose current value is `value`.

    Returns the reply and the key's new value. The new value is _MISSING if nothing is to be written.
    """
    kind = body["type"]
    if kind == "write":
        return {"type": "write_ok"}, body.get("value")
    if value is _MISSING:
        if kind == "read" or not body.get("create_if_not_exists"):
            return _build_error(DefiniteErrorCode.KEY_DOES_NOT_EXIST, "key does not exist"), _MISSING
    elif kind == "read":
        return {"type": "read_ok", "value": value}, _MISSING
    elif (current := _to_canonical_json(value)) != (expected := _to_canonical_json(body.get("from"))):
        return _build_error(
            DefiniteErrorCode.PRECONDITION_FAILED, f"current value {current} is not {expected}"
        ), _MISSING
    return {"type": "cas_ok"}, body.get("to")


def _to_canonical_json(value: Any) -> str:
    """Serialize a JSON value so that equal values give equal strings.

    Compare these strings rather than the Python values, because in Python `True == 1`.
    """
    return json.dumps(value, sort_keys=True)


def _build_error(code: DefiniteErrorCode, text: str) -> _Fields:
    return {"type": "error", "code": code, "text": text}


class _LinearizableStore:
    """A linearizable store that keeps every past state. Revision n is the state after n writes."""

    def __init__(self) -> None:
        self._random = Random(0)
        self._writes = 0
        self._versions: defaultdict[str, list[tuple[int, Any]]] = defaultdict(list)

    def execute_request(self, node: str, key: str, body: _Fields) -> _Fields:
        """Execute a read, write or cas, and return the reply."""
        return self._execute_at_revision(key, body, self._writes)

    def _execute_at_revision(self, key: str, body: _Fields, revision: int) -> _Fields:
        reply, written = _evaluate_kv_request(body, self._find_value_at_revision(key, revision))
        if written is not _MISSING:
            self._writes += 1
            self._versions[key].append((self._writes, written))
        return reply

    def _find_value_at_revision(self, key: str, revision: int) -> Any:
        versions = self._versions[key]
        place = bisect_right(versions, revision, key=lambda one: one[0])
        return versions[place - 1][1] if place else _MISSING


class _SequentialStore(_LinearizableStore):
    """A sequentially consistent key-value store.

    Each request is first evaluated on a randomly chosen recent state, which is never older than the state
    that the requesting node last saw. If the request would change a value there, it is executed on the newest
    state instead. A failed cas, or a write of the existing value, changes nothing, so the node does not
    advance to the newest state.
    """

    def __init__(self) -> None:
        super().__init__()
        self._seen: defaultdict[str, int] = defaultdict(int)

    def execute_request(self, node: str, key: str, body: _Fields) -> _Fields:
        oldest = max(self._seen[node], self._writes - _STALE_STATES_MAX)
        self._seen[node] = self._random.randint(oldest, self._writes)
        value = self._find_value_at_revision(key, self._seen[node])
        reply, written = _evaluate_kv_request(body, value)
        if written is not _MISSING and (
            value is _MISSING or _to_canonical_json(written) != _to_canonical_json(value)
        ):
            reply = self._execute_at_revision(key, body, self._writes)
            self._seen[node] = self._writes
        return reply


class _LastWriteWinsStore(_LinearizableStore):
    """A store that serves half of all requests, even compare-and-sets, from a replica that lags."""

    _replica = 0

    def execute_request(self, node: str, key: str, body: _Fields) -> _Fields:
        if self._random.random() < 0.25:
            self._replica = self._writes
        return self._execute_at_revision(key, body, self._random.choice((self._replica, self._writes)))
