"""A folder as a file system: what the kernel asks for (`fuse`) is done in it, and what may be undone
remembered (`unsynced`).

The folder is the current directory of the thread that answers: all paths are relative to it. Names that are
gone, and may come back, have their files in another one beside it, `GRAVES`.
"""

from __future__ import annotations

import errno
import os
import stat
import struct
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from random import Random

from splitbrain.harness.worlds.disk import fuse
from splitbrain.harness.worlds.disk.fuse import Request
from splitbrain.harness.worlds.disk.unsynced import Content, Names

GRAVES = "unsynced"

_SETATTR = struct.Struct("<I12xQ8xQQ8xII4xI4xII4x")
_MAKE = struct.Struct("<I")
_CREATE = struct.Struct("<4xI")
_RENAME = struct.Struct("<Q")
_RENAME2 = struct.Struct("<QI4x")
_LINK = struct.Struct("<Q")
_HANDLE = struct.Struct("<Q")
_OPENED = struct.Struct("<QII")
_READ = struct.Struct("<QQI")
_WRITE = struct.Struct("<8xQI20x")
_WRITTEN = struct.Struct("<II")
_ALLOCATE = struct.Struct("<8xQQI4x")


class _File:
    """A file or folder that the kernel has asked for."""

    __slots__ = ("content", "graves", "handle", "last", "names", "number", "opened")

    def __init__(self, number: int) -> None:
        self.number = number
        self.names: list[tuple[_File, str]] = []
        """Each with the folder that it is in; the root has none, nor has a file that is gone for good."""
        self.graves = 0
        """How many of them it has only so that it can come back."""
        self.handle = -1
        self.opened = 0
        self.content = Content()
        self.last = 0
        """The number of what last happened to a name of it, or in it."""

    def path(self) -> str:
        """Raises OSError if it is gone for good, and only open."""
        if self.number == fuse.ROOT:
            return "."
        if not self.names:
            raise OSError(errno.ESTALE, "it has no name any more")
        folder, name = self.names[0]
        return f"{folder.path()}/{name}"

    def status(self) -> os.stat_result:
        return os.fstat(self.handle) if self.handle >= 0 else os.lstat(self.path())

    def attributes(self) -> bytes:
        return fuse.attributes(self.status(), self.graves)


class Folder:
    """Belongs to its thread."""

    def __init__(self) -> None:
        self._names = Names()
        self._files: dict[int, _File] = {}
        """By the kernel's number."""
        self._known: dict[int, _File] = {}
        """By inode."""
        self._numbers = fuse.ROOT
        self._listings: dict[int, list[tuple[str, int, int]]] = {}
        """Of each folder that is open."""
        self._forget()
        self.answers: fuse.Answers = {
            fuse.LOOKUP: self._look_up,
            fuse.GETATTR: lambda request: self._file(request.node).attributes(),
            fuse.SETATTR: self._set_attributes,
            fuse.READLINK: lambda request: os.fsencode(os.readlink(self._file(request.node).path())),
            fuse.SYMLINK: self._make_link_to_name,
            fuse.MKNOD: self._make_node,
            fuse.MKDIR: self._make_folder,
            fuse.UNLINK: self._remove,
            fuse.RMDIR: self._remove_folder,
            fuse.RENAME: self._rename,
            fuse.RENAME2: self._rename_unless,
            fuse.LINK: self._link,
            fuse.OPEN: self._open,
            fuse.READ: self._read,
            fuse.WRITE: self.write,
            fuse.RELEASE: self._release,
            fuse.FSYNC: self._sync,
            fuse.OPENDIR: self._open_folder,
            fuse.READDIR: self._read_folder,
            fuse.RELEASEDIR: self._release_folder,
            fuse.FSYNCDIR: self._sync,
            fuse.CREATE: self._create,
            fuse.FALLOCATE: self._allocate,
        }

    # --- What becomes of all of it

    def close(self) -> None:
        """The kernel has nothing open any more."""
        for file in self._files.values():
            if file.handle >= 0:
                os.close(file.handle)
            file.handle, file.opened = -1, 0
        self._listings.clear()

    def lose(self, random: Random) -> None:
        """Only what a power cut leaves is there. Nothing is open."""
        some = random.random() < 0.5
        for file in self._files.values():
            if file.content and file.names:
                with self._opened(file) as handle:
                    file.content.lose(handle, random, some)
        self._names.lose(random, some)
        self._forget()

    def settle(self) -> None:
        """All of it is safe, and somebody else may change it: other files may get these inodes. Nothing is
        open."""
        self._names.sync(self._names.number)
        self._forget()

    def sync(self, node: int, until: float) -> None:
        """What was done to the file, or in the folder, until then is safe."""
        file = self._file(node)
        file.content.sync(until)
        self._names.sync(file.last)

    def drop(self, node: int) -> None:
        """A flush of the file has failed."""
        self._file(node).content.drop()

    def _file(self, node: int) -> _File:
        try:
            return self._files[node]
        except KeyError:
            raise OSError(errno.ESTALE, "it is gone for good") from None

    def _forget(self) -> None:
        """The kernel's numbers mean nothing any more, but for the root's."""
        self._files = {fuse.ROOT: _File(fuse.ROOT)}
        self._known.clear()

    # --- Names

    def _name(self, request: Request, start: int = 0) -> tuple[_File, str, str]:
        """The folder, the name in it that is in the request's body, and its path."""
        folder = self._file(request.node)
        name = _text(request.body, start)
        return folder, name, f"{folder.path()}/{name}"

    def _named(self, folder: _File, name: str) -> tuple[_File, bytes]:
        """What has this name, and how the kernel is told of it."""
        status = os.lstat(f"{folder.path()}/{name}")
        file = self._known.get(status.st_ino)
        if file is None:
            self._numbers += 1
            file = self._files[self._numbers] = self._known[status.st_ino] = _File(self._numbers)
        if file.names[:1] != [(folder, name)]:
            with suppress(ValueError):
                file.names.remove((folder, name))
            file.names.insert(0, (folder, name))
        return file, fuse.entry(file.number, status, file.graves)

    def _look_up(self, request: Request) -> bytes:
        folder, name, _ = self._name(request)
        return self._named(folder, name)[1]

    def _made(self, request: Request, folder: _File, name: str, path: str) -> tuple[_File, bytes]:
        """Something was made, and has this name."""
        if (request.uid, request.gid) != (os.geteuid(), os.getegid()):
            os.lchown(path, request.uid, request.gid)
        remove = os.rmdir if stat.S_ISDIR(os.lstat(path).st_mode) else os.unlink
        file, entry = self._named(folder, name)
        self._happened(lambda: remove(path), folder, file)
        return file, entry

    def _happened(
        self, undo: Callable[[], object], *files: _File, bury: Callable[[], object] | None = None
    ) -> None:
        number = self._names.add(undo, bury)
        for file in files:
            file.last = number

    def _make_link_to_name(self, request: Request) -> bytes:
        folder, name, path = self._name(request)
        os.symlink(_text(request.body, len(os.fsencode(name)) + 1), path)
        return self._made(request, folder, name, path)[1]

    def _make_node(self, request: Request) -> bytes:
        folder, name, path = self._name(request, 16)
        os.mknod(path, *_MAKE.unpack_from(request.body))
        return self._made(request, folder, name, path)[1]

    def _make_folder(self, request: Request) -> bytes:
        folder, name, path = self._name(request, 8)
        os.mkdir(path, *_MAKE.unpack_from(request.body))
        return self._made(request, folder, name, path)[1]

    def _link(self, request: Request) -> bytes:
        folder, name, path = self._name(request, _LINK.size)
        (number,) = _LINK.unpack_from(request.body)
        os.link(self._file(number).path(), path, follow_symlinks=False)
        file, entry = self._named(folder, name)
        self._happened(lambda: os.unlink(path), folder, file)
        return entry

    def _remove(self, request: Request) -> bytes:
        folder, name, path = self._name(request)
        undo, bury = self._lay_aside(folder, name, path)
        self._happened(undo, folder, bury=bury)
        return b""

    def _lay_aside(
        self, folder: _File, name: str, path: str
    ) -> tuple[Callable[[], object], Callable[[], object]]:
        """The file loses this name; what gives it back, and what ends that."""
        file, _ = self._named(folder, name)
        inode = os.lstat(path).st_ino
        with suppress(FileExistsError):
            os.mkdir(f"../{GRAVES}")
        grave = f"../{GRAVES}/{self._names.number + 1}"
        os.rename(path, grave)
        resting = (self._files[fuse.ROOT], grave)
        file.names.remove((folder, name))
        file.names.append(resting)
        file.graves += 1

        def bury() -> None:
            os.unlink(grave)
            file.names.remove(resting)
            file.graves -= 1
            if not file.names:
                del self._known[inode]  # another file may get this number
                self._end(file)

        return lambda: os.rename(grave, path), bury

    def _remove_folder(self, request: Request) -> bytes:
        folder, _, path = self._name(request)
        self._happened(self._empty(path), folder)
        return b""

    def _empty(self, path: str) -> Callable[[], object]:
        """Remove a folder, which is empty; what gives it back."""
        status = os.lstat(path)
        os.rmdir(path)
        if (folder := self._known.pop(status.st_ino, None)) is not None:  # another one may get this number
            folder.names.clear()
            self._end(folder)

        def bring_back() -> None:
            os.mkdir(path)
            if (status.st_uid, status.st_gid) != (os.geteuid(), os.getegid()):
                os.chown(path, status.st_uid, status.st_gid)
            os.chmod(path, stat.S_IMODE(status.st_mode))

        return bring_back

    def _rename(self, request: Request, start: int = _RENAME.size) -> bytes:
        folder, name, path = self._name(request, start)
        target = self._file(_RENAME.unpack_from(request.body)[0])
        new = _text(request.body, start + len(os.fsencode(name)) + 1)
        there = f"{target.path()}/{new}"
        moved, _ = self._named(folder, name)
        back: Callable[[], object] | None = None
        bury = None
        with suppress(FileNotFoundError):
            if stat.S_ISDIR(os.lstat(there).st_mode):
                back = self._empty(there)
            else:
                back, bury = self._lay_aside(target, new, there)
        os.rename(path, there)
        moved.names.remove((folder, name))
        moved.names.insert(0, (target, new))

        def undo() -> None:
            os.rename(there, path)
            if back is not None:
                back()

        self._happened(undo, folder, target, moved, bury=bury)
        return b""

    def _rename_unless(self, request: Request) -> bytes:
        if _RENAME2.unpack_from(request.body)[1]:
            raise OSError(errno.EINVAL, "exchanging names, or only if there is none")
        return self._rename(request, _RENAME2.size)

    # --- Files

    @contextmanager
    def _opened(self, file: _File) -> Iterator[int]:
        """The file's handle: the one that is open, or one for this alone."""
        if file.handle < 0:
            file.handle = os.open(file.path(), os.O_RDWR | os.O_CLOEXEC | os.O_NOFOLLOW)
        try:
            yield file.handle
        finally:
            if not file.opened:
                os.close(file.handle)
                file.handle = -1

    def _open(self, request: Request) -> bytes:
        file = self._file(request.node)
        with self._opened(file):
            file.opened += 1
        return _OPENED.pack(file.number, 0, 0)

    def _create(self, request: Request) -> bytes:
        folder, name, path = self._name(request, 16)
        (mode,) = _CREATE.unpack_from(request.body)
        os.close(os.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, mode))
        file, entry = self._made(request, folder, name, path)
        return entry + self._open(request._replace(node=file.number))

    def _release(self, request: Request) -> bytes:
        file = self._file(request.node)
        file.opened -= 1
        if not file.opened:
            os.close(file.handle)
            file.handle = -1
            self._end(file)
        return b""

    def _end(self, file: _File) -> None:
        """If it has no name and is not open, nobody will ask for it any more."""
        if not file.names and not file.opened and file.number != fuse.ROOT:
            del self._files[file.number]

    def _read(self, request: Request) -> bytes:
        _, offset, size = _READ.unpack_from(request.body)
        return os.pread(self._file(request.node).handle, size, offset)

    def write(self, request: Request, most: int | None = None) -> bytes:
        """No more than so many bytes, as where there is no room for all."""
        offset, size = _WRITE.unpack_from(request.body)
        size = size if most is None else min(size, most)
        file = self._file(request.node)
        file.content.write(file.handle, offset, size)
        written = os.pwrite(file.handle, request.body[_WRITE.size : _WRITE.size + size], offset)
        return _WRITTEN.pack(written, 0)

    def _allocate(self, request: Request) -> bytes:
        """Longer, and no more: nothing is kept free for anybody."""
        offset, length, mode = _ALLOCATE.unpack_from(request.body)
        file = self._file(request.node)
        if mode:
            raise OSError(errno.EOPNOTSUPP, "holes, and room beyond the end")
        if os.fstat(file.handle).st_size < offset + length:
            file.content.resize(file.handle, offset + length)
            os.ftruncate(file.handle, offset + length)
        return b""

    def _sync(self, request: Request) -> bytes:
        self.sync(request.node, time.monotonic())
        return b""

    def _set_attributes(self, request: Request) -> bytes:
        wanted, size, accessed, changed, a_rest, m_rest, mode, uid, gid = _SETATTR.unpack_from(request.body)
        file = self._file(request.node)
        if wanted & fuse.SET_SIZE:
            with self._opened(file) as handle:
                file.content.resize(handle, size)
                os.ftruncate(handle, size)
        if wanted & (fuse.SET_UID | fuse.SET_GID):
            owner, group = wanted & fuse.SET_UID, wanted & fuse.SET_GID
            os.lchown(file.path(), uid if owner else -1, gid if group else -1)
        if wanted & fuse.SET_MODE:
            os.chmod(file.path(), stat.S_IMODE(mode))
        if wanted & (fuse.SET_ATIME | fuse.SET_MTIME):
            status, now = file.status(), time.time_ns()
            accessed_ns = now if wanted & fuse.SET_ATIME_NOW else accessed * 10**9 + a_rest
            changed_ns = now if wanted & fuse.SET_MTIME_NOW else changed * 10**9 + m_rest
            times = (
                accessed_ns if wanted & fuse.SET_ATIME else status.st_atime_ns,
                changed_ns if wanted & fuse.SET_MTIME else status.st_mtime_ns,
            )
            os.utime(file.path(), ns=times, follow_symlinks=False)
        return file.attributes()

    # --- Folders

    def _open_folder(self, request: Request) -> bytes:
        handle = max(self._listings, default=0) + 1
        self._listings[handle] = []
        return _OPENED.pack(handle, 0, 0)

    def _read_folder(self, request: Request) -> bytes:
        handle, start, room = _READ.unpack_from(request.body)
        if start == 0:
            with os.scandir(self._file(request.node).path()) as entries:
                self._listings[handle] = [
                    (entry.name, entry.inode(), entry.stat(follow_symlinks=False).st_mode)
                    for entry in entries
                ]
        return fuse.folder(self._listings[handle], start, room)

    def _release_folder(self, request: Request) -> bytes:
        del self._listings[_HANDLE.unpack_from(request.body)[0]]
        return b""


def _text(body: memoryview, start: int) -> str:
    """What is there, up to a zero."""
    return os.fsdecode(bytes(body[start:]).partition(b"\0")[0])
