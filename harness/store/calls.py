"""The record of the calls between a run's services, from which the report draws a sequence diagram.

A run has it if its plan has the fault `request`. It names each request and the operations whose IDs it
carried, and holds no other part of the traffic. Times are seconds since the run began.
"""

from __future__ import annotations

from pathlib import Path
from typing import Literal

import msgspec

from splitbrain.harness.records import formats
from splitbrain.harness.store import paths, run_directory

FILE = "calls.json"


class Call(msgspec.Struct, frozen=True, omit_defaults=True):
    """One request on a connection, with its response."""

    caller: str
    """A node, or "client" for the workload's clients."""
    callee: str
    request: str
    """Such as "POST /orders/*", "INSERT orders", "LPUSH", or "turn 2 on port 9092"."""
    sent: float
    ended: float | None = None
    """When the callee responded, even if the response was then lost, or when the connection ended."""
    outcome: Literal["ok", "error", "answered", "closed", "unanswered", "pushed"] = "unanswered"
    """What the callee did. With "answered", the response could not be read. With "closed", the connection or
    stream ended before a response. With "pushed", there was no request: the callee sent a message with an
    operation's ID, as a broker does to a subscriber."""
    fault: Literal["", "lose-response", "delay", "reset", "kill-caller", "error"] = ""
    """With "reset" and "kill-caller", the request never reached the callee. With "error", it did nothing."""
    delivered: float | None = None
    """When the callee's TCP acknowledged a delayed request. None if it never did."""
    request_ids: tuple[int, ...] = ()
    """The IDs of the operations that the request carried. The end of a transaction has those of its calls."""
    response_ids: tuple[int, ...] = ()
    error: str = ""
    """The injected error, such as "503" or "READONLY"."""


class CallRecord(msgspec.Struct, frozen=True, kw_only=True):
    """A run's calls in the order of `sent`. A long run keeps only some (`worlds.links.call_log`)."""

    format: int = formats.CALLS
    calls: tuple[Call, ...] = ()
    left_out: int = 0


def write(directory: Path, record: CallRecord) -> None:
    """Write the record into a run's directory. Raises OSError."""
    paths.write_atomically(directory / FILE, msgspec.json.encode(record))


def read(directory: Path) -> CallRecord:
    """Return the run's record, which may be empty. Raises StoreError."""
    try:
        return run_directory.read(directory / FILE, CallRecord)
    except FileNotFoundError:
        return CallRecord()
