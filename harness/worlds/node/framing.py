"""Carries the messages of the `netns` world's control sockets over a container's standard streams.

The harness's end (`real.control`) and the init's (`node.init`) each have a SEQPACKET socket, as if these
were the two ends of one. Between them is a stream of frames: a channel's number and a length, of four bytes
each, and so many bytes.

    channel 0, to the container     JSON [[channels], message]: a request, and a channel for each output
    channel 0, to the harness       an answer or a notice
    channel n, to the harness       what was written to this output; of length 0, that it is closed

File descriptors cannot go along, so the container's end passes pipes on. What came out of them before a
message was sent comes before the message: a log is complete when the process's end is told.
"""

from __future__ import annotations

import json
import os
import select
import socket
import struct
import threading
from collections.abc import Callable
from typing import Protocol

MESSAGE_BYTES_MAX = 1 << 20
_CHUNK_BYTES = 1 << 16
_HEADER = struct.Struct("!II")


def frame(channel: int, data: bytes) -> bytes:
    return _HEADER.pack(channel, len(data)) + data


def read_frame(read: Callable[[int], bytes]) -> tuple[int, bytes]:
    channel, length = _HEADER.unpack(read(_HEADER.size))
    return channel, read(length) if length else b""


# --- The harness's end -----------------------------------------------------------------------------------


class Stream(Protocol):
    """What leads to the container's standard streams, or to what is like them."""

    def read(self, count: int) -> bytes:
        """So many bytes. EOFError if it has ended."""
        ...

    def write(self, data: bytes) -> None: ...

    def close(self) -> None:
        """The other end sees the end of its input. Idempotent, and ends a `read` on another thread."""
        ...

    def end(self) -> None:
        """Close it, and wait until the other end has, too."""
        ...


class HarnessEnd:
    """Two threads between a stream and `socket`, which is for `real.control`. Both end with either."""

    def __init__(self, stream: Stream) -> None:
        self.socket, self._inner = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self._stream = stream
        self._outputs: dict[int, int] = {}
        """Channel, and the file descriptor where it goes."""
        self._requests = threading.Thread(target=self._carry_requests, daemon=True)
        self._requests.start()
        self._answers = threading.Thread(target=self._carry_answers, daemon=True)
        self._answers.start()

    def wait(self) -> None:
        """Until the stream has ended on both sides."""
        self._answers.join()

    def _carry_requests(self) -> None:
        number = 0
        while True:
            try:
                message, fds, _, _ = socket.recv_fds(
                    self._inner, MESSAGE_BYTES_MAX, 2, socket.MSG_CMSG_CLOEXEC
                )
            except ConnectionResetError:
                break  # closed with an answer that nobody had read yet
            if not message:
                break
            channels = list(range(number + 1, number + 1 + len(fds)))
            number += len(fds)
            self._outputs.update(zip(channels, fds, strict=True))
            try:
                self._stream.write(frame(0, json.dumps([channels, message.decode()]).encode()))
            except OSError:
                break
        self._stream.close()

    def _carry_answers(self) -> None:
        try:
            while True:
                channel, data = read_frame(self._stream.read)
                if channel == 0:
                    self._inner.send(data)
                elif data:
                    self._say(channel, data)
                else:
                    os.close(self._outputs.pop(channel))
        except (EOFError, OSError):
            pass
        finally:
            # The other thread waits for a request, or writes to a stream that has ended.
            self._stream.end()
            self._inner.shutdown(socket.SHUT_RDWR)
            self._requests.join()
            self._inner.close()
            for fd in self._outputs.values():
                os.close(fd)

    def _say(self, channel: int, data: bytes) -> None:
        try:
            while data:
                data = data[os.write(self._outputs[channel], data) :]
        except BrokenPipeError:
            pass  # whoever wanted to know was cancelled


# --- The container's end ---------------------------------------------------------------------------------


def serve(greeting: object, serve_control: Callable[[socket.socket], None]) -> None:
    """Greet the harness, and have its requests served on this thread, as by `node.init.serve`."""
    control, inner = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    # Nothing else may write where the harness reads.
    outlet = os.dup(1)
    os.dup2(2, 1)
    end = _ContainerEnd(inner, outlet)
    end.say(0, json.dumps(greeting).encode())
    threading.Thread(target=end.carry, daemon=True).start()
    serve_control(control)


class _ContainerEnd:
    def __init__(self, inner: socket.socket, outlet: int) -> None:
        self._inner = inner
        self._outlet = outlet
        self._outputs: dict[int, int] = {}
        """File descriptor of a pipe's reading end, and its channel."""
        self._poll = select.poll()
        self._received = b""

    def say(self, channel: int, data: bytes) -> None:
        data = frame(channel, data)
        while data:
            data = data[os.write(self._outlet, data) :]

    def carry(self) -> None:
        """Until the harness is gone, or cannot be told anything; then `control` ends."""
        self._poll.register(0, select.POLLIN)
        self._poll.register(self._inner, select.POLLIN)
        try:
            self._carry()
        finally:
            self._inner.shutdown(socket.SHUT_RDWR)

    def _carry(self) -> None:
        while True:
            ready = {fd for fd, _ in self._poll.poll()}
            if self._inner.fileno() in ready:
                # What the message is about came out before it was sent: one chunk is all that a pipe holds.
                message = self._inner.recv(MESSAGE_BYTES_MAX)
                for fd in list(self._outputs):
                    self._copy(fd)
                self.say(0, message)
            for fd in ready & self._outputs.keys():
                self._copy(fd)
            if 0 in ready:
                data = os.read(0, _CHUNK_BYTES)
                if not data:
                    return
                self._received += data
                while self._take_request():
                    pass

    def _copy(self, fd: int) -> None:
        try:
            data = os.read(fd, _CHUNK_BYTES)
        except BlockingIOError:
            return
        self.say(self._outputs[fd], data)
        if not data:
            self._poll.unregister(fd)
            os.close(fd)
            del self._outputs[fd]

    def _take_request(self) -> bool:
        """One that has arrived as a whole; whether there was one."""
        if len(self._received) < _HEADER.size:
            return False
        end = _HEADER.size + _HEADER.unpack_from(self._received)[1]
        if len(self._received) < end:
            return False
        channels, message = json.loads(self._received[_HEADER.size : end])
        self._received = self._received[end:]
        theirs = []
        for channel in channels:
            ours, written = os.pipe()
            os.set_blocking(ours, False)
            self._outputs[ours] = channel
            self._poll.register(ours, select.POLLIN)
            theirs.append(written)
        socket.send_fds(self._inner, [message.encode()], theirs)
        for fd in theirs:
            os.close(fd)
        return True
