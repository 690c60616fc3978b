"""The `ssh` world and its cluster. The package's docstring explains the design."""

from __future__ import annotations

import asyncio
import base64
import functools
import os
import shlex
import socket
import subprocess
import sys
import time
import uuid
from collections.abc import Callable, Coroutine, Iterable, Iterator, Mapping, Sequence, Set
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict, dataclass, replace
from functools import cached_property
from pathlib import Path
from typing import Any, TypeVar

from splitbrain import ROOT
from splitbrain.harness import limits
from splitbrain.harness.faults.file_calls import SYSCALL_CAPABILITIES
from splitbrain.harness.support import remedies
from splitbrain.harness.worlds import (
    DEFAULT_PACKAGES,
    CommandResult,
    InjectionError,
    Link,
    SetupError,
    Shape,
    Skew,
    fast_loop,
    make_unsupported_error,
    shapes,
)
from splitbrain.harness.worlds.links.reset import RESET_CAPABILITIES
from splitbrain.harness.worlds.node.framing import HarnessTunnelEnd, read_frame
from splitbrain.harness.worlds.real import client_proxy, packages
from splitbrain.harness.worlds.real.client_proxy import ClientHostConnection
from splitbrain.harness.worlds.real.cluster import CLOCK_CAPABILITIES
from splitbrain.harness.worlds.real.control import NodeHandle, to_numbered_links
from splitbrain.harness.worlds.real.disk_faults import (
    CORRUPTION_CAPABILITIES,
    DISK_CAPABILITIES,
    DiskFaultCluster,
)
from splitbrain.harness.worlds.real.threads import create_resource_on_thread, run_on_thread
from splitbrain.harness.worlds.resources import RESOURCE_CAPABILITIES
from splitbrain.harness.worlds.ssh import abilities, hosts, leftovers, program, shaping, upload, watchdog
from splitbrain.harness.worlds.ssh import client_proxy as ssh_client_proxy
from splitbrain.harness.worlds.ssh.abilities import UnsupportedFaultReasons
from splitbrain.harness.worlds.ssh.connection import ConnectionLost, SshConnection, close, open_relay_socket
from splitbrain.harness.worlds.ssh.line import RunEndedOnHostError, WatchdogStream
from splitbrain.harness.worlds.ssh.program import LaunchPlan, RemoteProgram

_Result = TypeVar("_Result")

CAPABILITIES = (
    CORRUPTION_CAPABILITIES | RESOURCE_CAPABILITIES | {"commands", "clients", "users", "kill", "pause", "cut"}
)
SHAPE_CAPABILITIES = shapes.SHAPE_CAPABILITIES
"""The link-shaping capabilities, which require netem or netfilter queues on every host."""

HOST_CLOCK_CAPABILITIES = frozenset({"clock offset", "clock reading"})
"""The clock capabilities with `--clocks=hosts`, which sets the hosts' own clocks."""

_PIECE_BYTES = 1 << 16
"""The size of the chunks in which a file is written. A control message can hold only about 200 kB."""
_DIRECT_CONNECT_SECONDS = 1.0
_CLOCK_SECONDS_MAX = 2.0
"""The largest offset of a host's clock that causes no warning."""


class Ssh:
    """The `ssh` world, selected with `--world=ssh --hosts=...`.

    Implements `World`, `ConfigurableWorld`, `WorldWithLazyFaultSetup`, `PackageInstallingWorld`,
    `WorldWithHostSpecificCapabilities`, `TrafficShapingWorld` and `CleanableWorld`.
    """

    name = "ssh"
    capabilities = CAPABILITIES
    foreign = True

    def __init__(self) -> None:
        self.options: dict[str, str | None] = {"hosts": None, "clocks": None}
        """With `clocks` set to "hosts", clock faults set the hosts' own clocks instead of skewing
        processes."""
        self.tell: Callable[[str], None] = lambda line: None
        self.needed: frozenset[str] = frozenset()
        self.packages: tuple[str, ...] = DEFAULT_PACKAGES

    def find_setup_problem(self) -> str | None:
        if problem := remedies.explain_missing_linux("the ssh world"):
            return problem
        try:
            hosts.import_paramiko()
        except SetupError as error:
            return str(error)
        return None

    def list_configured_hosts(self) -> Sequence[str]:
        return [host.name for host in self._list_hosts()]

    def detect_extra_capabilities(self) -> frozenset[str]:
        return _find_extra_capabilities(self._get_unsupported_fault_reasons(), self._sets_host_clocks)

    def _get_unsupported_fault_reasons(self) -> Sequence[UnsupportedFaultReasons]:
        return _probe_fault_support_of_hosts(tuple(self._list_hosts()), self._sets_host_clocks)

    @property
    def _sets_host_clocks(self) -> bool:
        if (reported := self.options["clocks"]) not in (None, "hosts"):
            raise SetupError(
                f"--clocks={reported}: the only value is `hosts`, which sets the hosts' own clocks"
            )
        return reported is not None

    def explain_missing_capabilities(self) -> Mapping[str, str]:
        there = self._list_hosts()
        return {
            capability: f"{host.name}: {why}"
            for host, lacking in zip(there, self._get_unsupported_fault_reasons(), strict=True)
            for capabilities, why in (
                (CLOCK_CAPABILITIES, lacking.clocks),
                (DISK_CAPABILITIES, lacking.disks),
                (RESET_CAPABILITIES, lacking.resets),
                ({"message order"}, lacking.holds),
                (SYSCALL_CAPABILITIES, lacking.syscalls),
            )
            if why is not None
            for capability in capabilities
        }

    def get_traffic_shaper_name(self) -> str:
        lacking = self._get_unsupported_fault_reasons()
        ways = {f"netfilter's queues, since {one.links[0]}" if one.links else "netem" for one in lacking}
        return " and ".join(sorted(ways))

    def _list_hosts(self) -> Sequence[hosts.Host]:
        return self._load_host_list().hosts

    def _load_host_list(self) -> hosts.HostList:
        reported = self.options["hosts"]
        if reported is None:
            raise SetupError(
                "the ssh world needs hosts: --hosts=web1,web2,web3, or a file with them, such as "
                "`vagrant ssh-config` prints"
            )
        return hosts.load_hosts_with_notes(reported)

    def clean(self) -> Iterator[str]:
        reported = self.options["hosts"]
        yield from leftovers.remove_leftovers(
            None if reported is None else hosts.load_hosts(reported), self.tell
        )

    def run(self, main: Coroutine[Any, Any, _Result]) -> _Result:
        return fast_loop.run(main)

    async def open(self, nodes: Sequence[str], directory: Path, seed: int = 0) -> SshCluster:
        """Create a cluster on the first `len(nodes)` hosts."""
        listed = self._load_host_list()
        there = listed.hosts
        if len(nodes) > len(there):
            raise SetupError(f"there are {len(nodes)} nodes and only {len(there)} hosts")
        for line in (*listed.notes, *(host.describe() for host in there[: len(nodes)])):
            self.tell(line)
        remotes = {node: SshConnection(node, host) for node, host in zip(nodes, there, strict=False)}
        disks = bool(self.needed & DISK_CAPABILITIES)
        wanted = await run_on_thread(packages.find_required_packages, self.packages)
        cluster = SshCluster(
            remotes,
            directory,
            self.tell,
            disks=disks,
            own_clocks=self._sets_host_clocks,
            wanted=wanted,
            needed=self.needed,
        )
        try:
            await cluster._boot()
        except BaseException:
            await cluster.close()
            raise
        return cluster


@functools.cache
def _probe_fault_support_of_hosts(
    target_hosts: tuple[hosts.Host, ...], own_clocks: bool
) -> Sequence[UnsupportedFaultReasons]:
    """Test which faults each host supports. Raises SetupError if a host is unreachable."""

    def probe_host(host: hosts.Host) -> UnsupportedFaultReasons:
        remote = SshConnection(host.name, host)
        try:
            order = LaunchPlan([upload.bundle_harness_for_upload()], abilities.__name__, own_clocks)
            return UnsupportedFaultReasons(
                *program.start(remote, lambda reported: order, lambda line: None).read_json()
            )
        except ConnectionLost as error:
            remote.raise_setup_error(str(error))
        finally:
            remote.close()

    with ThreadPoolExecutor() as threads:
        return list(threads.map(probe_host, target_hosts))


def _find_extra_capabilities(
    reasons_by_host: Iterable[UnsupportedFaultReasons], own_clocks: bool
) -> frozenset[str]:
    """Return the optional capabilities that every host supports.

    `own_clocks` says whether clock faults set the hosts' system clocks, instead of skewing single processes.
    """
    items = list(reasons_by_host)
    shapes = SHAPE_CAPABILITIES if all(len(one.links) < shaping.MECHANISMS for one in items) else frozenset()
    if any(one.holds is not None for one in items):
        shapes -= {"message order"}
    own = HOST_CLOCK_CAPABILITIES if own_clocks else CLOCK_CAPABILITIES
    clocks = own if all(one.clocks is None for one in items) else frozenset()
    disks = DISK_CAPABILITIES if all(one.disks is None for one in items) else frozenset()
    return (
        shapes
        | clocks
        | disks
        | (RESET_CAPABILITIES if all(one.resets is None for one in items) else frozenset())
        | (SYSCALL_CAPABILITIES if all(one.syscalls is None for one in items) else frozenset())
    )


@dataclass(frozen=True)
class _HostInfo:
    """The information that the harness has collected about one host."""

    kind: Mapping[str, Any]
    """The host's Python version and platform, as `boot` reports them."""
    dialled: str
    """The host's own address for the SSH connection."""
    port: int
    """The host's own port for the SSH connection."""
    greeting: Mapping[str, Any]
    """The greeting of the host's watchdog."""
    direct: str | None
    """The address at which the harness reaches the host's ports without SSH, or None if it cannot."""
    source_address: str | None
    """The source address of the harness's direct connections."""
    wanted: Sequence[packages.Package]
    """The Python packages that the system needs on the host."""

    @cached_property
    def python_package_bundles(self) -> Sequence[upload.DirectoryToUpload]:
        """The directories to upload before Python programs can run on this host.

        They hold splitbrain's reference system, and the packages that the system under test needs.
        """
        return upload.bundle_reference_system(), upload.bundle_libraries_for_upload(self.wanted, self.kind)


class SshCluster(DiskFaultCluster):
    """A `Cluster` of SSH hosts. It is bound to the event loop on which `Ssh.open` created it."""

    capabilities = CAPABILITIES

    def __init__(
        self,
        remotes: Mapping[str, SshConnection],
        directory: Path,
        tell: Callable[[str], None],
        *,
        disks: bool,
        own_clocks: bool,
        wanted: Sequence[packages.Package],
        needed: frozenset[str] = frozenset(),
    ) -> None:
        """Prepare a cluster with one node for each SSH connection in `remotes`.

        `tell` receives progress messages, and `disks` enables disk and power faults. If `own_clocks` is true,
        clock faults set the hosts' system clocks instead of skewing single processes. `wanted` lists the
        packages that Python programs on the hosts must be able to import. `needed` has the capabilities
        that the run will use.
        """
        super().__init__(tuple(remotes), directory)
        self.run_name = uuid.uuid4().hex[:8]
        self._remotes = remotes
        self._disks = disks
        self._needed = needed
        self._tell = tell
        self._sets_host_clocks = own_clocks
        self._wanted = wanted
        self._machines: dict[str, _HostInfo] = {}
        self._addresses: dict[str, str] = {}
        self._lines: dict[str, WatchdogStream] = {}
        self._ends: dict[str, HarnessTunnelEnd] = {}
        self._agents: dict[str, asyncio.Task[None]] = {}
        """The running or finished upload of the agent to each node."""
        self._local: subprocess.Popen[bytes] | None = None
        """The client host process on this machine, for clients that are not `at` a node."""
        self._closed = False

    # --- Up and down

    async def _boot(self) -> None:
        self._make_directories()
        # Claim one host first, so that two simultaneous runs do not each get some of the hosts.
        first, *others = sorted(self.nodes, key=lambda node: self._remotes[node].host.hostname)
        await self._claim_host(first)
        taken = await asyncio.gather(*map(self._claim_host, others), return_exceptions=True)
        for one in taken:
            if isinstance(one, BaseException):
                raise one
        for node in self.nodes:
            self._hosts[node] = NodeHandle(node, self._ends[node].socket, self._handle_exit)
        self._addresses = {node: self._find_address(node) for node in self.nodes}
        known = {address for node in self.nodes for address in self._get_reported_addresses(node)}
        for node, host in self._machines.items():
            if host.source_address in known:  # the harness runs on a node's host, so cuts would affect it
                self._machines[node] = replace(host, direct=None)
        able = CAPABILITIES | _find_extra_capabilities(
            map(self._get_unsupported_fault_reasons, self.nodes), self._sets_host_clocks
        )
        able -= SYSCALL_CAPABILITIES - self._needed
        self.capabilities = able if self._disks else able - DISK_CAPABILITIES
        await asyncio.gather(*map(self._warn_if_peers_unreachable, self.nodes))

    async def _warn_if_peers_unreachable(self, node: str) -> None:
        """Warn if the node cannot reach the others. It is not an error: a firewall may admit only the
        system's ports."""
        others = {self.address(other): other for other in self.nodes if other != node}
        doors = [[address, self._machines[other].greeting["door"]] for address, other in others.items()]
        try:
            await self._hosts[node].request({"op": "knock", "doors": doors})
        except InjectionError as error:
            closed = [str(self._remotes[others[one]]) for one in str(error).split() if one in others]
            names = ", ".join(closed) or error
            self._tell(
                f"{self._remotes[node]} does not get through to {names}: is there a firewall between them?"
            )

    async def _claim_host(self, node: str) -> None:
        await run_on_thread(self._start_watchdog, node, threads=self._remotes[node].threads)

    def _start_watchdog(self, node: str) -> None:
        """Start the watchdog on the node's host, and record what it reports. Raises SetupError on failure."""
        remote = self._remotes[node]
        reported: Mapping[str, Any] = {}

        def start_watchdog_program(is_reconnecting: bool) -> RemoteProgram:
            def make_launch_plan(host: Mapping[str, Any]) -> LaunchPlan:
                nonlocal reported
                reported = host
                self._record_host_for_cleanup(remote)
                ports = sorted({host["port"], *(one.host.port for one in self._remotes.values())})
                order = {
                    "run": self.run_name,
                    "again": is_reconnecting,
                    "home": self.get_home_directory(node),
                    "ports": ports,
                }
                order |= {
                    "gone": limits.scale_silence_timeout(watchdog.GONE_SECONDS),
                    "limits": os.environ.get(limits.VARIABLE, ""),
                    "disk": self._disks,
                    "own clock": self._sets_host_clocks,
                }
                return LaunchPlan(
                    [upload.bundle_harness_for_upload()], "splitbrain.harness.worlds.ssh.watchdog", order
                )

            upload_and_start = functools.partial(program.start, remote, make_launch_plan, self._tell)
            if is_reconnecting:
                return upload_and_start(limits.scale_silence_timeout(watchdog.SILENT_SECONDS))
            try:
                return upload_and_start()
            except ConnectionLost:
                if not reported:  # a host that has never answered is an error at once
                    raise
                return program.retry_on_connection_loss(remote, upload_and_start)

        def connect_to_watchdog(is_reconnecting: bool = True) -> tuple[RemoteProgram, Mapping[str, Any]]:
            relay = start_watchdog_program(is_reconnecting)
            greeting = relay.read_json()
            if "error" in greeting:
                close(relay.channel)
                raise RunEndedOnHostError(greeting["error"])
            return relay, greeting

        try:
            relay, greeting = connect_to_watchdog(is_reconnecting=False)
        except (ConnectionLost, RunEndedOnHostError) as error:
            remote.raise_setup_error(str(error))
        off = greeting["clock"] - time.time()
        if abs(off) > _CLOCK_SECONDS_MAX:
            self._tell(
                f"{remote}: its clock is {abs(off):,.0f} s {'ahead' if off > 0 else 'behind'}, and its log "
                "with it: sudo timedatectl set-ntp true"
            )
        line = WatchdogStream(remote, relay, lambda: connect_to_watchdog()[0], self._report_and_log)
        try:
            read_frame(line.read)
        except EOFError:
            remote.raise_setup_error(f"nothing can be run there: {line.why}")
        self._lines[node] = line
        self._ends[node] = HarnessTunnelEnd(line)
        source_address = self._probe_direct_connection(remote, greeting)
        direct = remote.peer if source_address is not None else None
        self._machines[node] = _HostInfo(
            reported["kind"],
            reported["address"],
            reported["port"],
            greeting,
            direct,
            source_address,
            self._wanted,
        )

    def _record_host_for_cleanup(self, remote: SshConnection) -> None:
        try:
            leftovers.record_host(remote.host)
        except OSError as error:
            self._tell(f"{remote}: it cannot be recorded for `splitbrain clean --machines`: {error}")

    def _probe_direct_connection(self, remote: SshConnection, greeting: Mapping[str, Any]) -> str | None:
        """Test whether this machine can reach the host over plain TCP, without an SSH tunnel.

        Returns the local IP address of the test connection, or None if the test fails. `greeting` is the
        host's first message, which names a test port and a random token. The server on that port must respond
        with the token, which proves that the connection reached this host.
        """
        if remote.peer is None or remote.peer not in greeting["addresses"]:
            return None
        try:
            with socket.create_connection(
                (remote.peer, greeting["door"]), timeout=_DIRECT_CONNECT_SECONDS
            ) as door:
                door.settimeout(limits.scale_silence_timeout(watchdog.SILENT_SECONDS) / 2)
                word = door.recv(len(greeting["word"]), socket.MSG_WAITALL)
                source_address: str = door.getsockname()[0]
        except OSError:
            return None
        return source_address if word.decode(errors="replace") == greeting["word"] else None

    def _report_and_log(self, line: str) -> None:
        self._tell(line)
        with (self._directory / "ssh.log").open("a") as log:
            log.write(f"{time.strftime('%H:%M:%S')} {line}\n")

    async def close(self) -> None:
        if self._closed:
            return
        self._closed = True
        await self._close_client_hosts()
        for uploading in self._agents.values():
            uploading.cancel()  # no-op for finished uploads
            await asyncio.wait([uploading])
        await self._kill_nodes()
        for node in self._ends.keys() - self._hosts.keys():
            self._ends[node].socket.close()
        await asyncio.gather(
            *(
                run_on_thread(end.wait_closed, threads=self._remotes[node].threads)
                for node, end in self._ends.items()
            )
        )
        for remote in self._remotes.values():
            remote.close()
        if self._local is not None:
            await run_on_thread(self._local.wait)  # it exits when its socket closes

    # --- Addresses and files

    def _list_unshared_addresses(self, node: str) -> set[str]:
        """Return the node's IP addresses that no other node has.

        An address that several hosts have belongs to a network within each host, such as Docker's bridge.
        """
        others = {one for other in self.nodes if other != node for one in self._get_reported_addresses(other)}
        return set(self._get_reported_addresses(node)) - others

    def _get_reported_addresses(self, node: str) -> Sequence[str]:
        found: Sequence[str] = self._machines[node].greeting["addresses"]
        return found

    def _find_address(self, node: str) -> str:
        """Return the address at which the other nodes reach this one. Raises SetupError if that is
        ambiguous."""
        remote, dialled = self._remotes[node], self._machines[node].dialled
        if remote.host.address is not None:
            return remote.host.address
        own = sorted(one for one in self._list_unshared_addresses(node) if ":" not in one)
        if dialled in own:
            return dialled
        if len(own) != 1:
            remote.raise_setup_error(
                f"where do the other nodes find it ({', '.join(own) or 'nowhere'})? Say address=... "
                "behind it, in a file for --hosts"
            )
        return own[0]

    def _list_all_addresses(self, node: str) -> set[str]:
        """Return every address at which other nodes may reach the node.

        This includes the configured address, which in a cloud may not be on any of the host's interfaces.
        """
        return self._list_unshared_addresses(node) | {self.address(node)}

    def address(self, node: str) -> str:
        return self._addresses[node]

    def get_home_directory(self, node: str) -> str:
        self._index[node]
        return f"{watchdog.HOMES}/{node}"

    async def write(self, node: str, name: str, data: bytes) -> None:
        self.launch_log.add_file(node, name, data)
        path = f"{self.get_home_directory(node)}/{name}"
        for start in range(0, len(data) or 1, _PIECE_BYTES):
            piece = base64.b64encode(data[start : start + _PIECE_BYTES]).decode()
            request = {"op": "write", "path": path, "data": piece, "more": start > 0}
            await self._hosts[node].request(request)

    async def read(self, node: str, name: str) -> bytes:
        path = f"{self.get_home_directory(node)}/{name}"
        done = await self.run(node, ["cat", path])
        if done.returncode:
            raise FileNotFoundError(path)
        return done.stdout

    # --- Processes

    def build_shell_command(self, node: str) -> str:
        return f"{shlex.join(self._remotes[node].host.build_ssh_command('-t'))} sh"

    def get_python_command(self, node: str) -> Sequence[str]:
        path = "PYTHONPATH=" + ":".join(folder.path for folder in self._machines[node].python_package_bundles)
        return ["env", path, self._remotes[node].host.python]

    async def start(
        self, node: str, argv: Sequence[str], env: Mapping[str, str], user: str | None = None
    ) -> None:
        self.launch_log.add_start(node, argv, env)
        await self._ensure_python_packages_uploaded(node, argv)
        await self._boot_node(node)
        await self._start_process(node, argv, {**self._get_host_environment(node), **env}, user)

    async def run(
        self, node: str, argv: Sequence[str], timeout: float = 10.0, user: str | None = None
    ) -> CommandResult:
        self.launch_log.add_command(node, argv)
        await self._ensure_python_packages_uploaded(node, argv)
        return await self._hosts[node].run(argv, self._get_host_environment(node), timeout, user)

    def _get_host_environment(self, node: str) -> Mapping[str, str]:
        found: Mapping[str, str] = self._machines[node].greeting["environment"]
        return found

    async def _ensure_python_packages_uploaded(self, node: str, argv: Sequence[str]) -> None:
        """Upload the Python packages that the node needs, if the command `argv` is a Python program.

        They are splitbrain's reference system and the packages that the system under test requires. They are
        uploaded only once per node.
        """
        if list(argv[:2]) != list(self.get_python_command(node)[:2]):
            return
        uploading = self._agents.get(node)
        if uploading is None or (uploading.done() and (uploading.cancelled() or uploading.exception())):
            call = run_on_thread(self._upload_python_packages, node, threads=self._remotes[node].threads)
            uploading = self._agents[node] = asyncio.create_task(call)
        await asyncio.shield(uploading)

    def _upload_python_packages(self, node: str) -> None:
        # Use a separate connection, so that a slow upload does not delay the heartbeats.
        remote, order = (
            SshConnection(node, self._remotes[node].host),
            LaunchPlan(self._machines[node].python_package_bundles, compiles=True),
        )
        try:
            program.retry_on_connection_loss(
                remote, lambda: program.start(remote, lambda host: order, self._tell).await_exit()
            )
        finally:
            remote.close()

    # --- Links and clients

    async def cut(self, links: Iterable[Link]) -> None:
        wanted = set(links)
        to_numbered_links(wanted, self._index)  # raises for an unknown link
        done = await asyncio.gather(
            *(self._drop_incoming_packets(node, wanted) for node in self.nodes), return_exceptions=True
        )
        for one in done:
            if isinstance(one, BaseException):
                raise one

    async def count_dropped_packets(self) -> int:
        counts = (self._hosts[node].send_request_for_result({"op": "dropped"}) for node in self.nodes)
        return sum(map(int, await asyncio.gather(*counts)))

    async def _drop_incoming_packets(self, node: str, cut: Set[Link]) -> None:
        """Have the node's firewall drop packets from every sender for which `(sender, node)` is in `cut`."""
        senders = sorted(
            {one for sender, to in cut if to == node for one in self._list_all_addresses(sender)}
        )
        try:
            await self._hosts[node].request(
                {"op": "cut", "from": senders, "probe ports": list(self._probe_ports.values())}
            )
        except InjectionError as error:
            raise InjectionError(f"{self._remotes[node]}: {self._lines[node].why or error}") from error

    async def shape(self, links: Mapping[Link, Shape]) -> None:
        if lacking := self._explain_missing_traffic_shaping():
            raise InjectionError(f"these hosts cannot shape links: {'; '.join(lacking)}")
        to_numbered_links(links, self._index)  # raises for an unknown link

        async def shape_outgoing_links(node: str) -> None:
            shapes: dict[Shape, list[Sequence[str]]] = {}
            for (sender, receiver), shape in self._scale_shapes_to_real_time(links).items():
                if sender == node:
                    shapes.setdefault(shape, []).append(sorted(self._list_all_addresses(receiver)))
            items = [(asdict(shape), receivers) for shape, receivers in shapes.items()]
            try:
                await self._hosts[node].request({"op": "shape", "shapes": items})
            except InjectionError as error:
                raise InjectionError(f"{self._remotes[node]}: {error}") from error

        done = await asyncio.gather(
            *(shape_outgoing_links(node) for node in self.nodes), return_exceptions=True
        )
        for one in done:
            if isinstance(one, BaseException):
                raise one

    def _list_ports_exempt_from_reset(self) -> Sequence[int]:
        """Return the SSH ports of all hosts. The fault that resets TCP connections must spare these ports."""
        own = {machine.port for machine in self._machines.values()}
        return sorted(own | {one.host.port for one in self._remotes.values()})

    def _explain_missing_traffic_shaping(self) -> list[str]:
        """Return one message for each host that cannot delay or drop packets, which says why it cannot."""
        lacking = {node: self._get_unsupported_fault_reasons(node).links for node in self.nodes}
        return [
            f"{self._remotes[node]}: {', and '.join(why)}"
            for node, why in lacking.items()
            if len(why) == shaping.MECHANISMS
        ]

    async def set_clock(self, node: str, skew: Skew) -> None:
        if not self._sets_host_clocks:
            await super().set_clock(node, skew)
        elif lacking := skew.required_capabilities - self.capabilities:
            raise make_unsupported_error(self, *sorted(lacking))
        else:
            await self._hosts[node].request({"op": "date", "offset": skew.offset})

    def _get_unsupported_fault_reasons(self, node: str) -> UnsupportedFaultReasons:
        return UnsupportedFaultReasons(*self._machines[node].greeting["lacking"])

    async def connect(
        self, factory: Callable[[], asyncio.Protocol], node: str, port: int
    ) -> tuple[asyncio.Transport, asyncio.Protocol]:
        loop = asyncio.get_running_loop()
        if (direct := self._machines[node].direct) is not None:
            return await loop.create_connection(factory, direct, port)
        threads = self._remotes[node].threads
        sock = await create_resource_on_thread(
            self._open_tunnel, node, port, undo=socket.socket.close, threads=threads
        )
        try:
            return await loop.create_connection(factory, sock=sock)
        except BaseException:
            sock.close()
            raise

    def _open_tunnel(self, node: str, port: int) -> socket.socket:
        return open_relay_socket(self._remotes[node].open_forwarded_connection(self.address(node), port))

    async def _start_client_host(self, at_node: str | None) -> ClientHostConnection:
        log = self._directory / "clients.log"
        if at_node is not None:
            sock = await run_on_thread(
                self._spawn_client_host, at_node, threads=self._remotes[at_node].threads
            )
            return await ClientHostConnection.from_socket(sock, log, path=())
        for node in self.nodes:
            if self._machines[node].direct != self.address(node):
                self._remotes[node].raise_setup_error(
                    f"clients with sockets of their own do not reach {self.address(node)} from this machine: "
                    "run the harness in the nodes' network, or make them `at` a node"
                )
        ours, theirs = socket.socketpair()
        with theirs, log.open("ab") as file:
            self._local = subprocess.Popen(  # noqa: ASYNC220 (a moment, once)
                [sys.executable, "-P", "-m", client_proxy.MODULE, str(theirs.fileno())],
                env={**os.environ, "PYTHONPATH": str(ROOT)},
                pass_fds=[theirs.fileno()],
                stdin=subprocess.DEVNULL,
                stdout=file,
                stderr=file,
                start_new_session=True,
            )
        return await ClientHostConnection.from_socket(ours, log)

    def _spawn_client_host(self, node: str) -> socket.socket:
        """Start a process in which clients run on the node's machine, and return a socket to it."""
        remote, kind = self._remotes[node], self._machines[node].kind
        order = LaunchPlan([upload.bundle_harness_for_upload()], "splitbrain.harness.worlds.ssh.client_host")
        visit = program.retry_on_connection_loss(
            remote, lambda: program.start(remote, lambda host: order, self._tell)
        )
        return ssh_client_proxy.open_relay_socket(visit, kind, self._directory / "clients.log")
