"""Decides for each call of a kernel whether Python interprets it or Numba compiles it.

Loading Numba takes most of a second, and compiling a checker up to a minute. Python checks a small history
sooner than that, from the same source.

Rules
-----
1. A process has a budget of processor time for interpreting. A call is interpreted if its arguments are small
   enough for the rest of the budget, and its kernel has not been compiled or loaded yet.
   A kernel that is not in the cache has `UNCACHED_SECONDS` more, and is compiled in the background
   (`harness.support.kernels.deferred`). Any other call waits for compiled code.
2. An interpreted call that exceeds the budget, overflows an integer or raises an exception is undone, and
   repeated with compiled code. So a kernel may have no effect except on the arrays that it receives.
3. A kernel must compute the same in both modes. Numba widens every integer to 64 bits before an operation,
   and NumPy does not. An overflow is detected (rule 2), except in a shift or a sum of booleans, so widen
   those operands with `np.int64`. Where wrapping is intended, as in a hash, use `checkers._common.hashing`.
   `tests/support/kernels.py` compares the modes call by call.
"""

from __future__ import annotations

import functools
import math
import os
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, TypeVar, cast

import numpy as np
from numpy.typing import NDArray

from splitbrain.harness.support.kernels import location
from splitbrain.harness.support.kernels.timing import OVERHEAD

_Function = TypeVar("_Function", bound=Callable[..., Any])

BUDGET_VARIABLE = "SPLITBRAIN_INTERPRETER_SECONDS"
"""The environment variable with which a process sets the budget of a child process."""

_BUDGET_SECONDS = 0.3
"""About half of the time that it takes to load Numba and cached kernels."""

_SECONDS_PER_ELEMENT = 5e-6
"""The estimated cost of an interpreted call, for each element of the arrays that it receives."""


UNCACHED_SECONDS = 15.0
"""How much longer a process may interpret kernels that it would have to compile. A checker's take longer."""

_UNCACHED_CALL_SECONDS = 5.0
"""The same for one call, which may be a search without an end in sight."""

_LOOP_SECONDS_PER_ELEMENT = 1e-6
"""The cost of a typical call. The estimate above is cautious, because cached code is the cheap way out."""


class _Budget:
    seconds_left = float(os.environ.get(BUDGET_VARIABLE, _BUDGET_SECONDS))


class _InterpretedCall(threading.local):
    deadline: float | None = None
    """When the call that this thread is interpreting must end, or None if there is no such call."""
    processor_deadline = 0.0
    """The same by `time.thread_time`, which decides. That clock is too slow to read at every call."""


_CALL = _InterpretedCall()


def get_interpreter_budget() -> float:
    """Return the seconds for which this process may still interpret kernels."""
    return _Budget.seconds_left


def _get_uncached_budget() -> float:
    """Return the seconds for which this process may still interpret kernels that are not in the cache."""
    return _Budget.seconds_left + UNCACHED_SECONDS


def prefers_cached_kernels() -> bool:
    """Return whether this process interprets only kernels that are not in the cache."""
    return _Budget.seconds_left <= 0


def prefer_cached_kernels() -> None:
    """Make this process interpret only kernels that are not in the cache."""
    _Budget.seconds_left = min(_Budget.seconds_left, 0.0)


def disable_interpreter() -> None:
    """Make this process use compiled code for every call from now on."""
    _Budget.seconds_left = -math.inf


@contextmanager
def extend_interpreter_budget(seconds: float) -> Iterator[None]:
    """Interpret for up to `seconds` more within the `with` block, even kernels that are cached."""
    before = _Budget.seconds_left
    _Budget.seconds_left += seconds
    try:
        yield
    finally:
        _Budget.seconds_left = min(before, _Budget.seconds_left)


class Kernel:
    """A function that runs either in the interpreter or as compiled code."""

    def __init__(self, function: Callable[..., Any], *, cache: bool, nogil: bool, interpret: bool) -> None:
        functools.update_wrapper(self, function)
        self.may_interpret = interpret
        self.py_func = function
        """The Python function, under the name that Numba's dispatchers give it."""
        self._name = f"{function.__module__}.{function.__qualname__}"
        self._options = {"cache": cache, "nogil": nogil}
        self._dispatcher: Any = None

    def __call__(self, *arguments: Any, **keywords: Any) -> Any:
        if (deadline := _CALL.deadline) is not None:  # called by another kernel
            if time.monotonic() > deadline:
                if (seconds := _CALL.processor_deadline - time.thread_time()) <= 0:
                    raise TimeoutError
                _CALL.deadline = time.monotonic() + seconds
            return self.py_func(*arguments, **keywords)
        if self._dispatcher is None:
            arrays = list(find_arrays((*arguments, *keywords.values())))
            for seconds, is_put_off in self._iter_attempts(sum(array.size for array in arrays)):
                originals = [(array, array.copy()) for array in arrays if array.flags.writeable]
                began = time.thread_time()
                try:
                    return self.interpret(arguments, keywords, seconds)
                except Exception as error:
                    for array, original in originals:
                        array[...] = original
                    if not isinstance(error, TimeoutError):
                        break
                finally:
                    _Budget.seconds_left -= (used := time.thread_time() - began)
                    if is_put_off and not keywords:
                        self._compile_later(arguments, used)
        return (self._dispatcher or self.get_dispatcher())(*arguments, **keywords)

    def _iter_attempts(self, elements: int) -> Iterator[tuple[float, bool]]:
        """Yield the seconds of each attempt to interpret a call, and whether it puts off a compilation."""
        if self.may_interpret and elements * _SECONDS_PER_ELEMENT < _Budget.seconds_left:
            yield _Budget.seconds_left, False
        if self.may_interpret and self._may_put_off(elements * _LOOP_SECONDS_PER_ELEMENT):
            yield min(_get_uncached_budget(), _UNCACHED_CALL_SECONDS), True

    def _may_put_off(self, seconds: float) -> bool:
        """Return whether to do without the kernel's compiled code, if that costs so many seconds."""
        if self._dispatcher is not None or not self._options["cache"] or seconds >= _get_uncached_budget():
            return False
        with OVERHEAD:
            return not location.was_cached(self._name)

    def _compile_later(self, arguments: tuple[Any, ...], seconds: float) -> None:
        """Record that the lack of compiled code for these arguments has cost `seconds`."""
        from splitbrain.harness.support.kernels import deferred  # small checks need no subprocesses

        deferred.compile_later(self._name, functools.partial(_compile, self, arguments), seconds)

    def __reduce__(self) -> str:
        return self.py_func.__qualname__

    def interpret(self, arguments: tuple[Any, ...], keywords: dict[str, Any], seconds: float) -> Any:
        """Call the function in the interpreter. Raises FloatingPointError if an integer overflows.

        Raises TimeoutError if it calls another kernel after `seconds` of processor time.
        """
        try:
            _CALL.deadline = time.monotonic() + seconds
            _CALL.processor_deadline = time.thread_time() + seconds
            with OVERHEAD, np.errstate(all="raise"):
                return _convert_scalars(self.py_func(*arguments, **keywords))
        finally:
            _CALL.deadline = None

    def get_dispatcher(self) -> Any:
        """Return Numba's dispatcher, which compiles the function or loads it from the cache on demand."""
        if self._dispatcher is None:
            with OVERHEAD:
                from splitbrain.harness.support.kernels import cache

                self._dispatcher = cache.create_dispatcher(self.py_func, **self._options)
        return self._dispatcher

    @property
    def _numba_type_(self) -> Any:
        """The type that Numba reads when it compiles a call of this kernel."""
        return self.get_dispatcher()._numba_type_


def _compile(kernel: Kernel, arguments: tuple[Any, ...]) -> None:
    dispatcher = kernel.get_dispatcher()
    dispatcher.compile(tuple(map(dispatcher.typeof_pyval, arguments)))


def find_arrays(value: Any) -> Iterator[NDArray[Any]]:
    """Yield the arrays in a value, which may be a tuple of nested tuples."""
    if isinstance(value, np.ndarray):
        yield value
    elif isinstance(value, tuple):
        for item in value:
            yield from find_arrays(item)


def _convert_scalars(value: Any) -> Any:
    """Return a kernel's result with Python's numbers in place of NumPy's, as compiled code returns it."""
    if isinstance(value, np.generic):
        return value.item()
    if isinstance(value, tuple | list):
        build = getattr(value, "_make", type(value))  # a named tuple has `_make`
        return build(map(_convert_scalars, value))
    return value


def njit(*, cache: bool, nogil: bool, interpret: bool = True) -> Callable[[_Function], _Function]:
    """Return a decorator that makes a function a `Kernel`.

    `cache` and `nogil` are Numba's options. Set `interpret` to False if small inputs never reach the kernel.
    It is then exempt from rule 3.
    """

    def decorate(function: _Function) -> _Function:
        return cast(_Function, Kernel(function, cache=cache, nogil=nogil, interpret=interpret))

    return decorate
