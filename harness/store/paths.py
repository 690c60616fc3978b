"""Keeps the names and symbolic links of a store from reaching the user's other files."""

from __future__ import annotations

import os
import re
import stat
from collections.abc import Iterator
from contextlib import contextmanager
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Annotated

import msgspec

from splitbrain.harness.store.errors import StoreError

TEMPORARY_SUFFIX = ".splitbrain-tmp"
LOGS = "logs.js"
"""The file of a run from which its report takes the logs of a user's programs."""
PYTEST_LOG = "pytest.log"
"""The file of a run that has the output of a night's pytest test."""

PRIVATE = (
    *("nodes", LOGS, "history.jsonl", "history.columns", "calls.json", "protocol.jsonl", "redactions.jsonl"),
    *(
        "violation.json",
        "adapter.py",
        "workload.py",
        "scenario.json",
        "scenario.small.json",
        "script.json",
        "script.small.json",
    ),
    *("*.image", "images-*", "night.json", "output", PYTEST_LOG),
)
"""The names of the files and directories that may hold secrets. No other file of a store may."""

_NAME_BYTES_MAX = 255
_COMPONENT = r"(?!\.\.?(?:/|\Z))[^/\x00]{1,255}"

RunPath = Annotated[str, msgspec.Meta(pattern=rf"\A{_COMPONENT}(?:/{_COMPONENT})?\Z")]
"""A run's directory, relative to its store: "register-partition/20261217T213629"."""
Stamp = Annotated[str, msgspec.Meta(pattern=r"\A[0-9]{8}T[0-9]{6}(?:-[0-9]{1,9})?\Z")]
"""The name of a run's or a night's directory."""

_is_trusted = False


@contextmanager
def allow_external_symlinks(is_trusted: bool) -> Iterator[None]:
    """Within a block, allow symbolic links that point outside the store, if `is_trusted`. This affects all
    threads."""
    global _is_trusted
    before, _is_trusted = _is_trusted, is_trusted
    try:
        yield
    finally:
        _is_trusted = before


def is_file_name(name: str) -> bool:
    """Return whether a name from a stored file can be that of a directory's entry, and so stays inside it."""
    return bool(re.fullmatch(_COMPONENT, name)) and len(name.encode(errors="replace")) <= _NAME_BYTES_MAX


def is_inside(path: Path, directory: Path) -> bool:
    """Return whether the path is in the directory, after following all symbolic links."""
    return Path(os.path.realpath(path)).is_relative_to(os.path.realpath(directory))


def may_open_path(path: Path, directory: Path) -> bool:
    """Return whether `path`, after following symbolic links, is inside `directory` and so may be opened.

    While `allow_external_symlinks` is in effect, any path may be opened.
    """
    return _is_trusted or is_inside(path, directory)


def require_safe_path(path: Path) -> Path:
    """Check that a path in the store is safe to open, and return it. The path need not exist.

    Raises StoreError if the path is an untrusted symbolic link that points outside its directory, or if it is
    a pipe or a device, which could block.
    """
    if os.path.islink(path) and not may_open_path(path, path.parent):
        raise StoreError(
            f"{path}: it is a link that leaves its directory; if you trust this store, add --trust"
        )
    if _is_pipe_or_device(path):
        raise StoreError(f"{path}: it is not a regular file")
    return path


def _is_pipe_or_device(path: Path) -> bool:
    try:
        return stat.S_IFMT(path.stat().st_mode) in (stat.S_IFIFO, stat.S_IFCHR, stat.S_IFBLK)
    except OSError:
        return False


def require_safe_directory_entries(directory: Path) -> None:
    """Raise StoreError if any file directly in `directory` is unsafe to open (see `require_safe_path`).

    A directory that does not exist passes.
    """
    try:
        entries = sorted(directory.iterdir())
    except OSError:
        return
    for entry in entries:
        require_safe_path(entry)


def choose_temporary_path(path: Path) -> Path:
    """Return an unused name beside `path`, for the file that will replace it."""
    return path.with_name(f".{os.urandom(8).hex()}{TEMPORARY_SUFFIX}")


def open_privately(path: str, flags: int) -> int:
    """An opener for `open` that creates a file which only its owner can read."""
    return os.open(path, flags | os.O_NOFOLLOW, 0o600)


def write_atomically(path: Path, data: bytes) -> None:
    """Replace a file atomically, without writing through a symbolic link. Raises OSError.

    Only its owner can read a file that has a name in `PRIVATE`.
    """
    temporary = choose_temporary_path(path)
    is_private = any(fnmatchcase(path.name, name) for name in PRIVATE)
    try:
        with open(temporary, "wb", opener=open_privately if is_private else None) as file:
            file.write(data)
        temporary.replace(path)
    except OSError:
        temporary.unlink(missing_ok=True)
        raise
