"""Shapes the links from a host to other nodes.

The link from a to b is shaped on a's host, by b's addresses. If the kernel has netem, each interface gets a
queue per shape (`links.netem`) and filters that choose the queue. Otherwise packets are held in user space
until they are due (`nfqueue`). SSH traffic is never shaped.
"""

from __future__ import annotations

import json
import os
import subprocess
from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import takewhile
from typing import Any

from splitbrain.harness.faults.shape import PROTOCOLS, Protocol
from splitbrain.harness.worlds import linux
from splitbrain.harness.worlds.links import netem
from splitbrain.harness.worlds.ssh import nfqueue

MECHANISMS = 2
"""The number of shaping mechanisms. A host for which `explain_why_unavailable` returns this many reasons
cannot shape."""

_HANDLE = netem.make_qdisc_handle("splitbrain")

Shapes = Sequence[tuple[Mapping[str, Any], Sequence[Sequence[str]]]]
"""The fields of each `worlds.Shape`, with the address list of each receiver that it applies to."""


def explain_why_unavailable() -> Sequence[str]:
    """Test whether this host can delay and drop packets, and return a reason for each method that fails.

    netem is tested first. If it works, the result is empty. Otherwise the fallback, netfilter queues, is
    tested too, so two reasons mean that neither works.
    """
    return _probe_shaping_mechanisms(netem.explain_why_unavailable, nfqueue.explain_why_unavailable)


def explain_why_messages_cannot_be_held() -> str | None:
    """Return why this host cannot hold back messages on a link, or None if it can.

    Holding messages needs netfilter queues, because netem cannot do it.
    """
    return next(iter(_probe_shaping_mechanisms(nfqueue.explain_why_unavailable)), None)


def _probe_shaping_mechanisms(*probes: Callable[[], str | None]) -> Sequence[str]:
    """Try each traffic shaping mechanism until one works, and return the error messages of those that failed.

    Each of `probes` tries one mechanism, and returns an error message or None. They run in order, in a child
    process with its own network namespace.
    """
    read, write = os.pipe()
    child = os.fork()
    if child == 0:
        found: list[str | None] = ["the test for it failed"] * len(probes)
        try:
            linux.unshare(linux.CLONE_NEWNET)
            found = list(takewhile(bool, (probe() for probe in probes)))
        finally:
            os.write(write, json.dumps(found).encode())
            os._exit(0)
    os.close(write)
    with os.fdopen(read) as pipe:
        answer: Sequence[str] = json.load(pipe)
    os.waitpid(child, 0)
    return answer


class TrafficShaper:
    """An injector of delay, loss and other impairments into this host's outgoing packets.

    It uses netem if possible, and otherwise netfilter queues.
    """

    def __init__(self, ports: Sequence[int]) -> None:
        """Create a shaper that never affects traffic on the SSH `ports`."""
        self._ports = ports
        self._has_netem = not explain_why_unavailable()
        self._queues: nfqueue.NfqueueShaper | None = None

    def shape(self, shapes: Shapes) -> None:
        """Delay, drop or otherwise impair outgoing packets as `shapes` specifies.

        Traffic to all other destinations returns to normal. Raises OSError on failure.
        """
        by_netem = self._has_netem and self._try_shaping_with_netem(shapes)
        if self._queues is None and not by_netem:
            self._queues = nfqueue.NfqueueShaper(self._ports)
        if self._queues is not None:
            self._queues.shape([] if by_netem else shapes)

    def _try_shaping_with_netem(self, shapes: Shapes) -> bool:
        """Try to apply the shapes with netem, and return whether that worked.

        netem does not support every combination of impairments.
        """
        queues, chosen = netem.NetemQueues(_HANDLE), []
        for shape, addresses in ((shape, one) for shape, receivers in shapes for one in receivers):
            reached = {address: interface for address in addresses if (interface := _find_interface(address))}
            if not reached:
                raise OSError(f"there is no route to {' or '.join(addresses)}")
            for address, interface in reached.items():
                queue = queues.add(interface, shape, address)
                chosen.append(_make_destination_filter(interface, address, shape["protocol"], queue))
        ordinary = [line for one in queues.interfaces for line in _make_ssh_bypass_filters(one, self._ports)]
        try:
            queues.install([*ordinary, *chosen])
        except OSError:
            return False
        return True


def remove_all_shaping() -> None:
    """Remove the packet delay and loss rules that any splitbrain run has installed on this host."""
    netem.remove_queues(_HANDLE)
    nfqueue.remove_rules()


def _find_interface(address: str) -> str | None:
    """Return the interface through which this host routes to the address, or None if there is no route."""
    done = subprocess.run(
        ["ip", "-json", "route", "get", address], capture_output=True, text=True, check=False
    )
    return None if done.returncode else json.loads(done.stdout)[0]["dev"]


def _make_ssh_bypass_filters(interface: str, ports: Sequence[int]) -> Iterator[str]:
    for port in ports:
        for side in ("sport", "dport"):
            for preference, protocol, ip in ((1, "ip", "ip"), (2, "ipv6", "ip6")):
                match = f"match {ip} protocol 6 0xff match {ip} {side} {port} 0xffff"
                yield _format_filter_command(
                    interface, protocol, preference, match, netem.get_default_class_id(_HANDLE)
                )


def _make_destination_filter(interface: str, address: str, protocol: Protocol, queue: str) -> str:
    ip, version, preference, bits = ("ip6", "ipv6", 4, 128) if ":" in address else ("ip", "ip", 3, 32)
    match = f"match {ip} dst {address}/{bits}"
    if protocol:
        match += f" match {ip} protocol {PROTOCOLS[protocol]} 0xff"
    return _format_filter_command(interface, version, preference, match, queue)


def _format_filter_command(interface: str, protocol: str, preference: int, match: str, queue: str) -> str:
    place = f"dev {interface} parent {_HANDLE}: protocol {protocol} pref {preference}"
    return f"filter add {place} u32 {match} flowid {queue}"
