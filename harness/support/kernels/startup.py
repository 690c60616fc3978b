"""Shortens the start and the exit of a command that only checks histories."""

from __future__ import annotations

import atexit
import gc
import os


def tune_process_for_checking(*, may_run_user_code: bool = True) -> None:
    """Change settings of the whole process. Call this only from a command, ideally before importing NumPy."""
    # A small check is mostly imports. They leave little garbage to collect, now or at exit.
    gc.set_threshold(100_000)
    if not may_run_user_code:  # a frozen object is not finalized, so its open files would not be flushed
        atexit.register(gc.freeze)
    os.environ.setdefault("OPENBLAS_NUM_THREADS", "1")  # its threads spin while NumPy loads
