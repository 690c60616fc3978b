"""What happens on the way from a host to others: packets that do not go their ordinary way.

A shape of the link from a to b is a's, and chosen by b's addresses. The kernel's netem does it, if it is
there: an interface gets a queue for each shape (`worlds.netem`), and filters. Else packets are held until
they are due (`nfqueue`). SSH is never shaped.
"""

from __future__ import annotations

import json
import os
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from itertools import takewhile
from typing import Any

from splitbrain.harness.worlds import linux
from splitbrain.harness.worlds.links import netem
from splitbrain.harness.worlds.shapes import PROTOCOLS, Protocol
from splitbrain.harness.worlds.ssh import nfqueue

WAYS = 2
"""In which it can be done: `lacking` tells of each."""

_HANDLE = netem.handle_of("splitbrain")

Shapes = Sequence[tuple[Mapping[str, Any], Sequence[Sequence[str]]]]
"""Each shape, as the fields of `worlds.Shape`, and where it holds: the addresses of each receiver."""


def lacking() -> Sequence[str]:
    """Why this host cannot do it by netem, and why not by queues: both, or the first, or nothing at all.
    Tried out in a network of its own."""
    read, write = os.pipe()
    child = os.fork()
    if child == 0:
        found: list[str | None] = ["nothing can be tried out"] * WAYS
        try:
            linux.unshare(linux.CLONE_NEWNET)
            reasons = (missing() for missing in (netem.missing, nfqueue.missing))
            found = list(takewhile(bool, reasons))
        finally:
            os.write(write, json.dumps(found).encode())
            os._exit(0)
    os.close(write)
    with os.fdopen(read) as said:
        answer: Sequence[str] = json.load(said)
    os.waitpid(child, 0)
    return answer


class Shaper:
    """Does it for as long as this process lives."""

    def __init__(self, ports: Sequence[int]) -> None:
        """`ports`: of SSH."""
        self._ports = ports
        self._has_netem = not lacking()
        self._queues: nfqueue.Queues | None = None

    def shape(self, shapes: Shapes) -> None:
        """Shape what goes there, and nothing else. Raises OSError."""
        by_netem = self._has_netem and self._by_netem(shapes)
        if self._queues is None and not by_netem:
            self._queues = nfqueue.Queues(self._ports)
        if self._queues is not None:
            self._queues.shape([] if by_netem else shapes)

    def _by_netem(self, shapes: Shapes) -> bool:
        """Whether it takes them: of several on one interface it may refuse some."""
        queues, chosen = netem.Queues(_HANDLE), []
        for shape, addresses in ((shape, one) for shape, receivers in shapes for one in receivers):
            reached = {address: interface for address in addresses if (interface := _interface(address))}
            if not reached:
                raise OSError(f"no way leads to {' or '.join(addresses)}")
            for address, interface in reached.items():
                queue = queues.of(interface, shape, address)
                chosen.append(_choose(interface, address, shape["protocol"], queue))
        ordinary = [line for one in queues.interfaces for line in _ssh_is_ordinary(one, self._ports)]
        try:
            queues.put_up([*ordinary, *chosen])
        except OSError:
            return False
        return True


def take_down() -> None:
    """Make everything ordinary, whoever had shaped it."""
    netem.take_down(_HANDLE)
    nfqueue.take_down()


def _interface(address: str) -> str | None:
    """By which this host reaches the address, if it does."""
    done = subprocess.run(
        ["ip", "-json", "route", "get", address], capture_output=True, text=True, check=False
    )
    return None if done.returncode else json.loads(done.stdout)[0]["dev"]


def _ssh_is_ordinary(interface: str, ports: Sequence[int]) -> Iterator[str]:
    for port in ports:
        for side in ("sport", "dport"):
            for preference, protocol, ip in ((1, "ip", "ip"), (2, "ipv6", "ip6")):
                match = f"match {ip} protocol 6 0xff match {ip} {side} {port} 0xffff"
                yield _filter(interface, protocol, preference, match, netem.ordinary(_HANDLE))


def _choose(interface: str, address: str, spoken: Protocol, queue: str) -> str:
    ip, version, preference, bits = ("ip6", "ipv6", 4, 128) if ":" in address else ("ip", "ip", 3, 32)
    match = f"match {ip} dst {address}/{bits}"
    if spoken:
        match += f" match {ip} protocol {PROTOCOLS[spoken]} 0xff"
    return _filter(interface, version, preference, match, queue)


def _filter(interface: str, protocol: str, preference: int, match: str, queue: str) -> str:
    place = f"dev {interface} parent {_HANDLE}: protocol {protocol} pref {preference}"
    return f"filter add {place} u32 {match} flowid {queue}"
