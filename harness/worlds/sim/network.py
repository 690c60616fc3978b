"""The simulated network: UDP datagrams and TCP connections between hosts, as seen through a process's
sockets.

Rules
-----
1. A datagram arrives once, after its link's latency plus the shape's, unless a departure (`departures`)
   applies. It is silently lost if, on arrival, the link is cut, the target is off, or no socket is bound. An
   oversized datagram is not sent, and its protocol gets an error.
2. A connection's bytes arrive in order or not at all (`streams`). A connection attempt across a cut, or to a
   host that is off, hangs and is retried at TCP's intervals.
3. A host's kernel keeps running while a process is paused. It accepts connections and buffers incoming data,
   datagrams up to `RECEIVE_BUFFER_BYTES`.
4. Cuts are directed.
5. The harness has its own links, which faults do not affect. Its clients have others, at `CLIENT_END`.
"""

from __future__ import annotations

import asyncio
import errno
import os
from collections.abc import Callable, Collection, Iterable, Mapping
from typing import Any

from splitbrain.harness.faults.shape import CLIENT_END
from splitbrain.harness.worlds import ORDINARY, Link, Shape
from splitbrain.harness.worlds.sim.departures import IoFaultInjector
from splitbrain.harness.worlds.sim.endpoints import make_no_route_error, make_unknown_host_error
from splitbrain.harness.worlds.sim.hosts import ANY_ADDRESS, LOCAL_ADDRESS, Host, OneWayLink
from splitbrain.harness.worlds.sim.loop import Callback, SimulatedLoop
from splitbrain.harness.worlds.sim.process import Process, get_current_process, make_harness_context
from splitbrain.harness.worlds.sim.randomness import RandomStream
from splitbrain.harness.worlds.sim.streams import ConnectionEnd

Address = tuple[str, int]

MICROSECOND = 1_000
SECOND = 1_000_000_000

LATENCY_NS = (200 * MICROSECOND, 1000 * MICROSECOND)
"""The range of the latency between two nodes. Each directed link draws its own, once."""
LOCAL_LATENCY_NS = 30 * MICROSECOND
CLIENT_LATENCY_NS = 100 * MICROSECOND

CONNECT_TRIES_NS = (0, 1 * SECOND, 3 * SECOND, 7 * SECOND, 15 * SECOND, 31 * SECOND, 63 * SECOND)
"""The times at which a connection attempt sends a SYN (Linux: tcp_syn_retries = 6)."""
CONNECT_NS_MAX = 127 * SECOND
"""The time after which a connection attempt times out."""

DATAGRAM_BYTES_MAX = 65_507
"""The largest UDP payload: 64 KiB minus the headers."""

RECEIVE_BUFFER_BYTES = 2 * 1024 * 1024
"""The receive buffer of a datagram socket. Datagrams that overflow it, while the process is paused, are
lost."""


class Network:
    """The simulated network: all hosts, the links between them, and the faults on those links."""

    def __init__(self, loop: SimulatedLoop, seed: int, departures: IoFaultInjector) -> None:
        self.loop = loop
        self.departures = departures
        self.hosts: dict[str, Host] = {}
        self.outside = Host("harness", "10.0.255.254", 0)
        """The host of the harness's own connections."""
        self.clients = Host(CLIENT_END, self.outside.address, 0)
        """The same machine with other links, for the connections of the test's clients."""
        self._by_address: dict[str, Host] = {self.outside.address: self.outside}
        self._latencies = RandomStream(seed, "latency")
        self._cut: frozenset[Link] = frozenset()
        self._shapes: Mapping[Link, Shape] = {}

    def add(self, host: Host) -> None:
        self.hosts[host.name] = host
        self._by_address[host.address] = host

    def get_link(self, source: Host, target: Host) -> OneWayLink:
        """Return the one-way link from `source` to `target`, creating it on first use.

        `source` and `target` may be the same host.
        """
        wire = source.wires.get(target)
        if wire is None:
            wire = self._create_link(source, target)
            if target is not source:
                wire.back = self._create_link(target, source)
                wire.back.back = wire
        return wire

    def list_used_links(self) -> list[OneWayLink]:
        """Return all one-way links between hosts that have been used so far."""
        return [wire for host in (*self._list_link_ends(), self.outside) for wire in host.wires.values()]

    def _list_link_ends(self) -> list[Host]:
        """Return the hosts whose links can have faults."""
        return [*self.hosts.values(), self.clients]

    def _create_link(self, source: Host, target: Host) -> OneWayLink:
        wire = source.wires[target] = OneWayLink(source, target, self._choose_latency_ns(source, target))
        link = (source.name, target.name)
        wire.cut, wire.cut_since_ns = link in self._cut, self.loop.now_ns
        wire.set_shape(self._shapes.get(link, ORDINARY))
        return wire

    def _choose_latency_ns(self, source: Host, target: Host) -> int:
        if source is target:
            return LOCAL_LATENCY_NS
        if self.outside.address in (source.address, target.address):
            return CLIENT_LATENCY_NS
        low, high = LATENCY_NS
        return low + self._latencies.draw_integer_below(high - low, source.number << 16 | target.number)

    # --- Faults

    def cut(self, links: Iterable[Link]) -> None:
        """Cut the given links, and heal all others."""
        self._cut = frozenset(links)
        for source in self._list_link_ends():
            for target, wire in source.wires.items():
                was, wire.cut = wire.cut, (source.name, target.name) in self._cut
                if wire.cut and not was:
                    wire.cut_since_ns = self.loop.now_ns
                    for end in source.ends:
                        if end.peer.host is target:
                            end.start_keep_alive()
                            end.peer.start_keep_alive()

    def shape(self, shapes: Mapping[Link, Shape]) -> None:
        """Give each link in `shapes` its impairments, such as loss, and return all other links to normal."""
        self._shapes = dict(shapes)
        for source in self._list_link_ends():
            for target, wire in source.wires.items():
                wire.set_shape(self._shapes.get((source.name, target.name), ORDINARY))

    def estimate_delivered_datagrams(self, link: Link, count: int) -> int:
        """Return how many of `count` datagrams would cross the link on average, without sending any.

        Sending real probes would break replays. A replay identifies the datagrams to lose or delay by their
        sequence numbers, and extra datagrams would shift those numbers.
        """
        wire = self.hosts[link[0]].wires.get(self.hosts[link[1]])
        passes = link not in self._cut if wire is None else wire.can_deliver()
        shape = self._shapes.get(link, ORDINARY) if wire is None else wire.shape
        return int(count * (1 - shape.lost)) if passes else 0

    def reset_connections(self, links: Collection[Link]) -> int:
        """Reset the connections between the given pairs of hosts, and return their number."""
        pairs = {frozenset(link) for link in links}
        ends = [
            end
            for host in self._list_link_ends()
            for end in host.ends
            if {host.name, end.peer.host.name} in pairs and host.number < end.peer.host.number
        ]
        for end in ends:
            end.reset()
        return len(ends)

    def power_off(self, host: Host) -> None:
        """Turn the host off. It sends nothing more, and loses all its sockets."""
        host.up = False
        host.listeners.clear()
        host.sockets.clear()
        for end in list(host.ends):
            end.close_after_power_cut()

    def close_process_sockets(self, host: Host, process: Process) -> None:
        """Close the sockets of a process that has exited, as its kernel would."""
        for port, listener in list(host.listeners.items()):
            if listener.process is process:
                del host.listeners[port]
        for port, socket in list(host.sockets.items()):
            if socket.process is process:
                del host.sockets[port]
        for end in list(host.ends):
            if end.process is process:
                end.close_after_process_death()

    # --- Connecting

    def find_host_by_address(self, address: str, local: Host) -> Host:
        """Return the host that has `address`. A loopback or wildcard address means the sending host, `local`.

        Raises OSError if no host has the address.
        """
        host = self._by_address.get(address)
        if host is None:
            if address in (LOCAL_ADDRESS, ANY_ADDRESS):
                return local
            raise make_no_route_error(address)
        return host

    async def connect(
        self, source: Host, factory: Callable[[], asyncio.BaseProtocol], address: Address
    ) -> tuple[ConnectionEnd, asyncio.BaseProtocol]:
        """Open a TCP connection from the host `source` to `address`, and return its transport and protocol.

        The connection belongs to the caller, which is a simulated process or the harness.
        """
        wire = self.get_link(source, self.find_host_by_address(address[0], source))
        began_ns = self.loop.now_ns
        for try_ns in CONNECT_TRIES_NS:
            await self._sleep_until(began_ns + try_ns)
            if wire.can_deliver_both_ways():
                await self._sleep_until(self.loop.now_ns + wire.latency_ns)
                if wire.can_deliver_both_ways():
                    return await self._finish_handshake(wire, factory, address)
        await self._sleep_until(began_ns + CONNECT_NS_MAX)
        raise TimeoutError(errno.ETIMEDOUT, _format_error("connect to", address, errno.ETIMEDOUT))

    async def _finish_handshake(
        self, wire: OneWayLink, factory: Callable[[], asyncio.BaseProtocol], address: Address
    ) -> tuple[ConnectionEnd, asyncio.BaseProtocol]:
        """Finish the handshake after the SYN has reached the target, or raise ConnectionRefusedError."""
        source, target = wire.source, wire.target
        listener = target.find_listener(*address)
        if listener is None:
            await self._sleep_until(self.loop.now_ns + wire.back.latency_ns)
            raise ConnectionRefusedError(
                errno.ECONNREFUSED, _format_error("connect to", address, errno.ECONNREFUSED)
            )
        local = LOCAL_ADDRESS if address[0] == LOCAL_ADDRESS else source.address
        machine = self.outside if source is self.clients else source
        ours = ConnectionEnd(self, wire, (local, machine.allocate_port()), get_current_process())
        theirs = ConnectionEnd(self, wire.back, address, listener.process)
        ours.peer, theirs.peer = theirs, ours
        listener.accept(theirs)
        try:
            await self._sleep_until(self.loop.now_ns + wire.back.latency_ns)
            if ours.is_closed():  # reset during the handshake
                raise ConnectionResetError(
                    errno.ECONNRESET, _format_error("connect to", address, errno.ECONNRESET)
                )
            protocol = factory()
            ours.attach_protocol(protocol)
        except BaseException:  # cancelled or failed after the peer had accepted
            ours.close_after_process_death()
            raise
        return ours, protocol

    async def _sleep_until(self, when_ns: int) -> None:
        if when_ns > self.loop.now_ns:
            await asyncio.sleep((when_ns - self.loop.now_ns) / 1e9)


class ProcessNetwork:
    """One simulated process's interface to the network, through which it listens, connects and resolves
    names."""

    def __init__(self, network: Network, host: Host, process: Process) -> None:
        self._network = network
        self._host = host
        self._process = process

    def resolve(self, name: str | None) -> str:
        """Return the address for a node name, "localhost" or a dotted address. Raises OSError for an unknown
        name."""
        if name is None or name == "localhost":
            return LOCAL_ADDRESS
        host = self._network.hosts.get(name)
        if host is not None:
            return host.address
        if all(part.isdigit() for part in name.split(".")):
            return name
        raise make_unknown_host_error(name)

    async def listen(self, factory: Callable[[], asyncio.Protocol], address: Address) -> Listener:
        """Listen for connections. Port 0 picks a free port. Raises OSError if the address is in use or not
        local."""
        await self._process.block_forever_if_dead()
        bound = self._choose_bind_address(address, self._host.listeners)
        listener = Listener(self._network, self._host, self._process, factory, bound)
        self._host.listeners[bound[1]] = listener
        return listener

    async def connect(self, factory: Callable[[], asyncio.Protocol], address: Address) -> asyncio.Transport:
        """Open a connection. Raises OSError if it is refused or the address is unreachable."""
        await self._process.block_forever_if_dead()
        end, _ = await self._network.connect(self._host, factory, address)
        return end

    async def open_datagram_endpoint(
        self,
        factory: Callable[[], asyncio.DatagramProtocol],
        address: Address,
        remote: Address | None = None,
    ) -> asyncio.DatagramTransport:
        """Bind a datagram socket to `address`. With `remote`, it exchanges datagrams only with that
        address."""
        await self._process.block_forever_if_dead()
        bound = self._choose_bind_address(address, self._host.sockets)
        protocol = factory()
        socket = DatagramSocket(self._network, self._host, self._process, bound, remote, protocol)
        self._host.sockets[bound[1]] = socket
        protocol.connection_made(socket)
        return socket

    def _choose_bind_address(self, address: Address, taken: Mapping[int, Any]) -> Address:
        host, port = address
        if host not in (ANY_ADDRESS, LOCAL_ADDRESS, self._host.address):
            raise OSError(
                errno.EADDRNOTAVAIL, _format_error("cannot listen on", address, errno.EADDRNOTAVAIL)
            )
        if port in taken:
            raise OSError(errno.EADDRINUSE, _format_error("cannot listen on", address, errno.EADDRINUSE))
        return host, port or self._host.allocate_port()


class Listener:
    """A listening socket."""

    def __init__(
        self,
        network: Network,
        host: Host,
        process: Process,
        factory: Callable[[], asyncio.Protocol],
        address: Address,
    ) -> None:
        self.process = process
        self.address = address
        self._network = network
        self._host = host
        self._factory = factory

    def close(self) -> None:
        if self._host.listeners.get(self.address[1]) is self:
            del self._host.listeners[self.address[1]]

    def accept(self, end: ConnectionEnd) -> None:
        """Queue a new connection, which the process accepts as soon as it runs."""
        self._network.loop.call_soon(self._start_protocol, end, context=end.context)

    def _start_protocol(self, end: ConnectionEnd) -> None:
        if not end.is_closed():
            end.attach_protocol(self._factory())


class DatagramSocket(asyncio.DatagramTransport):
    """A bound datagram socket."""

    def __init__(
        self,
        network: Network,
        host: Host,
        process: Process,
        address: Address,
        remote: Address | None,
        protocol: asyncio.DatagramProtocol,
    ) -> None:
        super().__init__({"sockname": address, "peername": remote, "socket": None})
        self.process = process
        self.address = address
        self._network = network
        self._host = host
        self._remote = remote
        self._protocol = protocol
        self._context = process.context.copy()
        self._closed = False
        self._waiting_bytes = 0

    def sendto(self, data: Any, addr: Any = None) -> None:
        if self._closed or not self.process.alive:
            return
        network, source = self._network, self._host
        host, port = self._remote or addr
        try:
            target = network.find_host_by_address(host, source)
        except OSError:  # no such host
            return
        loop, data = network.loop, bytes(data)
        if len(data) > DATAGRAM_BYTES_MAX:
            self._protocol.error_received(OSError(errno.EMSGSIZE, os.strerror(errno.EMSGSIZE)))
            return
        wire = source.wires.get(target) or network.get_link(source, target)
        arrival_ns = loop.now_ns + wire.latency_ns
        wire.datagrams += 1
        departure = network.departures.decide_fault(wire.datagram_place, wire.datagrams, wire.shape)
        if departure is not None:
            if departure.kind == "lost":
                return
            later_ns = arrival_ns + departure.delay_ns
            if departure.kind == "twice":
                loop.call_at_ns(later_ns, self._handle_arrival, wire, (host, port), data, context=_KERNEL)
            else:
                arrival_ns = later_ns
        loop.schedule(Callback(arrival_ns, self._handle_arrival, (wire, (host, port), data), _KERNEL, None))

    def _handle_arrival(self, wire: OneWayLink, address: Address, data: bytes) -> None:
        socket = wire.target.find_socket(*address)
        if socket is not None and wire.can_deliver():
            local = address[0] if wire.source is wire.target else wire.source.address
            socket.enqueue(data, (local, self.address[1]))

    def enqueue(self, data: bytes, source: Address) -> None:
        """Queue an incoming datagram for the process, unless it is from the wrong peer or the buffer is
        full."""
        if self._remote not in (None, source) or self._waiting_bytes + len(data) > RECEIVE_BUFFER_BYTES:
            return
        self._waiting_bytes += len(data)
        self._network.loop.call_soon(self._deliver_to_protocol, data, source, context=self._context)

    def _deliver_to_protocol(self, data: bytes, source: Address) -> None:
        self._waiting_bytes -= len(data)
        if not self._closed:
            self._protocol.datagram_received(data, source)

    def is_closing(self) -> bool:
        return self._closed

    def close(self) -> None:
        if not self._closed:
            self._closed = True
            if self._host.sockets.get(self.address[1]) is self:
                del self._host.sockets[self.address[1]]
            self._network.loop.call_soon(self._protocol.connection_lost, None, context=self._context)

    abort = close


def _format_error(what: str, address: Address, error_code: int) -> str:
    return f"{what} {address[0]}:{address[1]}: {os.strerror(error_code)}"


_KERNEL = make_harness_context()
"""The context of network events. It belongs to no process, so pauses do not delay them."""
