"""Files that say, by a lock on them, that a process is at work. The lock ends with it, whatever ends it.

Some systems and some network file systems have no such locks. There nobody is kept from working, and a file
that is there is taken at its word.
"""

from __future__ import annotations

import time
from pathlib import Path
from typing import IO


def take(file: IO[bytes], *, shared: bool = False, seconds: float = 0.0) -> bool:
    """Whether this process has the lock on the file, after waiting for it for at most so long.

    It is let go when the file is closed.
    """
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
            pass  # somebody has it
        except OSError:
            return not shared
        if time.monotonic() > deadline:
            return False
        time.sleep(0.01)


def held(path: Path) -> bool:
    """Whether some process has the lock on the file now."""
    if not path.is_file():  # opening a pipe would block
        return False
    try:
        with path.open("rb") as file:
            return not take(file, shared=True)
    except FileNotFoundError:
        return False
