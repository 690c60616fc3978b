"""What happens on the links between a bridge's nodes: cuts, and packets that are lost, come twice or later.

Theory of operation
-------------------
All of it is decided in the middle, beyond reach of who is behind a port: by one nftables table in the
network namespace that has the bridge. Its rules know a link by the ports where a packet comes in and goes
out, whatever the addresses and the protocol, and each change is one transaction. In this order:

    ARP passes: it carries nobody's data, and neighbour entries that time out in a cut would delay the heal
    what is cut is dropped
    what is shaped waits in a queue of the port where it leaves, if the kernel has netem (`netem`); else it is
    dropped, since a process of ours carries it (`switch`)
    all else is the kernel's alone, and as fast as ever

A node may have a port on each of several bridges, and other ones when it comes back from a restart. These are
known only once it runs, so while one is expected back and links are cut or shaped, new ports carry nothing.
"""

from __future__ import annotations

import socket
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from splitbrain.harness.worlds.links import netem
from splitbrain.harness.worlds.links.nft import Nftables, NftablesError
from splitbrain.harness.worlds.links.switch import Switch, Way

Link = tuple[int, int]
"""Sender and receiver, by their numbers."""
Shapes = Sequence[tuple[Mapping[str, Any], Sequence[Link]]]
"""Each shape, as the fields of `worlds.Shape`, and the links that have it."""


def shaped_by() -> str:
    """What shapes links on bridges here, and why not the best. Only for a network that is nobody else's."""
    missing = netem.missing()
    return "netem" if missing is None else f"splitbrain's own switch, since {missing}"


class Port(NamedTuple):
    """Where a node hangs on a bridge."""

    name: str
    address: str
    """Of the node's own interface there."""


class Bridge:
    """The links between nodes, each of which has a number."""

    def __init__(self, table: str, ports: Sequence[Sequence[Port]], switch: Switch | None = None) -> None:
        """`ports`: those of each node. `switch`: without one, it is made when it is needed.

        Raises OSError without the library, and NftablesError if the kernel refuses rules on a bridge.
        """
        self._table = f"bridge {table}"
        self._handle = netem.handle_of(table)
        self._ports = list(ports)
        self._cut: Sequence[Link] = ()
        self._shapes: Shapes = ()
        self._queues: Mapping[tuple[str, str, str], str] | None = {}
        """Ports in and out, a protocol or "", and netem's queue for what goes that way; None while the switch
        carries that."""
        self._has_netem: bool | None = None
        self._switch = switch
        self._expected: set[int] = set()
        self._known: set[str] = set()
        """While a node is expected: the ports that are nobody's new ones."""
        self._nft = Nftables()
        self._nft.run(
            f"""
            add table {self._table}
            add set {self._table} cut {{ type ifname . ifname; }}
            add chain {self._table} carried
            add chain {self._table} queued
            add chain {self._table} new
            add chain {self._table} forward {{ type filter hook forward priority 0; policy accept; }}
            add rule {self._table} forward ether type arp accept
            add rule {self._table} forward iifname . oifname @cut counter drop
            add rule {self._table} forward jump carried
            add rule {self._table} forward jump queued
            add rule {self._table} forward jump new
            """
        )

    def cut(self, links: Sequence[Link]) -> None:
        """Drop what goes over these links, and over no other. NftablesError: nothing has changed."""
        before, self._cut = self._cut, [(sender, receiver) for sender, receiver in links]
        try:
            self._apply()
        except NftablesError:
            self._cut = before
            raise
        if self._queues is None:
            self._carry()

    def shape(self, shapes: Shapes) -> None:
        """Shape these links, and no others. Meanwhile packets may come twice, and none is lost but those that
        waited. Raises NftablesError and OSError: nobody knows then how links are."""
        self._queues = self._queue(shapes)
        self._shapes = shapes
        if self._queues is None:
            self._carry()
        self._apply()
        if self._queues is not None and self._switch is not None:
            self._switch.carry([])

    def expect(self, node: int) -> None:
        """The node is about to start, and to have new ports."""
        if not self._expected:
            self._known = {name for _, name in socket.if_nameindex()}
        self._expected.add(node)
        self._apply()

    def found(self, node: int, ports: Sequence[Port]) -> None:
        """The node's ports are these from now on, and it is expected no more."""
        self._ports[node] = ports
        self._known.update(port.name for port in ports)
        self._expected.discard(node)
        self.shape(self._shapes)

    def remove(self) -> None:
        """Make every link whole, for good. Raises NftablesError and OSError for what was gone already."""
        if self._queues:
            netem.take_down(self._handle)
        try:
            self._nft.run(f"delete table {self._table}")
        finally:
            if self._switch is not None:
                self._switch.carry([])

    # --- Who shapes

    def _queue(self, shapes: Shapes) -> Mapping[tuple[str, str, str], str] | None:
        """Have netem do it; None if it cannot."""
        if not shapes:
            if self._queues:
                netem.take_down(self._handle)
            return {}
        there = {name for _, name in socket.if_nameindex()}  # a port goes with its node's network
        queues = netem.Queues(self._handle)
        chosen = {
            (port, end, shape["protocol"]): queues.of(end, shape, port)
            for shape, links in shapes
            for port, _, end in self._ways(links)
            if end in there
        }
        if self._has_netem is None and chosen:
            self._has_netem = netem.works(next(iter(queues.interfaces)))
        if not self._has_netem:
            return None
        try:
            queues.put_up()
        except OSError:
            return None  # of several shapes at one port it may refuse some
        return chosen

    def _carry(self) -> None:
        """Have the switch carry what is shaped and not cut."""
        if self._switch is None:
            self._switch = Switch()
        cut = set(self._cut)
        self._switch.carry(
            [
                (shape, self._ways([link for link in links if tuple(link) not in cut]))
                for shape, links in self._shapes
            ]
        )

    def _ways(self, links: Sequence[Link]) -> list[Way]:
        return [
            (port.name, end.address, end.name)
            for sender, receiver in links
            for port in self._ports[sender]
            for end in self._ports[receiver]
        ]

    # --- The rules

    def _apply(self) -> None:
        commands = "".join(f"flush chain {self._table} {name}\n" for name in ("carried", "queued", "new"))
        commands += f"flush set {self._table} cut\n"
        if pairs := _pairs(self._ways(self._cut)):
            commands += f"add element {self._table} cut {{ {pairs} }}\n"
        if self._queues is None:
            for protocol in sorted({shape["protocol"] for shape, _ in self._shapes}):
                links = [
                    link for shape, some in self._shapes if shape["protocol"] == protocol for link in some
                ]
                if pairs := _pairs(self._ways(links)):
                    rule = f"{_spoken(protocol)} iifname . oifname {{ {pairs} }} drop"
                    commands += f"add rule {self._table} carried {rule}\n"
        for protocol in sorted({protocol for _, _, protocol in self._queues or ()}):
            queues = [
                f'"{port}" . "{end}" : {queue}'
                for (port, end, spoken), queue in (self._queues or {}).items()
                if spoken == protocol
            ]
            choose = f"meta priority set iifname . oifname map {{ {', '.join(queues)} }}"
            commands += f"add rule {self._table} queued {_spoken(protocol)} {choose}\n"
        if self._expected and (self._cut or self._shapes):
            known = ", ".join(f'"{port}"' for port in sorted(self._known))
            for way in ("iifname", "oifname"):
                commands += f"add rule {self._table} new {way} != {{ {known} }} drop\n"
        self._nft.run(commands)


def _pairs(ways: Sequence[Way]) -> str:
    """Ports in and out, as elements of a set."""
    return ", ".join(f'"{port}" . "{end}"' for port, _, end in ways)


def _spoken(protocol: str) -> str:
    """What a rule for this protocol's packets begins with; for "" it is for all."""
    return f"meta l4proto {protocol}" if protocol else ""
