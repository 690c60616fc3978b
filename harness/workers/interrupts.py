"""Handles the signals that stop a command: Ctrl-C and SIGTERM.

A handler may interrupt a simulated process, for which `os.getpid` and the functions of `signal` are replaced.
So the handlers use the real ones, which are imported by name.
"""

from __future__ import annotations

import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from os import getpid
from signal import raise_signal
from signal import signal as set_handler
from types import FrameType


@contextmanager
def defer_ctrl_c() -> Iterator[None]:
    """Handle a Ctrl-C only after the `with` block, where it loses no worker. A second one is not deferred."""
    handler = signal.getsignal(signal.SIGINT)
    if threading.current_thread() is not threading.main_thread() or not callable(handler):
        yield
        return
    is_pressed = False

    def on_sigint(signal_number: int, frame: FrameType | None) -> None:
        nonlocal is_pressed
        is_pressed = True
        set_handler(signal.SIGINT, handler)

    signal.signal(signal.SIGINT, on_sigint)
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, handler)
        if is_pressed:
            handler(signal.SIGINT, None)


class _SigtermHandler:
    """Turns SIGTERM into Ctrl-C while any block of `stop_on_sigterm` is open."""

    def __init__(self) -> None:
        self.blocks = 0
        self.has_fired = False
        self._pid = getpid()

    def __call__(self, signal_number: int, frame: FrameType | None) -> None:
        if not self.blocks or getpid() != self._pid:  # another thread has ended the block, or it is a fork
            set_handler(signal.SIGTERM, signal.SIG_DFL)
            raise_signal(signal.SIGTERM)
        if self.has_fired:  # some CI systems signal both the process and its group
            return
        self.has_fired = True
        if not callable(signal.getsignal(signal.SIGINT)):  # a shell's background job ignores it
            raise KeyboardInterrupt
        raise_signal(signal.SIGINT)


@contextmanager
def stop_on_sigterm() -> Iterator[None]:
    """Handle SIGTERM like Ctrl-C within a block, so that a cancelled job keeps its results so far.

    Blocks may overlap. Only the main thread installs the handler, and not if the program has its own.
    """
    is_main = threading.current_thread() is threading.main_thread()
    if is_main and signal.getsignal(signal.SIGTERM) == signal.SIG_DFL:
        signal.signal(signal.SIGTERM, _SigtermHandler())
    if not isinstance(handler := signal.getsignal(signal.SIGTERM), _SigtermHandler):
        yield
        return
    handler.blocks += 1
    try:
        yield
    finally:
        handler.blocks -= 1
        is_last = not handler.blocks and signal.getsignal(signal.SIGTERM) is handler
        if is_last and threading.current_thread() is threading.main_thread():
            signal.signal(signal.SIGTERM, signal.SIG_DFL)


def describe_stop() -> str:
    """Say which signal has raised KeyboardInterrupt."""
    handler = signal.getsignal(signal.SIGTERM)
    has_sigterm = isinstance(handler, _SigtermHandler) and handler.has_fired
    return f"stopped by {'SIGTERM' if has_sigterm else 'Ctrl-C'}"
