"""Gives a node its own /tmp, /var/tmp, /run and /dev/shm, with the machine's files.

Each of these directories is covered by a tmpfs, so what the node creates there is its own and ends with the
run. The machine's entries are then put into that tmpfs. Here, "the machine" is the run's copy of its files
(`netns.file_copy`), so sharing an entry changes the real one only if `--share` names it.

Rules
-----
1. A directory is shared, with all that is below it. The store and pytest's `tmp_path` are usually in one.
   The JVM's counters are left out: their files are named by process ids, which repeat in each namespace.
2. A file is copied, so that the node can replace a leftover such as a pid file. A file that is too large, or
   that the user may not read, is shared.
3. A socket or a pipe is left out.
4. An existing file, socket or pipe is shared if `--share` names it, or a process's arguments or environment.
   It is a symbolic link, which the node can still remove in order to create its own.
5. What the machine creates, changes or removes during the run reaches the node when it next starts a
   process. That never replaces what the node has created or changed.
6. A directory that is *common* to a run follows the same rules, but the hub covers it before it creates the
   nodes. They inherit that cover, so they see each other's entries.
7. Clients work for the user, so they have the machine's real directories. They get only the common ones, and
   a cover for the directory that has the nodes' homes. In those, the machine's entries are the real ones.

A file is too large above 1 MB, or after 16 MB of copies. Renaming a private file into a shared directory
fails with EXDEV.
"""

from __future__ import annotations

import os
import re
import shutil
import stat
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from functools import cache
from pathlib import Path

from splitbrain.harness.worlds import linux
from splitbrain.harness.worlds.netns.imports import IMPORTS, record_import

MACHINE = ".splitbrain-machine"
"""The entry of each private directory at which the machine's directory is mounted."""

PUBLISHED = ".splitbrain-run-"
"""The prefix of the machine's entries that hold a run's common directory (`netns.published`)."""

JVM_COUNTERS = "hsperfdata_"
"""The prefix of a directory that every JVM creates and lists."""

_COPY_BYTES_MAX = 1 << 20
_COPIES_BYTES_MAX = 16 << 20
"""The limit of all copies in one directory of one node."""


@cache
def list_temporary_directories() -> Sequence[str]:
    """Return those that this machine has. Symbolic links are resolved, and a parent precedes its child."""
    paths = {os.path.realpath(path) for path in ("/tmp", "/var/tmp", "/run", "/dev/shm")}
    return sorted(filter(os.path.isdir, paths))


def find_named_entries(texts: Iterable[str]) -> set[str]:
    """Return the entries of the temporary directories that the texts name.

    For example, "--socket=/tmp/a.sock" names /tmp/a.sock, and "cat /var/run/db/pid" names /run/db.
    """
    pattern = r"""(?<![\w.}~-])(/tmp|/var/tmp|(?:/var)?/run|/dev/shm)/+([^\s/'"`,;:=&|<>()?]+)"""
    return {
        os.path.join(os.path.realpath(directory), name)
        for text in texts
        for directory, name in re.findall(pattern, text)
    }


def find_entry(path: str) -> str | None:
    """Return the temporary directory that is `path`, or its entry that has `path`, or else None."""
    if os.path.realpath(path) in list_temporary_directories():
        return os.path.realpath(path)
    parent, name = os.path.split(os.path.abspath(path))
    resolved = Path(os.path.realpath(parent), name)
    for directory in reversed(list_temporary_directories()):
        if resolved.is_relative_to(directory):
            return os.path.join(directory, resolved.relative_to(directory).parts[0])
    return None


def is_published(path: str) -> bool:
    """Return whether an entry of the machine belongs to a run, so that no node may get it."""
    with suppress(OSError):
        path = os.path.dirname(os.path.dirname(os.readlink(path)))
    return os.path.basename(path).startswith(PUBLISHED)


class TemporaryDirectories:
    """The private temporary directories of the calling process's mount namespace."""

    def __init__(self, shared: Sequence[str], common: Mapping[str, str | None]) -> None:
        """Mount the common ones, each from the given directory or else as a tmpfs. Raises OSError.

        `shared` has results of `find_entry`.
        """
        self._shared = set(shared)
        self._directories: list[_PrivateDirectory] = []
        self._remaining = [one for one in list_temporary_directories() if one not in common]
        for path in sorted(common):
            self._add(_PrivateDirectory(path, is_common=True, source=common[path]))

    def mount_remaining(self, also_shared: Iterable[str] = ()) -> None:
        """Mount the others, in the new mount namespace of a node or of clients. Raises OSError."""
        self._shared.update(also_shared)
        for path in self._remaining:
            if path not in self._shared:
                self._add(_PrivateDirectory(path))

    def _add(self, directory: _PrivateDirectory) -> None:
        self._directories.append(directory)
        directory.update(self._shared)

    def prepare_process(self, texts: Iterable[str]) -> None:
        """Apply rules 4 and 5 for a process whose arguments and environment values are `texts`."""
        named = self._shared | find_named_entries(texts)
        for directory in self._directories:
            with suppress(OSError):  # the node has unmounted or hidden the machine's directory
                directory.update(named)


class _PrivateDirectory:
    def __init__(self, path: str, *, is_common: bool = False, source: str | None = None) -> None:
        self._path = path
        self._is_common = is_common
        self._mounts: set[str] = set()
        self._machine = os.path.join(path, MACHINE)
        self._seen: dict[str, tuple[int, ...] | None] = {}
        """The version of each of the machine's entries when it was last examined."""
        self._imported: dict[str, tuple[int, int, int]] = {}
        """The identity that each imported entry had in the node's directory, which shows a later change."""
        self._copied_bytes: dict[str, int] = {}
        """The size of each copy."""
        # A recursive bind mount of the covered directory would include its cover. So the tmpfs gets that
        # mount while it is at /proc, a directory that every machine has, and is then moved.
        mode = stat.S_IMODE(os.stat(path).st_mode)
        if source is None:
            linux.mount("tmpfs", "/proc", "tmpfs", linux.MS_NOSUID | linux.MS_NODEV, f"mode={mode:o}")
        else:
            linux.mount(source, "/proc", None, linux.MS_BIND)
        os.makedirs(f"/proc/{MACHINE}", exist_ok=True)  # clients come to a directory that the nodes use
        linux.mount(path, f"/proc/{MACHINE}", None, linux.MS_BIND | linux.MS_REC)
        linux.mount("/proc", path, None, linux.MS_MOVE)

    def update(self, named: set[str]) -> None:
        """Follow the machine's changes, and link the entries whose paths are in `named`."""
        entries = {
            entry.name: entry
            for entry in os.scandir(self._machine)
            if entry.name not in (MACHINE, IMPORTS)
            and (not entry.name.startswith(JVM_COUNTERS) or f"{self._path}/{entry.name}" in named)
            and not (is_published(entry.path) if entry.is_symlink() else entry.name.startswith(PUBLISHED))
        }
        for name in self._seen.keys() - entries:
            del self._seen[name]
            with suppress(OSError):
                self._remove_earlier_import(f"{self._path}/{name}")
        for name, entry in entries.items():
            target = f"{self._path}/{name}"
            with suppress(OSError):  # it has vanished, or is another user's mount
                is_link_due = target in named and not entry.is_dir() and not os.path.islink(target)
                if self._seen.get(name) != (version := _get_version(entry.path)) or is_link_due:
                    self._seen[name] = version
                    is_shared = target in named or self._is_linked(entry, target)
                    if self._remove_earlier_import(target) or self._is_others_mount_point(entry, target):
                        self._import(entry, target, is_named=is_shared)
                        self._imported[target] = _identify(target)

    def _is_linked(self, entry: os.DirEntry[str], target: str) -> bool:
        """Return whether an earlier process has named the entry. That process may still use the link."""
        return os.path.islink(target) and os.readlink(target) == entry.path

    def _is_others_mount_point(self, entry: os.DirEntry[str], target: str) -> bool:
        """Return whether another node has imported the directory. Its mount shows only in its namespace."""
        is_directory = entry.is_dir(follow_symlinks=False) and stat.S_ISDIR(os.lstat(target).st_mode)
        return self._is_common and is_directory and not os.listdir(target)

    def _remove_earlier_import(self, target: str) -> bool:
        """Return whether `target` is free now. It is not if the node has created or changed it."""
        if not os.path.lexists(target):
            return True
        if self._imported.get(target) != _identify(target):
            return False
        if target in self._mounts:
            linux.unmount(target)
            self._mounts.remove(target)
        (os.rmdir if stat.S_ISDIR(os.lstat(target).st_mode) else os.unlink)(target)
        self._copied_bytes.pop(target, None)
        return True

    def _import(self, entry: os.DirEntry[str], target: str, *, is_named: bool) -> None:
        if entry.is_symlink():
            os.symlink(os.readlink(entry), target)
        elif entry.is_dir():
            os.makedirs(target, exist_ok=True)
            linux.mount(entry.path, target, None, linux.MS_BIND | linux.MS_REC)
            self._mounts.add(target)
        elif not is_named and self._may_copy(entry):
            shutil.copy2(entry, target)
            record_import(target)
            self._copied_bytes[target] = entry.stat().st_size
        elif is_named or entry.is_file():
            os.symlink(entry.path, target)

    def _may_copy(self, entry: os.DirEntry[str]) -> bool:
        room = min(_COPY_BYTES_MAX, _COPIES_BYTES_MAX - sum(self._copied_bytes.values()))
        return entry.is_file() and entry.stat().st_size <= room and os.access(entry, os.R_OK)


def _get_version(path: str) -> tuple[int, ...] | None:
    """Return a value that differs when an import is out of date. A new file may reuse an inode."""
    if not os.path.lexists(path):
        return None
    found = os.lstat(path)
    return (
        (found.st_ino,) if stat.S_ISDIR(found.st_mode) else (found.st_ino, found.st_ctime_ns, found.st_size)
    )


def _identify(path: str) -> tuple[int, int, int]:
    """Return a value that differs after the path is replaced, or after a write to a copied file."""
    found = os.lstat(path)
    is_copy = stat.S_ISREG(found.st_mode) and found.st_dev == os.lstat(os.path.dirname(path)).st_dev
    return found.st_dev, found.st_ino, found.st_mtime_ns if is_copy else 0
