"""Lends a run pytest's terminal."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager, redirect_stdout
from typing import Any, TextIO, cast

import pytest


class _OnNewLine:
    """A stream that ends pytest's line of dots before its first text, and leaves it alone if none comes."""

    def __init__(self, stream: TextIO) -> None:
        self._stream, self._start = stream, "\n"

    def write(self, text: str) -> int:
        if text:
            start, self._start = self._start, ""
            self._stream.write(start + text)
        return len(text)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)


@contextmanager
def show_output(config: pytest.Config) -> Iterator[None]:
    """Disable pytest's capture within the block, so that the progress is visible."""
    capture: Any = config.pluginmanager.getplugin("capturemanager")
    with capture.global_and_fixture_disabled(), redirect_stdout(cast("TextIO", _OnNewLine(sys.stdout))):
        # Release stdin too, for a debugger and for a cluster that is kept for inspection.
        capture.suspend_global_capture(in_=True)
        yield
