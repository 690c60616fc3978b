"""Copies the user's files for a Compose run, with their owners, modes and times.

It runs as root in a container of its own, so it reads what the project's containers could read, on any
engine. The originals are mounted read-only at `SOURCES`/0, `SOURCES`/1 and so on. Its argument is a JSON list
with the keyword arguments of `copy_tree` for each, and it prints a JSON list of their `Outcome`s.
"""

from __future__ import annotations

import json
import os
import shutil
import stat
import sys
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path
from typing import Literal, NamedTuple

SOURCES = "/sources"
COPIES = "/copies"
BYTES_MAX = 2 << 30
"""The size of the largest source. Every trial of a hunt makes its own copy."""
_PASSES_MAX = 5

Outcome = Literal["copied", "changing", "missing", "special", "too large", "symlink"]


class _FileState(NamedTuple):
    mode: int
    owner: int
    group: int
    size: int
    changed_ns: int


def main() -> None:
    outcomes = [
        copy_tree(Path(SOURCES, str(number)), Path(COPIES, str(number)), **arguments)
        for number, arguments in enumerate(json.loads(sys.argv[1]))
    ]
    sys.stdout.write(f"{json.dumps(outcomes)}\n")


def copy_tree(source: Path, target: Path, mounted: Collection[str], skipped: Collection[str]) -> Outcome:
    """Copy a file or a directory, without sockets, devices and the relative paths in `skipped`.

    `mounted` has the relative paths that will be mounted. A missing one becomes a directory, as in Docker.
    """
    for path in (source / one for one in mounted):
        if path.resolve() != path:  # the engine would follow it out of the copy
            return "symlink"
        if path.exists() and not (path.is_file() or path.is_dir()):
            return "special"
    outcome = _copy_until_unchanged(source, target, skipped) if source.exists() else "missing"
    for path in (target / one for one in mounted):
        if not path.exists():
            path.mkdir(parents=True)
    return outcome


def _copy_until_unchanged(source: Path, target: Path, skipped: Collection[str]) -> Outcome:
    """Copy what has changed until nothing has. The copy of a live database is then as after a crash."""
    copied: dict[str, _FileState] = {}
    for _ in range(_PASSES_MAX):
        if (files := _list_files(source, skipped)) is None:
            return "too large"
        if files == copied:
            return "copied"
        for name, state in reversed(copied.items()):
            with suppress(FileNotFoundError):
                if not stat.S_ISDIR(state.mode):
                    if files.get(name) != state:
                        (target / name).unlink()
                elif name not in files or not stat.S_ISDIR(files[name].mode):
                    (target / name).rmdir()
        for name, state in files.items():
            if copied.get(name) != state:
                with suppress(FileNotFoundError):  # the next pass sees that it is gone
                    _copy_file(source / name, target / name, state)
        copied = files
    return "changing"


def _list_files(source: Path, skipped: Collection[str]) -> dict[str, _FileState] | None:
    """Return the files by relative path, each after its directory, or None if they are too large."""
    files, pending, size = {}, ["."], 0
    while pending and size <= BYTES_MAX:
        name = os.path.normpath(pending.pop())
        with suppress(FileNotFoundError):
            found = (source / name).lstat()
            if name in skipped or stat.S_IFMT(found.st_mode) in (stat.S_IFSOCK, stat.S_IFBLK, stat.S_IFCHR):
                continue
            files[name] = _FileState(
                found.st_mode, found.st_uid, found.st_gid, found.st_size, found.st_ctime_ns
            )
            size += found.st_size
            if stat.S_ISDIR(found.st_mode):
                pending += [f"{name}/{child}" for child in os.listdir(source / name)]
    return files if size <= BYTES_MAX else None


def _copy_file(source: Path, target: Path, state: _FileState) -> None:
    if stat.S_ISDIR(state.mode):
        target.mkdir(exist_ok=True)
    elif stat.S_ISFIFO(state.mode):
        os.mkfifo(target)
    else:
        shutil.copyfile(source, target, follow_symlinks=False)
    os.lchown(target, state.owner, state.group)  # first, because it clears the set-user-ID bit
    shutil.copystat(source, target, follow_symlinks=False)
