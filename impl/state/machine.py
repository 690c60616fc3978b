"""The state machine, which applies commands one at a time in log order, and its snapshot format.

It is independent of the features, which supply its `schemas` and `commands`.

A snapshot is taken in two steps, so that it does not block the agent. `capture_view` copies references to the
immutable rows (measured: 6 ms for 100,000 rows). `StateView.encode` may then run in a worker thread while
further commands are applied. It encodes in chunks, because msgspec holds the GIL (0.03 ms per chunk), and
needs about as much extra memory as the values occupy.

An encoded snapshot is a sequence of msgpack messages, each preceded by its length as a little-endian u32:
a header, and then chunks of rows, table by table. Equal states have equal snapshots. A table that never had a
row is omitted, so that a server which does not know that table yet can read the snapshot. Version 1 differs
only in its header, which `_SnapshotHeaderV1` converts on reading.
"""

from __future__ import annotations

import hashlib
import itertools
import struct
import types
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

import msgspec
from sortedcontainers import SortedDict

from splitbrain.impl.formats.versions import USE_NEWER, format_newer_version_error, read_version
from splitbrain.impl.state.errors import GarbledCommand, GarbledSnapshot, IndexOutOfOrder
from splitbrain.impl.state.requests import (
    AnyCommand,
    IncrementalCommand,
    compute_encoded_command_prefix,
    make_union_decoder,
)
from splitbrain.impl.state.store import Store, TableSchema

SNAPSHOT_VERSION = 2

ROWS_PER_CHUNK = 256

_LENGTH = struct.Struct("<I")


class _TableSummary(msgspec.Struct, frozen=True):
    """The name, row count and last-modified index of one table, as stored in a snapshot's header."""

    name: str
    rows: int
    index: int


class _SnapshotHeader(msgspec.Struct, frozen=True):
    """The first message of an encoded snapshot. Changing its fields needs a new format version, except for
    adding a field with a default."""

    version: int
    last_applied: int
    tables: tuple[_TableSummary, ...] = ()


class _SnapshotHeaderV1(msgspec.Struct, frozen=True):
    """The snapshot header of format version 1. That version had only two tables: the key/value pairs,
    followed by their tombstones."""

    last_applied: int
    pairs: int
    tombstones: int
    table_index: int

    def to_current_version(self) -> _SnapshotHeader:
        # Version 1 has one index for both tables. No query reads the index of the tombstones' table.
        pairs = _TableSummary("pairs", self.pairs, self.table_index)
        tombstones = _TableSummary("tombstones", self.tombstones, self.table_index)
        return _SnapshotHeader(SNAPSHOT_VERSION, self.last_applied, (pairs, tombstones))


@dataclass(frozen=True, slots=True)
class StateView:
    """An immutable copy of the whole state after the log entry `last_applied`, from which a snapshot can
    be encoded."""

    last_applied: int
    _tables: list[tuple[str, int, list[Any]]]
    """The name, index and rows of each table."""

    def without_table(self, schema: TableSchema[Any]) -> StateView:
        """Return a copy of this view without the table of `schema`."""
        return StateView(self.last_applied, [table for table in self._tables if table[0] != schema.name])

    def encode(self) -> bytes:
        """Encode the view as a snapshot for `StateMachine.restore`. May be called from another thread."""
        return b"".join(self.encode_chunks())

    def encode_chunks(self) -> Iterator[bytes]:
        """Yield the encoded snapshot in chunks, so that the caller can do other work in between."""
        contents = tuple(_TableSummary(name, len(rows), index) for name, index, rows in self._tables)
        encoder = msgspec.msgpack.Encoder()
        yield _add_length_prefix(
            encoder.encode(_SnapshotHeader(SNAPSHOT_VERSION, self.last_applied, contents))
        )
        for _, _, rows in self._tables:
            for start in range(0, len(rows), ROWS_PER_CHUNK):
                yield _add_length_prefix(encoder.encode(rows[start : start + ROWS_PER_CHUNK]))


class StateMachine:
    """The replicated state of one server. It is not thread-safe, but its `StateView`s are."""

    def __init__(self, schemas: Sequence[TableSchema[Any]], commands: Sequence[type[AnyCommand]]) -> None:
        self.store = Store(schemas)
        self.last_applied = 0
        self._decoder = make_union_decoder(commands)
        self._long = tuple(
            compute_encoded_command_prefix(kind) for kind in commands if issubclass(kind, IncrementalCommand)
        )

    def decode_command(self, data: bytes) -> AnyCommand:
        """Decode the command in a log entry. Raises msgspec.MsgspecError."""
        command: AnyCommand = self._decoder.decode(data)
        return command

    def prepare_incremental_command(self, index: int, data: bytes) -> Iterator[None] | None:
        """Return an iterator that does the slow work of the command encoded in `data`, in short steps.

        Return None if the command is not an `IncrementalCommand`.

        Run the iterator just before calling `apply` for this command, and apply no other entry in between.
        Running it is optional: without it, `apply` is only slower.
        """
        if not data.startswith(self._long):
            return None
        try:
            command = self.decode_command(data)
        except msgspec.MsgspecError:
            return None  # `apply` will report the error.
        return (
            command.prepare_in_steps(self.store, index) if isinstance(command, IncrementalCommand) else None
        )

    def apply(self, index: int, data: bytes) -> Any:
        """Apply the command of the log entry at `index`, wake the affected watches, and return its result.

        Raises GarbledCommand or IndexOutOfOrder, with the state unchanged. Indexes may be skipped, because
        not every entry is a command.
        """
        self._check_index_order(index)
        try:
            command = self.decode_command(data)
        except msgspec.MsgspecError as error:
            raise GarbledCommand(index, str(error)) from None
        result = command.apply(self.store, index)
        self.last_applied = index
        self.store.wake_triggered_watches()
        return result

    def advance_last_applied(self, index: int) -> None:
        """Advance `last_applied` past a no-op or configuration entry. Raises IndexOutOfOrder."""
        self._check_index_order(index)
        self.last_applied = index

    def capture_view(self) -> StateView:
        """Return an immutable view of the current state, from which a snapshot can be encoded."""
        tables = [
            (table.schema.name, table.index, table.list_rows())
            for table in self.store.tables
            if table.index or len(table)
        ]
        return StateView(self.last_applied, tables)

    def encode_snapshot(self) -> bytes:
        """Return the encoded snapshot of the current state. This blocks until all rows are encoded."""
        return self.capture_view().encode()

    def restore(self, data: bytes) -> None:
        """Replace the whole state with a snapshot, and wake all watches.

        Raises GarbledSnapshot, with the state unchanged.
        """
        for _ in itertools.chain(self.restore_in_steps(data), self.store.free_replaced_rows()):
            pass

    def restore_in_steps(self, data: bytes) -> Iterator[None]:
        """Restore a snapshot in short steps, so that the caller can do other work in between.

        Only the last step changes the state, so the caller may abandon the iterator. The replaced rows stay
        in memory until the caller runs `Store.free_replaced_rows`.
        """
        last_applied, chunks = read_snapshot([table.schema for table in self.store.tables], data)
        keys = {table.schema.name: table.schema.key for table in self.store.tables}
        indexes: dict[str, int] = {}
        contents: dict[str, dict[str, Any]] = {name: {} for name in keys}
        for chunk in chunks:
            indexes[chunk.table] = chunk.table_index
            contents[chunk.table].update(zip(map(keys[chunk.table], chunk.rows), chunk.rows, strict=True))
            yield
        for name, rows in contents.items():
            contents[name] = SortedDict(rows)
            yield
        for table in self.store.tables:
            name = table.schema.name
            self.store.outdated.append(table.replace_all(contents[name], indexes.get(name, 0)))
        self.last_applied = last_applied
        self.store.wake_all_watches()

    def compute_digest(self) -> str:
        """Return a hash of the whole state, including `last_applied`. It costs as much as a snapshot."""
        return hashlib.blake2b(self.encode_snapshot(), digest_size=16).hexdigest()

    def _check_index_order(self, index: int) -> None:
        if index <= self.last_applied:
            raise IndexOutOfOrder(index, self.last_applied)


class SnapshotRowBatch(NamedTuple):
    """A batch of consecutive rows, decoded from one table of a snapshot."""

    table: str
    table_index: int
    rows: list[Any]
    bytes: int
    """The encoded size of the rows."""


def read_snapshot(schemas: Sequence[TableSchema[Any]], data: bytes) -> tuple[int, Iterator[SnapshotRowBatch]]:
    """Return (last applied index, batches) for the encoded snapshot `data`.

    `batches` is an iterator that decodes the rows lazily, table by table. Each table's first batch has no
    rows. Both this call and the iterator may raise GarbledSnapshot.
    """
    messages = _split_messages(data)
    first = next(messages, None)
    if first is None:
        raise GarbledSnapshot("it is empty")
    header = _read_header(first)
    return header.last_applied, _read_row_batches(schemas, header, messages, len(data))


def _read_header(message: memoryview) -> _SnapshotHeader:
    """Decode the header of any known version. Raises GarbledSnapshot."""
    version = read_version(message, msgspec.msgpack.decode)
    if version > SNAPSHOT_VERSION:
        raise GarbledSnapshot(
            f"the snapshot's state: {format_newer_version_error(version, SNAPSHOT_VERSION)}"
        )
    if version < 1:
        raise GarbledSnapshot(f"there is no format version {version}")
    try:
        if version == 1:
            return msgspec.msgpack.decode(message, type=_SnapshotHeaderV1).to_current_version()
        return msgspec.msgpack.decode(message, type=_SnapshotHeader)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise GarbledSnapshot(str(error)) from None


def _read_row_batches(
    schemas: Sequence[TableSchema[Any]], header: _SnapshotHeader, messages: Iterator[memoryview], size: int
) -> Iterator[SnapshotRowBatch]:
    kinds: dict[str, Any] = {schema.name: types.GenericAlias(list, schema.row) for schema in schemas}
    for table in header.tables:
        if table.name not in kinds:
            raise GarbledSnapshot(f"it has the unknown table {table.name}: {USE_NEWER}")
        yield SnapshotRowBatch(table.name, table.index, [], 0)
        decoder = msgspec.msgpack.Decoder(kinds[table.name])
        missing = table.rows
        while missing > 0:
            message = next(messages, None)
            if message is None:
                raise GarbledSnapshot(f"it ends early, at byte {size}")
            try:
                rows = decoder.decode(message)
            except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
                raise GarbledSnapshot(str(error)) from None
            missing -= len(rows)
            if missing < 0:
                raise GarbledSnapshot(f"it holds more than its {table.rows} {table.name}")
            yield SnapshotRowBatch(table.name, table.index, rows, len(message))
    if next(messages, None) is not None:
        raise GarbledSnapshot("data follows the last table")


def _add_length_prefix(message: bytes) -> bytes:
    return _LENGTH.pack(len(message)) + message


def _split_messages(data: bytes) -> Iterator[memoryview]:
    offset = 0
    while offset < len(data):
        if offset + _LENGTH.size > len(data):
            raise GarbledSnapshot(f"it ends early, at byte {len(data)}")
        (length,) = _LENGTH.unpack_from(data, offset)
        offset += _LENGTH.size
        if offset + length > len(data):
            raise GarbledSnapshot(f"it ends early, at byte {len(data)}")
        yield memoryview(data)[offset : offset + length]
        offset += length
