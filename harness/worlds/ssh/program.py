"""Uploads and starts one of splitbrain's programs on a host, and communicates with it.

Every program is started by `boot`, whose source is sent first. If it fails because the host lacks something,
its last line of stderr becomes a SetupError with a remedy.
"""

from __future__ import annotations

import json
import shlex
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, NoReturn, TypeVar

from splitbrain.harness import limits
from splitbrain.harness.support.waiting import Polls
from splitbrain.harness.worlds.ssh import boot, watchdog
from splitbrain.harness.worlds.ssh.connection import (
    CONNECT_SECONDS,
    ConnectionLost,
    SshConnection,
    close,
    send,
)
from splitbrain.harness.worlds.ssh.hosts import Host
from splitbrain.harness.worlds.ssh.upload import DirectoryToUpload

_Result = TypeVar("_Result")

ANSWER_SECONDS = 60.0
"""How long a host may show no progress, unless `--limit=setup` is given."""
_AGAIN_SECONDS = 0.2
_REPORT_SECONDS = 20.0
_CHUNK_BYTES = 1 << 16
_READ_BOOT = 'exec(eval(open(0, "rb", 0, closefd=False).readline()))'
_REPORTED_BYTES = 1_000_000
"""The size above which an upload is reported to the user, because it may take a while."""


@dataclass(frozen=True)
class LaunchPlan:
    """The directories to upload to a host, and the module to run there."""

    folders: Sequence[DirectoryToUpload]
    main: str | None = None
    """The module, in the first directory, whose `main` function is run. None only uploads."""
    arguments: Any = None
    """The argument for `main`. It must be serializable as JSON."""
    compiles: bool = False
    """Whether a host that cannot use this machine's bytecode compiles the directories when they arrive."""


class RemoteProgram:
    """A process that runs on a remote host, and the SSH channel to its standard streams.

    During start-up the two sides exchange lines of JSON. Afterwards the program uses its own protocol.
    """

    def __init__(self, remote: SshConnection, timeout: float | None = None) -> None:
        """Start Python on the host, where it waits for the source of the bootstrap program.

        `timeout` limits each wait, in place of the `setup` limit. Raises ConnectionLost or SetupError.
        """
        import paramiko

        self._remote = remote
        self._unread = b""
        self._timeout = timeout or limits.get_setup_timeout(ANSWER_SECONDS)
        self._remedy = "" if timeout else f"; {limits.SETUP_REMEDY}"
        transport = remote.get_or_open_transport()
        began = time.monotonic()
        try:
            self.channel = transport.open_session(timeout=max(CONNECT_SECONDS, self._timeout))
            self.channel.settimeout(self._timeout)
            self.channel.exec_command(_build_bootstrap_command(remote.host))
        except (paramiko.SSHException, OSError, EOFError) as error:
            if time.monotonic() - began >= self._timeout:
                self._raise_timeout()
            raise ConnectionLost(
                f"no command can be run there: {str(error) or 'the connection was lost'}"
            ) from error

    def send_json(self, message: object) -> None:
        self.write(json.dumps(message).encode() + b"\n")

    def write(self, data: bytes) -> None:
        try:
            send(self.channel, data)
        except TimeoutError:
            self._raise_timeout()
        except OSError:
            self._raise_failure()

    def read_json(self, on_progress: Callable[[], None] = lambda: None) -> Any:
        """Read one line, and decode it as JSON. Empty lines before it report the host's progress."""
        while not (line := self._read_line()):
            on_progress()
        return json.loads(line)

    def read_host_description(self) -> Any:
        """Read the description of the host that the bootstrap program prints first.

        Any output of a login shell before it is skipped.
        """
        mark = boot.MARK.encode()
        for _ in Polls(self._timeout, 0):
            if (line := self._read_line()).startswith(mark):
                break
        else:
            self._raise_timeout()
        return json.loads(line.removeprefix(mark))

    def _read_line(self) -> bytes:
        """Read one line. Raises ConnectionLost, or SetupError with the program's error message if it has
        exited."""
        while b"\n" not in self._unread:
            try:
                data = self.channel.recv(_CHUNK_BYTES)
            except TimeoutError:
                self._raise_timeout()
            if not data:
                self._raise_failure()
            self._unread += data
        line, _, self._unread = self._unread.partition(b"\n")
        return line

    def await_exit(self) -> None:
        """Wait for the program to exit. Raises SetupError with its error message if it failed."""
        try:
            while self.channel.recv(_CHUNK_BYTES):
                pass
        except TimeoutError:
            self._raise_timeout()
        if self.channel.recv_exit_status() != 0:
            self._raise_failure()
        close(self.channel)

    def read(self, count: int) -> bytes:
        """Read exactly `count` bytes. Raises EOFError if the program has exited."""
        while len(self._unread) < count:
            data = self.channel.recv(_CHUNK_BYTES)
            if not data:
                raise EOFError
            self._unread += data
        data, self._unread = self._unread[:count], self._unread[count:]
        return data

    def take_buffered_bytes(self) -> bytes:
        """Remove and return the program's output that has been received, but not read yet."""
        rest, self._unread = self._unread, b""
        return rest

    def _raise_timeout(self) -> NoReturn:
        raise ConnectionLost(f"it has not answered for {self._timeout:g} s{self._remedy}")

    def _raise_failure(self) -> NoReturn:
        self.channel.settimeout(CONNECT_SECONDS)
        stderr = b""
        with suppress(TimeoutError):
            while data := self.channel.recv_stderr(_CHUNK_BYTES):
                stderr += data
        message = stderr.decode(errors="replace").strip().rpartition("\n")[2]
        if not message:
            raise ConnectionLost("the connection is lost")
        self._remote.raise_setup_error(_add_hint_to_error(message, self._remote.host.user))


def start(
    remote: SshConnection,
    plan: Callable[[Mapping[str, Any]], LaunchPlan],
    report: Callable[[str], None],
    timeout: float | None = None,
) -> RemoteProgram:
    """Upload a program to the host, and start it.

    `plan` is called with a description of the host's platform. It returns what to upload and what to run.
    """
    program = RemoteProgram(remote, timeout)
    try:
        program.write(repr(Path(boot.__file__).read_text()).encode() + b"\n")
        host = program.read_host_description()
        order = plan(host)
        sends_bytecode = (
            host["kind"]["implementation"] == sys.implementation.cache_tag and not sys.flags.optimize
        )
        names = [directory.name for directory in order.folders]
        program.send_json(
            {
                "folders": names,
                "main": order.main,
                "arguments": order.arguments,
                "compile": order.compiles and not sends_bytecode,
            }
        )
        missing = program.read_json()
        for directory in order.folders:
            if directory.name in missing:
                data = directory.build_archive()
                if sends_bytecode:
                    data += directory.build_bytecode_archive()
                if len(data) > _REPORTED_BYTES:
                    report(f"{remote}: {len(data) / 1e6:.1f} MB go there: {directory.name}")
                program.write(b"%d\n" % len(data) + data)
                _await_unpacking(program, partial(report, f"{remote} is still unpacking {directory.name}"))
    except BaseException:
        close(program.channel)
        raise
    return program


def _await_unpacking(program: RemoteProgram, report: Callable[[], None]) -> None:
    reported_at = time.monotonic()

    def on_progress() -> None:
        nonlocal reported_at
        if time.monotonic() - reported_at > _REPORT_SECONDS:
            reported_at = time.monotonic()
            report()

    program.read_json(on_progress)


def retry_on_connection_loss(remote: SshConnection, attempt: Callable[[], _Result]) -> _Result:
    """Call `attempt`, and call it again whenever it raises ConnectionLost.

    Raises SetupError after `watchdog.GONE_SECONDS`, since by then the host has ended the run.
    """
    for _ in Polls(limits.scale_silence_timeout(watchdog.GONE_SECONDS), _AGAIN_SECONDS):
        try:
            return attempt()
        except ConnectionLost as error:
            why = str(error)
    return remote.raise_setup_error(why)


def _build_bootstrap_command(host: Host) -> str:
    """Return the shell command that starts the bootstrap program (the module `boot`) on a host, as root.

    The command reads the program's source from the first line of its stdin.
    """
    python = f"{shlex.quote(host.python)} -I -S -c '{_READ_BOOT}' splitbrain $SSH_CONNECTION"
    return f"sh -c {shlex.quote(f'test $(id -u) = 0 && exec {python}; exec sudo -n {python}')}"


def _add_hint_to_error(message: str, user: str) -> str:
    """Return a host's error message, with a remedy if the cause is a known one."""
    if "have a tty" in message:
        return (
            f"its sudo wants a terminal ({message}): echo 'Defaults:{user} !requiretty' | "
            "sudo tee /etc/sudoers.d/splitbrain-tty"
        )
    if "sudo" in message or "no root" in message:
        return (
            f"the user {user} may not become root without a password ({message}): "
            f"echo '{user} ALL=(ALL) NOPASSWD: ALL' | sudo tee /etc/sudoers.d/splitbrain"
        )
    if "not found" in message or "No such file" in message:
        return f"it has no Python ({message}): install python3, or say python=PATH in a file for --hosts"
    return message
