"""Isolates a client program that the harness starts outside a cluster, in order to check its greeting."""

from __future__ import annotations

import fcntl
import os
import socket
import struct
from dataclasses import dataclass
from pathlib import Path

from splitbrain.harness.worlds import linux
from splitbrain.harness.worlds.netns.file_copy import FileCopy, list_bound_sockets
from splitbrain.harness.worlds.netns.temporary import TemporaryDirectories

_SIOCSIFFLAGS, _IFF_UP = 0x8914, 0x1


@dataclass(frozen=True)
class Isolation:
    """A `preexec_fn` that gives a program its own network, and a copy of the files that ends with it."""

    opened: frozenset[str]
    """The paths at which it has the machine's own files."""
    shared: frozenset[str]
    """As for `TemporaryDirectories`."""

    def __call__(self) -> None:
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
        files = FileCopy(self.opened, [working, os.path.expanduser("~")], sockets)
        files.bind("/proc", "/proc")
        files.enter()
        os.chdir(working)
        TemporaryDirectories([*self.shared], {}).mount_remaining(is_for_clients=True)
