"""Writes the history as it happens.

Rules
-----
1. Only the recorder assigns an event's index (consecutive from 0) and time (nanoseconds since `begin`).
2. An event is written to the file within `FLUSH_SECONDS`, so a killed run loses at most that much. There is
   no fsync, because the history has to survive only the death of the process.
3. A failed write stops the run (`on_error`), because an unrecorded fault would falsify the verdict.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Sequence
from math import floor
from pathlib import Path
from typing import Any

import msgspec

from splitbrain.harness.history import NEMESIS, History, Op, OpType, VersionedValue
from splitbrain.harness.systems.support.responses import get_server, take_response

FLUSH_SECONDS = 0.02
_FLUSH_BYTES = 1 << 16
_FLAGS = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_APPEND | getattr(os, "O_BINARY", 0)

_encoder = msgspec.json.Encoder(decimal_format="number")  # some databases return integers as decimals


class UnwritableHistory(Exception):
    """An error for a history file that cannot be written, for example because the disk is full."""


class UnrecordableValue(Exception):
    """A generator, client or nemesis produced a value that is not JSON. The event was not recorded."""


class Recorder:
    """A writer of history.jsonl that uses the running event loop's clock. Creating it may raise
    UnwritableHistory."""

    def __init__(
        self, path: Path, *, on_event: Callable[[Op], None], on_error: Callable[[UnwritableHistory], None]
    ) -> None:
        self._loop = asyncio.get_running_loop()
        self._start = self._loop.time()
        try:
            self._file = os.open(path, _FLAGS, 0o644)
        except OSError as error:
            raise UnwritableHistory(f"{path}: {error.strerror}") from error
        self._path = path
        self._on_event = on_event
        self._on_error = on_error
        self._lines: list[bytes] = []
        self._buffered_bytes = 0
        self._flush_due: asyncio.TimerHandle | None = None
        self._failure: UnwritableHistory | None = None
        self.recorded = 0
        """The number of events so far."""
        self.counts: dict[str, dict[str, int]] = {}
        """For each function, how many client events of each type were recorded."""
        self.invoked_ns: dict[int | str, int] = {}
        """When each client process began its latest operation."""

    def now(self) -> int:
        """Return the nanoseconds since the recorder began."""
        return floor((self._loop.time() - self._start) * 1e9 + 0.5)  # `round` is slower

    def reset_clock(self) -> None:
        """Reset the clock to 0, before the first event."""
        assert not self.recorded
        self._start = self._loop.time()

    def adopt(self, events: Sequence[Op]) -> None:
        """Begin with the events of an earlier run, and let the clock continue from the last of them."""
        assert not self.recorded
        self._lines, self.recorded = [*map(_encoder.encode, events)], len(events)
        self.flush()
        self._start = self._loop.time() - events[-1].time / 1e9
        for event in events:
            if event.process == NEMESIS:
                self._on_event(event)

    def record(
        self,
        kind: OpType,
        process: int | str,
        f: str,
        key: int | str | None,
        value: Any,
        error: str | None,
        node: str | None,
        code: str | None = None,
        status: int | str | None = None,
        own_key: int | str | None = None,
    ) -> Op:
        """Append an event with the current time to the history, and return it.

        A completion gets the response that a client has noted in the current task. The `key` of a nemesis's
        operation names a fault and no object, so it becomes the event's `fault_id`, and
        `own_key` its key.
        Raises UnrecordableValue if the event cannot be encoded as JSON.
        """
        version = None
        if type(value) is VersionedValue:
            value, version = value
        op = Op(self.recorded, self.now(), kind, process, f, key, value, error, node, version, code, status)
        if process == NEMESIS:
            op.key, op.fault_id = own_key, key
        elif kind == "invoke":
            self.invoked_ns[process] = op.time
        else:
            op.answerer = get_server()
            op.response = take_response()
        try:
            line = _encoder.encode(op)
        except Exception as error:  # TypeError, OverflowError or UnicodeEncodeError
            raise UnrecordableValue(f"{f}: {type(error).__name__}: {error}") from error
        self._lines.append(line)
        self._buffered_bytes += len(line) + 1
        self.recorded += 1
        if process != NEMESIS:
            counts = self.counts.get(f)
            if counts is None:
                counts = self.counts[f] = {"invoke": 0, "ok": 0, "fail": 0, "info": 0}
            counts[kind] += 1
        if self._buffered_bytes >= _FLUSH_BYTES:
            self.flush()
        elif self._flush_due is None:
            self._flush_due = self._loop.call_later(FLUSH_SECONDS, self.flush)
        self._on_event(op)
        return op

    def flush(self) -> None:
        """Write the buffered events to the file."""
        if self._flush_due is not None:
            self._flush_due.cancel()
            self._flush_due = None
        unwritten = b"\n".join([*self._lines, b""])
        self._lines, self._buffered_bytes = [], 0
        try:
            while unwritten and self._failure is None:
                unwritten = unwritten[os.write(self._file, unwritten) :]
        except OSError as error:
            self._failure = UnwritableHistory(f"{self._path}: {error.strerror}")
            self._on_error(self._failure)

    def read_history(self) -> History:
        """Return the events so far. It reads the file, so a run calls it only a few times."""
        self.flush()
        return History.read(self._path)

    def close(self) -> None:
        """Flush and close the history file. Raises UnwritableHistory if any event could not be written."""
        self.flush()
        os.close(self._file)
        if self._failure is not None:
            raise self._failure
