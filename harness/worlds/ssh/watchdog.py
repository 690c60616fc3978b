"""The daemon that stays on a host for the whole run, across SSH connections, and cleans up if the harness
dies.

Theory of operation
-------------------
`boot` calls `main` in a process that lives as long as one SSH connection:

    sshd ── main, a relay ── watchdog (a daemon) ── the node's init (`node`), pid 1 of the system

The watchdog and the harness hold the two ends of a stream that survives reconnections (`resumable_stream`).
It carries the traffic between the harness and the init. After `GONE_SECONDS` without a heartbeat from the
harness, the watchdog closes the init's stream. The init then heals its faults and exits, and the kernel kills
everything below it. The watchdog removes the node's files and exits too.

The init does not depend on the watchdog for that: if the watchdog is killed, the init also sees EOF.

A host serves one run at a time, because systems listen on fixed ports. A run whose harness is silent yields
to the next one.

`main` receives `{"run": name, "again": whether this is a reconnection, "home": path, "ports": SSH's ports,
"gone": seconds, "disk": whether to enable disk faults, "own clock": whether to set the host's clock}`. It
responds with a line of JSON: `{"error": message}`, or the result of `_greeting`. After that it only relays.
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
"""The lock file that the watchdog holds for as long as it lives."""
HOMES = "/var/lib/splitbrain"
"""The parent directory of the nodes' home directories."""

SIGN_SECONDS = 1.0
"""The interval between heartbeats."""
SILENT_SECONDS = 5.0
"""The time without a heartbeat after which a connection is closed."""
GONE_SECONDS = 15.0
"""The time without a heartbeat or a new connection after which the peer counts as gone."""

_CHUNK_BYTES = 1 << 16
_WAITING_BYTES_MAX = 64 << 20
"""The limit on unacknowledged output. Beyond it, the init's writes block until the harness catches up."""
_DOOR_SECONDS = 60.0
"""The idle timeout of the reachability port. Other hosts may be ready this much later than this one."""
_TAKE_OVER_SECONDS = 45.0
"""How long to wait for an abandoned run to clean up, which includes deleting its system's data."""


class Refused(SystemExit):
    """An error raised when the run cannot use this host. The message says why."""


# --- Shared by all of a run's programs ---------------------------------------------------------------------


def end_with_run() -> None:
    """Make this process exit when the watchdog does. It might never learn that its own connection is lost."""

    def watch() -> None:
        fcntl.flock(os.open(_LOCK, os.O_RDONLY), fcntl.LOCK_SH)
        os._exit(0)

    threading.Thread(target=watch, daemon=True).start()


# --- The relay ---------------------------------------------------------------------------------------------


def main(control: io.FileIO, order: dict[str, Any]) -> None:
    """Relay between the harness and the watchdog for the life of this connection. Starts the watchdog if
    needed."""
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
    os._exit(0)  # end both directions: the harness reconnects, or is gone


def _write(target: int, data: bytes) -> None:
    while data:
        data = data[os.write(target, data) :]


def _dial(run: str) -> socket.socket:
    """Connect to the run's watchdog. Raises Refused if it has exited."""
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
    """Start the run's watchdog, and return the greeting that describes this host."""
    lock = take_over(order["run"])
    for run in firewall.runs():
        node.heal(run)  # left by a run whose watchdog and init were both killed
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
    """Acquire the host's lock and return its descriptor, after an abandoned run has ended if there is one.

    Raises Refused if a live run holds the lock, or if the abandoned one does not end in time.
    """
    os.makedirs(RUN_FOLDER, exist_ok=True)
    deadline = time.monotonic() + _TAKE_OVER_SECONDS
    while time.monotonic() < deadline:
        lock = os.open(_LOCK, os.O_RDWR | os.O_CREAT, 0o600)
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            if os.path.exists(_LOCK) and os.path.samestat(os.fstat(lock), os.stat(_LOCK)):
                return lock  # `sweep` has not deleted the file meanwhile
        except BlockingIOError:
            _ask(run)
        os.close(lock)
        time.sleep(0.05)
    raise Refused(f"the run before it does not end: see {RUN_FOLDER}/log there")


def _ask(run: str) -> None:
    """Ask the current watchdog to yield the host. Raises Refused if it declines; otherwise retry the lock."""
    with socket.socket(socket.AF_UNIX) as sock:
        try:
            sock.connect(SOCKET)
            sock.sendall(f"{_NEXT}{run}".encode().ljust(_NAME_BYTES))
            answer = sock.recv(1)
        except OSError:
            return  # it is starting or exiting
    if answer == _SAME:
        raise Refused("it is the same host as another node's")
    if answer == _BUSY:
        raise Refused("another run has it: wait for its end")


def _greeting(own_clock: bool) -> dict[str, Any]:
    """Describe this host, and open the port with which the harness and other nodes test direct
    reachability."""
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
    """Send the token to every connection on the reachability port, until the port has been idle for a
    while."""
    door.settimeout(_DOOR_SECONDS)
    with door:
        while True:
            try:
                with door.accept()[0] as visitor:
                    visitor.sendall(word.encode())
            except TimeoutError:
                return
            except OSError:
                pass  # the peer has disconnected


# --- The watchdog ------------------------------------------------------------------------------------------

_NAME_BYTES = 32
"""The padded length of the run name that a client sends on the watchdog's socket."""
_NEXT = "next "
"""The prefix with which a new run asks for the host."""
_WELCOME = b"+"
_BUSY = b"-"
_SAME = b"="
_PERHAPS = b"?"
"""The response that means "ask again": the run is ending, or its harness is disconnected."""
_ENDING_SECONDS = 0.02
_COMPLAINT_BYTES_MAX = 4096


def _live(order: dict[str, Any], listener: socket.socket, lock: int, said: int) -> NoReturn:
    """Run the watchdog: start the init, serve until the harness is gone, and clean up.

    A start-up error is written to the descriptor `said`.
    """
    home = Path(order["home"])
    try:
        _let_go(keep=(listener.fileno(), lock, said))
        claim_homes()
        empty(HOMES)  # left by a run whose watchdog was killed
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
    """Lock `HOMES` for the life of this process. Raises OSError if another host holds the lock.

    Hosts may share a disk, as containers do, and would then delete each other's files.
    """
    os.makedirs(HOMES, exist_ok=True)
    try:
        fcntl.flock(os.open(HOMES, os.O_RDONLY), fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        raise OSError(f"it shares {HOMES} with another node's host: each needs its own") from None


def empty(folder: str) -> None:
    """Remove a directory's contents, as far as possible. The directory itself stays, since it may be a mount
    point."""
    for entry in os.scandir(folder):
        if entry.is_dir(follow_symlinks=False):
            shutil.rmtree(entry.path, ignore_errors=True)
        else:
            os.unlink(entry.path)


def _clean_up(init: int, run: str) -> None:
    """Wait for the init to exit, heal the host, and remove the homes. The init's stream must be closed."""
    _await_end(init)
    node.heal(run)  # in case the init was killed first
    shutil.rmtree(HOMES, ignore_errors=True)


def _let_go(keep: tuple[int, ...]) -> None:
    """Detach from the SSH session: redirect the standard streams, and close all descriptors except `keep`."""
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
                pass  # the descriptor that `listdir` used


def _start_init(order: dict[str, Any]) -> tuple[int, socket.socket, int]:
    """Fork the node's init. Return its pid, its stream, and the read end of its stderr."""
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
    """The watchdog's event loop, which relays between the init and the harness's current connection.

    It must never block, because either side may be waiting for the other's data to be read.
    """

    def __init__(
        self, run: str, gone: float, listener: socket.socket, stream: socket.socket, complaints: int
    ) -> None:
        self._run = run
        self._gone = gone
        self._listener = listener
        self._stream: socket.socket | None = stream
        stream.setblocking(False)
        self._unheard = b""
        """The requests that the init has not read yet. There are few, since the harness awaits each
        response."""
        self._complaints: int | None = complaints
        self._said = b""
        """The tail of the init's stderr."""
        self._line = Lasting()
        self._harness: socket.socket | None = None
        self._met = False
        """Whether the harness has ever connected."""
        self._unsent = b""
        """The bytes that the harness's connection has not accepted yet."""
        self._heard = self._signed = time.monotonic()
        """The times at which data last came from the harness, and at which a heartbeat was last sent."""
        self._wanted = False
        """Whether a new run is taking over this host."""

    def serve(self) -> None:
        """Relay until the harness or the init is gone, or a new run takes over."""
        while self._line.ended is None and self._stream is not None and not self._wanted:
            self._turn(SIGN_SECONDS)
            if self._silence() > self._gone:
                self._hang_up()
                return

    def take_leave(self, ending: threading.Thread) -> None:
        """Close the init's stream, and keep sending heartbeats while the thread `ending` cleans up.

        Then end the harness's stream, with the init's stderr as the reason, and wait for the harness to hang
        up.
        """
        self._part()
        ending.start()
        goes_on = True
        while goes_on:
            goes_on = ending.is_alive()
            self._turn(_ENDING_SECONDS)  # once more after the clean-up, to read the init's stderr
        self._line.end(self._said.decode(errors="replace").strip())
        deadline = time.monotonic() + SILENT_SECONDS
        while (self._harness is not None or not self._met) and time.monotonic() < deadline:
            self._turn(_ENDING_SECONDS)

    def _silence(self) -> float:
        return time.monotonic() - self._heard

    def _turn(self, seconds: float) -> None:
        """Run one iteration of the event loop, waiting up to `seconds` for I/O."""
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
            # Stop reading from the init while too much of its output is unacknowledged.
            events = select.POLLIN if self._line.waiting < _WAITING_BYTES_MAX else 0
            if events := events | (select.POLLOUT if self._unheard else 0):
                poll.register(self._stream, events)
        if self._harness is not None:
            poll.register(self._harness, select.POLLIN | (select.POLLOUT if self._unsent else 0))
        if self._complaints is not None:
            poll.register(self._complaints, select.POLLIN)
        return {fd for fd, _ in poll.poll(seconds * 1000)}

    def _exchange(self, stream: socket.socket) -> None:
        """Write pending requests to the init, and read its output."""
        try:
            if self._unheard:
                self._unheard = self._unheard[stream.send(self._unheard) :]
        except BlockingIOError:
            pass
        except OSError:
            self._unheard = b""  # the init has exited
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
        """Close the init's stream, which makes the init exit."""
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
        """Return the response to a client that sent `name`: this run reconnecting, or a new run asking for
        the host."""
        if name == self._run:
            return _WELCOME
        if name == f"{_NEXT}{self._run}":
            return _SAME
        if not name.startswith(_NEXT):
            return _BUSY
        if self._stream is None:
            return _PERHAPS  # this run is ending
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
