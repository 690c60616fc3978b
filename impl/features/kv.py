"""/v1/kv/: the key/value store, with the indexes that Consul's blocking queries use.

Every pair records the log index that created it and the one that last changed it. A query's index says how
recent its result is, and clients block until it rises. The index is:

- for an existing key: its ModifyIndex;
- for a missing key: the latest index of any change or deletion in the whole store;
- for a prefix: the latest change or deletion under it, or as for a missing key if there is neither;
- for the empty prefix: as for a missing key.

Deletions leave tombstones. Without them, deleting the newest key under a prefix would lower the prefix's
index, and blocking queries would miss the deletion. Tombstones are reaped after a while, and then the index
may fall; clients start over when they see that. Deleting a tree replaces all tombstones under it with one for
the prefix. (Consul keeps them, so the index of a longer prefix can fall back to them.) Deleting everything
leaves none. Index 0 means that nothing was ever written; HTTP reports 1 instead, because a client's 0 means
"do not block".

Writing the same value and flags again changes nothing and raises no index.

Keys are text. (Consul accepts any bytes, but its JSON preserves only UTF-8.) Values are any bytes. Flags and
indexes are unsigned 64-bit integers.

A session can lock a key until it releases the key or ends (`sessions`). Locks are advisory: they do not
prevent ordinary writes.

Deviation: an invalid number gets status 400 where Consul returns 500, because 500 means that a write may have
happened.

Source: Consul, agent/kvs_endpoint.go; agent/consul/state/kvs.go, graveyard.go and tombstone_gc.go.
"""

from __future__ import annotations

from collections import deque
from operator import attrgetter

import msgspec

from splitbrain.impl.features import sessions
from splitbrain.impl.features.feature import Feature, LeaderContext
from splitbrain.impl.http.exchange import HttpExchange, Route, make_query_headers
from splitbrain.impl.http.parameters import (
    Parameters,
    decode_url_path,
    parse_unsigned,
    reject_conflicting_parameters,
)
from splitbrain.impl.http.response import Header, HttpError, Response
from splitbrain.impl.requests import RequestFailed
from splitbrain.impl.state import Command, Query, Store, TableSchema, Unsigned

SECOND_NS = 1_000_000_000
TOMBSTONE_TTL_NS = 900 * SECOND_NS
TOMBSTONE_GRANULARITY_NS = 30 * SECOND_NS


class Pair(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A key with its value, flags, indexes and lock."""

    key: str
    value: bytes
    flags: int
    create_index: int
    modify_index: int
    lock_index: int = 0
    """How many times the key has been locked."""
    session: str | None = None
    """The session that holds the lock."""


class Tombstone(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The record of a deleted key or tree, with the index of its last deletion."""

    key: str
    index: int


class Lock(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A row that records that `session` holds the lock on `key`. It is used to find the keys that a session
    has locked."""

    session: str
    key: str


PAIRS = TableSchema("pairs", Pair, attrgetter("key"))
LOCKS = TableSchema("locks", Lock, lambda lock: f"{lock.session}\0{lock.key}", watched=False)
TOMBSTONES = TableSchema("tombstones", Tombstone, attrgetter("key"), watched=False)


# --- Reading


def get_pair_with_index(store: Store, key: str) -> tuple[int, Pair | None]:
    """Look up `key`, and return (index, pair). The pair is None if the key does not exist.

    The index is for blocking queries. It is the log index of the key's last change. For a missing key, it is
    the log index of the last change to any key.
    """
    pairs = store[PAIRS]
    pair = pairs.get(key)
    return (pairs.index, None) if pair is None else (pair.modify_index, pair)


def list_pairs_with_index(store: Store, prefix: str) -> tuple[int, list[Pair]]:
    """Return (index, pairs): the index for blocking queries, and the sorted pairs whose keys start with
    `prefix`."""
    pairs = store[PAIRS].list_rows_with_prefix(prefix)
    if not prefix:
        return store[PAIRS].index, pairs
    changes = map(attrgetter("modify_index"), pairs)
    removals = map(attrgetter("index"), store[TOMBSTONES].list_rows_with_prefix(prefix))
    return max((*changes, *removals), default=store[PAIRS].index), pairs


def list_keys(store: Store, prefix: str, separator: str = "") -> tuple[int, list[str]]:
    """Return (index, keys): the index for blocking queries, and the sorted keys that start with `prefix`.

    With a `separator`, each key is cut after the first separator that follows the prefix, and duplicates are
    dropped. For example, with the prefix "a/" and the separator "/", "a/b/c" becomes "a/b/".
    """
    if not prefix:
        return store[PAIRS].index, truncate_keys_at_separator(store[PAIRS].list_keys(), prefix, separator)
    index, pairs = list_pairs_with_index(store, prefix)
    return index, truncate_keys_at_separator([pair.key for pair in pairs], prefix, separator)


def truncate_keys_at_separator(keys: list[str], prefix: str, separator: str) -> list[str]:
    """Cut each key after the first separator that follows `prefix`, and drop duplicates."""
    if not separator:
        return keys
    short: dict[str, None] = {}
    for key in keys:
        position = key.find(separator, len(prefix))
        short[key if position < 0 else key[: position + len(separator)]] = None
    return list(short)


class Get(Query[Pair | None], frozen=True, tag="KVS.Get"):
    """A query for the key/value pair of one key. The result is None if the key does not exist."""

    key: str

    def execute(self, store: Store) -> tuple[int, Pair | None]:
        return get_pair_with_index(store, self.key)


class List(Query[list[Pair]], frozen=True, tag="KVS.List"):
    """A query for all pairs under a prefix."""

    prefix: str

    def execute(self, store: Store) -> tuple[int, list[Pair]]:
        return list_pairs_with_index(store, self.prefix)


class ListKeys(Query[list[str]], frozen=True, tag="KVS.ListKeys"):
    """A query for all keys under a prefix, each cut after the first separator that follows the prefix."""

    prefix: str
    separator: str = ""

    def execute(self, store: Store) -> tuple[int, list[str]]:
        return list_keys(store, self.prefix, self.separator)


# --- Changing


def put_pair(store: Store, index: int, key: str, value: bytes, flags: int) -> Pair:
    """Create or overwrite a key, and return the stored pair. A locked key stays locked."""
    pairs = store[PAIRS]
    pair = pairs.get(key)
    if pair is None:
        pair = Pair(key, value, flags, index, index)
    elif (pair.value, pair.flags) != (value, flags):
        pair = msgspec.structs.replace(pair, value=value, flags=flags, modify_index=index)
    else:
        return pair
    pairs.put(index, pair)
    return pair


class Set(Command[bool], frozen=True, tag="set"):
    """A command that creates or overwrites a key. A locked key stays locked. Always returns True."""

    key: str
    value: bytes
    flags: Unsigned = 0

    def apply(self, store: Store, index: int) -> bool:
        put_pair(store, index, self.key, self.value, self.flags)
        return True


class CompareAndSet(Command[bool], frozen=True, tag="cas"):
    """A command that sets a key if its ModifyIndex is `modify_index`, where 0 means that it must not exist.

    Returns whether the key was set.
    """

    key: str
    value: bytes
    modify_index: Unsigned
    flags: Unsigned = 0

    def apply(self, store: Store, index: int) -> bool:
        old = store[PAIRS].get(self.key)
        if (old.modify_index if old is not None else 0) != self.modify_index:
            return False
        return Set(self.key, self.value, self.flags).apply(store, index)


class Delete(Command[bool], frozen=True, tag="delete"):
    """A command that deletes a key, if it exists. Always returns True."""

    key: str

    def apply(self, store: Store, index: int) -> bool:
        old = store[PAIRS].get(self.key)
        if old is not None:
            _remove_lock_row(store, index, old)
            store[PAIRS].remove(index, self.key)
            store[TOMBSTONES].put(index, Tombstone(self.key, index))
        return True


class CompareAndDelete(Command[bool], frozen=True, tag="delete-cas"):
    """A command that deletes a key if its ModifyIndex is `modify_index`.

    Returns whether the key is absent afterwards, even if it never existed.
    """

    key: str
    modify_index: Unsigned

    def apply(self, store: Store, index: int) -> bool:
        old = store[PAIRS].get(self.key)
        if old is None or old.modify_index != self.modify_index:
            return old is None
        return Delete(self.key).apply(store, index)


class DeleteTree(Command[bool], frozen=True, tag="delete-tree"):
    """A command that deletes all keys that start with `prefix`, which may be empty. Always returns True."""

    prefix: str

    def apply(self, store: Store, index: int) -> bool:
        if len(store[LOCKS]):
            for pair in store[PAIRS].list_rows_with_prefix(self.prefix):
                _remove_lock_row(store, index, pair)
        if store[PAIRS].remove_rows_with_prefix(index, self.prefix):
            store[TOMBSTONES].remove_rows_with_prefix(index, self.prefix)
            if self.prefix:
                store[TOMBSTONES].put(index, Tombstone(self.prefix, index))
        return True


class Acquire(Command[bool | str], frozen=True, tag="lock"):
    """A command that locks a key for a session and sets the key's value.

    Returns True on success, and False if another session holds the lock or the key is in a lock delay.
    Returns an error message if the session does not exist.
    """

    key: str
    value: bytes
    session: str
    flags: Unsigned = 0

    def apply(self, store: Store, index: int) -> bool | str:
        if not self.session:
            return "missing session"
        if store[sessions.SESSIONS].get(self.session) is None:
            # Patroni matches Consul's "invalid session".
            return f'invalid session "{self.session}"'
        old = store[PAIRS].get(self.key)
        if store[sessions.DELAYED].get(self.key) is not None:
            return False
        if old is None:
            store[PAIRS].put(index, Pair(self.key, self.value, self.flags, index, index, 1, self.session))
        elif old.session in (None, self.session):
            count = old.lock_index + (old.session is None)
            new = Pair(self.key, self.value, self.flags, old.create_index, index, count, self.session)
            if msgspec.structs.replace(new, modify_index=old.modify_index) != old:
                store[PAIRS].put(index, new)
        else:
            return False
        store[LOCKS].put(index, Lock(self.session, self.key))
        return True


class Release(Command[bool | str], frozen=True, tag="unlock"):
    """A command that releases a session's lock on a key and sets the key's value.

    Returns True on success, and False if the session does not hold the lock. Returns an error message if
    `session` is empty.
    """

    key: str
    value: bytes
    session: str
    flags: Unsigned = 0

    def apply(self, store: Store, index: int) -> bool | str:
        if not self.session:
            return "missing session"
        old = store[PAIRS].get(self.key)
        if old is None or old.session != self.session:
            return False
        _remove_lock_row(store, index, old)
        new = Pair(self.key, self.value, self.flags, old.create_index, index, old.lock_index)
        store[PAIRS].put(index, new)
        return True


def _remove_lock_row(store: Store, index: int, pair: Pair) -> None:
    if pair.session is not None:
        store[LOCKS].remove(index, f"{pair.session}\0{pair.key}")


def _release_session_keys(store: Store, index: int, session: sessions.Session) -> list[str]:
    """Unlock the keys that `session` held when it ended, and return those keys.

    If the session's behavior is "delete", the keys are deleted instead.
    """
    keys = [lock.key for lock in store[LOCKS].list_rows_with_prefix(f"{session.id}\0")]
    for key in keys:
        pair = store[PAIRS].get(key)
        assert pair is not None
        if session.behavior == "delete":
            Delete(key).apply(store, index)
        else:
            Release(key, pair.value, session.id, pair.flags).apply(store, index)
    return keys


sessions.INVALIDATED_HOOKS.append(_release_session_keys)


class ReapTombstones(Command[bool], frozen=True, tag="reap-tombstones"):
    """A command that removes the tombstones of keys that were deleted at or before the log index `index`.
    Always returns True."""

    index: Unsigned

    def apply(self, store: Store, index: int) -> bool:
        tombstones = store[TOMBSTONES]
        for tombstone in tombstones.list_rows():
            if tombstone.index <= self.index:
                tombstones.remove(index, tombstone.key)
        return True


async def reap_tombstones(leader: LeaderContext) -> None:
    """Periodically remove the tombstones (records of deleted keys) that are older than `TOMBSTONE_TTL_NS`.

    By then, every blocking query has seen the deletion.
    """
    noted: deque[tuple[int, int]] = deque()
    while True:
        await leader.clock.sleep(TOMBSTONE_GRANULARITY_NS)
        now_ns = leader.clock.monotonic_ns()
        noted.append((now_ns + TOMBSTONE_TTL_NS, leader.last_applied))
        reaped_index = 0
        while noted[0][0] <= now_ns:
            reaped_index = noted.popleft()[1]
        if reaped_index and len(leader.store[TOMBSTONES]):
            await leader.apply(ReapTombstones(reaped_index))


# --- HTTP

RAW_HEADERS: tuple[Header, ...] = (
    (b"content-type", b"text/plain"),
    # A browser must not render a value as a page and run its scripts.
    (b"x-content-type-options", b"nosniff"),
    (b"content-security-policy", b"sandbox"),
)


class PairJson(msgspec.Struct, frozen=True, rename="pascal", gc=False):
    """A key/value pair as Consul's HTTP API shows it in JSON."""

    lock_index: int
    key: str
    flags: int
    value: bytes | None
    """The value, which JSON encodes in base64; None if it is empty."""
    create_index: int
    modify_index: int
    session: str | msgspec.UnsetType = msgspec.UNSET


def pair_to_json(pair: Pair) -> PairJson:
    """Convert a pair to Consul's JSON form."""
    return PairJson(
        pair.lock_index,
        pair.key,
        pair.flags,
        pair.value or None,
        pair.create_index,
        pair.modify_index,
        msgspec.UNSET if pair.session is None else pair.session,
    )


async def _handle_kv_request(exchange: HttpExchange) -> Response:
    key = decode_url_path(exchange.path)
    if exchange.method == "GET":
        return await _handle_kv_get(exchange, key)
    done = await exchange.apply_command(await _build_write_command(exchange, key))
    if isinstance(done, str):
        raise RequestFailed(f"raft apply failed: {done}")
    return exchange.respond_with_json(done)


async def _handle_kv_get(exchange: HttpExchange, key: str) -> Response:
    parameters = exchange.parameters
    if "keys" in parameters:
        # Consul once misspelled this parameter, and still accepts both spellings.
        separator = parameters.get("separator", parameters.get("seperator", ""))
        listed = await exchange.send_request(ListKeys(key, separator))
        if not listed.result and key:
            return Response(404, make_query_headers(listed))
        return exchange.respond_with_json(listed.result, *make_query_headers(listed))
    if "recurse" in parameters:
        tree = await exchange.send_request(List(key))
        if not tree.result:
            return Response(404, make_query_headers(tree))
        return await exchange.respond_with_list(tree.result, pair_to_json, *make_query_headers(tree))
    if not key:
        raise _make_missing_key_error()
    reply = await exchange.send_request(Get(key))
    if reply.result is None:
        return Response(404, make_query_headers(reply))
    if "raw" in parameters:
        return Response(200, (*RAW_HEADERS, *make_query_headers(reply)), reply.result.value)
    return exchange.respond_with_json([pair_to_json(reply.result)], *make_query_headers(reply))


async def _build_write_command(exchange: HttpExchange, key: str) -> Command[bool] | Command[bool | str]:
    """Build the command for a PUT or DELETE request."""
    parameters = exchange.parameters
    if exchange.method == "DELETE":
        reject_conflicting_parameters(parameters, "recurse", "cas")
        if "recurse" in parameters:
            return DeleteTree(key)
    if not key:
        raise _make_missing_key_error()
    if exchange.method == "DELETE":
        return (
            CompareAndDelete(key, _parse_unsigned_parameter(parameters, "cas"))
            if "cas" in parameters
            else Delete(key)
        )
    reject_conflicting_parameters(parameters, "cas", "acquire", "release")
    flags = _parse_unsigned_parameter(parameters, "flags")
    modify_index = _parse_unsigned_parameter(parameters, "cas")
    value = await exchange.read_body(exchange.agent.config.kv_max_value_size)
    if "acquire" in parameters:
        return Acquire(key, value, parameters["acquire"], flags)
    if "release" in parameters:
        return Release(key, value, parameters["release"], flags)
    return CompareAndSet(key, value, modify_index, flags) if "cas" in parameters else Set(key, value, flags)


def _parse_unsigned_parameter(parameters: Parameters, name: str) -> int:
    """Parse an unsigned query parameter, or return 0 if it is absent."""
    text = parameters.get(name)
    if text is None:
        return 0
    return parse_unsigned(text, f'Invalid {name} "{text}": expected a number from 0 to 18446744073709551615')


def _make_missing_key_error() -> HttpError:
    return HttpError(400, "Missing key name")


FEATURE = Feature(
    tables=(PAIRS, TOMBSTONES, LOCKS),
    queries=(Get, List, ListKeys),
    commands=(Set, CompareAndSet, Delete, CompareAndDelete, DeleteTree, Acquire, Release, ReapTombstones),
    routes={"/v1/kv/": Route(("GET", "PUT", "DELETE"), _handle_kv_request)},
    duties=(reap_tombstones,),
)
