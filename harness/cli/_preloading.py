"""Shortens the start of `splitbrain test`, which is mostly imports. It changes the whole process."""

from __future__ import annotations

import gc
import importlib
import os
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress

_MODULES = ("splitbrain.harness.plugin", "splitbrain.harness.suite.job")
_ALLOCATIONS_PER_COLLECTION = 20_000
_BLAS_THREADS = "OPENBLAS_NUM_THREADS"


@contextmanager
def preload_for_runs(arguments: Sequence[str]) -> Iterator[None]:
    """Import what every run needs, while the server of the `netns` world's hubs starts beside it."""
    gc.disable()  # imports leave little garbage
    with ExitStack() as servers:
        if _may_use_netns(arguments):
            from splitbrain.harness.worlds.netns.cluster import start_hub_server

            with suppress(OSError):  # each hub then starts by itself
                servers.enter_context(closing(start_hub_server()))
        _import_numpy_without_threads()
        for name in _MODULES:
            importlib.import_module(name)
        gc.freeze()  # neither pytest's last collections nor the interpreter's need to scan these modules
        gc.set_threshold(_ALLOCATIONS_PER_COLLECTION)
        gc.enable()
        yield


def _may_use_netns(arguments: Sequence[str]) -> bool:
    worlds = [word for word in arguments if word.startswith("--world")]
    return sys.platform == "linux" and worlds in ([], ["--world=netns"])


def _import_numpy_without_threads() -> None:
    """Import NumPy without OpenBLAS's threads, which spin while it loads. Nodes must not get the variable."""
    if _BLAS_THREADS not in os.environ:
        os.environ[_BLAS_THREADS] = "1"
        importlib.import_module("numpy")
        del os.environ[_BLAS_THREADS]
