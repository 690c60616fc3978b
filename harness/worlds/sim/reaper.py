"""Discards the coroutines of dead processes without running any more of their code.

Closing or garbage-collecting a coroutine throws GeneratorExit into it, which runs its `finally` clauses and
so turns a crash into a graceful exit. Dead processes' coroutines are therefore kept until the simulation
ends. They cannot be kept forever, because each references a whole process. So they are closed with the
recursion limit exhausted: the interpreter cannot enter the coroutine's frame, and discards it.

This is CPython behaviour, not a guarantee of the language. `tests/harness/worlds/sim/test_loop.py` checks it.
"""

from __future__ import annotations

import sys
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from inspect import CORO_CREATED, getcoroutinestate
from typing import Any

_ROOM = 60
"""The stack frames left below the lowered recursion limit. Few frames make it quick to exhaust."""


def discard_coroutines(coroutines: Iterable[Any]) -> None:
    """Close the coroutines without running any of their code."""
    suspended = []
    for coroutine in coroutines:
        if getcoroutinestate(coroutine) == CORO_CREATED:
            coroutine.close()  # it never started, so no code runs
        else:
            suspended.append(coroutine)
    with _suppress_unraisable_exceptions(), _lower_recursion_limit():
        for coroutine in suspended:
            try:
                _close_at_recursion_limit(coroutine)
            except RecursionError:  # raised by the outermost close, which has discarded it
                pass


def _close_at_recursion_limit(coroutine: Any) -> None:
    try:
        _close_at_recursion_limit(coroutine)
    except RecursionError:
        # The limit is reached. If even this call does not fit, the frame above retries; closing twice is
        # harmless. (Checking first would need a frame too, because `cr_frame` is audited.)
        coroutine.close()


@contextmanager
def _lower_recursion_limit() -> Iterator[None]:
    """Set Python's recursion limit just above the current stack depth, for the duration of the block."""
    limit = sys.getrecursionlimit()
    depth = 0
    frame = sys._getframe()
    while frame.f_back is not None:
        depth, frame = depth + 1, frame.f_back
    while True:
        try:
            sys.setrecursionlimit(depth + _ROOM)
            break
        except RecursionError:  # C calls count towards the depth without having frames
            depth += _ROOM
    try:
        yield
    finally:
        sys.setrecursionlimit(limit)


@contextmanager
def _suppress_unraisable_exceptions() -> Iterator[None]:
    """Suppress Python's "Exception ignored in" messages during the block.

    Replacing `sys.unraisablehook` is not enough, because the replacement cannot be called while the stack is
    at the recursion limit. `sys.stderr` is therefore set to None too.
    """
    hook, stderr = sys.unraisablehook, sys.stderr
    sys.unraisablehook, sys.stderr = _discard_unraisable, None
    try:
        yield
    finally:
        sys.unraisablehook, sys.stderr = hook, stderr


def _discard_unraisable(unraisable: object) -> None:
    """Ignore an unraisable exception."""
