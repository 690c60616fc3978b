"""Runs each call of a kernel both in the interpreter and as compiled code, and compares the effects."""

import math
import threading
from contextlib import contextmanager

import numpy as np
import pytest

from splitbrain.harness.support.kernels import dispatch

ELEMENTS_MAX = 20_000
"""Larger calls only run as compiled code."""
SECONDS_MAX = 2.0
UNSET = 0xA5
"""The byte that fills `np.empty` in the interpreter. Compiled code may have anything in its place."""

_comparing = threading.local()


@contextmanager
def compare_modes():
    """Yield the names of the kernels that were compared. Raises at the end if the modes differed.

    The differences are collected, because a checker may catch an exception.
    """
    compared, differences, lock = set(), [], threading.Lock()
    call, empty = dispatch.Kernel.__call__, np.empty

    def marked_empty(*arguments, **keywords):
        array = empty(*arguments, **keywords)
        array.reshape(-1).view(np.uint8)[:] = UNSET
        return array

    def call_both(kernel, *arguments, **keywords):
        if getattr(_comparing, "active", False):
            compared.add(kernel.__name__)
            return call(kernel, *arguments, **keywords)
        with lock:  # Numba must not compile in another thread while `np.empty` is replaced
            return compare(kernel, arguments, keywords)

    def compare(kernel, arguments, keywords):
        size = sum(array.size for array in dispatch.find_arrays(arguments))
        if size > ELEMENTS_MAX or not kernel.may_interpret:
            return kernel.get_dispatcher()(*arguments, **keywords)
        copies = _copy(arguments, {})
        compiled = kernel.get_dispatcher()(*arguments, **keywords)
        _comparing.active, np.empty = True, marked_empty
        try:
            interpreted = kernel.interpret(copies, keywords, SECONDS_MAX)
            _assert_same(interpreted, compiled)
            _assert_same(copies, arguments)
            compared.add(kernel.__name__)
        except TimeoutError:
            pass
        except Exception as error:
            error.add_note(f"in the kernel {kernel.__module__}.{kernel.__name__}")
            differences.append(error)
        finally:
            _comparing.active, np.empty = False, empty
        return compiled

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(dispatch.Kernel, "__call__", call_both)
        yield compared
    if differences:
        raise differences[0]


def _copy(value, copies):
    """Copy the arrays in a value. An array that occurs twice is copied once."""
    if isinstance(value, np.ndarray):
        return copies.setdefault(id(value), value.copy())
    if isinstance(value, tuple):
        return getattr(value, "_make", tuple)(_copy(item, copies) for item in value)
    return value


def _assert_same(interpreted, compiled):
    assert type(interpreted) is type(compiled), (interpreted, compiled)
    if isinstance(compiled, np.ndarray):
        assert (interpreted.dtype, interpreted.shape) == (compiled.dtype, compiled.shape)
        assert interpreted.flags.c_contiguous or not compiled.flags.c_contiguous, "another signature"
        ours, theirs = (
            np.ascontiguousarray(array).reshape(-1).view(f"u{array.itemsize}")
            for array in (interpreted, compiled)
        )
        unset = int.from_bytes(bytes([UNSET]) * ours.itemsize)
        assert ((ours == theirs) | (ours == ours.dtype.type(unset))).all(), (interpreted, compiled)
    elif isinstance(compiled, tuple | list):
        for pair in zip(interpreted, compiled, strict=True):
            _assert_same(*pair)
    else:
        assert interpreted == compiled


@contextmanager
def interpret_only():
    """Interpret every call of a kernel, even if it has been compiled."""

    def interpret(kernel, *arguments, **keywords):
        if dispatch._CALL.deadline is not None:
            return kernel.py_func(*arguments, **keywords)
        return kernel.interpret(arguments, keywords, math.inf)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(dispatch.Kernel, "__call__", interpret)
        yield
