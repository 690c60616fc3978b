"""File calls on a real directory that Python lacks, or that not every file system has. They raise OSError."""

from __future__ import annotations

import ctypes
import errno
import os
from collections.abc import Iterator
from functools import cache

KEEP_SIZE, PUNCH_HOLE, ZERO_RANGE = 1, 2, 16
"""The modes of fallocate(2) that the kernel passes to a FUSE file system."""

_CHUNK_BYTES = 1 << 17


@cache
def _load_libc() -> ctypes.CDLL:
    return ctypes.CDLL(None, use_errno=True)


def try_fallocate(descriptor: int, mode: int, offset: int, length: int) -> bool:
    """Call fallocate(2), and return whether the file system supports the mode."""
    while _load_libc().fallocate(descriptor, mode, ctypes.c_long(offset), ctypes.c_long(length)):
        if (number := ctypes.get_errno()) == errno.EOPNOTSUPP:
            return False
        if number != errno.EINTR:
            raise OSError(number, f"fallocate: {os.strerror(number)}")
    return True


def sync_file_system(descriptor: int) -> None:
    """Call syncfs(2)."""
    if _load_libc().syncfs(descriptor):
        number = ctypes.get_errno()
        raise OSError(number, f"syncfs: {os.strerror(number)}")


def remove(path: str) -> None:
    """Remove a file or an empty directory."""
    try:
        os.unlink(path)
    except IsADirectoryError:
        os.rmdir(path)


def exchange(path: str, other: str, spare: str) -> None:
    """Swap two files or directories by way of the unused path `spare`."""
    os.rename(path, spare)
    os.rename(other, path)
    os.rename(spare, other)


def iter_data_ranges(descriptor: int, start: int, stop: int) -> Iterator[range]:
    """Yield the parts of a file between two offsets that are no holes, in chunks that fit in memory."""
    while start < stop:
        try:
            start = os.lseek(descriptor, start, os.SEEK_DATA)
        except OSError as error:
            if error.errno == errno.ENXIO:
                return
            raise
        end = min(stop, os.lseek(descriptor, start, os.SEEK_HOLE))
        for offset in range(start, end, _CHUNK_BYTES):
            yield range(offset, min(end, offset + _CHUNK_BYTES))
        start = end


def punch_hole(descriptor: int, offset: int, length: int) -> None:
    """Make a part of a file read as zeros, without changing the file's size."""
    if not try_fallocate(descriptor, PUNCH_HOLE | KEEP_SIZE, offset, length):
        for part in iter_data_ranges(descriptor, offset, offset + length):
            os.pwrite(descriptor, bytes(len(part)), part.start)


def read_attributes(path: str) -> dict[bytes, bytes]:
    """Return a file's extended attributes of the namespace `user`. The others belong to the machine."""
    try:
        names = os.listxattr(path, follow_symlinks=False)
    except OSError as error:
        if error.errno == errno.EOPNOTSUPP:
            return {}
        raise
    return {os.fsencode(name): os.getxattr(path, name) for name in sorted(names) if name.startswith("user.")}
