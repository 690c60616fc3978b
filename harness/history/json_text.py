"""Parses JSON: lines, consecutive indented objects, or arrays.

A large array takes about twice as long to read as one record on each line. An object around the array, or
over 64 fields, cost several times the time and memory.
"""

from __future__ import annotations

import math
import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import msgspec
import numpy as np
from numpy.typing import NDArray

from splitbrain.harness import limits
from splitbrain.harness.history import BrokenHistory
from splitbrain.harness.history.long_fractions import parse_fraction
from splitbrain.harness.history.records import ParsedRecords, ReadOptions, format_truncated_repr
from splitbrain.harness.history.roles import find_record_array

_LONG_NUMBER = re.compile(rb'"[^"\n]*+"|(?<![0-9])([0-9]{%d})' % (limits.NUMBER.default + 1))
_SEPARATOR = re.compile(rb"\}\s*+(,)\s*+\{")
_NOT_STRUCTURE = bytes(set(range(256)) - set(b'"[]{}:\n'))
_DIGITS_AS_ZEROS = bytes.maketrans(b"123456789", b"0" * 9)
_STEP = np.zeros(256, np.int8)
_STEP[list(b"[{")], _STEP[list(b"]}")] = 1, -1
_CHUNK_BYTES = 1 << 22


def _parse_finite_fraction(text: str) -> float | str:
    if (number := parse_fraction(text)) in (math.inf, -math.inf):
        raise ValueError("Number out of range")
    return number


DECODER = msgspec.json.Decoder(float_hook=_parse_finite_fraction)


@dataclass(frozen=True, slots=True)
class _JsonStructureIndex:
    """The punctuation of a JSON text: its brackets, colons and line feeds outside of strings.

    It is used to find the line number of each object, which the JSON decoder does not report.
    """

    marks: NDArray[np.uint8]
    depth: NDArray[np.int8]
    """The number of open brackets after each mark."""

    def locate_objects(self, depth: int) -> tuple[NDArray[np.int64], NDArray[np.int64]]:
        """Return the line number and the number of fields of each JSON object at this depth. The top level is
        1."""
        level = self.depth == depth
        starts = np.flatnonzero(level & (self.marks == ord("{")))
        colons = np.flatnonzero(level & (self.marks == ord(":")))
        lines = np.searchsorted(np.flatnonzero(self.marks == ord("\n")), starts) + 1
        return lines, np.diff(np.searchsorted(colons, starts), append=len(colons))


def check_json_limits(path: Path, data: bytes, first_line: int = 1) -> None:
    """Raise LimitExceeded if JSON text is nested too deeply or has too long a number."""
    if len(data) > limits.NUMBER.default or data.count(b"[") + data.count(b"{") > limits.NESTING.default:
        _build_structure_index(path, data, first_line)


def _build_structure_index(path: Path, data: bytes, first_line: int = 1) -> _JsonStructureIndex:
    """Find the brackets, colons and line feeds that give a JSON text its structure.

    Raises LimitExceeded if the text is nested too deeply or has too long a number.
    """
    if b"\\" in data:
        data = data.replace(b"\\\\", b"").replace(b'\\"', b"")
    if b"0" * (limits.NUMBER.default + 1) in data.translate(_DIGITS_AS_ZEROS):
        for match in _LONG_NUMBER.finditer(data):
            if match[1]:
                line = first_line + data.count(b"\n", 0, match.start())
                raise limits.LimitExceeded(f"{path}:{line}", limits.NUMBER)
    all_marks, all_depths = [np.empty(0, np.uint8)], [np.empty(0, np.int8)]
    depth, quoted, line = 0, 0, first_line
    for start in range(0, len(data), _CHUNK_BYTES):
        structure = data[start : start + _CHUNK_BYTES].translate(None, _NOT_STRUCTURE).replace(b'""', b"")
        marks = np.frombuffer(structure, np.uint8)
        if quoted or b'"' in structure:
            quotes = marks == ord('"')
            inside = (np.cumsum(quotes, dtype=np.int32) + quoted) & 1
            quoted = int(inside[-1]) if len(inside) else quoted
            marks = marks[((inside == 0) & ~quotes) | (marks == ord("\n"))]
        if not len(marks):
            continue
        depths = np.cumsum(_STEP[marks], dtype=np.int32) + depth
        too_deep = depths > limits.NESTING.default
        if too_deep.any():
            line += int(np.count_nonzero(marks[: too_deep.argmax()] == ord("\n")))
            raise limits.LimitExceeded(f"{path}:{line}", limits.NESTING)
        depth, line = int(depths[-1]), line + structure.count(b"\n")
        all_marks.append(marks)
        all_depths.append(depths.clip(-1).astype(np.int8))
    return _JsonStructureIndex(np.concatenate(all_marks), np.concatenate(all_depths))


def parse(path: Path, data: bytes, options: ReadOptions) -> ParsedRecords:
    """Parse a JSON history file into records.

    The file may have one object per line, an array of objects, or an object that contains such an array.
    Raises BrokenHistory, LimitExceeded.
    """
    notes: list[str] = []
    try:
        outline, values = _decode_documents(path, data)
    except BrokenHistory as error:
        body, _, last = data.rpartition(b"\n")
        if "truncated" not in error.why or not last.startswith(b"{") or not body.lstrip().startswith(b"{"):
            raise
        outline, values = _decode_documents(path, body)
        line = data.count(b"\n") + 1
        notes.append(f"{path}:{line}: the last line is cut short; the history ends before it")
    depth, before = 1, 0
    if values and set(map(type, values)) == {list}:
        depth, values = 2, [one for array in values for one in array]
    elif len(values) == 1 and (inner := find_record_array(path, values[0], options, notes)) is not None:
        depth, before = _locate_array(inner, values[0])
        _check_wrapper_for_duplicate_fields(path, outline, values[0], depth)
        values = inner
    lines, members = (column[before : before + len(values)] for column in outline.locate_objects(depth))
    records = ParsedRecords(path, values, lines.tolist(), notes)
    if set(map(type, values)) <= {dict}:
        repeated = members != np.fromiter(map(len, values), np.int64, len(values))
        if repeated.any():
            raise records.make_error_at(
                int(repeated.argmax()), "an object has the same field twice: remove one"
            )
    else:  # an error follows, which names the line of the object before the stray value
        objects = np.cumsum([isinstance(one, dict) for one in values])
        records.lines = np.append(1, lines)[np.minimum(objects, len(lines))].tolist()
    return records


def convert_array_to_lines(path: Path, data: bytes) -> tuple[bytes, NDArray[np.int64]]:
    """Return the items of a JSON array as JSON lines, and the line of `data` in which each object starts.

    Raises ValueError, MsgspecError or LimitExceeded if `data` is not one array in strict JSON.
    """
    lines, _ = _build_structure_index(path, data).locate_objects(2)
    try:
        items = msgspec.json.decode(data, type=list[msgspec.Raw])
    except RecursionError:  # an unpaired quote hid the brackets from the index
        raise limits.LimitExceeded(path, limits.NESTING) from None
    # Valid JSON has no NUL, and has line ends only between tokens.
    joined = b"\0".join([*items, b""])
    return joined.translate(bytes.maketrans(b"\0\r\n", b"\n  ")), lines


def convert_array_in_pieces(path: Path, blocks: Iterable[bytes]) -> Iterator[tuple[bytes, NDArray[np.int64]]]:
    """Yield the results of `convert_array_to_lines` for consecutive parts of an array of objects.

    A part ends where the braces suggest that an item ends. The guess is right if the part is valid JSON by
    itself. Otherwise the part grows, at worst to the whole rest, whose errors are then raised.
    """
    held: list[bytes] = []
    size = wanted = lines_before = 0
    for block in blocks:
        held.append(block)
        size += len(block)
        if size < wanted:
            continue
        data = b"".join(held)
        held, wanted = [data], 2 * size
        if (comma := _guess_last_separator(data)) is None:
            continue
        try:
            converted, lines = convert_array_to_lines(path, data[:comma] + b"]")
        except (ValueError, msgspec.MsgspecError):
            continue
        yield converted, lines + lines_before
        lines_before += data.count(b"\n", 0, comma)
        held, size, wanted = [b"[", data[comma + 1 :]], len(data) - comma, 0
    converted, lines = convert_array_to_lines(path, b"".join(held))
    yield converted, lines + lines_before


def _guess_last_separator(data: bytes) -> int | None:
    """Return the position of the last comma between two objects of the array with which `data` starts.

    Braces in strings can mislead this function.
    """
    end, depth = len(data), data.count(b"{") - data.count(b"}")
    while (brace := data.rfind(b"}", 0, end)) >= 0:
        depth -= data.count(b"{", brace, end)
        if depth == 0 and (separator := _SEPARATOR.match(data, brace)):
            return separator.start(1)
        end, depth = brace, depth + 1
    return None


def _check_wrapper_for_duplicate_fields(
    path: Path, structure: _JsonStructureIndex, document: Any, depth: int
) -> None:
    """Raise BrokenHistory if a JSON object that wraps the array of records has the same field twice.

    `depth` is the nesting depth of the records.
    """
    level = [document]
    for above in range(1, depth - 1):
        objects = [one for one in level if isinstance(one, dict)]
        colons = structure.marks[structure.depth == above] == ord(":")
        if np.count_nonzero(colons) != sum(map(len, objects)):
            why = "the object around the history has the same field twice: join the two, or rename one"
            raise BrokenHistory(path, int(structure.locate_objects(above)[0][0]), why)
        if above < depth - 2:
            arrays = [one for one in level if isinstance(one, list)]
            level = [member for one in (*map(dict.values, objects), *arrays) for member in one]


def _decode_documents(path: Path, data: bytes) -> tuple[_JsonStructureIndex, list[Any]]:
    """Decode a sequence of top-level JSON values. Raises BrokenHistory, LimitExceeded.

    Return an index of the text's structure, which gives each object's line number, and the list of values.
    """
    outline = _build_structure_index(path, data)
    try:
        return outline, DECODER.decode_lines(data)
    except RecursionError:  # an unpaired quote hid the brackets from the outline
        raise limits.LimitExceeded(path, limits.NESTING) from None
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        byte = re.search(r"\(byte (\d+)\)", str(error))
        exponent = None if byte or "range" not in str(error) else re.search(rb"[0-9][eE]|[0-9]{300}", data)
        position = int(byte[1]) if byte else exponent.start() if exponent else len(data.rstrip())
        line = data.count(b"\n", 0, position) + 1
        why = re.sub(r"^JSON is malformed: | \(byte \d+\)", "", str(error))[:200]
        if constant := re.search(rb"NaN|Infinity", data[max(0, position - 1) : position + 9]):
            why = f"JSON has no {constant[0].decode()}: replace it by null, or put it in quotes"
        elif byte and (rest := data[position : position + 20].strip()):
            why += f" at {format_truncated_repr(rest.splitlines()[0].decode(errors='replace'))}"
        previous = data[data.rfind(b"\n", 0, max(0, position - 1)) + 1 : position]
        if re.fullmatch(rb"\{.*(?<![},\r])\r?\n", previous):
            line -= 1  # the decoder notices an unfinished line only on the next one
        raise BrokenHistory(path, line, f"not JSON: {why}") from error


def _locate_array(array: list[Any], document: Any) -> tuple[int, int]:
    """Find `array` inside the parsed JSON `document`, and return its position as a pair (depth, offset).

    The depth is the nesting depth of the array's elements. The offset is the number of JSON objects that have
    the same depth and come before the array.
    """
    level, depth = [document], 1
    while True:
        below: list[Any] = []
        for parent in level:
            if parent is array:
                return depth + 1, sum(isinstance(one, dict) for one in below)
            if isinstance(parent, dict | list):
                below += parent.values() if isinstance(parent, dict) else parent
        level, depth = below, depth + 1
