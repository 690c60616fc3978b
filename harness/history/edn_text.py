"""Parses Jepsen's text formats: `history.edn`, and the operations in `history.txt` and `jepsen.log`."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec

from splitbrain.harness import limits
from splitbrain.harness.history import BrokenHistory, edn
from splitbrain.harness.history.records import ParsedRecords, ReadOptions, format_truncated_repr
from splitbrain.harness.history.roles import find_record_array

_TYPE = re.compile(r"[ \t]:(invoke|ok|fail|info)(?!\S)", re.IGNORECASE)
_BARE_OPERATION = re.compile(r"\s*(\S+)\s+(invoke|ok|fail|info)\s+(?=[A-Za-z]\S*\s+\S)", re.IGNORECASE)
_PROCESS = re.compile(r"""-?[0-9]+|"[^"]*"|(?!:(?:type|f|value|error)\Z)[^\s()\[\]{}",]+""")
_SPACED_NAME = re.compile(r"[A-Za-z][\w-]*(?: [\w-]+){1,2}")
_LOGGER = re.compile(r"(?:jepsen\.[\w.]+:?|\s-|[\]:])\Z")
_DAMAGED = re.compile(r"(?:^\s*|jepsen\.util:?(?: -)? )[^\s\[({]+(?:\t:?\w+\t|(?<=[0-9]) +:\w+ +:\w)")
_COMMENT = re.compile(r"\s*(?:#|//|;|\Z)")


def parse_elements_with_limits(
    text: str, error_location: str, enclosed: bool = False, map_lines: dict[int, int] | None = None
) -> Iterator[tuple[int, Any]]:
    """Parse EDN text like `edn.loads`, with the harness's limits on nesting and on the length of numbers.

    `error_location` names the text in errors, and "{line}" in it is replaced by the line number. Raises
    EdnError, LimitExceeded.
    """
    depth, digits = limits.NESTING.default, limits.NUMBER.default
    try:
        yield from edn.loads(text, enclosed, depth_max=depth, digits_max=digits, map_lines=map_lines)
    except edn.EdnLimitExceeded as error:
        limit = limits.NESTING if error.what == "depth" else limits.NUMBER
        raise limits.LimitExceeded(str(error.line).join(error_location.rsplit("{line}", 1)), limit) from None


def _parse_lines(text: str, error_location: str) -> Iterator[tuple[int, Any]]:
    """Do as `parse_elements_with_limits`, but decode simple lines in bulk."""
    from splitbrain.harness.history import edn_lines  # its patterns are slow to compile

    position = lines = 0
    for simple in edn_lines.SIMPLE_LINES.finditer(text):
        gap = text[position : simple.start()]
        try:  # the gap is complete, unless the simple lines are inside another element
            before = list(parse_elements_with_limits(gap, error_location))
            maps = edn_lines.decode_simple_lines(simple[0])
        except (ValueError, msgspec.DecodeError, limits.LimitExceeded):
            break
        yield from ((lines + line, element) for line, element in before)
        lines += gap.count("\n")
        yield from enumerate(maps, lines + 1)
        position, lines = simple.end(), lines + len(maps)
    yield from parse_elements_with_limits("\n" * lines + text[position:], error_location)


def parse(path: Path, text: str, enclosed: bool, options: ReadOptions) -> ParsedRecords:
    """Parse the text of an EDN history file into records. Raises BrokenHistory, LimitExceeded.

    `enclosed` says that the records are wrapped in a vector or a list.
    """
    maps: list[Any] = []
    starts: list[int] = []
    records = ParsedRecords(path, maps, starts)
    place = f"{path}:{{line}}"
    try:
        elements = parse_elements_with_limits(text, place, True) if enclosed else _parse_lines(text, place)
        for line, element in elements:
            starts.append(line)
            maps.append(element)
    except edn.EdnError as error:
        is_torn = error.at_end and error.line == text.count("\n") + 1
        if enclosed or not is_torn or not records.maps:
            raise BrokenHistory(path, error.line, f"not EDN: {error.why}") from error
        records.notes.append(
            f"{path}:{error.line}: the last form is cut short ({error.why}); the history ends before it"
        )
    if len(records.maps) == 1 and find_record_array(path, records.maps[0], options, []) is not None:
        map_lines: dict[int, int] = {}
        line, document = next(parse_elements_with_limits(text, place, enclosed, map_lines))
        records.maps = find_record_array(path, document, options, records.notes) or []
        records.lines = [map_lines.get(id(one), line) for one in records.maps]
    return records


def is_jepsen_log(text: str) -> bool:
    """Return whether any line looks like an operation in a Jepsen log, such as "3 :ok :read 7"."""
    return any(map(_split_log_line, text.split("\n")))


def parse_jepsen_log(path: Path, text: str) -> ParsedRecords:
    """Parse the operations in a Jepsen log. Other lines are skipped, with a warning that counts them.

    Raises BrokenHistory, LimitExceeded.
    """
    maps: list[Any] = []
    starts: list[int] = []
    records = ParsedRecords(path, maps, starts)
    skipped: list[int] = []
    parsed: dict[str, tuple[Any, Any, str | None]] = {}
    lines = text.split("\n")
    for number, line in enumerate(lines, 1):
        if _COMMENT.match(line):
            continue
        parts = _split_log_line(line)
        if parts is None:
            if _DAMAGED.search(line, 0, 500):
                raise BrokenHistory(path, number, f"not an operation: {format_truncated_repr(line)}")
            skipped.append(number)
            continue
        process, type_, rest = parts
        try:
            f, value, error = parsed.get(rest) or parsed.setdefault(
                rest, _parse_function_and_value(rest, f"{path}:{number}")
            )
            if error is not None and type_.lower() == "invoke":
                raise ValueError("text follows the value")
        except ValueError as wrong:
            why = wrong.why if isinstance(wrong, edn.EdnError) else wrong
            raise BrokenHistory(
                path, number, f"not an operation ({why}): {format_truncated_repr(line)}"
            ) from None
        starts.append(number)
        maps.append({"process": process, "type": type_, "f": f, "value": value, "error": error})
        if value == ":timed-out":
            del maps[-1]["value"]
    if skipped:
        records.notes.append(
            f"{path}:{skipped[0]}: {len(skipped)} lines are not operations and are skipped; the first is "
            f"{format_truncated_repr(lines[skipped[0] - 1].strip())}"
        )
    return records


def _split_log_line(line: str) -> tuple[int | str, str, str] | None:
    """Split a log line such as "3 :ok :read 7" into its process, its type and the remaining text.

    Return None if the line is not an operation.
    """
    match = _TYPE.search(line)
    if match is None:
        bare = _BARE_OPERATION.match(line)
        if bare is None or not (bare[1].isdecimal() or "\t" in bare[0] or bare[2].islower()):
            return None
        process, type_, rest = bare[1], bare[2], line[bare.end() :]
        if type_ == "INFO" and "\t" not in bare[0]:  # a logger's level after a timestamp
            return None
    else:
        head = line[: match.start()].strip()
        if not head:
            return None
        *prefix, process = head.rsplit(None, 1)
        type_, rest = match[1], line[match.end() :]
        if prefix and "\t" in match[0] and _SPACED_NAME.fullmatch(head) and not prefix[0].isupper():
            process = head
        elif not _PROCESS.fullmatch(process):
            return None
        elif prefix and not _LOGGER.search(prefix[0][-80:]):  # Jepsen also logs its analysis, as EDN maps
            is_certain = process.isdecimal() or process == ":nemesis" or "\t" in match[0]
            if not is_certain:
                return None
    is_number = process.isascii() and process.isdecimal() and len(process) <= limits.NUMBER.default
    return int(process) if is_number else process, type_, rest


def _parse_function_and_value(text: str, error_location: str) -> tuple[Any, Any, str | None]:
    """Parse the end of a Jepsen log line, such as ":read 7", into (function, value, error or None).

    Raises ValueError if the text is malformed, and LimitExceeded.
    """
    forms = (form for _, form in parse_elements_with_limits(text, error_location))
    missing = object()
    f, value = next(forms, missing), next(forms, missing)
    if value is missing:
        raise ValueError("it needs a function and a value")
    if value == ":timed-out":
        return f, value, "timed-out"
    error = "\t".join(text.strip().split("\t")[2:])
    if not error:
        try:
            error = " ".join(one if isinstance(one, str) else edn.dumps(one) for one in forms)
        except edn.EdnError:  # errors are printed as plain text
            error = text.strip()
    return f, None if value == "null" and '"null"' not in text else value, error or None
