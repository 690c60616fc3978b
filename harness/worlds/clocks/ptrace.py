"""Wrappers for ptrace(2) on x86-64, which stop, inspect and modify the threads of other processes.

The functions raise OSError with the kernel's errno: ProcessLookupError if the thread has exited or is not
stopped. All calls must come from one thread of this process.
"""

from __future__ import annotations

import ctypes
import errno
import os
import signal
import struct
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from io import FileIO

from splitbrain.harness.worlds.signals import LinuxSignal

_PEEKDATA, _POKEDATA, _CONT, _SINGLESTEP, _GETREGS, _SETREGS, _DETACH = 2, 5, 7, 9, 12, 13, 17
_TRACEME, _SEIZE, _INTERRUPT, _LISTEN, _GETSIGMASK, _SETSIGMASK = 0, 0x4206, 0x4207, 0x4208, 0x420A, 0x420B
_SYSCALL, _GETEVENTMSG = 24, 0x4201

FORK, VFORK, CLONE, EXEC, SECCOMP, STOP = 1, 2, 3, 4, 7, 128
"""The ptrace events, as found in the third byte of a wait status. 0 means that a signal caused the stop."""
FOLLOW = 1 << FORK | 1 << VFORK | 1 << CLONE | 1 << EXEC
"""The `seize` options that also stop the thread at an exec, and attach to and stop its new children."""
FOLLOW_CALLS = FOLLOW | 1 << SECCOMP | 1 | 1 << 20
"""`FOLLOW`, and the options that report seccomp stops, mark syscall-exit stops, and kill the thread if the
tracer exits."""
SYSCALL_EXIT = LinuxSignal.SIGTRAP | 0x80
"""The stop signal of a syscall-exit stop."""

_ALL = 0x40000000  # wait(2): threads, too
_REGISTERS = struct.Struct("27Q")
R14, R10, R9, R8, RAX, RDX, RSI, RDI, ORIG_RAX, RIP, RSP = 1, 7, 8, 9, 10, 12, 13, 14, 15, 16, 19
"""Indexes into the register list. CALLED is orig_rax: the current system call, which the kernel may
restart."""
MINUS_ONE = (1 << 64) - 1
"""-1 as an unsigned 64-bit value. In orig_rax it means that no system call is in progress."""
_STOP_SECONDS = 1.0

_libc = ctypes.CDLL(None, use_errno=True)
_libc.ptrace.restype = ctypes.c_long
_libc.ptrace.argtypes = (ctypes.c_long, ctypes.c_long, ctypes.c_void_p, ctypes.c_void_p)


class AlreadyTraced(PermissionError):
    """The error for a thread that another process traces."""


def _ptrace(request: int, thread: int, address: int = 0, data: object = 0) -> None:
    if _libc.ptrace(request, thread, address, data) == -1:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))


def trace_me() -> None:
    """Ask the parent to trace the calling process (PTRACE_TRACEME).

    The calling process then stops after its next exec, and the parent must call `seize_child` on it.
    """
    _ptrace(_TRACEME, 0)


def seize_child(child: int, options: int) -> None:
    """Reattach to a child process with PTRACE_SEIZE, after the child has called `trace_me`.

    This is needed because a child that is traced through `trace_me` cannot be interrupted or paused.
    `options` are the ptrace options to set. The child stays stopped before the first instruction of its
    program. Raises ProcessLookupError if it has exited.
    """
    if await_stop(child) is None:
        raise ProcessLookupError(child)
    os.kill(child, signal.SIGSTOP)
    detach(child)
    os.waitid(os.P_PID, child, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
    seize(child, options)
    os.kill(child, signal.SIGCONT)
    if await_stop(child) is None:
        raise ProcessLookupError(child)


def seize(thread: int, options: int = 0) -> None:
    """Start tracing the thread with PTRACE_SEIZE. Until `detach`, it stops at each signal and ptrace event.

    Raises ProcessLookupError if it has exited, or if this process already traces it. The children of a traced
    process are traced automatically.
    """
    try:
        _ptrace(_SEIZE, thread, 0, options)
    except PermissionError:
        tracer = _find_tracer(thread)
        if tracer in (None, os.getpid()):
            raise ProcessLookupError(thread) from None
        if tracer:
            raise AlreadyTraced(f"process {thread} already has a tracer (pid {tracer})") from None
        raise


def _find_tracer(thread: int) -> int | None:
    """Return the pid of the thread's tracer, 0 if none is in this pid namespace, or None if it is dead."""
    try:
        with open(f"/proc/{thread}/status") as file:
            status = dict(line.split(":\t", 1) for line in file if ":\t" in line)
    except (FileNotFoundError, ProcessLookupError):
        return None
    return None if status["State"][0] in "ZX" else int(status["TracerPid"])


def interrupt(thread: int) -> None:
    _ptrace(_INTERRUPT, thread)


def resume(thread: int, signal_number: int = 0) -> None:
    """Resume the thread, and deliver the signal `signal_number` unless that is 0."""
    _ptrace(_CONT, thread, 0, signal_number)


def resume_until_syscall_exit(thread: int) -> None:
    """Resume a thread from a seccomp stop, and have it stop again when the system call returns."""
    _ptrace(_SYSCALL, thread)


def get_thread_id_before_exec(thread: int) -> int:
    """Return the id that a thread had before the exec at which it has stopped."""
    former = ctypes.c_ulong()
    _ptrace(_GETEVENTMSG, thread, 0, ctypes.addressof(former))
    return former.value


def peek_words(thread: int, address: int, count: int) -> list[int]:
    """Read signed 64-bit words from a stopped thread's memory. For a few words this is faster than `read`."""
    ctypes.set_errno(0)  # -1 is also a valid word
    words = [_libc.ptrace(_PEEKDATA, thread, address + 8 * i, 0) for i in range(count)]
    if -1 in words and (number := ctypes.get_errno()):
        raise OSError(number, os.strerror(number))
    return words


def poke_words(thread: int, address: int, words: Sequence[int]) -> None:
    """Write 64-bit words to a stopped thread's memory."""
    for i, word in enumerate(words):
        _ptrace(_POKEDATA, thread, address + 8 * i, word & MINUS_ONE)


def keep_stopped_while_tracing(thread: int) -> None:
    """Leave a traced thread paused after a SIGSTOP, while still tracing it (PTRACE_LISTEN).

    The tracer is notified when the thread receives SIGCONT.
    """
    _ptrace(_LISTEN, thread)


def detach(thread: int, signal_number: int = 0) -> None:
    """Detach from the thread, and deliver the signal `signal_number` unless that is 0. A paused thread stays
    paused."""
    _ptrace(_DETACH, thread, 0, signal_number)


def write(thread: int, address: int, data: bytes) -> None:
    """Write to the thread's memory, regardless of page protection."""
    first, last = address & ~7, (address + len(data) + 7) & ~7
    whole = bytearray(read(thread, first, last - first))
    whole[address - first : address - first + len(data)] = data
    for start in range(0, len(whole), 8):
        _ptrace(_POKEDATA, thread, first + start, int.from_bytes(whole[start : start + 8], "little"))


def read(thread: int, address: int, length: int) -> bytes:
    """Read the thread's memory. Raises ProcessLookupError if it has exited, or an exec has unmapped the
    address."""
    try:
        with open_memory_file(thread, "mem") as memory:
            memory.seek(address)
            return memory.read(length)
    except OSError as error:
        if error.errno != errno.EIO:
            raise
        raise ProcessLookupError(thread) from error


def open_memory_file(thread: int, name: str) -> FileIO:
    """Open a file in /proc that shows the thread's memory. Raises ProcessLookupError if it has exited."""
    try:
        return FileIO(f"/proc/{thread}/{name}")
    except FileNotFoundError:
        raise ProcessLookupError(thread) from None
    except PermissionError:
        # The kernel gives these files to root as soon as an exiting thread has released its memory.
        if _has_memory(thread):
            raise
        raise ProcessLookupError(thread) from None


def _has_memory(thread: int) -> bool:
    with suppress(FileNotFoundError, ProcessLookupError), open(f"/proc/{thread}/statm") as sizes:
        return not sizes.read().startswith("0 ")
    return False


def get_registers(thread: int) -> list[int]:
    room = ctypes.create_string_buffer(_REGISTERS.size)
    _ptrace(_GETREGS, thread, 0, ctypes.addressof(room))
    return list(_REGISTERS.unpack(room.raw))


def set_registers(thread: int, values: list[int]) -> None:
    room = ctypes.create_string_buffer(_REGISTERS.pack(*values))
    _ptrace(_SETREGS, thread, 0, ctypes.addressof(room))


@contextmanager
def block_signals(thread: int, *allowed: signal.Signals) -> Iterator[None]:
    """Block all signals of a stopped thread, except those in `allowed`, for the duration of the block.

    Signals that arrive meanwhile are delivered afterwards.
    """
    mask, unblocked = ctypes.c_uint64(), sum(1 << number - 1 for number in allowed)
    _ptrace(_GETSIGMASK, thread, 8, ctypes.addressof(mask))
    _ptrace(_SETSIGMASK, thread, 8, ctypes.addressof(ctypes.c_uint64(~unblocked)))
    try:
        yield
    finally:
        with suppress(ProcessLookupError):
            _ptrace(_SETSIGMASK, thread, 8, ctypes.addressof(mask))


def await_stop(thread: int) -> int | None:
    """Wait for a traced thread to stop, and return its wait status.

    Returns None if the thread has exited, in which case its parent can still reap it. Also returns None on a
    timeout, which means that the thread is in an uninterruptible wait. Such a thread will stop before it
    returns to user space.
    """
    deadline = time.monotonic() + _STOP_SECONDS
    while True:
        options = os.WEXITED | os.WSTOPPED | os.WNOHANG | os.WNOWAIT | _ALL
        try:
            found = os.waitid(os.P_PID, thread, options)
        except ChildProcessError:
            return None
        if found is not None:
            if found.si_code in (os.CLD_EXITED, os.CLD_KILLED, os.CLD_DUMPED):
                return None
            return os.waitpid(thread, _ALL)[1]
        if time.monotonic() > deadline:
            return None
        time.sleep(0)


def resume_until_next_stop(thread: int, *, step: bool) -> None:
    """Let a stopped thread run, and wait until it stops again.

    It executes one instruction if `step` is true, and otherwise runs to a breakpoint. Raises
    ProcessLookupError if it has exited.
    """
    _ptrace(_SINGLESTEP if step else _CONT, thread)
    if await_stop(thread) is None:
        raise ProcessLookupError(thread)


def get_signal_to_forward(status: int) -> int:
    """Return the signal to pass on to a traced thread that stopped with the wait status `status`.

    Returns 0 if the thread stopped for a ptrace event instead of a signal.
    """
    return 0 if status >> 16 else os.WSTOPSIG(status)


@contextmanager
def stop_thread(thread: int) -> Iterator[None]:
    """Stop one thread for the duration of the block. Raises ProcessLookupError if it has exited or is
    paused."""
    seize(thread)
    interrupt(thread)
    if (status := await_stop(thread)) is None:
        raise ProcessLookupError(thread)
    try:
        if status >> 16 and os.WSTOPSIG(status) != signal.SIGTRAP:
            raise ProcessLookupError(thread)
        yield
    finally:
        with suppress(ProcessLookupError):  # killed meanwhile
            detach(thread, get_signal_to_forward(status))


def list_threads(process: int) -> set[int]:
    """Return the thread ids of the process. Raises ProcessLookupError if it has exited."""
    try:
        return {int(name) for name in os.listdir(f"/proc/{process}/task")}
    except FileNotFoundError:
        raise ProcessLookupError(process) from None


@contextmanager
def stop_process(process: int) -> Iterator[list[int]]:
    """Stop all threads of the process during the block, and yield their ids.

    Raises ProcessLookupError if no thread could be stopped, as when the process has exited.
    """
    stopped: dict[int, int] = {}
    seen: set[int] = set()
    try:
        while new := list_threads(process) - seen:
            seen |= new
            seized = []
            for thread in new:
                with suppress(ProcessLookupError):
                    seize(thread)
                    seized.append(thread)
                    interrupt(thread)
            for thread in seized:
                if (status := await_stop(thread)) is not None:
                    stopped[thread] = get_signal_to_forward(status)
        if not stopped:
            raise ProcessLookupError(process)
        yield list(stopped)
    finally:
        for thread, number in stopped.items():
            with suppress(ProcessLookupError):
                detach(thread, number)
