"""The init's handler for power and disk faults.

It adds requests to those of `node.init`. A power cut consists of these, in this order:

    {"op": "unplug"}    (`node.plug`) disconnect the node from the network
    {"op": "halt"}      (`node.init`) stop the processes, so that they do not notice the next steps
    {"op": "forget"}    (`node.plug`) destroy the node's connections
    {"op": "abort"}     abort disk operations that are in progress
    {"op": "kill"}      (`node.init`)
    {"op": "lose"}      discard or tear unsynced writes

The others are:

    {"op": "boot"}      mount the disk and connect the network, before a process starts
    {"op": "settle"}    unmount the disk with its current contents, until the next boot
    {"op": "disk", "condition": a `worlds.DiskCondition`}
    {"op": "written"}   returns whether any process on the node has ever written to the disk
    {"op": "synced", "seconds": a number}   returns whether one has synced it within so many seconds
    {"op": "loss", "at_crash_points": a bool}   returns what such cuts have discarded since the last request
    {"op": "journal", "step": "begin", "snapshot" or "end"}    record the disk's changes (`disk.journal`)
    {"op": "change trap", "step": "arm", "read" or "clear"}    returns when it fired (`disk.change_trap`)
    {"op": "sync time", "seconds": the longest sync of a healthy disk}
    {"op": "trap", "step": a `worlds.CrashStep`}    cut the power at that step of the next sync; null clears
"""

from __future__ import annotations

import os
import signal
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from splitbrain.harness.worlds.disk.change_trap import ChangePattern, ChangeTrap
from splitbrain.harness.worlds.disk.mount import Disk
from splitbrain.harness.worlds.links import reset
from splitbrain.harness.worlds.node.plug import NetworkPlug

POWER_CUT_STEPS = ("unplug", "halt", "forget", "abort", "kill", "lose")


class PowerAndDiskFaults:
    """The handler of a node's power cuts and disk faults. Implements `node.init.FaultHandler`."""

    has_disk = True
    _change_trap: ChangeTrap | None = None

    def __init__(self, directory: str, silence: Callable[[bool], None] | None = None) -> None:
        """Prepare a faulty disk that will be mounted over `directory`.

        `silence(True)` must disconnect the node from the network, and `silence(False)` must reconnect it. The
        default sets its network interface down and up.
        """
        self._disk = Disk(directory)
        self._plug = NetworkPlug(silence)

    @property
    def disk(self) -> Disk:
        return self._disk

    @property
    def has_no_power(self) -> bool:
        return self._disk.has_no_power

    def handle_request(self, request: dict[str, Any]) -> object:
        match request["op"]:
            case "boot":
                self._disk.boot()
                self._plug.set_disconnected(False)
            case "abort":
                self._disk.cut_power()
            case "lose":
                self._disk.lose_unsynced_changes()
            case "loss":
                return self._disk.take_loss(at_crash_points=request["at_crash_points"]).summarize()
            case "settle":
                self._disk.make_all_durable()
            case "disk":
                self._disk.set_condition(request["condition"])
            case "journal" if request["step"] == "begin":
                self._disk.begin_journal()
            case "journal" if request["step"] == "snapshot":
                self._disk.add_snapshot_to_journal()
            case "journal":
                return self._disk.end_journal()
            case "change trap":
                return self._operate_change_trap(request)
            case "sync time":
                self._disk.sync_seconds = request["seconds"]
            case "written":
                return self._disk.was_written
            case "synced":
                return self._disk.has_synced_within(request["seconds"])
            case "trap" if request["step"] is None:
                self._disk.clear_crash_point()
            case "trap":
                self._disk.set_crash_point(request["step"], self._cut_power_now)
            case _:
                return self._plug.handle_request(request)
        return None

    def _operate_change_trap(self, request: dict[str, Any]) -> int | None:
        if request["step"] == "arm":
            pattern = ChangePattern(*request["pattern"])
            self._change_trap = ChangeTrap(pattern, request["ordinal"], request["due_ns"])
            self._disk.set_change_trap(self._change_trap)
        elif request["step"] == "clear":
            self._disk.set_change_trap(None)
        return None if self._change_trap is None else self._change_trap.fired_ns

    def _cut_power_now(self) -> None:
        """Disconnect the node's network and kill its processes, to simulate a power cut at a crash point.

        The processes cannot be paused first, because this runs while the disk is handling one of their
        requests.
        """
        self._plug.set_disconnected(True)  # first, so that peers do not see the connections close
        connections = self._plug.list_connections()
        self._disk.has_no_power = True
        with suppress(ProcessLookupError):  # the processes have just exited
            os.kill(-1, signal.SIGKILL)
        reset.destroy_sockets(connections)

    def heal(self) -> None:
        """Do nothing. The node's disk mount and network interface disappear when its init exits."""
