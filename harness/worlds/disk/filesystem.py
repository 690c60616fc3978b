"""A pass-through FUSE file system that records how to undo each unsynced change (`unsynced`).

The backing directory is the working directory of the serving thread, and all paths are relative to it. A file
whose removal is not yet durable is kept in the sibling directory `REMOVED_DIRECTORY`, so that a power cut can
restore it. So is an open file without a name, so that every file has a path.

It accepts the calls of an ordinary directory. Those include `RENAME_NOREPLACE`, `RENAME_EXCHANGE`,
`O_TMPFILE`, `SEEK_HOLE`, attributes named `user.*`, and `fallocate` with `KEEP_SIZE`, `PUNCH_HOLE` or
`ZERO_RANGE`. A program may open as many files as its own limit allows.
"""

from __future__ import annotations

import errno
import itertools
import os
import stat
import struct
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from random import Random

from splitbrain.harness.worlds.disk import backing, fuse
from splitbrain.harness.worlds.disk.fuse import Request
from splitbrain.harness.worlds.disk.inodes import DescriptorCache, Inode, WriteMethod
from splitbrain.harness.worlds.disk.journal import Journal, Kind, SyncScope
from splitbrain.harness.worlds.disk.refusals import RefusedCalls
from splitbrain.harness.worlds.disk.sync_ranges import SyncRanges
from splitbrain.harness.worlds.disk.unsynced import DirectoryJournal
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
_WRITE = struct.Struct("<8xQII8xI4x")
_FROM_PAGE_CACHE = 1
"""FUSE_WRITE_CACHE. Without a write-back cache, only mapped pages are written this way."""
_WRITTEN = struct.Struct("<II")
_SEEK = struct.Struct("<8xqI")
_OFFSET = struct.Struct("<Q")
_XATTR = struct.Struct("<II")
_IOCTL = struct.Struct("<12xI")
_NOREPLACE, _EXCHANGE = 1, 2
_FILE_IOCTLS = {0x6601: "FS_IOC_GETFLAGS", 0x6602: "FS_IOC_SETFLAGS", 0x581F: "FS_IOC_FSGETXATTR"}
"""The requests that both ext4 and XFS have, by type and number. The kernel begins a change with a GET."""


class FileSystem:
    """A FUSE file system that passes each request through to a real directory, and records how to undo it.

    Use it only on the thread that serves the FUSE requests.
    """

    def __init__(self) -> None:
        self.journal: Journal | None = None
        """Gets every change, in a run that records for crash images."""
        self.refused = RefusedCalls()
        self.sync_ranges = SyncRanges()
        self.mapped_writes = 0
        self.last_sync_time: float | None = None
        """When a program last completed a sync, by `time.monotonic`."""
        self._has_lost_power = False
        self._descriptors = DescriptorCache()
        self._hidden_names = itertools.count(1)
        self._names = DirectoryJournal()
        self._files: dict[int, Inode] = {}
        """The known files, by FUSE node id."""
        self._known: dict[int, Inode] = {}
        """The known files, by backing inode number."""
        self._numbers = fuse.ROOT
        self._listings: dict[int, list[tuple[str, int, int]]] = {}
        """The entries of each open directory, by handle."""
        self._invalidate_node_ids()
        self.handlers: fuse.Handlers = {
            fuse.LOOKUP: self._look_up_name,
            fuse.GETATTR: self._get_attributes,
            fuse.SETATTR: self._set_attributes,
            fuse.READLINK: lambda request: os.fsencode(
                os.readlink(self._get_file(request.inode).get_backing_path())
            ),
            fuse.SYMLINK: self._make_symlink,
            fuse.MKNOD: self._handle_mknod,
            fuse.MKDIR: self._make_directory,
            fuse.UNLINK: self._remove_entry,
            fuse.RMDIR: self._remove_entry,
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
            fuse.TMPFILE: self._create_unnamed_file,
            fuse.LSEEK: self._seek,
            fuse.IOCTL: self._refuse_ioctl,
            fuse.GETXATTR: self._get_xattr,
            fuse.LISTXATTR: self._list_xattrs,
            fuse.SETXATTR: self._set_xattr,
            fuse.REMOVEXATTR: self._remove_xattr,
        }

    # --- Durability

    def close(self) -> None:
        """Close all backing files, after the FUSE session has ended."""
        for file in [*self._files.values()]:
            file.opened = 0
            self._release_if_closed(file)
        self._listings.clear()
        self.sync_ranges.forget_threads()

    def lose_unsynced_changes(self, random: Random, tally: LossTally | None = None) -> None:
        """Roll the directory back to a state that a power cut could leave, and add the losses to `tally`.

        No file may be open.
        """
        tally, contents = tally or LossTally(), []
        may_keep_some = random.random() < 0.5
        horizon = self._names.choose_horizon(
            [file.content for file in self._files.values()], random, may_keep_some
        )
        is_first_cut, self._has_lost_power = not self._has_lost_power, True
        for file in self._files.values():
            if file.content and file.names:
                keeps_some = may_keep_some and not (is_first_cut and file.content.is_neglected())
                with self._open_backing_file(file) as handle:
                    lost = file.content.lose_unsynced_changes(handle, random, keeps_some, horizon)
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

    def begin_sync(self, request: Request) -> Callable[[], None]:
        """Return the function that completes an FSYNC request, for the writes up to now."""
        file, is_data_only = self._get_file(request.inode), fuse.is_data_sync(request)
        span = self.sync_ranges.take_range(request.thread, file, is_data_only=is_data_only)
        return partial(self.sync_file, request.inode, time.monotonic(), is_data_only, span)

    def sync_file(
        self, inode: int, written_up_to: float, is_data_only: bool = False, span: range | None = None
    ) -> None:
        """Make a file's writes up to the time `written_up_to` durable, as fsync does. `inode` is the file's
        FUSE node id, and `span` limits the sync to the pages with those offsets.

        Its creation becomes durable too, and unless `is_data_only`, so do operations such as its renaming.
        """
        file = self._get_file(inode)
        if is_data_only and file.first != file.last:  # a directory's entries are its data
            is_data_only = stat.S_ISREG(self._descriptors.read_status(file).st_mode)
        self._names.sync_file(file.content, written_up_to, file.first if is_data_only else file.last, span)
        self.last_sync_time = time.monotonic()
        began_ns = round(min(written_up_to, self.last_sync_time) * 1e9)
        self._log(Kind.SYNC, file, began_ns, SyncScope(is_data_only, span).encode())

    def sync_all_files(self, written_up_to: float) -> None:
        """Make all writes up to that time and all directory operations durable, as syncfs does."""
        for file in [*self._files.values()]:
            self._names.sync_file(file.content, written_up_to, self._names.number)
        self.last_sync_time = time.monotonic()
        self._log(Kind.SYNCFS, self._files[fuse.ROOT], round(written_up_to * 1e9))

    def record_failed_syncfs(self) -> None:
        for inode in self._files:
            self.record_failed_fsync(inode)

    def _log(self, kind: Kind, file: Inode, number: int = 0, data: bytes | memoryview = b"") -> None:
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

    def _get_file(self, inode: int) -> Inode:
        try:
            return self._files[inode]
        except KeyError:
            raise OSError(errno.ESTALE, "the file was deleted") from None

    def _invalidate_node_ids(self) -> None:
        """Invalidate all FUSE node ids except the root's, because the backing directory may change."""
        if self.journal is not None:
            self.journal.needs_snapshot = True
        self._files = {fuse.ROOT: Inode(fuse.ROOT)}
        self._known.clear()

    # --- Names

    def _parse_directory_entry(self, request: Request, name_offset: int = 0) -> tuple[Inode, str, str]:
        """Return the parent directory, name and path of the directory entry that a FUSE request refers to.

        `name_offset` is the offset of the name in the request's body.
        """
        directory = self._get_file(request.inode)
        name = _decode_name(request.body, name_offset)
        return directory, name, f"{directory.get_backing_path()}/{name}"

    def _find_entry(self, directory: Inode, name: str) -> tuple[Inode, bytes]:
        """Look up `name` in the directory, and return the file and its encoded FUSE entry."""
        status = os.lstat(f"{directory.get_backing_path()}/{name}")
        file = self._known.get(status.st_ino)
        if file is None:
            self._numbers += 1
            file = self._files[self._numbers] = self._known[status.st_ino] = Inode(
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
        self, request: Request, directory: Inode, name: str, path: str
    ) -> tuple[Inode, bytes]:
        """Register a file or directory that a FUSE request has just created.

        This makes the requesting user its owner, and records how a power cut would undo the creation. Returns
        the file, and the encoded response to the request.
        """
        _give_to_caller(path, request)
        mode = os.lstat(path).st_mode
        file, entry = self._find_entry(directory, name)
        self._record_directory_operation(("create", path), lambda: backing.remove(path), directory, file)
        file.first = file.last
        self._log(Kind.CREATE, file, mode, os.readlink(os.fsencode(path)) if stat.S_ISLNK(mode) else b"")
        return file, entry

    def _record_directory_operation(
        self,
        change: Change,
        undo: Callable[[], object],
        *files: Inode,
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

    def _remove_entry(self, request: Request) -> bytes:
        directory, name, path = self._parse_directory_entry(request)
        undo, commit = self._unlink_undoably(directory, name, path)
        self._record_directory_operation(("remove", path), undo, directory, commit=commit)
        self._log_name(Kind.REMOVE, path)
        return b""

    def _unlink_undoably(
        self, directory: Inode, name: str, path: str
    ) -> tuple[Callable[[], object], Callable[[], object]]:
        """Remove a directory entry in a way that can be undone, by moving it to a hidden directory.

        Returns two functions. The first restores the entry, and the second deletes it permanently.
        """
        file, _ = self._find_entry(directory, name)
        if stat.S_ISDIR(os.lstat(path).st_mode) and os.listdir(path):
            raise OSError(errno.ENOTEMPTY, "the directory is not empty")
        hidden_path = self._choose_hidden_path()
        os.rename(path, hidden_path)
        file.names.remove((directory, name))
        file.names.append((self._files[fuse.ROOT], hidden_path))
        file.hidden_links += 1
        file.former_path = path
        return partial(os.rename, hidden_path, path), partial(self._drop_hidden_link, file, hidden_path)

    def _choose_hidden_path(self) -> str:
        with suppress(FileExistsError):
            os.mkdir(f"../{REMOVED_DIRECTORY}")
        paths = (f"../{REMOVED_DIRECTORY}/{number}" for number in self._hidden_names)
        return next(path for path in paths if not os.path.lexists(path))

    def _drop_hidden_link(self, file: Inode, path: str) -> None:
        """Delete a hidden link, and forget a file that has no other. An open file keeps its last one."""
        if file.opened and len(file.names) == 1:
            file.pin = path
            return
        backing.remove(path)
        file.names.remove((self._files[fuse.ROOT], path))
        file.hidden_links -= 1
        if not file.names:
            del self._known[file.inode], self._files[file.number]  # another file may get this inode number

    def _rename(self, request: Request, name_offset: int = _RENAME.size, flags: int = 0) -> bytes:
        directory, name, path = self._parse_directory_entry(request, name_offset)
        target = self._get_file(_RENAME.unpack_from(request.body)[0])
        new = _decode_name(request.body, name_offset + len(os.fsencode(name)) + 1)
        there = f"{target.get_backing_path()}/{new}"
        moved, _ = self._find_entry(directory, name)
        if flags & _EXCHANGE:
            other, _ = self._find_entry(target, new)
            exchange = partial(backing.exchange, path, there, self._choose_hidden_path())
            exchange()
            moved.move_link((directory, name), (target, new))
            other.move_link((target, new), (directory, name))
            self._log_name(Kind.EXCHANGE, path, there)
            self._record_directory_operation(
                ("exchange", path, there), exchange, directory, target, moved, other
            )
            return b""
        if flags & _NOREPLACE and os.path.lexists(there):
            raise OSError(errno.EEXIST, "the new name exists")
        back: Callable[[], object] | None = None
        commit = None
        with suppress(FileNotFoundError):
            back, commit = self._unlink_undoably(target, new, there)
        os.rename(path, there)
        moved.move_link((directory, name), (target, new))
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
        _, flags = _RENAME2.unpack_from(request.body)
        if flags & ~(_NOREPLACE | _EXCHANGE):
            raise self.refused.refuse("renameat2(RENAME_WHITEOUT)", errno.EINVAL)
        return self._rename(request, _RENAME2.size, flags)

    # --- Files

    @contextmanager
    def _open_backing_file(self, file: Inode) -> Iterator[int]:
        """Open the underlying file in the backing directory, and yield its descriptor.

        The descriptor is closed after the block, unless a process has the file open through the FUSE mount.
        """
        try:
            yield self._descriptors.open(file)
        finally:
            if not file.opened:
                self._descriptors.close(file)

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

    def _create_unnamed_file(self, request: Request) -> bytes:
        (mode,) = _CREATE.unpack_from(request.body)
        path = self._choose_hidden_path()
        os.close(os.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, mode))
        _give_to_caller(path, request)
        file, _ = self._find_entry(self._files[fuse.ROOT], path)
        file.pin, file.hidden_links = path, 1
        file.former_path = f"{self._get_file(request.inode).get_visible_path()}/(unnamed)"
        self._log(Kind.TMPFILE, file, stat.S_IFREG | mode)
        entry = fuse.encode_entry(file.number, os.lstat(path), file.hidden_links)
        return entry + self._open_file(request._replace(inode=file.number))

    def _close_file(self, request: Request) -> bytes:
        file = self._get_file(request.inode)
        file.opened -= 1
        self._release_if_closed(file)
        return b""

    def _release_if_closed(self, file: Inode) -> None:
        if not file.opened:
            self._descriptors.close(file)
            if pin := file.pin:
                file.pin = ""
                self._drop_hidden_link(file, pin)

    def _read_file(self, request: Request) -> bytes:
        _, offset, size = _READ.unpack_from(request.body)
        return os.pread(self._descriptors.open(self._get_file(request.inode)), size, offset)

    def _seek(self, request: Request) -> bytes:
        handle = self._descriptors.open(self._get_file(request.inode))
        return _OFFSET.pack(os.lseek(handle, *_SEEK.unpack_from(request.body)))

    def _refuse_ioctl(self, request: Request) -> bytes:
        if name := _FILE_IOCTLS.get(_IOCTL.unpack_from(request.body)[0] & 0xFFFF):
            self.refused.add(f"ioctl({name})")
        raise OSError(errno.ENOTTY, "the disk has no ioctls")

    def write(self, request: Request, bytes_max: int | None = None) -> bytes:
        """Handle a WRITE request. `bytes_max` limits the bytes written, to simulate a short write on a full
        disk."""
        offset, size, flags, open_flags = _WRITE.unpack_from(request.body)
        size = size if bytes_max is None else min(size, bytes_max)
        file = self._get_file(request.inode)
        handle, data = self._descriptors.open(file), request.body[_WRITE.size : _WRITE.size + size]
        file.content.record_write(handle, offset, size)
        written = os.pwrite(handle, data, offset)
        is_mapped = flags & _FROM_PAGE_CACHE
        self._log(Kind.MAPPED_WRITE if is_mapped else Kind.WRITE, file, offset, data[:written])
        if is_mapped:
            self.mapped_writes += 1
            file.unsynced_methods.add(WriteMethod.MAPPED)
            if self.journal is not None:
                self.journal.note_mapped_write(file.get_visible_path())
        else:
            self.sync_ranges.note_write(request.thread, file, range(offset, offset + written), open_flags)
        return _WRITTEN.pack(written, 0)

    def _fallocate(self, request: Request) -> bytes:
        """Handle a FALLOCATE request. Reserved space cannot be read, so the journal has no record of it."""
        offset, length, mode = fuse.decode_allocation(request)
        if mode & ~(backing.KEEP_SIZE | backing.PUNCH_HOLE | backing.ZERO_RANGE):
            raise self.refused.refuse(f"fallocate(mode {mode:#x})")
        file = self._get_file(request.inode)
        handle = self._descriptors.open(file)
        if mode & (backing.PUNCH_HOLE | backing.ZERO_RANGE):
            file.content.record_punch(handle, offset, length)
            backing.punch_hole(handle, offset, length)
            self._log(Kind.PUNCH, file, offset, b"%d" % length)
        if not mode & backing.PUNCH_HOLE:
            backing.try_fallocate(handle, backing.KEEP_SIZE, offset, length)
        if not mode & backing.KEEP_SIZE and os.fstat(handle).st_size < offset + length:
            self._resize(file, offset + length)
        return b""

    def _resize(self, file: Inode, size: int) -> None:
        with self._open_backing_file(file) as handle:
            file.content.record_resize(handle, size)
            os.ftruncate(handle, size)
        self._log(Kind.RESIZE, file, size)

    def _handle_fsync(self, request: Request) -> bytes:
        sync = self.begin_sync(request)
        sync()
        return b""

    # --- Attributes

    def _get_attributes(self, request: Request) -> bytes:
        file = self._get_file(request.inode)
        return file.encode_attributes(self._descriptors.read_status(file))

    def _set_attributes(self, request: Request) -> bytes:
        wanted, size, accessed, changed, a_rest, m_rest, mode, uid, gid = _SETATTR.unpack_from(request.body)
        file = self._get_file(request.inode)
        if wanted & fuse.SET_SIZE:
            self._resize(file, size)
        if wanted & (fuse.SET_UID | fuse.SET_GID):
            owner, group = wanted & fuse.SET_UID, wanted & fuse.SET_GID
            os.lchown(file.get_backing_path(), uid if owner else -1, gid if group else -1)
        if wanted & fuse.SET_MODE:
            os.chmod(file.get_backing_path(), stat.S_IMODE(mode))
            self._log(Kind.CHMOD, file, mode)
        if wanted & (fuse.SET_ATIME | fuse.SET_MTIME):
            status, now = self._descriptors.read_status(file), time.time_ns()
            accessed_ns = now if wanted & fuse.SET_ATIME_NOW else accessed * 10**9 + a_rest
            changed_ns = now if wanted & fuse.SET_MTIME_NOW else changed * 10**9 + m_rest
            times = (
                accessed_ns if wanted & fuse.SET_ATIME else status.st_atime_ns,
                changed_ns if wanted & fuse.SET_MTIME else status.st_mtime_ns,
            )
            os.utime(file.get_backing_path(), ns=times, follow_symlinks=False)
        return self._get_attributes(request)

    def _get_xattr(self, request: Request) -> bytes:
        if not (name := _decode_name(request.body, _XATTR.size)).startswith("user."):
            raise OSError(errno.ENODATA, "there is no such attribute")
        return fuse.encode_xattr(request, os.getxattr(self._get_file(request.inode).get_backing_path(), name))

    def _list_xattrs(self, request: Request) -> bytes:
        names = backing.read_attributes(self._get_file(request.inode).get_backing_path())
        return fuse.encode_xattr(request, b"".join(name + b"\0" for name in names))

    def _set_xattr(self, request: Request) -> bytes:
        _, flags = _XATTR.unpack_from(request.body)
        name, _, value = bytes(request.body[_XATTR.size :]).partition(b"\0")
        if not name.startswith(b"user."):
            raise self.refused.refuse("setxattr(other than user.*)")
        file = self._get_file(request.inode)
        self._change_xattr(file, name, lambda path: os.setxattr(path, name, value, flags))
        self._log(Kind.SETXATTR, file, 0, name + b"\0" + value)
        return b""

    def _remove_xattr(self, request: Request) -> bytes:
        file, name = self._get_file(request.inode), os.fsencode(_decode_name(request.body, 0))
        if not name.startswith(b"user."):
            raise OSError(errno.ENODATA, "there is no such attribute")
        self._change_xattr(file, name, lambda path: os.removexattr(path, name))
        self._log(Kind.REMOVEXATTR, file, 0, name)
        return b""

    def _change_xattr(self, file: Inode, name: bytes, change: Callable[[str], None]) -> None:
        """Apply `change` to the file's path. ext4 and XFS journal it like a directory operation."""
        path = file.get_backing_path()
        before = backing.read_attributes(path).get(name)
        try:
            change(path)
        except OSError as error:
            if error.errno == errno.EOPNOTSUPP:  # the backing file system has no attributes
                self.refused.add("setxattr")
            raise

        def undo() -> None:
            with suppress(FileNotFoundError):  # the file had no name, and has been closed
                if before is None:
                    os.removexattr(path, name)
                else:
                    os.setxattr(path, name, before)

        self._record_directory_operation(("setxattr", file.get_visible_path()), undo, file)

    # --- Directories

    def _open_directory(self, request: Request) -> bytes:
        self._get_file(request.inode).opened += 1
        handle = next(reversed(self._listings), 0) + 1
        self._listings[handle] = []
        return _OPENED.pack(handle, 0, 0)

    def _read_directory(self, request: Request) -> bytes:
        handle, start, bytes_max = _READ.unpack_from(request.body)
        if start == 0:
            path = self._get_file(request.inode).get_backing_path()
            parent = os.path.dirname(path) or path  # ".." may lead into the mount, which this thread serves
            dots = [(".", os.stat(path).st_ino, stat.S_IFDIR), ("..", os.stat(parent).st_ino, stat.S_IFDIR)]
            with os.scandir(path) as entries:
                self._listings[handle] = dots + [
                    (entry.name, entry.inode(), entry.stat(follow_symlinks=False).st_mode)
                    for entry in entries
                ]
        return fuse.encode_directory(self._listings[handle], start, bytes_max)

    def _close_directory(self, request: Request) -> bytes:
        del self._listings[_HANDLE.unpack_from(request.body)[0]]
        return self._close_file(request)


def _give_to_caller(path: str, request: Request) -> None:
    if (request.uid, request.gid) != (os.geteuid(), os.getegid()):
        os.lchown(path, request.uid, request.gid)


def _decode_name(body: memoryview, start: int) -> str:
    """Decode the NUL-terminated string at offset `start`."""
    return os.fsdecode(bytes(body[start:]).partition(b"\0")[0])
