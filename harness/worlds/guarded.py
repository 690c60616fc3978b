"""Makes helper programs and directories that cannot outlive the harness, even if the harness gets SIGKILL."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from tempfile import TemporaryDirectory
from typing import Any

_GUARD = 'read -r _; kill -s KILL -- "-$0"'
"""Waits until its input closes, which the kernel does when the harness dies, and then kills a process
group."""
_REMOVAL = 'read -r _ || rm -rf -- "$0" || { sleep 1; chmod -R u+rwx -- "$0"; rm -rf -- "$0"; }'
"""Removes a directory unless it gets a line. The nodes may still write to it for a moment."""


@contextmanager
def start_guarded(argv: Sequence[str], **options: Any) -> Iterator[subprocess.Popen[bytes]]:
    """Start a program, and kill it with its descendants when the block ends. Raises OSError.

    `options` are those of `subprocess.Popen`.
    """
    with (
        subprocess.Popen(argv, start_new_session=True, **options) as process,
        _start_guard(_GUARD, str(process.pid)),
    ):
        yield process


@contextmanager
def open_guarded_directory() -> Iterator[str]:
    """Make a temporary directory, and remove it when the block or the harness ends. Raises OSError."""
    directory = TemporaryDirectory(prefix="splitbrain-")
    guard = None if sys.platform == "win32" else _start_guard(_REMOVAL, directory.name)
    try:
        with directory as path:
            yield path
    finally:
        if guard is not None:
            guard.communicate(b"\n")


def _start_guard(script: str, argument: str) -> subprocess.Popen[bytes]:
    return subprocess.Popen(
        ["/bin/sh", "-c", script, argument],
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        start_new_session=True,
    )
