"""Finds the start and the end of each record of a whole operation."""

from __future__ import annotations

import re

import numpy as np

from splitbrain.harness.history import times
from splitbrain.harness.history.cells import (
    NONE,
    Column,
    find_first,
)
from splitbrain.harness.history.records import format_field_list, format_truncated_repr
from splitbrain.harness.history.roles import EVENT, FieldRoles
from splitbrain.harness.history.table import convert_times, parse_timestamps

_NEVER = 2**63 - 1
"""The end that Go programs give an operation that did not return."""
_PLAIN_NUMBER = re.compile(r"\s*-?[0-9]*(?:[.,][0-9]*)?(?:[eE][+-]?[0-9]+)?\s*")


def read_intervals(fields: FieldRoles, warnings: list[str]) -> tuple[Column, Column]:
    """Return each operation's start time, and its end time or None, in nanoseconds. Raises BrokenHistory."""
    _refuse_rounded_times(fields)
    has_both = fields.has_role("start") and fields.has_role("end")
    starts, ends = (_read_both_ends if has_both else _apply_durations)(fields, warnings)
    has_end = ends.is_natural()
    if (at := find_first(starts.is_in(None) | (has_end & (ends.cells < starts.cells)))) is not None:
        why = "has no start time" if starts[at] is None else "ends before it starts"
        raise fields.records.make_error_at(at, f"the operation {why}")
    distinct = np.count_nonzero(np.diff(np.maximum.accumulate(starts.cells)))  # a lower bound
    if 2 * distinct <= len(starts):
        distinct = 1 + np.count_nonzero(np.diff(np.sort((starts + ends[has_end]).cells)))
    if 2 * distinct <= len(starts):
        warnings.append(
            f"{fields.records.path}: {len(starts)} operations have only {distinct} different times. Those "
            "with equal times count as concurrent, which can hide a violation"
        )
    return starts, ends


def _refuse_rounded_times(fields: FieldRoles) -> None:
    if not fields.records.untyped:
        return
    columns = [fields.read_column(role) for role in ("start", "end")]
    if any(column.is_natural().any() for column in columns):
        return
    cells = [cell for column in columns for cell in column if cell]
    if all(times.ROUNDED_BY_SPREADSHEET.fullmatch(cell.strip()) for cell in cells) and len(set(cells)) < len(
        cells
    ):
        why = "which loses the order of the operations: use the original file, or save all digits"
        raise fields.records.make_error_at(
            0, f"a spreadsheet has rounded the times, as in {format_truncated_repr(cells[0])}, {why}"
        )


def _read_both_ends(fields: FieldRoles, warnings: list[str]) -> tuple[Column, Column]:
    if len({fields.detect_time_unit_ns(role) for role in ("start", "end")} - {None}) > 1:
        raise fields.records.make_error_at(
            0, "the start and the end have different units: convert one of them"
        )
    starts, ends = fields.read_column("start"), fields.read_column("end")
    is_unusual = ends.is_object() | ends.is_in(0, _NEVER)
    is_zero = ends.test(lambda end: end in (0, "0"), is_unusual)
    is_zero = starts.test(lambda start: start not in (0, "0") and not str(start).startswith("-"), is_zero)
    is_never = ends.test(lambda end: end in (_NEVER, str(_NEVER), "0001-01-01T00:00:00Z"), is_unusual)
    ends[is_zero | is_never] = None
    both = parse_timestamps(fields, "start", starts + ends, warnings)
    return both[: len(starts)], both[len(starts) :]


def _apply_durations(fields: FieldRoles, warnings: list[str]) -> tuple[Column, Column]:
    """Compute the intervals from one time and a duration."""
    records, name = fields.records, fields.format_fields_with_role("duration")
    role = next((role for role in ("start", "end") if fields.has_role(role)), None)
    if role is None:
        time = format_field_list(fields.find_unassigned_fields(EVENT["time"])[:1])
        why = f"pass --field=start={time} or --field=end={time}, or --ignore-field={name}"
        raise records.make_error_at(
            0, f"operations last {name}, but {time} may be their start or their end: {why}"
        )
    column = fields.read_column(role)
    unit, duration_unit = fields.detect_time_unit_ns(role), fields.detect_time_unit_ns("duration")
    first = str(next(iter(column[~column.is_in(None, "")][:1]), 0))
    if unit is None and _PLAIN_NUMBER.fullmatch(first):
        unit = _guess_unit_ns(first, column)
        if duration_unit is None:
            unit = duration_unit = unit or 1
            warnings.append(f"{records.path}: {name} is read in the same unit as the {role}")
        elif unit is None:
            raise records.make_error_at(0, f"the {role} needs a unit beside {name}: name it as in {role}_ms")
        else:
            warnings.append(f"{records.path}: the {role} is read as {times.get_unit_name(unit)}")
    if duration_unit is None:
        raise records.make_error_at(0, f"{name} needs a unit: name it as in duration_ms")
    lengths = fields.read_column("duration")
    is_wrong = lengths.test(lambda one: str(one).strip()[:1] == "-" or ":" in str(one), ~lengths.is_natural())
    if (at := find_first(is_wrong)) is not None:
        why = f"{format_truncated_repr(lengths[at])} is no duration: give a number, or none"
        raise records.make_error_at(at, why)
    moments, _ = convert_times(fields, column, unit)
    durations, _ = convert_times(fields, lengths, duration_unit)
    is_known = moments.is_natural() & durations.is_natural()
    may_overflow = int(moments.cells.max()) + int(durations.cells.max()) > _NEVER
    given = moments.cells.astype(object if may_overflow else np.int64)
    others = given + durations.cells if role == "start" else given - durations.cells
    origin = others[is_known].min(initial=0)
    halves = np.where(given >= 0, given - origin, NONE), np.where(is_known, others - origin, NONE)
    cells = np.concatenate(halves if role == "start" else halves[::-1])
    both = Column(records.pool, cells)
    if may_overflow:
        both, _ = convert_times(fields, records.pool.build_column(cells.tolist()), 1)
    return both[: len(column)], both[len(column) :]


def _guess_unit_ns(first: str, column: Column) -> int | None:
    """Return the unit that makes the first time a recent Unix time, or seconds for fractions, or None."""
    digits = re.split("[.,]", first.strip())[0]
    if len(digits) in (10, 13, 16, 19) and digits[0] in "12":
        return int(10 ** (19 - len(digits)))
    return 10**9 if any(re.search("[.,]", str(one)) for one in column[~column.is_natural()]) else None
