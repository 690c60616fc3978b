"""Reads `history.jsonl`: a small file as `Op` objects, a large one as columns with `Op` objects on demand.

An incomplete last line, left by a killed run, is dropped with a warning. Any other line that is not an event
raises `BrokenHistory`. `harness.history.sidecar` caches the columns of a history that was read before.
"""

from __future__ import annotations

import gc
from abc import abstractmethod
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import chain, islice
from pathlib import Path
from typing import overload

import numpy as np
from numpy.typing import NDArray

from splitbrain.harness.history.cells import Column
from splitbrain.harness.history.columns import (
    AutoNumberingDict,
    EventColumns,
    Values,
    build_columns,
    build_value_columns,
    encode_process,
)
from splitbrain.harness.history.op import (
    TYPE_CODES,
    BrokenHistory,
    InvalidEventLine,
    Op,
    decode,
    decode_lines,
)
from splitbrain.harness.limits import LimitExceeded

_SCAN_BYTES = 4 << 20
"""The file size from which the compiled scanner saves more time than it takes to load."""
_HEAD_ROWS = 10_000
_BLOCK_ROWS = 2000
_SINGLE_ROWS_MAX = 2000
"""The number of rows that are decoded individually, besides 1% of all, before all are decoded."""

Inspect = Callable[[bytes, int], None]
"""A callback that receives lines and the first one's number before they are decoded. It raises to reject
them.

It does not see the lines that `harness.history.lines` parses.
"""


@dataclass(frozen=True, slots=True)
class EventData:
    """The raw data of a `History`: its events as `Op` objects, and the same events as numpy columns."""

    rows: Sequence[Op]
    columns: EventColumns
    start: NDArray[np.int64] | None = None
    """The file offset of each line, followed by the end of the last. None if the events are not from a
    file."""
    values: Values | None = None
    """The value columns, or None if they must be computed from `rows`."""
    index: NDArray[np.int64] | None = None
    """The `index` field of each event, or None if the indices are known to be consecutive."""
    partner: NDArray[np.int64] | None = None
    """The index of the other event of each operation. None if the events are not yet paired and validated."""
    value_column: Column | None = None
    """The events' values, if they can be had without building `rows`."""


@contextmanager
def pause_garbage_collection() -> Iterator[None]:
    """Pause the cycle collector, which would scan millions of new objects again and again."""
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_enabled:
            gc.enable()


class LazyEvents(Sequence[Op]):
    """Events that become `Op` objects on demand."""

    _all: list[Op] | None = None
    _asked = 0

    @overload
    def __getitem__(self, index: int) -> Op: ...
    @overload
    def __getitem__(self, index: slice) -> list[Op]: ...
    def __getitem__(self, index: int | slice) -> Op | list[Op]:
        self._asked += 1
        if (
            isinstance(index, slice)
            or self._all is not None
            or self._asked > _SINGLE_ROWS_MAX + len(self) // 100
        ):
            return self._load_all()[index]
        at = range(len(self))[index]
        [op] = self._read_range(at, at + 1)
        return op

    def __iter__(self) -> Iterator[Op]:
        def iter_parts() -> Iterator[Iterable[Op]]:  # some callers look only at the first events
            head = (
                self._read_range(0, _HEAD_ROWS) if self._all is None and len(self) > 10 * _HEAD_ROWS else []
            )
            yield head
            yield islice(self._load_all(), len(head), None)

        return chain.from_iterable(iter_parts())

    def __eq__(self, other: object) -> bool:
        return self._load_all() == (other._load_all() if isinstance(other, LazyEvents) else other)

    __hash__ = None  # type: ignore[assignment]

    def iter_blocks(self) -> Iterator[list[Op]]:
        """Yield all events in short lists, without keeping them."""
        for first in range(0, len(self), _BLOCK_ROWS):
            yield self._read_range(first, min(first + _BLOCK_ROWS, len(self)))

    def take(self, events: NDArray[np.int64]) -> list[Op]:
        """Return the events with these indices."""
        return [self[at] for at in events.tolist()]

    def list_error_codes(self, events: NDArray[np.int64]) -> list[str | None]:
        return [op.error_code for op in self.take(events)]

    def _load_all(self) -> list[Op]:
        if self._all is None:
            with pause_garbage_collection():
                self._all = self._read_range(0, len(self))
        return self._all

    @abstractmethod
    def _read_range(self, first: int, last: int) -> list[Op]: ...


class LazyEventList(LazyEvents):
    """The events in a file of JSON lines, decoded on demand."""

    def __init__(self, path: Path, start: NDArray[np.int64]) -> None:
        self._path = path
        self._start = start

    def __len__(self) -> int:
        return len(self._start) - 1

    def list_error_codes(self, events: NDArray[np.int64]) -> list[str | None]:
        if self._all is not None or len(events) < _SINGLE_ROWS_MAX:
            return super().list_error_codes(events)
        data = self._path.read_bytes()  # decoding every event would take longer than the check
        spans = zip(self._start[events].tolist(), self._start[events + 1].tolist(), strict=True)
        return [decode(data[begin:end]).error_code for begin, end in spans]

    def _read_range(self, first: int, last: int) -> list[Op]:
        begin, end = int(self._start[first]), int(self._start[last])
        try:
            with self._path.open("rb") as file:
                file.seek(begin)
                rows = decode_lines(file.read(end - begin))
        except (InvalidEventLine, OSError):
            rows = []
        if len(rows) != last - first:
            raise BrokenHistory(self._path, first + 1, "the file was changed while the history was in use")
        return rows


def parse(path: Path, data: bytes, warnings: list[str], inspect: Inspect | None = None) -> EventData:
    """Parse the content of a `history.jsonl`. An incomplete last line is dropped, with a warning."""
    try:
        return _parse_lines(path, data, warnings, inspect)
    except LimitExceeded:
        # Many lines are inspected at once, so an earlier one may have another mistake.
        for number, line in enumerate(data.split(b"\n")[:-1], 1):
            if inspect is not None:
                inspect(line, number)
            _decode_event(path, number, line)
        raise


def _parse_lines(path: Path, data: bytes, warnings: list[str], inspect: Inspect | None) -> EventData:
    body = data[: data.rfind(b"\n") + 1]
    torn = data[len(body) :]
    if torn:
        if inspect is not None:
            inspect(torn, body.count(b"\n") + 1)
        try:
            decode(torn)
            body = data + b"\n"
        except InvalidEventLine:
            warnings.append(describe_truncated_line(path, body.count(b"\n") + 1, len(torn)))
    events = _scan_events(path, body, inspect) if len(body) >= _SCAN_BYTES else None
    if events is None:
        if inspect is not None:
            inspect(body, 1)
        rows = _decode_all_events(path, body)
        index = np.fromiter([op.index for op in rows], np.int64, len(rows))
        newlines = np.flatnonzero(np.frombuffer(body, np.uint8) == ord("\n"))
        start = np.concatenate([np.zeros(1, np.int64), newlines + 1])
        events = EventData(rows, build_columns(rows), start, index=index)
    return events


def describe_truncated_line(path: Path, line: int, size: int) -> str:
    """Return a warning that the last line of the history file `path` is incomplete."""
    return (
        f"{path}:{line}: the last line is cut short ({size} bytes): the run was killed while writing it, and "
        f"the history ends before it"
    )


def _decode_all_events(path: Path, body: bytes) -> list[Op]:
    """Decode all events in one pass. On an error, decode line by line to locate it. Raises BrokenHistory."""
    try:
        rows = decode_lines(body)
        if len(rows) == body.count(b"\n"):
            return rows
    except InvalidEventLine:
        pass
    for number, line in enumerate(body.removesuffix(b"\n").split(b"\n"), 1):
        _decode_event(path, number, line)
    raise BrokenHistory(path, 1, "more than one event in a line")


def _decode_event(path: Path, line_number: int, line: bytes) -> Op:
    if not line.strip():
        raise BrokenHistory(path, line_number, "an empty line")
    try:
        return decode(line)
    except InvalidEventLine as error:
        raise BrokenHistory(path, line_number, str(error)) from error


def _scan_events(path: Path, body: bytes, inspect: Inspect | None = None) -> EventData | None:
    """Parse the lines with the fast compiled scanner. Unusual lines go through the JSON decoder instead.

    Return None if so many lines are unusual that decoding the whole file is faster.
    """
    from splitbrain.harness.history import (
        lines,  # numba takes longer to import than a small history to decode
    )

    scanned, names = lines.scan(body)
    odd = np.flatnonzero(~scanned.plain).tolist()
    if len(odd) > 1000 + len(scanned.plain) // 20:
        return None
    fs, keys, nodes = (AutoNumberingDict({name: code for code, name in enumerate(of)}) for of in names)
    values = Values(scanned.kind, scanned.first, scanned.second)
    for at in odd:
        line = body[scanned.start[at] : scanned.start[at + 1] - 1]
        if inspect is not None:
            inspect(line, at + 1)
        op = _decode_event(path, at + 1, line)
        scanned.number[at], scanned.time[at], scanned.type[at] = op.index, op.time, TYPE_CODES[op.type]
        scanned.process[at] = encode_process(op.process)
        scanned.f[at], scanned.key[at], scanned.node[at] = fs[op.f], keys[op.key], nodes[op.node]
        scanned.version[at] = -1 if op.version is None else op.version
        one = build_value_columns([op.value])
        values.kind[at], values.first[at], values.second[at] = one.kind[0], one.first[0], one.second[0]
    for column, codes in ((scanned.key, keys), (scanned.node, nodes)):
        absent = column < 0
        if absent.any():
            column[absent] = codes[None]
    columns = EventColumns(
        time=scanned.time,
        type=scanned.type,
        process=scanned.process,
        f=scanned.f,
        key=scanned.key,
        node=scanned.node,
        version=scanned.version,
        fs=list(fs),
        keys=list(keys),
        nodes=list(nodes),
    )
    return EventData(LazyEventList(path, scanned.start), columns, scanned.start, values, index=scanned.number)
