"""The on-disk cache of kernels, the functions that Numba compiles.

A kernel is compiled when a machine first needs it (`harness.support.kernels.dispatch`), which takes seconds
to minutes. The result is cached for all later processes of the user, from any clone of the repository.

Rules
-----
1. A kernel that was compiled from other sources is never used. Numba checks only the file that defines a
   function, although it inlines constants and kernels from other files. This cache also checks everything
   that the file imports (`harness.support.kernels.sources`). A kernel that is first needed after a source
   file was edited is not cached. So an edit recompiles only the kernels that depend on the edited file.
2. Processes can compile concurrently: each signature of a kernel has its own file, which is written
   atomically.
3. An unwritable cache directory is not an error. The kernels are then compiled again.
"""

from __future__ import annotations

import contextlib
import functools
import hashlib
import os
import pickle
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

import llvmlite
import numba
from numba.core import compiler, event, serialize
from numba.core.caching import _Cache
from numba.core.runtime.nrt import rtsys

from splitbrain.harness.support.kernels import sources
from splitbrain.harness.support.kernels.location import create_cache_directory, get_cache_directory
from splitbrain.harness.support.kernels.timing import COMPILATION, OVERHEAD, CompilationTimeTracker

_TOOLCHAIN = (sys.version, numba.__version__, llvmlite.__version__)
"""Compiled code depends on the binary interfaces of Python and Numba, so it is valid only for these."""


def count_compiled_kernels() -> int:
    """Return how many Numba functions have been compiled so far.

    The result is the number of files in the cache, or the number of functions that this process has compiled,
    whichever is greater.
    """
    return max(sum(1 for _ in get_cache_directory().glob("*.*.*")), COMPILATION.kernels)


class _KernelCache(_Cache):
    """The Numba cache of one function. Numba calls it to load and save compiled code."""

    def __init__(self, function: Callable[..., Any]) -> None:
        self._module = function.__module__
        self._function = f"{self._module}.{function.__qualname__}"
        self._closure = function.__closure__ or ()

    @property
    def cache_path(self) -> str:
        return str(get_cache_directory())

    def load_overload(self, signature: Any, target: Any) -> Any:
        with OVERHEAD:
            return self._load_compiled_code(signature, target)

    def _load_compiled_code(self, signature: Any, target: Any) -> Any:
        # Numba's own cache calls `target.refresh()`, which also imports all that only the compiler needs.
        rtsys.initialize(target)
        with contextlib.suppress(OSError):  # missing or read-only
            os.utime(get_cache_directory())  # so that `create_cache_directory` does not evict it
        file = self._build_cache_path(signature, target.codegen())
        if not file.exists():
            _hardlink_from_other_cache_directory(file)
        try:
            if b"_numba_hashsecret" in (code := file.read_bytes()):  # only those imports define this symbol
                target.refresh()
            payload = pickle.loads(code)
            return compiler.CompileResult._rebuild(target, *payload)  # type: ignore[no-untyped-call]
        except Exception:  # missing or damaged: Numba compiles the kernel and saves it again
            return None

    def save_overload(self, signature: Any, result: Any) -> None:
        if result.library.has_dynamic_globals:
            return  # the code contains addresses that are valid only in this process
        code: bytes = serialize.dumps(result._reduce())  # type: ignore[no-untyped-call]
        file = self._build_cache_path(signature, result.codegen)
        try:
            create_cache_directory(file.parent)
            with tempfile.NamedTemporaryFile(dir=file.parent, delete=False) as temporary:
                try:
                    temporary.write(code)
                    temporary.close()
                    os.replace(temporary.name, file)
                except OSError:
                    os.unlink(temporary.name)
        except OSError:
            pass  # read-only or full: the next process compiles the kernel again

    def _build_cache_path(self, signature: Any, codegen: Any) -> Path:
        values = [cell.cell_contents for cell in self._closure]
        closed_over: bytes = serialize.dumps(values)  # type: ignore[no-untyped-call]
        # A closure or a function argument may come from a file that the kernel's module does not import.
        alone = not values and "Dispatcher" not in str(signature)
        sources_digest = sources.hash_kernel_sources(self._module if alone else None)
        target = (*_TOOLCHAIN, codegen.magic_tuple())
        key = repr((self._function, str(signature), target, closed_over, sources_digest))
        return get_cache_directory() / f"{self._function}.{hashlib.sha256(key.encode()).hexdigest()[:16]}"

    def enable(self) -> None: ...

    def disable(self) -> None: ...

    def flush(self) -> None: ...


def _hardlink_from_other_cache_directory(file: Path) -> None:
    """Reuse compiled code from another cache directory, by creating `file` as a hard link to it.

    A file with the same name has the same code, because the name includes a digest of the sources. Nothing
    happens if no other directory has such a file.
    """
    for other in file.parent.parent.glob(f"*/{file.name}"):
        with contextlib.suppress(OSError):  # just evicted, or another process linked it first
            create_cache_directory(file.parent)
            os.link(other, file)
            return


@functools.cache
def _has_unchanged_sources(module: str) -> bool:
    """Return whether the source files on disk still match the loaded code.

    `module` only serves as the cache key, so that the files are examined once for each module that asks.
    """
    return sources.are_sources_unchanged()


def create_dispatcher(function: Callable[..., Any], *, cache: bool, nogil: bool) -> Any:
    """Return what Numba's `njit` makes of a function, with this module's cache in place of Numba's."""
    dispatcher: Any = numba.njit(nogil=nogil)(function)
    if cache and _has_unchanged_sources(function.__module__):
        dispatcher._cache = _KernelCache(function)
    return dispatcher


event.Listener.register(CompilationTimeTracker)
event.register("numba:compile", COMPILATION)  # type: ignore[no-untyped-call]
