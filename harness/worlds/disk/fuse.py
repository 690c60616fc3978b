"""The kernel's file system protocol (FUSE, version 7, as in <linux/fuse.h>), spoken without a library.

A mount is a file descriptor: the kernel's requests are read from it, and answers are written to it. Where
somebody may open /dev/fuse and has a mount namespace of their own, that needs no other right, and it needs
nothing to be installed on a node.

A request has a number, a node (the kernel's word for a file: 1 is the root, and the others get their numbers
from us), and a body of its own kind. What nobody answers, as requests for extended attributes, the kernel
hears of once, and does without.
"""

from __future__ import annotations

import errno
import heapq
import itertools
import os
import struct
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from splitbrain.harness.worlds import linux

DEVICE = "/dev/fuse"
ROOT = 1
"""The number of the node that is mounted."""

LOOKUP, GETATTR, SETATTR, READLINK, SYMLINK = 1, 3, 4, 5, 6
MKNOD, MKDIR, UNLINK, RMDIR, RENAME, LINK = 8, 9, 10, 11, 12, 13
OPEN, READ, WRITE, STATFS, RELEASE, FSYNC = 14, 15, 16, 17, 18, 20
OPENDIR, READDIR, RELEASEDIR, FSYNCDIR = 27, 28, 29, 30
CREATE, FALLOCATE, RENAME2 = 35, 43, 45
_INIT = 26
_UNANSWERED = (2, 36, 38, 42)
"""FORGET, INTERRUPT, DESTROY and BATCH_FORGET."""

SET_MODE, SET_UID, SET_GID, SET_SIZE, SET_ATIME, SET_MTIME, SET_ATIME_NOW, SET_MTIME_NOW = (
    *(1 << bit for bit in range(6)),
    1 << 7,
    1 << 8,
)
"""What a SETATTR is to change."""

_WRITE_BYTES_MAX = 1 << 17
_REQUEST_BYTES_MAX = _WRITE_BYTES_MAX + 4096
_MINOR = 31
_BIG_WRITES, _ASYNC_READ, _PARALLEL_FOLDERS, _CACHE_LINKS = 1 << 5, 1 << 0, 1 << 18, 1 << 23
_VALID_SECONDS = 1
"""How long the kernel may believe names and sizes: somebody may write to the folder beneath."""

_REQUEST = struct.Struct("<IIQQIIIHH")
_ANSWER = struct.Struct("<IiQ")
_INIT_IN = struct.Struct("<IIII")
_INIT_OUT = struct.Struct("<IIIIHHIIHHI28x")
_ATTRIBUTES = struct.Struct("<QQQQQQIIIIIIIIII")
_ENTRY = struct.Struct("<QQQQII")
_OPEN = struct.Struct("<I")
_VALIDITY = struct.Struct("<QII")
_FOLDER_ENTRY = struct.Struct("<QQII")
_STATFS = struct.Struct("<QQQQQIIII24x")


def missing() -> str | None:
    """Why nobody here can mount anything of theirs, and what to do about it; None if this process can."""
    try:
        os.close(os.open(DEVICE, os.O_RDWR | os.O_CLOEXEC))
    except FileNotFoundError:
        return f"there is no {DEVICE} here. Load its module: sudo modprobe fuse"
    except PermissionError:
        return f"{DEVICE} is not accessible to all users. Open it: sudo chmod 666 {DEVICE}"
    except OSError as error:
        return f"{DEVICE} cannot be opened: {error.strerror}. Load its module: sudo modprobe fuse"
    child = os.fork()
    if child == 0:  # its mounts go with it
        try:
            linux.unshare(linux.CLONE_NEWNS)
            linux.mount("none", "/", None, linux.MS_REC | linux.MS_PRIVATE)
            Session("/dev", {}).close()
        except OSError as error:
            os._exit(error.errno or errno.EIO)
        os._exit(0)
    if refused := os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]):
        return f"the kernel refuses to mount a FUSE file system: {os.strerror(refused)}. Try as root."
    return None


class Request(NamedTuple):
    """What the kernel wants."""

    node: int
    uid: int
    gid: int
    body: memoryview
    """Gone after the answer."""


class Later(NamedTuple):
    """An answer that takes its time."""

    seconds: float
    finish: Callable[[], bytes]
    """Does what is to be done then, and gives the body."""


Answers = Mapping[int, Callable[[Request], bytes | Later]]
"""By kind of request, what gives the answer's body. An OSError is an answer, too."""


class Session:
    """One mount, from its beginning to its end."""

    def __init__(self, target: str, answers: Answers) -> None:
        """Mount on a folder. Raises OSError.

        Only the kernel judges who may do what, by modes and owners, as with any disk.
        """
        self._answers = answers
        self._buffer = bytearray(_REQUEST_BYTES_MAX)
        self._later: list[tuple[float, int, Callable[[], None]]] = []
        self._order = itertools.count()
        self.device = os.open(DEVICE, os.O_RDWR | os.O_CLOEXEC | os.O_NONBLOCK)
        options = f"fd={self.device},rootmode=40000,user_id=0,group_id=0,allow_other,default_permissions"
        try:
            linux.mount("splitbrain", target, "fuse", linux.MS_NOSUID | linux.MS_NODEV, options)
        except OSError:
            os.close(self.device)
            raise

    def close(self) -> None:
        """Whoever waits for an answer gets an error, as does whoever asks from now on."""
        os.close(self.device)

    def serve(self) -> bool:
        """Answer the request that the device has ready. False if nothing is mounted any more."""
        try:
            length = os.readv(self.device, [self._buffer])
        except OSError as error:
            return error.errno in (errno.ENOENT, errno.EAGAIN, errno.EINTR)  # who had asked is gone
        _, kind, unique, node, uid, gid, _, _, _ = _REQUEST.unpack_from(self._buffer)
        if kind in _UNANSWERED:
            return True
        body = memoryview(self._buffer)[_REQUEST.size : length]
        if kind == _INIT:
            self._answer(unique, lambda: _greeting(body))
        elif kind in self._answers:
            self._answer(unique, lambda: self._answers[kind](Request(node, uid, gid, body)))
        else:
            self._send(unique, b"", errno.ENOSYS)
        return True

    def serve_late(self) -> float | None:
        """Do what is due, as giving answers that have taken their time; returns in how many seconds there is
        more."""
        while self._later:
            left = self._later[0][0] - time.monotonic()
            if left > 0:
                return left
            heapq.heappop(self._later)[2]()
        return None

    def call_later(self, seconds: float, do: Callable[[], None]) -> None:
        """Have it done by `serve_late`, if the mount is there for so long."""
        heapq.heappush(self._later, (time.monotonic() + seconds, next(self._order), do))

    def _answer(self, unique: int, give: Callable[[], bytes | Later]) -> None:
        try:
            answer = give()
        except OSError as error:
            self._send(unique, b"", error.errno or errno.EIO)
            return
        if isinstance(answer, Later):
            self.call_later(answer.seconds, partial(self._answer, unique, answer.finish))
        else:
            self._send(unique, answer)

    def _send(self, unique: int, body: bytes, error: int = 0) -> None:
        with suppress(OSError):  # who had asked is gone
            os.write(self.device, _ANSWER.pack(_ANSWER.size + len(body), -error, unique) + body)


def _greeting(body: memoryview) -> bytes:
    _, _, read_ahead, able = _INIT_IN.unpack_from(body)
    flags = able & (_BIG_WRITES | _ASYNC_READ | _PARALLEL_FOLDERS | _CACHE_LINKS)
    return _INIT_OUT.pack(7, _MINOR, read_ahead, flags, 64, 48, _WRITE_BYTES_MAX, 1, 0, 0, 0)


# --- Bodies


def opens_for_writing(request: Request) -> bool:
    """Whether an OPEN is to write, too."""
    return bool(_OPEN.unpack_from(request.body)[0] & os.O_ACCMODE != os.O_RDONLY)


def attributes(status: os.stat_result, hidden: int) -> bytes:
    """The answer to GETATTR and SETATTR. `hidden`: how many of the file's names nobody sees."""
    return _VALIDITY.pack(_VALID_SECONDS, 0, 0) + _attributes(status, hidden)


def entry(node: int, status: os.stat_result, hidden: int) -> bytes:
    """The answer to LOOKUP, and to whatever makes a name."""
    return _ENTRY.pack(node, 0, _VALID_SECONDS, _VALID_SECONDS, 0, 0) + _attributes(status, hidden)


def _attributes(status: os.stat_result, hidden: int) -> bytes:
    seconds, nanoseconds = zip(
        *(divmod(at, 10**9) for at in (status.st_atime_ns, status.st_mtime_ns, status.st_ctime_ns)),
        strict=True,
    )
    return _ATTRIBUTES.pack(
        status.st_ino,
        status.st_size,
        status.st_blocks,
        *seconds,
        *nanoseconds,
        status.st_mode,
        status.st_nlink - hidden,
        status.st_uid,
        status.st_gid,
        0,
        4096,
        0,
    )


def folder(entries: list[tuple[str, int, int]], start: int, room: int) -> bytes:
    """The answer to READDIR: names, inode numbers and modes from `start` on, as many as there is room for."""
    found = bytearray()
    for position, (name, inode, mode) in enumerate(entries[start:], start + 1):
        encoded = os.fsencode(name)
        size = _FOLDER_ENTRY.size + len(encoded)
        padding = -size % 8
        if len(found) + size + padding > room:
            break
        found += _FOLDER_ENTRY.pack(inode, position, len(encoded), mode >> 12) + encoded + bytes(padding)
    return bytes(found)


def space(status: os.statvfs_result, free: bool) -> bytes:
    """The answer to STATFS; `free`: whether there is any room."""
    return _STATFS.pack(
        status.f_blocks,
        status.f_bfree if free else 0,
        status.f_bavail if free else 0,
        status.f_files,
        status.f_ffree,
        status.f_bsize,
        status.f_namemax,
        status.f_frsize,
        0,
    )
