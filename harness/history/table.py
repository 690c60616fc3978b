"""A foreign history as columns of Python values, and the conversion of a record's fields to them."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from splitbrain.harness.history import BrokenHistory, csv_text, times
from splitbrain.harness.history.records import ReadOptions, format_truncated_repr
from splitbrain.harness.history.roles import FieldRoles, normalize_keyword

_KV = frozenset({"get", "put", "append"})
_BUILT_IN_FUNCTIONS = _KV | {
    *("read", "write", "cas", "txn", "add", "remove", "contains", "acquire", "release", "transfer"),
    *(
        "enqueue",
        "dequeue",
        "drain",
        "peek",
        "push",
        "pop",
        "insert",
        "delete-min",
        "tail",
        "next",
        "generate",
    ),
}
_SYNONYMS = {"get": "read", "put": "write", "set": "write", "r": "read", "w": "write"}
_SYNONYMS |= {"compareandset": "cas", "compareandswap": "cas"}
DELETIONS = frozenset({"delete", "del", "remove"})
"""For a register, these are writes of nothing."""
_SYNONYMS |= dict.fromkeys(DELETIONS, "write")
READS = frozenset({"read", "get"})

_COLUMNS = ("line", "source", "type", "process", "f", "key", "value", "time", "error", "node", "version")


@dataclass(slots=True)
class EventTable:
    """The events of an imported history as parallel lists, which are cleaned up before they become a
    `History`."""

    path: Path
    line: list[int]
    source: list[int]
    """The position of each event's record."""
    type: list[str]
    process: list[Any]
    f: list[Any]
    key: list[Any]
    value: list[Any]
    time: list[Any]
    """Nanoseconds from 0 up, or None."""
    error: list[Any]
    node: list[Any]
    version: list[Any]
    warnings: list[str] = field(default_factory=list)
    by_time: bool = False
    """Whether only the timestamps order the events. See `History.by_time`."""
    is_stated: Sequence[bool] = ()
    """For each record, whether it states its outcome. One that only says "return" does not."""
    results: Sequence[Any] | None = None
    """For each record of a whole operation, its result as the file has it."""
    codes: dict[int, tuple[Any, Any]] = field(default_factory=dict)
    """The code and the status of the error, for each record that has one."""

    def __len__(self) -> int:
        return len(self.line)

    def keep_events(self, positions: Sequence[int]) -> None:
        """Keep the events at these positions, in this order. A position may be repeated."""
        for name in _COLUMNS:
            setattr(self, name, list(map(getattr(self, name).__getitem__, positions)))

    def make_error_at(self, position: int, reason: str) -> BrokenHistory:
        return BrokenHistory(self.path, self.line[position], reason)

    def warn(self, text: str) -> None:
        self.warnings.append(f"{self.path}: {text}")


def read_and_parse_column(fields: FieldRoles, role: str) -> list[Any]:
    """Return each record's value for a standard field such as "key", whatever the file calls that field.

    The text of CSV cells is parsed, so "7" becomes 7. Raises BrokenHistory, LimitExceeded.
    """
    column, records = fields.read_column(role), fields.records
    if not records.untyped or not fields.has_role(role):
        return column
    if role in ("error", "node"):
        return [
            None if normalize_keyword(cell) in ("", "null", "nil", "none") else cell.strip()
            for cell in column
        ]
    verbatim = fields.verbatim.get(role)
    known: dict[str, Any] = (
        {cell: cell.strip() for cell in column if cell.strip() in verbatim} if verbatim else {}
    )
    for at, cell in enumerate(column):
        if cell not in known:
            try:
                known[cell] = csv_text.parse_cell(cell, f"{records.path}:{records.lines[at]}")
            except ValueError as error:
                raise records.make_error_at(at, str(error)) from None
        column[at] = known[cell]
    return column


def read_string_column(fields: FieldRoles, role: str) -> list[Any]:
    """Return each record's value for a standard field such as "value", without parsing the text of CSV cells.

    The `kv` model needs this, because its values are strings even if they look like numbers. An empty cell
    becomes None.
    """
    column = fields.read_column(role)
    return [cell or None for cell in column] if fields.records.untyped else column


def is_kv_workload(functions: Collection[Any], options: ReadOptions) -> bool:
    """Return whether the functions are those of the `kv` model: get, put and append of strings."""
    clients = _BUILT_IN_FUNCTIONS.intersection(functions)
    return "get" in clients and clients <= _KV and "append" in {*clients, *options.model_functions}


def parse_timestamps(
    fields: FieldRoles, role: str, column: Sequence[Any], warnings: list[str]
) -> list[int | None]:
    """Convert timestamps, as a history file spells them, to integer nanoseconds. Missing ones become None.

    `column` has one timestamp per record of the file, or several such sequences joined, such as all start
    times followed by all end times. `role` names the field that they come from, such as "time" or "start",
    and `fields` detects that field's unit.

    If the unit has to be guessed, a warning is appended to `warnings`. Raises BrokenHistory, with the
    record's line, for an invalid timestamp.
    """
    records = fields.records
    converted, assumed = times.to_nanoseconds(
        column,
        fields.detect_time_unit_ns(role),
        lambda at, why: records.make_error_at(at % len(records.lines), why),
    )
    if assumed is not None:
        warnings.append(f"{records.path}: times have fractions, so they are read as {assumed}")
    return converted


def normalize_function_names(
    column: Sequence[Any], options: ReadOptions, make_error: Callable[[int, str], BrokenHistory]
) -> list[Any]:
    """Normalize each function name in the column, such as ":Read" to "read". A missing name becomes None."""
    if not set(map(type, column)) <= {str, type(None)}:
        column = [str(f).lower() if isinstance(f, int) else f for f in column]
        for at, f in enumerate(column):
            if not isinstance(f, str | None):
                raise make_error(at, f"not an event: its function is {format_truncated_repr(f)}, not a name")
    names = {f: normalize_function_name(f, options) for f in set(column)}
    return list(map(names.__getitem__, column))


def normalize_function_name(f: str | None, options: ReadOptions) -> str | None:
    """Normalize a function name from a file, such as ":Read" to "read".

    A mapping given by `--function` takes precedence. Otherwise the letter case is changed only to match a
    name that the model or a built-in checker knows.
    """
    name = (f or "").strip().removeprefix(":")
    folded = name.lower()
    for theirs, ours in options.functions.items():
        if normalize_keyword(theirs) == folded:
            return ours
    if name in options.model_functions:
        return name
    spelled = next((one for one in options.model_functions if one.lower() == folded), None)
    return spelled or (folded if folded in _BUILT_IN_FUNCTIONS else name or None)


def find_function_synonyms(functions: Collection[str], options: ReadOptions) -> dict[str, str]:
    """Return how to rename the history's functions so that the model knows them, such as {"get": "read"}.

    Return {} if some function is unknown to the model and has no synonym that the model knows.
    """
    model = options.model_functions
    unknown = sorted(f for f in functions if f not in model)
    renamed = {f: _SYNONYMS.get(f.lower().replace("-", "").replace("_", ""), "") for f in unknown}
    if not options.is_model_built_in and not DELETIONS.isdisjoint(map(str.lower, unknown)):
        return {}
    return renamed if all(name in model for name in renamed.values()) else {}
