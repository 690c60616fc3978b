"""Multiplexes a node's control socket over a byte stream, such as a container's standard streams.

The harness (`real.control`) and the init (`node.init`) each get a SEQPACKET socket, as if they shared a
socket pair. Between them runs a stream of frames. A frame is a four-byte channel number, a four-byte length,
and the payload.

    channel 0, to the container     JSON [[channels], message]: a request, and a channel for each output
    channel 0, to the harness       a response or a notice
    channel n, to the harness       data written to that output; length 0 means that it was closed

File descriptors cannot cross the stream, so the container's end substitutes pipes. Data that was written to
them before a message was sent arrives before that message, so a log is complete when the exit is reported.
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


def encode_frame(channel: int, data: bytes) -> bytes:
    return _HEADER.pack(channel, len(data)) + data


def read_frame(read: Callable[[int], bytes]) -> tuple[int, bytes]:
    channel, length = _HEADER.unpack(read(_HEADER.size))
    return channel, read(length) if length else b""


# --- The harness's end -----------------------------------------------------------------------------------


class BlockingByteStream(Protocol):
    """A blocking byte stream to the remote end, such as a container's stdin and stdout."""

    def read(self, count: int) -> bytes:
        """Read exactly `count` bytes. Raises EOFError at the end of the stream."""
        ...

    def write(self, data: bytes) -> None: ...

    def close(self) -> None:
        """Send EOF to the remote end, and unblock a `read` on another thread. Idempotent."""
        ...

    def close_and_wait(self) -> None:
        """Close the stream, and wait until the remote end has closed it too."""
        ...


class HarnessTunnelEnd:
    """The harness's end of a tunnel that carries control messages to a node over a byte stream.

    The harness sends and receives the messages on the attribute `socket`. Two threads relay them to and from
    the stream, and exit when either side closes.
    """

    def __init__(self, stream: BlockingByteStream) -> None:
        self.socket, self._inner = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self._stream = stream
        self._outputs: dict[int, int] = {}
        """The file descriptor to which each channel's data is written."""
        self._requests = threading.Thread(target=self._forward_requests, daemon=True)
        self._requests.start()
        self._responses = threading.Thread(target=self._forward_responses, daemon=True)
        self._responses.start()

    def wait_closed(self) -> None:
        """Block until both sides have closed the stream."""
        self._responses.join()

    def _forward_requests(self) -> None:
        number = 0
        while True:
            try:
                message, fds, _, _ = socket.recv_fds(
                    self._inner, MESSAGE_BYTES_MAX, 2, socket.MSG_CMSG_CLOEXEC
                )
            except ConnectionResetError:
                break  # the socket was closed with an unread response
            if not message:
                break
            channels = list(range(number + 1, number + 1 + len(fds)))
            number += len(fds)
            self._outputs.update(zip(channels, fds, strict=True))
            try:
                self._stream.write(encode_frame(0, json.dumps([channels, message.decode()]).encode()))
            except OSError:
                break
        self._stream.close()

    def _forward_responses(self) -> None:
        try:
            while True:
                channel, data = read_frame(self._stream.read)
                if channel == 0:
                    self._inner.send(data)
                elif data:
                    self._write_output(channel, data)
                else:
                    os.close(self._outputs.pop(channel))
        except (EOFError, OSError):
            pass
        finally:
            # The other thread is waiting for a request, or writing to the closed stream.
            self._stream.close_and_wait()
            self._inner.shutdown(socket.SHUT_RDWR)
            self._requests.join()
            self._inner.close()
            for fd in self._outputs.values():
                os.close(fd)

    def _write_output(self, channel: int, data: bytes) -> None:
        try:
            while data:
                data = data[os.write(self._outputs[channel], data) :]
        except BrokenPipeError:
            pass  # the reader was cancelled


# --- The container's end ---------------------------------------------------------------------------------


def serve(greeting: object, serve_control: Callable[[socket.socket], None]) -> None:
    """Run the node's end of the tunnel to the harness, over this process's stdin and stdout.

    This sends `greeting` as the first message. It then calls `serve_control` with a socket on which the
    harness's requests arrive.
    """
    control, inner = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    # Redirect stdout, so that stray output cannot corrupt the frames.
    outlet = os.dup(1)
    os.dup2(2, 1)
    end = _NodeTunnelEnd(inner, outlet)
    end.send_frame(0, json.dumps(greeting).encode())
    threading.Thread(target=end.relay_frames, daemon=True).start()
    serve_control(control)


class _NodeTunnelEnd:
    """The node's end of the tunnel to the harness.

    It relays requests to the init, and responses and output back.
    """

    def __init__(self, inner: socket.socket, outlet: int) -> None:
        self._inner = inner
        self._outlet = outlet
        self._outputs: dict[int, int] = {}
        """The channel of each output pipe, by the pipe's read descriptor."""
        self._poll = select.poll()
        self._received = b""

    def send_frame(self, channel: int, data: bytes) -> None:
        data = encode_frame(channel, data)
        while data:
            data = data[os.write(self._outlet, data) :]

    def relay_frames(self) -> None:
        """Relay frames until the connection to the harness ends, then shut down the control socket."""
        self._poll.register(0, select.POLLIN)
        self._poll.register(self._inner, select.POLLIN)
        try:
            self._relay_until_eof()
        finally:
            self._inner.shutdown(socket.SHUT_RDWR)

    def _relay_until_eof(self) -> None:
        while True:
            ready = {fd for fd, _ in self._poll.poll()}
            if self._inner.fileno() in ready:
                # Forward earlier output before the message. One chunk is the capacity of a pipe.
                message = self._inner.recv(MESSAGE_BYTES_MAX)
                for fd in list(self._outputs):
                    self._forward_output(fd)
                self.send_frame(0, message)
            for fd in ready & self._outputs.keys():
                self._forward_output(fd)
            if 0 in ready:
                data = os.read(0, _CHUNK_BYTES)
                if not data:
                    return
                self._received += data
                while self._forward_request():
                    pass

    def _forward_output(self, fd: int) -> None:
        try:
            data = os.read(fd, _CHUNK_BYTES)
        except BlockingIOError:
            return
        self.send_frame(self._outputs[fd], data)
        if not data:
            self._poll.unregister(fd)
            os.close(fd)
            del self._outputs[fd]

    def _forward_request(self) -> bool:
        """Forward the next buffered request to the node's init process.

        Returns False if no complete request has arrived yet.
        """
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
