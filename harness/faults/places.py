"""The names of places, and a run's notes about those that its nodes reached. A hunt learns from the notes.

A place is a point in a program's execution that can be recognised from outside. Its label is a value of a
fault plan's key `at`, such as "call:sync wal/#.log", or for a crash image the changes around the crash. Where
the nodes are not alike, the service follows: "call:sync wal/#.log @db". Each file in a label is masked by
`harness.file_patterns.classify_file`.

The notes are in a file beside each node's log and not in the history, because a program has thousands of
functions. They leave out the service, which follows from the node.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import msgspec

from splitbrain.harness.support.secrecy import hide_recent_secrets

_FILE = "places.jsonl"
FORMAT = 1
"""The version of a line. Each line has it, because several faults append to the file."""


class PlaceName(NamedTuple):
    """The parts of a place's label."""

    kind: str
    text: str
    service: str = ""

    @classmethod
    def parse(cls, label: str) -> PlaceName:
        kind, _, rest = label.partition(":")
        text, _, service = rest.partition(" @")
        return cls(kind, text, service)


def add_service(label: str, service: str) -> str:
    """Return the label of a place in one service. A request's label has its services already."""
    return f"{label} @{service}" if service and not label.startswith("request:") else label


class PlaceNote(msgspec.Struct, omit_defaults=True):
    """One line of the file."""

    reached: list[str] = []
    hit: list[str] = []
    """The places at which a fault took effect."""
    log_size: int | None = None
    """The size of the log when the first fault began. No fault can wait for the lines before that."""
    tried: list[tuple[str, str]] = []
    """The requests and calls at which a fault was armed, each with its action."""
    format: int = 1


def note_places(
    log: Path, *, reached: Iterable[str] = (), hit: Iterable[str] = (), tried: Iterable[tuple[str, str]] = ()
) -> None:
    """Note places of the node that writes `log`. Pages list them, so one with a secret is left out."""
    reached, hit = ([one for one in places if hide_recent_secrets(one) == one] for places in (reached, hit))
    tried = [one for one in tried if hide_recent_secrets(one[0]) == one[0]]
    _append(log, PlaceNote(sorted(reached), sorted(hit), tried=tried))


def note_log_size(log: Path) -> None:
    with suppress(OSError):
        _append(log, PlaceNote(log_size=log.stat().st_size))


def _append(log: Path, note: PlaceNote) -> None:
    if note != PlaceNote():
        with suppress(OSError), log.with_name(_FILE).open("ab") as file:  # no verdict depends on it
            file.write(msgspec.json.encode({"format": FORMAT} | msgspec.to_builtins(note)) + b"\n")


def read_notes(log: Path) -> Iterator[PlaceNote]:
    """Yield the notes for the node that wrote `log`, up to any damaged or newer one."""
    with suppress(OSError, ValueError, msgspec.MsgspecError), log.with_name(_FILE).open("rb") as file:
        for line in file:
            if (note := msgspec.json.decode(line, type=PlaceNote)).format > FORMAT:
                return
            yield note
