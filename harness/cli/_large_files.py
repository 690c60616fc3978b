"""Shows how far `splitbrain check` has read a large file."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TextIO

_CLEAR_LINE = "\r\x1b[K"


@contextmanager
def show_reading_progress(file: TextIO) -> Iterator[Callable[[float], None]]:
    """Yield a callback that shows how much of a history has been read, if `file` is a terminal."""
    shown = ""

    def show(share: float) -> None:
        nonlocal shown
        status = f"reading: {share:.0%}" if share < 1 else "ordering the events"
        if status != shown and file.isatty():
            shown = status
            print(f"{_CLEAR_LINE}splitbrain check: {status}", end="", file=file, flush=True)

    try:
        yield show
    finally:
        if shown:
            print(_CLEAR_LINE, end="", file=file, flush=True)
