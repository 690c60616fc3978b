"""Parses CSV with a header row. The separator is a comma, a semicolon, a tab or a bar."""

from __future__ import annotations

import csv
import io
import math
import re
from collections import Counter
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any

import msgspec
import numpy as np

from splitbrain.harness import limits
from splitbrain.harness.history import BrokenHistory, edn, edn_text, json_text, python_text
from splitbrain.harness.history.cells import (
    Column,
)
from splitbrain.harness.history.long_fractions import parse_fraction
from splitbrain.harness.history.records import ParsedRecords, ReadOptions, format_truncated_repr
from splitbrain.harness.history.roles import is_history_header

SEPARATORS = ",;\t|"

_CONSTANTS = {"": None, "null": None, "nil": None, "none": None, "true": True, "false": False}
_NUMBER = re.compile(r"-?(?:0|[1-9][0-9]*)(\.[0-9]+)?([eE][+-]?[0-9]+)?")
_NO_PATH = Path()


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
    maps: list[dict[str, str]] = []
    starts: list[int] = []
    records = ParsedRecords(path, maps, starts, untyped=True)
    line, line_feeds = 0, text.count("\n")
    header: list[str] = []
    names: list[str] = []
    lines = io.StringIO(text, newline=None).readlines()
    rows = split_rows(lines, separator)
    field_size_limit = csv.field_size_limit(min(limits.LINE.value, 2**31 - 1))
    try:
        for row in rows:
            start, line = line + 1, rows.line_num
            if not "".join(row).strip() or row == header:  # joined files repeat the header
                continue
            if not header:
                header, names = row, parse_column_names(path, start, row)
                continue
            if len(row) != len(names):
                row = _trim_row(path, start, row, header, is_unfinished=line > line_feeds)
            starts.append(start)
            maps.append(dict(zip(names, row, strict=False)))
    except csv.Error as error:
        raise BrokenHistory(path, line + 1, f"not CSV: {error}") from error
    finally:
        csv.field_size_limit(field_size_limit)
    marked = [start for start in starts if _starts_comment(lines[start - 1])]
    if 0 < len(marked) < len(starts):
        why = "CSV has no comments: delete this row, or put its first cell in quotes"
        raise BrokenHistory(path, marked[0], why)
    if records.maps:
        if line > line_feeds and records.lines[-1] == line:
            warn_of_unfinished_cell(records, text)
        unused = list(zip(names, header, strict=True))[max(map(len, maps)) :]
        maps[0] |= {name: "" for name, cell in unused if cell.strip()}  # so that `--field` finds them
    return records


def split_rows(lines: Iterable[str], separator: str) -> Any:
    """Return a `csv.reader` of the lines."""
    return csv.reader(lines, delimiter=separator, skipinitialspace=True, strict=True)


def _starts_comment(text: str) -> bool:
    return text.lstrip().startswith(("#", "//"))


def may_have_other_rows(columns: Sequence[Column], header: Sequence[str]) -> bool:
    """Return whether a row of these columns may be a comment, blank, or a repeated header."""
    is_blank = is_header = np.ones(len(columns[0]), np.bool_)
    for column, name in zip(columns, header, strict=True):
        is_word = column.is_object()
        if column.test(_starts_comment, is_blank & is_word).any():
            return True
        is_blank = column.test(lambda cell: not cell.strip(), is_blank & is_word)
        is_header = is_header & column.is_in(name)
    return bool((is_blank | is_header).any())


def warn_of_unfinished_cell(records: ParsedRecords, ending: str) -> None:
    """Warn if a file with this `ending` stops within a cell that is the beginning of another cell."""
    if ending[-1:] in ("", '"', "\r", "|"):
        return
    *_, last = records.maps[-1].values()
    rows, names = np.arange(len(records.maps)), records.list_fields()
    if any(records.find_fields(rows, names, lambda _, cell: cell.startswith(last) and cell != last)):
        records.notes.append(
            f"{records.path}:{records.lines[-1]}: the last line has no line end, so its last cell "
            f"{format_truncated_repr(last)} may be unfinished; if so, delete the line"
        )


def parse_column_names(path: Path, line: int, header: list[str]) -> list[str]:
    names = [cell.strip(" '#") or f"column {number}" for number, cell in enumerate(header, 1)]
    if len(set(names)) < len(names):
        twice = next(name for name, count in Counter(names).items() if count > 1)
        raise BrokenHistory(path, line, f"two columns are named {format_truncated_repr(twice)}: rename one")
    return names


def _trim_row(path: Path, line: int, row: list[str], header: list[str], is_unfinished: bool) -> list[str]:
    """Remove the empty cells that a row has beyond the header.

    Editors and spreadsheets often add or drop such cells. Raises BrokenHistory if an extra cell has content,
    or if the file ends in the middle of the row.
    """
    width = len(header)
    if "".join(row[width:]).strip():
        why = f"{len(row)} cells under {width} columns: quote a value that contains the separator"
        raise BrokenHistory(path, line, why)
    if is_unfinished and any(header[len(row) :]):
        why = f"{len(row)} cells under {width} columns: the last line is cut short; complete or delete it"
        raise BrokenHistory(path, line, why)
    return row[:width]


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
        if len(text) > limits.NUMBER.default:
            raise limits.LimitExceeded(error_location, limits.NUMBER)
        if not number[1] and not number[2]:
            return int(text)
        # "12e45678" is a hexadecimal identifier.
        return parse_fraction(text) if math.isfinite(float(text)) else text
    if not text.startswith(("[", "(", "{", "#{", '"', *python_text.STARTS)):
        return text
    return _parse_collection(text, error_location)


def _parse_collection(text: str, error_location: str) -> Any:
    data = text.encode()
    try:
        json_text.check_json_limits(_NO_PATH, data)
    except limits.LimitExceeded as error:
        raise limits.LimitExceeded(error_location, error.limit) from None
    for translate in (str, python_text.to_json):
        try:
            return json_text.DECODER.decode(translate(text))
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
