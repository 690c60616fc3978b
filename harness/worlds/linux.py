"""Wrappers for the Linux system calls that some supported Python builds lack.

Python 3.11 lacks the namespace calls. conda-forge builds every Python against an old kernel and C library,
which leaves out pidfds, memfds and the `setsid` of `posix_spawn`, among others. The list is in
tests/installation/test_portability.py.

Each wrapper raises OSError with the kernel's errno. The flags are those of <sched.h> and <sys/mount.h>.
"""

from __future__ import annotations

import ctypes
import os
import signal
import sys
from collections.abc import Mapping, Sequence
from typing import Any

CLONE_NEWNS = 0x00020000
CLONE_NEWUTS = 0x04000000
CLONE_NEWIPC = 0x08000000
CLONE_NEWUSER = 0x10000000
CLONE_NEWPID = 0x20000000
CLONE_NEWNET = 0x40000000

CLONE_FS = 0x00000200
"""The `unshare` flag that gives the calling thread its own working directory."""

MS_RDONLY = 0x1
MS_NOSUID = 0x2
MS_NODEV = 0x4
MS_REMOUNT = 0x20
MS_BIND = 0x1000
MS_MOVE = 0x2000
MS_REC = 0x4000
MS_PRIVATE = 0x40000
MS_SLAVE = 0x80000
MS_SHARED = 0x100000

_MNT_DETACH = 2

_PR_SET_PDEATHSIG = 1
_PR_SET_TIMERSLACK = 29

_SYS_PIDFD_OPEN = 434  # on every architecture but Alpha and MIPS

if sys.platform == "linux":  # Windows cannot open the C library like this, but imports this module
    _libc = ctypes.CDLL(None, use_errno=True)


def _raise_on_error(result: int, call: str) -> None:
    if result < 0:
        errno = ctypes.get_errno()
        raise OSError(errno, f"{call}: {os.strerror(errno)}")


def unshare(flags: int) -> None:
    """Move the calling process into new namespaces. CLONE_NEWPID affects only the children that it creates
    later."""
    _raise_on_error(_libc.unshare(flags), "unshare")


def setns(fd: int, flag: int) -> None:
    """Move the calling thread into the namespace that `fd` refers to.

    CLONE_NEWPID affects only the children that it creates later.
    """
    _raise_on_error(_libc.setns(fd, flag), "setns")


def mount(source: str, target: str, kind: str | None, flags: int = 0, options: str | None = None) -> None:
    kind_bytes, options_bytes = (None if text is None else os.fsencode(text) for text in (kind, options))
    call = _libc.mount(os.fsencode(source), os.fsencode(target), kind_bytes, flags, options_bytes)
    _raise_on_error(call, f"mount {target}")


def unmount(target: str) -> None:
    """Unmount `target` lazily: processes that are using the file system keep it until they are done."""
    _raise_on_error(_libc.umount2(os.fsencode(target), _MNT_DETACH), f"unmount {target}")


def pivot_root(new_root: str, put_old: str) -> None:
    _raise_on_error(_libc.pivot_root(os.fsencode(new_root), os.fsencode(put_old)), "pivot_root")


def pidfd_open(pid: int) -> int:
    """Return a close-on-exec descriptor that becomes readable when the process exits."""
    # glibc has a wrapper only since 2.36.
    fd: int = _libc.syscall(ctypes.c_long(_SYS_PIDFD_OPEN), ctypes.c_long(pid), ctypes.c_long(0))
    _raise_on_error(fd, "pidfd_open")
    return fd


def signal_thread(pid: int, thread: int, number: int) -> None:
    """Send a signal to one thread, unless that has exited."""
    if hasattr(_libc, "tgkill"):
        _libc.tgkill(pid, thread, number)
    else:  # glibc has a wrapper only since 2.30
        call = {"x86_64": 234, "aarch64": 131}[os.uname().machine]
        _libc.syscall(*map(ctypes.c_long, (call, pid, thread, number)))


def spawn_detached(argv: Sequence[str], env: Mapping[str, str], **options: Any) -> int:
    """Start a program in a new session, and return its pid.

    If this build of Python lacks `posix_spawn`'s `setsid` option, the program gets a new process group
    instead.
    """
    try:
        return os.posix_spawnp(argv[0], list(argv), env, setsid=True, **options)
    except NotImplementedError:
        return os.posix_spawnp(argv[0], list(argv), env, setpgroup=0, **options)


def prctl(option: int, value: int) -> None:
    _raise_on_error(_libc.prctl(option, value, 0, 0, 0), "prctl")


def die_with_parent() -> None:
    """Have the kernel send SIGKILL to this process when the parent thread that started it ends.

    The kernel clears this setting when the process's credentials or id maps change, so call this function
    again after such a change.
    """
    prctl(_PR_SET_PDEATHSIG, int(signal.SIGKILL))


def minimize_timer_slack() -> None:
    """Reduce the calling thread's timer slack to 1 ns. By default, timers may fire 50 us late."""
    prctl(_PR_SET_TIMERSLACK, 1)
