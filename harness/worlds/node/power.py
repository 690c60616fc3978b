"""The rest of a node's machine, in the hands of its init: its power, and its disk.

On top of what `node.init` knows there are, in this order when the power is cut:

    {"op": "unplug"}    nobody hears from the node any more
    {"op": "pause"}     (of `node.init`) its processes stand still, and notice nothing of what follows
    {"op": "abort"}     nothing of what is under way reaches the disk
    {"op": "kill"}      (of `node.init`)
    {"op": "lose"}      what was not synced is lost

and

    {"op": "boot"}      before a process starts: the disk is there, and the network
    {"op": "settle"}    the disk is out of the node, as it is, until the next boot
    {"op": "disk", "condition": a `worlds.DiskCondition`}
    {"op": "written"}   answer tells whether any process on the node has ever written to the disk
    {"op": "trap", "step": a `worlds.CrashStep`}    the power is cut there at the next flush; null: no more
"""

from __future__ import annotations

import fcntl
import os
import signal
import socket
import struct
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from splitbrain.harness.worlds.disk.mount import Disk
from splitbrain.harness.worlds.node.init import Refused

STEPS = ("unplug", "pause", "abort", "kill", "lose")

_INTERFACE = b"eth0"
_GET_FLAGS, _SET_FLAGS, _UP = 0x8913, 0x8914, 0x1
_FLAGS = struct.Struct("16sH14x")


class Machine:
    """Implements `node.init.Damage`."""

    has_disk = True

    def __init__(self, folder: str, silence: Callable[[bool], None] | None = None) -> None:
        """`folder`: what the disk has. `silence`: how nobody hears from the node any more, or hears again, if
        it is not for its network interface to do that."""
        self._disk = Disk(folder)
        self._silence = silence or _pull_plug

    @property
    def has_no_power(self) -> bool:
        return self._disk.has_no_power

    def inflict(self, request: dict[str, Any]) -> object:
        match request["op"]:
            case "boot":
                self._disk.boot()
                self._silence(False)
            case "unplug":
                self._silence(True)
            case "abort":
                self._disk.cut_power()
            case "lose":
                self._disk.lose()
            case "settle":
                self._disk.settle()
            case "disk":
                self._disk.set_condition(request["condition"])
            case "written":
                return self._disk.was_written
            case "trap" if request["step"] is None:
                self._disk.clear_trap()
            case "trap":
                self._disk.set_trap(request["step"], self._cut_at_once)
            case op:
                raise Refused(f"unknown request {op!r}")
        return None

    def _cut_at_once(self) -> None:
        """A trap's power cut: it comes from within, and cannot wait until all stand still."""
        self._silence(True)  # first: nobody hears them end
        self._disk.has_no_power = True
        with suppress(ProcessLookupError):  # they have just ended
            os.kill(-1, signal.SIGKILL)

    def heal(self) -> None:
        """It all ends with the node."""


def _pull_plug(out: bool) -> None:
    """Of the node's network interface, or put it in again."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        _, flags = _FLAGS.unpack(fcntl.ioctl(sock, _GET_FLAGS, _FLAGS.pack(_INTERFACE, 0)))
        flags = flags & ~_UP if out else flags | _UP
        fcntl.ioctl(sock, _SET_FLAGS, _FLAGS.pack(_INTERFACE, flags))
