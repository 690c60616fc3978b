"""`history.columns`: a binary cache of `history.jsonl` that loads quickly.

Rules
-----
1. The JSON lines are the history, and the cache can be deleted at any time. It is written at the end of a run
   and by `splitbrain check`, if the history is well-formed and its directory is writable.
2. The cache is used only if it has the current version, its own checksum matches, and it records the length
   and checksum of the JSON lines. Any other cache causes a warning, never an error.

Format: a line with the name and version, a line of JSON (`_CacheHeader`), and then the arrays. Each array is
little-endian, in the narrowest integer type that fits. Times and line offsets are stored as differences.
"""

from __future__ import annotations

import os
import zlib
from pathlib import Path
from typing import Any

import msgspec
import numpy as np
from numpy.typing import NDArray

from splitbrain.harness.history.columns import (
    NOTHING,
    EventColumns,
    Values,
    build_value_columns,
    make_empty_version_column,
)
from splitbrain.harness.history.stored import EventData, LazyEventList, describe_truncated_line

_MAGIC = b"splitbrain columns 1 "
_FIRST_LINE = len(_MAGIC) + len("01234567\n")
_CHUNK = 1 << 20


class _CacheHeader(msgspec.Struct):
    lines: tuple[int, int]
    """Length and CRC-32 of history.jsonl."""
    arrays: list[tuple[str, str, int]]
    """The name, numpy type and length of each array."""
    fs: list[str]
    keys: list[int | str | None]
    nodes: list[str | None]


def get_cache_path(history: Path) -> Path:
    """Return the path of the cache for a `history.jsonl`."""
    return history.with_suffix(".columns")


def compute_checksum(data: bytes) -> tuple[int, int]:
    """Return the length and the CRC-32 of the data."""
    return len(data), zlib.crc32(data)


def load(history: Path, warnings: list[str]) -> EventData | None:
    """Return the cached events, or None if there is no valid cache. Raises OSError if the history is
    missing."""
    path = get_cache_path(history)
    try:
        data = path.read_bytes()
    except OSError:
        return None
    lines = _compute_file_checksum(history)
    try:
        events = _decode_cache(data, lines, history)
    except (_InvalidCache, KeyError, ValueError) as error:
        why = error if isinstance(error, _InvalidCache) else "it is damaged"
        warnings.append(f"{path}: ignored: {why}")
        return None
    assert events.start is not None
    end = int(events.start[-1])
    if end < lines[0]:
        warnings.append(describe_truncated_line(history, len(events.rows) + 1, lines[0] - end))
    return events


def save(history: Path, lines: tuple[int, int], events: EventData) -> None:
    """Save `events` in a cache file beside the file `history`, if the directory is writable.

    `lines` is the length and the CRC-32 of the history file, as `compute_checksum` returns them. `load` uses
    them to detect an outdated cache.
    """
    path = get_cache_path(history)
    temporary = path.with_name(f".{path.name}.{os.getpid()}")
    try:
        temporary.touch(history.stat().st_mode & 0o666)  # it is as private as the history
        temporary.write_bytes(_encode_cache(lines, events))
        temporary.replace(path)
    except OSError:
        pass  # without the cache, the next read is only slower


class _InvalidCache(Exception):
    """The cache is damaged, has another format, or belongs to a different history."""


def _compute_file_checksum(path: Path) -> tuple[int, int]:
    size = checksum = 0
    with path.open("rb") as file:
        while chunk := file.read(_CHUNK):
            size += len(chunk)
            checksum = zlib.crc32(chunk, checksum)
    return size, checksum


def _encode_cache(lines: tuple[int, int], events: EventData) -> bytes:
    columns = events.columns
    values = events.values or build_value_columns([op.value for op in events.rows])
    assert events.start is not None and events.partner is not None
    arrays: dict[str, NDArray[Any]] = {
        "length": np.diff(events.start),
        "time": np.diff(columns.time, prepend=0),
        "type": columns.type,
        "process": columns.process,
        "f": columns.f,
        "key": columns.key,
        "node": columns.node,
        "version": columns.version,
        "kind": values.kind,
        "first": values.first,
        "second": values.second,
        "partner": events.partner,
    }
    narrow = {name: _narrow_integers(array) for name, array in arrays.items()}
    head = _CacheHeader(
        lines=lines,
        arrays=[(name, array.dtype.str, len(array)) for name, array in narrow.items()],
        fs=columns.fs,
        keys=columns.keys,
        nodes=columns.nodes,
    )
    body = b"".join([msgspec.json.encode(head), b"\n", *(array.tobytes() for array in narrow.values())])
    return b"%s%08x\n%s" % (_MAGIC, zlib.crc32(body), body)


def _decode_cache(data: bytes, lines: tuple[int, int], history: Path) -> EventData:
    if not data.startswith(_MAGIC):
        raise _InvalidCache("it is of another version, or no copy of a history")
    if b"%08x\n" % zlib.crc32(memoryview(data)[_FIRST_LINE:]) != data[len(_MAGIC) : _FIRST_LINE]:
        raise _InvalidCache("it is damaged")
    at = data.index(b"\n", _FIRST_LINE) + 1
    head = msgspec.json.decode(data[_FIRST_LINE:at], type=_CacheHeader)
    if head.lines != lines:
        raise _InvalidCache(f"it was made of another {history.name}")
    arrays: dict[str, NDArray[Any]] = {}
    for name, kind, count in head.arrays:
        arrays[name] = np.frombuffer(data, kind, count, at)
        at += arrays[name].nbytes
    start = np.zeros(len(arrays["length"]) + 1, np.int64)
    np.cumsum(arrays["length"], out=start[1:])
    columns = EventColumns(
        time=np.cumsum(arrays["time"], dtype=np.int64),
        type=arrays["type"].astype(np.int8),
        process=_widen_integers(arrays["process"]),
        f=arrays["f"].astype(np.int32),
        key=arrays["key"].astype(np.int32),
        node=arrays["node"].astype(np.int32),
        version=_widen_integers(arrays["version"])
        if (arrays["version"] >= 0).any()
        else make_empty_version_column(len(start) - 1),
        fs=head.fs,
        keys=head.keys,
        nodes=head.nodes,
    )
    values = Values(
        arrays["kind"].astype(np.int8), _widen_integers(arrays["first"]), _widen_integers(arrays["second"])
    )
    return EventData(
        LazyEventList(history, start), columns, start, values, partner=_widen_integers(arrays["partner"])
    )


def _narrow_integers(array: NDArray[Any]) -> NDArray[Any]:
    """Convert an array to the narrowest integer type that holds its values.

    The marker for a missing value, NOTHING, is stored as the minimum of that type.
    """
    numbers = array[array != NOTHING]
    low, high = int(numbers.min(initial=0)), int(numbers.max(initial=0))
    for kind in (np.int8, np.int16, np.int32):
        limits = np.iinfo(kind)
        if limits.min < low and high <= limits.max:
            narrow = array.astype(np.dtype(kind).newbyteorder("<"))
            if len(numbers) < len(array):
                narrow[array == NOTHING] = limits.min
            return narrow
    return array.astype("<i8")


def _widen_integers(array: NDArray[Any]) -> NDArray[np.int64]:
    if not array.any():
        return np.zeros(len(array), np.int64)  # takes no memory until it is written to
    wide = array.astype(np.int64)
    if array.itemsize < 8:
        nothing = array == np.iinfo(array.dtype).min
        if nothing.any():
            wide[nothing] = NOTHING
    return wide
