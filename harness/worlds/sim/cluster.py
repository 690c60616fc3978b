"""The simulated cluster: its hosts, their processes, and the faults that a nemesis can inject.

Rules
-----
1. A node is a host with a disk, a clock and at most one process. The disk and the clock outlive the process.
2. `kill` ends the process, and the host's kernel closes its sockets. `power_off` stops the whole host.
3. A process's log output, stamped with the node's own clock, goes to the node's log. So does the exception
   that ends it.
4. After every callback of a process, the program's `InvariantChecker` checks its invariants. A violation
   freezes all processes. So does an operation that was recorded as `fail` but took effect (`ledger`).
"""

from __future__ import annotations

import asyncio
import logging
import os
import random
import signal
import sys
import traceback
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import redirect_stderr, redirect_stdout
from functools import partial
from pathlib import Path
from types import TracebackType
from typing import Any

from splitbrain.harness.faults.file_calls import SYSCALL_CAPABILITIES
from splitbrain.harness.faults.shape import CLIENT_END
from splitbrain.harness.worlds import (
    CAPABILITIES,
    CommandResult,
    CrashStep,
    DiskCondition,
    Exit,
    InjectionError,
    Link,
    SetupError,
    Shape,
    Skew,
    make_unsupported_error,
)
from splitbrain.harness.worlds.client_side import is_acting_as_client
from splitbrain.harness.worlds.errors import InvariantReport
from splitbrain.harness.worlds.losses import LossTally
from splitbrain.harness.worlds.resources import RESOURCE_CAPABILITIES, ResourceLimits
from splitbrain.harness.worlds.sim.clock import EPOCH_NS, Clock
from splitbrain.harness.worlds.sim.departures import IoFaultInjector
from splitbrain.harness.worlds.sim.disk import Disk
from splitbrain.harness.worlds.sim.hosts import Host
from splitbrain.harness.worlds.sim.ledger import WriteReporter, WriteTracker
from splitbrain.harness.worlds.sim.loop import SimulatedLoop
from splitbrain.harness.worlds.sim.network import Network, ProcessNetwork
from splitbrain.harness.worlds.sim.output import LogFile, LogWriter, use_log_handler
from splitbrain.harness.worlds.sim.process import ExceptionContext, Process, make_harness_context
from splitbrain.harness.worlds.sim.programs import (
    InvariantChecker,
    ProcessInterfaces,
    Program,
    ProtocolTraceRecorder,
    load_program,
)
from splitbrain.harness.worlds.sim.randomness import RandomStream

SIM_CAPABILITIES = frozenset(CAPABILITIES) - {
    *("commands", "clients", "users", "clock reading"),
    *("stalled disk", "disk journal", "goroutine hold", "request faults", "new address", "silent kill"),
    *RESOURCE_CAPABILITIES,
    *SYSCALL_CAPABILITIES,
    *("jitter", "corruption", "bandwidth", "protocols", "message order"),
}

CRASH_EXIT_CODE = 70
"""The exit code of a process that ends with an exception (sysexits.h: EX_SOFTWARE)."""


_CrashPoint = tuple[CrashStep, str, Callable[[], None] | None]


class _Node:
    """The state of one simulated node: its host, disk, clock and current process."""

    def __init__(self, host: Host, disk: Disk, clock: Clock, directory: Path) -> None:
        self.host = host
        self.disk = disk
        self.clock = clock
        self.directory = directory
        self.process: Process | None = None
        self.watch: InvariantChecker | None = None
        self.ended = asyncio.Event()
        self.log: LogFile | None = None
        self.traps: list[_CrashPoint] = []
        self.stop_signal = signal.SIGTERM
        self.lives = 0
        self.losses: dict[bool, LossTally] = {}
        """The losses that were not yet taken, by whether a crash point caused them."""


class SimCluster:
    """A `Cluster` of simulated nodes.

    It does not support running commands on a node. Nor does it support clients that open their own sockets.
    """

    def __init__(
        self,
        loop: SimulatedLoop,
        nodes: Sequence[str],
        directory: Path,
        seed: int,
        departures: IoFaultInjector,
        tells: bool,
    ) -> None:
        """Create the simulated nodes.

        If `tells` is true, a trace of their protocol steps is recorded, provided that the program supports
        it.
        """
        self.nodes = tuple(nodes)
        self.capabilities = SIM_CAPABILITIES
        self.exits: list[Exit] = []
        self.traps_sprung = 0
        """The number of processes that a crash point has ended."""
        self.violation: str | None = None
        self.debug: Callable[[str, BaseException], None] | None = None
        """Gets a description and the exception of the first broken invariant or crash."""
        self.departures = departures
        self._loop = loop
        self._seed = seed
        self._network = Network(loop, seed, departures)
        self._nodes: dict[str, _Node] = {}
        self._exit_callbacks: list[Callable[[Exit], None]] = []
        self._violation_callbacks: list[Callable[[str], None]] = []
        self.watches: dict[type, InvariantChecker] = {}
        """The watch of each program type that has run."""
        self._processes = 0
        self._closed = False
        self._tells = tells
        self._probes: dict[Link, int] = {}
        clocks = RandomStream(seed, "clocks")
        for number, name in enumerate(nodes, 1):
            host = Host(name, f"10.0.{number >> 8}.{number & 255}", number)
            self._network.add(host)
            # Each machine has a different uptime.
            clock = Clock(loop, clocks.draw_integer_below(10**15, number))
            self._nodes[name] = _Node(host, Disk(name, loop, seed, departures), clock, directory / name)
        loop.on_error = self._log_unhandled_exception

    # --- Inspection

    def address(self, node: str) -> str:
        return self._nodes[node].host.address

    def get_python_command(self, node: str) -> Sequence[str]:
        return [sys.executable]

    def get_home_directory(self, node: str) -> str:
        return str(self._ensure_home_directory(node))

    def _ensure_home_directory(self, node: str) -> Path:
        directory = self._nodes[node].directory
        directory.mkdir(parents=True, exist_ok=True)
        return directory

    async def write(self, node: str, name: str, data: bytes) -> None:
        """Write a file, such as a configuration, to the node's home directory on the real file system.

        The file is not on the node's simulated disk.
        """
        path = self._ensure_home_directory(node) / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(data)

    async def read(self, node: str, name: str) -> bytes:
        return (self._ensure_home_directory(node) / name).read_bytes()

    def get_log_path(self, node: str) -> Path:
        return self._ensure_home_directory(node) / "log"

    def is_process_running(self, node: str) -> bool:
        return self._nodes[node].process is not None

    def on_exit(self, callback: Callable[[Exit], None]) -> None:
        self._exit_callbacks.append(callback)

    def on_violation(self, callback: Callable[[str], None]) -> None:
        self._violation_callbacks.append(callback)

    def count_packets_sent(self) -> tuple[int, int]:
        """Return the total numbers of datagrams and of TCP segments sent so far, including the clients'."""
        wires = self._network.list_used_links()
        return sum(wire.datagrams for wire in wires), sum(wire.segments for wire in wires)

    async def send_probes(self, token: str, links: Iterable[Link], count: int) -> None:
        self._probes = {
            link: arrived
            for link in links
            if (arrived := self._network.estimate_delivered_datagrams(link, count))
        }

    async def receive_probes(self, token: str) -> Mapping[Link, int]:
        arrived, self._probes = self._probes, {}
        return arrived

    async def is_paused(self, node: str) -> bool | None:
        process = self._nodes[node].process
        return None if process is None or self.violation is not None else not process.runs

    # --- Processes

    async def start(
        self, node: str, argv: Sequence[str], env: Mapping[str, str], user: str | None = None
    ) -> None:
        at = self._nodes[node]
        if at.process is not None:
            raise SetupError(f"{node} is running already")
        if self._closed:
            raise SetupError(f"{node}: the cluster is closed")
        make = load_program(argv)
        process = at.process = self._create_process(at, argv, env)
        try:
            program = _create_program(process, make)
        except SystemExit as error:  # as argparse does
            process.exit(error.code)
            return
        except Exception as error:
            self._log_crash(process, error)
            process.exit(_get_exit_code(error))
            return
        if hasattr(program, "create_log_handler"):
            use_log_handler(process, program.create_log_handler())
        at.disk.side_files = getattr(program, "side_files", ())
        at.watch = self._get_invariant_checker(program)
        if at.watch is not None:
            at.watch.on_process_start(node, program)
            process.observer = self._make_invariant_check_callback(node, at.watch)
        assert process.network is not None
        ports = ProcessInterfaces(
            at.clock, at.disk.make_process_view(process), process.network, process.random
        )
        self._loop.start(process, self._run_program(process, program, ports))
        if self.violation is not None:
            self._loop.pause(process)

    def _create_process(self, node_state: _Node, argv: Sequence[str], env: Mapping[str, str]) -> Process:
        self._processes += 1
        node_state.lives += 1
        node_state.host.up, node_state.ended, node_state.watch = True, asyncio.Event(), None
        node = node_state.host.name
        process = Process(node, self._processes)
        node_state.log = LogFile(self.get_log_path(node), self._loop)
        process.argv = list(argv[2:] if argv[1] == "-m" else argv[1:])
        process.environ = {**os.environ, **env}
        process.home = self.get_home_directory(node)
        process.random = random.Random(f"{self._seed}/{node}/{node_state.lives}")
        process.wall_ns, process.monotonic_ns = node_state.clock.wall_ns, node_state.clock.monotonic_ns
        process.log = node_state.log.write
        process.network = ProcessNetwork(self._network, node_state.host, process)
        process.ended = lambda status: self._end_process(node, status, expected=process.stopping)
        return process

    async def _run_program(self, process: Process, program: Program, ports: ProcessInterfaces) -> None:
        """Run the program as the process's main task, and exit the process with its result."""
        try:
            code: object = await program(ports)
        except Exception as error:
            self._log_crash(process, error)
            code = _get_exit_code(error)
        process.exit(code)

    def set_stop_signal(self, node: str, name: str) -> None:
        self._nodes[node].stop_signal = signal.Signals[name]

    async def stop(self, node: str, timeout: float = 10.0) -> None:
        at = self._nodes[node]
        process = at.process
        if process is None:
            return
        terminate = process.signals.get(at.stop_signal)
        process.stopping = True
        if terminate is None:
            self._end_process(node, f"killed by {at.stop_signal.name}", expected=True)
            return
        terminate()
        try:
            async with asyncio.timeout(timeout):
                await at.ended.wait()
        except TimeoutError:
            await self.kill(node)

    async def kill(self, node: str) -> None:
        self._end_process(node, "killed by SIGKILL", expected=True)

    async def pause(self, node: str) -> None:
        process = self._nodes[node].process
        if process is None:
            raise InjectionError(f"{node} is not running")
        self._loop.pause(process)

    async def resume(self, node: str) -> None:
        process = self._nodes[node].process
        if process is not None and process.paused and self.violation is None:
            self._loop.resume(process)

    async def run(
        self, node: str, argv: Sequence[str], timeout: float = 10.0, user: str | None = None
    ) -> CommandResult:
        raise SetupError("the sim world cannot run commands, because its processes are simulated")

    async def power_off(self, node: str) -> None:
        at = self._nodes[node]
        if at.host.up:
            self._power_off(at, "power cut", at_crash_point=False)

    async def take_disk_loss(self, node: str, *, at_crash_points: bool) -> Mapping[str, Any] | None:
        return self._nodes[node].losses.pop(at_crash_points, LossTally()).summarize()

    def _power_off(self, node_state: _Node, status: str, *, at_crash_point: bool) -> None:
        self._network.power_off(node_state.host)
        if node_state.process is not None:
            self._loop.kill(node_state.process)
        node_state.disk.tally = node_state.losses.setdefault(at_crash_point, LossTally())
        node_state.disk.cut_power()
        self._end_process(node_state.host.name, status, expected=True)

    def _end_process(self, node: str, status: str, *, expected: bool) -> None:
        """Kill the node's process, if there is one, then clean up after it and report its exit.

        The cleanup runs as harness code, even if the dying process made this call.
        """
        at = self._nodes[node]
        process = at.process
        if process is None:
            return
        at.process = None
        self._loop.kill(process)
        with self._loop.run_as_harness():
            make_harness_context().run(self._clean_up_process, at, process, Exit(node, status, expected))

    def _clean_up_process(self, node_state: _Node, process: Process, record: Exit) -> None:
        if node_state.host.up:
            self._network.close_process_sockets(node_state.host, process)
            node_state.disk.handle_process_death()
        self._clear_crash_points(node_state)
        if node_state.watch is not None:
            node_state.watch.on_process_exit(record.node)
        assert node_state.log is not None
        node_state.log.close()
        node_state.ended.set()
        self.exits.append(record)
        for callback in self._exit_callbacks:
            callback(record)

    # --- Other faults

    async def cut(self, links: Iterable[Link]) -> None:
        self._network.cut(self._check_links(list(links)))

    async def shape(self, links: Mapping[Link, Shape]) -> None:
        self._check_links(links)
        if (
            missing := frozenset[str]().union(*(one.list_required_capabilities() for one in links.values()))
            - self.capabilities
        ):
            can = ", ".join(CAPABILITIES[name] for name in sorted(missing))
            raise InjectionError(f"the sim world cannot {can}")
        self._network.shape(links)

    async def apply_resource_limits(self, node: str, scarcity: ResourceLimits) -> None:
        raise make_unsupported_error(self, *RESOURCE_CAPABILITIES)

    async def reset_tcp_connections(self, links: Iterable[Link]) -> int:
        return self._network.reset_connections(self._check_links(set(links)))

    def _check_links(self, links: Collection[Link]) -> Collection[Link]:
        """Return `links` after checking that they all exist. Raises InjectionError."""
        ends = {*self._nodes, CLIENT_END}
        for source, target in links:
            if source == target or source not in ends or target not in ends:
                raise InjectionError(f"there is no link from {source} to {target}")
        return links

    async def set_clock(self, node: str, skew: Skew) -> None:
        """Skew the node's clock. Raises InjectionError unless exactly the wall clock has jumped."""
        clock = self._nodes[node].clock
        before_ns = clock.monotonic_ns()
        clock.set_skew(skew)
        if jump_ns := clock.monotonic_ns() - before_ns:
            raise InjectionError(f"a clock fault moved the monotonic clock of {node} by {jump_ns / 1e9:g} s")
        if error_ns := clock.wall_ns() - (EPOCH_NS + self._loop.now_ns + skew.compute_offset_ns(0)):
            raise InjectionError(f"the wall clock of {node} is {error_ns / 1e9:g} s from its recorded skew")

    async def wipe(self, node: str) -> None:
        self._nodes[node].disk.wipe()

    async def swap_disks_of_nodes(self, node: str, other: str) -> None:
        self._nodes[node].disk.swap_contents_with(self._nodes[other].disk)

    async def set_disk_condition(self, node: str, condition: DiskCondition) -> None:
        if condition == "stalled":
            raise make_unsupported_error(self, "stalled disk")
        self._nodes[node].disk.condition = condition

    async def has_written_to_disk(self, node: str) -> bool:
        return True  # a simulated process has no other disk

    async def inject_bit_rot(self, node: str, record: str, files: Sequence[str] = ("**",)) -> str | None:
        disk = self._nodes[node].disk
        for name in self._list_files_with_record_type(node, record):
            if (where := disk.inject_bit_rot(name)) is not None:
                return f"byte {where} of {name}"
        return None

    async def inject_misdirected_write(
        self, node: str, record: str, files: Sequence[str] = ("**",)
    ) -> str | None:
        disk = self._nodes[node].disk
        for name in self._list_files_with_record_type(node, record):
            if (moved := disk.inject_misdirected_write(name)) is not None:
                return f"the sector of byte {moved[0]} of {name} is at byte {moved[1]}"
        return None

    def _list_files_with_record_type(self, node: str, record: str) -> list[str]:
        """Return the names of the node's files that store a given type of record.

        `record` is the name of the type, as the simulated program defines it, or "any" for all files.
        """
        at = self._nodes[node]
        return [
            name
            for name in at.disk.list_file_names()
            if record == "any"
            or (at.watch is not None and record in at.watch.classify_records(node, name, b""))
        ]

    async def set_crash_point(
        self, node: str, step: CrashStep, record: str, sprung: Callable[[], None] | None = None
    ) -> None:
        at = self._nodes[node]
        if at.process is None:
            raise InjectionError(f"{node} is not running")
        at.traps.append((step, record, sprung))
        at.disk.on_step = partial(self._trigger_matching_crash_points, node)

    async def clear_crash_points(self, node: str) -> None:
        self._clear_crash_points(self._nodes[node])

    def _trigger_matching_crash_points(self, node: str, step: CrashStep, file: str, data: bytes) -> None:
        """Cut the node's power if one of its crash points matches the current write and its stage.

        The node is writing `data` to `file`. `step` is the stage that the write has reached, such as
        "written" or "synced".
        """
        at = self._nodes[node]
        records = frozenset() if at.watch is None else at.watch.classify_records(node, file, data)
        reached = [trap for trap in at.traps if trap[1] in ("any", *records)]
        self._trigger_crash_points(at, [trap for trap in reached if trap[0] == step])
        if step == "synced" and any(trap[0] == "sent" for trap in reached):
            # The process reacts to the sync within this callback, so the next one runs after its sends.
            with self._loop.run_as_harness():
                make_harness_context().run(
                    self._loop.call_soon, self._trigger_post_send_crash_points, at, reached
                )

    def _trigger_post_send_crash_points(self, node_state: _Node, reached: Sequence[_CrashPoint]) -> None:
        self._trigger_crash_points(
            node_state, [trap for trap in reached if trap[0] == "sent" and trap in node_state.traps]
        )

    def _trigger_crash_points(self, node_state: _Node, crash_points: Sequence[_CrashPoint]) -> None:
        if crash_points:
            self.traps_sprung += node_state.process is not None
            status = f"power cut when {crash_points[0][1]} was {crash_points[0][0]}"
            self._power_off(node_state, status, at_crash_point=True)
        for _, _, sprung in crash_points:
            if sprung is not None:
                with self._loop.run_as_harness():
                    make_harness_context().run(sprung)

    def _clear_crash_points(self, node_state: _Node) -> None:
        node_state.traps.clear()
        node_state.disk.on_step = None

    # --- Clients

    async def connect(
        self, factory: Callable[[], asyncio.Protocol], node: str, port: int
    ) -> tuple[asyncio.Transport, asyncio.Protocol]:
        address = (self.address(node), port)
        source = self._network.clients if is_acting_as_client() else self._network.outside
        transport, protocol = await self._network.connect(source, factory, address)
        assert isinstance(protocol, asyncio.Protocol)
        return transport, protocol

    async def read_clock(self, node: str) -> float | None:
        raise InjectionError("the sim world does not read clocks: they have exactly the skew that was set")

    async def create_client_in_network(
        self, factory: Callable[..., Any], *arguments: Any, at: str | None = None
    ) -> Any:
        raise SetupError(f"the sim world cannot {CAPABILITIES['clients']}: connect with `cluster.connect`")

    def list_protocol_events(self) -> Sequence[Mapping[str, Any]]:
        return [
            step
            for one in self.watches.values()
            if isinstance(one, ProtocolTraceRecorder)
            for step in one.get_trace()
        ]

    async def close(self) -> None:
        if not self._closed:
            self._closed = True
            for node in self.nodes:
                self._end_process(node, "killed by SIGKILL", expected=True)

    # --- Invariant checks and error reports

    def _get_invariant_checker(self, program: Any) -> InvariantChecker | None:
        """Return the program's invariant checker, or None if it has none.

        All programs of the same class share one checker, which is created on first use.
        """
        make = getattr(program, "watch", None)
        if make is None:
            return None
        kind = type(program)
        if kind not in self.watches:
            watch = self.watches[kind] = make()
            if self._tells and isinstance(watch, ProtocolTraceRecorder):
                watch.start_trace(self._loop.time)
            if isinstance(watch, WriteReporter):
                watch.report_to(WriteTracker(self._report_violation_soon))
        return self.watches[kind]

    def _make_invariant_check_callback(self, node: str, checker: InvariantChecker) -> Callable[[], None]:
        observe = checker.check_invariants_after_step

        def check_invariants() -> None:
            try:
                observe(node)
            except Exception as error:
                text = f"{error} (seen on {node})"
                if name := getattr(error, "invariant", None):
                    text = InvariantReport(text, str(name), str(getattr(error, "node", None) or node))
                    text.place = getattr(error, "place", None)
                self._debug_once(text, error)
                self._report_violation(text)

        return check_invariants

    def _debug_once(self, title: str, error: BaseException) -> None:
        debug, self.debug = self.debug, None
        if debug is not None:
            debug(title, error)

    def _report_violation_soon(self, description: str) -> None:
        """Schedule the report of an invariant violation for after the current callback.

        The report must run as harness code, and the current callback may belong to a simulated process.
        """
        with self._loop.run_as_harness():
            self._loop.call_soon(self._report_violation, description, context=make_harness_context())

    def _report_violation(self, description: str) -> None:
        if self.violation is not None:
            return
        self.violation = description
        for at in self._nodes.values():
            if at.process is not None:
                at.process.observer = None
                self._loop.pause(at.process)
        for callback in self._violation_callbacks:
            callback(description)

    def _log_crash(self, process: Process, error: BaseException) -> None:
        """Write the exception that ended a process to its log."""
        cause = error
        while cause.__cause__ is not None:
            cause = cause.__cause__
        self._debug_once(f"{process.name} has crashed: {type(cause).__name__}: {cause}", cause)
        if getattr(error, "code", None) is None:
            process.log(
                "".join(
                    traceback.format_exception(
                        error.with_traceback(_strip_simulator_frames(error.__traceback__))
                    )
                )
            )
        else:
            process.log(f"{error}\n")

    def _log_unhandled_exception(self, process: Process | None, context: ExceptionContext) -> None:
        error = context.get("exception")
        lines = [f"{context['message']}\n"]
        if isinstance(error, BaseException):
            lines += traceback.format_exception(error)
        if process is None or not process.alive:
            logging.getLogger("harness.sim").error("%s", "".join(lines))
        else:
            process.log("".join(lines))


def _create_program(process: Process, make: Callable[[], Program]) -> Program:
    """Call the program's factory with the process's environment, and with its log as stdout and stderr."""
    log = LogWriter(process)
    harness, os.environ = os.environ, process.environ  # type: ignore[assignment]
    try:
        with redirect_stdout(log), redirect_stderr(log):
            return make()
    finally:
        os.environ = harness  # noqa: B003 (it is the same as before)


def _strip_simulator_frames(trace: TracebackType | None) -> TracebackType | None:
    """Strip the simulator's frames from the start of a traceback."""
    own = trace
    while own is not None and Path(own.tb_frame.f_code.co_filename).parent == Path(__file__).parent:
        own = own.tb_next
    return own or trace


def _get_exit_code(error: Exception) -> int:
    code = getattr(error, "code", None)
    return code if isinstance(code, int) else CRASH_EXIT_CODE
