"""Runs a helper program that cannot outlive the harness, even if the harness gets SIGKILL."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any

_GUARD = 'read -r _; kill -s KILL -- "-$0"'
"""Waits until its input closes, which the kernel does when the harness dies, and then kills a process
group."""


@contextmanager
def start_guarded(argv: Sequence[str], **options: Any) -> Iterator[subprocess.Popen[bytes]]:
    """Start a program, and kill it with its descendants when the block ends. Raises OSError.

    `options` are those of `subprocess.Popen`.
    """
    with (
        subprocess.Popen(argv, start_new_session=True, **options) as process,
        subprocess.Popen(
            ["/bin/sh", "-c", _GUARD, str(process.pid)],
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        ),
    ):
        yield process
