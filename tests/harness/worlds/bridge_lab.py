"""Scenarios on a real bridge whose ports come and go, as those of containers do.

unshare --map-root-user --net --mount python -m tests.harness.worlds.bridge_lab FAMILY SCENARIO
"""

import itertools
import os
import select
import socket
import sys
import time
from dataclasses import asdict
from unittest import mock

from pyroute2 import IPRoute

from splitbrain.harness.faults.shape import Shape
from splitbrain.harness.worlds import linux
from splitbrain.harness.worlds.links.bridge import Bridge, BridgePort
from splitbrain.harness.worlds.links.nft import Nftables
from tests.harness.worlds.refused_families import format_refusal

PORT = 7000
BROADCAST, GROUP = "198.18.0.255", "239.1.1.1"
PATIENCE_SECONDS, SILENCE_SECONDS = 20.0, 0.1
_NUMBERS = itertools.count()


class Peer:
    """A UDP socket at 198.18.0.`number`, on the interface with this name."""

    def __init__(self, number, interface):
        self.address = f"198.18.0.{number}"
        with IPRoute() as netlink:
            index = socket.if_nametoindex(interface)
            netlink.addr("add", index=index, address=self.address, prefixlen=24)
            netlink.link("set", index=index, state="up")
        self.socket = sock = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        own = socket.inet_aton(self.address)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
        sock.setsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_IF, own)
        sock.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, socket.inet_aton(GROUP) + own)
        sock.bind(("", PORT))

    def send(self, address):
        message = str(next(_NUMBERS)).encode()
        self.socket.sendto(message, (address, PORT))
        return message

    def has_received(self, message, seconds):
        deadline = time.monotonic() + seconds
        while select.select([self.socket], [], [], max(0, deadline - time.monotonic()))[0]:
            if self.socket.recv(100) == message:
                return True
        return False


class Container(Peer):
    """A peer in its own network, behind a new port."""

    def __init__(self, number, mac=None, port=None):
        self.port = BridgePort(port or f"veth{next(_NUMBERS)}", f"02:00:00:00:00:{mac or number:02x}")
        host = os.open("/proc/self/ns/net", os.O_RDONLY)
        linux.unshare(linux.CLONE_NEWNET)
        own = os.open("/proc/self/ns/net", os.O_RDONLY)
        linux.setns(host, linux.CLONE_NEWNET)
        with IPRoute() as netlink:
            peer = {"ifname": "eth0", "address": self.port.address, "net_ns_fd": own}
            master = socket.if_nametoindex("br0")
            netlink.link("add", ifname=self.port.name, kind="veth", master=master, state="up", peer=peer)
        linux.setns(own, linux.CLONE_NEWNET)
        super().__init__(number, "eth0")
        linux.setns(host, linux.CLONE_NEWNET)

    def stop(self):
        with IPRoute() as netlink:
            netlink.link("del", index=socket.if_nametoindex(self.port.name))


def assert_passes(sender, receiver, address=None):
    """A new port takes a moment to forward, so the datagram is repeated."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not receiver.has_received(sender.send(address or receiver.address), 1.0):
        assert time.monotonic() < deadline, f"nothing from {sender.address} reaches {receiver.address}"


def assert_dropped(sender, receiver, address=None):
    assert not receiver.has_received(sender.send(address or receiver.address), SILENCE_SECONDS)


def cut_group_packets_for_each_receiver(bridge, host, a, b, c):
    bridge.cut([(0, 1)])
    for address in (BROADCAST, GROUP):
        assert_dropped(a, b, address)
        for sender, receiver in ((a, c), (a, host), (b, a), (c, b), (host, b)):
            assert_passes(sender, receiver, address)
    bridge.cut([])
    assert_passes(a, b, GROUP)


def count_only_the_systems_packets(bridge, host, a, b, c):
    bridge.cut([(0, 1), (0, 2)])
    assert_dropped(a, b)
    assert_dropped(a, b, BROADCAST)
    assert bridge.count_dropped_packets() == 3
    bridge.cut([(0, 1)], [PORT])
    assert_dropped(a, b)
    assert bridge.count_dropped_packets() == 0


def ignore_a_priority_that_a_node_sets(bridge, host, a, b, c):
    bridge.cut([(0, 1)])
    for priority in (1, 1 << 16, 2 << 16, 3 << 16):
        for sender in (a, c):
            sender.socket.setsockopt(socket.SOL_SOCKET, socket.SO_PRIORITY, priority)
        assert_dropped(a, b)
        assert_passes(c, b)


def delay_one_link(bridge, host, a, b, c):
    bridge.shape([(asdict(Shape(latency_ms=500.0)), [(0, 1)]), (asdict(Shape(lost=1.0)), [(2, 1)])])
    began, message = time.monotonic(), a.send(b.address)
    assert b.has_received(message, PATIENCE_SECONDS)
    assert time.monotonic() - began > 0.45
    assert_dropped(c, b)
    assert_passes(b, c)


def _restart_during_a_cut(bridge, host, a, b, c, **changes):
    bystander = Container(9)
    bridge.cut([(0, 1), (1, 0)])
    bridge.shape([(asdict(Shape(latency_ms=1.0)), [(0, 2)])])
    b.stop()
    bridge.prepare_for_node_restart(1)
    b = Container(2, **changes)
    assert_dropped(a, b)
    assert_passes(b, host)
    for _ in range(2):  # the first round teaches `a` the new address
        assert_dropped(b, a)
        assert_dropped(b, a, BROADCAST)
        assert_dropped(a, b)
    for one, other in itertools.permutations((a, c, host, bystander), 2):
        assert_passes(one, other)
    run = Nftables.run

    def run_and_check(nft, commands):
        run(nft, commands)
        assert_dropped(a, b)
        assert_dropped(b, a)

    with mock.patch.object(Nftables, "run", run_and_check):  # the cut holds between transactions too
        bridge.set_ports(1, [b.port])
    for sender, receiver in ((a, b), (b, a)):
        assert_dropped(sender, receiver)
        assert_dropped(sender, receiver, BROADCAST)
    assert_passes(b, c)
    assert_passes(c, b)
    bridge.cut([])
    assert_passes(a, b)
    assert_passes(b, a)


def cut_a_new_port_with_the_same_address(*lab):
    _restart_during_a_cut(*lab)


def cut_a_new_port_with_another_address(*lab):
    _restart_during_a_cut(*lab, mac=0x22)


def release_one_new_port_while_another_is_expected(bridge, host, a, b, c):
    bridge.cut([(0, 2)])
    for number, node in ((1, b), (2, c)):
        bridge.prepare_for_node_restart(number)
        node.stop()
    b, c = Container(2), Container(3)
    assert_dropped(b, a)
    bridge.set_ports(1, [b.port])
    assert_passes(a, b)
    assert_passes(b, a)
    assert_dropped(a, c)


def spare_a_container_that_has_a_stopped_nodes_address(bridge, host, a, b, c):
    b.stop()
    client = Container(2)
    bridge.cut([(0, 1)])
    bridge.prepare_for_node_restart(1)
    assert_passes(client, a)
    assert_passes(a, client)


def cut_a_port_whose_name_is_reused(bridge, host, a, b, c):
    bridge.cut([(0, 1), (1, 2)])
    b.stop()
    bridge.prepare_for_node_restart(1)
    b = Container(2, port=b.port.name)
    bridge.set_ports(1, [b.port])
    assert_passes(b, a)
    assert_dropped(a, b)
    assert_dropped(b, c)


SCENARIOS = {
    one.__name__: one
    for one in (
        cut_group_packets_for_each_receiver,
        count_only_the_systems_packets,
        ignore_a_priority_that_a_node_sets,
        delay_one_link,
        cut_a_new_port_with_the_same_address,
        cut_a_new_port_with_another_address,
        release_one_new_port_while_another_is_expected,
        spare_a_container_that_has_a_stopped_nodes_address,
        cut_a_port_whose_name_is_reused,
    )
}


def main(family, scenario):
    if family == "netdev":
        exec(format_refusal("bridge"), {})
    linux.mount("sysfs", "/sys", "sysfs")
    with IPRoute() as netlink:
        netlink.link("add", ifname="br0", kind="bridge", address="02:00:00:00:00:fe")
    host, nodes = Peer(254, "br0"), [Container(number) for number in (1, 2, 3)]
    bridge = Bridge("lab", [[node.port] for node in nodes])
    assert Nftables().run("list tables").split() == ["table", family, "lab"]
    for sender, receiver in itertools.permutations(nodes, 2):
        assert_passes(sender, receiver)
    SCENARIOS[scenario](bridge, host, *nodes)
    bridge.remove()
    assert Nftables().run("list tables") == ""


if __name__ == "__main__":
    main(*sys.argv[1:])
