"""/v1/kv/: keys and their values, with the indexes that Consul's blocking queries go by.

Every pair remembers the log index that created it and the one that last changed it. A query's index says how
new its answer is, and clients wait for it to rise:

- of an existing key: its ModifyIndex;
- of a missing key: the newest index of any change or removal in the whole store;
- of a prefix: the highest ModifyIndex and removal in it, or as for a missing key if there is neither;
- of the empty prefix: as for a missing key.

Removals count through tombstones (the graveyard): without them, removing the newest key of a prefix would
make the prefix's index fall, and those who wait for it to rise would miss the removal. Tombstones are
reaped after a while, and then the index may fall; clients start over when they see that. Removing a tree
leaves one tombstone with the prefix's name in place of all in it (Consul keeps those too, whereby the index
of a smaller prefix can fall back to them); removing everything leaves none. Index 0 means that there never
was anything; HTTP says 1 instead, for a client's 0 means not to wait.

Writing the value and flags that are already there changes nothing and raises no index.

Keys are text. (Consul takes any bytes; through its JSON only UTF-8 comes out whole.) Values are any bytes.
Flags and indexes are unsigned 64-bit integers.

A key is locked by a session, and free again when it says so or when the session ends (`sessions`). Whoever
writes without a session is not kept from it: locks are for those who agree on them.

Deviation: a number that is none is answered with 400 where Consul says 500, for 500 means that a write may
have happened.

Source: Consul, agent/kvs_endpoint.go; agent/consul/state/kvs.go, graveyard.go and tombstone_gc.go.
"""

from __future__ import annotations

from collections import deque
from operator import attrgetter

import msgspec

from splitbrain.impl.features import sessions
from splitbrain.impl.features.feature import Feature, Leader
from splitbrain.impl.http.exchange import Exchange, Route, worth
from splitbrain.impl.http.parameters import Parameters, parse_key, parse_unsigned, refuse_conflict
from splitbrain.impl.http.response import Header, HttpError, Response
from splitbrain.impl.requests import RequestFailed
from splitbrain.impl.state import Command, Query, Schema, Store, Unsigned

SECOND_NS = 1_000_000_000
TOMBSTONE_TTL_NS = 900 * SECOND_NS
TOMBSTONE_GRANULARITY_NS = 30 * SECOND_NS


class Pair(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A key and what belongs to it."""

    key: str
    value: bytes
    flags: int
    create_index: int
    modify_index: int
    lock_index: int = 0
    """How often the key was locked."""
    session: str | None = None
    """The session that holds the lock."""


class Tombstone(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The key, or the prefix of a removed tree, and the index of its last removal."""

    key: str
    index: int


class Lock(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """That the session holds the key, to be found by the session."""

    session: str
    key: str


PAIRS = Schema("pairs", Pair, attrgetter("key"))
LOCKS = Schema("locks", Lock, lambda lock: f"{lock.session}\0{lock.key}", watched=False)
TOMBSTONES = Schema("tombstones", Tombstone, attrgetter("key"), watched=False)


# --- Reading


def get(store: Store, key: str) -> tuple[int, Pair | None]:
    """The query's index, and the pair if there is one."""
    pairs = store[PAIRS]
    pair = pairs.get(key)
    return (pairs.index, None) if pair is None else (pair.modify_index, pair)


def get_tree(store: Store, prefix: str) -> tuple[int, list[Pair]]:
    """The query's index, and the pairs whose keys begin with `prefix`, sorted."""
    pairs = store[PAIRS].under(prefix)
    if not prefix:
        return store[PAIRS].index, pairs
    changes = map(attrgetter("modify_index"), pairs)
    removals = map(attrgetter("index"), store[TOMBSTONES].under(prefix))
    return max((*changes, *removals), default=store[PAIRS].index), pairs


def keys(store: Store, prefix: str, separator: str = "") -> tuple[int, list[str]]:
    """The query's index, and the keys that begin with `prefix`, sorted.

    With a separator, each key is given only up to the first one behind the prefix, and once.
    """
    if not prefix:
        return store[PAIRS].index, shortened(store[PAIRS].keys(), prefix, separator)
    index, pairs = get_tree(store, prefix)
    return index, shortened([pair.key for pair in pairs], prefix, separator)


def shortened(keys: list[str], prefix: str, separator: str) -> list[str]:
    """Likewise, of these."""
    if not separator:
        return keys
    short: dict[str, None] = {}
    for key in keys:
        position = key.find(separator, len(prefix))
        short[key if position < 0 else key[: position + len(separator)]] = None
    return list(short)


class Get(Query[Pair | None], frozen=True, tag="KVS.Get"):
    """The pair of a key."""

    key: str

    def answer(self, store: Store) -> tuple[int, Pair | None]:
        return get(store, self.key)


class List(Query[list[Pair]], frozen=True, tag="KVS.List"):
    """All pairs under a prefix."""

    prefix: str

    def answer(self, store: Store) -> tuple[int, list[Pair]]:
        return get_tree(store, self.prefix)


class ListKeys(Query[list[str]], frozen=True, tag="KVS.ListKeys"):
    """All keys under a prefix, each up to the first separator behind it."""

    prefix: str
    separator: str = ""

    def answer(self, store: Store) -> tuple[int, list[str]]:
        return keys(store, self.prefix, self.separator)


# --- Changing


def put(store: Store, index: int, key: str, value: bytes, flags: int) -> Pair:
    """Create or overwrite; a locked key stays locked. Returns what is there now."""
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
    """Create or overwrite; a locked key stays locked. Always true."""

    key: str
    value: bytes
    flags: Unsigned = 0

    def apply(self, store: Store, index: int) -> bool:
        put(store, index, self.key, self.value, self.flags)
        return True


class CompareAndSet(Command[bool], frozen=True, tag="cas"):
    """Set if the key's ModifyIndex is `modify_index`; with 0, if there is no such key. True if it was set."""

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
    """Remove the key if it is there. Always true."""

    key: str

    def apply(self, store: Store, index: int) -> bool:
        old = store[PAIRS].get(self.key)
        if old is not None:
            _forget_lock(store, index, old)
            store[PAIRS].remove(index, self.key)
            store[TOMBSTONES].put(index, Tombstone(self.key, index))
        return True


class CompareAndDelete(Command[bool], frozen=True, tag="delete-cas"):
    """Remove the key if its ModifyIndex is `modify_index`. True if it is gone, even if it never was."""

    key: str
    modify_index: Unsigned

    def apply(self, store: Store, index: int) -> bool:
        old = store[PAIRS].get(self.key)
        if old is None or old.modify_index != self.modify_index:
            return old is None
        return Delete(self.key).apply(store, index)


class DeleteTree(Command[bool], frozen=True, tag="delete-tree"):
    """Remove all keys that begin with `prefix`; an empty one begins them all. Always true."""

    prefix: str

    def apply(self, store: Store, index: int) -> bool:
        if len(store[LOCKS]):
            for pair in store[PAIRS].under(self.prefix):
                _forget_lock(store, index, pair)
        if store[PAIRS].remove_under(index, self.prefix):
            store[TOMBSTONES].remove_under(index, self.prefix)
            if self.prefix:
                store[TOMBSTONES].put(index, Tombstone(self.prefix, index))
        return True


class Acquire(Command[bool | str], frozen=True, tag="lock"):
    """Lock the key for the session, and set it. False if another one has it, or if it has to wait; a text if
    there is no such session."""

    key: str
    value: bytes
    session: str
    flags: Unsigned = 0

    def apply(self, store: Store, index: int) -> bool | str:
        if not self.session:
            return "missing session"
        if store[sessions.SESSIONS].get(self.session) is None:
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
    """Set the key, and free it. False if the session does not hold it."""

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
        _forget_lock(store, index, old)
        new = Pair(self.key, self.value, self.flags, old.create_index, index, old.lock_index)
        store[PAIRS].put(index, new)
        return True


def _forget_lock(store: Store, index: int, pair: Pair) -> None:
    if pair.session is not None:
        store[LOCKS].remove(index, f"{pair.session}\0{pair.key}")


def _free(store: Store, index: int, session: sessions.Session) -> list[str]:
    """What it has locked, now that it has ended."""
    keys = [lock.key for lock in store[LOCKS].under(f"{session.id}\0")]
    for key in keys:
        pair = store[PAIRS].get(key)
        assert pair is not None
        if session.behavior == "delete":
            Delete(key).apply(store, index)
        else:
            Release(key, pair.value, session.id, pair.flags).apply(store, index)
    return keys


sessions.ENDED.append(_free)


class ReapTombstones(Command[bool], frozen=True, tag="reap-tombstones"):
    """Forget deletions up to `index`. Always true."""

    index: Unsigned

    def apply(self, store: Store, index: int) -> bool:
        tombstones = store[TOMBSTONES]
        for tombstone in tombstones.rows():
            if tombstone.index <= self.index:
                tombstones.remove(index, tombstone.key)
        return True


async def reap_tombstones(leader: Leader) -> None:
    """Forget removals that everyone who waits for them has seen by now."""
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
    # A browser must not take a value for a page and run it.
    (b"x-content-type-options", b"nosniff"),
    (b"content-security-policy", b"sandbox"),
)


class Entry(msgspec.Struct, frozen=True, rename="pascal", gc=False):
    """A pair in Consul's JSON."""

    lock_index: int
    key: str
    flags: int
    value: bytes | None
    """In base64; null if it is empty."""
    create_index: int
    modify_index: int
    session: str | msgspec.UnsetType = msgspec.UNSET


def entry(pair: Pair) -> Entry:
    """The pair as Consul's JSON has it."""
    return Entry(
        pair.lock_index,
        pair.key,
        pair.flags,
        pair.value or None,
        pair.create_index,
        pair.modify_index,
        msgspec.UNSET if pair.session is None else pair.session,
    )


async def _handle(exchange: Exchange) -> Response:
    key = parse_key(exchange.path)
    if exchange.method == "GET":
        return await _get(exchange, key)
    done = await exchange.apply(await _change(exchange, key))
    if isinstance(done, str):
        raise RequestFailed(f"raft apply failed: {done}")
    return exchange.json(done)


async def _get(exchange: Exchange, key: str) -> Response:
    parameters = exchange.parameters
    if "keys" in parameters:
        # Consul misspelt it once and has understood both ever since.
        separator = parameters.get("separator", parameters.get("seperator", ""))
        listed = await exchange.ask(ListKeys(key, separator))
        if not listed.result and key:
            return Response(404, worth(listed))
        return exchange.json(listed.result, *worth(listed))
    if "recurse" in parameters:
        tree = await exchange.ask(List(key))
        if not tree.result:
            return Response(404, worth(tree))
        return await exchange.json_list(tree.result, entry, *worth(tree))
    if not key:
        raise _missing_key()
    reply = await exchange.ask(Get(key))
    if reply.result is None:
        return Response(404, worth(reply))
    if "raw" in parameters:
        return Response(200, (*RAW_HEADERS, *worth(reply)), reply.result.value)
    return exchange.json([entry(reply.result)], *worth(reply))


async def _change(exchange: Exchange, key: str) -> Command[bool] | Command[bool | str]:
    """What a PUT or DELETE wants."""
    parameters = exchange.parameters
    if exchange.method == "DELETE":
        refuse_conflict(parameters, "recurse", "cas")
        if "recurse" in parameters:
            return DeleteTree(key)
    if not key:
        raise _missing_key()
    if exchange.method == "DELETE":
        return CompareAndDelete(key, _number(parameters, "cas")) if "cas" in parameters else Delete(key)
    refuse_conflict(parameters, "cas", "acquire", "release")
    flags = _number(parameters, "flags")
    modify_index = _number(parameters, "cas")
    value = await exchange.body(exchange.agent.config.kv_max_value_size)
    if "acquire" in parameters:
        return Acquire(key, value, parameters["acquire"], flags)
    if "release" in parameters:
        return Release(key, value, parameters["release"], flags)
    return CompareAndSet(key, value, modify_index, flags) if "cas" in parameters else Set(key, value, flags)


def _number(parameters: Parameters, name: str) -> int:
    """The parameter's value; 0 if it is not there."""
    text = parameters.get(name)
    if text is None:
        return 0
    return parse_unsigned(text, f'Invalid {name} "{text}": expected a number from 0 to 18446744073709551615')


def _missing_key() -> HttpError:
    return HttpError(400, "Missing key name")


FEATURE = Feature(
    tables=(PAIRS, TOMBSTONES, LOCKS),
    queries=(Get, List, ListKeys),
    commands=(Set, CompareAndSet, Delete, CompareAndDelete, DeleteTree, Acquire, Release, ReapTombstones),
    routes={"/v1/kv/": Route(("GET", "PUT", "DELETE"), _handle)},
    duties=(reap_tombstones,),
)
