"""The init of one node: pid 1 of a pid namespace, with its own network, mount, uts and ipc namespaces.

Rules
-----
1. Every process on the node descends from the init and cannot leave its pid namespace, whether it
   double-forks, calls setsid or ignores signals. The init reaps every orphan.
2. Signals for all processes are sent with kill(-1), which the kernel delivers to the whole namespace at once.
   No concurrent fork escapes it.
3. A response is sent only when the request has taken effect: for `kill` when the last process has been
   reaped, and for `pause` when no thread can execute another instruction of its program.
4. Requests are handled one at a time, in order. The exit of a spawned process is reported once, between
   responses: after those that preceded it, and before the response to the request that caused it.

Each message is one JSON object in one SEQPACKET datagram:

    {"op": "spawn", "id": 7, "argv": [...], "env": {...}, "user": name or null,
     "alone": whether to kill all other processes first, "watch": the calls to watch, such as ["sync"],
     "directory": its working directory within the home, or null}
                                      + two file descriptors, its stdout and stderr
    {"op": "terminate", "id": 7}      SIGTERM to that process, or the signal that "signal" names
    {"op": "kill", "id": 7}           SIGKILL to that process and its process group
    {"op": "kill"}                    SIGKILL to all
    {"op": "pause"} {"op": "resume"}  SIGSTOP and SIGCONT to all
    {"op": "halt"}                    pause all, or send SIGKILL if one does not stop soon; "kill" must follow
    {"op": "starve", "scarcity": {...}}    apply resource limits (fields of `worlds.ResourceLimits`)
    {"op": "clock", "skew": {...}}    skew the wall clock (fields of `worlds.Skew`)
    {"op": "speed", "speed": {...}}   run all future processes faster (fields of `skew.ClusterTimeScale`)
    {"op": "host time"}               returns the host's wall clock, in nanoseconds
    {"op": "time", "id": 7}           returns that process's wall clock and the host's, in nanoseconds
    {"op": "reset", "peers": [address, ...], "spared": [port, ...]}
                                      returns the connections that were reset (`links.reset`)
    {"op": "avoid bbr"}               use Reno for new connections, if the network namespace has BBR
    {"op": "is paused", "id": 7}      returns whether that process is stopped, if known
    {"op": "activity", "busy": ns}    returns the processor time, and whether it is more or a thread runs
    {"op": "usage", "id": 7}          returns what all processes use, except commands other than that one
    {"op": "listeners"}               returns the number of listening TCP sockets
    {"op": "arm", "fault": {...}, "watch": as for "spawn"}
                                      set a fault at a system call (fields of `worlds.SyscallFault`)
    {"op": "disarm"}                  returns what that fault did, if it fired
    {"op": "file calls"}              returns the counts of the watched calls (`worlds.FileCallCount`)
    {"op": "disk limits"}             returns the refused calls, and whether sync(2) is seen (`DiskLimits`)
    {"op": "goroutines", "step": ...} "trace" all future processes, or a request to `goroutines.tracer`
    {"op": "probe port"}              returns the UDP port of `node.link_probe`
    {"op": "send probes", "token": ..., "sender": name, "to": [[address, port], ...], "count": 1}
    {"op": "receive probes", "token": ...}    returns the number of probes from each sender
    {"op": "keep assertions"}         returns the SDKs' directory (`node.assertion_files`), relative to home
    {"op": "save assertions"}         returns the name of a file that has their output so far
    responses  {"ok": true}, with any result under "told", or {"error": message}
    notices    {"ended": 7, "status": wait status, "asked": whether a request caused the exit,
                "left": names of the processes that it left running, "held": true if a goroutine was held}
"""

from __future__ import annotations

import json
import os
import select
import shutil
import signal
import socket
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, nullcontext, suppress
from functools import cached_property, partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, NoReturn, Protocol, TypeVar

from splitbrain.harness.faults.file_calls import SyscallFault
from splitbrain.harness.worlds import linux, resources
from splitbrain.harness.worlds.links import reset
from splitbrain.harness.worlds.node import usage
from splitbrain.harness.worlds.node.link_probe import LinkProbe
from splitbrain.harness.worlds.signals import LinuxSignal
from splitbrain.harness.worlds.skew import ClusterTimeScale, Skew

if TYPE_CHECKING:
    from pwd import struct_passwd

    from splitbrain.harness.worlds.clocks.faster import ClockSpeedUpTracer
    from splitbrain.harness.worlds.clocks.node import ClockSkewController
    from splitbrain.harness.worlds.disk.mount import Disk
    from splitbrain.harness.worlds.goroutines.tracer import GoroutineTracer
    from splitbrain.harness.worlds.node.assertion_files import AssertionFiles
    from splitbrain.harness.worlds.node.syscalls import SyscallSupervisor

MESSAGE_BYTES_MAX = 1 << 20

STOP_TIMEOUT_SECONDS = 5.0
"""How long to wait for all threads of a node to stop or continue. It normally takes milliseconds."""

_HALT_SECONDS = 0.5

_Result = TypeVar("_Result")

IGNORED_BY_PYTHON = (LinuxSignal.SIGPIPE, LinuxSignal.SIGXFSZ)


Spawn = Callable[[list[str], dict[str, str], list[int]], int]
"""A function that starts a program, given argv, environment and [stdout, stderr], and returns its pid."""

SpawnAs = Callable[[str, str | None, list[str], dict[str, str], list[int]], int]
"""A `Spawn` whose first arguments are the name of the user to run as, and the working directory."""


class FaultHandler(Protocol):
    """A plug-in for a node's init process that handles the faults specific to one world, such as power
    cuts."""

    has_disk: bool
    """Whether the init serves the node's FUSE file system. If so, it must not block while a program loads."""

    @property
    def disk(self) -> Disk | None: ...

    @property
    def has_no_power(self) -> bool:
        """Whether the node has lost power because an injected crash point has triggered.

        While this is true, the init process does not report exits as crashes. To complete the power cut, the
        init sends this handler the request "lose", which discards the unsynced data.
        """
        ...

    def handle_request(self, request: dict[str, Any]) -> object:
        """Execute a request to inject or heal a fault, and return its result.

        Raises RequestRejected or OSError.
        """
        ...

    def heal(self) -> None:
        """Undo all faults. Called just before the init exits."""
        ...


class RequestRejected(Exception):
    """An error for a request that cannot be fulfilled. Its message is sent as the response."""


def enter_node_namespaces(name: str, directory: str) -> None:
    """Give the calling process the node's own namespaces, host name and working directory.

    The process must already be pid 1 of a new pid namespace. Raises OSError.
    """
    linux.unshare(linux.CLONE_NEWNET | linux.CLONE_NEWNS | linux.CLONE_NEWUTS | linux.CLONE_NEWIPC)
    linux.mount("proc", "/proc", "proc")
    socket.sethostname(name)
    os.chdir(directory)


def serve(
    control: socket.socket,
    spawn_as: SpawnAs | None = None,
    faults: FaultHandler | None = None,
    before_spawn: Callable[[list[str]], None] = lambda texts: None,
) -> NoReturn:
    """Handle requests until the harness disconnects, then exit, which kills the whole node.

    `before_spawn` is called with the arguments and the environment values of each new process.
    """
    node = _InitProcess(control, spawn_as or _spawn_in_user_namespace, faults)
    wake_read, wake_write = os.pipe()
    os.set_blocking(wake_read, False)
    os.set_blocking(wake_write, False)
    signal.set_wakeup_fd(wake_write, warn_on_full_buffer=False)
    signal.signal(signal.SIGCHLD, lambda signum, frame: None)
    # Under `nohup` or `&` these are ignored. Programs would inherit that, and miss such a stop signal.
    for number in (signal.SIGHUP, signal.SIGINT, signal.SIGQUIT):
        if signal.getsignal(number) == signal.SIG_IGN:
            signal.signal(number, lambda signum, frame: None)
    poll = select.poll()
    poll.register(control, select.POLLIN)
    poll.register(wake_read, select.POLLIN)
    while True:
        ready = {fd for fd, _ in poll.poll(node.next_tick_ms)}
        node.tick()
        if wake_read in ready:
            os.read(wake_read, 4096)
            node.reap_children()
        if control.fileno() in ready:
            message, fds, _, _ = socket.recv_fds(control, MESSAGE_BYTES_MAX, 2, socket.MSG_CMSG_CLOEXEC)
            if not message:
                node.exit()
            try:
                request = json.loads(message)
                if request["op"] == "spawn":
                    before_spawn([*request["argv"], *request["env"].values()])
                result = node.handle_request(request, fds)
            except (RequestRejected, OSError) as error:
                node.send({"error": str(error)})
            else:
                node.send({"ok": True} if result is None else {"ok": True, "told": result})
            finally:
                for fd in fds:
                    os.close(fd)


class _InitProcess:
    """The state of a node's init process, with the handlers of the harness's requests."""

    def __init__(self, control: socket.socket, spawn_as: SpawnAs, faults: FaultHandler | None) -> None:
        self._control = control
        self._spawn_as = spawn_as
        self._faults = faults
        self._disk = faults.disk if faults is not None and faults.has_disk else None
        self._ids: dict[int, int] = {}  # pid -> request id, for spawned processes that are alive
        self._expected_exits: set[int] = set()  # pids whose exit was requested
        self._clock: ClockSkewController | ClockSpeedUpTracer | None = (
            None  # created by the first clock request
        )
        self._fast_clock: ClockSpeedUpTracer | None = None  # the same object, if it traces every thread
        self._goroutines: GoroutineTracer | None = None  # the same object, if it also holds goroutines
        self._syscalls: SyscallSupervisor | None = None  # created by the first request that needs it
        self._limiter = resources.ResourceLimiter(self._signal_all_processes)
        self._meter = usage.UsageMeter()

    @property
    def next_tick_ms(self) -> int | None:
        """The milliseconds until `tick` is next due, or None if it has no periodic work."""
        clock = None if self._clock is None else self._clock.next_tick_ms
        return min((one for one in (clock, self._limiter.next_tick_ms) if one is not None), default=None)

    def tick(self) -> None:
        self._limiter.tick()
        if self._clock is not None:
            self._clock.tick()

    def send(self, message: dict[str, Any]) -> None:
        try:
            self._control.send(json.dumps(message).encode())
        except (BrokenPipeError, ConnectionResetError):
            self.exit()  # the harness is gone

    def exit(self) -> NoReturn:
        if self._syscalls is not None:
            self._syscalls.kill_processes_before_exit()
        if self._faults is not None:
            self._faults.heal()
        os._exit(0)

    def handle_request(self, request: dict[str, Any], fds: list[int]) -> object:
        """Execute a request, and return its result, if it has one."""
        if self._syscalls is not None and request["op"] in ("pause", "halt", "clock"):
            with self._syscalls.suspend_holds():
                return self._execute_request(request, fds)
        return self._execute_request(request, fds)

    def _execute_request(self, request: dict[str, Any], fds: list[int]) -> object:
        # Reap first, so that earlier exits are not attributed to this request.
        self.reap_children()
        match request["op"]:
            case "spawn":
                self._spawn_process(request, fds)
            case "terminate":
                pid = self._find_pid(request["id"])
                if pid is not None:
                    self._expected_exits.add(pid)
                    os.kill(pid, signal.Signals[request.get("signal") or "SIGTERM"])
            case "kill" if "id" in request:
                pid = self._find_pid(request["id"])
                if pid is not None:
                    self._expected_exits.add(pid)
                    os.killpg(pid, signal.SIGKILL)
            case "kill":
                self._kill_all_processes()
            case "pause":
                self._pause_all_processes(STOP_TIMEOUT_SECONDS)
            case "halt":
                self._halt_all_processes()
            case "resume":
                self._signal_all_processes(signal.SIGCONT)
                self._await_thread_states("running", lambda state: state not in "T", STOP_TIMEOUT_SECONDS)
                self._limiter.paused = False
            case "starve":
                with self._suspend_opens():  # an open in progress relies on the old limit
                    self._limiter.set_limits(resources.ResourceLimits(**request["scarcity"]))
            case "clock":
                skew = Skew(**request["skew"])
                self._call_clock_controller(lambda clock: clock.set_skew(skew))
            case "speed":
                self._set_clock_speed(ClusterTimeScale(**request["speed"]))
            case "host time":
                return time.time_ns()
            case "time" if self._syscalls is not None and self._syscalls.may_hold_call:
                return None  # a held thread cannot be traced, and a reading must not end the hold
            case "time":
                main = self._find_pid(request["id"])
                return (
                    None if main is None else self._call_clock_controller(lambda clock: clock.read_time(main))
                )
            case "reset":
                return reset.reset_connections(request["peers"], request["spared"])
            case "avoid bbr":
                _replace_bbr()
            case "is paused":
                return self._is_paused(self._find_pid(request["id"]))
            case "activity":
                return _measure_activity(request["busy"])
            case "usage":
                return self._meter.measure(self._ids.keys() - {self._find_pid(request["id"])})
            case "listeners":
                return reset.count_listening_sockets()
            case "arm":
                self._get_or_start_syscall_supervisor(request["watch"]).arm(SyscallFault(**request["fault"]))
            case "disarm":
                outcome = None if self._syscalls is None else self._syscalls.disarm()
                self.reap_children()  # rule 3: the fault may have killed the node
                return outcome
            case "file calls":
                return [] if self._syscalls is None else self._syscalls.list_file_call_counts()
            case "disk limits" if self._disk is not None:
                return {
                    "refused": self._disk.refused.measure_ages(),
                    "sees_syncs": not self._seccomp_obstacle,
                    "sees_sync_ranges": not self._disk.sync_ranges.has_guessed,
                }
            case "goroutines":
                return self._get_or_start_goroutine_tracer().handle_request(request)
            case "probe port":
                return self._link_probe.port
            case "send probes":
                self._link_probe.send(request["token"], request["sender"], request["to"], request["count"])
            case "receive probes":
                return self._link_probe.receive(request["token"])
            case "keep assertions":
                return str(self._assertion_files.output_directory)
            case "save assertions":
                return str(self._assertion_files.save())
            case _ if self._faults is not None:
                result = self._faults.handle_request(request)
                self.reap_children()  # rule 3: a crash point may have triggered before it was cleared
                return result
            case op:
                raise RequestRejected(f"unknown request {op!r}")
        return None

    def _pause_all_processes(self, seconds: float) -> None:
        self._limiter.paused = True
        self._signal_all_processes(signal.SIGSTOP)
        # State D is an uninterruptible wait (a slow disk, or vfork waiting for a stopped child). With the
        # signal pending, such a thread stops before it returns to user space.
        self._await_thread_states("stopped", lambda state: state in "TtZXD", seconds)

    def _halt_all_processes(self) -> None:
        try:
            self._pause_all_processes(_HALT_SECONDS)
        except RequestRejected:
            # One thread receives SIGSTOP for its whole process, and may be unable to act on it. The exits are
            # not awaited, because a thread may be waiting for the disk, which the caller aborts next.
            self._expected_exits.update(self._ids)
            self._signal_all_processes(signal.SIGKILL)

    def _spawn_process(self, request: dict[str, Any], fds: list[int]) -> None:
        if request["alone"]:
            self._kill_all_processes()
        if self._fast_clock is not None:  # not sooner: the probe for a higher speed must fork untraced
            self._fast_clock.enable_tracing_on_fork()
        watch, directory = request.get("watch"), request.get("directory")
        followed = self._clock is not None and self._clock.must_trace_new_children
        spawn: Spawn = _spawn
        if request["user"] is not None:
            spawn = partial(self._spawn_as, request["user"], directory)
        elif followed or self._disk or watch or directory:
            spawn = partial(fork_and_exec, cwd=directory)
        with self._watch_children(request):
            made = spawn(request["argv"], request["env"], fds)
        self._ids[made] = request["id"]
        if self._goroutines is not None:
            self._goroutines.note_spawn(made, is_main=request["alone"])
        if self._clock is not None and followed:
            self._call_clock_controller(lambda clock: clock.trace_new_child(made))

    def _watch_children(self, request: dict[str, Any]) -> AbstractContextManager[None]:
        if not request.get("watch"):
            if self._disk is None or self._seccomp_obstacle:
                return nullcontext()
            return self._get_or_start_syscall_supervisor([]).watch_disk_calls_in_children()
        from splitbrain.harness.worlds.node import descriptors  # imported late: few nodes need it

        program = request["argv"][0]
        if "/" in program:
            program = os.path.join(request.get("directory") or "", program)
        return self._get_or_start_syscall_supervisor(request["watch"]).install_filter_in_children(
            use_high_descriptors=self._disk is None
            and request["user"] is None
            and descriptors.is_go_program(program, request["env"].get("PATH"))
        )

    def _suspend_opens(self) -> AbstractContextManager[None]:
        return nullcontext() if self._syscalls is None else self._syscalls.suspend_opens()

    def _get_or_start_syscall_supervisor(self, calls: list[str]) -> SyscallSupervisor:
        """Return the node's `SyscallSupervisor`, and start it on first use.

        `calls` are the system calls that it watches. They are ignored if it already has some.
        """
        from splitbrain.harness.worlds.node import disk_calls, syscalls  # imported late: few nodes need it

        if self._syscalls is None:
            if self._seccomp_obstacle:
                raise RequestRejected(self._seccomp_obstacle)
            directory = os.path.join(os.getcwd(), "data")
            handler = None if self._disk is None else disk_calls.DiskCalls(self._disk, directory)
            self._syscalls = syscalls.SyscallSupervisor(directory, calls, handler)
        self._syscalls.calls = self._syscalls.calls or calls
        return self._syscalls

    @cached_property
    def _seccomp_obstacle(self) -> str | None:
        from splitbrain.harness.worlds.node import syscalls  # imported late: few nodes need it

        return syscalls.explain_why_unavailable()

    @property
    def _was_killed_at_syscall(self) -> bool:
        return self._syscalls is not None and self._syscalls.has_killed_node

    @cached_property
    def _link_probe(self) -> LinkProbe:
        return LinkProbe()

    @cached_property
    def _assertion_files(self) -> AssertionFiles:
        from splitbrain.harness.worlds.node import assertion_files  # imported late: few nodes need it

        return assertion_files.AssertionFiles(Path("assertions"))  # outside `data`, which a power cut damages

    def _is_paused(self, pid: int | None) -> bool | None:
        # CPU throttling and the clock's tracer also stop and continue the process.
        if self.next_tick_ms is not None:
            return None
        # A thread that has left an uninterruptible wait runs in the kernel until it notices the stop.
        if pid is not None and _is_signal_pending(pid, signal.SIGSTOP):
            return True
        threads = self._list_thread_states()
        states = {state for process, _, state in threads if process == str(pid)} - {*"tZXD"}
        return "T" in states if states and not self._was_killed_at_syscall else None

    def _list_thread_states(self) -> Iterator[tuple[str, str, str]]:
        """Yield the pid, name and state (proc(5)) of each thread on the node.

        A thread that the `ClockSpeedUpTracer` has stopped briefly is reported as running (R), unless it is
        paused or held.
        """
        if self._fast_clock is None:
            yield from _list_threads()
            return
        self.reap_children()  # a signal takes effect only when the tracer passes it on
        for process, thread, state in _list_threads():
            number = int(thread.partition(" ")[0])
            is_brief = state == "t" and number not in self._fast_clock.held_threads
            yield (
                process,
                thread,
                "T" if number in self._fast_clock.paused_threads else "R" if is_brief else state,
            )

    def _await_thread_states(self, what: str, done: Callable[[str], bool], seconds: float) -> None:
        """Wait until the predicate `done` is true for the state of every thread on the node.

        The init's own threads are ignored. A state is a letter from proc(5), such as "T" for stopped. Raises
        RequestRejected on a timeout. `what` names the awaited state in that error's message.
        """
        deadline = time.monotonic() + seconds
        while waiting := [(name, state) for _, name, state in self._list_thread_states() if not done(state)]:
            if time.monotonic() > deadline:
                names = ", ".join(f"{thread} (state {state})" for thread, state in waiting)
                raise RequestRejected(f"not {what} after {seconds:g} s: {names}")
            time.sleep(0.0002)
            if self._clock is not None:
                self.reap_children()  # a traced thread may have the signal for its whole process
            if self._goroutines is not None:
                self._goroutines.tick()  # so may a held one

    def _set_clock_speed(self, speed: ClusterTimeScale) -> None:
        from splitbrain.harness.worlds.clocks import faster  # imported late: few nodes need it

        if self._clock is not self._goroutines or self._ids:
            raise RequestRejected("the speed must be set before the node's first process and clock fault")
        if (why := faster.explain_why_unavailable()) is not None:
            raise RequestRejected(why)
        if self._fast_clock is None:
            self._clock = self._fast_clock = faster.ClockSpeedUpTracer(speed)
        self._fast_clock.speed = speed

    def _get_or_start_goroutine_tracer(self) -> GoroutineTracer:
        from splitbrain.harness.worlds.goroutines import tracer  # imported late: few nodes need it

        if self._goroutines is None:
            if self._clock is not None or self._ids:
                raise RequestRejected("holds must be enabled before the node's first process, speed and skew")
            self._clock = self._fast_clock = self._goroutines = tracer.GoroutineTracer()
        return self._goroutines

    def _call_clock_controller(
        self, action: Callable[[ClockSkewController | ClockSpeedUpTracer], _Result]
    ) -> _Result:
        from splitbrain.harness.worlds.clocks import node, vdso  # imported late: few nodes need it

        if self._clock is None:
            self._clock = node.ClockSkewController()
        try:
            return action(self._clock)
        except vdso.ClockUnsupported as error:
            raise RequestRejected(str(error)) from error

    def reap_children(self) -> None:
        """Reap all child processes that have exited.

        If a crash point has cut the node's power, also kill the remaining processes and discard unsynced
        data. If a fault at a system call has killed the node, wait for all its processes.
        """
        while self._reap_one_child(os.WNOHANG):
            pass
        if self._fast_clock is not None:
            self._fast_clock.resume_stopped_threads()
        if self._syscalls is not None and self._syscalls.has_killed_node:
            self._kill_all_processes()
            self._syscalls.reset_node_killed_flag()
        if self._faults is not None and self._faults.has_no_power:
            self._kill_all_processes()
            for step in ("abort", "lose"):
                self._faults.handle_request({"op": step})

    def _reap_one_child(self, options: int) -> bool:
        try:
            pid, status = os.waitpid(-1, options)
        except ChildProcessError:
            return False
        if pid == 0:
            return False
        if os.WIFSTOPPED(status):
            if self._clock is not None:
                self._clock.handle_ptrace_stop(pid, status)
            return True
        if self._clock is not None:
            self._clock.handle_thread_exit(pid)
        if pid in self._ids:
            asked = pid in self._expected_exits or (self._faults is not None and self._faults.has_no_power)
            asked = asked or (status == signal.SIGKILL and self._was_killed_at_syscall)
            self._expected_exits.discard(pid)
            ended = self._ids.pop(pid)
            left = [] if asked else self._list_background_processes()
            held = {"held": True} if self._goroutines is not None and self._goroutines.has_held else {}
            self.send({"ended": ended, "status": status, "asked": asked, "left": left, **held})
        return True

    def _find_pid(self, process_id: int) -> int | None:
        return next((pid for pid, known in self._ids.items() if known == process_id), None)

    def _list_background_processes(self) -> list[str]:
        """Return the names of the node's processes that the harness did not start directly, such as
        daemons."""
        spawned = {str(pid) for pid in self._ids}
        names: dict[str, str] = {}
        for pid, thread, state in _list_threads():
            if pid not in spawned and state != "Z":
                names.setdefault(pid, thread.partition(" ")[2])  # later threads may have names of their own
        return sorted(set(names.values()))

    def _signal_all_processes(self, signum: signal.Signals) -> None:
        if os.getpid() != 1:
            raise RequestRejected(
                "this process has no pid namespace of its own: it would signal the whole machine"
            )
        try:
            os.kill(-1, signum)
        except ProcessLookupError:
            pass  # no process to signal

    def _kill_all_processes(self) -> None:
        self._expected_exits.update(self._ids)
        self._signal_all_processes(signal.SIGKILL)
        # Orphans are reparented to the init, so when it has no children, the node has no processes.
        while self._reap_one_child(0):
            pass
        with self._suspend_opens():
            pass  # the node's files must not change after the kill
        self._limiter = resources.ResourceLimiter(
            self._signal_all_processes
        )  # limits and a pause end with the processes


def _spawn(argv: list[str], env: dict[str, str], fds: list[int]) -> int:
    """Start a program with posix_spawn and return its pid. Raises OSError if it cannot be executed."""
    stdout, stderr = fds
    try:
        return os.posix_spawnp(
            shutil.which(argv[0], path=env.get("PATH")) or argv[0],  # it would search only the init's PATH
            argv,
            env,
            file_actions=[
                (os.POSIX_SPAWN_OPEN, 0, os.devnull, os.O_RDONLY, 0),
                (os.POSIX_SPAWN_DUP2, stdout, 1),
                (os.POSIX_SPAWN_DUP2, stderr, 2),
            ],
            setsid=True,
            setsigdef=IGNORED_BY_PYTHON,
        )
    except NotImplementedError:  # conda-forge's Python is built without POSIX_SPAWN_SETSID
        return fork_and_exec(argv, env, fds)


def fork_and_exec(argv: list[str], env: dict[str, str], fds: list[int], **child: Any) -> int:
    """Start a program with fork and exec, and return its pid.

    `fds` are its stdout and stderr. The keyword arguments in `child` are passed to `subprocess.Popen`.
    """
    import subprocess  # imported late: few nodes need it

    stdout, stderr = fds
    process = subprocess.Popen(
        argv,
        env=env,
        stdin=subprocess.DEVNULL,
        stdout=stdout,
        stderr=stderr,
        start_new_session=True,
        **{"preexec_fn": _do_nothing, **child},
    )
    process.returncode = 0  # `_reap_one_child` reaps it, so Popen must not
    return process.pid


def _do_nothing() -> None:
    """Do nothing. Passing this function as `preexec_fn` makes Popen use fork instead of vfork.

    vfork would block the init process until the child calls exec.
    """


def _spawn_in_user_namespace(
    user: str, directory: str | None, argv: list[str], env: dict[str, str], fds: list[int]
) -> int:
    """Start a program as `user` without needing privileges, and return its pid.

    The program runs in a new user namespace, in which the init process's uid appears as `user`. It is
    therefore not root, but owns the same files as the init. `fds` are its stdout and stderr.
    """
    import pwd

    try:
        ids = pwd.getpwnam(user)
    except KeyError:
        raise RequestRejected(f"there is no user {user!r} on this machine") from None

    def switch_user() -> None:
        uid, gid = os.geteuid(), os.getegid()
        linux.unshare(linux.CLONE_NEWUSER)
        for name, content in (
            ("setgroups", "deny"),
            ("uid_map", f"{ids.pw_uid} {uid} 1"),
            ("gid_map", f"{ids.pw_gid} {gid} 1"),
        ):
            Path("/proc/self", name).write_text(content)

    return fork_and_exec(
        argv, {**env, **_make_user_environment(ids)}, fds, cwd=directory, preexec_fn=switch_user
    )


def chown_home_and_spawn_as_user(
    user: str, directory: str | None, argv: list[str], env: dict[str, str], fds: list[int]
) -> int:
    """Start a program as `user`, after giving the node's files to that user. Requires real root."""
    import pwd

    try:
        ids = pwd.getpwnam(user)
    except KeyError:
        raise RequestRejected(f"there is no user {user!r} on the node") from None
    child = os.fork()  # the init may have to serve the FUSE file system meanwhile
    if child == 0:
        for parent, subdirectories, files in os.walk("."):
            for name in (".", *subdirectories, *files):
                with suppress(FileNotFoundError):  # a running system creates and deletes files
                    os.lchown(os.path.join(parent, name), ids.pw_uid, ids.pw_gid)
        os._exit(0)
    os.waitpid(child, 0)
    groups = os.getgrouplist(user, ids.pw_gid)
    return fork_and_exec(
        argv,
        {**env, **_make_user_environment(ids)},
        fds,
        cwd=directory,
        user=ids.pw_uid,
        group=ids.pw_gid,
        extra_groups=groups,
    )


def _make_user_environment(ids: struct_passwd) -> dict[str, str]:
    """Return the environment variables that describe a user: HOME, USER and LOGNAME."""
    return {"HOME": ids.pw_dir, "USER": ids.pw_name, "LOGNAME": ids.pw_name}


def _replace_bbr() -> None:
    """Replace BBR, which takes a hold for a slow link, and keeps its backlog until the release is over."""
    setting = Path("/proc/sys/net/ipv4/tcp_congestion_control")
    with suppress(OSError):  # holds work with BBR too, but reorder fewer messages
        if setting.read_text().startswith("bbr"):
            setting.write_text("reno")  # the only algorithm that every namespace may choose


def _is_signal_pending(pid: int, signum: int) -> bool:
    """Return whether the signal was sent to the process, and no thread has received it yet."""
    try:
        status = Path(f"/proc/{pid}/status").read_bytes()
    except (FileNotFoundError, ProcessLookupError):
        return False
    return bool(int(status.rpartition(b"\nShdPnd:")[2].split()[0], 16) >> (signum - 1) & 1)


def _measure_activity(busy_ns: int) -> tuple[int, bool]:
    used_ns = 0
    for pid in usage.list_processes():
        with suppress(OSError):  # the process has exited meanwhile
            used_ns += usage.read_processor_ns(pid)
    return used_ns, used_ns > busy_ns or any(state in "RD" for _, _, state in _list_threads())


def _list_threads() -> Iterator[tuple[str, str, str]]:
    """Yield the pid, name and state (proc(5)) of every thread on the node, except the init's."""
    for pid in os.listdir("/proc"):
        if pid.isdigit() and pid != "1":
            try:
                for task in os.listdir(f"/proc/{pid}/task"):
                    with open(f"/proc/{pid}/task/{task}/stat", "rb", buffering=0) as file:
                        # The name is in parentheses, and may hold any character.
                        head, _, tail = file.read(4096).decode(errors="replace").rpartition(")")
                    yield pid, f"{task} {head.partition('(')[2]}", tail[1]
            except (FileNotFoundError, ProcessLookupError):
                pass  # the process has exited meanwhile
