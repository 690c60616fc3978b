"""The journal of a node's disk: every change, in order and with its time. `rebuild` makes directories of it.

Rules
-----
1. A change gets its time after it is applied and before the program learns that. All nodes of one machine
   share the clock, so the changes up to any instant are a state that the whole cluster has had.
2. Whenever the directory may have changed behind the file system, as at a power cut, a snapshot follows. All
   its records have one time, so no instant falls inside it. The first one is taken when the node first
   starts, but has the time at which the journal began, because a node that waits for its start has its files.
3. A journal that reaches its limit, or cannot be written, ends. The program notices nothing.
"""

from __future__ import annotations

import os
import stat
import struct
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from enum import IntEnum
from io import BufferedIOBase
from typing import Any, NamedTuple

from splitbrain.harness.worlds.disk import backing

BYTES_MAX = 256 << 20

_HEADER = struct.Struct("<BqQqII")
_CHUNK_BYTES = 1 << 17
_FIELD_BYTES_MAX = 1 << 20
_MAPPED_MAX = 5


class Kind(IntEnum):
    """The kinds of record. Crash images store these numbers."""

    RESET = 0
    """A snapshot begins with an empty root, whose mode is `number`."""
    DURABLE = 1
    """The snapshot is complete, and all of it is durable."""
    CREATE = 2
    """`number` is the mode with the file's type, and `data` the target of a symbolic link."""
    LINK = 3
    REMOVE = 4
    RENAME = 5
    """`data` is the new path. `number` is 1 if that had a file or directory, which is now gone."""
    WRITE = 6
    """`number` is the offset."""
    RESIZE = 7
    CHMOD = 8
    SYNC = 9
    """`number` is the time at which the sync began. `data` is an encoded `SyncScope`."""
    EXCHANGE = 10
    """`path` and the path in `data` swap their files, in one step."""
    PUNCH = 11
    """A range reads as zeros, and the size stays. `number` is its offset, and `data` its length in digits."""
    TMPFILE = 12
    """A regular file is created without a name, which a LINK may give it. `number` is the mode."""
    SETXATTR = 13
    """`data` is an extended attribute's name, a NUL byte and the value."""
    REMOVEXATTR = 14
    """`data` is an extended attribute's name."""
    SYNCFS = 15
    """Every file and directory is synced. `number` is the time at which that began."""
    MAPPED_WRITE = 16
    """A WRITE of pages that the program changed through `mmap`, at an unknown earlier time."""


class Record(NamedTuple):
    kind: int
    time_ns: int
    file: int
    """The inode number. After a file's removal, a CREATE may use it again."""
    number: int
    path: str
    data: bytes


class SyncScope(NamedTuple):
    """What the sync of one file covers."""

    is_data_only: bool
    span: range | None
    """The offsets of a synchronous write, or None for the whole file."""

    def encode(self) -> bytes:
        call = b"data" if self.is_data_only else b""
        return call if self.span is None else b"%s %d %d" % (call, self.span.start, self.span.stop)

    @classmethod
    def decode(cls, data: bytes) -> SyncScope:
        call, *bounds = data.split(b" ")
        return cls(bool(call), range(*map(int, bounds)) if bounds else None)


class BrokenJournal(Exception):
    """An error for records that are cut short or contradict each other."""


def encode(kind: int, time_ns: int, file: int, number: int, path: str, data: bytes | memoryview) -> bytes:
    name = path.encode(errors="surrogateescape")
    return b"".join((_HEADER.pack(kind, time_ns, file, number, len(name), len(data)), name, data))


def read_records(stream: BufferedIOBase, *, marks_mapped: bool = False) -> Iterator[Record]:
    """Yield the records of a stream, with a MAPPED_WRITE as a WRITE unless `marks_mapped`.

    Raises BrokenJournal.
    """
    while header := stream.read(_HEADER.size):
        if len(header) < _HEADER.size:
            raise BrokenJournal("its last record is cut short")
        kind, time_ns, file, number, path_size, size = _HEADER.unpack(header)
        if path_size + size > _FIELD_BYTES_MAX:
            raise BrokenJournal("a record is too long")
        path, data = stream.read(path_size), stream.read(size)
        if len(path) + len(data) < path_size + size:
            raise BrokenJournal("its last record is cut short")
        if kind == Kind.MAPPED_WRITE and not marks_mapped:
            kind = Kind.WRITE
        yield Record(kind, time_ns, file, number, path.decode(errors="surrogateescape"), data)


def iter_extents(descriptor: int) -> Iterator[tuple[int, bytes]]:
    """Yield the offsets and contents of a file's chunks, except those that are holes or all zero."""
    for part in backing.iter_data_ranges(descriptor, 0, os.fstat(descriptor).st_size):
        data = os.pread(descriptor, len(part), part.start)
        if data != bytes(len(data)):
            yield part.start, data


def _iter_attributes(path: str, time_ns: int, file: int) -> Iterator[Record]:
    for name, value in backing.read_attributes(path).items():
        yield Record(Kind.SETXATTR, time_ns, file, 0, "", name + b"\0" + value)


def take_snapshot(root: str, time_ns: int = 0) -> Iterator[Record]:
    """Yield the records that rebuild a directory. Raises OSError."""
    status, seen, directories = os.stat(root), set(), ["."]
    yield Record(Kind.RESET, time_ns, status.st_ino, status.st_mode, ".", b"")
    yield from _iter_attributes(root, time_ns, status.st_ino)
    for directory in directories:
        for name in sorted(os.listdir(f"{root}/{directory}")):
            path = f"{directory}/{name}"
            status = os.lstat(f"{root}/{path}")
            file, mode = status.st_ino, status.st_mode
            if file in seen:
                yield Record(Kind.LINK, time_ns, file, 0, path, b"")
                continue
            seen.add(file)
            target = os.readlink(f"{root}/{path}") if stat.S_ISLNK(mode) else ""
            yield Record(Kind.CREATE, time_ns, file, mode, path, os.fsencode(target))
            yield from _iter_attributes(f"{root}/{path}", time_ns, file)
            if stat.S_ISDIR(mode):
                directories.append(path)
            elif stat.S_ISREG(mode) and status.st_size:
                yield Record(Kind.RESIZE, time_ns, file, status.st_size, "", b"")
                with open(f"{root}/{path}", "rb", buffering=0) as content:
                    for offset, data in iter_extents(content.fileno()):
                        yield Record(Kind.WRITE, time_ns, file, offset, "", data)
    yield Record(Kind.DURABLE, time_ns, 0, 0, "", b"")


class Journal:
    """The writer of a journal. Use it only on the thread that serves the disk."""

    def __init__(self, path: str, bytes_max: int = BYTES_MAX) -> None:
        self.needs_snapshot = True
        self.on_change: Callable[[Record], None] | None = None
        """Gets each recorded change before the program learns of it."""
        self._stream = open(path, "wb", buffering=_CHUNK_BYTES)  # noqa: SIM115
        self._room = bytes_max
        self._first_snapshot_ns: int | None = time.monotonic_ns()
        self._full_ns: int | None = None
        self._error = ""
        self._mapped: set[str] = set()

    def add(self, kind: Kind, file: int, path: str, number: int = 0, data: bytes | memoryview = b"") -> None:
        now = time.monotonic_ns()
        self._append(now, encode(kind, now, file, number, path, data))
        if self.on_change is not None and self._full_ns is None and not self._error:
            self.on_change(Record(kind, now, file, number, path, bytes(data)))

    def flush(self) -> None:
        """Make the records so far readable. Raises OSError."""
        self._stream.flush()

    def note_mapped_write(self, path: str) -> None:
        """Note that the kernel has written back a page which the program changed at an unknown time."""
        if len(self._mapped) < _MAPPED_MAX:
            self._mapped.add(path.removeprefix("./"))

    def add_snapshot_if_needed(self) -> None:
        """Record the contents of the working directory, if they have changed without a record."""
        if self.needs_snapshot and self._full_ns is None:
            time_ns = self._first_snapshot_ns or time.monotonic_ns()
            self.needs_snapshot, self._first_snapshot_ns = False, None
            try:
                for record in take_snapshot(".", time_ns):
                    self._append(record.time_ns, encode(*record))
            except OSError as error:
                self._error = str(error)

    def _append(self, time_ns: int, record: bytes) -> None:
        self._room -= len(record)
        if self._room < 0:
            self._full_ns = self._full_ns or time_ns
        elif not self._error:
            try:
                self._stream.write(record)
            except OSError as error:
                self._error = str(error)

    def close(self) -> dict[str, Any]:
        """End the journal. Return when it became full, any error, and some files that were mapped."""
        with suppress(OSError), self._stream:
            try:
                self._stream.flush()
            except OSError as error:
                self._error = str(error)
        self._room = 0
        return {"full_ns": self._full_ns, "error": self._error, "mapped": sorted(self._mapped)}
