"""The network of one Maelstrom program. It runs on the node, and needs only Python's standard library.

    python relay.py '{"node": "n1", "addresses": {"n1": "10.0.0.1", ...}}' PROGRAM...

The program reads messages from its standard input and writes messages to its standard output, one line of
JSON each. Outside the program every message has an id: `ID SPACE JSON`.

- A message to another node is a datagram, so faults can lose, delay, duplicate and reorder it. A large
  message has a short TCP connection of its own.
- The hub (`hub.py`) connects once. It sends the messages of clients and services, and an empty line when the
  program is initialized. Messages of other nodes wait for that line.
- The relay reports to the hub every message that the program writes or gets (`journal.RelayMessageReport`).
"""

from __future__ import annotations

import asyncio
import itertools
import json
import os
import signal
import socket
import struct
import sys
import time
from collections import deque
from contextlib import closing, suppress
from typing import Any

HUB_PORT, PEER_PORT = 7000, 7001
LINE_MAX = 1 << 26
"""The most bytes in a line of the program's output."""
REPORT_MAX = 8 * LINE_MAX
"""The most bytes in a line between the relay and the hub. Encoding a message again can make it longer."""
NESTING_MAX = 128
"""The deepest nesting of a message to a client or a service. Messages between nodes have only Python's
limit."""
DATAGRAM_MAX = 16_000
CONNECT_MS = 900
"""The timeout of a large message's connection. It ends before TCP retries, so a cut loses the message."""
EXCERPT_MAX = 300
_EARLY_MAX = 10_000
_WARNINGS_MAX = 1000
_BUFFER_BYTES = 1 << 24
_SO_RXQ_OVFL = 40


def summarize_body(body: dict[str, Any]) -> str:
    """Return a short, readable form of a message's body: `write key=1 value=7 #12`, `write_ok re #12`."""
    fields = " ".join(
        f"{name}={json.dumps(value, separators=(',', ':'))}"
        for name, value in body.items()
        if name not in ("type", "msg_id", "in_reply_to")
    )
    parts = [
        str(body.get("type"))[:EXCERPT_MAX],
        fields if len(fields) <= EXCERPT_MAX else f"{fields[:EXCERPT_MAX]}…",
    ]
    if body.get("in_reply_to") is not None:
        parts.append(f"re #{body['in_reply_to']}")
    elif body.get("msg_id") is not None:
        parts.append(f"#{body['msg_id']}")
    return " ".join(filter(None, parts))


class _OutputLimitExceeded(Exception):
    """The error for program output that exceeds a limit, such as the nesting depth of a message.

    The exception's text describes the output. It completes a sentence such as "n1 printed ...", which the
    user sees.
    """


class MessageRelay:
    """The relay that wraps one node's program. It sends the messages that the program prints to the network,
    and writes incoming messages to the program's stdin."""

    def __init__(self, node: str, addresses: dict[str, str], program: asyncio.subprocess.Process) -> None:
        self._node, self._addresses, self._program = node, addresses, program
        life = os.urandom(4).hex()
        self._ids = (f"{life}.{number}" for number in itertools.count())
        self._early: deque[bytes] | None = deque(maxlen=_EARLY_MAX)
        """Messages from other nodes, buffered until the program is initialized."""
        self._hub: asyncio.StreamWriter | None = None
        self._sending: set[asyncio.Task[None]] = set()
        self._overflowed = 0
        self._mistake = ""
        """The limit that the program has exceeded, as the end of a sentence."""
        self._socket = socket.socket(type=socket.SOCK_DGRAM)
        self._socket.setblocking(False)
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, _BUFFER_BYTES)
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, _BUFFER_BYTES)
        self._socket.setsockopt(socket.SOL_SOCKET, _SO_RXQ_OVFL, 1)
        self._socket.bind((addresses[node], PEER_PORT))

    async def run(self) -> None:
        """Relay messages until the program closes its output."""
        asyncio.get_running_loop().add_reader(self._socket, self._read_datagrams)
        peers = await asyncio.start_server(
            self._receive_over_tcp, self._addresses[self._node], PEER_PORT, backlog=4096
        )
        hub = await asyncio.start_server(self._serve_hub_connection, "0.0.0.0", HUB_PORT, limit=REPORT_MAX)
        assert self._program.stdout is not None
        with closing(peers), closing(hub):
            try:
                await self._route_program_output(self._program.stdout)
            except _OutputLimitExceeded as error:
                self._mistake = str(error)
                self._report_to_hub(id="", mistake=self._mistake)
                while await self._program.stdout.read(1 << 20):
                    pass  # the hub ends the run; the program must not look as if it had crashed

    # --- From the program

    async def _route_program_output(self, output: asyncio.StreamReader) -> None:
        while True:
            try:
                line = await output.readline()
            except ValueError:
                limit = f"{LINE_MAX >> 20} MiB"
                raise _OutputLimitExceeded(
                    f"a line over the limit of {limit}: write one message per line"
                ) from None
            if not line:
                return
            self._route_output_line(line)
            self._read_datagrams()  # a burst of output must not let the socket's buffer overflow
            if self._hub is not None and self._hub.transport.get_write_buffer_size() > _BUFFER_BYTES:
                with suppress(OSError):
                    await self._hub.drain()

    def _route_output_line(self, line: bytes) -> None:
        try:
            message = json.loads(line)
            to, body = str(message["dest"]), {**message["body"]}
            says = summarize_body(body)
            if to not in self._addresses:
                _check_nesting_depth(body)
        except RecursionError:
            raise _OutputLimitExceeded(
                f"a message that is nested over the limit of {NESTING_MAX} levels"
            ) from None
        except (ValueError, KeyError, TypeError) as error:
            if type(error) is ValueError:  # not one of its subclasses, which are syntax errors
                raise _OutputLimitExceeded(
                    "a number over the limit of 4,300 digits: send it as a string"
                ) from None
            if line.strip():
                _log_warning(
                    f"ignored a line that is no message with dest and body; log to stderr: {line[:500]!r}"
                )
            return
        if to[:1] == "c" and to[1:].isdigit() and body.get("in_reply_to") is None:
            _log_warning(f"{to} ignores a message without `in_reply_to`: {says}")
        id_ = next(self._ids)
        self._report_to_hub(id=id_, to=to, says=says, body=None if to in self._addresses else body)
        if to not in self._addresses:
            return
        data = b"%s %s\n" % (id_.encode(), line.rstrip())
        if len(data) > DATAGRAM_MAX:
            task = asyncio.create_task(self._send_over_tcp(to, data))
            self._sending.add(task)
            task.add_done_callback(self._sending.discard)
            return
        try:
            self._socket.sendto(data, (self._addresses[to], PEER_PORT))
        except OSError as error:
            _log_warning(f"lost a message to {to}: {error}")

    async def _send_over_tcp(self, to: str, data: bytes) -> None:
        loop = asyncio.get_running_loop()
        try:
            with socket.socket() as stream:
                stream.setblocking(False)
                # The kernel enforces the timeout, so a relay that stalls loses nothing.
                stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, CONNECT_MS)
                await loop.sock_connect(stream, (self._addresses[to], PEER_PORT))
                stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, 0)
                await loop.sock_sendall(stream, data)
        except OSError as error:
            _log_warning(f"lost a message to {to}: {error}")

    def _report_to_hub(self, **fields: Any) -> None:
        if self._hub is not None:
            self._hub.write(json.dumps({"at": time.monotonic(), **fields}).encode() + b"\n")

    # --- To the program

    def _read_datagrams(self) -> None:
        with suppress(BlockingIOError):
            while True:
                data, ancillary, _, _ = self._socket.recvmsg(DATAGRAM_MAX, socket.CMSG_SPACE(4))
                dropped = struct.unpack("I", ancillary[0][2])[0] if ancillary else 0
                if dropped > self._overflowed:
                    _log_warning(
                        f"the kernel dropped {dropped - self._overflowed} messages: too many, or damaged"
                    )
                    self._overflowed = dropped
                self._receive_message(data)

    async def _receive_over_tcp(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(OSError):
            data = await reader.read()
            if data.endswith(b"\n"):  # otherwise the sender died while sending
                self._receive_message(data)

    def _receive_message(self, data: bytes) -> None:
        assert self._program.stdin is not None
        if self._program.stdin.transport.get_write_buffer_size() > LINE_MAX:
            _log_warning(
                f"lost a message: the program has {LINE_MAX >> 20} MiB of input that it has not read"
            )
        elif self._early is None:
            self._deliver_to_program(data)
        else:
            self._early.append(data)

    async def _serve_hub_connection(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(OSError, asyncio.CancelledError):
            async for line in reader:
                self._hub = writer  # only after a line: the nemesis `descriptors` opens idle connections
                if self._mistake:
                    self._report_to_hub(id="", mistake=self._mistake)
                if line.strip():
                    self._deliver_to_program(line)
                    continue
                early, self._early = self._early, None
                for data in early or ():
                    self._deliver_to_program(data)

    def _deliver_to_program(self, data: bytes) -> None:
        id_, _, line = data.partition(b" ")
        assert self._program.stdin is not None
        if not self._program.stdin.is_closing():
            self._report_to_hub(id=id_.decode())
            self._program.stdin.write(line)


def _check_nesting_depth(body: dict[str, Any]) -> None:
    """Raise RecursionError if the body is nested too deeply."""
    level: list[Any] = [body]
    for _ in range(NESTING_MAX):
        children = (one for value in level for one in (value.values() if isinstance(value, dict) else value))
        if not (level := [one for one in children if isinstance(one, dict | list)]):
            return
    raise RecursionError


_warnings = itertools.count(1)


def _log_warning(text: str) -> None:
    if (count := next(_warnings)) <= _WARNINGS_MAX:
        last = " (further warnings are not logged)" if count == _WARNINGS_MAX else ""
        sys.stderr.write(f"[WARN] splitbrain: {text}{last}\n")


async def _main(settings: dict[str, Any], command: list[str]) -> int:
    pipe = asyncio.subprocess.PIPE
    try:
        program = await asyncio.create_subprocess_exec(*command, stdin=pipe, stdout=pipe, limit=LINE_MAX)
    except OSError as error:
        _log_warning(
            f"cannot run {command[0]}: {error.strerror}. A script's first line names its interpreter: #!"
        )
        return 1
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, program.terminate)
    await MessageRelay(settings["node"], settings["addresses"], program).run()
    return await program.wait()


if __name__ == "__main__":
    sys.exit(asyncio.run(_main(json.loads(sys.argv[1]), sys.argv[2:])))
