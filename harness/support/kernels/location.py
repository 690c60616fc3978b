"""Where compiled kernels are cached.

Unlike `harness.support.kernels.cache`, this module does not load Numba.
"""

from __future__ import annotations

import functools
import hashlib
import os
import shutil
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from splitbrain.harness.support.kernels import sources

_STATES_KEPT = 8
"""The number of cache directories to keep, most recently used first."""


def get_cache_root() -> Path:
    """Return the directory that has a cache for each state of the sources."""
    caches = (
        "~/Library/Caches" if sys.platform == "darwin" else os.environ.get("XDG_CACHE_HOME") or "~/.cache"
    )
    # Unlike that of `Path`, this function does not raise for a user without a home.
    default = Path(os.path.expanduser(caches), "splitbrain")
    if default.parts[0] == "~":  # no directory can be created below this path, so nothing is cached
        default = Path(os.devnull, "splitbrain")
    return Path(os.environ.get("NUMBA_CACHE_DIR") or default, "kernels")


@functools.cache
def get_cache_directory() -> Path:
    """Return the directory that caches the compiled Numba functions for the current sources and toolchain."""
    from importlib.metadata import version  # slow to import

    state = (sys.version, version("numba"), version("llvmlite"), sources.hash_kernel_sources())
    return get_cache_root() / hashlib.sha256(repr(state).encode()).hexdigest()[:32]


@functools.cache
def was_cached(function: str) -> bool:
    """Return whether the cache had a function, by its full name, when this process first asked.

    The directories of other sources do not count, because only Numba can tell whether their code still fits.
    """
    try:
        return get_cache_root().is_dir() and any(get_cache_directory().glob(f"{function}.*"))
    except OSError:  # another user's cache
        return False


def create_cache_directory(directory: Path) -> None:
    """Create a cache directory if it is missing. Raises OSError.

    After creating it, delete the least recently used cache directories, so that at most `_STATES_KEPT`
    remain.
    """
    if directory.is_dir():
        return
    directory.mkdir(parents=True, exist_ok=True)
    others = sorted(directory.parent.iterdir(), key=lambda path: path.stat().st_mtime, reverse=True)
    for old in others[_STATES_KEPT:]:
        shutil.rmtree(old, ignore_errors=True)


def is_cache_writable() -> bool:
    """Return whether the cache directory is writable, so that compiled kernels persist."""
    try:
        create_cache_directory(get_cache_directory())
    except OSError:
        return False
    return os.access(get_cache_directory(), os.W_OK)


@contextmanager
def hold_compilation_lock() -> Iterator[list[int]]:
    """Hold the lock of the cache's background compiler during the `with` block.

    Yield the descriptors with which a child keeps the lock. Raises BlockingIOError if it is taken.
    """
    try:
        import fcntl
    except ImportError:
        yield []
        return
    with (get_cache_directory() / "deferred.lock").open("w") as file:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        yield [file.fileno()]
