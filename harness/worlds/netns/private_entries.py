"""Lists what a node has created in its private temporary directories, from outside its namespaces.

Pid files are left out, and so are files that the node holds open and has never read, such as logs.
A lock file and a mapped file count as read, because they serve their purpose without that.
"""

from __future__ import annotations

import ctypes
import os
import stat
import struct
from collections.abc import Iterator
from contextlib import suppress
from glob import glob
from itertools import islice
from pathlib import Path

from splitbrain.harness.worlds.netns.imports import IMPORTS, remove_imports
from splitbrain.harness.worlds.netns.temporary import JVM_COUNTERS, MACHINE, list_temporary_directories

_ENTRIES_MAX = 50
"""The limit for each entry of a temporary directory, and for the number of those entries."""
_STATX_BTIME, _AT_FDCWD, _AT_SYMLINK_NOFOLLOW = 0x800, -100, 0x100

_libc = ctypes.CDLL(None)

Row = tuple[str, str, bool]
"""The `path`, `kind` and `was_read` of a `PrivateEntry`."""


def list_private_entries(init_pid: int) -> list[Row]:
    """Return the entries of the node whose init has this pid. The node may change them meanwhile."""
    root = f"/proc/{init_pid}/root"
    tops: list[tuple[str, int]] = []
    for directory in list_temporary_directories():
        with suppress(OSError):
            if not os.path.isdir(f"{root}{directory}/{MACHINE}"):  # it is the machine's
                continue
            device = os.stat(root + directory).st_dev
            names = sorted(one for one in os.listdir(root + directory) if _is_own(root + directory, one))
            created = remove_imports(root + directory, [f"/{name}" for name in names])
            tops += [(directory + path, device) for path in created[:_ENTRIES_MAX]]
    if not tops:
        return []
    opened, used = list_open_files(root)
    rows = (row for top, device in tops for row in islice(_walk(root, top, device, used), _ENTRIES_MAX))
    return [(path, kind, was_read) for path, kind, was_read in rows if was_read or path not in opened]


def _is_own(directory: str, name: str) -> bool:
    """Return False for a mount, link or unchanged copy of one of the machine's entries."""
    if name in (MACHINE, IMPORTS) or name.startswith(JVM_COUNTERS):
        return False
    try:
        found, original = os.lstat(f"{directory}/{name}"), os.lstat(f"{directory}/{MACHINE}/{name}")
    except OSError:
        return True
    return (found.st_mtime_ns, found.st_size) != (original.st_mtime_ns, original.st_size)


def _walk(root: str, path: str, device: int, used: set[str]) -> Iterator[Row]:
    with suppress(OSError):
        found = os.lstat(root + path)
        if found.st_dev != device:
            return
        birth_ns = read_birth_time_ns(root + path)
        if birth_ns is not None and found.st_mtime_ns < birth_ns:  # a copy, whose original may be gone
            return
        was_read = found.st_atime_ns != birth_ns
        if stat.S_ISSOCK(found.st_mode) or stat.S_ISFIFO(found.st_mode):
            # Nodes that all create one pipe may mean to meet there. Each binds a socket for itself.
            yield path, "channel", stat.S_ISFIFO(found.st_mode)
        elif stat.S_ISREG(found.st_mode):
            has_pid = _is_pid_file(root, path, found)
            is_lock = path.endswith(("lock", ".lck")) and (has_pid or not found.st_size)
            if is_lock or (path in used and not path.endswith("pid")):
                yield path, "file", True
            elif not has_pid:
                yield path, "file", was_read
        elif stat.S_ISDIR(found.st_mode):
            if was_read:
                yield path, "directory", True
            for name in sorted(os.listdir(root + path)):
                yield from _walk(root, f"{path}/{name}", device, used)


def _is_pid_file(root: str, path: str, found: os.stat_result) -> bool:
    """Return whether the file has only a number, which is a running process's unless the name ends in pid."""
    if not 0 < found.st_size <= len("4194304\n"):
        return False
    with open(os.open(root + path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK), "rb") as file:
        text = file.read(found.st_size).strip()
    return text.isdigit() and (path.endswith("pid") or os.path.exists(f"{root}/proc/{int(text)}"))


def read_birth_time_ns(path: str) -> int | None:
    """Return when the file was created, which is its access time until it is read. A tmpfs has no such time
    before Linux 5.18."""
    buffer = ctypes.create_string_buffer(256)  # struct statx, which is the same on all architectures
    statx = getattr(_libc, "statx", None)
    if statx is None or statx(_AT_FDCWD, os.fsencode(path), _AT_SYMLINK_NOFOLLOW, _STATX_BTIME, buffer):
        return None
    mask, seconds, nanoseconds = struct.unpack_from("=I76xqI", buffer)
    return int(seconds * 10**9 + nanoseconds) if mask & _STATX_BTIME else None


def list_open_files(root: str) -> tuple[set[str], set[str]]:
    """Return the paths that the node holds open, and those that it has locked or mapped as shared memory."""
    opened, used = set(), set()
    directories = tuple(list_temporary_directories())
    for process in map(Path, glob(f"{root}/proc/[0-9]*")):
        for descriptor in glob(f"{process}/fd/*"):
            with suppress(OSError):
                opened.add(path := os.readlink(descriptor))
                details = process / "fdinfo" / os.path.basename(descriptor)
                if path.startswith(directories) and b"\nlock:" in details.read_bytes():
                    used.add(path)
        with suppress(OSError):
            mappings = (line.split(maxsplit=5) for line in (process / "maps").read_bytes().splitlines())
            used |= {os.fsdecode(one[-1]) for one in mappings if one[1].endswith(b"s")}
    return opened, used
