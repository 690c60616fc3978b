"""The `Cluster` protocol, and the optional features of clusters."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal, Protocol, runtime_checkable

from splitbrain.harness.faults.file_calls import FileCallCount, SyscallFault
from splitbrain.harness.faults.shape import Link, Shape
from splitbrain.harness.worlds.errors import SetupError
from splitbrain.harness.worlds.resources import ResourceLimits
from splitbrain.harness.worlds.skew import Skew

if TYPE_CHECKING:
    import asyncio  # not imported at run time, because every node's init imports this module


ASSERTIONS_VARIABLE = "ANTITHESIS_SDK_LOCAL_OUTPUT"
"""The environment variable that names the file into which an Antithesis SDK writes its assertions."""

DEFAULT_PACKAGES = ("httptools", "msgpack", "msgspec", "sortedcontainers", "uvloop")
"""The Python packages that `Cluster.get_python_command` can import if the system declares none of its own."""


@dataclass(frozen=True, slots=True)
class CommandResult:
    """The exit code and output of a command that `Cluster.run` ran. `returncode` is -N after signal N."""

    returncode: int
    stdout: bytes
    stderr: bytes

    def check(self) -> CommandResult:
        """Return self if the command succeeded. Otherwise raise SetupError with its exit status and
        output."""
        if self.returncode:
            output = (self.stderr or self.stdout).decode(errors="replace").strip()
            raise SetupError(f"exit status {self.returncode}: {output}")
        return self


@dataclass(frozen=True, slots=True)
class Exit:
    """A record of the exit of a node's process."""

    node: str
    status: str
    """How the process exited, such as "exit status 1" or "killed by SIGSEGV"."""
    expected: bool
    """Whether the harness caused the exit, for example with `Cluster.kill` or `Cluster.stop`."""
    lost: bool = False
    """Whether the harness lost contact with the node, so that the state of the process is unknown."""
    was_held: bool = False
    """Whether a goroutine of the process was held, which may have damaged Go's runtime."""
    was_unhealthy: bool = False
    """Whether a supervisor, such as the kubelet, ended the process to restart it after failed probes."""
    unhealthy_between: tuple[float, float] | None = None
    """The event loop's times between which those probes certainly failed. The restart was decided then."""
    returncode: int | None = field(default=None, compare=False)
    """The exit code, or -N after signal N. None if the world does not know it."""


@dataclass(frozen=True, slots=True)
class ProcessUsage:
    """What all processes of a node use. Averages are over the time since the previous measurement."""

    process: int
    """A number that changes when the node's main process is started again."""
    cores: float
    """The average number of threads that ran."""
    waiting: float | None
    """The average number of threads that waited for a processor. None always means not measured."""
    threads: int
    descriptors: int | None
    accepted: int | None
    """The open TCP connections that others have made to the node."""
    cost_seconds: float
    """The processor time that the measurement took."""


@runtime_checkable
class SamplingCluster(Protocol):
    """A cluster that can measure its nodes' processes."""

    def list_sampled_nodes(self) -> Sequence[str]:
        """Return the nodes that can be measured, including services that get no faults."""
        ...

    async def measure_usage(self, node: str) -> ProcessUsage | None:
        """Return the node's usage, or None if its process is not running. Raises InjectionError."""
        ...


DiskCondition = Literal["ordinary", "slow", "stalled", "full", "failing", "read-only"]

CrashStep = Literal["written", "synced", "sent"]
"""The step of persisting a record at which a crash point cuts the power.

- "written": the kernel has the bytes, but may still lose them.
- "synced": the bytes are durable, but the sync has not returned to the process.
- "sent": the sync has returned, and the process has sent the messages that waited for it.
"""


class Cluster(Protocol):
    """The nodes of one run, with the operations to control them and to inject faults.

    Each node has an address, a home directory, a log, and at most one main process, which `start` starts.
    A system adapter typically uses a cluster like this:

        await cluster.write(node, "server.conf", f"bind {cluster.address(node)}".encode())
        await cluster.start(node, ["server", f"{cluster.get_home_directory(node)}/server.conf"], env={})

    A fault method raises InjectionError if `capabilities` lacks the fault. Every world implements this
    protocol, and `splitbrain.harness.worlds.conformance` tests an implementation.
    """

    nodes: tuple[str, ...]
    """The node names: n1, n2, ..."""
    capabilities: frozenset[str]
    """The keys of `CAPABILITIES` that this cluster supports."""
    exits: list[Exit]
    """Every exit of a node's process so far, oldest first."""

    def address(self, node: str) -> str:
        """Return the node's IPv4 address in the cluster's network.

        Use it in the system's configuration and in programs that run inside the cluster. The harness's own
        process cannot reach the node at this address; it must use `connect` or `create_client_in_network`.
        """
        ...

    def get_home_directory(self, node: str) -> str:
        """Return the path of the node's home directory, as seen on the node.

        Its contents survive a kill. It has a subdirectory `data` from the start, to which disk faults apply.
        """
        ...

    def get_python_command(self, node: str) -> Sequence[str]:
        """Return the command that runs Python on the node.

        That Python can import splitbrain, and the packages that the system under test lists in its
        `packages`.
        """
        ...

    async def write(self, node: str, name: str, data: bytes) -> None:
        """Write `data` to the file `name` in the node's home directory. The node's process need not be
        running."""
        ...

    async def read(self, node: str, name: str) -> bytes:
        """Return the contents of the file `name` in the node's home directory.

        Raises FileNotFoundError if the file does not exist.
        """
        ...

    def get_log_path(self, node: str) -> Path:
        """Return the path, on the harness's machine, of the file that collects the output of the node's
        process.

        A process's output is complete by the time its exit is reported. Until then the file may lag behind.
        """
        ...

    async def start(
        self, node: str, argv: Sequence[str], env: Mapping[str, str], user: str | None = None
    ) -> None:
        """Start the node's main process.

        Its environment is the harness's own, plus `env`. Anything that an earlier process left running on the
        node is killed first. Output is appended to the node's log. If `user` is given, the process runs as
        that user, who also becomes the owner of the home directory. The default is root, in worlds that have
        users.

        Raises SetupError if the program does not exist, or if the node's process is already running.
        """
        ...

    async def stop(self, node: str, timeout: float = 10.0) -> None:
        """Send SIGTERM to the node's process and wait up to `timeout` seconds, then `kill` whatever
        remains."""
        ...

    async def kill(self, node: str) -> None:
        """Send SIGKILL to the node's process and all its descendants, and wait until they have exited.

        Does nothing if no process is running.
        """
        ...

    async def pause(self, node: str) -> None:
        """Send SIGSTOP to the node's process and all its descendants, and wait until they have stopped.

        Raises InjectionError if the node's process is not running.
        """
        ...

    async def resume(self, node: str) -> None:
        """Send SIGCONT to all paused processes on the node, if there are any."""
        ...

    def is_process_running(self, node: str) -> bool:
        """Return whether the node's process exists. A paused process counts as running."""
        ...

    async def run(
        self, node: str, argv: Sequence[str], timeout: float = 10.0, user: str | None = None
    ) -> CommandResult:
        """Run a command on the node and wait for it to exit. The node's process need not be running.

        Raises SetupError if the program does not exist. After `timeout` seconds, kills the command and raises
        TimeoutError. `kill` also kills running commands.
        """
        ...

    async def cut(self, links: Iterable[Link]) -> None:
        """Drop all packets on the given directed links, and heal all other links, in one atomic step.

        `cut([("n1", "n2")])` blocks one direction only, and `cut([])` heals the network.
        """
        ...

    async def power_off(self, node: str) -> None:
        """Cut the node's power: all its processes die at once, and unsynced writes are lost or torn.

        `start` powers the node on again, without its connections: a peer gets no FIN, and a reset only when
        it sends something. Does nothing if the node is already down.
        """
        ...

    async def set_crash_point(
        self, node: str, step: CrashStep, record: str, sprung: Callable[[], None] | None = None
    ) -> None:
        """Set a crash point: cut the node's power at an exact moment while it writes data to its disk.

        `step` is the moment, such as "synced" (right after the sync). `record` restricts the crash point to
        one type of data, as the system under test names it; "any" matches all data. The callback `sprung` is
        called after the power was cut. The crash point is removed when the node's current process exits.
        """
        ...

    async def clear_crash_points(self, node: str) -> None:
        """Remove the crash points that `set_crash_point` has set on the node."""
        ...

    async def shape(self, links: Mapping[Link, Shape]) -> None:
        """Make the given directed links lose, delay or otherwise impair packets, and restore all other links.

        `links` maps each link to its impairments. Raises InjectionError if the cluster does not support one
        of them (see `Shape.list_required_capabilities`).
        """
        ...

    async def reset_tcp_connections(self, links: Iterable[Link]) -> int:
        """Reset the established TCP connections between the given pairs of nodes, and return their number.

        Both ends notice the reset at once. New connections are not affected.
        """
        ...

    async def apply_resource_limits(self, node: str, scarcity: ResourceLimits) -> None:
        """Apply resource limits to the processes that are running on the node. `NO_LIMITS` removes the
        limits."""
        ...

    async def set_clock(self, node: str, skew: Skew) -> None:
        """Skew the clocks of all processes on the node, including future ones. `NO_SKEW` removes the skew."""
        ...

    async def read_clock(self, node: str) -> float | None:
        """Return how many seconds the wall clock of the node's process is ahead of the harness's.

        Returns None if the process is not running, is paused, or has a fault that holds a system call.
        """
        ...

    async def wipe(self, node: str) -> None:
        """Empty the node's `data` directory, as if its disk was lost. The node's process must not be
        running."""
        ...

    async def swap_disks_of_nodes(self, node: str, other: str) -> None:
        """Swap the `data` directories of two nodes, as if their disks were swapped. Both must be stopped."""
        ...

    async def set_disk_condition(self, node: str, condition: DiskCondition) -> None:
        """Make the node's disk slow, stalled, full, failing or read-only. "ordinary" restores it."""
        ...

    async def has_written_to_disk(self, node: str) -> bool:
        """Return whether any process on the node has written to the `data` directory, or True if unknown.

        Disk faults affect only that directory, so they have no effect on a system that writes elsewhere.
        """
        ...

    async def inject_bit_rot(self, node: str, record: str, files: Sequence[str] = ("**",)) -> str | None:
        """Simulate bit rot: corrupt data that the node has already synced to its disk.

        `record` is the type of data to corrupt, as the system under test names it, or "any". Some worlds do
        not know which files hold that data. They choose among `files`, which are glob patterns relative to
        the `data` directory. Returns a description of the damage, or None if there is no such data.
        """
        ...

    async def inject_misdirected_write(
        self, node: str, record: str, files: Sequence[str] = ("**",)
    ) -> str | None:
        """Simulate a write that went to the wrong place: move one sector of synced data on top of another.

        Returns a description of the damage, or None if there is too little data. `record` and `files` select
        the data, as for `inject_bit_rot`.
        """
        ...

    async def connect(
        self, factory: Callable[[], asyncio.Protocol], node: str, port: int
    ) -> tuple[asyncio.Transport, asyncio.Protocol]:
        """Open a TCP connection from the harness to a port of the node.

        No network fault affects it, except that one on `client` hits the connections of a workload's clients.

        Like `loop.create_connection`, returns the transport and the protocol that `factory` created. Raises
        OSError if connecting fails, and ConnectionRefusedError if nothing listens. There is no timeout.
        """
        ...

    async def create_client_in_network(
        self, factory: Callable[..., Any], *arguments: Any, at: str | None = None
    ) -> Any:
        """Create the client `factory(*arguments)` inside the cluster's network, and return a proxy for it.

        Use this for client libraries that open their own sockets. Inside the network, both `address` and the
        addresses that the system advertises are reachable. Network faults affect the client as they do
        `connect`, unless `at` names a node, whose links the client then shares.

        Every public method of the proxy is a coroutine function, even if the client's method blocks.
        `factory` must be an importable class or function, and arguments and results must be picklable. The
        client's Refused and Indeterminate exceptions propagate; any other exception becomes `ClientError`.
        """
        ...

    def on_exit(self, callback: Callable[[Exit], None]) -> None:
        """Register a callback to run on the event loop whenever a node's process exits.

        The callback receives the `Exit` record, which is also added to `exits`.
        """
        ...

    def on_violation(self, callback: Callable[[str], None]) -> None:
        """Register a callback to run when the world detects that the system has violated an invariant.

        The callback receives a description of the violation. Only the simulator detects violations. After the
        first one, it freezes all processes.
        """
        ...

    async def close(self) -> None:
        """Kill all processes and release everything that the cluster created. Idempotent."""
        ...


@runtime_checkable
class ClusterWithShell(Protocol):
    """A cluster on whose nodes the user can open a shell."""

    def build_shell_command(self, node: str) -> str:
        """Return a command line that opens a shell on the node. To run another program, replace the final
        `sh`."""
        ...


@runtime_checkable
class FaultVerifyingCluster(Protocol):
    """A cluster that lets the harness verify that an injected fault took effect (`harness.run.audit`).

    It can send test datagrams over its links, and report whether a process is paused.
    """

    async def send_probes(self, token: str, links: Iterable[Link], count: int) -> None:
        """Send `count` datagrams, marked with `token`, over each link. Raises InjectionError on failure."""
        ...

    async def receive_probes(self, token: str) -> Mapping[Link, int]:
        """Return, per link, how many datagrams marked with `token` have arrived since the last call.

        Links on which none arrived are left out.
        """
        ...

    async def is_paused(self, node: str) -> bool | None:
        """Return whether the node's process is stopped, or None if that cannot be determined."""
        ...


@runtime_checkable
class PacketCountingCluster(Protocol):
    """A cluster that can tell whether a cut has stopped any traffic."""

    async def count_dropped_packets(self) -> int:
        """Return how many packets the last `cut` has dropped so far. Raises InjectionError.

        The harness's probes, ARP, ICMP and IGMP do not count.
        """
        ...


@runtime_checkable
class ShapedPacketCountingCluster(Protocol):
    """A cluster in which the system's packets can bypass a shape, although the probes cannot."""

    async def take_shaped_packet_count(self) -> int | None:
        """Return how many of the system's packets were shaped since the last call, or None if unknown."""
        ...


@runtime_checkable
class ClientTrackingCluster(Protocol):
    """A cluster whose clients may bypass their links, as by running a command on a node."""

    def has_used_client_links(self) -> bool:
        """Return whether a client has had a connection, or a process, that a fault on `client` can hit."""
        ...


@runtime_checkable
class ClusterWithSparedServices(Protocol):
    """A cluster that runs parts of the system which are not nodes, and so get no faults."""

    def list_spared_services(self) -> Sequence[str]: ...


@runtime_checkable
class ClusterWithDiskLosses(Protocol):
    """A cluster that can tell what its power cuts have discarded."""

    async def take_disk_loss(self, node: str, *, at_crash_points: bool) -> Mapping[str, Any] | None:
        """Return the summary of a `losses.LossTally` for the cuts since the last call, or None if unknown.

        Crash points and calls of `power_off` are counted apart, because their faults may overlap.
        """
        ...


@runtime_checkable
class ClusterWithVisibleWrites(Protocol):
    """A cluster that sees all files which its nodes write."""

    async def list_unreached_files(self, node: str, seconds: float) -> Sequence[str]:
        """Return some of the files outside `data` that the node has changed in the last real `seconds`."""
        ...


@runtime_checkable
class ClusterWithVisibleSyncs(Protocol):
    """A cluster that sees when its nodes sync their disks."""

    async def has_synced_disk(self, node: str, seconds: float) -> bool:
        """Return whether the node has synced a file in `data` in the last real `seconds`. True if unknown."""
        ...


@runtime_checkable
class ClusterWithSilentKills(Protocol):
    """A cluster whose kernels outlive their nodes, and can be made to forget their connections."""

    async def kill_silently(self, node: str) -> None:
        """Do what `power_off` does, but leave the node's disk alone."""
        ...

    def explain_kept_connections(self, node: str) -> str | None:
        """Return why the node's connections have outlived its last such end, or None if they are gone."""
        ...


@runtime_checkable
class ClusterWithChangingAddresses(Protocol):
    """A cluster whose nodes can return at another address."""

    async def move_to_new_address(self, node: str) -> None:
        """Kill the node without closing its connections, and withdraw its name until its next start.

        `address` then returns the address that it will have. Its files are not affected.
        """
        ...


@dataclass(frozen=True, slots=True)
class DiskLimits:
    """How a node's faulty disk has differed from an ordinary one."""

    refused: Mapping[str, float]
    """The calls that it does not support, each with the real seconds since its first refusal."""
    sees_syncs: bool = True
    """Whether sync(2) and syncfs(2) make data durable."""
    sees_sync_ranges: bool = True
    """False if a sync that may have been an msync(2) of some pages has flushed the whole file."""


@runtime_checkable
class ClusterWithDiskLimits(Protocol):
    """A cluster whose disks may lack something that programs use."""

    async def read_disk_limits(self, node: str) -> DiskLimits: ...


@runtime_checkable
class ClusterWithCommonFiles(Protocol):
    """A cluster whose nodes see each other's changes to files outside their own directories."""

    async def list_exchanged_files(self, seconds: float) -> Sequence[str]:
        """Return some of those that several nodes may have written and read in the last real seconds."""
        ...


@runtime_checkable
class SyscallFaultCluster(Protocol):
    """A cluster that can delay or fail a system call on a node's file, or kill the node at that call.

    Only files in the node's `data` directory are affected. The cluster watches the calls of each node's main
    process and its descendants. Each kind of call, such as "sync", needs its own capability
    (`file_calls.CAPABILITY_BY_CALL`).
    """

    async def count_file_calls(self, node: str) -> Sequence[FileCallCount]:
        """Return how often the node has made each intercepted system call, for each file name pattern.

        A pattern, such as "wal/#.log", stands for all paths that differ only in their numbers.
        """
        ...

    async def arm_syscall_fault(self, node: str, fault: SyscallFault) -> None:
        """Arm a system call fault on the node. A node has one such fault, which fires at most once.

        If the node is down, the fault is armed at its next start. An exit that the fault causes is not
        reported as a crash. Pausing the node, or reading or setting its clock, releases a delayed call early.
        Raises InjectionError if the cluster does not watch this system call.
        """
        ...

    async def disarm_syscall_fault(self, node: str) -> Mapping[str, Any] | None:
        """Disarm the node's system call fault, and release the call that it is delaying, if any.

        Returns None if the fault never fired. Otherwise returns a report with the keys `syscall`, `path` (the
        file) and `after` (seconds from arming to firing). The report also has `held` (seconds) if the call
        was delayed, and `killed` if the fault killed the node.
        """
        ...

    def has_syscall_fault(self, node: str) -> bool:
        """Return whether a system call fault was armed on the node, and has not been disarmed since.

        The result stays true after the fault has fired. `kill`, `stop` and `power_off` disarm the fault. If
        other code takes the node down with one of them, the nemesis that armed the fault therefore gets False
        here, and leaves the restart to that code.
        """
        ...


@runtime_checkable
class CallWatchingCluster(Protocol):
    """A cluster that recognises the requests on its links, and can inject a fault into one of them.

    A call has the fields of `harness.store.calls.Call`. Its times count from the event loop's time `began`.
    """

    async def list_recent_requests(self, seconds: float) -> Sequence[tuple[str, str, str]]:
        """Return the caller, the callee and the name of each kind of request in the last `seconds`."""
        ...

    async def arm_request_fault(self, action: str, links: Sequence[Link], pattern: str) -> None:
        """Hit the next request on `links` whose name matches the shell pattern. This kills no process."""
        ...

    async def fetch_hit_call(self, began: float, *, disarm: bool) -> Mapping[str, Any] | None:
        """Return the call that the fault has hit, or None. Disarming delivers a delayed request."""
        ...

    async def fetch_calls(self, began: float) -> Mapping[str, Any]:
        """Return the fields of a `harness.store.calls.CallRecord`."""
        ...


@runtime_checkable
class OperationFollowingCluster(Protocol):
    """A cluster that notes which of its watched calls carry an operation's ID."""

    async def follow_operation(self, identifier: int) -> None:
        """Look for a nine-digit ID in the calls from now on. Does nothing if no calls are watched."""
        ...


@runtime_checkable
class GoroutineHoldingCluster(Protocol):
    """A cluster that can hold single goroutines of its nodes' Go programs, at the entry of a function.

    A function's name has its package's path and no parentheses, as in "example.com/wal.Log.Save".
    """

    async def explain_why_holds_fail(self, node: str) -> str | None:
        """Return why no program that the node has run can be held, or None if one can."""
        ...

    async def find_functions(self, node: str, word: str) -> Sequence[str]:
        """Return the functions that can be held, and whose names end in `word`, such as "Log.Save"."""
        ...

    async def list_reached_functions(self, node: str, *, forget: bool = False) -> Sequence[str]:
        """Return the program's own functions that have run since the last call with `forget`."""
        ...

    async def hold_goroutines(self, node: str, functions: Sequence[str], seconds: float) -> None:
        """Hold the next goroutine that enters each function for `seconds`, also after a restart.

        A function is armed again `seconds * len(functions)` after its hold has ended.
        """
        ...

    async def release_goroutines(self, node: str) -> Mapping[str, Any] | None:
        """End the node's holds. Return None if no goroutine was held.

        Otherwise return `after` (seconds until the first hold), `functions` (the number of holds at each) and
        `last` (the function of the last hold).
        """
        ...


@runtime_checkable
class ClusterOfExistingNodes(Protocol):
    """A cluster of existing nodes on which the system was already running before the run.

    The harness does not install, start or bootstrap the system, and `start` does nothing. Closing the cluster
    restores the nodes to the state in which they were found.
    """

    run_name: str
    """A name that is unique to this run."""

    async def start_again(self, node: str) -> None:
        """Restart the node with its original command, unless it is running. Raises SetupError on failure."""
        ...


@runtime_checkable
class ClusterWithVisiblePorts(Protocol):
    """A cluster that can tell a server from a worker."""

    async def count_listening_ports(self, node: str) -> int: ...


@runtime_checkable
class ClusterWithWorkingDirectories(Protocol):
    """A cluster that can start processes elsewhere than in their nodes' homes."""

    def start_processes_on_disks(self) -> None:
        """Make `data` the working directory of all later processes and commands, so that faults reach it."""
        ...


@runtime_checkable
class ClusterWithShortHomes(Protocol):
    """A cluster whose `get_home_directory` may depend on the run, and be too long for a Unix socket."""

    def get_short_home_directory(self, node: str) -> str:
        """Return the same directory by its constant path, which nodes and clients in the network can use."""
        ...


@runtime_checkable
class ClusterWithClientHosts(Protocol):
    """A cluster that runs the clients of `create_client_in_network` in shared processes."""

    async def has_frozen_clients(self) -> bool:
        """Return whether such a process no longer responds."""
        ...


@runtime_checkable
class ClusterWithSlowRestarts(Protocol):
    """A cluster whose nodes another program restarts, at a time of its own choice."""

    restart_seconds: float
    """The longest wait for that program. A nemesis's operation may take this much longer."""


@runtime_checkable
class ClusterOfContainers(Protocol):
    """A cluster of existing nodes that can tell how another tool has configured them."""

    async def read_variable(self, node: str, name: str) -> str | None:
        """Return the value of one of the node's environment variables, or None if it is unset or empty."""
        ...

    async def await_port(self, node: str, usual_port: int, timeout: float) -> str | None:
        """Wait until the node listens on a port. Return None if it does, and else say where it listens."""
        ...


@runtime_checkable
class ClusterWithAssertions(Protocol):
    """A cluster that collects the output of the Antithesis SDKs in its nodes' processes."""

    def enable_assertions(self) -> None:
        """Give each process that starts from now on a file for its assertions. Raises SetupError."""
        ...

    async def read_assertion_output(self, node: str) -> Sequence[bytes]:
        """Return the contents of the node's files, including those of processes that were killed."""
        ...
