"""What nodes did, step by step: a file beside the history, for the picture of a run.

A world that looks into nodes tells it, or an adapter that sees their messages (`Transparent`).
Times are seconds of the run, as in the history.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, Protocol, runtime_checkable

import msgspec

from splitbrain.harness.store import paths

FILE = "protocol.jsonl"


class Step(msgspec.Struct, frozen=True, omit_defaults=True):
    """One of four. A server is something else from now on (`role` and what follows); a node says something
    (`to` and what follows); it believes something of a `member`; or it has `ended`."""

    at: float
    node: str

    role: str = ""
    """leader, follower, candidate, ..."""
    term: int = 0
    vote: str = ""
    leader: str = ""
    last: int = 0
    """The index of the last entry of its log,"""
    terms: tuple[int, ...] = ()
    """the terms of the last entries, that one included,"""
    commit: int = 0
    """and how far they are committed."""

    to: str = ""
    about: str = ""
    """vote, log, gossip; or message, of a program whose protocol the harness does not know."""
    says: str = ""
    arrived: float | None = None
    """None: it was lost."""

    member: str = ""
    believes: str = ""
    """suspected, cleared, failed, joined, left."""

    ended: bool = False

    left_out: int = 0
    """Of the first step: how many steps of the run are not kept."""


@runtime_checkable
class Transparent(Protocol):
    """A cluster or a system that looks into its nodes."""

    def steps(self) -> Sequence[Mapping[str, Any]]:
        """What they have done, with the fields of `Step`; in seconds of the event loop's clock."""
        ...


def write(directory: Path, steps: Iterable[Mapping[str, Any]], began: float) -> None:
    """Into a run's folder, whose time 0 was `began`. Raises OSError."""

    def since(time: float | None) -> float | None:
        return None if time is None else round(time - began, 9)

    lines = []
    for step in steps:
        moments = {"at": since(step["at"]), "arrived": since(step.get("arrived"))}
        lines.append(msgspec.json.encode(msgspec.convert({**step, **moments}, Step)) + b"\n")
    (directory / FILE).write_bytes(b"".join(lines))


def read(directory: Path) -> Sequence[Step]:
    """Nothing, if the run has none. Raises OSError, StoreError and msgspec.MsgspecError."""
    try:
        data = paths.check(directory / FILE).read_bytes()
    except FileNotFoundError:
        return ()
    return msgspec.json.Decoder(Step).decode_lines(data)
