"""The values that describe system calls on a node's files, and faults at those calls."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal, NamedTuple

Call = Literal["write", "sync", "rename", "unlink", "mkdir"]
"""A family of system calls. For example, "sync" is fsync, fdatasync and sync_file_range."""

Action = Literal["hold", "hold-kill", "kill", "EIO", "ENOSPC"]
"""What a fault does at its call.

- "hold": the calling thread waits while the others run on, and then makes the call.
- "hold-kill": the thread waits likewise, and then the node is killed. The call is never made.
- "kill": the node is killed at once, before the call.
- "EIO", "ENOSPC": the call is not made, and returns that error.
"""

ERROR_ACTIONS = ("EIO", "ENOSPC")

CAPABILITY_BY_CALL: dict[Call, str] = {
    "write": "write trap",
    "sync": "sync trap",
    "rename": "rename trap",
    "unlink": "rename trap",
    "mkdir": "rename trap",
}
"""The calls that change a directory are rare and cheap to watch, so they share one capability."""
SYSCALL_CAPABILITIES = frozenset(CAPABILITY_BY_CALL.values())

ANY_FILE = "*"

STARTUP_SECONDS = 1.0
"""How long after a process's first call on a file its calls count as part of its start-up."""


@dataclass(frozen=True, slots=True)
class SyscallFault:
    """A fault at one system call, such as the third sync of a log."""

    call: Call
    file: str
    """A path relative to the node's `data` directory, which stands for its class (`classify_file`), or
    `ANY_FILE`. The file of a rename is its destination."""
    ordinal: int
    """Which of the matching calls gets the fault. The first after the fault was armed is 1."""
    action: Action
    hold: float = 0.0
    """The seconds for which "hold" and "hold-kill" keep the call waiting."""


class FileCallCount(NamedTuple):
    """The number of times that a node has made one system call on the files that match one pattern.

    An example is the number of "sync" calls on "wal/#.log", where `#` stands for any number.
    """

    call: Call
    file: str
    at_startup: int
    """The total during start-ups."""
    later: int
    """The total outside start-ups."""
