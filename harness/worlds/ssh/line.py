"""The harness's end of the stream to a node's init, which survives SSH reconnections.

`framing.HarnessEnd` uses it like a container's standard streams. Its reading thread also sends heartbeats,
detects a silent connection, and reconnects.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from typing import Any

from splitbrain.harness.worlds import SetupError
from splitbrain.harness.worlds.ssh import watchdog
from splitbrain.harness.worlds.ssh.connection import Lost, Remote, close, send
from splitbrain.harness.worlds.ssh.program import Program
from splitbrain.harness.worlds.ssh.resumable_stream import Lasting

_CHUNK_BYTES = 1 << 16
_AGAIN_SECONDS = 0.2


class Over(Exception):
    """An error raised when the run has already ended on the host. The message says why."""


class Line:
    """A `framing.Stream` to a host's watchdog that reconnects when its SSH connection is lost."""

    def __init__(
        self,
        remote: Remote,
        program: Program,
        again: Callable[[], Program],
        note: Callable[[str], None],
    ) -> None:
        """`program` is the first relay to the watchdog. `again` opens a new one, or raises Over.

        `note` receives messages about connection problems.
        """
        self._remote = remote
        self._again = again
        self._note = note
        self._lock = threading.RLock()
        self._line = Lasting()
        self._channel: Any = None
        self._heard = self._signed = 0.0
        """The local times at which data was last received, and at which a heartbeat was last sent."""
        self._received = b""
        self._closing = self._lost = False
        self.why = ""
        """The reason why the stream ended, if it is known."""
        self._take_up(program)

    def read(self, count: int) -> bytes:
        while len(self._received) < count:
            self._received += self._receive()
        data, self._received = self._received[:count], self._received[count:]
        return data

    def write(self, data: bytes) -> None:
        with self._lock:
            self._line.send(data)
            self._speak()

    def close(self) -> None:
        """Send EOF to the init, which makes it exit. Idempotent."""
        with self._lock:
            if not self._closing:
                self._closing = True
                self._line.end()
                self._speak()

    def end(self) -> None:
        """Close the stream, and wait until the watchdog has cleaned up the host."""
        self.close()
        try:
            while True:
                self._receive()
        except EOFError:
            close(self._channel)

    def _receive(self) -> bytes:
        """Block until new data arrives, reconnecting if necessary. Raises EOFError once the stream has
        ended."""
        while self._line.ended is None and not self._lost:
            data = self._hear()
            with self._lock:
                heard = self._line.hear(data) if data else b""
                if time.monotonic() - self._signed > watchdog.SIGN_SECONDS:
                    self._signed = time.monotonic()
                    self._line.give_sign()
                self._speak()
            if heard:
                return heard
            if time.monotonic() - self._heard > watchdog.SILENT_SECONDS:
                self._remote.drop()  # the dead connection would be reused otherwise
                data = b""
            if data == b"":
                self._reconnect()
        if self._line.ended:
            self._tell(self._line.ended)
        raise EOFError

    def _tell(self, what: str) -> None:
        self.why = what
        self._note(f"{self._remote}: {what}")

    def _hear(self) -> bytes | None:
        """Read from the SSH channel. Return b"" if it has closed, and None on a timeout."""
        try:
            data: bytes = self._channel.recv(_CHUNK_BYTES)
        except TimeoutError:
            return None
        except OSError:
            return b""
        self._heard = time.monotonic()
        return data

    def _speak(self) -> None:
        data = self._line.take()
        if data:
            try:
                send(self._channel, data)
            except OSError:
                close(self._channel)  # a partial frame may have been sent; the reader reconnects

    def _reconnect(self) -> None:
        """Try to reconnect until the watchdog must have given up.

        SetupError is retried too, because a connection that breaks during the handshake can look like a
        refusal.
        """
        close(self._channel)
        began = time.monotonic()
        while True:
            try:
                self._take_up(self._again())
            except (Lost, SetupError, Over) as error:
                gone = self._closing or time.monotonic() - began > watchdog.GONE_SECONDS
                if gone or isinstance(error, Over):
                    self._lost = True
                    why = str(error).removeprefix(f"{self._remote}: ")
                    self._tell(f"the connection was lost: {why}")
                    return
            else:
                self._note(f"{self._remote}: the connection was lost, and is there again")
                return
            self._remote.drop()
            time.sleep(_AGAIN_SECONDS)

    def _take_up(self, program: Program) -> None:
        with self._lock:
            self._channel = program.channel
            self._channel.settimeout(watchdog.SIGN_SECONDS)
            self._heard = time.monotonic()
            self._line.connect()
            self._received += self._line.hear(program.rest())
            self._speak()
