"""A foreign history as columns, and the conversion of a record's fields to them."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from splitbrain.harness import limits
from splitbrain.harness.history import BrokenHistory, csv_text, times
from splitbrain.harness.history.cells import (
    NONE,
    Column,
    Integers,
    Mask,
    Pool,
    find_first,
)
from splitbrain.harness.history.op import TYPE_CODES
from splitbrain.harness.history.records import ReadOptions, format_truncated_repr
from splitbrain.harness.history.roles import NIL_WORDS, FieldRoles, normalize_keyword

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

_MISSING_SPELLINGS_MAX = 8
_COLUMNS = ("line", "source", "type", "process", "f", "key", "value", "time", "error", "node", "version")


@dataclass(slots=True)
class EventTable:
    """The events of an imported history as columns, which are cleaned up before they become a
    `History`."""

    path: Path
    line: Column
    source: Integers
    """The position of each event's record."""
    type: Column
    process: Column
    f: Column
    key: Column
    value: Column
    time: Column
    """Nanoseconds from 0 up, or None."""
    error: Column
    node: Column
    version: Column
    warnings: list[str] = field(default_factory=list)
    by_time: bool = False
    """Whether only the timestamps order the events. See `History.by_time`."""
    is_stated: Mask = field(default_factory=lambda: np.empty(0, np.bool_))
    """For each record, whether it states its outcome. One that only says "return" does not."""
    lacks_result: Mask = field(default_factory=lambda: np.empty(0, np.bool_))
    """For each record, whether it has no result, not even nil."""
    results: Column | None = None
    """For each record of a whole operation, its result as the file has it."""
    compares_versions: bool = False
    """Whether a cas expects a value together with its version."""
    codes: dict[int, tuple[Any, Any]] = field(default_factory=dict)
    """The code and the status of the error, for each record that has one."""
    fault_ids: dict[int, int | str] = field(default_factory=dict)
    """The `Op.fault_id` of each record that has one."""
    first_processes: Column | None = None
    """The `Op.first_process` of each record, if the file has that field."""
    client: NDArray[np.int64] | None = None
    """`History.client`, if it differs from `process`. It is set once the events have their final order."""

    def __len__(self) -> int:
        return len(self.line)

    def keep_events(self, positions: Sequence[int] | Integers) -> None:
        """Keep the events at these positions, in this order. A position may be repeated."""
        rows = np.asarray(positions, np.int64)
        for name in _COLUMNS:
            setattr(self, name, getattr(self, name)[rows])

    def encode_types(self) -> NDArray[np.int8]:
        """Return the events' types as in `History.type`."""
        codes = np.zeros(len(self), np.int8)
        for name, code in TYPE_CODES.items():
            codes += self.type.is_in(name) * np.int8(code)
        return codes

    def make_error_at(self, position: int, reason: str) -> BrokenHistory:
        return BrokenHistory(self.path, self.line[position], reason)

    def warn(self, text: str) -> None:
        self.warnings.append(f"{self.path}: {text}")


def read_and_parse_column(fields: FieldRoles, role: str) -> Column:
    """Return each record's value for a standard field such as "key", whatever the file calls that field.

    The text of CSV cells is parsed, so "7" becomes 7. Raises BrokenHistory, LimitExceeded.
    """
    column, records = fields.read_column(role), fields.records
    if not records.untyped or not fields.has_role(role):
        return column
    if role in ("error", "node"):
        empty = ("", *NIL_WORDS)
        return column.map(lambda cell: None if normalize_keyword(cell) in empty else cell.strip())
    verbatim = fields.verbatim.get(role, ())
    errors: dict[str, Exception] = {}

    def parse(cell: str) -> Any:
        try:
            return cell.strip() if cell.strip() in verbatim else csv_text.parse_cell(cell, "")
        except (ValueError, limits.LimitExceeded) as error:
            errors[cell] = error.with_traceback(None)
            return None

    parsed = column.map(parse, None if verbatim else column.is_object())
    if errors:
        at = int(column.test(errors.__contains__).argmax())
        if isinstance(error := errors[column[at]], limits.LimitExceeded):
            raise limits.LimitExceeded(f"{records.path}:{records.lines[at]}", error.limit)
        raise records.make_error_at(at, str(error))
    return parsed


def read_string_column(fields: FieldRoles, role: str) -> Column:
    """Return each record's value for a standard field such as "value", without parsing the text of CSV cells.

    The `kv` model needs this, because its values are strings even if they look like numbers. An empty cell
    becomes None.
    """
    column = fields.read_column(role)
    return column.map(lambda cell: cell or None) if fields.records.untyped else column


def join_old_and_new_values(fields: FieldRoles, values: Column, is_cas: Mask) -> None:
    """Make the values in `is_cas` `[old, new]`, in place, if the file has a field for either half."""
    if fields.has_role("old") or fields.has_role("new"):
        olds, news = (
            read_and_parse_column(fields, role) if fields.has_role(role) else values
            for role in ("old", "new")
        )
        values[is_cas] = olds[is_cas].pair_with(news[is_cas])


def is_kv_workload(functions: Collection[Any], options: ReadOptions) -> bool:
    """Return whether the functions are those of the `kv` model: get, put and append of strings."""
    clients = _BUILT_IN_FUNCTIONS.intersection(functions)
    return "get" in clients and clients <= _KV and "append" in {*clients, *options.model_functions}


def parse_timestamps(fields: FieldRoles, role: str, column: Column, warnings: list[str]) -> Column:
    """Convert timestamps, as a history file spells them, to integer nanoseconds. Missing ones become None.

    `column` has one timestamp per record of the file, or several such sequences joined, such as all start
    times followed by all end times. `role` names the field that they come from, such as "time" or "start",
    and `fields` detects that field's unit.

    If the unit has to be guessed, a warning is appended to `warnings`. Raises BrokenHistory, with the
    record's line, for an invalid timestamp.
    """
    records = fields.records
    converted, assumed = convert_times(fields, column, fields.detect_time_unit_ns(role))
    if assumed is not None:
        warnings.append(f"{records.path}: times have fractions, so they are read as {assumed}")
    return converted


def convert_times(fields: FieldRoles, column: Column, unit_ns: int | None) -> tuple[Column, str | None]:
    """Apply `times.to_nanoseconds` to one or several joined columns of the records."""

    def make_error(at: int, why: str) -> BrokenHistory:
        return fields.records.make_error_at(at % len(fields.records.lines), why)

    # If all times are natural numbers or missing, the largest shows what happens to the others.
    is_natural, largest, scale = column.is_natural(), int(column.cells.max(initial=0)), unit_ns or 1
    others = column[~is_natural].list_distinct()
    with suppress(BrokenHistory):
        if len(others) <= _MISSING_SPELLINGS_MAX:
            sample, _ = times.to_nanoseconds([largest, *others], unit_ns, make_error)
            if sample == [largest * scale] + [None] * len(others):
                cells = np.multiply(column.cells, scale, dtype=np.int64)
                cells[~is_natural] = NONE
                return Column(column.pool, cells), None
    converted, assumed = times.to_nanoseconds(column, unit_ns, make_error)
    return column.pool.build_column(converted), assumed


def normalize_function_names(
    column: Sequence[Any], options: ReadOptions, make_error: Callable[[int, str], BrokenHistory]
) -> Column:
    """Normalize each function name in the column, such as ":Read" to "read". A missing name becomes None."""
    names = column if isinstance(column, Column) else Pool().build_column(column)
    if (at := find_first(names.test(lambda f: not isinstance(f, str | int | None)))) is not None:
        raise make_error(at, f"not an event: its function is {format_truncated_repr(names[at])}, not a name")
    return names.map(lambda f: normalize_function_name(str(f).lower() if isinstance(f, int) else f, options))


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


def find_synonym(f: str) -> str:
    """Return a register's name for a function, such as "cas" for "compare_and_set", or "" if it has none."""
    return _SYNONYMS.get(f.lower().replace("-", "").replace("_", ""), "")


def find_function_synonyms(functions: Collection[str], options: ReadOptions) -> dict[str, str]:
    """Return how to rename the history's functions so that the model knows them, such as {"get": "read"}.

    Return {} if some function is unknown to the model and has no synonym that the model knows.
    """
    model = options.model_functions
    unknown = sorted(f for f in functions if f not in model)
    renamed = {f: find_synonym(f) for f in unknown}
    if not options.is_model_built_in and not DELETIONS.isdisjoint(map(str.lower, unknown)):
        return {}
    return renamed if all(name in model for name in renamed.values()) else {}
