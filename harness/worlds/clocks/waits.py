"""Times out futex waits with a wall-clock deadline, which the kernel compares with the unskewed clock.

A program whose clock is an hour ahead, and that waits for a millisecond, asks to be woken in an hour and a
millisecond. Without this module it would hang, which it would not on a real machine.
"""

from __future__ import annotations

import errno
import struct
from contextlib import suppress

from splitbrain.harness.worlds.clocks import ptrace

_FUTEX, _RESTART_SYSCALL = 202, 219
"""System call numbers. A wait that was stopped once continues as restart_syscall, with the same arguments."""
_WAIT_BITSET, _PRIVATE, _CLOCK_REALTIME, _MATCH_ANY = 9, 128, 256, 0xFFFFFFFF
_INTERRUPTED = -516 & ptrace.MINUS_ONE
"""ERESTART_RESTARTBLOCK: the thread was not woken, and will resume its wait."""
_TIMESPEC = struct.Struct("qq")


def find_overdue_threads(process: int, now_ns: int) -> list[int]:
    """Return the process's threads that are still waiting on a futex although their timeout has passed.

    `now_ns` is the time to compare their deadlines with. Raises ProcessLookupError if the process has exited.
    """
    return [thread for thread in ptrace.list_threads(process) if _is_wait_overdue(thread, now_ns)]


def expire_futex_wait(thread: int, now_ns: int) -> None:
    """End the thread's futex wait with ETIMEDOUT, if its deadline is earlier than `now_ns`.

    The thread must not be traced already.
    """
    with suppress(ProcessLookupError), ptrace.stop_thread(thread):
        expire_interrupted_wait(thread, now_ns)


def expire_interrupted_wait(thread: int, now_ns: int) -> None:
    """End the overdue futex wait of a thread that the caller traces, and has interrupted."""
    registers = ptrace.get_registers(thread)
    if registers[ptrace.RAX] == _INTERRUPTED and _is_wait_overdue(thread, now_ns):
        registers[ptrace.RAX] = -errno.ETIMEDOUT & ptrace.MINUS_ONE
        ptrace.set_registers(thread, registers)


def _is_wait_overdue(thread: int, now_ns: int) -> bool:
    with suppress(OSError, ValueError, struct.error):  # it has exited, or is not in a system call
        # Every tick polls each thread, and a buffered text file takes longer to open than to read.
        with open(f"/proc/{thread}/syscall", "rb", buffering=0) as file:
            words = file.read(256).split()
        call, _, operation, _, until, _, bitset = (int(word, 0) for word in words[:7])
        if (
            call in (_FUTEX, _RESTART_SYSCALL)
            and operation & ~_PRIVATE == _WAIT_BITSET | _CLOCK_REALTIME
            and bitset & _MATCH_ANY == _MATCH_ANY
            and until
        ):
            seconds, nanoseconds = _TIMESPEC.unpack(ptrace.read(thread, until, _TIMESPEC.size))
            return bool(seconds * 10**9 + nanoseconds <= now_ns)
    return False
