"""Waits until a time of day, which the kernel would end by the machine's clock.

A program whose clock is an hour ahead asks to be woken in an hour and a millisecond. Without help it hangs,
as it would on no real machine.
"""

from __future__ import annotations

import errno
import struct
from contextlib import suppress
from pathlib import Path

from splitbrain.harness.worlds.clocks import ptrace

_FUTEX, _RESTART_SYSCALL = 202, 219
"""A wait that has stood still once goes on as the latter, with the same arguments."""
_WAIT_BITSET, _PRIVATE, _CLOCK_REALTIME, _MATCH_ANY = 9, 128, 256, 0xFFFFFFFF
_INTERRUPTED = -516 & ptrace.NOTHING
"""ERESTART_RESTARTBLOCK: nobody has woken the thread, and it will go on waiting."""
_TIMESPEC = struct.Struct("qq")


def overdue(process: int, now_ns: int) -> list[int]:
    """The threads that wait for a time before `now_ns`. Raises ProcessLookupError."""
    return [thread for thread in ptrace.threads(process) if _is_overdue(thread, now_ns)]


def end(thread: int, now_ns: int) -> None:
    """Have the thread's wait time out, if it is still overdue. Nobody may be following the thread."""
    with suppress(ProcessLookupError), ptrace.held(thread):
        registers = ptrace.registers(thread)
        if registers[ptrace.RAX] == _INTERRUPTED and _is_overdue(thread, now_ns):
            registers[ptrace.RAX] = -errno.ETIMEDOUT & ptrace.NOTHING
            ptrace.set_registers(thread, registers)


def _is_overdue(thread: int, now_ns: int) -> bool:
    with suppress(OSError, ValueError, struct.error):  # it has ended, or is in no system call
        words = Path(f"/proc/{thread}/syscall").read_text().split()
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
