"""Tables of rows: all that the servers agree on, who waits for which of it, and what a transaction undoes.

    PAIRS = Schema("pairs", Pair, attrgetter("key"))
    store[PAIRS].put(index, pair)
    pair = store[PAIRS].get("a")

Rules
-----
1. Rows never change, they are replaced. A list of references to them is therefore a snapshot.
2. Rows sort by their keys' code points, which is also the order of their UTF-8 bytes.
3. Each change has the index of the log entry that it comes from. A table has that of its newest: `index`.
4. Whoever waits for a row is woken once all of the command is done, and not at all if it is undone.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, Generic, TypeVar

from sortedcontainers import SortedDict

from splitbrain.impl.state.result_cache import Remembered
from splitbrain.impl.state.watches import Watch, Watches

Row = TypeVar("Row")
Answer = TypeVar("Answer")

REMEMBERED_MAX = 1000
"""Answers: as many as there are services that clients often look for."""


FORGOTTEN_AT_ONCE = 4096
"""Rows: a millisecond."""


class Schema(Generic[Row]):
    """What a table holds. Equal only to itself."""

    __slots__ = ("key", "name", "row", "watched")

    def __init__(self, name: str, row: type[Row], key: Callable[[Row], str], *, watched: bool = True) -> None:
        """`name` is the table's in snapshots; `key` tells a row's, by which it is found.

        Not `watched`: its rows change only together with others, which whoever reads them reads as well.
        """
        self.name = name
        self.row = row
        self.key = key
        self.watched = watched


class Table(Generic[Row]):
    """Rows by their keys. Changed by commands alone."""

    def __init__(self, schema: Schema[Row], store: Store) -> None:
        self.schema = schema
        self.watches = Watches(store.touched)
        self.index = 0
        """Of the newest change or removal; 0 if there never was one."""
        self._store = store
        self._key_of = schema.key
        self._rows: SortedDict[str, Row] = SortedDict()

    # Queries

    def __len__(self) -> int:
        return len(self._rows)

    def __iter__(self) -> Iterator[Row]:
        return iter(self.rows())

    def rows(self) -> list[Row]:
        """All of them, sorted."""
        return list(map(self._rows.__getitem__, self._rows))  # no Python code per row, unlike values()

    def unsorted(self) -> Iterator[Row]:
        """All of them, one at a time, for as long as nothing changes."""
        return iter(dict.values(self._rows))

    def get(self, key: str) -> Row | None:
        if self._store.seen is not None:
            self._note(self.watches.on_key, key)
        row: Row | None = self._rows.get(key)
        return row

    def under(self, prefix: str) -> list[Row]:
        """Those whose keys begin with `prefix`, sorted."""
        if self._store.seen is not None:
            self._note(self.watches.on_prefix, prefix)
        return list(map(self._rows.__getitem__, self._keys_under(prefix)))

    def keys(self) -> list[str]:
        """All of them, sorted: of many rows that is much faster than to look at each."""
        if self._store.seen is not None:
            self._note(self.watches.on_prefix, "")
        return list(self._rows)

    def _note(self, register: Callable[[str, Callable[[], None]], Watch], name: str) -> None:
        if self._store.seen is not None and self.schema.watched:
            self._store.seen.append((register, name))

    def _keys_under(self, prefix: str) -> Iterable[str]:
        keys: Iterable[str] = self._rows
        return self._rows.irange(prefix, _behind(prefix), inclusive=(True, False)) if prefix else keys

    # Changes

    def put(self, index: int, row: Row) -> None:
        """Create or replace."""
        key = self._key_of(row)
        self._replace(key, row)
        self.index = index
        self.watches.touch(key)

    def remove(self, index: int, key: str) -> None:
        """KeyError if there is none."""
        self._replace(key, None)
        self.index = index
        self.watches.touch(key)

    def remove_under(self, index: int, prefix: str) -> int:
        """Remove the rows whose keys begin with `prefix`; returns how many."""
        keys = list(self._keys_under(prefix))
        if not keys:
            return 0
        if self._store.undo is not None:
            self._store.undo += [(self, key, self._rows[key]) for key in keys]
        first = self._rows.bisect_left(keys[0])
        del self._rows.keys()[first : first + len(keys)]  # much faster than one by one, if they are many
        self.index = index
        self.watches.touch_sorted(keys)
        return len(keys)

    def _replace(self, key: str, row: Row | None) -> None:
        undo = self._store.undo
        if undo is not None:
            undo.append((self, key, self._rows.get(key)))
        if row is None:
            del self._rows[key]
        else:
            self._rows[key] = row

    def exchange(self, rows: dict[str, Row], index: int) -> dict[str, Row]:
        """Hold these, by their keys, and nothing else. Returns all there was before, and wakes nobody."""
        before: dict[str, Row] = self._rows
        self._rows = rows if isinstance(rows, SortedDict) else SortedDict(rows)
        self.index = index
        return before


Registration = tuple[Callable[[str, Callable[[], None]], Watch], str]
"""How to be told of a change of what was read."""


class Store:
    """The tables, each by its schema. Not for use from several threads."""

    def __init__(self, schemas: Sequence[Schema[Any]]) -> None:
        self.touched: dict[Watch, None] = {}
        """Who is to be woken."""
        self.undo: list[tuple[Table[Any], str, Any]] | None = None
        """What stood where something was replaced since `begin`, oldest first; None outside a transaction."""
        self.seen: list[Registration] | None = None
        """What is read, while somebody wants to know."""
        self.remembered = Remembered(REMEMBERED_MAX)
        """Answers of queries, whose versions are their indexes: each is that of the newest change of anything
        that the answer rests on."""
        self.prepared: Any = None
        """What a LongCommand has ready for its application."""
        self.outdated: list[dict[str, Any]] = []
        """Rows that a command has replaced all at once. To free a million of them takes a while: `forget`."""
        self.generation = 0
        """How often a command has put another state in the place of all this."""
        self._tables: dict[Schema[Any], Table[Any]] = {schema: Table(schema, self) for schema in schemas}

    def __getitem__(self, schema: Schema[Row]) -> Table[Row]:
        table: Table[Row] = self._tables[schema]
        return table

    @property
    def tables(self) -> Iterable[Table[Any]]:
        """All, in the order in which they were listed."""
        return self._tables.values()

    # Transactions

    def begin(self) -> None:
        """What changes from now on can be undone by `end`."""
        self.undo = []
        self._indexes_before = [table.index for table in self.tables]

    def end(self, keep: bool) -> None:
        """Keep what has changed since `begin`; or else make all as it was, and wake nobody for it."""
        undo, self.undo = self.undo or [], None
        if keep:
            return
        for table, key, before in reversed(undo):
            table._replace(key, before)
        for table, index in zip(self.tables, self._indexes_before, strict=True):
            table.index = index
        self.touched.clear()

    # Who waits

    def look(self, query: Callable[[Store], Answer]) -> tuple[Answer, list[Registration]]:
        """The query's answer, and all that it rests on: nobody but who changes that changes the answer."""
        seen: list[Registration] = []
        self.seen = seen
        try:
            return query(self), seen
        finally:
            self.seen = None

    def wake(self) -> None:
        """Wake everyone who waits for something touched since the last call."""
        if self.touched:
            touched = list(self.touched)
            self.touched.clear()
            for watch in touched:
                watch.wake()

    def wake_all(self) -> None:
        """Wake everyone who waits: all may have changed, or whoever answers may be another."""
        self._touch_all()
        self.wake()

    def forget(self) -> Iterator[None]:
        """Free what is outdated, a step at a time."""
        while self.outdated:
            rows = self.outdated.pop()
            while rows:
                for _ in range(min(len(rows), FORGOTTEN_AT_ONCE)):
                    dict.popitem(rows)  # a SortedDict would keep its order up
                yield

    def replaced(self) -> None:
        """A command has loaded every table: whatever somebody knows of the state is of an earlier one."""
        self.generation += 1
        self._touch_all()

    def _touch_all(self) -> None:
        self.remembered.clear()
        for table in self.tables:
            table.watches.touch_all()


def _behind(prefix: str) -> str | None:
    """The first text behind all that begin with `prefix`; None if there is none."""
    for end in range(len(prefix), 0, -1):
        if prefix[end - 1] != "\U0010ffff":
            return prefix[: end - 1] + chr(ord(prefix[end - 1]) + 1)
    return None
