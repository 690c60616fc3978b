"""A durable record of the kills and pauses of adopted containers, so that they can be undone after a crash.

Before a container is killed or paused, its supervisor writes the container's start time to a file in the hub.
It clears the file when the container runs again. The hub can therefore undo all faults if the harness dies.
If the hub dies too, `splitbrain clean --machines` can, because the hub's files remain until everything is
undone. A container with a different start time was restarted by its owner, and is left alone.
"""

from __future__ import annotations

import fcntl
import os
from typing import Any

DIRECTORY = "/faults"
"""The hub's directory of notes. Each is named after a container's id, and holds a start time or is empty."""


_WIDTH = 40
"""The padded length of a note. The engine's timestamps vary in length, and a short one must overwrite a long
one."""


def decode_container_start_time(file_content: bytes) -> str:
    """Return the container start time that a fault marker file holds, or "" if the file is empty.

    `file_content` is the content of a `ContainerFaultMarkerFile`.
    """
    return file_content.decode().rstrip()


class ContainerFaultMarkerFile:
    """A file that marks a container as killed or paused by a fault, so that the fault can be undone later.

    The file holds the container's start time. The constructor blocks until it has an exclusive lock on it.
    """

    def __init__(self, container: str) -> None:
        self._file = os.open(f"{DIRECTORY}/{container}", os.O_RDWR | os.O_CREAT)
        fcntl.flock(self._file, fcntl.LOCK_EX)

    def read(self) -> str:
        return decode_container_start_time(os.pread(self._file, 100, 0))

    def write(self, started: str) -> None:
        """Store the container's start time in the file. The write is atomic, and survives a power cut."""
        if self.read() != started:
            os.pwrite(self._file, started.encode().ljust(_WIDTH), 0)
            os.fsync(self._file)

    def clear(self) -> None:
        os.ftruncate(self._file, 0)

    def close(self) -> None:
        os.close(self._file)


def undo_container_fault(engine: Any, container: str, started: str) -> bool:
    """Unpause or start a container that a fault has paused or killed. Return whether anything was done.

    `started` is the container's start time before the fault. A container with a different start time has been
    restarted since, and is left alone. `engine` is the Docker SDK's client or a `local.LocalEngine`. Its
    exceptions propagate.
    """
    state = engine.inspect_container(container)["State"]
    if state["StartedAt"] != started:
        return False
    if state["Paused"]:
        engine.unpause(container)
    elif not state["Running"]:
        engine.start(container)
    else:
        return False
    return True
