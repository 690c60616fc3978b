"""Stands before a host's sshd, and loses connections at a chosen byte."""

from __future__ import annotations

import socket
import threading
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from splitbrain.harness.worlds.ssh.cluster import Ssh
from tests.harness.worlds.ssh.conftest import world
from tests.harness.worlds.ssh.lab import NETWORK, Lab

_ALL = 1 << 60
_CHUNK_BYTES = 1 << 16


class Proxy:
    """Belongs to a thread that is in the hosts' network."""

    def __init__(self, lab: Lab, name: str) -> None:
        self._lab = lab
        self.name = name
        self.limits: list[tuple[int, bool]] = []
        """Of the next connections: after how many bytes from the host each ends, and whether silently."""
        self._listener = socket.create_server((f"{NETWORK}254", 0))
        self._sockets = [self._listener]
        self._threads: list[threading.Thread] = []
        self._begin(self._serve)

    @property
    def settings(self) -> str:
        """As `vagrant ssh-config` prints them."""
        address, port = self._listener.getsockname()
        return (
            f"Host {self.name}\n  HostName {address}\n  Port {port}\n  User root\n"
            f"  IdentityFile {self._lab.key}\n  UserKnownHostsFile /dev/null\n  StrictHostKeyChecking no\n\n"
        )

    def cut(self) -> None:
        """End all connections."""
        for sock in self._sockets[1:]:
            _end(sock)

    def close(self) -> None:
        for sock in self._sockets:
            _end(sock)
        for thread in self._threads:
            thread.join()
        for sock in self._sockets:
            sock.close()

    def _begin(self, target: Callable[..., None], *arguments: object) -> None:
        self._threads.append(threading.Thread(target=target, args=arguments, daemon=True))
        self._threads[-1].start()

    def _serve(self) -> None:
        with suppress(OSError):
            while True:
                near = self._listener.accept()[0]
                self._sockets.append(near)
                far = socket.create_connection((self._lab.address(self.name), 22))
                self._sockets.append(far)
                limit, silent = self.limits.pop(0) if self.limits else (_ALL, False)
                self._begin(_carry, near, far, _ALL, False)
                self._begin(_carry, far, near, limit, silent)


def _carry(source: socket.socket, target: socket.socket, left: int, silent: bool) -> None:
    with suppress(OSError):
        while left and (data := source.recv(min(left, _CHUNK_BYTES))):
            target.sendall(data)
            left -= len(data)
    if not (silent and not left):
        _end(source)
        _end(target)


def _end(sock: socket.socket) -> None:
    with suppress(OSError):
        sock.shutdown(socket.SHUT_RDWR)


def behind(proxies: list[Proxy], directory: Path) -> Ssh:
    """The world of these hosts."""
    file = directory / "behind"
    file.write_text("".join(proxy.settings for proxy in proxies))
    return world(file)
