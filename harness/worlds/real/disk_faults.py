"""Power and disk faults for clusters whose inits have a `power.PowerAndDiskFaults`."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, cast

from splitbrain.harness.worlds import (
    BaseCluster,
    Cluster,
    CrashStep,
    DiskCondition,
    Exit,
    InjectionError,
    make_unsupported_error,
)
from splitbrain.harness.worlds.capabilities import NEW_ADDRESS, SILENT_KILL
from splitbrain.harness.worlds.cluster import DiskLimits
from splitbrain.harness.worlds.disk import corruption
from splitbrain.harness.worlds.node.plug import SILENT_KILL_STEPS
from splitbrain.harness.worlds.node.power import POWER_CUT_STEPS
from splitbrain.harness.worlds.real.cluster import RealCluster

DISK_CAPABILITIES = frozenset(
    {"power", "slow disk", "stalled disk", "full disk", "failing disk", "read-only disk", "flush trap"}
)
"""The capabilities that a `power.PowerAndDiskFaults` adds."""
PLUG_CAPABILITIES = frozenset({SILENT_KILL, NEW_ADDRESS})
"""The capabilities that make a node vanish from its network, and leave its disk alone."""
CORRUPTION_CAPABILITIES = frozenset({"rotten disk", "misdirected disk"})
"""The disk corruption capabilities. They need only Python on the node, and no `power.PowerAndDiskFaults`."""


class DiskFaultCluster(RealCluster, BaseCluster):
    """The base class of clusters that can inject power and disk faults. `capabilities` lists the supported
    ones."""

    capabilities: frozenset[str]

    def __init__(self, nodes: Sequence[str], directory: Path) -> None:
        super().__init__(nodes, directory)
        self._traps: dict[str, Callable[[], None]] = {}
        """The callback of each node's crash point, for the nodes that have one set."""
        self._kept_connections: dict[str, str | None] = {}
        self._own_connections: dict[str, list[asyncio.Transport]] = {}

    @property
    def _supports_disk_faults(self) -> bool:
        return self.capabilities >= DISK_CAPABILITIES

    @property
    def _may_vanish(self) -> bool:
        return self._supports_disk_faults or bool(self.capabilities & PLUG_CAPABILITIES)

    def _note_own_connection(self, node: str, transport: asyncio.Transport) -> None:
        """Remember a result of `connect` for `_close_own_connections`."""
        if self._may_vanish:
            still_open = [one for one in self._own_connections.get(node, ()) if not one.is_closing()]
            self._own_connections[node] = [*still_open, transport]

    def _close_own_connections(self, node: str) -> None:
        """Close the harness's connections to a node that restarts. Only the system may hang on a dead one."""
        for transport in self._own_connections.pop(node, ()):
            if not transport.is_closing():
                transport.abort()

    def start_processes_on_disks(self) -> None:
        for host in self._hosts.values():
            host.working_directory = "data"

    async def _boot_node(self, node: str) -> None:
        """Mount the node's disk and connect its network. Call this before starting its process."""
        if self._may_vanish and not self.is_process_running(node):
            self._close_own_connections(node)
            await self.clear_crash_points(node)
            await self._hosts[node].request({"op": "kill"})  # no process may have a file open
            await self._hosts[node].request({"op": "boot"})

    async def power_off(self, node: str) -> None:
        if not self._supports_disk_faults:
            await super().power_off(node)
        await self._hold_down(node)
        if self.is_process_running(node):
            await self._vanish(node, POWER_CUT_STEPS)

    async def kill_silently(self, node: str) -> None:
        if SILENT_KILL not in self.capabilities:
            raise make_unsupported_error(self, SILENT_KILL)
        await self._hold_down(node)
        if self.is_process_running(node):
            await self._vanish(node, SILENT_KILL_STEPS)

    async def _vanish(self, node: str, steps: Sequence[str]) -> None:
        """Send the node's init the requests that disconnect and kill it."""
        await self.clear_crash_points(node)
        await self._disarm_syscall_fault_if_armed(node)
        results = {step: await self._hosts[node].send_request_for_result({"op": step}) for step in steps}
        self._kept_connections[node] = results.get("forget")

    def explain_kept_connections(self, node: str) -> str | None:
        return self._kept_connections.get(node)

    async def take_disk_loss(self, node: str, *, at_crash_points: bool) -> Mapping[str, Any] | None:
        if not self._supports_disk_faults:
            return None
        request = {"op": "loss", "at_crash_points": at_crash_points}
        return dict(await self._hosts[node].send_request_for_result(request))

    async def read_disk_limits(self, node: str) -> DiskLimits:
        if not self._supports_disk_faults:
            return DiskLimits({})
        return DiskLimits(**await self._hosts[node].send_request_for_result({"op": "disk limits"}))

    async def set_crash_point(
        self, node: str, step: CrashStep, record: str, sprung: Callable[[], None] | None = None
    ) -> None:
        if not self._supports_disk_faults or record != "any":
            await super().set_crash_point(node, step, record, sprung)
        if not self.is_process_running(node):
            raise InjectionError(f"{node} is not running")
        self._traps[node] = sprung or (lambda: None)
        await self._hosts[node].request({"op": "trap", "step": step})

    async def clear_crash_points(self, node: str) -> None:
        if node in self._traps:
            await self._hosts[node].request({"op": "trap", "step": None})
            self._traps.pop(node, None)  # if it triggered first, the exit has already been reported

    async def kill(self, node: str) -> None:
        await self.clear_crash_points(node)
        await super().kill(node)

    def set_stop_signal(self, node: str, name: str) -> None:
        self._stop_signals[node] = name

    async def stop(self, node: str, timeout: float = 10.0) -> None:
        await self.clear_crash_points(node)
        await super().stop(node, timeout)

    def _handle_exit(self, record: Exit) -> None:
        super()._handle_exit(record)
        sprung = self._traps.pop(record.node, None)
        if sprung is not None and record.expected:
            sprung()

    async def has_written_to_disk(self, node: str) -> bool:
        if not self._supports_disk_faults:
            return await super().has_written_to_disk(node)
        return bool(await self._hosts[node].send_request_for_result({"op": "written"}))

    async def has_synced_disk(self, node: str, seconds: float) -> bool:
        request = {"op": "synced", "seconds": seconds}
        return not self._supports_disk_faults or bool(
            await self._hosts[node].send_request_for_result(request)
        )

    async def set_disk_condition(self, node: str, condition: DiskCondition) -> None:
        if not self._supports_disk_faults:
            await super().set_disk_condition(node, condition)
        await self._hosts[node].request({"op": "disk", "condition": condition})

    async def inject_bit_rot(self, node: str, record: str, files: Sequence[str] = ("**",)) -> str | None:
        if "rotten disk" not in self.capabilities:
            return await super().inject_bit_rot(node, record, files)
        return await self._corrupt_files(node, "rot", files)

    async def inject_misdirected_write(
        self, node: str, record: str, files: Sequence[str] = ("**",)
    ) -> str | None:
        if "misdirected disk" not in self.capabilities:
            return await super().inject_misdirected_write(node, record, files)
        return await self._corrupt_files(node, "misdirect", files)

    async def _corrupt_files(self, node: str, kind: str, files: Sequence[str]) -> str | None:
        cluster = cast(Cluster, self)
        program = self._build_python_command(node, inspect.getsource(corruption))
        done = await cluster.run(node, [*program, kind, f"{cluster.get_home_directory(node)}/data", *files])
        return done.check().stdout.decode() or None

    def _build_python_command(self, node: str, code: str) -> Sequence[str]:
        """Return the command that runs `code` on the node. The code may import only the standard library."""
        return [*self.get_python_command(node), "-S", "-c", code]

    async def wipe(self, node: str) -> None:
        await self._unmount_disk(node)
        await super().wipe(node)

    async def swap_disks_of_nodes(self, node: str, other: str) -> None:
        for one in (node, other):
            await self._unmount_disk(one)
        await super().swap_disks_of_nodes(node, other)

    async def _unmount_disk(self, node: str) -> None:
        if self._supports_disk_faults:
            await self._hosts[node].request({"op": "settle"})
