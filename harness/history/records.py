"""What the parser of each format returns, and the options that say how to interpret it."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import islice
from pathlib import Path
from typing import Any

from splitbrain.harness.history import BrokenHistory


@dataclass(frozen=True, slots=True)
class ReadOptions:
    """How to interpret a history that splitbrain did not record."""

    keyed: bool = False
    """Values are the `[key value]` tuples of jepsen.independent."""
    fields: Mapping[str, Sequence[str]] = field(default_factory=dict)
    """For a field of splitbrain, its names in the file: {"value": ["result"]}."""
    ignored: Collection[str] = ()
    """Fields of the file that do not matter."""
    functions: Mapping[str, str] = field(default_factory=dict)
    """For a function's name in the file, the model's name: {"lookup": "read"}."""
    types: Mapping[str, str] = field(default_factory=dict)
    """For a type's name in the file, splitbrain's name: {"done": "ok"}."""
    model_functions: Collection[str] = ()
    """The functions of the model that will check the history, if known. Their spelling is kept."""
    missing: Collection[str] = ()
    """The results that mean "no value", such as "NotFound"."""
    is_model_built_in: bool = False
    """Whether results such as "TIMEOUT" may be interpreted. A custom model may have its own use for them."""
    initial: str = ""
    """The text of `--initial`. A word in it is a value."""

    @property
    def has_field_or_value_overrides(self) -> bool:
        """Whether any option is set that changes how the file's fields or values are interpreted."""
        return bool(self.keyed or self.fields or self.ignored or self.functions or self.types or self.missing)


@dataclass(slots=True)
class ParsedRecords:
    """The records that were parsed from a history file, as dicts with the file's own field names.

    Each record describes either one event or a whole operation.
    """

    path: Path
    maps: list[Any]
    lines: list[int]
    """The line where each map starts."""
    notes: list[str] = field(default_factory=list)
    """Warnings about text that is not part of any map."""
    untyped: bool = False
    """All values are the text of CSV cells. A map may leave out empty ones."""
    may_have_long_fractions: bool = False

    def make_error_at(self, position: int, reason: str) -> BrokenHistory:
        """Return a `BrokenHistory` error that points to the line of record number `position`."""
        return BrokenHistory(self.path, self.lines[position], reason)


def format_truncated_repr(value: Any) -> str:
    """Return the value's `repr` for an error message, cut to 60 characters."""
    text = repr(value[:200] if isinstance(value, str | list) else value)
    return text if len(text) <= 60 else text[:57] + "..."


def format_field_list(names: Iterable[Any]) -> str:
    """Join up to eight field names with commas, for a message. Further names become "..."."""
    first = [str(name).removeprefix(":")[:40] for name in islice(names, 9)]
    return ", ".join(first[:8]) + (", ..." if len(first) > 8 else "")
