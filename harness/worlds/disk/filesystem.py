"""A pass-through FUSE file system that records how to undo each unsynced change (`unsynced`).

The backing directory is the working directory of the serving thread, and all paths are relative to it. A file
whose removal is not yet durable is kept in the sibling directory `REMOVED_DIRECTORY`, so that a power cut can
restore it.
"""

from __future__ import annotations

import errno
import fcntl
import os
import stat
import struct
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from random import Random

from splitbrain.harness.worlds.disk import fuse
from splitbrain.harness.worlds.disk.fuse import Request
from splitbrain.harness.worlds.disk.journal import Journal, Kind
from splitbrain.harness.worlds.disk.unsynced import DirectoryJournal, UnsyncedWrites
from splitbrain.harness.worlds.losses import Change, LossTally

REMOVED_DIRECTORY = "unsynced"

_SETATTR = struct.Struct("<I12xQ8xQQ8xII4xI4xII4x")
_MAKE = struct.Struct("<I")
_CREATE = struct.Struct("<4xI")
_RENAME = struct.Struct("<Q")
_RENAME2 = struct.Struct("<QI4x")
_LINK = struct.Struct("<Q")
_HANDLE = struct.Struct("<Q")
_OPENED = struct.Struct("<QII")
_READ = struct.Struct("<QQI")
_WRITE = struct.Struct("<8xQII16x")
_FROM_PAGE_CACHE = 1
"""FUSE_WRITE_CACHE. Without a write-back cache, only mapped pages are written this way."""
_WRITTEN = struct.Struct("<II")
_ALLOCATE = struct.Struct("<8xQQI4x")


class _File:
    """One file or directory of the FUSE file system, with its links, open handle and unsynced writes."""

    __slots__ = (
        "content",
        "former_path",
        "handle",
        "hidden_links",
        "inode",
        "last",
        "names",
        "number",
        "opened",
    )

    def __init__(self, number: int, inode: int = 0) -> None:
        self.number = number
        self.inode = inode
        """The inode number in the backing directory. The root's is read on demand."""
        self.names: list[tuple[_File, str]] = []
        """The file's links, as (directory, name). Empty for the root, and for a file that is durably
        deleted."""
        self.hidden_links = 0
        """How many of `names` are hidden links, which exist only so that a removal can be undone."""
        self.former_path = ""
        """The path of the link that was removed last."""
        self.handle = -1
        self.opened = 0
        self.content = UnsyncedWrites()
        self.last = 0
        """The number of the last directory operation that affected this file, or an entry of this
        directory."""

    def get_backing_path(self) -> str:
        """Return the file's path in the backing directory.

        Raises OSError if the file has been deleted, and exists only because it is still open.
        """
        if self.number == fuse.ROOT:
            return "."
        if not self.names:
            raise OSError(errno.ESTALE, "the file was deleted")
        directory, name = self.names[0]
        return f"{directory.get_backing_path()}/{name}"

    def get_visible_path(self) -> str:
        """Return the path by which programs know the file, or knew it before its removal."""
        is_linked = self.number == fuse.ROOT or len(self.names) > self.hidden_links
        return self.get_backing_path() if is_linked else self.former_path

    def read_status(self) -> os.stat_result:
        return os.fstat(self.handle) if self.handle >= 0 else os.lstat(self.get_backing_path())

    def encode_attributes(self) -> bytes:
        return fuse.encode_attributes(self.read_status(), self.hidden_links)


class FileSystem:
    """A FUSE file system that passes each request through to a real directory, and records how to undo it.

    Use it only on the thread that serves the FUSE requests.
    """

    def __init__(self) -> None:
        self.journal: Journal | None = None
        """Gets every change, in a run that records for crash images."""
        self._names = DirectoryJournal()
        self._files: dict[int, _File] = {}
        """The known files, by FUSE node id."""
        self._known: dict[int, _File] = {}
        """The known files, by backing inode number."""
        self._numbers = fuse.ROOT
        self._listings: dict[int, list[tuple[str, int, int]]] = {}
        """The entries of each open directory, by handle."""
        self._invalidate_node_ids()
        self.handlers: fuse.Handlers = {
            fuse.LOOKUP: self._look_up_name,
            fuse.GETATTR: lambda request: self._get_file(request.inode).encode_attributes(),
            fuse.SETATTR: self._set_attributes,
            fuse.READLINK: lambda request: os.fsencode(
                os.readlink(self._get_file(request.inode).get_backing_path())
            ),
            fuse.SYMLINK: self._make_symlink,
            fuse.MKNOD: self._handle_mknod,
            fuse.MKDIR: self._make_directory,
            fuse.UNLINK: self._remove_file,
            fuse.RMDIR: self._remove_directory,
            fuse.RENAME: self._rename,
            fuse.RENAME2: self._rename_with_flags,
            fuse.LINK: self._make_hard_link,
            fuse.OPEN: self._open_file,
            fuse.READ: self._read_file,
            fuse.WRITE: self.write,
            fuse.RELEASE: self._close_file,
            fuse.FSYNC: self._handle_fsync,
            fuse.OPENDIR: self._open_directory,
            fuse.READDIR: self._read_directory,
            fuse.RELEASEDIR: self._close_directory,
            fuse.FSYNCDIR: self._handle_fsync,
            fuse.CREATE: self._create_and_open_file,
            fuse.FALLOCATE: self._fallocate,
        }

    # --- Durability

    def close(self) -> None:
        """Close all backing files, after the FUSE session has ended."""
        for file in self._files.values():
            if file.handle >= 0:
                os.close(file.handle)
            file.handle, file.opened = -1, 0
        self._listings.clear()

    def lose_unsynced_changes(self, random: Random, tally: LossTally | None = None) -> None:
        """Roll the directory back to a state that a power cut could leave, and add the losses to `tally`.

        No file may be open.
        """
        tally, contents = tally or LossTally(), []
        may_keep_some = random.random() < 0.5
        horizon = self._names.choose_horizon(
            (file.content for file in self._files.values()), random, may_keep_some
        )
        for file in self._files.values():
            if file.content and file.names:
                with self._open_backing_file(file) as handle:
                    lost = file.content.lose_unsynced_changes(handle, random, may_keep_some, horizon)
                contents.append((file, file.get_visible_path(), lost))
        tally.cuts += 1
        tally.undone += self._names.lose_unsynced_changes(random, may_keep_some, horizon)
        for file, path, lost in contents:
            if file.names:  # otherwise its removal has survived
                tally.files[path] += lost.byte_count
                if lost.was_resized:
                    tally.undone.append(("resize", path))
        self._invalidate_node_ids()

    def get_visible_path(self, inode: int) -> str:
        """Return the path of the file with this FUSE node id, or "" if it is unknown."""
        return self._files[inode].get_visible_path() if inode in self._files else ""

    def make_all_durable(self) -> None:
        """Treat all pending changes as durable, and drop the cached inodes.

        Afterwards, other programs may modify the backing directory directly. No file may be open.
        """
        self._names.sync(self._names.number)
        self._invalidate_node_ids()

    def sync_file(self, inode: int, written_up_to: float) -> None:
        """Make a file's writes up to the time `written_up_to` durable, as fsync does. `inode` is the file's
        FUSE node id.

        Directory operations on the file, such as its creation or renaming, become durable too.
        """
        file = self._get_file(inode)
        self._names.sync_file(file.content, written_up_to, file.last)
        self._log(Kind.SYNC, file, round(min(written_up_to, time.monotonic()) * 1e9))

    def _log(self, kind: Kind, file: _File, number: int = 0, data: bytes | memoryview = b"") -> None:
        if self.journal is not None:
            self.journal.add(kind, file.inode or os.stat(".").st_ino, file.get_visible_path(), number, data)

    def _log_name(self, kind: Kind, path: str, new_path: str = "", number: int = 0) -> None:
        if self.journal is not None:
            self.journal.add(kind, 0, path, number, os.fsencode(new_path))

    def record_failed_fsync(self, inode: int) -> None:
        """Record that an fsync of a file failed, so that a power cut will undo the file's unsynced writes.

        `inode` is the file's FUSE node id.
        """
        self._get_file(inode).content.record_failed_fsync()

    def _get_file(self, inode: int) -> _File:
        try:
            return self._files[inode]
        except KeyError:
            raise OSError(errno.ESTALE, "the file was deleted") from None

    def _invalidate_node_ids(self) -> None:
        """Invalidate all FUSE node ids except the root's, because the backing directory may change."""
        if self.journal is not None:
            self.journal.needs_snapshot = True
        self._files = {fuse.ROOT: _File(fuse.ROOT)}
        self._known.clear()

    # --- Names

    def _parse_directory_entry(self, request: Request, name_offset: int = 0) -> tuple[_File, str, str]:
        """Return the parent directory, name and path of the directory entry that a FUSE request refers to.

        `name_offset` is the offset of the name in the request's body.
        """
        directory = self._get_file(request.inode)
        name = _decode_name(request.body, name_offset)
        return directory, name, f"{directory.get_backing_path()}/{name}"

    def _find_entry(self, directory: _File, name: str) -> tuple[_File, bytes]:
        """Look up `name` in the directory, and return the file and its encoded FUSE entry."""
        status = os.lstat(f"{directory.get_backing_path()}/{name}")
        file = self._known.get(status.st_ino)
        if file is None:
            self._numbers += 1
            file = self._files[self._numbers] = self._known[status.st_ino] = _File(
                self._numbers, status.st_ino
            )
        if file.names[:1] != [(directory, name)]:
            with suppress(ValueError):
                file.names.remove((directory, name))
            file.names.insert(0, (directory, name))
        return file, fuse.encode_entry(file.number, status, file.hidden_links)

    def _look_up_name(self, request: Request) -> bytes:
        directory, name, _ = self._parse_directory_entry(request)
        return self._find_entry(directory, name)[1]

    def _register_created_file(
        self, request: Request, directory: _File, name: str, path: str
    ) -> tuple[_File, bytes]:
        """Register a file or directory that a FUSE request has just created.

        This makes the requesting user its owner, and records how a power cut would undo the creation. Returns
        the file, and the encoded response to the request.
        """
        if (request.uid, request.gid) != (os.geteuid(), os.getegid()):
            os.lchown(path, request.uid, request.gid)
        mode = os.lstat(path).st_mode
        remove = os.rmdir if stat.S_ISDIR(mode) else os.unlink
        file, entry = self._find_entry(directory, name)
        self._record_directory_operation(("create", path), lambda: remove(path), directory, file)
        self._log(Kind.CREATE, file, mode, os.readlink(os.fsencode(path)) if stat.S_ISLNK(mode) else b"")
        return file, entry

    def _record_directory_operation(
        self,
        change: Change,
        undo: Callable[[], object],
        *files: _File,
        commit: Callable[[], object] | None = None,
    ) -> None:
        number = self._names.add(undo, commit, change)
        for file in files:
            file.last = number

    def _make_symlink(self, request: Request) -> bytes:
        directory, name, path = self._parse_directory_entry(request)
        os.symlink(_decode_name(request.body, len(os.fsencode(name)) + 1), path)
        return self._register_created_file(request, directory, name, path)[1]

    def _handle_mknod(self, request: Request) -> bytes:
        directory, name, path = self._parse_directory_entry(request, 16)
        os.mknod(path, *_MAKE.unpack_from(request.body))
        return self._register_created_file(request, directory, name, path)[1]

    def _make_directory(self, request: Request) -> bytes:
        directory, name, path = self._parse_directory_entry(request, 8)
        os.mkdir(path, *_MAKE.unpack_from(request.body))
        return self._register_created_file(request, directory, name, path)[1]

    def _make_hard_link(self, request: Request) -> bytes:
        directory, name, path = self._parse_directory_entry(request, _LINK.size)
        (number,) = _LINK.unpack_from(request.body)
        os.link(self._get_file(number).get_backing_path(), path, follow_symlinks=False)
        file, entry = self._find_entry(directory, name)
        self._record_directory_operation(("create", path), lambda: os.unlink(path), directory, file)
        self._log(Kind.LINK, file)
        return entry

    def _remove_file(self, request: Request) -> bytes:
        directory, name, path = self._parse_directory_entry(request)
        undo, commit = self._unlink_undoably(directory, name, path)
        self._record_directory_operation(("remove", path), undo, directory, commit=commit)
        self._log_name(Kind.REMOVE, path)
        return b""

    def _unlink_undoably(
        self, directory: _File, name: str, path: str
    ) -> tuple[Callable[[], object], Callable[[], object]]:
        """Remove a directory entry in a way that can be undone, by moving it to a hidden directory.

        Returns two functions. The first restores the entry, and the second deletes it permanently.
        """
        file, _ = self._find_entry(directory, name)
        inode = os.lstat(path).st_ino
        with suppress(FileExistsError):
            os.mkdir(f"../{REMOVED_DIRECTORY}")
        hidden_path = f"../{REMOVED_DIRECTORY}/{self._names.number + 1}"
        os.rename(path, hidden_path)
        hidden_link = (self._files[fuse.ROOT], hidden_path)
        file.names.remove((directory, name))
        file.names.append(hidden_link)
        file.hidden_links += 1
        file.former_path = path

        def commit() -> None:
            os.unlink(hidden_path)
            file.names.remove(hidden_link)
            file.hidden_links -= 1
            if not file.names:
                del self._known[inode]  # another file may get this number
                self._forget_file_if_unused(file)

        return lambda: os.rename(hidden_path, path), commit

    def _remove_directory(self, request: Request) -> bytes:
        directory, _, path = self._parse_directory_entry(request)
        self._record_directory_operation(("remove", path), self._rmdir_undoably(path), directory)
        self._log_name(Kind.REMOVE, path)
        return b""

    def _rmdir_undoably(self, path: str) -> Callable[[], object]:
        """Remove an empty directory, and return a function that recreates it."""
        status = os.lstat(path)
        os.rmdir(path)
        if (directory := self._known.pop(status.st_ino, None)) is not None:  # another one may get this number
            directory.names.clear()
            self._forget_file_if_unused(directory)

        def recreate_directory() -> None:
            os.mkdir(path)
            if (status.st_uid, status.st_gid) != (os.geteuid(), os.getegid()):
                os.chown(path, status.st_uid, status.st_gid)
            os.chmod(path, stat.S_IMODE(status.st_mode))

        return recreate_directory

    def _rename(self, request: Request, name_offset: int = _RENAME.size) -> bytes:
        directory, name, path = self._parse_directory_entry(request, name_offset)
        target = self._get_file(_RENAME.unpack_from(request.body)[0])
        new = _decode_name(request.body, name_offset + len(os.fsencode(name)) + 1)
        there = f"{target.get_backing_path()}/{new}"
        moved, _ = self._find_entry(directory, name)
        back: Callable[[], object] | None = None
        commit = None
        with suppress(FileNotFoundError):
            if stat.S_ISDIR(os.lstat(there).st_mode):
                back = self._rmdir_undoably(there)
            else:
                back, commit = self._unlink_undoably(target, new, there)
        os.rename(path, there)
        moved.names.remove((directory, name))
        moved.names.insert(0, (target, new))
        self._log_name(Kind.RENAME, path, there, int(back is not None))

        def undo() -> None:
            os.rename(there, path)
            if back is not None:
                back()

        self._record_directory_operation(
            ("rename", path, there), undo, directory, target, moved, commit=commit
        )
        return b""

    def _rename_with_flags(self, request: Request) -> bytes:
        if _RENAME2.unpack_from(request.body)[1]:
            raise OSError(errno.EINVAL, "rename flags are not supported")
        return self._rename(request, _RENAME2.size)

    # --- Files

    @contextmanager
    def _open_backing_file(self, file: _File) -> Iterator[int]:
        """Open the underlying file in the backing directory, and yield its descriptor.

        The descriptor is closed after the block, unless a process has the file open through the FUSE mount.
        """
        if file.handle < 0:
            file.handle = os.open(file.get_backing_path(), os.O_RDWR | os.O_CLOEXEC | os.O_NOFOLLOW)
            with suppress(PermissionError):  # otherwise each read for an undo record updates the inode
                fcntl.fcntl(file.handle, fcntl.F_SETFL, os.O_NOATIME)
        try:
            yield file.handle
        finally:
            if not file.opened:
                os.close(file.handle)
                file.handle = -1

    def _open_file(self, request: Request) -> bytes:
        file = self._get_file(request.inode)
        with self._open_backing_file(file):
            file.opened += 1
        return _OPENED.pack(file.number, 0, 0)

    def _create_and_open_file(self, request: Request) -> bytes:
        directory, name, path = self._parse_directory_entry(request, 16)
        (mode,) = _CREATE.unpack_from(request.body)
        os.close(os.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, mode))
        file, entry = self._register_created_file(request, directory, name, path)
        return entry + self._open_file(request._replace(inode=file.number))

    def _close_file(self, request: Request) -> bytes:
        file = self._get_file(request.inode)
        file.opened -= 1
        if not file.opened:
            os.close(file.handle)
            file.handle = -1
            self._forget_file_if_unused(file)
        return b""

    def _forget_file_if_unused(self, file: _File) -> None:
        """Forget the file if it has no links and is not open, since the kernel cannot refer to it again."""
        if not file.names and not file.opened and file.number != fuse.ROOT:
            del self._files[file.number]

    def _read_file(self, request: Request) -> bytes:
        _, offset, size = _READ.unpack_from(request.body)
        return os.pread(self._get_file(request.inode).handle, size, offset)

    def write(self, request: Request, bytes_max: int | None = None) -> bytes:
        """Handle a WRITE request. `bytes_max` limits the bytes written, to simulate a short write on a full
        disk."""
        offset, size, flags = _WRITE.unpack_from(request.body)
        size = size if bytes_max is None else min(size, bytes_max)
        file = self._get_file(request.inode)
        file.content.record_write(file.handle, offset, size)
        written = os.pwrite(file.handle, request.body[_WRITE.size : _WRITE.size + size], offset)
        if self.journal is not None:
            self._log(Kind.WRITE, file, offset, request.body[_WRITE.size : _WRITE.size + written])
            if flags & _FROM_PAGE_CACHE:
                self.journal.note_mapped_write(file.get_visible_path())
        return _WRITTEN.pack(written, 0)

    def _fallocate(self, request: Request) -> bytes:
        """Handle a FALLOCATE request by extending the file. No space is reserved."""
        offset, length, mode = _ALLOCATE.unpack_from(request.body)
        file = self._get_file(request.inode)
        if mode:
            raise OSError(errno.EOPNOTSUPP, "fallocate modes are not supported")
        if os.fstat(file.handle).st_size < offset + length:
            file.content.record_resize(file.handle, offset + length)
            os.ftruncate(file.handle, offset + length)
            self._log(Kind.RESIZE, file, offset + length)
        return b""

    def _handle_fsync(self, request: Request) -> bytes:
        self.sync_file(request.inode, time.monotonic())
        return b""

    def _set_attributes(self, request: Request) -> bytes:
        wanted, size, accessed, changed, a_rest, m_rest, mode, uid, gid = _SETATTR.unpack_from(request.body)
        file = self._get_file(request.inode)
        if wanted & fuse.SET_SIZE:
            with self._open_backing_file(file) as handle:
                file.content.record_resize(handle, size)
                os.ftruncate(handle, size)
            self._log(Kind.RESIZE, file, size)
        if wanted & (fuse.SET_UID | fuse.SET_GID):
            owner, group = wanted & fuse.SET_UID, wanted & fuse.SET_GID
            os.lchown(file.get_backing_path(), uid if owner else -1, gid if group else -1)
        if wanted & fuse.SET_MODE:
            os.chmod(file.get_backing_path(), stat.S_IMODE(mode))
            self._log(Kind.CHMOD, file, mode)
        if wanted & (fuse.SET_ATIME | fuse.SET_MTIME):
            status, now = file.read_status(), time.time_ns()
            accessed_ns = now if wanted & fuse.SET_ATIME_NOW else accessed * 10**9 + a_rest
            changed_ns = now if wanted & fuse.SET_MTIME_NOW else changed * 10**9 + m_rest
            times = (
                accessed_ns if wanted & fuse.SET_ATIME else status.st_atime_ns,
                changed_ns if wanted & fuse.SET_MTIME else status.st_mtime_ns,
            )
            os.utime(file.get_backing_path(), ns=times, follow_symlinks=False)
        return file.encode_attributes()

    # --- Directories

    def _open_directory(self, request: Request) -> bytes:
        handle = max(self._listings, default=0) + 1
        self._listings[handle] = []
        return _OPENED.pack(handle, 0, 0)

    def _read_directory(self, request: Request) -> bytes:
        handle, start, bytes_max = _READ.unpack_from(request.body)
        if start == 0:
            with os.scandir(self._get_file(request.inode).get_backing_path()) as entries:
                self._listings[handle] = [
                    (entry.name, entry.inode(), entry.stat(follow_symlinks=False).st_mode)
                    for entry in entries
                ]
        return fuse.encode_directory(self._listings[handle], start, bytes_max)

    def _close_directory(self, request: Request) -> bytes:
        del self._listings[_HANDLE.unpack_from(request.body)[0]]
        return b""


def _decode_name(body: memoryview, start: int) -> str:
    """Decode the NUL-terminated string at offset `start`."""
    return os.fsdecode(bytes(body[start:]).partition(b"\0")[0])
