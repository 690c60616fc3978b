"""violation.json: where in a simulated node's code an invariant broke."""

from __future__ import annotations

from pathlib import Path

import msgspec

from splitbrain.harness.records import formats
from splitbrain.harness.store import paths

VIOLATION_FILE = "violation.json"


class SourceLine(msgspec.Struct, frozen=True):
    file: str
    line: int
    function: str
    source: str


class StateChange(msgspec.Struct, frozen=True):
    """The last change of some state that the invariant is about."""

    seconds_before: float | None
    node: str
    text: str
    """What the node did, such as "set commit_index to 7"."""
    stack: list[SourceLine]


class ViolationPlace(msgspec.Struct, frozen=True, kw_only=True):
    """The contents of violation.json. Each stack begins with its innermost line."""

    format: int = formats.VIOLATION
    rule: str = ""
    node: str = ""
    subject: str = ""
    """The request, entry or message that the node was handling."""
    stack: list[SourceLine] = []
    """Empty if the rule broke between two steps of the node."""
    changes: list[StateChange] = []
    """The latest comes first."""


def write_violation(directory: Path, place: ViolationPlace) -> None:
    """Write the place into a run's directory. Raises OSError."""
    paths.write_atomically(directory / VIOLATION_FILE, msgspec.json.encode(place))
