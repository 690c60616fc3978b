"""Keeps the harness's own process from dialling addresses that exist only inside a cluster's network.

From outside they lead off this machine, by the default route. So whoever dials one is told where clients
belong. Python announces every connection of its sockets, whichever library makes it; libraries that are not
written in Python are not seen.
"""

from __future__ import annotations

import socket
import sys
from collections import Counter
from functools import cache
from typing import Any

from splitbrain.harness.worlds import SetupError


class Inside(socket.socket):
    """A socket that was made inside the cluster's network: it leads there."""


_DIALLING = ("socket.connect", "socket.sendto", "socket.sendmsg")

_fenced: Counter[str] = Counter()
"""How many open clusters have a network, by what its addresses begin with: "198.18.0.", or "172.18.0.2." for
one address."""


def put_up(prefix: str) -> None:
    """From now on nobody here dials an address that begins so."""
    _listen()
    _fenced[prefix] += 1


def take_down(prefix: str) -> None:
    """One cluster less has the network."""
    _fenced[prefix] -= 1


@cache
def _listen() -> None:
    """Once: a hook stays for as long as the process lives."""
    sys.addaudithook(_dialled)


def _dialled(event: str, arguments: tuple[Any, ...]) -> None:
    if event not in _DIALLING or isinstance(arguments[0], Inside):
        return
    host = arguments[1][0] if isinstance(arguments[1], tuple) else ""
    if not isinstance(host, str):
        return
    host = host.removeprefix("::ffff:")
    if any(f"{host}.".startswith(prefix) for prefix, count in _fenced.items() if count):
        raise SetupError(
            f"{host} is an address of the cluster's own network, and this process is outside of it: make the "
            "client with `await cluster.client(...)`, or connect with `cluster.connect`"
        )
