"""The base class of clusters whose nodes each run an init: process faults, logs, exits and clients."""

from __future__ import annotations

import asyncio
import os
import sys
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, replace
from functools import cached_property
from pathlib import Path
from typing import Any

from splitbrain.harness.faults.file_calls import CAPABILITY_BY_CALL, FileCallCount, SyscallFault
from splitbrain.harness.faults.shape import CLIENT_END
from splitbrain.harness.records import node_files
from splitbrain.harness.worlds import (
    ClientError,
    Exit,
    InjectionError,
    Link,
    SetupError,
    Shape,
    Skew,
    make_unsupported_error,
)
from splitbrain.harness.worlds.capabilities import CLIENT_LINKS
from splitbrain.harness.worlds.cluster import ProcessUsage
from splitbrain.harness.worlds.fast_loop import convert_real_to_loop_seconds
from splitbrain.harness.worlds.links.reset import Connection
from splitbrain.harness.worlds.node import assertion_files
from splitbrain.harness.worlds.real.client_proxy import ClientHostConnection
from splitbrain.harness.worlds.real.control import NodeHandle, to_numbered_links
from splitbrain.harness.worlds.real.launches import LaunchLog
from splitbrain.harness.worlds.real.restarts import Restarter
from splitbrain.harness.worlds.resources import ResourceLimits
from splitbrain.harness.worlds.services import Supervision
from splitbrain.harness.worlds.skew import NORMAL_SPEED, ClusterTimeScale

CLOCK_CAPABILITIES = frozenset({"clock offset", "clock drift", "clock strobe", "clock reading"})
"""The clock capabilities of nodes with an init, if the kernel allows tracing (`worlds.clocks`)."""

_SHUTDOWN_SECONDS = 5.0
"""How long to wait for the inits to kill their processes when the cluster closes."""

_PROBE_SECONDS = 0.005
"""How long probes get to cross a link before they are counted."""

_LOG_CHECK_SECONDS = 0.1


class RealCluster(ABC):
    """The base class of clusters of real processes.

    Each node has an init process (pid 1) that executes the cluster's requests. Use it on one event loop only.
    """

    capabilities: frozenset[str]

    def __init__(self, nodes: Sequence[str], directory: Path) -> None:
        """Set up the cluster's state. The nodes' logs are stored under `directory`."""
        self.nodes = tuple(nodes)
        self.exits: list[Exit] = []
        self.launch_log = LaunchLog()
        self._directory = directory.resolve()
        self._index = {node: i for i, node in enumerate(self.nodes)}
        self._hosts: dict[str, NodeHandle] = {}
        self._subscribers: list[Callable[[Exit], None]] = []
        self._client_hosts: dict[str | None, asyncio.Task[ClientHostConnection]] = {}
        """The client host processes, by the node whose links they share, or `CLIENT_END`. None is for the one
        outside all nodes."""
        self._restarters: dict[str, Restarter] = {}
        self._stop_signals: dict[str, str] = {}
        self._probe_ports: dict[str, int] = {}
        self._nodes_with_syscall_fault: set[str] = set()
        self._log_timer: asyncio.TimerHandle | None = None
        self._speed = NORMAL_SPEED
        self._node_speeds: dict[str | None, ClusterTimeScale] = {}
        """The same speed, relative to the clock of each node's host."""
        self._has_assertions = False
        self._client_assertions: list[Any] = []
        """A proxy of the `ClientAssertionFiles` of each process that has hosted clients outside the nodes."""

    @abstractmethod
    def get_home_directory(self, node: str) -> str: ...

    @abstractmethod
    async def read(self, node: str, name: str) -> bytes: ...

    def get_log_path(self, node: str) -> Path:
        self._index[node]
        return self._directory / node / "log"

    def _number_link_ends(self) -> Mapping[str, int]:
        """Return the number of each end that a link with a fault can have. The clients follow the nodes."""
        if CLIENT_LINKS not in self.capabilities:
            return self._index
        return {**self._index, CLIENT_END: len(self._index)}

    def _make_directories(self) -> None:
        try:
            for node in self.nodes:
                (self._directory / node).mkdir(parents=True, exist_ok=True)
        except OSError as error:
            raise SetupError(f"logs cannot be written to {self._directory}: {error}") from error

    # --- Processes

    async def _start_process(
        self, node: str, argv: Sequence[str], env: Mapping[str, str], user: str | None = None
    ) -> None:
        if self._has_assertions:
            env = {**env, **await self._prepare_assertion_output(node)}
        log = os.open(self.get_log_path(node), os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o644)
        try:
            if node in self._restarters:
                self._restarters[node].on_start()
            await self._hosts[node].start(argv, env, log, user, self._intercepted_syscalls)
        finally:
            os.close(log)
        if self._log_timer is None:
            self._shorten_oversized_logs()

    @cached_property
    def _log_paths(self) -> dict[str, Path]:
        return {node: self.get_log_path(node) for node in self._index}

    def _shorten_oversized_logs(self) -> None:
        """Shorten the logs that are over the size limit, and schedule the next check if any node is running.

        Polling is necessary because the processes write to their logs directly.
        """
        running = [node for node, host in self._hosts.items() if host.is_running]
        for node in running:
            node_files.shorten_log(self._log_paths[node])
        loop = asyncio.get_running_loop()
        self._log_timer = (
            loop.call_later(convert_real_to_loop_seconds(_LOG_CHECK_SECONDS), self._shorten_oversized_logs)
            if running
            else None
        )

    def is_process_running(self, node: str) -> bool:
        return self._hosts[node].is_running

    async def has_busy_node(self) -> bool:
        """Return whether a thread on some node runs, or waits for a processor or a disk."""

        async def is_busy(host: NodeHandle) -> bool:
            try:
                _, has_running_thread = await host.send_request_for_result(
                    {"op": "activity", "busy": sys.maxsize}
                )
            except InjectionError:
                return False
            return bool(has_running_thread)

        return any(await asyncio.gather(*map(is_busy, self._hosts.values())))

    def list_sampled_nodes(self) -> Sequence[str]:
        return [*self._hosts]

    async def measure_usage(self, node: str) -> ProcessUsage | None:
        return await self._hosts[node].measure_usage()

    async def stop(self, node: str, timeout: float = 10.0) -> None:
        await self._hold_down(node)
        await self._disarm_syscall_fault_if_armed(node)
        await self._hosts[node].stop(timeout, self._stop_signals.get(node))

    async def kill(self, node: str) -> None:
        await self._hold_down(node)
        await self._disarm_syscall_fault_if_armed(node)
        await self._hosts[node].request({"op": "kill"})

    async def pause(self, node: str) -> None:
        if not self.is_process_running(node):
            raise InjectionError(f"{node} runs no process that could be paused")
        await self._hosts[node].request({"op": "pause"})

    async def resume(self, node: str) -> None:
        await self._hosts[node].request({"op": "resume"})

    async def apply_resource_limits(self, node: str, scarcity: ResourceLimits) -> None:
        if missing := scarcity.required_capabilities - self.capabilities:
            raise make_unsupported_error(self, *sorted(missing))
        await self._hosts[node].request({"op": "starve", "scarcity": asdict(scarcity)})

    async def set_clock(self, node: str, skew: Skew) -> None:
        if missing := skew.required_capabilities - self.capabilities:
            raise make_unsupported_error(self, *sorted(missing))
        await self._hosts[node].request({"op": "clock", "skew": asdict(skew)})

    async def read_clock(self, node: str) -> float | None:
        if "clock reading" not in self.capabilities:
            raise make_unsupported_error(self, "clock reading")
        return await self._hosts[node].read_clock_offset()

    async def set_speed(self, speed: ClusterTimeScale) -> None:
        """Run all future processes and clients at `speed`. Implements
        `fast_loop.ClusterWithAdjustableSpeed`."""

        async def set_node_speed(node: str, host: NodeHandle) -> None:
            try:
                # The factor would multiply any difference between the hosts' clocks.
                own = replace(speed, host_ns=speed.host_ns + await host.measure_host_clock_offset_ns())
                await host.request({"op": "speed", "speed": asdict(own)})
            except InjectionError as error:
                raise SetupError(f"--speed={speed.factor}: {node} cannot run faster: {error}") from error
            self._node_speeds[node] = own

        await asyncio.gather(*(set_node_speed(node, host) for node, host in self._hosts.items()))
        self._speed = speed

    def _scale_shapes_to_real_time(self, links: Mapping[Link, Shape]) -> Mapping[Link, Shape]:
        """Convert the links' delays and rates from the cluster's accelerated time to real time."""
        return {link: shape.speed_up(self._speed.factor) for link, shape in links.items()}

    async def _kill_nodes(self) -> None:
        """Kill the processes on all nodes, and close the control connections.

        This waits, up to a timeout, for each node to confirm the kill. By then its log is complete.
        """
        self._end_supervision()
        with suppress(TimeoutError):
            async with asyncio.timeout(_SHUTDOWN_SECONDS):
                kills = (host.request({"op": "kill"}) for host in self._hosts.values())
                await asyncio.gather(*kills, return_exceptions=True)  # some inits may be gone
        for host in self._hosts.values():
            host.close()

    def on_exit(self, callback: Callable[[Exit], None]) -> None:
        self._subscribers.append(callback)

    def _handle_exit(self, record: Exit) -> None:
        node_files.shorten_log(self.get_log_path(record.node))
        self.exits.append(record)
        if record.node in self._restarters:
            self._restarters[record.node].on_exit(record)
        for callback in self._subscribers:
            callback(record)

    # --- Restart policies

    def supervise(
        self, node: str, supervision: Supervision, start: Callable[[], Awaitable[None]] | None
    ) -> None:
        self._restarters.setdefault(node, Restarter(supervision, start)).supervision = supervision

    def get_supervision(self, node: str) -> Supervision | None:
        return self._restarters[node].supervision if node in self._restarters else None

    def will_restart(self, node: str) -> bool:
        return node in self._restarters and self._restarters[node].will_restart

    async def _hold_down(self, node: str) -> None:
        """Keep the node's restart policy from undoing the fault that follows."""
        if node in self._restarters:
            await self._restarters[node].hold()

    def _end_supervision(self) -> None:
        for restarter in self._restarters.values():
            restarter.close()

    # --- Assertions

    def enable_assertions(self) -> None:
        self._has_assertions = True

    async def _prepare_assertion_output(self, node: str) -> Mapping[str, str]:
        """Return the variables that direct a new process's assertions. Raises SetupError."""
        try:
            directory = await self._hosts[node].send_request_for_result({"op": "keep assertions"})
        except InjectionError as error:
            raise SetupError(f"--assertions: {node} cannot collect them: {error}") from error
        return assertion_files.build_sdk_environment(f"{self.get_home_directory(node)}/{directory}")

    async def read_assertion_output(self, node: str) -> Sequence[bytes]:
        try:
            name = await self._hosts[node].send_request_for_result({"op": "save assertions"})
            return (await self.read(node, name)).split(assertion_files.SEPARATOR)
        except (InjectionError, OSError):  # the other nodes' failures still count
            return [assertion_files.POSSIBLE_LOSS]

    async def read_other_assertion_output(self) -> Mapping[str, Sequence[bytes]]:
        """Return the SDKs' output outside the nodes, by a name for its source."""
        contents = []
        for files in self._client_assertions:
            try:
                contents += await files.read()
            except ClientError:
                contents.append(assertion_files.POSSIBLE_LOSS)
        return {"the client": contents}

    async def _keep_client_assertions(self, host: ClientHostConnection) -> None:
        directory = self._directory / f"client-assertions-{len(self._client_assertions) + 1}"
        try:
            files = await host.create_client(assertion_files.ClientAssertionFiles, [str(directory)])
        except ClientError as error:
            raise SetupError(f"--assertions: the client's cannot be collected: {error}") from error
        self._client_assertions.append(files)

    # --- Faults at system calls

    @property
    def _intercepted_syscalls(self) -> list[str]:
        return [call for call, capability in CAPABILITY_BY_CALL.items() if capability in self.capabilities]

    async def count_file_calls(self, node: str) -> Sequence[FileCallCount]:
        counts = await self._hosts[node].send_request_for_result({"op": "file calls"})
        return [FileCallCount(*count) for count in counts]

    async def arm_syscall_fault(self, node: str, fault: SyscallFault) -> None:
        if fault.call not in self._intercepted_syscalls:
            raise make_unsupported_error(self, CAPABILITY_BY_CALL[fault.call])
        self._nodes_with_syscall_fault.add(node)
        fault = replace(fault, hold=fault.hold / self._speed.factor)
        await self._hosts[node].request(
            {"op": "arm", "fault": asdict(fault), "watch": self._intercepted_syscalls}
        )

    async def disarm_syscall_fault(self, node: str) -> Mapping[str, Any] | None:
        self._nodes_with_syscall_fault.discard(node)
        outcome: Mapping[str, Any] | None = await self._hosts[node].send_request_for_result({"op": "disarm"})
        if outcome is None:
            return None
        seconds = {name: outcome[name] * self._speed.factor for name in ("after", "held") if name in outcome}
        return {**outcome, **seconds}

    def has_syscall_fault(self, node: str) -> bool:
        return node in self._nodes_with_syscall_fault

    async def _disarm_syscall_fault_if_armed(self, node: str) -> None:
        if self.has_syscall_fault(node):
            await self.disarm_syscall_fault(node)

    # --- Probes

    async def send_probes(self, token: str, links: Iterable[Link], count: int) -> None:
        if not self._probe_ports:
            ports = await asyncio.gather(
                *(self._hosts[node].send_request_for_result({"op": "probe port"}) for node in self.nodes)
            )
            self._probe_ports = dict(zip(self.nodes, ports, strict=True))
        targets: dict[str, list[tuple[str, int]]] = {}
        for sender, receiver in links:
            targets.setdefault(sender, []).append((self.address(receiver), self._probe_ports[receiver]))
        request = {"op": "send probes", "token": token, "count": count}
        await asyncio.gather(
            *(
                self._hosts[node].request({**request, "sender": node, "to": to})
                for node, to in targets.items()
            )
        )
        await asyncio.sleep(convert_real_to_loop_seconds(_PROBE_SECONDS))

    async def receive_probes(self, token: str) -> Mapping[Link, int]:
        request = {"op": "receive probes", "token": token}
        counts = await asyncio.gather(
            *(self._hosts[node].send_request_for_result(request) for node in self.nodes)
        )
        return {
            (sender, receiver): count
            for receiver, senders in zip(self.nodes, counts, strict=True)
            for sender, count in senders.items()
        }

    async def is_paused(self, node: str) -> bool | None:
        return await self._hosts[node].is_paused()

    # --- Connections

    async def count_listening_ports(self, node: str) -> int:
        return int(await self._hosts[node].send_request_for_result({"op": "listeners"}))

    async def reset_tcp_connections(self, links: Iterable[Link]) -> int:
        """Reset the TCP connections between the given pairs of nodes, and return their number.

        Each connection is reset on both nodes, because a cut link may keep the RST packet from reaching the
        peer.
        """
        links = set(links)
        to_numbered_links(links, self._number_link_ends())  # raises for an unknown link
        peers: dict[str, set[str]] = {}
        for one, other in links:
            if all(end == CLIENT_END or self.is_process_running(end) for end in (one, other)):
                peers.setdefault(one, set()).add(other)
                peers.setdefault(other, set()).add(one)
        peers.pop(CLIENT_END, None)  # the clients get the nodes' RST packets
        results = await asyncio.gather(
            *(self._reset_connections_to_nodes(node, others) for node, others in peers.items())
        )
        return len({str(stream) for found in results for stream in found})

    async def _reset_connections_to_nodes(self, node: str, others: Iterable[str]) -> Sequence[Connection]:
        """Reset the node's connections to `others`, and return them."""
        addresses = sorted({address for other in others for address in self._list_all_addresses(other)})
        try:
            return await self._reset_connections(node, addresses, self._list_ports_exempt_from_reset())
        except InjectionError as error:
            raise InjectionError(f"the connections of {node} cannot be reset: {error}") from error

    async def _reset_connections(
        self, node: str, peers: Sequence[str], exempt_ports: Sequence[int]
    ) -> Sequence[Connection]:
        """Reset the node's TCP connections to the addresses `peers`, and return those connections.

        Connections on `exempt_ports` are left alone. The node's init process resets them, because on a slow
        host starting a separate process would take longer than the fault lasts.
        """
        return await self._hosts[node].reset_connections(peers, exempt_ports)

    def _list_all_addresses(self, node: str) -> set[str]:
        """Return every address at which other nodes may reach the node."""
        return {self.address(node)}

    def _list_ports_exempt_from_reset(self) -> Sequence[int]:
        """Return the TCP ports, such as SSH's, whose connections `reset_tcp_connections` must leave alone.

        Those connections do not belong to the system under test.
        """
        return ()

    @abstractmethod
    def address(self, node: str) -> str: ...

    # --- Clients

    async def create_client_in_network(
        self, factory: Callable[..., Any], *arguments: Any, at: str | None = None
    ) -> Any:
        starting = self._client_hosts.get(at)
        if starting is None or (starting.done() and (starting.exception() or starting.result().has_ended)):
            self._client_hosts[at] = asyncio.create_task(self._start_client_host_at_cluster_speed(at))
        # Concurrent callers share the task, so cancelling one of them must not cancel it.
        host = await asyncio.shield(self._client_hosts[at])
        return await host.create_client(factory, arguments)

    async def _start_client_host_at_cluster_speed(self, at_node: str | None) -> ClientHostConnection:
        """Start a process in which clients run, and make its clocks run at the cluster's speed.

        The clients' heartbeats and lease renewals then keep pace with the nodes. If `at_node` names a node,
        the process uses that node's network, and so is subject to its network faults.
        """
        host = await self._start_client_host(at_node)
        try:
            if self._speed.factor != 1:
                await host.set_speed(self._node_speeds.get(at_node, self._speed))
            if self._has_assertions and at_node in (None, CLIENT_END):
                await self._keep_client_assertions(host)
        except BaseException:
            host.close()
            raise
        return host

    @abstractmethod
    async def _start_client_host(self, at_node: str | None) -> ClientHostConnection: ...

    async def has_frozen_clients(self) -> bool:
        started = [one for one in self._client_hosts.values() if one.done() and not one.cancelled()]
        return any([await one.result().is_frozen() for one in started if one.exception() is None])

    async def _close_client_hosts(self) -> None:
        for starting in self._client_hosts.values():
            starting.cancel()  # no-op for those that have started
            await asyncio.wait([starting])
            if not starting.cancelled() and starting.exception() is None:
                starting.result().close()
        self._client_hosts.clear()
