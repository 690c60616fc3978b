"""The resolver configuration of a `netns` cluster, and the DNS server that it names.

Rules
-----
1. The machine's name servers, NSS modules for hosts and nscd do not reach into the cluster. The other
   databases of nsswitch.conf, such as the users, stay as they are.
2. The server answers from the cluster's hosts file, for resolvers that do not read it, or have an old copy.
   It is in the hub's network, so that a node can use port 53 itself.
3. Any other name is unknown (NXDOMAIN). For a name that has vanished, that alternates with a temporary
   failure (SERVFAIL), because clients treat the two differently. Each host first gets NXDOMAIN.
"""

from __future__ import annotations

import os
import re
import socket
import struct
import time
from contextlib import suppress
from pathlib import Path
from typing import NoReturn

from splitbrain.harness.worlds import linux

PORT = 53

_PHASE_SECONDS = 1.0
"""How long each error of rule 3 lasts. One lookup may send several queries, which should agree."""
_HEADER = struct.Struct("!2sHHHHH")
_RESPONSE, _RECURSION_DESIRED = 0x8480, 0x0100  # a response is authoritative, and offers recursion
_NO_ERROR, _SERVFAIL, _NXDOMAIN = 0, 2, 3
_ADDRESS_QUERY = b"\0\1\0\1"
"""Type A and class IN."""
_ADDRESS_RECORD = b"\xc0\x0c" + _ADDRESS_QUERY + struct.pack("!IH", 0, 4)
"""All but the address of a record for the question's name, which no cache may keep."""
_MESSAGE_BYTES_MAX = 512


def mount_configuration(server: str) -> None:
    """Apply rule 1 in the calling process's mount namespace. Raises OSError."""
    switch = b""
    with suppress(OSError):
        switch = re.sub(rb"(?m)^[ \t]*hosts\b.*", b"", Path("/etc/nsswitch.conf").read_bytes())
    # Only an existing file can be covered. Without resolv.conf, DNS would fail for the wrong reason.
    sources = b"files dns" if os.path.exists("/etc/resolv.conf") else b"files"
    contents = {
        "resolv.conf": f"nameserver {server}\n".encode(),
        "nsswitch.conf": b"%s\nhosts: %s\n" % (switch, sources),
        "host.conf": b"multi on\n",
    }
    linux.mount("tmpfs", "/proc", "tmpfs")  # any directory would do; the bind mounts keep the files
    try:
        for name, content in contents.items():
            if os.path.exists(f"/etc/{name}"):
                Path("/proc", name).write_bytes(content)
                os.chmod(f"/proc/{name}", 0o644)
                linux.mount(f"/proc/{name}", f"/etc/{name}", None, linux.MS_BIND)
    finally:
        linux.unmount("/proc")
    for directory in filter(os.path.isdir, {*map(os.path.realpath, ("/run/nscd", "/var/run/nscd"))}):
        linux.mount("tmpfs", directory, "tmpfs")


class NameServer:
    """A DNS server for the names of a hosts file that `netns.addresses` maintains."""

    def __init__(self, hosts_file: Path) -> None:
        self._hosts_file = hosts_file
        self._first_asked: dict[tuple[str, str], float] = {}
        """When a host first asked for a vanished node, by their addresses. Each absence has a new one."""

    def serve(self, sock: socket.socket) -> NoReturn:
        while True:
            with suppress(OSError, IndexError, struct.error):  # a malformed query gets no response
                query, sender = sock.recvfrom(4096)
                sock.sendto(self.answer(query, sender[0], time.monotonic()), sender)

    def answer(self, query: bytes, sender: str, now: float) -> bytes:
        """Return the response. Raises IndexError or struct.error if the query is cut short."""
        number, flags, *_ = _HEADER.unpack_from(query)
        labels, end = [], _HEADER.size
        while length := query[end]:
            labels.append(query[end + 1 : end + 1 + length])
            end += 1 + length
        question = query[_HEADER.size : end + 5]
        code, addresses = self._look_up(b".".join(labels).decode(errors="replace").lower(), sender, now)
        records = [_ADDRESS_RECORD + socket.inet_aton(one) for one in addresses]
        room = (_MESSAGE_BYTES_MAX - _HEADER.size - len(question)) // (len(_ADDRESS_RECORD) + 4)
        records = records[:room] if question.endswith(_ADDRESS_QUERY) else []
        flags = _RESPONSE | flags & _RECURSION_DESIRED | code
        return _HEADER.pack(number, flags, 1, len(records), 0, 0) + question + b"".join(records)

    def _look_up(self, name: str, sender: str, now: float) -> tuple[int, list[str]]:
        name = "localhost" if name.endswith(".localhost") else name  # as RFC 6761 asks
        lines = map(str.split, self._hosts_file.read_text().lower().splitlines())
        known = [words[0] for words in lines if name in words[1:]]
        if present := [address for address in known if not address.startswith("#")]:
            return _NO_ERROR, present
        if not known:
            return _NXDOMAIN, []
        seconds = now - self._first_asked.setdefault((sender, known[0]), now)
        return _SERVFAIL if seconds // _PHASE_SECONDS % 2 else _NXDOMAIN, []
