"""The state machine: commands in, one at a time and in the order of the log; the same state on every server.

It knows no feature: what there is to hold and to do comes with `schemas` and `commands`.

A snapshot is taken in two steps, so that the agent need not stand still for it: `view` copies references to
the immutable rows (measured: 6 ms for 100,000 of them), and `View.encode` may then run in a worker thread
while commands go on being applied. It encodes in pieces, since msgspec keeps the interpreter to itself
meanwhile (0.03 ms a piece), and takes about as much memory again as the values do.

Encoded, a snapshot is a sequence of msgpack messages, each preceded by its length as u32, little-endian:
first a header, then chunks of rows, table by table. It is the same on every server with the same state. A
table that never had a row is not in it, so that a server that does not know it yet can read the rest.
Version 1 differs only in its header, which `_Header1` converts on reading.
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

from splitbrain.impl.formats.versions import USE_NEWER, describe_newer, read_version
from splitbrain.impl.state.errors import GarbledCommand, GarbledSnapshot, IndexOutOfOrder
from splitbrain.impl.state.requests import AnyCommand, LongCommand, decoder_of, head_of
from splitbrain.impl.state.store import Schema, Store

SNAPSHOT_VERSION = 2

ROWS_PER_CHUNK = 256

_LENGTH = struct.Struct("<I")


class _Content(msgspec.Struct, frozen=True):
    """What a snapshot has of a table."""

    name: str
    rows: int
    index: int


class _Header(msgspec.Struct, frozen=True):
    """The first message of a snapshot. Fields may be added with defaults; else the version must rise."""

    version: int
    last_applied: int
    tables: tuple[_Content, ...] = ()


class _Header1(msgspec.Struct, frozen=True):
    """The header of version 1, whose only tables were the pairs and their tombstones, in this order."""

    last_applied: int
    pairs: int
    tombstones: int
    table_index: int

    def migrate(self) -> _Header:
        # Version 1 has one index for both tables. No query reads the index of the tombstones' table.
        pairs = _Content("pairs", self.pairs, self.table_index)
        tombstones = _Content("tombstones", self.tombstones, self.table_index)
        return _Header(SNAPSHOT_VERSION, self.last_applied, (pairs, tombstones))


@dataclass(frozen=True, slots=True)
class View:
    """The whole state as of one index. Does not change when the state machine goes on."""

    last_applied: int
    _tables: list[tuple[str, int, list[Any]]]
    """Name, index and rows."""

    def without(self, schema: Schema[Any]) -> View:
        """The same but for one table."""
        return View(self.last_applied, [table for table in self._tables if table[0] != schema.name])

    def encode(self) -> bytes:
        """As bytes for `StateMachine.restore`. May be called from another thread."""
        return b"".join(self.pieces())

    def pieces(self) -> Iterator[bytes]:
        """`encode`, a piece at a time, for a caller that has other things to do in between."""
        contents = tuple(_Content(name, len(rows), index) for name, index, rows in self._tables)
        encoder = msgspec.msgpack.Encoder()
        yield _framed(encoder.encode(_Header(SNAPSHOT_VERSION, self.last_applied, contents)))
        for _, _, rows in self._tables:
            for start in range(0, len(rows), ROWS_PER_CHUNK):
                yield _framed(encoder.encode(rows[start : start + ROWS_PER_CHUNK]))


class StateMachine:
    """Everything the servers agree on. Not for use from several threads, but for `View`."""

    def __init__(self, schemas: Sequence[Schema[Any]], commands: Sequence[type[AnyCommand]]) -> None:
        self.store = Store(schemas)
        self.last_applied = 0
        self._decoder = decoder_of(commands)
        self._long = tuple(head_of(kind) for kind in commands if issubclass(kind, LongCommand))

    def decode(self, data: bytes) -> AnyCommand:
        """The command of a log entry. Raises msgspec.MsgspecError."""
        command: AnyCommand = self._decoder.decode(data)
        return command

    def prepare(self, index: int, data: bytes) -> Iterator[None] | None:
        """What is to be done, a step at a time, before the command is applied; None for nearly all commands.

        Nothing else is applied meanwhile. Who does not do it has `apply` take longer.
        """
        if not data.startswith(self._long):
            return None
        try:
            command = self.decode(data)
        except msgspec.MsgspecError:
            return None  # `apply` will say so
        return command.prepare(self.store, index) if isinstance(command, LongCommand) else None

    def apply(self, index: int, data: bytes) -> Any:
        """Apply the command of the log entry at `index`, then wake those who wait for what it changed.

        Raises GarbledCommand or IndexOutOfOrder, and then nothing has changed. Indexes may be skipped: not
        every entry is a command.
        """
        self._check_order(index)
        try:
            command = self.decode(data)
        except msgspec.MsgspecError as error:
            raise GarbledCommand(index, str(error)) from None
        result = command.apply(self.store, index)
        self.last_applied = index
        self.store.wake()
        return result

    def advance(self, index: int) -> None:
        """An entry that is no command (a no-op, a configuration) was applied. Raises IndexOutOfOrder."""
        self._check_order(index)
        self.last_applied = index

    def view(self) -> View:
        """The state as of now, for a snapshot."""
        tables = [
            (table.schema.name, table.index, table.rows())
            for table in self.store.tables
            if table.index or len(table)
        ]
        return View(self.last_applied, tables)

    def snapshot(self) -> bytes:
        """`view` and `encode` in one, for when there is no hurry."""
        return self.view().encode()

    def restore(self, data: bytes) -> None:
        """Become what the snapshot holds, nothing of before remaining, and wake everyone who waits.

        Raises GarbledSnapshot, and then nothing has changed.
        """
        for _ in itertools.chain(self.restoring(data), self.store.forget()):
            pass

    def restoring(self, data: bytes) -> Iterator[None]:
        """`restore`, a step at a time, for who has other things to do in between. Nothing changes before the
        last step; who does not come to it leaves all as it was. What there was before is left to `forget`."""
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
            self.store.outdated.append(table.exchange(contents[name], indexes.get(name, 0)))
        self.last_applied = last_applied
        self.store.wake_all()

    def digest(self) -> str:
        """A fingerprint of the whole state, `last_applied` included: equal where the states are equal.

        Costs as much as a snapshot.
        """
        return hashlib.blake2b(self.snapshot(), digest_size=16).hexdigest()

    def _check_order(self, index: int) -> None:
        if index <= self.last_applied:
            raise IndexOutOfOrder(index, self.last_applied)


class Chunk(NamedTuple):
    """Some rows of a snapshot."""

    table: str
    table_index: int
    rows: list[Any]
    bytes: int
    """As they were written."""


def read_snapshot(schemas: Sequence[Schema[Any]], data: bytes) -> tuple[int, Iterator[Chunk]]:
    """Up to which index it was applied, and what is in it: of each table a chunk without rows, then those
    with some. A chunk is read when it is asked for. Both may raise GarbledSnapshot."""
    messages = _split(data)
    first = next(messages, None)
    if first is None:
        raise GarbledSnapshot("it is empty")
    header = _read_header(first)
    return header.last_applied, _chunks(schemas, header, messages, len(data))


def _read_header(message: memoryview) -> _Header:
    """Decode the header of any known version. Raises GarbledSnapshot."""
    version = read_version(message, msgspec.msgpack.decode)
    if version > SNAPSHOT_VERSION:
        raise GarbledSnapshot(f"the snapshot's state: {describe_newer(version, SNAPSHOT_VERSION)}")
    if version < 1:
        raise GarbledSnapshot(f"there is no format version {version}")
    try:
        if version == 1:
            return msgspec.msgpack.decode(message, type=_Header1).migrate()
        return msgspec.msgpack.decode(message, type=_Header)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise GarbledSnapshot(str(error)) from None


def _chunks(
    schemas: Sequence[Schema[Any]], header: _Header, messages: Iterator[memoryview], size: int
) -> Iterator[Chunk]:
    kinds: dict[str, Any] = {schema.name: types.GenericAlias(list, schema.row) for schema in schemas}
    for table in header.tables:
        if table.name not in kinds:
            raise GarbledSnapshot(f"it has {table.name}, of which this program knows nothing: {USE_NEWER}")
        yield Chunk(table.name, table.index, [], 0)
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
            yield Chunk(table.name, table.index, rows, len(message))
    if next(messages, None) is not None:
        raise GarbledSnapshot("something follows the last table")


def _framed(message: bytes) -> bytes:
    return _LENGTH.pack(len(message)) + message


def _split(data: bytes) -> Iterator[memoryview]:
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
