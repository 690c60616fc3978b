"""Replaces a function of the C library for all code in this process, and restores it.

The effect is that of LD_PRELOAD, but it needs no compiler and no new process, and it can be undone.

1. The function's entry in the library's symbol table (elf(5)) gets the new address. Calls that are bound
   later use that, including those of libraries that are not loaded yet.
2. Calls that are already bound go through a pointer in the data of the caller's library, usually in its
   global offset table. Each such pointer gets the new address.

No code is changed, so this works on any processor. It misses calls within the C library, and programs that
make system calls themselves, as Go's do.
"""

from __future__ import annotations

import ctypes
import errno
import mmap
import os
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from itertools import pairwise
from pathlib import Path
from typing import Any, NamedTuple

_WORD_BYTES = ctypes.sizeof(ctypes.c_size_t)
_VALUE_OFFSET = _WORD_BYTES  # of st_value, in both Elf32_Sym and Elf64_Sym
_RTLD_DL_SYMENT = 1
_PROTECTIONS = {"r": 1, "w": 2, "x": 4}


class _Mapping(NamedTuple):
    """A line of /proc/self/maps."""

    start: int
    end: int
    permissions: str
    file: tuple[str, str]
    """The device and the inode, which is "0" for anonymous memory."""


def find_function(name: str) -> int:
    """Return the address to which the dynamic linker would now bind a call of the function."""
    return _get_address(ctypes.CDLL(None)[name])


def _get_address(function: Any) -> int:
    return ctypes.cast(function, ctypes.c_void_p).value or 0


@contextmanager
def replace_function(name: str, function: Any) -> Iterator[None]:
    """Send calls of `name` to the ctypes `function` during the block. Raises OSError.

    The function must stay callable afterwards, because a library may have copied its address.
    """
    original, replacement = find_function(name), _get_address(function)
    with ExitStack() as undo:
        undo.callback(_replace_pointers, replacement, original)
        while find_function(name) == original:  # the table may list an alias first, such as `__connect`
            entry, base = _find_symbol(original)
            undo.callback(_write_word, entry + _VALUE_OFFSET, original - base)
            _write_word(entry + _VALUE_OFFSET, replacement - base)
        _replace_pointers(original, replacement)
        yield


def _find_symbol(address: int) -> tuple[int, int]:
    """Return the address of a symbol table's entry for a function, and the address of its library."""
    libc, info, entry = ctypes.CDLL(None), (ctypes.c_size_t * 4)(), ctypes.c_size_t()
    if hasattr(libc, "dladdr1"):
        libc.dladdr1(ctypes.c_void_p(address), info, ctypes.byref(entry), _RTLD_DL_SYMENT)
    if not entry.value:
        raise OSError(errno.ENOSYS, "this Python is not linked dynamically with glibc")
    return entry.value, info[1]  # Dl_info.dli_fbase


def _replace_pointers(old: int, new: int) -> None:
    pattern = old.to_bytes(_WORD_BYTES, sys.byteorder)
    # If another thread unloads a library meanwhile, reading this file fails, whereas a pointer would crash.
    with open("/proc/self/mem", "rb", buffering=0) as memory:
        for mapping in _list_library_data():
            try:
                data = os.pread(memory.fileno(), mapping.end - mapping.start, mapping.start)
            except OSError:
                continue
            offset = -1
            while (offset := data.find(pattern, offset + 1)) >= 0:
                if offset % _WORD_BYTES == 0:
                    _write_word(mapping.start + offset, new)


def _list_library_data() -> Iterator[_Mapping]:
    """Yield each library's writable data, and the part before it, which is read-only once it is bound."""
    mappings = _read_mappings()
    libraries = {one.file for one in mappings if "x" in one.permissions and one.file[1] != "0"}
    for before, mapping in pairwise(mappings):
        if mapping.file in libraries and mapping.permissions == "rw-p":
            yield mapping
            if before.file == mapping.file and before.permissions == "r--p":
                yield before


def _read_mappings() -> list[_Mapping]:
    mappings = []
    for line in Path("/proc/self/maps").read_bytes().splitlines():
        addresses, permissions, _, device, inode = map(bytes.decode, line.split()[:5])
        start, end = (int(address, 16) for address in addresses.split("-"))
        mappings.append(_Mapping(start, end, permissions, (device, inode)))
    return mappings


def _write_word(address: int, value: int) -> None:
    """Store an aligned word, also in a read-only page. Other threads see either the old or the new value."""
    permissions = next(one.permissions for one in _read_mappings() if one.start <= address < one.end)
    protection = sum(_PROTECTIONS.get(letter, 0) for letter in permissions)
    _protect_page(address, protection | _PROTECTIONS["w"])
    ctypes.c_size_t.from_address(address).value = value
    _protect_page(address, protection)


def _protect_page(address: int, protection: int) -> None:
    page = ctypes.c_void_p(address - address % mmap.PAGESIZE)
    if ctypes.CDLL(None, use_errno=True).mprotect(page, ctypes.c_size_t(mmap.PAGESIZE), protection):
        raise OSError(ctypes.get_errno(), f"mprotect: {os.strerror(ctypes.get_errno())}")
