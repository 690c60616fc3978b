"""Cuts and shapes the links between nodes that are attached to a Linux bridge.

Theory of operation
-------------------
One nftables table, in the bridge's network namespace, decides what happens to each packet. Nodes cannot reach
it. Its rules identify a link by the input and output ports, regardless of addresses and protocol, and each
change is one transaction. `families` creates the table in a family that the kernel has. The rules apply in
this order:

1. ARP passes. It carries no payload, and neighbour entries that expired during a cut would delay the heal.
2. Packets on cut links are dropped, and counted.
3. Packets on shaped links go to a queue of the output port, if the kernel has netem (`netem`). Otherwise
   they are dropped, because the user-space switch forwards them (`switch`).
4. If calls are watched, the switch does all shaping, and forwards all TCP packets between known ports.
5. The kernel forwards all other packets at full speed.

A node may have a port on each of several bridges, and gets new ports when it restarts. These are known only
once it runs. So while a node is expected back and any link is cut or shaped, unknown ports carry nothing.
"""

from __future__ import annotations

import socket
from collections.abc import Mapping, Sequence
from itertools import permutations
from typing import Any, NamedTuple

from splitbrain.harness.faults.shape import PROTOCOLS
from splitbrain.harness.worlds.links import families, netem
from splitbrain.harness.worlds.links.nft import Nftables, NftablesError, format_dropping_chain
from splitbrain.harness.worlds.links.switch import Route, UserspaceSwitch

Link = tuple[int, int]
"""A directed link: the numbers of the sending and the receiving node."""
Shapes = Sequence[tuple[Mapping[str, Any], Sequence[Link]]]
"""Each shape, as the fields of `worlds.Shape`, and the links that have it."""


def describe_traffic_shaper() -> str:
    """Return the name of the mechanism that delays and drops packets on this machine.

    The result is "netem" if the kernel's netem works. Otherwise it names the fallback, splitbrain's
    user-space switch, and says why netem is unavailable. Call this only in a private network namespace.
    """
    missing = netem.explain_why_unavailable()
    return "netem" if missing is None else f"splitbrain's own switch, since {missing}"


class BridgePort(NamedTuple):
    """The bridge port to which a node is attached."""

    name: str
    address: str
    """The MAC address of the node's interface behind this port."""


class Bridge:
    """The injector of network faults between the nodes on a Linux bridge. Nodes are identified by number."""

    def __init__(
        self, table: str, ports: Sequence[Sequence[BridgePort]], switch: UserspaceSwitch | None = None
    ) -> None:
        """Install the nftables rules for network faults, in a new table named `table`.

        `ports` lists the bridge ports of each node. `switch` delays and drops packets if netem cannot; by
        default, one is created when it is first needed. Raises OSError if libnftables is missing, and
        NftablesError if the kernel refuses both families of rules.
        """
        self._handle = netem.make_qdisc_handle(table)
        self._ports = list(ports)
        self._cut: Sequence[Link] = ()
        self._shapes: Shapes = ()
        self._queues: Mapping[tuple[str, str, str], str] | None = {}
        """The netem queue for each (input port, output port, protocol or ""). None while the switch is in
        use."""
        self._has_netem: bool | None = None
        self._switch = switch
        self._watched_names: Sequence[str] = ()
        self._expected: set[int] = set()
        self._known: set[str] = set()
        """The interfaces that are known not to be new ports of an expected node."""
        self._nft = Nftables()
        self._table = families.create_table(self._nft, table, self._list_port_names())

    def cut(self, links: Sequence[Link], probe_ports: Sequence[int] = ()) -> None:
        """Drop all packets on `links`, and heal all other links. If this raises NftablesError, nothing
        changed. Datagrams between `probe_ports` are not counted."""
        before, self._cut = self._cut, [(sender, receiver) for sender, receiver in links]
        try:
            self._apply_nftables_rules(format_dropping_chain(f"{self._table.name} dropping", probe_ports))
        except NftablesError:
            self._cut = before
            raise
        if self._queues is None:
            self._configure_userspace_switch()

    def count_dropped_packets(self) -> int:
        """Return how many of the system's packets were dropped since the last `cut`. Raises NftablesError."""
        return self._nft.read_packet_count(f"{self._table.name} dropping")

    def shape(self, shapes: Shapes) -> None:
        """Apply loss, delay and the like to the links in `shapes`, and return all other links to normal.

        During the change, packets may be duplicated, and packets that are waiting in a queue may be lost.
        Raises NftablesError or OSError, after which the state of the links is unknown.
        """
        self._queues = None if self._watched_names else self._install_netem_queues(shapes)
        self._shapes = shapes
        if self._queues is None:
            self._configure_userspace_switch()
        self._apply_nftables_rules()
        if self._queues is not None and self._switch is not None:
            self._switch.configure([])

    def add_clients(self, ports: Sequence[BridgePort] = ()) -> None:
        """Make the clients a further node."""
        self._ports.append(())
        self.set_ports(len(self._ports) - 1, ports)

    def watch_calls(self, names: Sequence[str]) -> None:
        """Begin to watch calls. The last of the `names` is for the node of `add_clients`."""
        self._watched_names = names
        self.shape(self._shapes)

    def ask_watcher(self, request: Mapping[str, Any]) -> Any:
        """Return the result of a request to `links.call_watcher`. Raises OSError."""
        assert self._switch is not None
        return self._switch.send_request(request)

    def prepare_for_node_restart(self, node: int) -> None:
        """Prepare for a restart of the node, which gives it new bridge ports.

        The new ports are blocked until they are registered with `set_ports`.
        """
        if not self._expected:
            self._known = {name for _, name in socket.if_nameindex()}
        self._expected.add(node)
        self._apply_nftables_rules()

    def set_ports(self, node: int, ports: Sequence[BridgePort]) -> None:
        """Record the node's new bridge ports, and apply the current network faults to them."""
        self._ports[node] = ports
        self._known.update(port.name for port in ports)
        self._expected.discard(node)
        self._table.replace_ports(self._list_port_names())
        self.shape(self._shapes)

    def remove(self) -> None:
        """Remove all rules and queues. Raises NftablesError or OSError if they were already gone."""
        if self._queues:
            netem.remove_queues(self._handle)
        try:
            self._nft.run(f"delete table {self._table.name}")
        finally:
            if self._switch is not None:
                self._switch.configure([])

    # --- Shaping, by netem or by the switch

    def _install_netem_queues(self, shapes: Shapes) -> Mapping[tuple[str, str, str], str] | None:
        """Install a netem queue for each link in `shapes`.

        Returns a mapping from (input port, output port, protocol) to the `tc` class id of the queue for those
        packets. Returns None if netem cannot be used.
        """
        if not shapes:
            if self._queues:
                netem.remove_queues(self._handle)
            return {}
        there = {name for _, name in socket.if_nameindex()}  # a port disappears with its node's network
        queues = netem.NetemQueues(self._handle)
        chosen = {
            (port, end, shape["protocol"]): queues.add(end, shape, port)
            for shape, links in shapes
            for port, _, end in self._list_bridge_routes(links)
            if end in there
        }
        if self._has_netem is None and chosen:
            self._has_netem = netem.is_supported_on(next(iter(queues.interfaces)))
        if not self._has_netem:
            return None
        try:
            queues.install()
        except OSError:
            return None  # netem may refuse some combinations of shapes on one port
        return chosen

    def _configure_userspace_switch(self) -> None:
        """Tell the user-space switch which links to delay or degrade. Links that are cut are left out."""
        if self._switch is None:
            self._switch = UserspaceSwitch()
        cut = set(self._cut)
        self._switch.configure(
            [
                (shape, self._list_bridge_routes([link for link in links if tuple(link) not in cut]))
                for shape, links in self._list_carried_shapes()
            ],
            [
                (port.name, port.address, name)
                for name, ports in zip(self._watched_names, self._ports, strict=False)
                for port in ports
            ],
        )

    def _list_carried_shapes(self) -> Shapes:
        """Return what the switch forwards. Of two shapes for a link, the later one counts."""
        watched = [(a, b) for a, b in permutations(range(len(self._watched_names)), 2)]
        return [({"protocol": "tcp"}, watched), *self._shapes] if watched else self._shapes

    def _list_bridge_routes(self, links: Sequence[Link]) -> list[Route]:
        return [
            (port.name, end.address, end.name)
            for sender, receiver in links
            for port in self._ports[sender]
            for end in self._ports[receiver]
        ]

    # --- The rules

    def _list_port_names(self) -> set[str]:
        return {port.name for ports in self._ports for port in ports}

    def _apply_nftables_rules(self, commands: str = "") -> None:
        table, link = self._table.name, self._table.link
        commands += "".join(f"flush chain {table} {name}\n" for name in ("carried", "queued", "new"))
        commands += f"flush set {table} cut\n"
        if pairs := self._format_links(self._cut):
            commands += f"add element {table} cut {{ {pairs} }}\n"
        if self._queues is None:
            carried = self._list_carried_shapes()
            for protocol in sorted({shape["protocol"] for shape, _ in carried}):
                links = [one for shape, some in carried if shape["protocol"] == protocol for one in some]
                if pairs := self._format_links(links):
                    rule = f"{_format_protocol_match(protocol)} {link} {{ {pairs} }} drop"
                    commands += f"add rule {table} carried {rule}\n"
        for protocol in sorted({protocol for _, _, protocol in self._queues or ()}):
            queues = [
                f"{self._table.format_link(port, end)} : {queue}"
                for (port, end, spoken), queue in (self._queues or {}).items()
                if spoken == protocol
            ]
            choose = f"meta priority set {link} map {{ {', '.join(queues)} }}"
            commands += f"add rule {table} queued {_format_protocol_match(protocol)} {choose}\n"
        self._table.apply(commands, self._describe_new_ports())

    def _format_links(self, links: Sequence[Link]) -> str:
        """Format each pair of ports that the links connect as an element of an nftables set."""
        return ", ".join(
            self._table.format_link(port, end) for port, _, end in self._list_bridge_routes(links)
        )

    def _describe_new_ports(self) -> families.NewPorts | None:
        if not self._expected:
            return None
        there = {name for _, name in socket.if_nameindex()}
        current = {
            port.address
            for node, ports in enumerate(self._ports)
            for port in ports
            if node not in self._expected and port.name in there
        }
        former = {port.address for ports in self._ports for port in ports} - current
        return families.NewPorts(self._known, current, former, are_blocked=bool(self._cut or self._shapes))


def _format_protocol_match(protocol: Any) -> str:
    """Return the nftables match expression for a protocol, or "" to match all packets."""
    return f"meta l4proto {PROTOCOLS[protocol]}" if protocol else ""
