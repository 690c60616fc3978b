"""Finds CSV cells that differ as text but are equal once parsed, such as 1.1 and 1.10.

Rules
-----
1. Keys and processes that are spelled differently are different.
2. So are values, if clients wrote both spellings to one key. Otherwise they are equal, with a warning,
   because a system may return 1.0 for 1.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress
from typing import Any

from splitbrain.harness import limits
from splitbrain.harness.history import csv_text, times
from splitbrain.harness.history.records import format_field_list
from splitbrain.harness.history.roles import FieldRoles

_VALUE_ROLES = ("value", "result", "old", "new")
_STORING = frozenset({"write", "put", "set", "w", "enqueue", "push"})
_MAY_BE_NATURAL = re.compile(r"\s*(?:[0-9]|-0|-.*[eE])")
_MAY_COLLIDE = re.compile(r"-?[0-9]+[.e].*|-0|null|nil|none|true|false", re.IGNORECASE)


def keep_spellings_apart(fields: FieldRoles, f: Sequence[Any], types: Sequence[str] | None = None) -> None:
    """Record in `fields.verbatim` the cells that must stay text, and warn. Raises BrokenHistory.

    `f` and `types` have each record's function and event type. Records of whole operations have no types.
    """
    records = fields.records
    if not records.untyped:
        return
    for role in ("key", "process"):
        if groups := _group_equal_cells(_collect_cells(fields, [role])):
            fields.verbatim[role] = set().union(*groups)
            records.notes.append(f"{records.path}: {_format(groups[0])} each name a {role} of their own")
    cells = _collect_cells(fields, _VALUE_ROLES)
    groups = _group_equal_cells(cells)
    if not groups or not fields.has_role("value"):
        return
    f, types = list(f), types and list(types)
    keys_by_spelling: dict[str, set[Any]] = {}
    for at, (key, cell) in enumerate(
        zip(fields.read_column("key"), fields.read_column("value"), strict=True)
    ):
        if str(f[at]).lower() in _STORING and (
            types is None or types[at] == "invoke" or types[0] != "invoke"
        ):
            keys_by_spelling.setdefault(cell.strip(), set()).add(key)
    has_collections = any(cell.startswith(("[", "(")) for cell in cells)
    verbatim: set[str] = set()
    examples: dict[str, set[str]] = {}
    for group in groups:
        keys = [key for cell in group for key in keys_by_spelling.get(cell, ())]
        if len(keys) == len(set(keys)):
            examples.setdefault("are read as one value", group)
        elif has_collections or not group <= keys_by_spelling.keys():
            at = next(at for at, cell in enumerate(fields.read_column("value")) if cell.strip() in group)
            why = "may be one value or several: spell equal values alike, or write the history as JSON"
            raise records.make_error_at(at, f"{_format(group)} {why}")
        else:
            verbatim |= group
            examples.setdefault("were each written, so they are read as different texts", group)
    fields.verbatim |= dict.fromkeys(_VALUE_ROLES, verbatim)
    records.notes += [f"{records.path}: {_format(group)} {what}" for what, group in examples.items()]


def _collect_cells(fields: FieldRoles, roles: Sequence[str]) -> set[str]:
    """Return the distinct cells without surrounding spaces. Warn of cells that may have lost a difference.

    Plain integers are left out, unless another cell may spell a number.
    """
    records = fields.records
    columns = [fields.read_column(role) for role in roles if fields.has_role(role)]
    raw = {cell for column in columns for cell in column[column.is_object()].list_distinct()}
    if any(map(_MAY_BE_NATURAL.match, raw)):
        raw.update(*(column.list_distinct() for column in columns))
    cells = set(map(str.strip, raw))
    if padded := [cell for cell in raw - cells if cell.strip() and cell.strip() in raw]:
        what = f"{min(padded)[:40]!r} and {min(padded).strip()[:40]!r} are read as one {roles[0]}"
        records.notes.append(f"{records.path}: {what}")
    if rounded := min(filter(times.ROUNDED_BY_SPREADSHEET.fullmatch, cells), default=None):
        what = f"a spreadsheet seems to have rounded the {roles[0]} {rounded}, so different ones may be equal"
        records.notes.append(f"{records.path}: {what}")
    return cells


def _group_equal_cells(cells: Collection[str]) -> list[set[str]]:
    """Return each set of two or more cells that are parsed to one number or constant."""
    groups: dict[tuple[bool, Any], set[str]] = {}
    for cell in sorted(filter(_MAY_COLLIDE.fullmatch, cells)):
        with suppress(limits.LimitExceeded):  # it is raised again, with the line
            value = csv_text.parse_cell(cell, "")
            group = groups.setdefault((isinstance(value, bool), value), set())
            group.add(cell)
            if type(value) in (int, float) and value == int(value) and str(int(value)) in cells:
                group.add(str(int(value)))
    return [group for group in groups.values() if len(group) > 1]


def _format(group: Iterable[str]) -> str:
    return f"the spellings {format_field_list(sorted(group))}"
