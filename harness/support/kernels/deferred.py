"""Compiles in the background the kernels that a process had to interpret for long.

A command starts the compiler as it exits, and a worker after each job. Later checks then find the kernels in
the cache. The compiling process has the lowest priority, holds none of the command's files open, and ends by
itself. A cache has at most one such process.
"""

from __future__ import annotations

import atexit
import io
import os
import pickle
import subprocess
import sys
import tempfile
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import numpy as np
from numpy.typing import NDArray

from splitbrain.harness.support.import_path import build_worker_environment
from splitbrain.harness.support.kernels import location

_WORTHWHILE_SECONDS = 1.0
"""Compiled code saves nothing below this, because Numba has to be loaded."""


class _Requests:
    calls: dict[str, bytes] = {}  # noqa: RUF012
    seconds = 0.0


def compile_later(name: str, compile_kernel: Callable[[], object], seconds: float) -> None:
    """Record that the kernel `name` was missed for `seconds` of processor time, and how to compile it."""
    _Requests.seconds += seconds
    if name not in _Requests.calls:
        with suppress(pickle.PicklingError, AttributeError, TypeError):  # such as a local function
            _ExamplePickler(file := io.BytesIO()).dump(compile_kernel)
            _Requests.calls[name] = file.getvalue()


class _ExamplePickler(pickle.Pickler):
    """A pickler that keeps only what Numba's type of an array depends on."""

    def reducer_override(self, value: Any) -> Any:
        if not isinstance(value, np.ndarray):
            return NotImplemented
        layout = "C" if value.flags.c_contiguous else "F" if value.flags.f_contiguous else "A"
        return _make_example, (value.dtype, value.ndim, layout, value.flags.writeable)


def _make_example(dtype: np.dtype[Any], dimensions: int, layout: str, is_writable: bool) -> NDArray[Any]:
    array = np.zeros((3,) * dimensions, dtype, "F" if layout == "F" else "C")
    array.flags.writeable = is_writable
    return array[::2] if layout == "A" else array


@atexit.register
def start_compiling() -> None:
    """Hand the recorded kernels to a new process. Keep them for the next call if one is running already."""
    location.was_cached.cache_clear()  # an earlier compiler may have added kernels
    if _Requests.seconds < _WORTHWHILE_SECONDS or not location.is_cache_writable():
        return
    with (
        suppress(OSError),
        location.hold_compilation_lock() as lock,
        tempfile.TemporaryFile() as requests,
    ):
        pickle.dump([*_Requests.calls.values()], requests)
        requests.seek(0)
        caches = location.get_cache_root().parent.absolute()
        process = subprocess.Popen(
            [sys.executable, "-P", "-c", f"from {__name__} import _compile_requested; _compile_requested()"],
            stdin=requests,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            pass_fds=lock,
            cwd=caches,  # the command's directory may soon be deleted, and Numba's imports would fail then
            env=build_worker_environment() | {"NUMBA_CACHE_DIR": str(caches)},
            process_group=0,  # a session of its own would get an equal share of the processors
        )
        process.returncode = 0  # it is meant to outlive this process, so Popen must not warn
        _Requests.calls.clear()
        _Requests.seconds = 0.0
        _lower_priority(process.pid)


def _lower_priority(pid: int) -> None:
    """Let a process have only the processor time that no other one wants. Raises OSError."""
    if hasattr(os, "SCHED_IDLE"):
        os.sched_setscheduler(pid, os.SCHED_IDLE, os.sched_param(0))
    elif hasattr(os, "setpriority"):
        os.setpriority(os.PRIO_PROCESS, pid, 19)


def _compile_requested() -> None:
    for call in pickle.load(sys.stdin.buffer):
        if location.get_cache_directory().is_dir():  # the user may have deleted it since
            with suppress(Exception):  # the other kernels are still of use
                pickle.loads(call)()
