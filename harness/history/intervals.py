"""Finds the start and the end of each record of a whole operation."""

from __future__ import annotations

import re
from typing import Any

from splitbrain.harness.history import times
from splitbrain.harness.history.records import format_field_list, format_truncated_repr
from splitbrain.harness.history.roles import EVENT, FieldRoles
from splitbrain.harness.history.table import parse_timestamps

_NEVER = 2**63 - 1
"""The end that Go programs give an operation that did not return."""
_PLAIN_NUMBER = re.compile(r"\s*-?[0-9]*(?:[.,][0-9]*)?(?:[eE][+-]?[0-9]+)?\s*")


def read_intervals(fields: FieldRoles, warnings: list[str]) -> tuple[list[Any], list[Any]]:
    """Return each operation's start time, and its end time or None, in nanoseconds. Raises BrokenHistory."""
    _refuse_rounded_times(fields)
    has_both = fields.has_role("start") and fields.has_role("end")
    starts, ends = (_read_both_ends if has_both else _apply_durations)(fields, warnings)
    for at, (start, end) in enumerate(zip(starts, ends, strict=True)):
        if start is None:
            raise fields.records.make_error_at(at, "the operation has no start time")
        if end is not None and end < start:
            raise fields.records.make_error_at(at, "the operation ends before it starts")
    distinct = len({*starts, *ends} - {None})
    if 2 * distinct <= len(starts):
        warnings.append(
            f"{fields.records.path}: {len(starts)} operations have only {distinct} different times. Those "
            "with equal times count as concurrent, which can hide a violation"
        )
    return starts, ends


def _refuse_rounded_times(fields: FieldRoles) -> None:
    if not fields.records.untyped:
        return
    cells = [cell for role in ("start", "end") for cell in fields.read_column(role) if cell]
    if all(times.ROUNDED_BY_SPREADSHEET.fullmatch(cell.strip()) for cell in cells) and len(set(cells)) < len(
        cells
    ):
        why = "which loses the order of the operations: use the original file, or save all digits"
        raise fields.records.make_error_at(
            0, f"a spreadsheet has rounded the times, as in {format_truncated_repr(cells[0])}, {why}"
        )


def _read_both_ends(fields: FieldRoles, warnings: list[str]) -> tuple[list[Any], list[Any]]:
    if len({fields.detect_time_unit_ns(role) for role in ("start", "end")} - {None}) > 1:
        raise fields.records.make_error_at(
            0, "the start and the end have different units: convert one of them"
        )
    starts, ends = fields.read_column("start"), fields.read_column("end")
    for at, (start, end) in enumerate(zip(starts, ends, strict=True)):
        is_zero = end in (0, "0") and start not in (0, "0") and not str(start).startswith("-")
        if is_zero or end in (_NEVER, str(_NEVER), "0001-01-01T00:00:00Z"):
            ends[at] = None
    both = parse_timestamps(fields, "start", starts + ends, warnings)
    return both[: len(starts)], both[len(starts) :]


def _apply_durations(fields: FieldRoles, warnings: list[str]) -> tuple[list[Any], list[Any]]:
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
    first = str(next((one for one in column if one not in (None, "")), 0))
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
    for at, one in enumerate(lengths):
        if str(one).strip().startswith("-") or ":" in str(one):
            raise records.make_error_at(
                at, f"{format_truncated_repr(one)} is no duration: give a number, or none"
            )
    moments, _ = times.to_nanoseconds(column, unit, records.make_error_at)
    durations, _ = times.to_nanoseconds(lengths, duration_unit, records.make_error_at)
    sign = 1 if role == "start" else -1
    others = [
        None if a is None or b is None else a + sign * b for a, b in zip(moments, durations, strict=True)
    ]
    origin = min(0, min((one for one in others if one is not None), default=0))
    both, _ = times.to_nanoseconds(
        [
            None if one is None else one - origin
            for one in (moments + others if sign > 0 else others + moments)
        ],
        1,
        lambda at, why: records.make_error_at(at % len(column), why),
    )
    return both[: len(column)], both[len(column) :]


def _guess_unit_ns(first: str, column: list[Any]) -> int | None:
    """Return the unit that makes the first time a recent Unix time, or seconds for fractions, or None."""
    digits = re.split("[.,]", first.strip())[0]
    if len(digits) in (10, 13, 16, 19) and digits[0] in "12":
        return int(10 ** (19 - len(digits)))
    return 10**9 if any(re.search("[.,]", str(one)) for one in column) else None
