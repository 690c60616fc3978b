"""The hosts of the simulated network, and the directed wires between them."""

from __future__ import annotations

from typing import TYPE_CHECKING

from splitbrain.harness.worlds import ORDINARY, Shape

if TYPE_CHECKING:
    from splitbrain.harness.worlds.sim.network import DatagramSocket, Listener
    from splitbrain.harness.worlds.sim.streams import ConnectionEnd

MILLISECOND = 1_000_000

EPHEMERAL_PORTS = (32768, 60999)
"""The range from which a host assigns ephemeral ports (Linux's ip_local_port_range)."""

ANY_ADDRESS = "0.0.0.0"
LOCAL_ADDRESS = "127.0.0.1"


class Host:
    """A simulated machine: its power state and its open sockets."""

    def __init__(self, name: str, address: str, number: int) -> None:
        self.name = name
        self.address = address
        self.number = number
        self.up = True
        self.listeners: dict[int, Listener] = {}
        self.sockets: dict[int, DatagramSocket] = {}
        self.ends: dict[ConnectionEnd, None] = {}
        self.wires: dict[Host, OneWayLink] = {}
        """The outgoing wires by target host. Each is created on first use."""
        self._last_port = EPHEMERAL_PORTS[1]

    def allocate_port(self) -> int:
        """Return the next ephemeral port that is not bound."""
        low, high = EPHEMERAL_PORTS
        while True:
            self._last_port = self._last_port + 1 if self._last_port < high else low
            if self._last_port not in self.listeners and self._last_port not in self.sockets:
                return self._last_port

    def find_listener(self, address: str, port: int) -> Listener | None:
        """Return the listener that accepts connections to this address and port, if any."""
        found = self.listeners.get(port)
        return found if found is not None and _is_bound_to(found.address[0], address) else None

    def find_socket(self, address: str, port: int) -> DatagramSocket | None:
        """Return the socket that receives datagrams for this address and port, if any."""
        found = self.sockets.get(port)
        return found if found is not None and _is_bound_to(found.address[0], address) else None


def _is_bound_to(bound: str, address: str) -> bool:
    return bound in (ANY_ADDRESS, address)


class OneWayLink:
    """One direction of the link between two hosts."""

    __slots__ = (
        "back", "cut", "cut_since_ns", "datagram_place", "datagrams", "latency_ns", "ordinary_latency_ns",
        "segment_place", "segments", "shape", "source", "target",
    )  # fmt: skip

    def __init__(self, source: Host, target: Host, latency_ns: int) -> None:
        self.source = source
        self.target = target
        self.latency_ns = self.ordinary_latency_ns = latency_ns
        self.cut = False
        self.cut_since_ns = 0
        self.shape = ORDINARY
        self.datagrams = 0
        """The number of datagrams sent so far."""
        self.segments = 0
        self.datagram_place = f"{source.name}>{target.name} datagram"
        self.segment_place = f"{source.name}>{target.name} stream"
        self.back = self
        """The wire in the opposite direction."""

    def set_shape(self, shape: Shape) -> None:
        """Apply `shape` to packets that are sent from now on."""
        self.shape = shape
        self.latency_ns = self.ordinary_latency_ns + round(shape.latency_ms * MILLISECOND)

    def can_deliver(self) -> bool:
        """Return whether packets can arrive: the target is powered on, and the link is not cut."""
        return self.target.up and not self.cut

    def can_deliver_both_ways(self) -> bool:
        return self.target.up and not self.cut and not self.back.cut
