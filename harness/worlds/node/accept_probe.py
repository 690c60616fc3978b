"""Finds the listening ports on a node that do not accept connections, for example for lack of descriptors.

    python accept_probe.py

It connects to every port on which a process of the node listens, and prints the ports whose accept queue does
not drain. The file is self-contained, so its source runs on any node that has Python.
"""

from __future__ import annotations

import os
import socket
import sys
import time
from contextlib import suppress

CONNECTIONS_PER_PORT = 5
"""Connections per port. One is not enough, because a closed connection frees a descriptor for another."""
TIMEOUT_SECONDS = 1.0

_LISTENS = "0A"
_ANYWHERE = {"0" * 8, "0" * 32}


def read_accept_queues() -> dict[tuple[str, int], int]:
    """Return the accept queue length of each listening address on the node (proc(5), /proc/net/tcp)."""
    opened = set()
    for process in filter(str.isdigit, os.listdir("/proc")):
        with suppress(OSError):  # the process has exited
            for descriptor in os.listdir(f"/proc/{process}/fd"):
                with suppress(OSError):
                    opened.add(os.readlink(f"/proc/{process}/fd/{descriptor}"))
    found: dict[tuple[str, int], int] = {}
    for table in ("/proc/net/tcp", "/proc/net/tcp6"):
        with suppress(FileNotFoundError), open(table) as lines:
            for _, local, _, state, queues, *_, inode in (line.split()[:10] for line in list(lines)[1:]):
                address, port = local.split(":")
                if state != _LISTENS or f"socket:[{inode}]" not in opened:
                    continue
                if address in _ANYWHERE:  # an IPv6 wildcard may accept IPv4 too
                    place = "127.0.0.1", int(port, 16)
                elif len(address) == 8:
                    place = socket.inet_ntoa(int(address, 16).to_bytes(4, sys.byteorder)), int(port, 16)
                else:
                    continue
                found[place] = found.get(place, 0) + int(queues.split(":")[1], 16)
    return found


def main() -> None:
    calls = []
    for address in read_accept_queues():
        for _ in range(CONNECTIONS_PER_PORT):
            call = socket.socket()
            call.setblocking(False)
            call.connect_ex(address)
            calls.append(call)
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while any(read_accept_queues().values()) and time.monotonic() < deadline:
        time.sleep(0.05)
    sys.stdout.write(" ".join(str(port) for (_, port), callers in read_accept_queues().items() if callers))


if __name__ == "__main__":
    main()
