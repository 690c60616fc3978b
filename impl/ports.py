"""The ports: the interfaces through which an agent uses the clock, the disk and the network.

Rules
-----
1. Nothing in `impl/` reads a clock, opens a file or makes a socket except through these ports.
2. The cores (`impl/raft`, `impl/gossip`) do not use the ports: they take inputs and return effects.
3. A write is durable only after `sync` or `replace` has returned.

The agent's I/O layer (the shell) runs on `impl.real_ports` (uvloop, sockets, files) or on any other
implementation of these protocols, such as a simulator's. The network port uses asyncio's transports and
protocols, so that third-party servers such as uvicorn run on any implementation of it.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable
from dataclasses import dataclass
from typing import Protocol

Address = tuple[str, int]
"""An IPv4 address in dotted form, and a port."""


class Timer(Protocol):
    """A scheduled callback that can be cancelled."""

    def cancel(self) -> None: ...


class Clock(Protocol):
    """A node's clocks and timers."""

    def monotonic_ns(self) -> int:
        """Return the time of a clock that never goes back. Use it for timers and leases."""
        ...

    def wall_ns(self) -> int:
        """Return the time since the Unix epoch. It may jump in either direction, so never rely on it for
        safety."""
        ...

    def call_at(self, when_ns: int, callback: Callable[[], None]) -> Timer:
        """Schedule `callback` for when the monotonic clock reaches `when_ns`."""
        ...

    async def sleep(self, duration_ns: int) -> None: ...


class Disk(Protocol):
    """A directory of files owned by one agent.

    A name may include one subdirectory (`serf/local.keyring`), which is created if necessary.

    Errors are OSError with the errno of the cause (ENOSPC, EIO, ...) and the file's name.
    """

    def list_file_names(self) -> list[str]:
        """Return the sorted names of the files, excluding those in subdirectories."""
        ...

    def read(self, name: str) -> bytes:
        """Return a file's content. Raises FileNotFoundError if it does not exist."""
        ...

    def append(self, name: str, data: bytes) -> None:
        """Append to a file, creating it if necessary. The data is not durable before `sync`."""
        ...

    def truncate(self, name: str, size: int) -> None:
        """Truncate a file to `size` bytes. The change is not durable before `sync`."""
        ...

    def remove(self, name: str) -> None:
        """Remove a file. The removal is not durable: the file may reappear after a power cut."""
        ...

    async def sync(self, name: str) -> None:
        """Flush a file's content and its directory entry to disk."""
        ...

    async def replace(self, name: str, data: bytes) -> None:
        """Replace a file's content with `data`, atomically and durably."""
        ...


def validate_file_name(name: str) -> None:
    """Raise ValueError if `name` is not a valid file name for a `Disk`. For example, hidden files and paths
    outside the disk's directory are invalid."""
    parts = name.split("/")
    if len(parts) > 2 or not all(part and not part.startswith(".") for part in parts):
        raise ValueError(
            f"{name!r} is not a valid file name: use at most one slash, "
            "and no part that is empty or starts with a dot"
        )


class Network(Protocol):
    """A node's network. Datagrams may be lost, duplicated or reordered; connections may stall or be reset."""

    async def listen(self, factory: Callable[[], asyncio.Protocol], address: Address) -> Listener:
        """Accept connections at `address`. Port 0 picks a free port. Raises OSError (EADDRINUSE) if it is
        taken.

        A host that begins with "unix://" is the path of a unix socket to create, and the port is ignored.
        """
        ...

    async def connect(self, factory: Callable[[], asyncio.Protocol], address: Address) -> asyncio.Transport:
        """Open a connection. Raises OSError if it fails. It may hang for minutes, so use a timeout."""
        ...

    async def open_datagram_endpoint(
        self, factory: Callable[[], asyncio.DatagramProtocol], address: Address
    ) -> asyncio.DatagramTransport:
        """Send and receive datagrams at `address`."""
        ...


class Listener(Protocol):
    """A listening socket, as returned by `Network.listen`."""

    @property
    def address(self) -> Address: ...

    def close(self) -> None: ...


@dataclass(frozen=True, slots=True)
class Ports:
    """The clock, disk, network and randomness that an agent runs on."""

    clock: Clock
    disk: Disk
    network: Network
    random: random.Random
    """The only source of randomness. A real node uses the operating system's, because ids, tokens and nonces
    must be unpredictable."""
