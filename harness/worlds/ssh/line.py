"""The harness's end of the stream to a node's init, over one SSH connection after the other.

It looks to `carrier.HarnessEnd` like a container's standard streams. That one's thread, which waits for what
the init says, is also the one that notices a silent connection, and makes another.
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
    """The run has ended on the host. The message says why."""


class Line:
    """Implements `carrier.Stream`."""

    def __init__(
        self,
        remote: Remote,
        program: Program,
        again: Callable[[], Program],
        note: Callable[[str], None],
    ) -> None:
        """`program` leads to the run's keeper, and so does what `again` gives, which may raise Over. `note`
        hears what went wrong."""
        self._remote = remote
        self._again = again
        self._note = note
        self._lock = threading.RLock()
        self._line = Lasting()
        self._channel: Any = None
        self._heard = self._signed = 0.0
        """When there was a sign from the host, and when one was given, on this machine's clock."""
        self._received = b""
        self._closing = self._lost = False
        self.why = ""
        """Why it has ended, if anybody knows."""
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
        """The init sees the end of its stream, and ends. Idempotent."""
        with self._lock:
            if not self._closing:
                self._closing = True
                self._line.end()
                self._speak()

    def end(self) -> None:
        """Close it, and wait until nothing is left there."""
        self.close()
        try:
            while True:
                self._receive()
        except EOFError:
            close(self._channel)

    def _receive(self) -> bytes:
        """What comes next. EOFError if nothing ever will."""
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
                self._remote.drop()  # it would be in the way of another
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
        """What the connection brings: nothing if it has ended, None if it is silent."""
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
                close(self._channel)  # half a frame may be there: who listens dials anew

    def _reconnect(self) -> None:
        """Whatever may be in the way, try until the keeper must have given up, too: a connection that breaks
        while it is made may look like a host that refuses."""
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
