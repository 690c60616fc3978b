"""Parses CSV with a header row. The separator is a comma, a semicolon, a tab or a bar."""

from __future__ import annotations

import csv
import io
import math
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec

from splitbrain.harness import limits
from splitbrain.harness.history import BrokenHistory, edn, edn_text, json_text, python_text
from splitbrain.harness.history.records import ParsedRecords, ReadOptions, format_truncated_repr
from splitbrain.harness.history.roles import is_history_header

SEPARATORS = ",;\t|"

_CONSTANTS = {"": None, "null": None, "nil": None, "none": None, "true": True, "false": False}
_NUMBER = re.compile(r"-?(?:0|[1-9][0-9]*)(\.[0-9]+)?([eE][+-]?[0-9]+)?")
_RULE = re.compile(r"[-:=+ ]*")


def detect_separator(line: str, options: ReadOptions) -> str | None:
    """Return the column separator, such as ",", if the line is the CSV header of a history, or else None."""
    if len(line) > 1 << 16:
        return None
    for separator in sorted(SEPARATORS, key=line.count, reverse=True):
        if is_history_header([cell.strip(" \"'\r#") for cell in line.split(separator)], options):
            return separator
    return None


def parse(path: Path, text: str, separator: str) -> ParsedRecords:
    """Parse CSV text into one record per row, keyed by the column names in the header.

    The header is the first line that is not blank. Raises BrokenHistory if the text is malformed.
    """
    records = ParsedRecords(path, [], [], untyped=True)
    line, line_feeds = 0, text.count("\n")

    def iter_lines_without_comments() -> Iterator[str]:
        # A comment is recognised only between rows: a quoted cell may span lines.
        for one in io.StringIO(text, newline=None):
            is_comment = header and rows.line_num == line and one.lstrip().startswith(("#", "//"))
            yield "\n" if is_comment and one.count(separator) < len(header) - 1 else one

    header: list[str] = []
    names: list[str] = []
    rows = csv.reader(iter_lines_without_comments(), delimiter=separator, skipinitialspace=True, strict=True)
    field_size_limit = csv.field_size_limit(min(limits.LINE.value, 2**31 - 1))
    try:
        for row in rows:
            start, line = line + 1, rows.line_num
            if _RULE.fullmatch("".join(row)) or row == header:  # joined files repeat the header
                continue
            if not header:
                header, names = row, _parse_column_names(path, start, row)
                continue
            if len(row) != len(names):
                row = _pad_or_trim_row(path, start, row, len(names), is_unfinished=line > line_feeds)
            records.lines.append(start)
            records.maps.append(dict(zip(names, row, strict=True)))
    except csv.Error as error:
        raise BrokenHistory(path, line + 1, f"not CSV: {error}") from error
    finally:
        csv.field_size_limit(field_size_limit)
    return records


def _parse_column_names(path: Path, line: int, header: list[str]) -> list[str]:
    names = [cell.strip(" '#") or f"column {number}" for number, cell in enumerate(header, 1)]
    if len(set(names)) < len(names):
        twice = next(name for name in names if names.count(name) > 1)
        raise BrokenHistory(path, line, f"two columns are named {format_truncated_repr(twice)}: rename one")
    return names


def _pad_or_trim_row(path: Path, line: int, row: list[str], width: int, is_unfinished: bool) -> list[str]:
    """Pad the row with empty cells, or trim empty cells from its end, so that it has `width` cells.

    Editors and spreadsheets often add or drop such cells. Raises BrokenHistory if an extra cell has content,
    or if the file ends in the middle of the row.
    """
    if "".join(row[width:]).strip():
        why = f"{len(row)} cells under {width} columns: quote a value that contains the separator"
        raise BrokenHistory(path, line, why)
    if len(row) < width and is_unfinished:
        why = f"{len(row)} cells under {width} columns: the last line is cut short; complete or delete it"
        raise BrokenHistory(path, line, why)
    return (row + [""] * width)[:width]


def parse_cell(cell: str, error_location: str) -> Any:
    """Parse the text of a CSV cell as None, a boolean, a number or a collection. Other text stays a string.

    A collection may be written in JSON, EDN or Python syntax. Raises ValueError for a damaged collection, and
    LimitExceeded.
    """
    text = cell.strip()
    if len(text) <= 5 and text.lower() in _CONSTANTS:
        return _CONSTANTS[text.lower()]
    number = _NUMBER.fullmatch(text)
    if number:
        limits.NUMBER.check(len(text), error_location)
        if not number[1] and not number[2]:
            return int(text)
        return float(text) if math.isfinite(float(text)) else text  # "12e45678" is a hexadecimal identifier
    if not text.startswith(("[", "(", "{", "#{", '"', *python_text.STARTS)):
        return text
    return _parse_collection(text, error_location)


def _parse_collection(text: str, error_location: str) -> Any:
    data = text.encode()
    try:
        json_text.check_json_limits(Path(), data)
    except limits.LimitExceeded as error:
        raise limits.LimitExceeded(error_location, error.limit) from None
    for candidate in (data, python_text.to_json(text)):
        try:
            return msgspec.json.decode(candidate)
        except (msgspec.MsgspecError, RecursionError):
            pass
    try:
        forms = [
            form for _, form in edn_text.parse_elements_with_limits(python_text.to_edn(text), error_location)
        ]
    except edn.EdnError as error:
        if error.at_end and text[0] != '"':
            raise ValueError(
                f"{format_truncated_repr(text)} is never closed: quote a value that contains the separator"
            ) from None
        return text
    return forms[0] if len(forms) == 1 else text
