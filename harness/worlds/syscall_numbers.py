"""The numbers of the system calls that seccomp filters watch, for each supported architecture.

They come from the kernel's <asm/unistd.h> and <linux/audit.h>. aarch64 has no `rename`, `rmdir`, `unlink` or
`mkdir`: its C libraries make the `*at` calls instead.
"""

from __future__ import annotations

import errno
import os
import sys
from collections.abc import Mapping
from typing import NamedTuple


class Architecture(NamedTuple):
    """The system call interface of one kind of processor."""

    audit_id: int
    """The AUDIT_ARCH_* value by which a seccomp filter recognizes the interface."""
    numbers: Mapping[str, int]


ARCHITECTURES = {
    "x86_64": Architecture(
        0xC000003E,
        {
            "write": 1,
            "ioctl": 16,
            "pwrite64": 18,
            "writev": 20,
            "fsync": 74,
            "fdatasync": 75,
            "rename": 82,
            "mkdir": 83,
            "rmdir": 84,
            "unlink": 87,
            "sync": 162,
            "openat": 257,
            "mkdirat": 258,
            "unlinkat": 263,
            "renameat": 264,
            "sync_file_range": 277,
            "fallocate": 285,
            "pwritev": 296,
            "syncfs": 306,
            "renameat2": 316,
            "seccomp": 317,
            "pwritev2": 328,
        },
    ),
    "aarch64": Architecture(
        0xC00000B7,
        {
            "ioctl": 29,
            "mkdirat": 34,
            "unlinkat": 35,
            "renameat": 38,
            "fallocate": 47,
            "openat": 56,
            "write": 64,
            "writev": 66,
            "pwrite64": 68,
            "pwritev": 70,
            "sync": 81,
            "fsync": 82,
            "fdatasync": 83,
            "sync_file_range": 84,
            "syncfs": 267,
            "renameat2": 276,
            "seccomp": 277,
            "pwritev2": 287,
        },
    ),
}
"""The keys are the names that `uname -m` prints. Both are 64-bit and little-endian, as the filters assume."""


def get_architecture() -> Architecture:
    """Return the architecture of this process. Raises OSError if it is not one of `ARCHITECTURES`."""
    machine = os.uname().machine
    if sys.maxsize < 2**32:  # `uname` describes the kernel, which may have 64 bits all the same
        machine += " with a 32-bit Python"
    if machine not in ARCHITECTURES:
        raise OSError(errno.ENOSYS, f"seccomp filters need x86-64 or aarch64, and this machine is {machine}")
    return ARCHITECTURES[machine]
