"""The init of one node: pid 1 of a pid namespace, in a network, mount, uts and ipc namespace of its own.

Rules
-----
1. Everything on the node descends from this process and cannot leave its pid namespace: double-forking,
   setsid and ignoring signals do not help. It reaps every orphan.
2. Signals for all go by kill(-1), which the kernel delivers to every process of the namespace at once; no
   fork in flight escapes it.
3. An answer says what is so, not what was asked: `kill` answers when the last process has been reaped,
   `pause` when no thread is left that could run a step of its program.
4. Requests are answered in order, each before the next is read. The end of a process that was spawned is
   told in between, once: after the answers that came before it, and before the answer of what caused it.

The messages are JSON, one a SEQPACKET datagram:

    {"op": "spawn", "id": 7, "argv": [...], "env": {...}, "user": name or null,
     "alone": whether to kill all others first}
        + two file descriptors, its stdout and stderr
    {"op": "terminate", "id": 7}      SIGTERM to that process
    {"op": "kill", "id": 7}           SIGKILL to that process and its process group
    {"op": "kill"}                    SIGKILL to all
    {"op": "pause"} {"op": "resume"}  SIGSTOP and SIGCONT to all
    {"op": "starve", "scarcity": {...}}    all have that little from now on (`scarcity`)
    {"op": "clock", "skew": {...}}    have the wall clock be so wrong (fields of `worlds.Skew`)
    {"op": "time", "id": 7}           answer carries the time by that process's wall clock, and by the node's
                                      own, in nanoseconds
    {"op": "reset", "peers": [address, ...], "spared": [port, ...]}
                                      answer carries the streams that were ended (`worlds.reset`)
    {"op": "is paused", "id": 7}      answer carries whether that process stands still, if that is known
    {"op": "probe port"}              answer carries the UDP port of `worlds.link_probe`
    {"op": "send probes", "token": ..., "sender": name, "to": [[address, port], ...], "count": 1}
    {"op": "receive probes", "token": ...}    answer carries the number of probes from each sender
    answers  {"ok": true}, with what was asked for as "told", or {"error": "in words"}
    notices  {"ended": 7, "status": wait status, "asked": whether a request caused it,
              "left": names of the processes that it left running}
"""

from __future__ import annotations

import json
import os
import select
import signal
import socket
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import cached_property, partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, NoReturn, Protocol, TypeVar

from splitbrain.harness.worlds import linux, resources
from splitbrain.harness.worlds.links import reset
from splitbrain.harness.worlds.node.link_probe import LinkProbe
from splitbrain.harness.worlds.skew import Skew

if TYPE_CHECKING:
    from pwd import struct_passwd

    from splitbrain.harness.worlds.clocks.node import Clock

MESSAGE_BYTES_MAX = 1 << 20

STOP_TIMEOUT_SECONDS = 5.0
"""How long all threads of a node may take to be seen stopped, or running again; they take milliseconds."""

_Told = TypeVar("_Told")

IGNORED_BY_PYTHON = (signal.SIGPIPE, signal.SIGXFSZ)


Spawn = Callable[[list[str], dict[str, str], list[int]], int]
"""Starts a program with arguments, environment, stdout and stderr; returns its pid."""

SpawnAs = Callable[[str, list[str], dict[str, str], list[int]], int]
"""The same as that user."""


class Damage(Protocol):
    """What a world can do to a node besides, and undo."""

    has_disk: bool
    """Whether this process answers for the node's files: it must not wait for a program to be loaded then."""

    @property
    def has_no_power(self) -> bool:
        """Whether a trap has cut it: who ends then was asked to. So it is until what that took is lost."""
        ...

    def inflict(self, request: dict[str, Any]) -> object:
        """Do what the request says; returns what is to be told. Raises Refused, OSError."""
        ...

    def heal(self) -> None:
        """Undo all of it: the node is about to end."""
        ...


class Refused(Exception):
    """The request cannot be fulfilled; the message goes back as the answer."""


def enter(name: str, directory: str) -> None:
    """Make the calling process (already pid 1 of its namespace) the init of the node. Raises OSError."""
    linux.unshare(linux.CLONE_NEWNET | linux.CLONE_NEWNS | linux.CLONE_NEWUTS | linux.CLONE_NEWIPC)
    linux.mount("proc", "/proc", "proc")
    socket.sethostname(name)
    os.chdir(directory)


def serve(control: socket.socket, spawn_as: SpawnAs | None = None, damage: Damage | None = None) -> NoReturn:
    """Answer requests until the harness is gone; then end, and the node with it."""
    node = _Node(control, spawn_as or _spawn_as, damage)
    wake_read, wake_write = os.pipe()
    os.set_blocking(wake_read, False)
    os.set_blocking(wake_write, False)
    signal.set_wakeup_fd(wake_write, warn_on_full_buffer=False)
    signal.signal(signal.SIGCHLD, lambda signum, frame: None)
    poll = select.poll()
    poll.register(control, select.POLLIN)
    poll.register(wake_read, select.POLLIN)
    while True:
        ready = {fd for fd, _ in poll.poll(node.turn_ms)}
        node.turn()
        if wake_read in ready:
            os.read(wake_read, 4096)
            node.reap()
        if control.fileno() in ready:
            message, fds, _, _ = socket.recv_fds(control, MESSAGE_BYTES_MAX, 2, socket.MSG_CMSG_CLOEXEC)
            if not message:
                node.end()
            try:
                told = node.handle(json.loads(message), fds)
            except (Refused, OSError) as error:
                node.send({"error": str(error)})
            else:
                node.send({"ok": True} if told is None else {"ok": True, "told": told})
            finally:
                for fd in fds:
                    os.close(fd)


class _Node:
    def __init__(self, control: socket.socket, spawn_as: SpawnAs, damage: Damage | None) -> None:
        self._control = control
        self._spawn_as = spawn_as
        self._damage = damage
        self._ids: dict[int, int] = {}  # pid -> id of what was spawned and has not ended
        self._asked: set[int] = set()  # pids whose end was asked for
        self._clock: Clock | None = None  # once it has been off
        self._shortage = resources.Shortage(self._signal_all)

    @property
    def turn_ms(self) -> int | None:
        """After how long `turn` has something to do; None if nothing will be."""
        clock = None if self._clock is None else self._clock.turn_ms
        return min((one for one in (clock, self._shortage.turn_ms) if one is not None), default=None)

    def turn(self) -> None:
        self._shortage.turn()
        if self._clock is not None:
            self._clock.turn()

    def send(self, message: dict[str, Any]) -> None:
        try:
            self._control.send(json.dumps(message).encode())
        except (BrokenPipeError, ConnectionResetError):
            self.end()  # the harness is gone

    def end(self) -> NoReturn:
        if self._damage is not None:
            self._damage.heal()
        os._exit(0)

    def handle(self, request: dict[str, Any], fds: list[int]) -> object:
        """What is to be told besides that it is done."""
        # What has ended before the request was not caused by it.
        self.reap()
        match request["op"]:
            case "spawn":
                if request["alone"]:
                    self._kill_all()
                followed = self._clock is not None and self._clock.is_off
                serves = self._damage is not None and self._damage.has_disk
                spawn: Spawn = spawn_forked if followed or serves else _spawn
                if request["user"] is not None:
                    spawn = partial(self._spawn_as, request["user"])
                made = spawn(request["argv"], request["env"], fds)
                self._ids[made] = request["id"]
                if self._clock is not None and followed:
                    self._clock.accept(made)
            case "terminate":
                pid = self._pid(request["id"])
                if pid is not None:
                    self._asked.add(pid)
                    os.kill(pid, signal.SIGTERM)
            case "kill" if "id" in request:
                pid = self._pid(request["id"])
                if pid is not None:
                    self._asked.add(pid)
                    os.killpg(pid, signal.SIGKILL)
            case "kill":
                self._kill_all()
            case "pause":
                self._shortage.paused = True
                self._signal_all(signal.SIGSTOP)
                # D: deep in the kernel (a slow disk, the wait of vfork for its child, which may be the one
                # that is stopped). With the signal pending, it stops before it is back in its program.
                _await_threads("stopped", lambda state: state in "TtZXD")
            case "resume":
                self._signal_all(signal.SIGCONT)
                _await_threads("running", lambda state: state not in "T")
                self._shortage.paused = False
            case "starve":
                self._shortage.set(resources.Scarcity(**request["scarcity"]))
            case "clock":
                skew = Skew(**request["skew"])
                self._on_clock(lambda clock: clock.set(skew))
            case "time":
                main = self._pid(request["id"])
                return None if main is None else self._on_clock(lambda clock: clock.ask(main))
            case "reset":
                return reset.reset(request["peers"], request["spared"])
            case "is paused":
                return self._is_paused(self._pid(request["id"]))
            case "probe port":
                return self._probe.port
            case "send probes":
                self._probe.send(request["token"], request["sender"], request["to"], request["count"])
            case "receive probes":
                return self._probe.receive(request["token"])
            case _ if self._damage is not None:
                told = self._damage.inflict(request)
                self.reap()  # rule 3: a trap may have sprung before it was cleared
                return told
            case op:
                raise Refused(f"unknown request {op!r}")
        return None

    @cached_property
    def _probe(self) -> LinkProbe:
        return LinkProbe()

    def _is_paused(self, pid: int | None) -> bool | None:
        # A processor limit stops and continues the process by itself, and so does the tracer of its clock.
        if self.turn_ms is not None or (self._clock is not None and self._clock.is_off):
            return None
        states = {state for process, _, state in _threads() if process == str(pid)} - {*"tZXD"}
        return states == {"T"} if states else None

    def _on_clock(self, do: Callable[[Clock], _Told]) -> _Told:
        from splitbrain.harness.worlds.clocks import node, vdso  # few nodes need it, and every one would pay

        if self._clock is None:
            self._clock = node.Clock()
        try:
            return do(self._clock)
        except vdso.Unfit as error:
            raise Refused(str(error)) from error

    def reap(self) -> None:
        """Collect all that have ended; and if that was by a trap, do the rest of the power cut."""
        while self._wait(os.WNOHANG):
            pass
        if self._damage is not None and self._damage.has_no_power:
            self._kill_all()
            for step in ("abort", "lose"):
                self._damage.inflict({"op": step})

    def _wait(self, options: int) -> bool:
        try:
            pid, status = os.waitpid(-1, options)
        except ChildProcessError:
            return False
        if pid == 0:
            return False
        if os.WIFSTOPPED(status):
            if self._clock is not None:
                self._clock.stopped(pid, status)
            return True
        if self._clock is not None:
            self._clock.ended(pid)
        if pid in self._ids:
            asked = pid in self._asked or (self._damage is not None and self._damage.has_no_power)
            self._asked.discard(pid)
            ended = self._ids.pop(pid)
            left = [] if asked else self._left()
            self.send({"ended": ended, "status": status, "asked": asked, "left": left})
        return True

    def _pid(self, process_id: int) -> int | None:
        return next((pid for pid, known in self._ids.items() if known == process_id), None)

    def _left(self) -> list[str]:
        """The names of processes that nobody spawned by a request: what somebody put into the background."""
        spawned = {str(pid) for pid in self._ids}
        names: dict[str, str] = {}
        for pid, thread, state in _threads():
            if pid not in spawned and state != "Z":
                names.setdefault(pid, thread.partition(" ")[2])  # later threads may have names of their own
        return sorted(set(names.values()))

    def _signal_all(self, signum: signal.Signals) -> None:
        if os.getpid() != 1:
            raise Refused("this process has no pid namespace of its own: all would be the whole machine")
        try:
            os.kill(-1, signum)
        except ProcessLookupError:
            pass  # nobody there: true of all of them

    def _kill_all(self) -> None:
        self._asked.update(self._ids)
        self._signal_all(signal.SIGKILL)
        # The orphans of the dead become children of this process: no child left means nobody left.
        while self._wait(0):
            pass
        self._shortage = resources.Shortage(self._signal_all)  # it was theirs, and so was a pause


def _spawn(argv: list[str], env: dict[str, str], fds: list[int]) -> int:
    """Start a program; returns its pid. Raises OSError if there is none."""
    stdout, stderr = fds
    try:
        return os.posix_spawnp(
            argv[0],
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
        return spawn_forked(argv, env, fds)


def spawn_forked(argv: list[str], env: dict[str, str], fds: list[int], **child: Any) -> int:
    """The same, with what `subprocess.Popen` can do to the child before it is the program."""
    import subprocess  # few nodes need it, and every one would pay for it

    stdout, stderr = fds
    process = subprocess.Popen(
        argv,
        env=env,
        stdin=subprocess.DEVNULL,
        stdout=stdout,
        stderr=stderr,
        start_new_session=True,
        **{"preexec_fn": _nothing, **child},
    )
    process.returncode = 0  # its end is seen by `_wait`, like everybody's
    return process.pid


def _nothing() -> None:
    """Has the child forked, so that this process does not stand still until the program is loaded."""


def _spawn_as(user: str, argv: list[str], env: dict[str, str], fds: list[int]) -> int:
    """The same, run by another user: one of a user namespace of its own, whom the kernel takes for the user
    that this process is. So it owns the same files, whoever runs the harness, and is not root."""
    import pwd

    try:
        ids = pwd.getpwnam(user)
    except KeyError:
        raise Refused(f"there is no user {user!r} on this machine") from None

    def become() -> None:
        uid, gid = os.geteuid(), os.getegid()
        linux.unshare(linux.CLONE_NEWUSER)
        for name, content in (
            ("setgroups", "deny"),
            ("uid_map", f"{ids.pw_uid} {uid} 1"),
            ("gid_map", f"{ids.pw_gid} {gid} 1"),
        ):
            Path("/proc/self", name).write_text(content)

    return spawn_forked(argv, {**env, **_home(ids)}, fds, preexec_fn=become)


def spawn_by_root(user: str, argv: list[str], env: dict[str, str], fds: list[int]) -> int:
    """The same where root is root, and can become anybody whom the node knows. The node's files go along."""
    import pwd

    try:
        ids = pwd.getpwnam(user)
    except KeyError:
        raise Refused(f"there is no user {user!r} on the node") from None
    child = os.fork()  # this process may have to answer for the files meanwhile
    if child == 0:
        for folder, folders, files in os.walk("."):
            for name in (".", *folders, *files):
                with suppress(FileNotFoundError):  # the system may run, and its files come and go
                    os.lchown(os.path.join(folder, name), ids.pw_uid, ids.pw_gid)
        os._exit(0)
    os.waitpid(child, 0)
    groups = os.getgrouplist(user, ids.pw_gid)
    return spawn_forked(
        argv, {**env, **_home(ids)}, fds, user=ids.pw_uid, group=ids.pw_gid, extra_groups=groups
    )


def _home(ids: struct_passwd) -> dict[str, str]:
    """What a program finds in its environment of the user who runs it."""
    return {"HOME": ids.pw_dir, "USER": ids.pw_name, "LOGNAME": ids.pw_name}


def _await_threads(what: str, done: Callable[[str], bool]) -> None:
    deadline = time.monotonic() + STOP_TIMEOUT_SECONDS
    while waiting := [(thread, state) for _, thread, state in _threads() if not done(state)]:
        if time.monotonic() > deadline:
            names = ", ".join(f"{thread} (state {state})" for thread, state in waiting)
            raise Refused(f"not {what} after {STOP_TIMEOUT_SECONDS:g} s: {names}")
        time.sleep(0.0002)


def _threads() -> Iterator[tuple[str, str, str]]:
    """Process, name and state (proc(5)) of every thread on the node but this one."""
    for process in Path("/proc").iterdir():
        if process.name.isdigit() and process.name != "1":
            try:
                for task in (process / "task").iterdir():
                    # The name is in parentheses, and may hold any character.
                    head, _, tail = (task / "stat").read_text().rpartition(")")
                    yield process.name, f"{task.name} {head.partition('(')[2]}", tail.split()[0]
            except (FileNotFoundError, ProcessLookupError):
                pass  # it has ended meanwhile
