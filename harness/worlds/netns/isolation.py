"""Isolates a client program that the harness starts outside a cluster, in order to check its greeting."""

from __future__ import annotations

import fcntl
import os
import socket
import struct
import tempfile
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from splitbrain.harness.worlds import linux
from splitbrain.harness.worlds.netns.changes_directory import ChangesDirectory
from splitbrain.harness.worlds.netns.file_copy import FileCopy
from splitbrain.harness.worlds.netns.machine_sockets import list_bound_sockets
from splitbrain.harness.worlds.netns.temporary import TemporaryDirectories

_SIOCSIFFLAGS, _IFF_UP = 0x8914, 0x1


@dataclass(frozen=True)
class Isolation:
    """Gives a program its own network, and a copy of the files that ends with it.

    The run starts the program again, and only that start may leave files.
    """

    opened: frozenset[str]
    """The paths at which it has the machine's own files."""
    shared: frozenset[str]
    """As for `TemporaryDirectories`."""
    projects: frozenset[str]

    @contextmanager
    def __call__(self) -> Iterator[Callable[[], None]]:
        """Yield the program's `preexec_fn`. It must end within the block. Raises OSError."""
        # /tmp is often in memory.
        parent = "/var/tmp" if os.access("/var/tmp", os.W_OK) else tempfile.gettempdir()
        with closing(ChangesDirectory(parent)) as changes:
            yield partial(self._enter, changes.path)

    def _enter(self, changes: str) -> None:
        working, sockets, flags = os.getcwd(), list_bound_sockets(), linux.CLONE_NEWNS | linux.CLONE_NEWNET
        try:
            linux.unshare(flags)
        except PermissionError:
            uid, gid = os.geteuid(), os.getegid()
            linux.unshare(linux.CLONE_NEWUSER | flags)
            Path("/proc/self/setgroups").write_text("deny")
            Path("/proc/self/uid_map").write_text(f"{uid} {uid} 1")
            Path("/proc/self/gid_map").write_text(f"{gid} {gid} 1")
        with socket.socket() as sock:
            fcntl.ioctl(sock, _SIOCSIFFLAGS, struct.pack("16sH22x", b"lo", _IFF_UP))
        linux.mount("none", "/", None, linux.MS_REC | linux.MS_PRIVATE)
        files = FileCopy(self.opened, [working, os.path.expanduser("~")], sockets, changes, self.projects)
        files.bind("/proc", "/proc")
        files.enter()
        os.chdir(working)
        TemporaryDirectories([*self.shared], {}).mount_remaining()
