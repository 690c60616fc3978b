"""A minimal implementation of the kernel's FUSE protocol (version 7, <linux/fuse.h>), without libfuse.

A mount is a file descriptor, from which requests are read and to which responses are written. A process needs
only access to /dev/fuse and its own mount namespace, and nothing has to be installed on the node.

A request has a unique number, an opcode, a body, and a node id. The id identifies a file: 1 is the root, and
the file system assigns the others. Requests without a handler, such as COPY_FILE_RANGE, get ENOSYS, after
which the kernel does their work by other means.
"""

from __future__ import annotations

import errno
import heapq
import itertools
import math
import os
import struct
import sys
import time
from collections.abc import Callable, Mapping
from functools import partial
from typing import NamedTuple

from splitbrain.harness.support import remedies
from splitbrain.harness.worlds import linux

DEVICE = "/dev/fuse"
ROOT = 1
"""The node id of the root directory."""

LOOKUP, GETATTR, SETATTR, READLINK, SYMLINK = 1, 3, 4, 5, 6
MKNOD, MKDIR, UNLINK, RMDIR, RENAME, LINK = 8, 9, 10, 11, 12, 13
OPEN, READ, WRITE, STATFS, RELEASE, FSYNC = 14, 15, 16, 17, 18, 20
OPENDIR, READDIR, RELEASEDIR, FSYNCDIR = 27, 28, 29, 30
SETXATTR, GETXATTR, LISTXATTR, REMOVEXATTR = 21, 22, 23, 24
CREATE, IOCTL, FALLOCATE, RENAME2, LSEEK, TMPFILE = 35, 39, 43, 45, 46, 51
_INIT, _INTERRUPT = 26, 36
_UNANSWERED = (2, 38, 42)
"""Like INTERRUPT, these requests get no response: FORGET, DESTROY and BATCH_FORGET."""

SET_MODE, SET_UID, SET_GID, SET_SIZE, SET_ATIME, SET_MTIME, SET_ATIME_NOW, SET_MTIME_NOW = (
    *(1 << bit for bit in range(6)),
    1 << 7,
    1 << 8,
)
"""The flags that select which attributes a SETATTR changes."""

_WRITE_BYTES_MAX = 1 << 17
_REQUEST_BYTES_MAX = _WRITE_BYTES_MAX + 4096
_MINOR = 31
_BIG_WRITES, _ASYNC_READ, _PARALLEL_DIROPS, _CACHE_LINKS = 1 << 5, 1 << 0, 1 << 18, 1 << 23
_HANDLE_KILLPRIV_V2 = 1 << 28
"""Leaves set-user-ID bits to the backing directory. Otherwise a GETXATTR would precede each WRITE."""
_VALID_SECONDS = 1
"""How long the kernel may cache names and attributes. Other processes may write to the backing directory."""

_REQUEST = struct.Struct("<IIQQIIIHH")
_ANSWER = struct.Struct("<IiQ")
_INIT_IN = struct.Struct("<IIII")
_INIT_OUT = struct.Struct("<IIIIHHIIHHI28x")
_ATTRIBUTES = struct.Struct("<QQQQQQIIIIIIIIII")
_ENTRY = struct.Struct("<QQQQII")
_FSYNC = struct.Struct("<8xI")
_OPEN = struct.Struct("<I")
_ALLOCATE = struct.Struct("<8xQQI4x")
_XATTR_SIZE = struct.Struct("<I4x")
_VALIDITY = struct.Struct("<QII")
_DIRECTORY_ENTRY = struct.Struct("<QQII")
_STATFS = struct.Struct("<QQQQQIIII24x")


def explain_why_unavailable() -> str | None:
    """Return why this process cannot mount a FUSE file system, with the remedy, or None if it can."""
    try:
        os.close(os.open(DEVICE, os.O_RDWR | os.O_CLOEXEC))
    except OSError as error:
        remedy = remedies.suggest_fuse_remedy(DEVICE, error.errno)
        return f"{DEVICE} cannot be opened: {error.strerror}. {remedy}"
    child = os.fork()
    if child == 0:  # a child, so that the test mount disappears with it
        try:
            linux.unshare(linux.CLONE_NEWNS)
            linux.mount("none", "/", None, linux.MS_REC | linux.MS_PRIVATE)
            Session("/dev", {}).close()
        except OSError as error:
            os._exit(error.errno or errno.EIO)
        os._exit(0)
    if refused := os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]):
        remedy = remedies.suggest_mount_remedy()
        return f"the kernel refuses to mount a FUSE file system: {os.strerror(refused)}. {remedy}"
    return None


class Request(NamedTuple):
    """A FUSE request from the kernel."""

    inode: int
    """The FUSE node id of the file that the request is about."""
    uid: int
    gid: int
    body: memoryview
    """A view of the read buffer, valid only until the handler returns."""
    thread: int = 0
    """The caller's thread ID, or 0 if it is outside the mount's PID namespace."""


class DelayedResponse(NamedTuple):
    """A response to a FUSE request that is sent only after `seconds`, to simulate a slow disk."""

    seconds: float
    """With `math.inf`, the response waits for `Session.release_held_responses`, or until the calling thread
    gets a signal. Otherwise the kernel could not kill that thread."""
    finish: Callable[[], bytes | DelayedResponse]
    """The function that completes the request after the delay, and returns the response body."""


Handlers = Mapping[int, Callable[[Request], bytes | DelayedResponse]]
"""The handler for each opcode. It returns the response body, or raises OSError for an error response."""


class Session:
    """One mounted FUSE file system, and the loop that serves its requests."""

    def __init__(self, target: str, handlers: Handlers) -> None:
        """Mount the file system on the directory `target`. Raises OSError.

        The kernel checks permissions by mode and owner, as for any disk.
        """
        self._handlers = handlers
        self._buffer = bytearray(_REQUEST_BYTES_MAX)
        self._later: list[tuple[float, int, Callable[[], None]]] = []
        self._order = itertools.count()
        self._held: dict[int, Callable[[], bytes | DelayedResponse]] = {}
        """The functions that finish the responses without a due time, by the request's id."""
        self.device = os.open(DEVICE, os.O_RDWR | os.O_CLOEXEC | os.O_NONBLOCK)
        options = f"fd={self.device},rootmode=40000,user_id=0,group_id=0,allow_other,default_permissions"
        try:
            linux.mount("splitbrain", target, "fuse", linux.MS_NOSUID | linux.MS_NODEV, options)
        except OSError:
            os.close(self.device)
            raise

    def close(self) -> None:
        """Close the device, which fails all pending and future requests."""
        os.close(self.device)

    def serve_one_request(self) -> bool:
        """Read and handle one request. Return False if the file system has been unmounted."""
        try:
            length = os.readv(self.device, [self._buffer])
        except OSError as error:
            return error.errno in (errno.ENOENT, errno.EAGAIN, errno.EINTR)  # no request, or it was aborted
        _, opcode, request_id, inode, uid, gid, thread, _, _ = _REQUEST.unpack_from(self._buffer)
        if opcode in _UNANSWERED:
            return True
        body = memoryview(self._buffer)[_REQUEST.size : length]
        if opcode == _INTERRUPT:
            if (interrupted := int.from_bytes(body[:8], sys.byteorder)) in self._held:
                self._respond(interrupted, self._held.pop(interrupted))
        elif opcode == _INIT:
            self._respond(request_id, lambda: _encode_init_response(body))
        elif opcode in self._handlers:
            self._respond(request_id, partial(self._handlers[opcode], Request(inode, uid, gid, body, thread)))
        else:
            self._send(request_id, b"", errno.ENOSYS)
        return True

    def run_due_callbacks(self) -> float | None:
        """Run the delayed callbacks that are due. Return the seconds until the next one, or None if there is
        none."""
        while self._later:
            left = self._later[0][0] - time.monotonic()
            if left > 0:
                return left
            heapq.heappop(self._later)[2]()
        return None

    def call_later(self, seconds: float, callback: Callable[[], None]) -> None:
        """Schedule a callback for `run_due_callbacks` to run after `seconds`, unless the session ends
        first."""
        heapq.heappush(self._later, (time.monotonic() + seconds, next(self._order), callback))

    def release_held_responses(self) -> None:
        """Send the FUSE responses that were delayed indefinitely to simulate a stalled disk."""
        held, self._held = self._held, {}
        for request_id, finish in held.items():
            self._respond(request_id, finish)

    def _respond(self, request_id: int, build_response: Callable[[], bytes | DelayedResponse]) -> None:
        try:
            answer = build_response()
        except OSError as error:
            self._send(request_id, b"", error.errno or errno.EIO)
            return
        if not isinstance(answer, DelayedResponse):
            self._send(request_id, answer)
        elif answer.seconds == math.inf:
            self._held[request_id] = answer.finish
        else:
            self.call_later(answer.seconds, partial(self._respond, request_id, answer.finish))

    def _send(self, request_id: int, body: bytes, error: int = 0) -> None:
        try:
            os.write(self.device, _ANSWER.pack(_ANSWER.size + len(body), -error, request_id) + body)
        except OSError:
            pass  # the request was aborted


def _encode_init_response(body: memoryview) -> bytes:
    _, _, read_ahead, able = _INIT_IN.unpack_from(body)
    flags = able & (_BIG_WRITES | _ASYNC_READ | _PARALLEL_DIROPS | _CACHE_LINKS | _HANDLE_KILLPRIV_V2)
    return _INIT_OUT.pack(7, _MINOR, read_ahead, flags, 64, 48, _WRITE_BYTES_MAX, 1, 0, 0, 0)


# --- Bodies


def is_open_for_writing(request: Request) -> bool:
    """Return whether an OPEN request asks for write access."""
    return bool(_OPEN.unpack_from(request.body)[0] & os.O_ACCMODE != os.O_RDONLY)


def is_data_sync(request: Request) -> bool:
    """Return whether an FSYNC or FSYNCDIR request comes from fdatasync (FUSE_FSYNC_FDATASYNC)."""
    return bool(_FSYNC.unpack_from(request.body)[0] & 1)


def decode_allocation(request: Request) -> tuple[int, int, int]:
    """Return the offset, length and mode of a FALLOCATE request."""
    return _ALLOCATE.unpack_from(request.body)


def encode_xattr(request: Request, value: bytes) -> bytes:
    """Encode the response to GETXATTR or LISTXATTR. A request without a buffer asks only for the size."""
    (room,) = _XATTR_SIZE.unpack_from(request.body)
    if 0 < room < len(value):
        raise OSError(errno.ERANGE, "the buffer is too small")
    return value if room else _XATTR_SIZE.pack(len(value))


def encode_attributes(status: os.stat_result, hidden_links: int) -> bytes:
    """Encode a file's `status` as the response to a GETATTR or SETATTR request.

    `hidden_links` is subtracted from the link count. It counts the hard links that exist only to undo
    removals.
    """
    return _VALIDITY.pack(_VALID_SECONDS, 0, 0) + _pack_attributes(status, hidden_links)


def encode_entry(inode: int, status: os.stat_result, hidden_links: int) -> bytes:
    """Encode the response to LOOKUP, or to a request that creates a directory entry.

    `inode` is the file's FUSE node id. `hidden_links` is subtracted from the link count, as in
    `encode_attributes`.
    """
    return _ENTRY.pack(inode, 0, _VALID_SECONDS, _VALID_SECONDS, 0, 0) + _pack_attributes(
        status, hidden_links
    )


def _pack_attributes(status: os.stat_result, hidden_links: int) -> bytes:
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
        status.st_nlink - hidden_links,
        status.st_uid,
        status.st_gid,
        0,
        4096,
        0,
    )


def encode_directory(entries: list[tuple[str, int, int]], start: int, bytes_max: int) -> bytes:
    """Encode the response to a READDIR request.

    It lists the (name, inode, mode) `entries` from the index `start` on, as many as fit in `bytes_max` bytes.
    """
    found = bytearray()
    for position, (name, inode, mode) in enumerate(entries[start:], start + 1):
        encoded = os.fsencode(name)
        size = _DIRECTORY_ENTRY.size + len(encoded)
        padding = -size % 8
        if len(found) + size + padding > bytes_max:
            break
        found += _DIRECTORY_ENTRY.pack(inode, position, len(encoded), mode >> 12) + encoded + bytes(padding)
    return bytes(found)


def encode_statfs(status: os.statvfs_result, has_free_space: bool) -> bytes:
    """Encode the response to STATFS. If `has_free_space` is false, report that no blocks are free."""
    return _STATFS.pack(
        status.f_blocks,
        status.f_bfree if has_free_space else 0,
        status.f_bavail if has_free_space else 0,
        status.f_files,
        status.f_ffree,
        status.f_bsize,
        status.f_namemax,
        status.f_frsize,
        0,
    )
