"""Kernels are compiled when they are first called on a machine, which takes from seconds to minutes: whoever
waits is told so, and no deadline pays for it.

What was compiled is kept for every later process of this user, whatever clone it runs from.

Rules
-----
1. A kernel that was compiled from other sources is never used. Numba looks only at the file that a function
   is in, though constants and kernels of other files are compiled into it. Here, whatever that file imports
   counts as well (`harness.kernels.sources`), as it was loaded: a kernel that was defined after any source
   was edited is compiled for this process alone. So an edited file costs the kernels that depend on it, and
   no others.
2. Processes compile at the same time without disturbing each other: each signature of a kernel is a file of
   its own, which appears whole or not at all.
3. A folder that cannot be written is no trouble: kernels are compiled again then.
"""

from __future__ import annotations

import contextlib
import functools
import hashlib
import os
import pickle
import shutil
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

import llvmlite
import numba
from numba.core import compiler, event, serialize
from numba.core.caching import _Cache
from numba.misc.appdirs import AppDirs

from splitbrain.harness.kernels import sources

_Function = TypeVar("_Function", bound=Callable[..., Any])

TOLD = "compiling kernels, once on this machine: a minute or so"

_STATES_KEPT = 8
"""Kernels of so many states of the sources are kept, of branches, versions, Pythons: those used last."""

_TOOLCHAIN = (sys.version, numba.__version__, llvmlite.__version__)
"""Compiled code depends on the binary interfaces of Python and Numba, so it is valid only for these."""

_STATE = hashlib.sha256(repr((*_TOOLCHAIN, sources.digest())).encode()).hexdigest()
"""Of Python, Numba and the sources of all kernels."""


@functools.cache
def folder() -> Path:
    """Where kernels of these sources are kept, by this Python and Numba."""
    ours: Any = AppDirs(appname="splitbrain", appauthor=False)  # type: ignore[no-untyped-call]
    base = numba.config.CACHE_DIR or ours.user_cache_dir  # type: ignore[attr-defined]
    return Path(base) / "kernels" / _STATE[:32]


def _prepare(directory: Path) -> None:
    """Make the folder; the first of a new state of the sources makes room for it. May raise OSError."""
    if directory.is_dir():
        return
    directory.mkdir(parents=True, exist_ok=True)
    others = sorted(directory.parent.iterdir(), key=lambda path: path.stat().st_mtime, reverse=True)
    for old in others[_STATES_KEPT:]:
        shutil.rmtree(old, ignore_errors=True)


def keeps() -> bool:
    """Whether anything that is compiled now will be there later."""
    try:
        _prepare(folder())
    except OSError:
        return False
    return os.access(folder(), os.W_OK)


def done() -> int:
    """How many kernels are compiled, by whatever process; by this one, if none can be kept."""
    return max(sum(1 for _ in folder().glob("*.*.*")), HEARD.kernels)


class _Kept(_Cache):
    """What Numba asks for a function's compiled code, and gives it to."""

    def __init__(self, function: Callable[..., Any]) -> None:
        self._module = function.__module__
        self._function = f"{self._module}.{function.__qualname__}"
        self._closure = function.__closure__ or ()

    @property
    def cache_path(self) -> str:
        return str(folder())

    def load_overload(self, signature: Any, target: Any) -> Any:
        target.refresh()
        with contextlib.suppress(OSError):  # not there, or not ours to write
            os.utime(folder())  # `_prepare` removes those that nobody uses
        file = self._file(signature, target.codegen())
        if not file.exists():
            _take_over(file)
        try:
            payload = pickle.loads(file.read_bytes())
            return compiler.CompileResult._rebuild(target, *payload)  # type: ignore[no-untyped-call]
        except Exception:  # not there, or damaged: either way it is compiled, and kept anew
            return None

    def save_overload(self, signature: Any, result: Any) -> None:
        if result.library.has_dynamic_globals:
            return  # addresses of this process are in it
        code: bytes = serialize.dumps(result._reduce())  # type: ignore[no-untyped-call]
        file = self._file(signature, result.codegen)
        try:
            _prepare(file.parent)
            with tempfile.NamedTemporaryFile(dir=file.parent, delete=False) as temporary:
                try:
                    temporary.write(code)
                    temporary.close()
                    os.replace(temporary.name, file)
                except OSError:
                    os.unlink(temporary.name)
        except OSError:
            pass  # read-only, full: the next process compiles it again

    def _file(self, signature: Any, codegen: Any) -> Path:
        values = [cell.cell_contents for cell in self._closure]
        closed_over: bytes = serialize.dumps(values)  # type: ignore[no-untyped-call]
        # What a kernel closes over, or is given to call, may come from a file that its own does not import.
        alone = not values and "Dispatcher" not in str(signature)
        sources_digest = sources.digest(self._module if alone else None)
        target = (*_TOOLCHAIN, codegen.magic_tuple())
        key = repr((self._function, str(signature), target, closed_over, sources_digest))
        return folder() / f"{self._function}.{hashlib.sha256(key.encode()).hexdigest()[:16]}"

    def enable(self) -> None: ...

    def disable(self) -> None: ...

    def flush(self) -> None: ...


def _take_over(file: Path) -> None:
    """Have the kernel that was compiled in another state of the sources, if its own were the same."""
    for other in file.parent.parent.glob(f"*/{file.name}"):
        with contextlib.suppress(OSError):  # removed a moment ago, or another process was quicker
            _prepare(file.parent)
            os.link(other, file)
            return


@functools.cache
def _is_as_filed(module: str) -> bool:
    """Whether a module that defines kernels now, and what it has imported, are what `folder` stands for."""
    return sources.unchanged()


def njit(*, cache: bool, nogil: bool) -> Callable[[_Function], _Function]:
    """Numba's `njit`, its `cache` kept by the rules above."""

    def decorate(function: _Function) -> _Function:
        kernel: Any = numba.njit(nogil=nogil)(function)
        if cache and _is_as_filed(function.__module__):
            kernel._cache = _Kept(function)
        return kernel  # type: ignore[no-any-return]

    return decorate


class Compilation(event.Listener):
    """Hears whenever something is compiled, in this process or, as it is told, in one that it waits for."""

    def __init__(self) -> None:
        self.kernels = 0
        """So many has this process compiled."""
        self.tell: Callable[[str], None] = lambda line: None
        """Called once, in whatever thread that is."""
        self._told = False
        self._lock = threading.Lock()
        self._nested = 0
        """A kernel that calls others compiles them on the way."""
        self._began = 0.0
        self._seconds = 0.0

    def seconds(self) -> float:
        """How long has been compiled so far."""
        with self._lock:
            return self._seconds + (time.monotonic() - self._began if self._nested else 0.0)

    def waits(self) -> bool:
        """Whether somebody waits for a kernel now."""
        return self._nested > 0

    def on_start(self, _: object = None) -> None:
        with self._lock:
            self._nested += 1
            if self._nested == 1:
                self._began = time.monotonic()
            told, self._told = self._told, True
        if not told:
            with contextlib.suppress(OSError, ValueError):  # whoever is to be told may be gone
                self.tell(TOLD)

    def on_end(self, event: object = None) -> None:
        with self._lock:
            self.kernels += event is not None
            self._nested -= 1
            if not self._nested:
                self._seconds += time.monotonic() - self._began


HEARD = Compilation()
"""The one of this process."""

event.register("numba:compile", HEARD)  # type: ignore[no-untyped-call]
