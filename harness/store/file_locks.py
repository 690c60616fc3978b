"""Lock files that show that a process is alive. The kernel releases a lock however its process ends.

Some operating systems and network file systems have no such locks. There an exclusive lock always succeeds,
and a lock file that exists counts as held.
"""

from __future__ import annotations

import time
from pathlib import Path
from typing import IO


def acquire(file: IO[bytes], *, shared: bool = False, seconds: float = 0.0) -> bool:
    """Lock the file, waiting at most `seconds`, and return whether that succeeded. Closing the file unlocks
    it."""
    try:
        import fcntl
    except ImportError:
        return not shared
    kind = fcntl.LOCK_SH if shared else fcntl.LOCK_EX
    deadline = time.monotonic() + seconds
    while True:
        try:
            fcntl.flock(file, kind | fcntl.LOCK_NB)
            return True
        except BlockingIOError:
            pass  # another process holds it
        except OSError:
            return not shared
        if time.monotonic() > deadline:
            return False
        time.sleep(0.01)


def is_held(path: Path) -> bool:
    """Return whether any process holds the lock on the file."""
    if not path.is_file():  # opening a pipe would block
        return False
    try:
        with path.open("rb") as file:
            return not acquire(file, shared=True)
    except FileNotFoundError:
        return False
