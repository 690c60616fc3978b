"""Patches the vDSO, the kernel-provided library through which a process reads its clocks.

Programs call the vDSO whatever their language and however they are linked. To skew a process's wall clock,
replacement functions (`vdso.S`) are written to the unused end of the vDSO's last page, and the originals are
made to jump there. The pages are copied on write, so no other process is affected. A forked child inherits
the patch; an exec removes it.

The process is stopped during patching (`ptrace`). 32-bit processes have a different vDSO, and are refused.
"""

from __future__ import annotations

import os
import platform
import signal
import struct
import time
from collections.abc import Mapping
from contextlib import suppress
from functools import cache
from typing import NamedTuple

from splitbrain.harness.support import remedies
from splitbrain.harness.worlds.clocks import ptrace
from splitbrain.harness.worlds.clocks.ptrace import (
    MINUS_ONE,
    ORIG_RAX,
    R8,
    R9,
    R10,
    RAX,
    RDI,
    RDX,
    RIP,
    RSI,
    RSP,
)
from splitbrain.harness.worlds.skew import NORMAL_SPEED, ClusterTimeScale, Skew

CODE = bytes.fromhex(
    "eb17660f1f440000e9c50000000f1f00e9ee0000000f1f00ccb8e40000000f0585c00f85a900000083ff1f0f87a00000"
    "00b9f30b00000fa3f90f839200000048690600ca9a3b48034608480faf059effffffb9210900000fa3f9736248030595"
    "ffffff4989c24c8b1d5bffffff4d85db78f44d89d04d29d84c89c048f72d56ffffff480facd0204d8d0c00488b0d56ff"
    "ffff4885c974134c89c0489948f7f9a80174074c030d36ffffff4b8d040b4803051bffffff4c3b1d0cffffff75a831d2"
    "b900ca9a3b48f7f14889064889560831c0c3574885f6740931ffb8600000000f05e82d0000005f4885ff741448890748"
    "89d031d2b9e803000048f7f14889470831c0c357e80a0000005f4885ff7403488907c34883ec1031ff4889e6e8f8feff"
    "ff585ac3"
)
"""The machine code of `vdso.S`, without the variables that precede it."""
VARIABLES = struct.Struct("<6qQ")
_SINCE_BYTES = 8
_ENTRIES = {"__vdso_clock_gettime": 0, "__vdso_gettimeofday": 8, "__vdso_time": 16}
"""The vDSO functions that are replaced, and the offset of each replacement in `CODE`."""
_DONE = 24
_READING = range(CODE.index(b"\x4c\x8b\x1d"), CODE.index(b"\x4c\x3b\x1d"))
"""The offsets at which the code has read the skew's first variable, but not yet its last."""

_JUMP = struct.Struct("<Bi")
_SYSCALL = b"\x0f\x05"
_MMAP, _MUNMAP = 9, 11
_PAGE_BYTES = 4096
_AT_PAGESZ, _AT_SYSINFO_EHDR = 6, 33
_ADDRESSES = struct.Struct("<QQ")


class ClockUnsupported(Exception):
    """An error raised when the clock of a process, or of any process on this machine, cannot be skewed."""


class _VdsoLayout(NamedTuple):
    """The layout of this kernel's 64-bit vDSO. Offsets are relative to its first page."""

    image: bytes
    places: dict[str, int]
    room: int
    """The offset of the unused space after the vDSO's contents."""
    syscall: int
    """The offset of a `syscall` instruction."""


@cache
def _read_layout() -> _VdsoLayout:
    """Return the layout of this kernel's vDSO. Raises ClockUnsupported if it cannot be patched."""
    if platform.machine() != "x86_64":
        raise ClockUnsupported(
            f"changing clocks or holding goroutines needs x86-64, and this machine is {platform.machine()}"
        )
    with open("/proc/self/maps") as maps:
        areas = [line.split()[0].split("-") for line in maps if line.rstrip().endswith("[vdso]")]
    if not areas:
        raise ClockUnsupported(
            "the kernel gives processes no vDSO: it was booted with vdso=0, or is not Linux"
        )
    first, last = (int(address, 16) for address in areas[0])
    image = ptrace.read(os.getpid(), first, last - first)
    places, end = _parse_elf_symbols(image)
    room = (end + 15) & ~15
    if missing := _ENTRIES.keys() - places.keys():
        raise ClockUnsupported(f"the kernel's vDSO has no {', '.join(sorted(missing))}")
    if len(image) - room < VARIABLES.size + len(CODE):
        raise ClockUnsupported("the kernel's vDSO leaves no room behind its functions")
    return _VdsoLayout(image, places, room, image.index(_SYSCALL, min(places.values())))


def _parse_elf_symbols(image: bytes) -> tuple[dict[str, int], int]:
    """Return the symbol offsets of an ELF image in memory, and the offset at which its contents end."""
    (headers,) = struct.unpack_from("<Q", image, 0x20)
    (count,) = struct.unpack_from("<H", image, 0x38)
    end, tables = 0, {}
    for i in range(count):
        kind, _, start, _, _, length = struct.unpack_from("<IIQQQQ", image, headers + 56 * i)
        if kind == 1:  # PT_LOAD
            end = max(end, start + length)
        elif kind == 2:  # PT_DYNAMIC
            tables = dict(struct.iter_unpack("<QQ", image[start : start + length]))
    hashes, strings, symbols = (tables[tag] for tag in (4, 5, 6))  # DT_HASH, DT_STRTAB, DT_SYMTAB
    (count,) = struct.unpack_from("<I", image, hashes + 4)
    places = {}
    for i in range(count):
        name, _, _, section, place = struct.unpack_from("<IBBHQ", image, symbols + 24 * i)
        if section:
            places[image[strings + name : image.index(b"\0", strings + name)].decode()] = place
    return places, end


def explain_unsupported_machine() -> str | None:
    """Return why this processor or kernel rules out clock faults, or None. This starts no process."""
    try:
        _read_layout()
    except ClockUnsupported as error:
        return str(error)
    return None


def explain_why_unavailable() -> str | None:
    """Return why clock faults do not work on this machine and how to fix that, or None if they work.

    To find out, this skews the clock of a temporary child process.
    """
    child = os.fork()
    if child == 0:
        signal.pause()
        os._exit(0)
    try:
        patch(child, Skew(offset=1.0), 0)
    except ClockUnsupported as error:
        return str(error)
    finally:
        os.kill(child, signal.SIGKILL)
        os.waitpid(child, 0)
    return None


def _read_ptrace_scope() -> int:
    """Return Yama's ptrace_scope setting (ptrace(2)), or 0 if the kernel has no Yama."""
    try:
        with open("/proc/sys/kernel/yama/ptrace_scope") as file:
            return int(file.read())
    except FileNotFoundError:
        return 0


def _make_ptrace_denied_error(error: OSError) -> ClockUnsupported:
    if isinstance(error, ptrace.AlreadyTraced):
        return ClockUnsupported(f"{error}, such as strace or a debugger; run it without that tracer")
    if (scope := _read_ptrace_scope()) > 1:
        command = remedies.suggest_kernel_command("sysctl kernel.yama.ptrace_scope=1")
        remedy = f"kernel.yama.ptrace_scope is {scope}: {command}" + (
            ", after a reboot without that setting" if scope == 3 else ""
        )
    else:
        remedy = remedies.suggest_ptrace_remedy()  # a tracer in an outer pid namespace is invisible
    return ClockUnsupported(f"the kernel does not permit ptrace ({error.strerror}); {remedy}")


def _find_vdso(process: int) -> int:
    """Return the address of the process's vDSO. Raises ProcessLookupError if it has exited or is in an
    exec."""
    with ptrace.open_memory_file(process, "auxv") as file:
        vector = file.read()
    if not vector:
        raise ProcessLookupError(process)
    whole = vector[: len(vector) // _ADDRESSES.size * _ADDRESSES.size]
    entries: dict[int, int] = dict(_ADDRESSES.iter_unpack(whole))
    if _AT_PAGESZ not in entries:
        raise ProcessLookupError(process)  # it is in the middle of an exec
    base = entries.get(_AT_SYSINFO_EHDR)
    if base is None:
        with open(f"/proc/{process}/comm") as name:
            raise ClockUnsupported(
                f"{name.read().strip()} is a 32-bit program, whose clock cannot be changed"
            )
    return base


def _build_jump_instructions() -> dict[int, bytes]:
    """Return the jump instructions that redirect the vDSO's clock functions to the code that skews the time.

    Each instruction is keyed by the offset of the function whose first bytes it overwrites.
    """
    layout = _read_layout()
    code = layout.room + VARIABLES.size
    return {
        (place := layout.places[name]): _JUMP.pack(0xE9, code + entry - place - _JUMP.size)
        for name, entry in _ENTRIES.items()
    }


def read_clock_function_prologues(process: int) -> bytes:
    """Return the first bytes of each of the process's vDSO clock functions, which `patch` overwrites.

    Raises ProcessLookupError if the process has exited.
    """
    base = _find_vdso(process)
    return b"".join(
        ptrace.read(process, base + place, len(jump)) for place, jump in _build_jump_instructions().items()
    )


def is_patched(process: int) -> bool:
    """Return whether the process's vDSO is patched. Raises ProcessLookupError if it has exited."""
    return read_clock_function_prologues(process) == b"".join(_build_jump_instructions().values())


def patch(process: int, skew: Skew, since_ns: int, speed: ClusterTimeScale = NORMAL_SPEED) -> None:
    """Skew the process's wall clock, by patching its vDSO while the process is briefly stopped.

    The clock behaves as if `skew` had been applied at the time `since_ns`. Raises ClockUnsupported if the
    vDSO cannot be patched, and ProcessLookupError if the process has exited.
    """
    _read_layout()  # raise ClockUnsupported before touching the process
    try:
        with ptrace.stop_process(process) as threads:
            for thread in threads:
                if _is_thread_in_patch_region(thread, process):
                    with ptrace.block_signals(thread, signal.SIGTRAP):
                        while _is_thread_in_patch_region(thread, process):
                            ptrace.resume_until_next_stop(thread, step=True)
            write_patch(process, threads[0], skew, since_ns, speed)
    except PermissionError as error:
        raise _make_ptrace_denied_error(error) from error


def _is_thread_in_patch_region(thread: int, process: int) -> bool:
    """Return whether a stopped thread is in the middle of vDSO code that must not be patched under it.

    That code is the bytes that the patch overwrites, and the instructions that read the skew's parameters.
    """
    place = ptrace.get_registers(thread)[RIP] - _find_vdso(process)
    code = _read_layout().room + VARIABLES.size
    return any(
        first < place < first + length
        for first, length in (
            *((first, len(jump)) for first, jump in _build_jump_instructions().items()),
            (code + _READING.start, len(_READING)),
        )
    )


def write_patch(
    process: int, thread: int, skew: Skew, since_ns: int, speed: ClusterTimeScale = NORMAL_SPEED
) -> None:
    """Overwrite the vDSO clock functions of a stopped process with code that applies `speed` and `skew`.

    `thread` is any thread of the process; ptrace writes to the memory through it.
    """
    base, layout = _find_vdso(process), _read_layout()
    ptrace.write(thread, base + layout.room, _pack_skew_parameters(skew, since_ns, speed) + CODE)
    for place, jump in _build_jump_instructions().items():
        ptrace.write(thread, base + place, jump)


def _pack_skew_parameters(skew: Skew, since_ns: int, speed: ClusterTimeScale) -> bytes:
    return VARIABLES.pack(
        since_ns,
        round(skew.offset * 1e9),
        round(skew.drift * 2**32),
        round(skew.strobe * 1e9),
        round(skew.period * 1e9),
        speed.factor,
        speed.to_cluster_ns(0) & MINUS_ONE,  # the code computes modulo 2**64
    )


def replace_skew(process: int, skew: Skew, since_ns: int, speed: ClusterTimeScale) -> None:
    """Change the clock skew of a process whose vDSO is already patched, without stopping the process.

    `since_ns` is the time at which `skew` was applied. It must differ from that of the previous skew, because
    the patched code uses it to notice a concurrent change. Raises OSError.
    """
    address, variables = (
        _find_vdso(process) + _read_layout().room,
        _pack_skew_parameters(skew, since_ns, speed),
    )
    with open(f"/proc/{process}/mem", "r+b", buffering=0) as memory:
        os.pwrite(memory.fileno(), b"\xff" * _SINCE_BYTES, address)
        os.pwrite(memory.fileno(), variables[_SINCE_BYTES:], address + _SINCE_BYTES)
        os.pwrite(memory.fileno(), variables[:_SINCE_BYTES], address)


def has_skew(process: int, skew: Skew, since_ns: int, speed: ClusterTimeScale) -> bool:
    """Return whether the process's vDSO applies this skew. Raises ProcessLookupError if it has exited."""
    found = ptrace.read(process, _find_vdso(process) + _read_layout().room, VARIABLES.size)
    return is_patched(process) and found == _pack_skew_parameters(skew, since_ns, speed)


def unpatch(process: int) -> None:
    """Stop the process and restore its original vDSO functions. Raises ProcessLookupError if it has
    exited."""
    with ptrace.stop_process(process) as threads:
        restore_clock_functions(process, threads[0])


def restore_clock_functions(process: int, thread: int) -> None:
    """Restore the original vDSO clock functions of a stopped process.

    `thread` is any thread of the process; ptrace writes to the memory through it.
    """
    base, layout = _find_vdso(process), _read_layout()
    for place, jump in _build_jump_instructions().items():
        ptrace.write(thread, base + place, layout.image[place : place + len(jump)])


def read_time(process: int) -> tuple[int, int]:
    """Return two wall-clock readings in nanoseconds: that of `process`, and that of the calling process.

    The main thread of `process` is made to call clock_gettime. It does so on a temporary stack, because the
    stacks of some languages have no spare room. Raises ProcessLookupError if the process has exited.
    """
    base, layout = _find_vdso(process), _read_layout()
    code = base + layout.room + VARIABLES.size
    with ptrace.stop_thread(process), ptrace.block_signals(process, signal.SIGTRAP):
        before = ptrace.get_registers(process)
        ptrace.write(process, code, CODE)
        try:
            page = _inject_syscall(
                process, _MMAP, 0, _PAGE_BYTES, 3, 0x22, MINUS_ONE, 0
            )  # private and anonymous
            top = page + _PAGE_BYTES - 72
            ptrace.write(process, top, (code + _DONE).to_bytes(8, "little"))
            _update_registers(
                process, {RIP: base + layout.places["__vdso_clock_gettime"], RDI: 0, RSI: page, RSP: top}
            )
            before_ns = time.time_ns()
            ptrace.resume_until_next_stop(process, step=False)
            after_ns = time.time_ns()
            seconds, nanoseconds = struct.unpack("<2q", ptrace.read(process, page, 16))
            _inject_syscall(process, _MUNMAP, page, _PAGE_BYTES)
        finally:
            with suppress(ProcessLookupError):
                ptrace.set_registers(process, before)
    return seconds * 1_000_000_000 + nanoseconds, (before_ns + after_ns) // 2


def _inject_syscall(thread: int, syscall_number: int, *arguments: int) -> int:
    where = dict(zip((RDI, RSI, RDX, R10, R8, R9), arguments, strict=False))
    _update_registers(
        thread, {RIP: _find_vdso(thread) + _read_layout().syscall, RAX: syscall_number, **where}
    )
    ptrace.resume_until_next_stop(thread, step=True)
    return ptrace.get_registers(thread)[RAX]


def _update_registers(thread: int, changed: Mapping[int, int]) -> None:
    values = ptrace.get_registers(thread)
    for register, value in {ORIG_RAX: MINUS_ONE, **changed}.items():
        values[register] = value
    ptrace.set_registers(thread, values)
