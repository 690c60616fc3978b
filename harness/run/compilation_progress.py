"""Shows the progress of Numba's compilation while a checker waits for it."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TextIO

from splitbrain.harness.support.kernels.timing import COMPILATION
from splitbrain.harness.support.terminal import make_printable

_POLL_SECONDS = 0.2
_PLAIN_SECONDS = 5.0
"""The time between two lines of progress, if the output is not a terminal."""


@contextmanager
def show_compilation_progress(name: str, file: TextIO) -> Iterator[None]:
    """Within the `with` block, write the progress to `file` whenever kernels are being compiled."""
    over = threading.Event()
    reporter = threading.Thread(target=_report_until, args=(over, make_printable(name), file), daemon=True)
    before = COMPILATION.tell
    COMPILATION.tell = lambda message: print(make_printable(name), message, file=file, flush=True)
    try:
        reporter.start()
        yield
    finally:
        COMPILATION.tell = before  # the file may be closed from now on
        over.set()
        if reporter.ident is not None:
            reporter.join()


def _report_until(over: threading.Event, name: str, file: TextIO) -> None:
    while not COMPILATION.is_compiling():
        if over.wait(_POLL_SECONDS):
            return
    # Most checks compile nothing, and these imports would double the time of a small one.
    from rich.console import Console
    from rich.live import Live
    from rich.text import Text

    def render_status() -> Text:
        if not COMPILATION.is_compiling():
            return Text()
        status = f"{_count_compiled_kernels()} done, {COMPILATION.get_compilation_seconds():.0f} s"
        return Text(f"{name}  compiling kernels: {status}", no_wrap=True)

    console = Console(file=file, highlight=False)
    if console.is_terminal:
        with Live(get_renderable=render_status, console=console, refresh_per_second=5, transient=True):
            over.wait()
    while not over.wait(_PLAIN_SECONDS):
        if COMPILATION.is_compiling():
            console.print(render_status(), soft_wrap=True)


def _count_compiled_kernels() -> int:
    from splitbrain.harness.support.kernels.cache import count_compiled_kernels

    return count_compiled_kernels()
