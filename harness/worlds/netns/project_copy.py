"""Really copies those parts of a project which an overlay in a user namespace cannot change.

Such an overlay cannot rename a directory of its lower layer (overlayfs.rst: `userxattr` excludes
`redirect_dir`). Nor can it copy up an entry whose owner or group the namespace lacks, such as a file of the
user's second group. This module calls such an entry *foreign*.

Rules
-----
1. A directory can be renamed if it is copied with all that is below it. Those nearest to the project's top
   come first, and among them the smallest, until `ENTRIES_MAX` or `BYTES_MAX` is reached.
2. Installed packages, git's data and stores are left to the overlay, because they would use up the limit.
3. Of the rest, the foreign directories are created, and the writable foreign files are copied, the smallest
   first. They have the same limit again.
4. A copy follows the machine's changes, unless a node has changed it.
"""

from __future__ import annotations

import os
import shutil
import stat
from collections import deque
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

ENTRIES_MAX = 2000
BYTES_MAX = 64 << 20

_SEARCHED_MAX = 20_000
"""How many entries each of the rules 1 and 3 examines, so that a large project does not delay the start."""
_SKIPPED_NAMES = (".git", "node_modules")
_SKIPPED_MARKERS = ("pyvenv.cfg", "conda-meta", "splitbrain-store.txt")
_STAGED_NAME = ".splitbrain-copy"

_Version = tuple[int, ...] | None


class _Size(NamedTuple):
    entries: int
    total_bytes: int


@dataclass
class CopyPlan:
    """The paths to copy. None of them is below one of the `trees`."""

    trees: list[str] = field(default_factory=list)
    """The directories of rule 1."""
    directories: list[str] = field(default_factory=list)
    """The directories of rule 3."""
    files: list[str] = field(default_factory=list)
    """The files of rule 3."""


def is_foreign(path: str | Path) -> bool:
    found = os.lstat(path)
    return (found.st_uid, found.st_gid) != (os.geteuid(), os.getegid())


def is_skipped(directory: str) -> bool:
    """Return whether rule 2 applies."""
    if os.path.basename(directory) in _SKIPPED_NAMES:
        return True
    return any(os.path.lexists(f"{directory}/{name}") for name in _SKIPPED_MARKERS)


def plan_copies(
    projects: Iterable[str], mounts: Collection[str], excluded: Collection[str], *, has_all_users: bool
) -> CopyPlan:
    """Apply the rules 1 to 3. The paths in `excluded` are neither copied nor entered."""
    tops = [one for one in projects if not any(Path(one).is_relative_to(other) for other in excluded)]
    plan = CopyPlan(_TreeChooser(mounts, excluded).choose(tops))
    if not has_all_users:
        _add_foreign_entries(plan, tops, {*excluded, *plan.trees})
    return plan


class _TreeChooser:
    """The search of rule 1."""

    def __init__(self, mounts: Collection[str], excluded: Collection[str]) -> None:
        self._excluded = excluded
        fixed = map(Path, (*mounts, *excluded))
        self._unmovable = {str(one) for path in fixed for one in (path, *path.parents)}
        self._room = _Size(ENTRIES_MAX, BYTES_MAX)
        self._searched = 0

    def choose(self, parents: list[str]) -> list[str]:
        chosen: list[str] = []
        while parents and self._searched < _SEARCHED_MAX:
            level = sorted({child for parent in parents for child in self._list_candidates(parent)})
            sizes = {path: size for path in level if (size := self._measure(path))}
            for path in sorted(sizes, key=sizes.__getitem__):
                if self._has_room(size := sizes[path]):
                    chosen.append(path)
                    self._room = _Size(
                        self._room.entries - size.entries, self._room.total_bytes - size.total_bytes
                    )
            parents = sorted({*level}.difference(chosen))
        return chosen

    def _has_room(self, size: _Size) -> bool:
        return size.entries <= self._room.entries and size.total_bytes <= self._room.total_bytes

    def _list_candidates(self, parent: str) -> Iterator[str]:
        for entry in _scan(parent):
            self._searched += 1
            if self._searched > _SEARCHED_MAX:
                return
            is_directory = entry.is_dir(follow_symlinks=False)
            if is_directory and entry.path not in self._excluded and not is_skipped(entry.path):
                yield entry.path

    def _measure(self, directory: str) -> _Size | None:
        """Return None if the directory cannot be copied as a whole."""
        if directory in self._unmovable:
            return None
        size = _Size(1, 0)
        waiting = [directory]
        try:
            while waiting:
                with os.scandir(waiting.pop()) as entries:
                    for entry in entries:
                        self._searched += 1
                        length = 0
                        if entry.is_dir(follow_symlinks=False):
                            waiting.append(entry.path)
                        else:
                            length = entry.stat(follow_symlinks=False).st_size
                        size = _Size(size.entries + 1, size.total_bytes + length)
                        if not self._has_room(size):
                            return None
        except OSError:
            return None
        return size


def _add_foreign_entries(plan: CopyPlan, tops: Iterable[str], excluded: Collection[str]) -> None:
    sizes: dict[str, int] = {}
    for entry in _walk_by_priority(tops, excluded):
        with suppress(OSError):  # it has vanished
            if not is_foreign(entry.path):
                # The overlay can copy it up only if its foreign parents are there.
                if is_foreign(parent := os.path.dirname(entry.path)) and not os.access(parent, os.W_OK):
                    plan.directories.append(parent)
            elif entry.is_symlink():
                sizes[entry.path] = 0
            elif entry.is_dir() and os.access(entry, os.W_OK):
                plan.directories.append(entry.path)
            elif entry.is_file() and os.access(entry, os.R_OK | os.W_OK):
                sizes[entry.path] = entry.stat().st_size
    plan.directories = [*dict.fromkeys(plan.directories)][:ENTRIES_MAX]
    room = BYTES_MAX
    for path in sorted([*sizes][:ENTRIES_MAX], key=sizes.__getitem__):
        room -= sizes[path]
        if room >= 0:
            plan.files.append(path)


def _walk_by_priority(tops: Iterable[str], excluded: Collection[str]) -> Iterator[os.DirEntry[str]]:
    """Yield entries breadth first. Of the directories of rule 2, only git's is entered, and that at once."""
    waiting = deque(tops)
    searched = 0
    while waiting and searched < _SEARCHED_MAX:
        for entry in _scan(waiting.popleft()):
            searched += 1
            if entry.path in excluded:
                continue
            yield entry
            if entry.is_dir(follow_symlinks=False) and (entry.name == ".git" or not is_skipped(entry.path)):
                waiting.append(entry.path)


def _scan(directory: str) -> Iterator[os.DirEntry[str]]:
    with suppress(OSError), os.scandir(directory) as entries:
        yield from entries


class Copies:
    """The real copies of a run, which follow the machine's files (rule 4)."""

    def __init__(self, root: str) -> None:
        """`root` is the directory below which the nodes' view of the machine's paths will be mounted."""
        self._root = root
        self._originals: dict[str, _Version] = {}
        """The version that each of the machine's paths had when it was last examined."""
        self._copies: dict[str, _Version] = {}
        """The version that this class gave each copy."""

    def __bool__(self) -> bool:
        return bool(self._originals)

    def add(self, path: str, target: str) -> None:
        """Copy the entry at `path`, with all that is below it, to the free path `target`. Raises OSError."""
        found = os.lstat(path)
        if stat.S_ISDIR(found.st_mode):
            os.mkdir(target)
            for name in os.listdir(path):
                with suppress(FileNotFoundError):
                    self.add(f"{path}/{name}", f"{target}/{name}")
        elif stat.S_ISLNK(found.st_mode):
            os.symlink(os.readlink(path), target)
        elif stat.S_ISREG(found.st_mode):
            _copy_content(path, target)
        elif stat.S_ISFIFO(found.st_mode) or stat.S_ISSOCK(found.st_mode):
            os.mknod(target, found.st_mode)  # it does not lead to the machine's program
        else:
            raise PermissionError(f"{path} is a device")
        if (found.st_uid, found.st_gid) != (os.geteuid(), os.getegid()):
            with suppress(OSError):  # the user namespace lacks the owner
                os.chown(target, found.st_uid, found.st_gid, follow_symlinks=False)
        if not stat.S_ISLNK(found.st_mode):
            os.chmod(target, stat.S_IMODE(found.st_mode))
        os.utime(target, ns=(found.st_atime_ns, found.st_mtime_ns), follow_symlinks=False)
        self._originals[path] = _describe_original(found)
        self._copies[path] = _read_version(target, _describe_copy)

    def forget(self, top: str) -> None:
        """Stop following a path whose copy could not be completed."""
        for path in [one for one in self._originals if Path(one).is_relative_to(top)]:
            del self._originals[path]
            del self._copies[path]

    def is_unchanged(self, path: str) -> bool:
        """Return whether the path has a copy that no node has changed."""
        return path in self._copies and self._copies[path] == _read_version(self._root + path, _describe_copy)

    def follow_machine(self) -> None:
        """Apply rule 4."""
        versions = {path: _read_version(path, _describe_original) for path in self._originals}
        changed = sorted(path for path, version in versions.items() if version != self._originals[path])
        for path in reversed(changed):  # a directory's entries are removed before it
            self._originals[path] = versions[path]
            with suppress(OSError):  # the machine or a node is changing it
                self._update(path)

    def _update(self, path: str) -> None:
        target = self._root + path
        parent = os.path.dirname(target)
        # A link that a node has put in a directory's place would lead this process out of the copy.
        if os.path.realpath(parent) != parent:
            return
        if _is_directory(path) and _is_directory(target):
            for name in os.listdir(path):
                if not os.path.lexists(f"{target}/{name}") and self._copies.get(f"{path}/{name}") is None:
                    with suppress(OSError):
                        self._replace(f"{path}/{name}")
        elif self.is_unchanged(path):
            if _is_directory(target):
                os.rmdir(target)
            elif os.path.lexists(target) and (_is_directory(path) or not os.path.lexists(path)):
                os.unlink(target)
            if os.path.lexists(path):
                self._replace(path)
            else:
                self._copies[path] = None

    def _replace(self, path: str) -> None:
        """Copy an entry so that no node sees a part of a file."""
        target = self._root + path
        if _is_directory(path):
            self.add(path, target)
            return
        staged = os.path.join(os.path.dirname(target), _STAGED_NAME)
        try:
            self.add(path, staged)
            os.rename(staged, target)
        finally:
            Path(staged).unlink(missing_ok=True)


def _copy_content(path: str, target: str) -> None:
    os.mknod(target, stat.S_IFREG | 0o600)  # unlike `copyfile`, this refuses a link at the target
    shutil.copyfile(path, target)


def _is_directory(path: str) -> bool:
    return os.path.isdir(path) and not os.path.islink(path)


def _describe_original(found: os.stat_result) -> _Version:
    return found.st_ino, found.st_ctime_ns, found.st_size


def _describe_copy(found: os.stat_result) -> _Version:
    """Leave out the inode, which an overlay may number differently, and the times of a directory."""
    if stat.S_ISDIR(found.st_mode):
        return (found.st_mode,)
    return found.st_mode, found.st_mtime_ns, found.st_size


def _read_version(path: str, describe: Callable[[os.stat_result], _Version]) -> _Version:
    try:
        return describe(os.lstat(path))
    except OSError:
        return None
