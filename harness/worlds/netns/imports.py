"""Records which files of a private temporary directory are copies of the machine's.

A node's init makes the copies, and the hub later asks about them. By then, the machine may have changed or
removed the originals. So the record is a file in that directory, with one line for each copy.
"""

from __future__ import annotations

import os

IMPORTS = ".splitbrain-imports"
"""The name of the record."""


def record_import(path: str) -> None:
    """Note that the file at `path` has just been copied from the machine. Raises OSError."""
    record = os.path.join(os.path.dirname(path), IMPORTS)
    with open(record, "ab", opener=_open_file) as file:
        file.write(_describe(path) + b"\n")


def remove_imports(directory: str, paths: list[str]) -> list[str]:
    """Return the paths below `directory` that still exist, and are not its unchanged copies."""
    try:
        with open(os.path.join(directory, IMPORTS), "rb", opener=_open_file) as file:
            imports = set(file.read().splitlines())
    except OSError:  # nothing was copied
        imports = set()
    kept = []
    for path in paths:
        try:
            if _describe(directory + path) not in imports:
                kept.append(path)
        except OSError:  # the copy has followed the machine's removal
            continue
    return kept


def _describe(path: str) -> bytes:
    found = os.lstat(path)
    return b"%d %d %d" % (found.st_ino, found.st_mtime_ns, found.st_size)


def _open_file(path: str, flags: int) -> int:
    """Open the record without following a link or waiting on a pipe, because a node can replace it."""
    return os.open(path, flags | os.O_NOFOLLOW | os.O_NONBLOCK, 0o600)
