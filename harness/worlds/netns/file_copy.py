"""A private copy of the machine's files, which becomes the root directory of a run's nodes or clients.

The copy consists of overlay file systems whose changes are kept in memory. A socket or a pipe that is seen
through an overlay does not lead to the machine's program.

Rules
-----
1. A user namespace cannot put an overlay on a directory that has mounts below it. Such a directory is
   *rebuilt*: each subdirectory follows these rules, and the files are copied, the smallest first. A mount
   point cannot be removed or renamed, so the project's small subdirectories are then rebuilt too.
2. A file that is too large for that, and a directory whose file system has no overlays, is read-only.
3. An overlay cannot copy a directory whose owner or group the user namespace lacks. Such directories are
   created in advance if they lead to a path that the run names, or to a writable directory near the root.
4. /sys and the character devices are the machine's. Block devices and its pseudo-terminals are left out.
5. An overlay caches the names that it has looked up. It sees the machine's later changes after `refresh`,
   whereas a rebuilt directory never does.
6. Clients have a second layer, above that of the nodes, so that their files can be kept (`client_files`).

The process that creates a copy stays outside it. A child's mount namespace keeps no other mount.
"""

from __future__ import annotations

import os
import re
import shutil
import stat
import tempfile
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from itertools import islice
from pathlib import Path
from typing import Literal

from splitbrain.harness.worlds import linux

_STAGE = "/proc/fs"
"""Where the copy is assembled. Every machine has this directory, and no run needs it."""

_COPIES_BYTES_MAX = 4 << 20
"""The limit of the files that are copied in one rebuilt directory."""
_NAMED_COPIES_BYTES_MAX = 64 << 20
"""The same for a directory that the run names, such as the project."""
_SMALL_ENTRIES_MAX = 200
"""The limit of a small subdirectory, with all that is below it."""
_SEARCH_DEPTH = 3
"""How far from the root rule 3 searches, as for /var/lib/app."""

_Kind = Literal["overlay", "read-only", "machine", "terminals"]


def list_bound_sockets() -> list[str]:
    """Return the paths of the Unix sockets in the calling process's network namespace."""
    rows = (line.split(maxsplit=7) for line in Path("/proc/net/unix").read_bytes().splitlines())
    return sorted({os.fsdecode(row[7]) for row in rows if row[7:] and row[7].startswith(b"/")})


class Layer:
    """A tree of overlays that have the same users: a run's nodes, or its clients."""

    def __init__(self, name: str, sockets: Sequence[str]) -> None:
        self._directory = f"{_STAGE}/{name}"
        self._sockets = sockets
        self._tree = f"{self._directory}/tree"
        """Has only the copy, so no other mount covers an overlay."""
        self.root = f"{self._directory}/root"
        self.changes: dict[str, str] = {}
        """The upper directory of the overlay on each path."""
        self.read_only: list[str] = []
        """The paths of rule 2 that the user could write to."""
        os.makedirs(self._tree)
        os.mkdir(self.root)

    def open(self, shared: Iterable[str]) -> None:
        """Create `root`, with the machine's own files at the `shared` paths. Raises OSError."""
        linux.mount(self._tree, self.root, None, linux.MS_BIND | linux.MS_REC)
        for path in sorted(shared):
            if not os.path.lexists(self.root + path):  # a socket or a device that was left out
                os.mknod(self.root + path)
            self.bind(path, path)

    def bind(self, source: str, path: str) -> None:
        linux.mount(source, self.root + path, None, linux.MS_BIND | linux.MS_REC)

    @contextmanager
    def visit(self) -> Iterator[None]:
        """Make the copy the calling process's root directory for the duration of the block."""
        root, working = (os.open(path, os.O_PATH) for path in ("/", "."))
        os.chroot(self.root)
        try:
            yield
        finally:
            os.fchdir(root)
            os.chroot(".")
            os.fchdir(working)
            os.close(root)
            os.close(working)

    def enter(self) -> None:
        """Make the copy the root of the calling process's new mount namespace. Raises OSError.

        The caller has mounted a /proc in it.
        """
        machine = os.open("/", os.O_PATH)
        os.chdir(self.root)
        linux.pivot_root(".", ".")
        os.fchdir(machine)
        os.close(machine)
        linux.mount("none", ".", None, linux.MS_REC | linux.MS_SLAVE)  # or other namespaces would lose mounts
        linux.unmount(".")
        os.chdir("/")

    def refresh(self) -> None:
        """Apply rule 5."""
        for path in self.changes:
            with suppress(OSError):  # the machine has removed the directory
                linux.mount("none", self._tree + path, None, linux.MS_REMOUNT)

    def _mount(self, path: str, kind: _Kind, lowers: Sequence[str], created: Iterable[Path] = ()) -> None:
        target = self._tree + path
        if kind == "terminals":
            linux.mount("devpts", target, "devpts", 0, "newinstance,ptmxmode=666")
        elif kind == "machine":
            linux.mount(path, target, None, linux.MS_BIND | linux.MS_REC)
        elif kind == "read-only":
            self._mount_read_only(lowers[-1], path)
        else:
            try:
                self._mount_overlay(lowers, path, created)
            except OSError:
                self._mount_read_only(lowers[-1], path)
                for socket in map(os.path.realpath, self._sockets):
                    if Path(socket).is_relative_to(path) and Path(self._tree + socket).is_socket():
                        linux.mount(os.devnull, self._tree + socket, None, linux.MS_BIND)

    def _mount_overlay(self, lowers: Sequence[str], path: str, created: Iterable[Path]) -> None:
        directory = tempfile.mkdtemp(dir=self._directory)
        upper, work = f"{directory}/upper", f"{directory}/work"
        os.mkdir(work)
        _create_directory_like(lowers[0], upper)
        for one in created:
            with suppress(OSError):  # it has vanished
                _create_directory_like(str(one), f"{upper}/{one.relative_to(path)}")
        names = ":".join(re.sub(r"([,:\\])", r"\\\1", one) for one in lowers)
        options = f"lowerdir={names},upperdir={upper},workdir={work},userxattr,index=off,xino=off"
        linux.mount("overlay", self._tree + path, "overlay", 0, options)
        self.changes[path] = upper

    def _mount_read_only(self, source: str, path: str) -> None:
        target = self._tree + path
        # A user namespace may not clear these flags. statvfs(3) and mount(2) give them the same values.
        locked = os.statvfs(source).f_flag & (os.ST_NOSUID | os.ST_NODEV | os.ST_NOEXEC)
        linux.mount(source, target, None, linux.MS_BIND)
        linux.mount("none", target, None, linux.MS_REMOUNT | linux.MS_BIND | linux.MS_RDONLY | locked)
        if os.access(path, os.W_OK) and not Path(path).is_char_device():
            self.read_only.append(path)


class FileCopy(Layer):
    """The nodes' layer, which lies directly on the machine's files."""

    def __init__(self, shared: Iterable[str], named: Iterable[str], sockets: Sequence[str]) -> None:
        """Create the copy in the calling process's private mount namespace. Raises OSError.

        `named` has paths at which the run probably writes, and `sockets` the result of `list_bound_sockets`.
        """
        self._types = _read_mount_types()
        self._shared = {*map(os.path.realpath, shared)}
        self._named = {os.path.realpath(one) for one in named if os.path.exists(one)} | self._shared
        self._above_mounts = {str(parent) for one in self._types for parent in Path(one).parents} | {"/"}
        self._known = {str(one) for path in self._named for one in (Path(path), *Path(path).parents)}
        self._has_all_users = Path("/proc/self/uid_map").read_text().split()[2:] != ["1"]
        self._mounts: list[tuple[str, _Kind]] = []
        linux.mount("tmpfs", _STAGE, "tmpfs", 0, "mode=755")
        super().__init__("nodes", sockets)
        self._base = f"{self._directory}/base"
        """Has the rebuilt directories, and the mount points of everything else."""
        _create_directory_like("/", self._base)
        linux.mount(self._base, self._tree, None, linux.MS_BIND)
        self._rebuild("/")
        self.open(self._shared)

    def create_client_layer(self) -> Layer:
        """Apply rule 6. Raises OSError."""
        layer = Layer("clients", self._sockets)
        layer._mount("/", "overlay", [self._base])
        for path, kind in self._mounts:
            with suppress(OSError):  # the machine has removed it
                layer._mount(path, kind, [*filter(None, [self.changes.get(path)]), path])
        layer.open(self._shared)
        return layer

    def _rebuild(self, directory: str) -> None:
        try:
            names = set(os.listdir(directory))
        except OSError:  # the user may still pass through it
            paths = map(Path, {*self._known, *self._above_mounts, *self._types})
            names = {one.name for one in paths if str(one.parent) == directory}
        entries = {}
        for path in (os.path.join(directory, name) for name in names):
            with suppress(OSError):
                entries[path] = os.lstat(path)
        room = _NAMED_COPIES_BYTES_MAX if directory in self._named else _COPIES_BYTES_MAX
        for path, found in sorted(entries.items(), key=lambda item: item[1].st_size):
            room -= found.st_size if stat.S_ISREG(found.st_mode) else 0
            with suppress(OSError):  # it has vanished
                self._add(path, found.st_mode, may_copy=room >= 0)

    def _add(self, path: str, mode: int, *, may_copy: bool) -> None:
        target = self._base + path
        if path == "/dev/ptmx":
            os.symlink("pts/ptmx", target)
        elif stat.S_ISLNK(mode):
            os.symlink(os.readlink(path), target)
        elif stat.S_ISDIR(mode):
            _create_directory_like(path, target)
            self._add_directory(path)
        elif stat.S_ISREG(mode) and may_copy and os.access(path, os.R_OK):
            shutil.copy2(path, target)
            _copy_owner(path, target)
        elif stat.S_ISREG(mode) or stat.S_ISCHR(mode):
            os.mknod(target)
            self._add_mount(path, "read-only")  # a device can still be written

    def _add_directory(self, path: str) -> None:
        has_devices = Path(path).is_relative_to("/dev") and not Path(path).is_relative_to("/dev/shm")
        if path == "/proc" or path in self._shared:
            return
        if path in ("/sys", "/dev/pts"):
            self._add_mount(path, "machine" if path == "/sys" else "terminals")
        elif path in self._above_mounts or has_devices:
            self._rebuild(path)
        elif self._types.get(path) == "autofs" or not os.access(path, os.X_OK):  # an automount could hang
            return
        elif path.startswith(f"{os.getcwd()}/") and path not in self._types and _is_small(path):
            self._rebuild(path)
        else:
            self._add_mount(path, "overlay")

    def _add_mount(self, path: str, kind: _Kind) -> None:
        self._mount(path, kind, [path], self._list_foreign_directories(path) if kind == "overlay" else ())
        self._mounts.append((path, kind))

    def _list_foreign_directories(self, path: str) -> list[Path]:
        """Return those of rule 3 in the overlay on `path`. A parent precedes its child."""
        if self._has_all_users:
            return []
        named = (Path(one) for one in self._known if one.startswith(f"{path}/") and os.path.isdir(one))
        wanted = [*filter(_is_foreign, named), *_find_foreign_parents(Path(path))]
        return sorted({one for leaf in wanted for one in (leaf, *leaf.parents) if one.is_relative_to(path)})


def _read_mount_types() -> dict[str, str]:
    """Return the type of the uppermost file system at each mount point."""
    types = {}
    for line in Path("/proc/self/mountinfo").read_bytes().splitlines():
        path = re.sub(rb"\\([0-7]{3})", lambda code: bytes([int(code[1], 8)]), line.split(b" ")[4])
        types[os.fsdecode(path)] = line.partition(b" - ")[2].split()[0].decode()
    return types


def _is_small(directory: str) -> bool:
    paths = (Path(parent, name) for parent, inner, files in os.walk(directory) for name in inner + files)
    sizes = [path.lstat().st_size for path in islice(paths, _SMALL_ENTRIES_MAX)]
    return len(sizes) < _SMALL_ENTRIES_MAX and sum(sizes) <= _COPIES_BYTES_MAX


def _is_foreign(path: Path) -> bool:
    found = path.lstat()
    return (found.st_uid, found.st_gid) != (os.geteuid(), os.getegid())


def _find_foreign_parents(directory: Path) -> Iterator[Path]:
    """Yield the foreign directories that are writable, or have a subdirectory of the user's."""
    if len(directory.parts) > _SEARCH_DEPTH:
        return
    with suppress(OSError), os.scandir(directory) as entries:
        for child in (Path(one) for one in entries if one.is_dir(follow_symlinks=False)):
            if not _is_foreign(child):
                yield directory
                continue
            if os.access(child, os.W_OK):
                yield child
            yield from _find_foreign_parents(child)


def _create_directory_like(original: str, path: str) -> None:
    os.makedirs(path, exist_ok=True)
    _copy_owner(original, path)
    os.chmod(path, stat.S_IMODE(os.lstat(original).st_mode))


def _copy_owner(original: str, path: str) -> None:
    found = os.lstat(original)
    with suppress(OSError):  # the user namespace lacks the owner
        os.chown(path, found.st_uid, found.st_gid)
