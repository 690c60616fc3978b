"""Reads a large file with one record on each line into columns, in chunks and on several cores.

`harness.history.tokens` splits the lines, and the format's own parser reads each distinct token. This module
never reports damage. It raises `IrregularText` for whatever it is not sure of, and the format's parser then
reads the whole file.
"""

from __future__ import annotations

import codecs
import csv
import os
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from threading import Lock
from typing import IO, Any, NamedTuple

import msgspec
import numpy as np
from numpy.typing import NDArray

from splitbrain.harness import limits
from splitbrain.harness.history import BrokenHistory, csv_text, edn_text, json_text, tokens
from splitbrain.harness.history.cells import MAP, MAP_ITEMS_MAX, NONE, Column, Integers, Pool, narrow
from splitbrain.harness.history.long_fractions import may_have_long_fractions
from splitbrain.harness.history.records import ColumnarMaps, ParsedRecords, ReadOptions

CHUNK_BYTES = 2 << 20
_THREADS_MAX = 4
_HEADROOM = 2
_SYNTAXES = {"json": tokens.JSON, "edn": tokens.EDN, "csv": tokens.CSV}


class IrregularText(ValueError):
    """The text is damaged, or does not have exactly one record on each line that is not blank."""


@contextmanager
def _report_as_irregular() -> Iterator[None]:
    try:
        yield
    except (ValueError, csv.Error, msgspec.MsgspecError, BrokenHistory, limits.LimitExceeded) as error:
        raise IrregularText from error


def _split_at_lines(blocks: Iterable[bytes]) -> Iterator[bytes]:
    """Yield the text in pieces of whole lines, and then the last line if it has no line feed."""
    rest: list[bytes] = []
    for block in blocks:
        if end := block.rfind(b"\n") + 1:
            yield b"".join([*rest, memoryview(block)[:end]])
            rest = []
        rest.append(block[end:])
    yield b"".join(rest)


def _refuse_lone_carriage_returns(blocks: Iterable[bytes]) -> Iterator[bytes]:
    """Pass the blocks on. A lone carriage return may be a line end (`files.normalize`)."""
    last = b""
    for block in blocks:
        if last == b"\r" or b"\r" in block:
            text = (last + block).removesuffix(b"\r")
            if text.count(b"\r") != text.count(b"\r\n"):
                raise IrregularText
        last = block[-1:]
        yield block
    if last == b"\r":
        raise IrregularText


def _remove_brackets(blocks: Iterator[bytes]) -> Iterator[bytes]:
    """Yield what is between the first byte and the closing bracket at the end, and then a line feed."""
    held = [next(blocks)[1:]]
    for block in blocks:
        if not block.isspace():
            yield from held
            held = []
        held.append(block)
    last = b"".join(held).rstrip()
    if not last.endswith(b"]"):
        raise IrregularText
    yield last[:-1] + b"\n"


class _Chunk(NamedTuple):
    is_record: NDArray[np.bool_]
    """For each line, whether it is not blank."""
    fields: dict[str, tuple[Integers, NDArray[np.int8]]]
    """The cells and the places of each field. See `ColumnarMaps`."""


class ChunkReader:
    """A reader of one file. `syntax` is "json", "edn" or "csv", and `separator` is that of CSV."""

    def __init__(self, path: Path, syntax: str, separator: str) -> None:
        self._path, self._syntax, self._separator = path, _SYNTAXES[syntax], separator
        self._classes = tokens.classify_bytes(self._syntax, separator)
        self._is_csv = syntax == "csv"
        self._column_names: list[str] = []
        self._tail = b""
        """The last line, if it has no line feed."""
        self._lock = Lock()
        """Guards the attributes below."""
        self._pool = Pool()
        self._items: Integers = np.empty(0, np.int8)
        self._item_count = self._stored_count = 0
        """How many places of `_items` are given to chunks, and the end of the last that is filled."""
        self._file_bytes = self._split_bytes = 0
        self._strings: dict[bytes, str] = {}
        """The last chunk's tokens that are strings. The next chunk mostly has the same keys."""
        self._may_have_long_fractions = False

    @_report_as_irregular()
    def read_enclosed(
        self, file: IO[bytes], line: int, on_progress: Callable[[float], None]
    ) -> ParsedRecords:
        """Do as `read`, for a JSON array in any layout, or an EDN vector with one record on each line."""
        blocks = _refuse_lone_carriage_returns(self._read_blocks(file, on_progress))
        if self._syntax == tokens.EDN:
            return self._read_lines(_split_at_lines(_remove_brackets(blocks)), line)
        object_lines: list[Integers] = []

        def convert() -> Iterator[bytes]:
            for data, lines in json_text.convert_array_in_pieces(self._path, blocks):
                object_lines.append(narrow(lines + line - 1))
                step = 2 * CHUNK_BYTES  # a piece is rarely larger
                yield from (data[start : start + step] for start in range(0, len(data), step))

        records = self._read_lines(_split_at_lines(convert()), line)
        records.lines = Column(self._pool, np.concatenate(object_lines))
        return records

    @_report_as_irregular()
    def read(self, file: IO[bytes], line: int, on_progress: Callable[[float], None]) -> ParsedRecords:
        """Read the rest of the file, which starts in the line with this number. Raises IrregularText.

        `on_progress` receives the share of the file that has been read.
        """
        header: list[str] = []
        if self._is_csv:
            [header] = self._split_csv([file.readline().removesuffix(b"\n").removesuffix(b"\r")])
            self._column_names = csv_text.parse_column_names(self._path, line, header)
            line += 1
        return self._read_lines(_split_at_lines(self._read_blocks(file, on_progress)), line, header)

    def _read_blocks(self, file: IO[bytes], on_progress: Callable[[float], None]) -> Iterator[bytes]:
        start, self._file_bytes = file.tell(), file.seek(0, os.SEEK_END)
        file.seek(start)
        while block := file.read(CHUNK_BYTES):
            yield block
            on_progress(file.tell() / self._file_bytes)

    def _read_lines(self, pieces: Iterable[bytes], line: int, header: Sequence[str] = ()) -> ParsedRecords:
        """Read pieces of text that end with a line feed, except perhaps the last."""
        chunks, notes = list(self._iter_chunks(pieces)), []
        try:
            chunks.append(self._split(self._tail + b"\n"))
        except IrregularText:
            notes = self._describe_torn_line(line + sum(len(one.is_record) for one in chunks))
        lines = narrow(np.flatnonzero(np.concatenate([one.is_record for one in chunks])) + line)
        if len(lines) < 2:  # one object may have the history inside
            raise IrregularText
        maps, pool = self._join(chunks), self._pool
        records = ParsedRecords(
            self._path, maps, Column(pool, lines), notes, self._is_csv, self._may_have_long_fractions, pool
        )
        if self._is_csv:
            if csv_text.may_have_other_rows(list(maps.columns.values()), list(header)):
                raise IrregularText
            csv_text.warn_of_unfinished_cell(records, self._tail.decode())
        return records

    def _iter_chunks(self, pieces: Iterable[bytes]) -> Iterator[_Chunk]:
        threads = min(os.cpu_count() or 1, _THREADS_MAX)
        pending: deque[Future[_Chunk]] = deque()
        yield self._split(b"")  # compiles in this thread, where Ctrl-C can interrupt it
        with ThreadPoolExecutor(threads) as executor:
            for data in pieces:
                if data.endswith(b"\n"):
                    pending.append(executor.submit(self._split, data))
                else:
                    self._tail = data
                if len(pending) > threads:
                    yield pending.popleft().result()
            yield from (one.result() for one in pending)

    def _split(self, data: bytes) -> _Chunk:
        """Convert the lines to cells. Text after the last line feed is ignored."""
        text = np.frombuffer(data, np.uint8)
        shape = (tokens.FIELDS_MAX, int(np.count_nonzero(text == ord("\n"))))
        # These sizes are for the worst case. Only the pages that are touched take memory.
        cells, (items, stack) = np.empty(shape, np.int64), (np.empty(len(data), np.int64) for _ in range(2))
        small, large = len(data) // 200, len(data) // 2 + 512  # a small hash table is faster
        may_pack = self._item_count + len(data) < MAP_ITEMS_MAX // 2  # other threads add items meanwhile
        for capacity, packs in ((small, may_pack), (large, may_pack), (large, False)):
            places, recent = np.zeros(shape, np.int8), np.zeros(tokens.FIELDS_MAX + 1, np.int64)
            table, slots = np.empty((capacity, 3), np.int64), np.zeros(2 << capacity.bit_length(), np.int32)
            token_count, item_count = tokens.split_lines(
                text, self._syntax, self._classes, cells, places, items, table, slots, stack, recent, packs
            )
            if token_count >= 0:
                break
        else:
            raise IrregularText
        starts, ends, named = table[:token_count].T.tolist()
        with self._lock:
            values = self._look_up_tokens([data[start:end] for start, end in zip(starts, ends, strict=True)])
            meanings = self._pool.build_column(values[::-1], self._is_csv).cells
            offset = self._item_count
            self._item_count += item_count
            self._split_bytes += len(data)
            if packs and self._item_count > MAP_ITEMS_MAX:
                raise IrregularText

        def translate(local: Integers) -> Integers:
            low = local.min(initial=0)
            if low > MAP and local.max(initial=-1) < 0:
                return narrow(meanings.take(local))
            if low < 0:
                rows = np.flatnonzero((local < 0) & (local > MAP))
                local[rows] = meanings.take(local[rows])
            if low <= MAP:
                np.subtract(local, offset, out=local, where=local <= MAP)
            return narrow(local)

        if item_count:
            self._store_items(offset, translate(items[:item_count]))
        names = dict(enumerate(self._column_names))
        names |= {field: name for field, name in zip(named, values, strict=True) if field >= 0}
        widths = places.max(axis=0)
        is_record = widths > 0
        if len({name for name in names.values() if isinstance(name, str)}) < len(names) or (
            self._is_csv and (len(names) > tokens.FIELDS_MAX or (widths[is_record] != len(names)).any())
        ):
            raise IrregularText
        fields = {}
        lines = slice(None) if is_record.all() else is_record
        for field, name in names.items():
            place, column = places[field][lines].copy(), cells[field][lines]
            column[place == 0] = 0
            column = translate(column)
            column[place == 0] = NONE
            fields[name] = column, place
        return _Chunk(is_record, fields)

    def _store_items(self, offset: int, items: Integers) -> None:
        """Put a chunk's items into the array of the whole file. A later join would double their memory.

        The array's size is extrapolated generously, because only the pages that are touched take memory.
        """
        with self._lock:
            old, dtype = self._items, np.promote_types(self._items.dtype, items.dtype)
            if len(old) < offset + len(items) or dtype != old.dtype:
                expected = self._item_count * max(1.0, self._file_bytes / self._split_bytes)
                self._items = np.empty(int(_HEADROOM * expected), dtype)
                self._items[: self._stored_count] = old[: self._stored_count]
            self._items[offset : offset + len(items)] = items
            self._stored_count = max(self._stored_count, offset + len(items))

    def _look_up_tokens(self, texts: list[bytes]) -> list[Any]:
        if self._syntax != tokens.EDN:  # the other parsers are about as fast as a lookup
            return self._parse_tokens(texts)
        new = [text for text in texts if text not in self._strings]
        known = self._strings | dict(zip(new, self._parse_tokens(new), strict=True))
        self._strings = {text: known[text] for text in texts if type(known[text]) is str}
        return [known[text] for text in texts]

    def _parse_tokens(self, texts: list[bytes]) -> list[Any]:
        joined = b"[%s]" % b"]\n[".join(texts) if texts else b""
        self._may_have_long_fractions |= may_have_long_fractions(joined)
        if self._is_csv:
            rows = [row or [""] for row in self._split_csv(texts)]
        elif self._syntax == tokens.JSON:
            json_text.check_json_limits(self._path, joined)
            rows = json_text.DECODER.decode_lines(joined)
        else:
            rows = [row for _, row in edn_text.parse_elements_with_limits(joined.decode(), "")]
        return [value for _, [value] in zip(texts, rows, strict=True)]

    def _split_csv(self, texts: list[bytes]) -> list[list[str]]:
        limits.LINE.check(max(map(len, texts), default=0), self._path)
        joined = b"".join(texts)
        if any(mark in joined for mark in (codecs.BOM_UTF8, b"\x1a", b"\r")):  # see `files.normalize`
            raise IrregularText
        return list(csv_text.split_rows(map(bytes.decode, texts), self._separator))

    def _describe_torn_line(self, line: int) -> list[str]:
        """Return the parser's warnings about a last line that is cut short."""
        if (
            self._is_csv
            or b"\r" in self._tail
            or b"\x1a" in self._tail
            or not self._tail.startswith((b"{", b"#"))
        ):
            raise IrregularText
        data = b"{}" + b"\n" * (line - 1) + self._tail
        if self._syntax == tokens.JSON:
            records = json_text.parse(self._path, data, ReadOptions())
        else:
            records = edn_text.parse(self._path, data.decode(), False, ReadOptions())
        if len(records.maps) != 1:
            raise IrregularText
        self._may_have_long_fractions |= may_have_long_fractions(self._tail)
        return records.notes

    def _join(self, chunks: list[_Chunk]) -> ColumnarMaps:
        names = dict.fromkeys(name for chunk in chunks for name in chunk.fields)
        if len(names) > tokens.FIELDS_MAX:
            raise IrregularText
        if self._item_count:
            self._pool.items = self._items[: self._item_count]
        sizes = [np.count_nonzero(chunk.is_record) for chunk in chunks]
        maps = ColumnarMaps({}, {})
        for name in names:
            parts = [
                chunk.fields.pop(name)
                if name in chunk.fields
                else (np.full(size, NONE, np.int8), np.zeros(size, np.int8))
                for chunk, size in zip(chunks, sizes, strict=True)
            ]
            maps.columns[name] = Column(self._pool, np.concatenate([one for one, _ in parts]), self._is_csv)
            maps.places[name] = np.concatenate([one for _, one in parts])
        return maps
