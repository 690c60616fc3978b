"""A private copy of the machine's files, which becomes the root directory of a run's nodes.

The copy consists of overlay file systems. A socket or a pipe that is seen through an overlay does not lead to
the machine's program.

Rules
-----
1. A user namespace cannot put an overlay on a directory that has mounts below it. Such a directory is
   *rebuilt*: each subdirectory follows these rules, and the files are copied, the smallest first.
2. A file that is too large for that, and a directory whose file system has no overlays, is read-only.
3. An overlay cannot copy a directory whose owner or group the user namespace lacks. Such directories are
   created in advance if they lead to a path that the run names, or to a writable directory near the root.
   In the project, `project_copy` does more.
4. /sys and the character devices are the machine's. Block devices and its pseudo-terminals are left out.
5. An overlay caches the names that it has looked up. It sees the machine's later changes after `refresh`,
   whereas a rebuilt directory never does.
6. The changes lie on disk. If its file system cannot hold an overlay's changes, as NFS and another overlay
   cannot, they lie in memory, up to `_MEMORY_BYTES_MAX`.

The process that creates a copy stays outside it. A child's mount namespace keeps no other mount.
"""

from __future__ import annotations

import errno
import os
import re
import shutil
import stat
import tempfile
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Literal

from splitbrain.harness.worlds import linux
from splitbrain.harness.worlds.netns.project_copy import Copies, is_foreign, plan_copies

_STAGE = "/proc/fs"
"""Where the copy is assembled. Every machine has this directory, and no run needs it."""

_COPIES_BYTES_MAX = 4 << 20
"""The limit of the files that are copied in one rebuilt directory."""
_NAMED_COPIES_BYTES_MAX = 64 << 20
"""The same for a directory that the run names, such as the project."""
_MEMORY_BYTES_MAX = 1 << 30
_FREE_BYTES_MIN = 1 << 20
"""A disk with less free space counts as full."""
_SEARCH_DEPTH = 3
"""How far from the root rule 3 searches, as for /var/lib/app."""

FULL_DISK_ERRORS = (errno.ENOSPC, errno.EDQUOT)

_Kind = Literal["overlay", "read-only", "machine", "terminals"]


class FileCopy:
    """The copy of one run."""

    def __init__(
        self,
        shared: Iterable[str],
        named: Iterable[str],
        sockets: Sequence[str],
        changes: str | None = None,
        projects: Iterable[str] = (),
    ) -> None:
        """Create the copy in the calling process's private mount namespace. Raises OSError.

        `shared` has the paths at which `root` has the machine's own files, and `named` paths at which the run
        probably writes. `sockets` is the result of `list_bound_sockets`, and `changes` the path of a
        `ChangesDirectory`.
        """
        self.sockets = sockets
        self.shared = {*map(os.path.realpath, shared)}
        self.root = f"{_STAGE}/root"
        self._tree = f"{_STAGE}/tree"
        """Has only the copy, so no other mount covers an overlay."""
        self.copies = Copies(self._tree)
        self.read_only: list[str] = []
        """The paths of rule 2 that the user could write to."""
        self._uppers: dict[str, str] = {}
        """The upper directory of the overlay on each path."""
        self._types = _read_mount_types()
        self._named = {os.path.realpath(one) for one in named if os.path.exists(one)} | self.shared
        self._above_mounts = {str(parent) for one in self._types for parent in Path(one).parents} | {"/"}
        self._known = {str(one) for path in self._named for one in (Path(path), *Path(path).parents)}
        self._has_all_users = Path("/proc/self/uid_map").read_text().split()[2:] != ["1"]
        automounts = [path for path, kind in self._types.items() if kind == "autofs"]
        excluded = {*self.shared, *automounts, *filter(None, [changes])}
        self._plan = plan_copies(projects, self._types, excluded, has_all_users=self._has_all_users)
        linux.mount("tmpfs", _STAGE, "tmpfs", 0, f"mode=755,size={_MEMORY_BYTES_MAX}")
        os.mkdir(self._tree)
        os.mkdir(self.root)
        self._changes = changes if changes and self._can_hold_changes(changes) else _STAGE
        self._base = f"{self._changes}/base"
        """Has the rebuilt directories, and the mount points of everything else."""
        _create_directory_like("/", self._base)
        linux.mount(self._base, self._tree, None, linux.MS_BIND)
        self._rebuild("/")
        linux.mount(self._tree, self.root, None, linux.MS_BIND | linux.MS_REC)
        for path in sorted(self.shared):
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
        for path in self._uppers:
            with suppress(OSError):  # the machine has removed the directory
                linux.mount("none", self._tree + path, None, linux.MS_REMOUNT)
        self.copies.follow_machine()

    def list_changed_directories(self) -> list[tuple[str, str]]:
        """Return the directories that hold the changes, each after its path in the copy. The root's is ""."""
        return [("", self._base), *self._uppers.items()]

    def explain_lack_of_space(self) -> str | None:
        """Return the error to report if there is no room for further changes."""
        space = os.statvfs(self._changes)
        free_blocks = space.f_bfree if self._has_all_users else space.f_bavail  # root may use the reserve
        if not space.f_blocks or free_blocks * space.f_frsize >= _FREE_BYTES_MIN:
            return None
        if self._changes != _STAGE:
            return describe_full_disk(self._changes)
        return (
            f"the nodes' changes to their copy of your files exceed {_MEMORY_BYTES_MAX >> 30} GB of memory, "
            "because the store's file system cannot hold them; choose a --store on a local disk"
        )

    def _can_hold_changes(self, directory: str) -> bool:
        """Apply rule 6."""
        lower, upper, work = (f"{directory}/probe-{name}" for name in ("lower", "upper", "work"))
        for one in (lower, upper, work):
            os.mkdir(one)
        if os.statvfs(directory).f_flag & os.ST_NOEXEC:
            return False
        try:
            os.setxattr(lower, "user.splitbrain", b"")
            _mount_overlay(lower, upper, work, self._tree)
        except OSError:
            return False
        is_writable = not os.statvfs(self._tree).f_flag & os.ST_RDONLY
        linux.unmount(self._tree)
        return is_writable

    def _add_mount(self, path: str, kind: _Kind) -> None:
        target = self._tree + path
        if kind == "terminals":
            linux.mount("devpts", target, "devpts", 0, "newinstance,ptmxmode=666")
        elif kind == "machine":
            linux.mount(path, target, None, linux.MS_BIND | linux.MS_REC)
        elif kind == "read-only":
            self._mount_read_only(path)
        else:
            try:
                self._add_overlay(path)
            except OSError as error:
                if error.errno in FULL_DISK_ERRORS:
                    raise
                self.copies.forget(path)
                self._mount_read_only(path)
                for socket in map(os.path.realpath, self.sockets):
                    if Path(socket).is_relative_to(path) and Path(self._tree + socket).is_socket():
                        linux.mount(os.devnull, self._tree + socket, None, linux.MS_BIND)

    def _add_overlay(self, path: str) -> None:
        directory = tempfile.mkdtemp(dir=self._changes)
        upper = f"{directory}/upper"
        work = f"{directory}/work"
        os.mkdir(work)
        _create_directory_like(path, upper)
        self._fill_upper_directory(path, upper)
        _mount_overlay(path, upper, work, self._tree + path)
        self._uppers[path] = upper

    def _fill_upper_directory(self, path: str, upper: str) -> None:
        """Apply rule 3."""

        def select(paths: Iterable[str]) -> list[str]:
            return [one for one in paths if one.startswith(f"{path}/")]

        copied = select([*self._plan.trees, *self._plan.files])
        wanted = [*self._list_foreign_directories(path), *map(Path, select(self._plan.directories))]
        wanted += {Path(one).parent for one in copied}
        directories = select({str(one) for leaf in wanted for one in (leaf, *leaf.parents)})
        for one in sorted(directories):
            if not any(f"{one}/".startswith(f"{tree}/") for tree in self._plan.trees):
                with _skip_unless_disk_is_full():
                    _create_directory_like(one, upper + one.removeprefix(path))
        for one in copied:
            target = upper + one.removeprefix(path)
            if self._copy(one, target) and one in self._plan.trees:
                # The overlay renames only a directory that it does not merge with the machine's.
                with _skip_unless_disk_is_full():  # a tmpfs has no such attributes before Linux 6.6
                    os.setxattr(target, "user.overlay.opaque", b"y")

    def _copy(self, path: str, target: str) -> bool:
        """Return whether all of `path` could be copied. Otherwise, none of it is."""
        with _skip_unless_disk_is_full():
            self.copies.add(path, target)
            return True
        self.copies.forget(path)
        shutil.rmtree(target, ignore_errors=True)
        with suppress(OSError):
            os.unlink(target)
        return False

    def _mount_read_only(self, path: str) -> None:
        target = self._tree + path
        # A user namespace may not clear these flags. statvfs(3) and mount(2) give them the same values.
        locked = os.statvfs(path).f_flag & (os.ST_NOSUID | os.ST_NODEV | os.ST_NOEXEC)
        linux.mount(path, target, None, linux.MS_BIND)
        linux.mount("none", target, None, linux.MS_REMOUNT | linux.MS_BIND | linux.MS_RDONLY | locked)
        if os.access(path, os.W_OK) and not Path(path).is_char_device():
            self.read_only.append(path)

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
            with _skip_unless_disk_is_full():
                self._add(path, found.st_mode, may_copy=room >= 0)

    def _add(self, path: str, mode: int, *, may_copy: bool) -> None:
        target = self._base + path
        if path == "/dev/ptmx":
            os.symlink("pts/ptmx", target)
        elif stat.S_ISLNK(mode):
            os.symlink(os.readlink(path), target)
        elif stat.S_ISDIR(mode):
            if path not in self._plan.trees or not self._copy(path, target):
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
        if path == "/proc" or path in self.shared:
            return
        if path in ("/sys", "/dev/pts"):
            self._add_mount(path, "machine" if path == "/sys" else "terminals")
        elif path in self._above_mounts or has_devices:
            self._rebuild(path)
        elif self._types.get(path) == "autofs" or not os.access(path, os.X_OK):  # an automount could hang
            return
        else:
            self._add_mount(path, "overlay")

    def _list_foreign_directories(self, path: str) -> list[Path]:
        """Return those of rule 3 in the overlay on `path`."""
        if self._has_all_users:
            return []
        named = (Path(one) for one in self._known if one.startswith(f"{path}/") and os.path.isdir(one))
        return [*filter(is_foreign, named), *_find_foreign_parents(Path(path))]


def describe_full_disk(changes: str) -> str:
    return (
        f"the disk of {os.path.dirname(changes)} is full, so the nodes cannot change their copy of your "
        "files; free some space, or choose another --store"
    )


@contextmanager
def _skip_unless_disk_is_full() -> Iterator[None]:
    """Ignore that an entry has vanished, or that the user may not read it."""
    try:
        yield
    except OSError as error:
        if error.errno in FULL_DISK_ERRORS:
            raise


def _mount_overlay(lower: str, upper: str, work: str, target: str) -> None:
    directories = {"lowerdir": lower, "upperdir": upper, "workdir": work}
    options = [name + "=" + re.sub(r"([,:\\])", r"\\\1", path) for name, path in directories.items()]
    # The changes end with the run. Without `volatile`, each unmount would sync the whole disk.
    options += ["userxattr", "index=off", "xino=off", "volatile"]
    linux.mount("overlay", target, "overlay", 0, ",".join(options))
    # The kernel gives its own directories the mode 0, which would stop the user's tools.
    for parent, _, _ in os.walk(work):
        os.chmod(parent, 0o700)


def _read_mount_types() -> dict[str, str]:
    """Return the type of the uppermost file system at each mount point."""
    types = {}
    for line in Path("/proc/self/mountinfo").read_bytes().splitlines():
        path = re.sub(rb"\\([0-7]{3})", lambda code: bytes([int(code[1], 8)]), line.split(b" ")[4])
        types[os.fsdecode(path)] = line.partition(b" - ")[2].split()[0].decode()
    return types


def _find_foreign_parents(directory: Path) -> Iterator[Path]:
    """Yield the foreign directories that are writable, or have a subdirectory of the user's."""
    if len(directory.parts) > _SEARCH_DEPTH:
        return
    with suppress(OSError), os.scandir(directory) as entries:
        for child in (Path(one) for one in entries if one.is_dir(follow_symlinks=False)):
            if not is_foreign(child):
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
