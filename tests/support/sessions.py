"""Sessions of pytest within this process.

Whole runs are started by the dozen. In a process of its own each would load Numba, Bokeh and pytest first,
which takes longer than the run. Only tests of signals, of imports and of the shell start processes.
"""

from __future__ import annotations

import faulthandler
import gc
import io
import os
import sys
from collections.abc import Mapping
from contextlib import chdir, redirect_stderr, redirect_stdout
from dataclasses import dataclass
from pathlib import Path
from unittest import mock

import pytest

_SECONDS_MAX = 300
"""A run that never ends does not hold up the suite: its process ends, and pytest-xdist names the test."""


@dataclass(frozen=True)
class Session:
    """What one left."""

    returncode: int
    stdout: str
    stderr: str


def run(*arguments: str, cwd: Path, environment: Mapping[str, str] | None = None) -> Session:
    """`pytest` with these arguments, typed in that folder."""
    out, err = io.StringIO(), io.StringIO()
    with (
        mock.patch.dict(os.environ, environment or {}),
        mock.patch.object(sys, "path", [str(cwd), *sys.path]),
        chdir(cwd),
        redirect_stdout(out),
        redirect_stderr(err),
    ):
        faulthandler.dump_traceback_later(_SECONDS_MAX, exit=True, file=2)
        gc.freeze()  # a session ends with a look for garbage, and what is here by now is none
        try:
            ended = pytest.main(["-p", "no:cacheprovider", *arguments])
        finally:
            gc.unfreeze()
            faulthandler.cancel_dump_traceback_later()
    return Session(int(ended), out.getvalue(), err.getvalue())
