"""Lets one of pytest's workers compile each kernel, while the others wait and then load it from the cache.

The product has no such lock, because its background compiler runs at the lowest priority.
"""

import fcntl

from numba.core.compiler_lock import global_compiler_lock
from numba.core.dispatcher import Dispatcher

from splitbrain.harness.support.kernels.timing import COMPILATION


def share_compilation(monkeypatch, directory):
    """Take a lock in `directory` around the compilation of each of the product's kernels."""
    original = Dispatcher.compile

    def compile_once(dispatcher, signature):
        function = dispatcher.py_func
        if not str(function.__module__).startswith("splitbrain."):
            return original(dispatcher, signature)
        with (
            global_compiler_lock,
            (directory / f"{function.__module__}.{function.__name__}").open("w") as lock,
        ):
            _acquire(lock)
            return original(dispatcher, signature)

    monkeypatch.setattr(Dispatcher, "compile", compile_once)


def _acquire(lock):
    try:
        fcntl.lockf(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError:
        COMPILATION.on_start()  # so that the checkers' time limits exclude the wait
        try:
            fcntl.lockf(lock, fcntl.LOCK_EX)
        finally:
            COMPILATION.on_end()
