"""The harness's end of the control sockets: a `ControlChannel` to the hub, and a `NodeHandle` for each node.

`netns.hub` and `node.init` define the messages. The `docker` and `ssh` worlds tunnel them (`node.framing`).
Peers respond in request order, so a response, and any file descriptor that comes with it, belongs to the
oldest pending request.
"""

from __future__ import annotations

import asyncio
import itertools
import json
import os
import signal
import socket
import time
from collections import deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import asdict
from typing import Any, BinaryIO

from splitbrain.harness import limits
from splitbrain.harness.worlds import CommandResult, Exit, InjectionError, Link, SetupError, Shape
from splitbrain.harness.worlds.cluster import ProcessUsage
from splitbrain.harness.worlds.fast_loop import convert_real_to_loop_seconds
from splitbrain.harness.worlds.links.reset import Connection

_MESSAGE_BYTES_MAX = 1 << 20
_ANSWER_TIMEOUT_SECONDS = 30.0
"""Far longer than any request takes. It is needed because a process blocked on a dead disk cannot be
killed."""


class RequestTimeout(InjectionError):
    """A timeout of a control request. The request may have taken effect, or may do so later."""


class ControlChannel:
    """A control connection on which the harness sends requests, and gets their responses in order.

    The peer may also send unsolicited notices, such as that a process has exited. The channel owns `sock`, a
    SEQPACKET socket.
    """

    def __init__(
        self,
        sock: socket.socket,
        peer: str,
        on_notice: Callable[[dict[str, Any]], None],
        on_lost: Callable[[], None],
    ) -> None:
        """Start receiving messages on `sock`. `peer` names the other end in error messages.

        `on_notice` is called with each unsolicited message. `on_lost` is called once, when the peer
        disconnects or the channel is closed.
        """
        sock.setblocking(False)
        self._sock = sock
        self._peer = peer
        self._on_notice = on_notice
        self._on_lost = on_lost
        self._loop = asyncio.get_running_loop()
        self._waiting: deque[asyncio.Future[tuple[list[int], Any]]] = deque()
        self._writable: asyncio.Future[None] | None = None
        self._open = True
        self._loop.add_reader(sock.fileno(), self._receive_messages)

    async def request(self, message: Mapping[str, Any], fds: Sequence[int] = ()) -> list[int]:
        """Send a request, and return the file descriptors of its response. The caller must close them.

        Raises InjectionError if the peer refuses the request or has disconnected.
        """
        received, _ = await self._send_and_await_response(message, fds)
        return received

    async def send_request_for_result(self, message: Mapping[str, Any]) -> Any:
        """Send a request, and return the result that the peer responds with.

        Raises InjectionError if the peer refuses the request or has disconnected.
        """
        _, result = await self._send_and_await_response(message, ())
        return result

    async def _send_and_await_response(
        self, message: Mapping[str, Any], fds: Sequence[int]
    ) -> tuple[list[int], Any]:
        data = json.dumps(message).encode()
        while True:
            if not self._open:
                raise InjectionError(f"{self._peer} is gone")
            try:
                socket.send_fds(self._sock, [data], fds)
            except BlockingIOError:
                await self._await_writable()
            except BrokenPipeError:
                self.close()
            else:
                break
        response: asyncio.Future[tuple[list[int], Any]] = self._loop.create_future()
        self._waiting.append(response)
        timeout = limits.scale_silence_timeout(_ANSWER_TIMEOUT_SECONDS)
        try:
            async with asyncio.timeout(convert_real_to_loop_seconds(timeout)):
                return await response
        except TimeoutError:
            raise RequestTimeout(
                f"{self._peer} has not answered {message['op']!r} for {timeout:g} s; {limits.SILENCE_REMEDY}"
            ) from None
        except asyncio.CancelledError:
            if response.done() and not response.cancelled() and response.exception() is None:
                _close_fds(response.result()[0])  # cancelled in the same loop iteration as the response
            raise

    def close(self) -> None:
        """Fail all pending requests and close the socket, which makes the peer exit. Idempotent."""
        if not self._open:
            return
        self._open = False
        self._loop.remove_reader(self._sock.fileno())
        if self._writable is not None:
            self._loop.remove_writer(self._sock.fileno())
            self._writable.set_result(None)
        self._sock.close()
        for response in self._waiting:
            if not response.done():
                response.set_exception(InjectionError(f"{self._peer} is gone"))
        self._on_lost()

    def _receive_messages(self) -> None:
        while self._open:
            try:
                data, fds, _, _ = socket.recv_fds(self._sock, _MESSAGE_BYTES_MAX, 1, socket.MSG_CMSG_CLOEXEC)
            except BlockingIOError:
                return
            except ConnectionResetError:
                data, fds = b"", []
            if not data:
                self.close()
                return
            message = json.loads(data)
            if "ended" in message:
                self._on_notice(message)
                continue
            response = self._waiting.popleft()
            if response.done():  # the caller was cancelled
                _close_fds(fds)
            elif "error" in message:
                response.set_exception(InjectionError(message["error"]))
            else:
                response.set_result((fds, message.get("told")))

    async def _await_writable(self) -> None:
        if self._writable is None:
            self._writable = self._loop.create_future()
            self._loop.add_writer(self._sock.fileno(), self._wake_writers)
        await asyncio.shield(self._writable)

    def _wake_writers(self) -> None:
        assert self._writable is not None
        self._loop.remove_writer(self._sock.fileno())
        self._writable.set_result(None)
        self._writable = None


class NodeHandle:
    """The harness's handle on one node: the connection to its init, and the processes started there."""

    def __init__(self, node: str, sock: socket.socket, on_exit: Callable[[Exit], None]) -> None:
        self.working_directory: str | None = None
        """The subdirectory of the home in which processes start, if not in the home itself."""
        self._node = node
        self._on_exit = on_exit
        self._ids = itertools.count()
        self._running: dict[int, asyncio.Future[int]] = {}  # id -> future of the wait status
        self._main: int | None = None
        self._closing = False
        self._killings: set[asyncio.Task[list[int]]] = set()
        self._channel = ControlChannel(
            sock, f"the init of {node}", self._handle_exit_notice, self._handle_disconnect
        )

    @property
    def is_running(self) -> bool:
        return self._main is not None

    async def request(self, message: Mapping[str, Any]) -> None:
        await self._channel.request(message)

    async def send_request_for_result(self, message: Mapping[str, Any]) -> Any:
        """Send a request to the init, and return its result."""
        return await self._channel.send_request_for_result(message)

    async def read_clock_offset(self) -> float | None:
        """Return how many seconds the wall clock of the node's process is ahead of the harness's.

        Returns None if the process is not running or is paused.
        """
        if self._main is None:
            return None
        before_ns = time.time_ns()
        result = await self._channel.send_request_for_result({"op": "time", "id": self._main})
        after_ns = time.time_ns()
        if result is None:
            return None
        process_ns, host_ns = result
        if before_ns <= host_ns <= after_ns:  # the host's clock agrees with ours within the round trip
            return float(process_ns - host_ns) / 1e9
        return float(process_ns - (before_ns + after_ns) // 2) / 1e9

    async def measure_host_clock_offset_ns(self) -> int:
        """Return how many nanoseconds the wall clock of the node's host is ahead of the harness's.

        Return 0 if the difference is too small to measure, given the round-trip time of the request.
        """
        before_ns = time.time_ns()
        host_ns: int = await self._channel.send_request_for_result({"op": "host time"})
        after_ns = time.time_ns()
        return 0 if before_ns <= host_ns <= after_ns else host_ns - (before_ns + after_ns) // 2

    async def measure_usage(self) -> ProcessUsage | None:
        """Return what the node's processes use, or None if its main process is not running."""
        if (main := self._main) is None:
            return None
        fields = await self._channel.send_request_for_result({"op": "usage", "id": main})
        return ProcessUsage(main, **fields) if self._main == main else None

    async def is_paused(self) -> bool | None:
        """Return whether the node's process is stopped, or None if it is not running or that is unknown."""
        if self._main is None:
            return None
        try:
            paused: bool | None = await self._channel.send_request_for_result(
                {"op": "is paused", "id": self._main}
            )
        except InjectionError:  # the node, or its container's engine, does not respond
            return None
        return paused

    async def reset_connections(
        self, peers: Sequence[str], exempt_ports: Sequence[int]
    ) -> Sequence[Connection]:
        """Reset the node's TCP connections to the addresses `peers`, and return those connections.

        Connections on `exempt_ports` are left alone. The module `links.reset` does the work on the node.
        """
        found: Sequence[Connection] = await self._channel.send_request_for_result(
            {"op": "reset", "peers": peers, "spared": exempt_ports}
        )
        return found

    async def start(
        self,
        argv: Sequence[str],
        env: Mapping[str, str],
        log: int,
        user: str | None = None,
        watch: Sequence[str] = (),
    ) -> None:
        """Start the node's main process.

        `watch` lists the system calls, such as "sync", to intercept so that faults can be injected into them.
        """
        if self._main is not None:
            raise SetupError(f"{self._node} already runs a process: stop or kill it first")
        self._main = next(self._ids)
        try:
            await self._spawn(self._main, argv, env, log, log, user, alone=True, watch=watch)
        except SetupError:
            self._main = None
            raise

    async def stop(self, timeout: float, signal_name: str | None = None) -> None:
        if self._main is not None:
            ended = self._running[self._main]
            await self.request({"op": "terminate", "id": self._main, "signal": signal_name})
            await asyncio.wait([ended], timeout=convert_real_to_loop_seconds(timeout))
        await self.request({"op": "kill"})

    async def run(
        self, argv: Sequence[str], env: Mapping[str, str], timeout: float, user: str | None = None
    ) -> CommandResult:
        """Run a command on the node and wait for it to exit.

        Raises SetupError if it cannot be started. After `timeout` seconds, kills it and raises TimeoutError.
        """
        timeout, remedy = limits.adjust_if_setting_up(timeout)
        process = next(self._ids)
        (stdout_read, stdout_write), (stderr_read, stderr_write) = os.pipe(), os.pipe()
        outputs = [os.fdopen(read, "rb") for read in (stdout_read, stderr_read)]
        # Read from the start. In a tunnel, output can precede the response to the spawn, and would block it.
        readers = [asyncio.create_task(_read_to_end(output)) for output in outputs]
        try:
            try:
                ended = await self._spawn(process, argv, env, stdout_write, stderr_write, user, alone=False)
            finally:
                os.close(stdout_write)
                os.close(stderr_write)
            async with asyncio.timeout(convert_real_to_loop_seconds(timeout)):
                stdout, stderr = await asyncio.gather(*readers)
                status = await ended
        except SetupError:
            raise
        except BaseException as error:
            # The command may have started even if the spawn request was cancelled.
            await self.request({"op": "kill", "id": process})
            if isinstance(error, TimeoutError):
                description = f"{argv[0]} on {self._node} did not end within {timeout:g} s{remedy}"
                raise TimeoutError(description) from None
            raise
        finally:
            await _close_outputs(outputs, readers)
        return CommandResult(os.waitstatus_to_exitcode(status), stdout, stderr)

    def close(self) -> None:
        """Close the channel, which makes the init exit and kills the node's processes. Idempotent."""
        self._closing = True
        self._channel.close()

    async def _spawn(
        self,
        process: int,
        argv: Sequence[str],
        env: Mapping[str, str],
        stdout: int,
        stderr: int,
        user: str | None,
        *,
        alone: bool,
        watch: Sequence[str] = (),
    ) -> asyncio.Future[int]:
        # Register it before the request, because it may exit before this coroutine resumes.
        ended = self._running[process] = asyncio.get_running_loop().create_future()
        request = {
            "op": "spawn",
            "id": process,
            "argv": list(argv),
            "env": dict(env),
            "user": user,
            "alone": alone,
            "watch": list(watch),
            "directory": self.working_directory,
        }
        try:
            await self._channel.request(request, [stdout, stderr])
        except InjectionError as error:
            self._running.pop(process, None)
            if isinstance(error, RequestTimeout):
                self._kill_after_spawn_timeout(process)
            remedy = ". Is it installed, and in PATH?" if "[Errno 2]" in str(error) else ""
            raise SetupError(f"cannot start {argv[0]} on {self._node}: {error}{remedy}") from error
        return ended

    def _kill_after_spawn_timeout(self, process: int) -> None:
        """Kill a process after the request to start it has timed out.

        This works even if the process has not started yet, because the node handles requests in order.
        """
        killing = asyncio.create_task(self._channel.request({"op": "kill", "id": process}))
        self._killings.add(killing)
        killing.add_done_callback(self._killings.discard)
        killing.add_done_callback(lambda done: done.cancelled() or done.exception())  # the init may be gone

    def _handle_exit_notice(self, notice: dict[str, Any]) -> None:
        description = format_wait_status(notice["status"])
        if notice["left"] and notice["status"] == 0:
            description += (
                f", and left {', '.join(notice['left'])} running in the background: "
                "have it stay in the foreground"
            )
        self._record_exit(
            notice["ended"], notice["status"], description, notice["asked"], held="held" in notice
        )

    def _handle_disconnect(self) -> None:
        description = "killed with its node" if self._closing else "lost: the init of its node is gone"
        for process in list(self._running):
            self._record_exit(
                process, int(signal.SIGKILL), description, self._closing, lost=not self._closing
            )

    def _record_exit(
        self,
        process: int,
        status: int,
        description: str,
        expected: bool,
        lost: bool = False,
        held: bool = False,
    ) -> None:
        ended = self._running.pop(process, None)
        if ended is None:
            return  # its spawn request had failed or timed out
        if not ended.done():
            ended.set_result(status)
        if process == self._main:
            self._main = None
            self._on_exit(
                Exit(
                    self._node,
                    description,
                    expected,
                    lost,
                    held,
                    returncode=os.waitstatus_to_exitcode(status),
                )
            )


def to_numbered_links(links: Iterable[Link], numbers: Mapping[str, int]) -> list[tuple[int, int]]:
    """Return the links as sorted pairs of node numbers. Raises InjectionError for an unknown link."""
    wanted = set(links)
    for sender, receiver in wanted:
        if sender == receiver or not numbers.keys() >= {sender, receiver}:
            raise InjectionError(f"there is no link from {sender} to {receiver} that could be cut")
    return sorted((numbers[sender], numbers[receiver]) for sender, receiver in wanted)


def encode_shapes(
    links: Mapping[Link, Shape], numbers: Mapping[str, int]
) -> list[tuple[dict[str, float], list[tuple[int, int]]]]:
    """Convert per-link network faults to a JSON-compatible list, with one entry for each distinct `Shape`.

    An entry has the shape's fields, and the links that have this shape as pairs of node numbers.
    """
    to_numbered_links(links, numbers)
    found: dict[Shape, list[tuple[int, int]]] = {}
    for (sender, receiver), shape in links.items():
        found.setdefault(shape, []).append((numbers[sender], numbers[receiver]))
    return [(asdict(shape), pairs) for shape, pairs in found.items()]


def format_wait_status(status: int) -> str:
    """Format a wait status (wait(2)), for example as "exit status 1" or "killed by SIGSEGV"."""
    code = os.waitstatus_to_exitcode(status)
    if code >= 0:
        return f"exit status {code}"
    try:
        return f"killed by {signal.Signals(-code).name}"
    except ValueError:  # a real-time signal has no name
        return f"killed by signal {-code}"


def _close_fds(fds: Sequence[int]) -> None:
    for fd in fds:
        os.close(fd)


async def _close_outputs(outputs: Sequence[BinaryIO], readers: Sequence[asyncio.Task[bytes]]) -> None:
    try:
        if cancelled := [reader for reader in readers if reader.cancel()]:
            await asyncio.wait(cancelled)
    finally:
        for output in outputs:
            output.close()


async def _read_to_end(output: BinaryIO) -> bytes:
    loop = asyncio.get_running_loop()
    reader = asyncio.StreamReader()
    transport, _ = await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(reader), output)
    try:
        return await reader.read()
    finally:
        transport.close()
