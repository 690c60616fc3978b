"""The trace of the nodes' protocol steps, a file beside the history from which the report draws its diagram.

It comes from the simulator, or from an adapter that sees the nodes' messages (`ProtocolTraceSource`). Times
are seconds since the run began, as in the history.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, Protocol, runtime_checkable

import msgspec

from splitbrain.harness.store import paths

FILE = "protocol.jsonl"


class ProtocolEvent(msgspec.Struct, frozen=True, omit_defaults=True):
    """One event in a node's protocol trace. There are four types, and each sets different fields.

    - A change of Raft state sets `role`, `term`, and the fields that describe the Raft log.
    - A sent message sets `to`, `about`, `says` and `arrived`.
    - A change in the node's view of another node sets `member`.
    - The end of the node's process sets `ended`.
    """

    at: float
    node: str

    role: str = ""
    """leader, follower, candidate, ..."""
    term: int = 0
    vote: str = ""
    leader: str = ""
    last: int = 0
    """The index of the last entry of the node's log."""
    terms: tuple[int, ...] = ()
    """The terms of the log's last entries, up to and including `last`."""
    commit: int = 0
    """The node's commit index."""

    to: str = ""
    about: str = ""
    """The message's topic: vote, log or gossip; or message, if the harness does not know the protocol."""
    says: str = ""
    arrived: float | None = None
    """When the message arrived; None if it was lost."""

    member: str = ""
    believes: str = ""
    """suspected, cleared, failed, joined, left."""

    ended: bool = False

    left_out: int = 0
    """In the first step, how many of the run's steps were dropped from the trace."""


@runtime_checkable
class ProtocolTraceSource(Protocol):
    """A cluster or an adapter that traces its nodes' protocol events, such as Raft messages and elections."""

    def list_protocol_events(self) -> Sequence[Mapping[str, Any]]:
        """Return the protocol events so far, each as a mapping with the fields of `ProtocolEvent`.

        Their times are readings of the event loop's clock.
        """
        ...


def write(directory: Path, steps: Iterable[Mapping[str, Any]], began: float) -> None:
    """Write the trace into a run's directory. `began` is the event loop's time at the run's time 0. Raises
    OSError."""

    def to_seconds_since_run_start(time: float | None) -> float | None:
        return None if time is None else round(time - began, 9)

    lines = []
    for step in steps:
        moments = {
            "at": to_seconds_since_run_start(step["at"]),
            "arrived": to_seconds_since_run_start(step.get("arrived")),
        }
        lines.append(msgspec.json.encode(msgspec.convert({**step, **moments}, ProtocolEvent)) + b"\n")
    (directory / FILE).write_bytes(b"".join(lines))


def read(directory: Path) -> Sequence[ProtocolEvent]:
    """Return the run's trace, which is empty if it has none. Raises OSError, StoreError and
    msgspec.MsgspecError."""
    try:
        data = paths.require_safe_path(directory / FILE).read_bytes()
    except FileNotFoundError:
        return ()
    return msgspec.json.Decoder(ProtocolEvent).decode_lines(data)
