"""Keeps the harness's own process from dialling addresses that exist only inside a cluster's network.

From outside, the default route would send such packets off this machine. Dialling one therefore raises an
error that explains how to create a client. The guard is an audit hook, so it covers Python's sockets,
whichever library uses them, but not sockets that native code opens. It allows what `interception` carries.
"""

from __future__ import annotations

import socket
import sys
import threading
from collections import Counter
from collections.abc import Iterable
from functools import cache
from typing import Any

from splitbrain.harness.worlds import SetupError
from splitbrain.harness.worlds.real import interception


class UnrestrictedSocket(socket.socket):
    """A socket that may connect to nodes in spite of `forbid_connections`.

    The worlds use it for their own connections into the cluster's network.
    """

    def connect(self, address: Any) -> None:
        with interception.exempt_thread():  # another cluster may have the same address
            super().connect(address)


_DIALLING = ("socket.connect", "socket.sendto", "socket.sendmsg")

_guarded: Counter[str] = Counter()
"""The number of open clusters by guarded address prefix: "198.18.0.", or "172.18.0.2." for one address."""
_choosing = threading.Lock()


def forbid_connections(prefix: str) -> None:
    """Block this process's Python sockets from reaching any IP address that starts with `prefix`.

    This applies to both connecting and sending.
    """
    _install_audit_hook()
    _guarded[prefix] += 1


def forbid_least_used(prefixes: Iterable[str]) -> str:
    """Call `forbid_connections` for the first prefix that the fewest open clusters have, and return it."""
    with _choosing:
        prefix = min(prefixes, key=_guarded.__getitem__)
        forbid_connections(prefix)
    return prefix


def allow_connections(prefix: str) -> None:
    """Allow connections to addresses that start with `prefix` again.

    This undoes one call of `forbid_connections`.
    """
    _guarded[prefix] -= 1


@cache
def _install_audit_hook() -> None:
    """Install the Python audit hook that blocks connections to forbidden addresses.

    This is done only once, because audit hooks cannot be removed.
    """
    sys.addaudithook(_check_destination)


def _check_destination(event: str, arguments: tuple[Any, ...]) -> None:
    if event not in _DIALLING or isinstance(arguments[0], UnrestrictedSocket):
        return
    host = arguments[1][0] if isinstance(arguments[1], tuple) else ""
    if not isinstance(host, str):
        return
    host = host.removeprefix(interception.MAPPED_PREFIX)
    if any(f"{host}.".startswith(prefix) for prefix, count in [*_guarded.items()] if count):
        is_tcp = event == "socket.connect" and arguments[0].type == socket.SOCK_STREAM
        if is_tcp and interception.find_route(host, arguments[1][1]):
            return
        raise SetupError(
            f"{host} is an address of the cluster's own network, and this process is outside of it: make the "
            "client with `await cluster.create_client_in_network(...)`, or connect with `cluster.connect`"
        )
