"""Gives a Go program's data files high descriptors, so that a seccomp filter can tell them from its sockets.

Go writes to both with `write`, and a filter sees only the descriptor's number. So the init opens each
writable data file in the program's place, and installs it at `FIRST_HIGH` or above.

Rules
-----
1. Only Go programs are treated so, with any programs that they start. Go opens files with `openat`, and
   seldom duplicates them. Other programs may rely on getting the lowest free descriptor.
2. The init opens a file only for a thread that has the init's credentials, umask and root directory, and
   whose limit allows the descriptor. An open that fails with EMFILE must not create or truncate the file.
3. If the init's attempt fails, the thread makes the call itself, and gets the kernel's own error.
4. The init must not serve the directory through FUSE. If it were killed while it waited for its own response,
   it would never exit.
5. Installing the descriptor and responding are two steps. After the first, only SIGKILL ends the thread's
   wait. With SECCOMP_ADDFD_FLAG_SEND, a kernel without commit cce436aafc2a could restart the call after the
   init has created the file, and an exclusive create would fail.
"""

from __future__ import annotations

import errno
import fcntl
import os
import re
import resource
import shutil
import struct
from itertools import count

FIRST_HIGH = 768
"""The lowest descriptor of a data file. It leaves room below 1,024, the usual limit."""

_FREE_BELOW_MIN = 512
"""Installing a descriptor replaces any that has its number. The kernel assigns the lowest free number, so the
program would have to open this many files at that very moment."""
_ADD_DESCRIPTOR, _SET_NUMBER = 0x40182103, 1
_REQUEST = struct.Struct("QIIII")
_CREDENTIALS = re.compile(rb"^(?:Umask|Uid|Gid|Groups|CapEff):.*", re.MULTILINE)
_GO_NOTE = re.compile(rb"\x04\0\0\0.\0\0\0\x04\0\0\0Go\0\0", re.DOTALL)
"""The header of the ELF note with Go's build ID, which `strip` keeps."""
_HEADER_BYTES = 8192


def is_go_program(name: str, search_path: str | None) -> bool:
    """Return whether the command `name` is an executable that Go has built."""
    try:
        with open(shutil.which(name, path=search_path) or name, "rb") as file:
            return _GO_NOTE.search(file.read(_HEADER_BYTES)) is not None
    except OSError:
        return False


def choose_high_descriptor(thread: int) -> int | None:
    """Return the number for the thread's next data file, or None if the thread must open it itself.

    Raises OSError if the thread is gone.
    """
    used = set(map(int, os.listdir(f"/proc/{thread}/fd")))
    is_redirecting = not used >= {0, 1, 2}
    if is_redirecting or _read_identity(str(thread)) != _read_identity("self"):
        return None
    free = (number for number in count() if number not in used)
    number = next(one for below, one in enumerate(free) if one >= FIRST_HIGH and below >= _FREE_BELOW_MIN)
    limit, _ = resource.prlimit(thread, resource.RLIMIT_NOFILE)
    return number if number < limit else None


def _read_identity(process: str) -> tuple[object, ...]:
    with open(f"/proc/{process}/status", "rb") as status:
        links = (os.readlink(f"/proc/{process}/{name}") for name in ("root", "ns/mnt", "ns/user"))
        return *_CREDENTIALS.findall(status.read()), *links


def move_descriptor(listener: int, notification: int, own: int, number: int, flags: int) -> int:
    """Move the descriptor `own` to the thread that waits for a notification's response. Raises OSError.

    Return its number there: `number`, or the lowest free one if the process has just lowered its limit.
    `flags` are those of `openat`.
    """

    def install(options: int, wanted: int) -> int:
        request = bytearray(_REQUEST.pack(notification, options, own, wanted, flags & os.O_CLOEXEC))
        while True:
            try:
                return int(fcntl.ioctl(listener, _ADD_DESCRIPTOR, request))
            except InterruptedError:
                continue

    try:
        return install(_SET_NUMBER, number)
    except OSError as error:
        if error.errno != errno.EBADF:
            raise
        return install(0, 0)
    finally:
        os.close(own)  # before the thread goes on, or this copy would prolong its flock(2)
