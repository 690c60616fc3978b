"""The init's handler for what a node's network sees of a power cut. It needs no faulty disk.

A machine that loses power closes no connection, and has none after its boot. A node keeps its kernel, which
would retransmit a FIN for each socket of a killed process. So the sockets are destroyed while the node is
disconnected. A peer notices only when it sends something, and gets a reset.

It adds these requests to those of `node.init`:

    {"op": "unplug"}    disconnect the node from the network
    {"op": "forget"}    destroy its TCP connections; returns why the kernel cannot, if so
    {"op": "address", "address": a}    give the disconnected node another address in its subnet
    {"op": "boot"}      connect the network, before a process starts
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

from splitbrain.harness.worlds.links import interfaces, reset
from splitbrain.harness.worlds.node import usage
from splitbrain.harness.worlds.node.init import RequestRejected

SILENT_KILL_STEPS = ("unplug", "halt", "forget", "kill")

_INTERFACE = "eth0"


class NetworkPlug:
    """The connection of a node to its network. Implements `node.init.FaultHandler`."""

    has_disk = False
    disk = None
    has_no_power = False

    def __init__(self, silence: Callable[[bool], None] | None = None) -> None:
        """`silence` disconnects and reconnects a node that shares its network with other programs."""
        self._silence = silence

    def handle_request(self, request: dict[str, Any]) -> object:
        match request["op"]:
            case "unplug":
                self.set_disconnected(True)
            case "forget":
                reset.destroy_sockets(self.list_connections())
                return reset.explain_why_unavailable()
            case "address":
                interfaces.replace_address(_INTERFACE, request["address"])
                with suppress(OSError):  # a router would respond to packets for its former address
                    Path(f"/proc/sys/net/ipv4/conf/{_INTERFACE}/forwarding").write_text("0")
            case "boot":
                self.set_disconnected(False)
            case op:
                raise RequestRejected(f"unknown request {op!r}")
        return None

    def set_disconnected(self, is_disconnected: bool) -> None:
        if self._silence is None:
            interfaces.set_down(_INTERFACE, is_disconnected)
        else:
            self._silence(is_disconnected)

    def list_connections(self) -> list[reset.TcpSocket]:
        """Return the node's connections. In a shared network, they are those that its processes have open."""
        connections = reset.list_connected_sockets()
        if self._silence is None:
            return connections
        inodes = _list_socket_inodes()
        return [one for one in connections if one.inode in inodes]

    def heal(self) -> None:
        """Do nothing. The node's network interface disappears when its init exits."""


def _list_socket_inodes() -> set[int]:
    inodes = set()
    for pid in usage.list_processes():
        with suppress(OSError):  # the process has exited meanwhile
            for descriptor in os.listdir(f"/proc/{pid}/fd"):
                with suppress(OSError):  # it has closed this file
                    if found := re.fullmatch(
                        r"socket:\[(\d+)\]", os.readlink(f"/proc/{pid}/fd/{descriptor}")
                    ):
                        inodes.add(int(found[1]))
    return inodes
