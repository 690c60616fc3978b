"""Keeps the machine's Unix sockets from a process that has the machine's own files."""

from __future__ import annotations

import errno
import os
import socket
from collections import deque
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from itertools import islice
from pathlib import Path

from splitbrain.harness.worlds import linux

_SEARCHED_MAX = 2000
"""How many entries are examined below each directory."""


def list_bound_sockets() -> list[str]:
    """Return the paths of the Unix sockets in the calling process's network namespace."""
    rows = (line.split(maxsplit=7) for line in Path("/proc/net/unix").read_bytes().splitlines())
    return sorted({os.fsdecode(row[7]) for row in rows if row[7:] and row[7].startswith(b"/")})


def cover_sockets(bound: Iterable[str], directories: Iterable[str], shared: Collection[str]) -> None:
    """Cover sockets in the calling process's mount namespace, except at or below the `shared` paths.

    `bound` lacks those of containers, and those that were bound by a relative path. So the `directories` are
    searched too, breadth first.
    """
    found = (path for one in directories for path in islice(_walk(one, shared), _SEARCHED_MAX))
    for path in {*map(os.path.realpath, bound), *found}:
        with suppress(OSError):  # it has vanished, or the user cannot reach it
            if Path(path).is_socket() and not any(map(Path(path).is_relative_to, shared)) and _is_bound(path):
                linux.mount(os.devnull, path, None, linux.MS_BIND)


def _is_bound(path: str) -> bool:
    """Return False for a leftover, which a client may want to replace. The socket's owner notices nothing."""
    descriptor = os.open(path, os.O_PATH)  # the path may be too long for an address
    try:
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as probe:
            return probe.connect_ex(f"/proc/self/fd/{descriptor}") != errno.ECONNREFUSED
    finally:
        os.close(descriptor)


def _walk(top: str, shared: Collection[str]) -> Iterator[str]:
    device = os.stat(top).st_dev
    waiting = deque([top])
    while waiting:
        directory = waiting.popleft()
        with suppress(OSError):
            # Another file system may be a remote one, or a node's disk, and so may hang.
            if directory in shared or os.lstat(directory).st_dev != device:
                continue
            with os.scandir(directory) as entries:
                for entry in entries:
                    if entry.is_dir(follow_symlinks=False):
                        waiting.append(entry.path)
                    if not entry.is_symlink():
                        yield entry.path
