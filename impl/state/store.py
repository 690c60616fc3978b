"""The tables of the replicated state, with watches and transactions.

    PAIRS = TableSchema("pairs", Pair, attrgetter("key"))

    store[PAIRS].put(index, pair)
    pair = store[PAIRS].get("a")

Rules
-----
1. Rows are immutable and are only replaced. A list of references to them is therefore a snapshot.
2. Rows sort by their keys' code points, which is also the order of their UTF-8 bytes.
3. Each change has the index of its log entry. A table's `index` is that of its latest change.
4. A watch is woken after the whole command is applied, and not at all if the command is rolled back.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, Generic, TypeVar

from sortedcontainers import SortedDict

from splitbrain.impl.state.result_cache import ResultCache
from splitbrain.impl.state.watches import Watch, WatchRegistry

Row = TypeVar("Row")
Answer = TypeVar("Answer")

RESULT_CACHE_SIZE = 1000
"""The capacity of the result cache, which should cover all frequently queried services."""


ROWS_FREED_PER_STEP = 4096
"""The number of replaced rows to free in one step, which takes about a millisecond."""


class TableSchema(Generic[Row]):
    """The definition of a table. Schemas are compared by identity."""

    __slots__ = ("key", "name", "row", "watched")

    def __init__(self, name: str, row: type[Row], key: Callable[[Row], str], *, watched: bool = True) -> None:
        """Define a table whose rows have the type `row`. `name` identifies the table in snapshots, and the
        function `key` returns a row's key.

        With `watched=False`, changes to the table wake no blocking query. That is safe only under two
        conditions. A command that changes this table must also change a row of a watched table. And every
        query of this table must also read that row.
        """
        self.name = name
        self.row = row
        self.key = key
        self.watched = watched


class Table(Generic[Row]):
    """A table of rows sorted by key. Only commands may change it."""

    def __init__(self, schema: TableSchema[Row], store: Store) -> None:
        self.schema = schema
        self.watches = WatchRegistry(store.touched)
        self.index = 0
        """The log index of the latest change or removal; 0 if there was none."""
        self._store = store
        self._key_of = schema.key
        self._rows: SortedDict[str, Row] = SortedDict()

    # Queries

    def __len__(self) -> int:
        return len(self._rows)

    def __iter__(self) -> Iterator[Row]:
        return iter(self.list_rows())

    def list_rows(self) -> list[Row]:
        """Return all rows, sorted by key."""
        return list(map(self._rows.__getitem__, self._rows))  # no Python code per row, unlike values()

    def iter_unsorted(self) -> Iterator[Row]:
        """Iterate over all rows in no particular order. The table must not change meanwhile."""
        return iter(dict.values(self._rows))

    def get(self, key: str) -> Row | None:
        if self._store.seen is not None:
            self._record_read(self.watches.watch_key, key)
        row: Row | None = self._rows.get(key)
        return row

    def list_rows_with_prefix(self, prefix: str) -> list[Row]:
        """Return the rows whose keys begin with `prefix`, sorted by key."""
        if self._store.seen is not None:
            self._record_read(self.watches.watch_prefix, prefix)
        return list(map(self._rows.__getitem__, self._iter_keys_with_prefix(prefix)))

    def list_keys(self) -> list[str]:
        """Return all keys, sorted. For a large table this is much faster than reading the rows."""
        if self._store.seen is not None:
            self._record_read(self.watches.watch_prefix, "")
        return list(self._rows)

    def _record_read(self, register: Callable[[str, Callable[[], None]], Watch], name: str) -> None:
        if self._store.seen is not None and self.schema.watched:
            self._store.seen.append((register, name))

    def _iter_keys_with_prefix(self, prefix: str) -> Iterable[str]:
        keys: Iterable[str] = self._rows
        return (
            self._rows.irange(prefix, _compute_prefix_upper_bound(prefix), inclusive=(True, False))
            if prefix
            else keys
        )

    # Changes

    def put(self, index: int, row: Row) -> None:
        """Insert or replace a row, as part of the log entry at `index`."""
        key = self._key_of(row)
        self._set_or_delete_row(key, row)
        self.index = index
        self.watches.mark_key_changed(key)

    def remove(self, index: int, key: str) -> None:
        """Remove the row with this key. Raises KeyError if there is none."""
        self._set_or_delete_row(key, None)
        self.index = index
        self.watches.mark_key_changed(key)

    def remove_rows_with_prefix(self, index: int, prefix: str) -> int:
        """Remove the rows whose keys begin with `prefix`; returns how many."""
        keys = list(self._iter_keys_with_prefix(prefix))
        if not keys:
            return 0
        if self._store.undo is not None:
            self._store.undo += [(self, key, self._rows[key]) for key in keys]
        first = self._rows.bisect_left(keys[0])
        del self._rows.keys()[first : first + len(keys)]  # much faster than one by one, if they are many
        self.index = index
        self.watches.mark_sorted_keys_changed(keys)
        return len(keys)

    def _set_or_delete_row(self, key: str, row: Row | None) -> None:
        undo = self._store.undo
        if undo is not None:
            undo.append((self, key, self._rows.get(key)))
        if row is None:
            del self._rows[key]
        else:
            self._rows[key] = row

    def replace_all(self, rows: dict[str, Row], index: int) -> dict[str, Row]:
        """Replace all rows with `rows`, and return the old ones. No watch is woken."""
        before: dict[str, Row] = self._rows
        self._rows = rows if isinstance(rows, SortedDict) else SortedDict(rows)
        self.index = index
        return before


Registration = tuple[Callable[[str, Callable[[], None]], Watch], str]
"""A watch that a query needs: the function that registers it, and the key or prefix to pass."""


class Store:
    """All tables of the state, looked up by schema. It is not thread-safe."""

    def __init__(self, schemas: Sequence[TableSchema[Any]]) -> None:
        self.touched: dict[Watch, None] = {}
        """The watches that the next `wake_triggered_watches` will wake, as an ordered set."""
        self.undo: list[tuple[Table[Any], str, Any]] | None = None
        """The undo log since `begin_transaction`, as (table, key, old row), oldest first; None outside a
        transaction."""
        self.seen: list[Registration] | None = None
        """The reads of the query that `run_query_tracking_reads` is running; None at other times."""
        self.result_cache = ResultCache(RESULT_CACHE_SIZE)
        """The cache of query results. A result's version is the index of the latest change that it depends
        on."""
        self.prepared: Any = None
        """The intermediate result that `IncrementalCommand.prepare_in_steps` leaves for `apply`."""
        self.outdated: list[dict[str, Any]] = []
        """The rows of replaced tables. Freeing a million rows is slow, so `free_replaced_rows` does it in
        steps."""
        self.generation = 0
        """The number of times that a command has replaced the whole state."""
        self._tables: dict[TableSchema[Any], Table[Any]] = {schema: Table(schema, self) for schema in schemas}

    def __getitem__(self, schema: TableSchema[Row]) -> Table[Row]:
        table: Table[Row] = self._tables[schema]
        return table

    @property
    def tables(self) -> Iterable[Table[Any]]:
        """All tables, in the order of their schemas."""
        return self._tables.values()

    # Transactions

    def begin_transaction(self) -> None:
        """Start a transaction, which `end_transaction` commits or rolls back."""
        self.undo = []
        self._indexes_before = [table.index for table in self.tables]

    def end_transaction(self, keep: bool) -> None:
        """Commit the transaction if `keep` is true. Otherwise roll it back without waking any watch."""
        undo, self.undo = self.undo or [], None
        if keep:
            return
        for table, key, before in reversed(undo):
            table._set_or_delete_row(key, before)
        for table, index in zip(self.tables, self._indexes_before, strict=True):
            table.index = index
        self.touched.clear()

    # Watches

    def run_query_tracking_reads(self, query: Callable[[Store], Answer]) -> tuple[Answer, list[Registration]]:
        """Run `query`, and return its result and a list of the keys and key prefixes that it read.

        Each list item is a pair: a function that registers a watch, and the key or prefix to pass to it. A
        blocking query uses the list to wait until its result may have changed.
        """
        seen: list[Registration] = []
        self.seen = seen
        try:
            return query(self), seen
        finally:
            self.seen = None

    def wake_triggered_watches(self) -> None:
        """Run the callbacks of the watches whose keys have changed since the last call."""
        if self.touched:
            touched = list(self.touched)
            self.touched.clear()
            for watch in touched:
                watch.wake()

    def wake_all_watches(self) -> None:
        """Run the callbacks of all watches and clear the result cache. Call this when the whole state or
        the leader may have changed."""
        self._invalidate_cache_and_watches()
        self.wake_triggered_watches()

    def free_replaced_rows(self) -> Iterator[None]:
        """Free the rows that a restore has replaced, a few per step, so that the caller can do other work."""
        while self.outdated:
            rows = self.outdated.pop()
            while rows:
                for _ in range(min(len(rows), ROWS_FREED_PER_STEP)):
                    dict.popitem(rows)  # Bypass SortedDict, which would maintain its order.
                yield

    def mark_all_tables_replaced(self) -> None:
        """Record that a command has replaced every table, which invalidates all cached results and
        watches."""
        self.generation += 1
        self._invalidate_cache_and_watches()

    def _invalidate_cache_and_watches(self) -> None:
        self.result_cache.clear()
        for table in self.tables:
            table.watches.mark_all_keys_changed()


def _compute_prefix_upper_bound(prefix: str) -> str | None:
    """Return the smallest string above all strings that begin with `prefix`, or None if there is none."""
    for end in range(len(prefix), 0, -1):
        if prefix[end - 1] != "\U0010ffff":
            return prefix[: end - 1] + chr(ord(prefix[end - 1]) + 1)
    return None
