"""Stays on a host for as long as a run does, while connections come and go: its dead man's switch.

Theory of operation
-------------------
`main` is what `boot` hands over to, in a process that lives as long as one SSH connection:

    sshd ── main, a relay ── keeper (a daemon) ── init of the node (`node`), pid 1 of all that runs there

The keeper holds one end of a stream that outlasts its connections (`lasting`); the harness has the other.
What goes over it is between the harness and the init. Where the harness gives no sign for `GONE_SECONDS`,
the keeper closes the init's stream: the init heals what it damaged and ends, and the kernel ends all that
runs below it. The keeper removes the node's files, and ends, too.

Neither needs the other for that: an init whose keeper was killed sees the end of its stream.

One run has a host at a time: systems listen on fixed ports. A run whose harness is silent gives way to the
next one.

`main` is told `{"run": name, "again": whether the keeper must be there, "home": path, "ports": those of SSH,
"gone": seconds, "disk": whether it can be harmed, "own clock": whether the host's own one is to be set}`. It
answers with a line of JSON: `{"error": words}`, or what `_greeting` has. From then on it only relays.
"""

from __future__ import annotations

import fcntl
import io
import json
import os
import select
import shutil
import signal
import socket
import threading
import time
import traceback
from pathlib import Path
from typing import Any, NoReturn

from splitbrain.harness.worlds import linux
from splitbrain.harness.worlds.ssh import abilities, boot, firewall, node
from splitbrain.harness.worlds.ssh.resumable_stream import Lasting

RUN_FOLDER = "/run/splitbrain"
SOCKET = f"{RUN_FOLDER}/keeper"
_LOCK = f"{RUN_FOLDER}/lock"
"""Held by the keeper for as long as it lives."""
HOMES = "/var/lib/splitbrain"
"""Where each node has its home."""

SIGN_SECONDS = 1.0
"""How often each end gives a sign of life."""
SILENT_SECONDS = 5.0
"""After so long without any, a connection is given up."""
GONE_SECONDS = 15.0
"""After so long without a connection, so is the other end."""

_CHUNK_BYTES = 1 << 16
_WAITING_BYTES_MAX = 64 << 20
"""Beyond this, whoever writes has to wait until the harness is there again."""
_DOOR_SECONDS = 60.0
"""So long after this host another one may be ready."""
_TAKE_OVER_SECONDS = 45.0
"""How long a run that was given up may take to end, with whatever its system has on the disk."""


class Refused(SystemExit):
    """The run cannot have this host. The message says why."""


# --- What any program of a run does ------------------------------------------------------------------------


def end_with_run() -> None:
    """Have this process end as soon as the keeper does, whatever it waits for: its connection may be one of
    which nobody has told that it is lost."""

    def watch() -> None:
        fcntl.flock(os.open(_LOCK, os.O_RDONLY), fcntl.LOCK_SH)
        os._exit(0)

    threading.Thread(target=watch, daemon=True).start()


# --- The relay ---------------------------------------------------------------------------------------------


def main(control: io.FileIO, order: dict[str, Any]) -> None:
    """Bring the harness and the keeper together, for as long as this connection lasts."""
    try:
        if order["again"] and not os.path.exists(_LOCK):
            raise Refused("the host was started anew")
        greeting = {} if order["again"] else _begin(order)
        keeper = _dial(order["run"])
    except (Refused, OSError) as error:
        _say({"error": str(error)})
        return
    end_with_run()
    _say(greeting)
    threading.Thread(target=_carry, args=(control.fileno(), keeper.fileno()), daemon=True).start()
    _carry(keeper.fileno(), 1)


def _say(message: dict[str, Any]) -> None:
    _write(1, json.dumps(message).encode() + b"\n")


def _carry(source: int, target: int) -> None:
    try:
        while data := os.read(source, _CHUNK_BYTES):
            _write(target, data)
    except OSError:
        pass
    os._exit(0)  # with one direction the other ends, too: the harness dials anew, or is gone


def _write(target: int, data: bytes) -> None:
    while data:
        data = data[os.write(target, data) :]


def _dial(run: str) -> socket.socket:
    """A connection to the run's keeper. Raises Refused if it has ended."""
    sock = socket.socket(socket.AF_UNIX)
    try:
        sock.connect(SOCKET)
        sock.sendall(run.encode().ljust(_NAME_BYTES))
        answer = sock.recv(1)
    except OSError:
        answer = b""
    if answer != _WELCOME:
        raise Refused("the run has ended there: nobody heard from the harness")
    return sock


def _begin(order: dict[str, Any]) -> dict[str, Any]:
    """Start the run's keeper; returns what the harness should know of this host."""
    lock = take_over(order["run"])
    for run in firewall.runs():
        node.heal(run)  # its keeper and its init were both killed
    boot.tidy()
    listener = socket.socket(socket.AF_UNIX)
    Path(SOCKET).unlink(missing_ok=True)
    listener.bind(SOCKET)
    listener.listen()
    read, write = os.pipe()
    if os.fork() == 0:
        os.setsid()
        if os.fork() == 0:
            os.close(read)
            _live(order, listener, lock, write)
        os._exit(0)
    os.wait()
    os.close(write)
    os.close(lock)
    listener.close()
    with os.fdopen(read) as said:
        failure = said.read()
    if failure:
        raise Refused(failure)
    return _greeting(order["own clock"])


def take_over(run: str) -> int:
    """The lock of this host, once a run whose harness is gone has ended. Raises Refused if another one has
    it, or if it does not end."""
    os.makedirs(RUN_FOLDER, exist_ok=True)
    deadline = time.monotonic() + _TAKE_OVER_SECONDS
    while time.monotonic() < deadline:
        lock = os.open(_LOCK, os.O_RDWR | os.O_CREAT, 0o600)
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            if os.path.exists(_LOCK) and os.path.samestat(os.fstat(lock), os.stat(_LOCK)):
                return lock  # and not one that `sweep` has removed meanwhile
        except BlockingIOError:
            _ask(run)
        os.close(lock)
        time.sleep(0.05)
    raise Refused(f"the run before it does not end: see {RUN_FOLDER}/log there")


def _ask(run: str) -> None:
    """Ask the keeper for its host. Raises Refused if it says no; else the lock has to be tried again."""
    with socket.socket(socket.AF_UNIX) as sock:
        try:
            sock.connect(SOCKET)
            sock.sendall(f"{_NEXT}{run}".encode().ljust(_NAME_BYTES))
            answer = sock.recv(1)
        except OSError:
            return  # it is beginning, or ending
    if answer == _SAME:
        raise Refused("it is the same host as another node's")
    if answer == _BUSY:
        raise Refused("another run has it: wait for its end")


def _greeting(own_clock: bool) -> dict[str, Any]:
    """What this host is like; and a door, which tells the harness whether it gets here without SSH."""
    lacking = abilities.lacking(own_clock)
    door = socket.create_server(("", 0))
    word = os.urandom(8).hex()
    threading.Thread(target=_open_door, args=(door, word), daemon=True).start()
    return {
        "addresses": node.addresses(),
        "lacking": lacking,
        "clock": time.time(),
        "environment": {name: os.environ[name] for name in ("PATH", "HOME", "LANG") if name in os.environ},
        "door": door.getsockname()[1],
        "word": word,
    }


def _open_door(door: socket.socket, word: str) -> None:
    """To the harness and to other nodes, until nobody has come for a while."""
    door.settimeout(_DOOR_SECONDS)
    with door:
        while True:
            try:
                with door.accept()[0] as visitor:
                    visitor.sendall(word.encode())
            except TimeoutError:
                return
            except OSError:
                pass  # it has gone again


# --- The keeper --------------------------------------------------------------------------------------------

_NAME_BYTES = 32
"""How long the name of a run is, on the keeper's socket."""
_NEXT = "next "
"""Before the name of a run that wants this host."""
_WELCOME = b"+"
_BUSY = b"-"
_SAME = b"="
_PERHAPS = b"?"
"""The run is ending, or its harness has no connection at the moment: ask again."""
_ENDING_SECONDS = 0.02
_COMPLAINT_BYTES_MAX = 4096


def _live(order: dict[str, Any], listener: socket.socket, lock: int, said: int) -> NoReturn:
    """Begin the node, and keep it until the harness is gone. `said`: what keeps it from beginning."""
    home = Path(order["home"])
    try:
        _let_go(keep=(listener.fileno(), lock, said))
        claim_homes()
        empty(HOMES)  # of a run whose keeper was killed
        (home / "data").mkdir(parents=True)
        init, stream, complaints = _start_init(order)
    except OSError as error:
        os.write(said, str(error).encode())
        os._exit(1)
    os.close(said)
    keeper = _Keeper(order["run"], order["gone"], listener, stream, complaints)
    try:
        keeper.serve()
    except Exception:
        traceback.print_exc()
    ending = threading.Thread(target=_clean_up, args=(init, order["run"]))
    keeper.take_leave(ending)
    Path(SOCKET).unlink(missing_ok=True)
    os._exit(0)


def claim_homes() -> None:
    """As long as this process lives and the folder is there. Hosts may share a disk, as containers do, and
    would empty each other's homes."""
    os.makedirs(HOMES, exist_ok=True)
    try:
        fcntl.flock(os.open(HOMES, os.O_RDONLY), fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        raise OSError(f"it shares {HOMES} with another node's host: each needs its own") from None


def empty(folder: str) -> None:
    """Remove what is in it, as far as nobody writes there any more. The folder may be a mount point."""
    for entry in os.scandir(folder):
        if entry.is_dir(follow_symlinks=False):
            shutil.rmtree(entry.path, ignore_errors=True)
        else:
            os.unlink(entry.path)


def _clean_up(init: int, run: str) -> None:
    """Once the init's stream has ended."""
    _await_end(init)
    node.heal(run)  # if the init could not
    shutil.rmtree(HOMES, ignore_errors=True)


def _let_go(keep: tuple[int, ...]) -> None:
    """Of the connection by which it was started."""
    os.chdir("/")
    null = os.open(os.devnull, os.O_RDWR)
    log = os.open(f"{RUN_FOLDER}/log", os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
    for fd, target in ((0, null), (1, null), (2, log)):
        os.dup2(target, fd)
    for name in os.listdir("/proc/self/fd"):
        if int(name) > 2 and int(name) not in keep:
            try:
                os.close(int(name))
            except OSError:
                pass  # that of the listing itself


def _start_init(order: dict[str, Any]) -> tuple[int, socket.socket, int]:
    """Start the node's init; its pid, its stream, and where it complains."""
    ours, theirs = socket.socketpair()
    complaints, complain = os.pipe()
    own = os.open("/proc/self/ns/pid", os.O_RDONLY)
    linux.unshare(linux.CLONE_NEWPID)
    pid = os.fork()
    if pid == 0:
        os.dup2(theirs.fileno(), 0)
        os.dup2(theirs.fileno(), 1)
        os.dup2(complain, 2)
        os.closerange(3, os.sysconf("SC_OPEN_MAX"))
        try:
            node.live(order["run"], order["home"], order["ports"], order["disk"])
        except OSError as error:
            os.write(2, str(error).encode())
        except BaseException:
            traceback.print_exc()
        os._exit(1)
    linux.setns(own, linux.CLONE_NEWPID)
    os.close(own)
    os.close(complain)
    theirs.close()
    return pid, ours, complaints


def _await_end(init: int) -> None:
    deadline = time.monotonic() + SILENT_SECONDS
    while os.waitpid(init, os.WNOHANG) == (0, 0):
        if time.monotonic() > deadline:
            os.kill(init, signal.SIGKILL)
        time.sleep(0.01)


class _Keeper:
    """Carries the stream between the init and whichever connection there is. Nothing that it does may block:
    each of the two may wait until the other has been heard."""

    def __init__(
        self, run: str, gone: float, listener: socket.socket, stream: socket.socket, complaints: int
    ) -> None:
        self._run = run
        self._gone = gone
        self._listener = listener
        self._stream: socket.socket | None = stream
        stream.setblocking(False)
        self._unheard = b""
        """What the init has not taken yet: requests, each of which waits for its answer."""
        self._complaints: int | None = complaints
        self._said = b""
        """The last that the init complained of."""
        self._line = Lasting()
        self._harness: socket.socket | None = None
        self._met = False
        """Whether it ever had a connection."""
        self._unsent = b""
        """What the connection has not taken yet."""
        self._heard = self._signed = time.monotonic()
        """When the harness gave its last sign, and when this end did."""
        self._wanted = False
        """Whether the next run waits for this host."""

    def serve(self) -> None:
        """Until the harness is gone, or the init."""
        while self._line.ended is None and self._stream is not None and not self._wanted:
            self._turn(SIGN_SECONDS)
            if self._silence() > self._gone:
                self._hang_up()
                return

    def take_leave(self, ending: threading.Thread) -> None:
        """End the init's stream, and do not leave the harness alone until all is over. Then tell it so, and
        why if it did not ask for it: it hangs up."""
        self._part()
        ending.start()
        goes_on = True
        while goes_on:
            goes_on = ending.is_alive()
            self._turn(_ENDING_SECONDS)  # once more afterwards: the init may have complained
        self._line.end(self._said.decode(errors="replace").strip())
        deadline = time.monotonic() + SILENT_SECONDS
        while (self._harness is not None or not self._met) and time.monotonic() < deadline:
            self._turn(_ENDING_SECONDS)

    def _silence(self) -> float:
        return time.monotonic() - self._heard

    def _turn(self, seconds: float) -> None:
        """Hear and say what there is, or wait for so long."""
        ready = self._await_any(seconds)
        if self._complaints in ready:
            self._hear_complaint()
        if self._stream is not None and self._stream.fileno() in ready:
            self._exchange(self._stream)
        if self._harness is not None and self._harness.fileno() in ready:
            self._hear(self._harness)
        if self._listener.fileno() in ready:
            self._accept()
        if self._silence() > SILENT_SECONDS:
            self._hang_up()
        self._speak()

    def _await_any(self, seconds: float) -> set[int]:
        poll = select.poll()
        poll.register(self._listener, select.POLLIN)
        if self._stream is not None:
            # The init has to wait where too much of what it says has not arrived.
            events = select.POLLIN if self._line.waiting < _WAITING_BYTES_MAX else 0
            if events := events | (select.POLLOUT if self._unheard else 0):
                poll.register(self._stream, events)
        if self._harness is not None:
            poll.register(self._harness, select.POLLIN | (select.POLLOUT if self._unsent else 0))
        if self._complaints is not None:
            poll.register(self._complaints, select.POLLIN)
        return {fd for fd, _ in poll.poll(seconds * 1000)}

    def _exchange(self, stream: socket.socket) -> None:
        """With the init."""
        try:
            if self._unheard:
                self._unheard = self._unheard[stream.send(self._unheard) :]
        except BlockingIOError:
            pass
        except OSError:
            self._unheard = b""  # it has ended
        try:
            data = stream.recv(_CHUNK_BYTES) if self._line.waiting < _WAITING_BYTES_MAX else None
        except BlockingIOError:
            return
        except OSError:
            data = b""
        if data:
            self._line.send(data)
        elif data is not None:
            self._part()

    def _part(self) -> None:
        """The init sees the end of its stream, and ends."""
        if self._stream is not None:
            self._stream.close()
            self._stream = None

    def _hear_complaint(self) -> None:
        assert self._complaints is not None
        said = os.read(self._complaints, _CHUNK_BYTES)
        self._said = (self._said + said)[-_COMPLAINT_BYTES_MAX:]
        if not said:
            os.close(self._complaints)
            self._complaints = None

    def _accept(self) -> None:
        visitor, _ = self._listener.accept()
        visitor.settimeout(SILENT_SECONDS)
        try:
            name = visitor.recv(_NAME_BYTES, socket.MSG_WAITALL).decode().strip()
            answer = self._answer(name)
            visitor.sendall(answer)
        except OSError:
            answer = b""
        if answer != _WELCOME:
            visitor.close()
            return
        self._hang_up()
        visitor.setblocking(False)
        self._harness = visitor
        self._met = True
        self._heard = time.monotonic()
        self._line.connect()

    def _answer(self, name: str) -> bytes:
        """To whoever says this name, of its run or of the next one."""
        if name == self._run:
            return _WELCOME
        if name == f"{_NEXT}{self._run}":
            return _SAME
        if not name.startswith(_NEXT):
            return _BUSY
        if self._stream is None:
            return _PERHAPS  # it is ending
        if self._harness is not None:
            return _BUSY
        self._wanted = self._silence() > SILENT_SECONDS
        return _PERHAPS

    def _hear(self, harness: socket.socket) -> None:
        try:
            data = harness.recv(_CHUNK_BYTES)
        except BlockingIOError:
            return
        except OSError:
            data = b""
        if data:
            self._heard = time.monotonic()
            self._unheard += self._line.hear(data)
        else:
            self._hang_up()

    def _speak(self) -> None:
        if time.monotonic() - self._signed > SIGN_SECONDS:
            self._signed = time.monotonic()
            self._line.give_sign()
        self._unsent += self._line.take()
        if self._harness is not None and self._unsent:
            try:
                self._unsent = self._unsent[self._harness.send(self._unsent) :]
            except BlockingIOError:
                pass
            except OSError:
                self._hang_up()

    def _hang_up(self) -> None:
        if self._harness is not None:
            self._harness.close()
            self._harness = None
        self._unsent = b""
