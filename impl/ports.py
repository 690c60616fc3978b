"""The only ways out of the process: time, disk and network.

Rules
-----
1. Nothing in `impl/` reads a clock, opens a file or makes a socket except through these ports.
2. The cores (`impl/raft`, `impl/gossip`) do not even see the ports: they take inputs and return effects.
3. A write is a promise only after `sync` or `replace` has returned.

The shell runs on `impl.real_ports` (uvloop, sockets, files) or on any other implementation of these
protocols, such as a simulator's. The network port is asyncio's own split into transports and protocols, so
that a server from the ecosystem (uvicorn) runs on any implementation of it.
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
    """A pending call."""

    def cancel(self) -> None: ...


class Clock(Protocol):
    """Time as this node sees it."""

    def monotonic_ns(self) -> int:
        """Never goes back, does not count while the machine sleeps. For timers and leases."""
        ...

    def wall_ns(self) -> int:
        """Since the Unix epoch. May jump either way: for logs and people, never for safety."""
        ...

    def call_at(self, when_ns: int, callback: Callable[[], None]) -> Timer:
        """Call once the monotonic clock has reached `when_ns`."""
        ...

    async def sleep(self, duration_ns: int) -> None: ...


class Disk(Protocol):
    """A directory of files owned by one agent.

    A name may have one folder in front of it (`serf/local.keyring`), which is made if need be.

    Errors are OSError with the errno of the cause (ENOSPC, EIO, ...) and the file's name.
    """

    def names(self) -> list[str]:
        """The files there are, sorted; but for those in folders."""
        ...

    def read(self, name: str) -> bytes:
        """The whole file; FileNotFoundError if there is none."""
        ...

    def append(self, name: str, data: bytes) -> None:
        """Write at the end, creating the file if need be. Not durable before `sync`."""
        ...

    def truncate(self, name: str, size: int) -> None:
        """Cut to `size` bytes. Not durable before `sync`."""
        ...

    def remove(self, name: str) -> None:
        """Unlink. Not durable by itself: after a power cut the file may be back."""
        ...

    async def sync(self, name: str) -> None:
        """The file's content and its directory entry are on disk when this returns."""
        ...

    async def replace(self, name: str, data: bytes) -> None:
        """Make `data` the file's content: old or new, never a mixture. Durable when this returns."""
        ...


def check_name(name: str) -> None:
    """Raises ValueError if no file of a `Disk` can be called so: it might be elsewhere, or hidden."""
    parts = name.split("/")
    if len(parts) > 2 or not all(part and not part.startswith(".") for part in parts):
        raise ValueError(
            f"{name!r} cannot be a file's name here: one slash at most, no part empty or with a dot in front"
        )


class Network(Protocol):
    """Datagrams (lost, duplicated, reordered) and streams (held or reset, never reordered)."""

    async def listen(self, factory: Callable[[], asyncio.Protocol], address: Address) -> Listener:
        """Accept streams at `address`; port 0 picks one. OSError EADDRINUSE if it is taken.

        A host that begins with "unix://" is a unix socket's path, which is made; the port is nothing then."""
        ...

    async def connect(self, factory: Callable[[], asyncio.Protocol], address: Address) -> asyncio.Transport:
        """Open a stream. OSError if refused or unreachable; may hang for minutes, so bound it."""
        ...

    async def datagrams(
        self, factory: Callable[[], asyncio.DatagramProtocol], address: Address
    ) -> asyncio.DatagramTransport:
        """Send and receive datagrams at `address`."""
        ...


class Listener(Protocol):
    """A bound listening address."""

    @property
    def address(self) -> Address: ...

    def close(self) -> None: ...


@dataclass(frozen=True, slots=True)
class Ports:
    """Everything an agent may touch."""

    clock: Clock
    disk: Disk
    network: Network
    random: random.Random
    """The only source of randomness. On a real node it is the operating system's: ids, tokens and nonces are
    made of it, and who has seen many of them must not know the next."""
