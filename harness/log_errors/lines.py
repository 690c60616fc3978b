"""Reads the lines of a log in bounded memory, and undoes colours and structured logging."""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from itertools import takewhile
from typing import Any, BinaryIO, NamedTuple

import msgspec

from splitbrain.harness.log_errors.severity import parse_level

_BLOCK_BYTES = 256 << 10
"""The size of one read. A longer line is treated as several."""
_TEXT_MAX = 2_000

_COLOUR = re.compile(r"\x1b\[[0-9;]*[A-Za-z]")
_LOGFMT_PAIR = re.compile(r'(?<!\S)([\w.]+)=("[^"\\]*(?:\\.[^"\\]*)*"|\S*)')
_BRACKETED_FIELD = re.compile(r'\[(?:([\w.-]+)=)?("(?:[^"\\]|\\.)*"|[^\[\]"]*+)\]')
_PANIC_FRAME = re.compile(r"rust_begin_unwind|panic_with_hook|runtime\.gopanic|\npanic\(")
_SYNONYMS = dict.fromkeys(("lvl", "l", "loglevel", "log_level", "level_name", "severity_text"), "level")
_SYNONYMS |= dict.fromkeys(("m", "mt", "reason", "cause", "recover", "error.message", "errmsg"), "msg")
_LEVEL_KEYS = ("level", "severity", "levelname", "log.level", "s")
_TEXT_KEYS = ("msg", "message", "log", "event", "error", "err", "panic", "expr")
_LEVELS = {"I": "INFO", "W": "WARN", "E": "ERROR", "F": "FATAL"}  # MongoDB
_LEVELS |= {"20": "DEBUG", "30": "INFO", "40": "WARN", "50": "ERROR", "60": "FATAL"}  # pino and Bunyan


class LogLine(NamedTuple):
    """A line of text. One structured entry of a log can hold many, which share `number` and `raw`."""

    number: int
    text: str
    raw: str
    """The start of the line in the file, without colours."""


def find_marked_lines(file: BinaryIO, markers: Collection[bytes], begin: int) -> Iterator[tuple[int, int]]:
    """Yield the offset and the number of each line from the offset `begin` on that contains a marker.

    The caller may move the file's position. Output that is appended meanwhile is not searched.
    """
    offset, number, last, size = 0, 1, 0, file.seek(0, 2)
    while file.seek(offset) < size and (block := file.read(_BLOCK_BYTES) + file.readline(_BLOCK_BYTES)):
        starts, first = set(), max(begin - offset, 0)
        for marker in markers:  # many times faster than one regular expression
            at = first
            while 0 <= (at := block.find(marker, at)) < len(block):
                starts.add(max(block.rfind(b"\n", 0, at) + 1, first))
                at = block.find(b"\n", at) + 1 or len(block)
        counted = 0
        for start in sorted(starts):
            number, counted = number + block.count(b"\n", counted, start), start
            if number > last:
                yield offset + start, number
            last = number
        offset, number = offset + len(block), number + block.count(b"\n", counted)


def read_raw_lines(file: BinaryIO, offset: int = 0, number: int = 1) -> Iterator[tuple[int, str]]:
    """Yield the number and the text, without colours, of each line from `offset` on."""
    file.seek(offset)
    while data := file.readline(_BLOCK_BYTES):
        raw = data.decode(errors="replace").rstrip("\r\n")
        yield number, _COLOUR.sub("", raw) if "\x1b" in raw else raw
        number += data.endswith(b"\n")


def convert_to_plain_text(raw: str) -> str:
    """Convert a structured entry to "LEVEL message: error", followed by its multi-line values."""
    fields = _parse_bracketed_fields(raw) or parse_fields(raw.replace('{ "', '{"', 1))
    if not fields:
        return raw
    fields = [(_SYNONYMS.get(key, key), _format_exceptions(value) or value) for key, value in fields]
    values = dict(fields)
    first, newline, rest = format_fields(fields).partition("\n")
    if (
        (values.get("panic") not in (None, False, "", "false") or _PANIC_FRAME.search(rest))
        and not re.search(r"(?i)panic|runtime error", first)
        and not re.search(r"panic: |panicked at", rest)
    ):
        level_end = parse_level(first)[1]
        first = f"{first[:level_end]} panic: {first[level_end:].strip()}".lstrip()
    if re.search(r"(?i)panic|assert|invariant", first):
        if place := values.get("location") or values.get("panic.location"):
            first += f" at {place}"
        elif "file" in values and "line" in values:
            first += f" at {values['file']}:{values['line']}"
    return first + newline + rest


def read_lines(
    file: BinaryIO, offset: int, first_number: int, convert: Callable[[str], str] = convert_to_plain_text
) -> Iterator[LogLine]:
    """Yield the lines from `offset` on, with structured entries converted to plain text."""
    for number, raw in read_raw_lines(file, offset, first_number):
        start = raw[:_TEXT_MAX]
        for text in convert(raw).split("\n"):
            yield LogLine(number, text[:_TEXT_MAX], start)


def read_line_before(file: BinaryIO, offset: int, number: int, begin: int) -> LogLine | None:
    """Return the line above line `number`, which starts at `offset`. Nothing before `begin` is read."""
    start = file.seek(max(begin, offset - _TEXT_MAX))
    above = file.read(offset - start)
    return next(read_lines(file, start + above.rfind(b"\n", 0, -1) + 1, number - 1), None) if above else None


def parse_fields(raw: str) -> list[tuple[str, object]]:
    """Return the keys and values of an entry in JSON or logfmt. Any other line has none."""
    if raw.endswith("}") and (start := raw.find('{"')) >= 0:
        with suppress(ValueError, msgspec.DecodeError, RecursionError):
            return [("msg", raw[:start]), *_list_fields("", msgspec.json.decode(raw[start:]))]
    elif '="' in raw and ("\\n" in raw or "msg=" in raw):
        pairs = ((key, _unquote(value)) for key, value in _LOGFMT_PAIR.findall(raw))
        return [("msg", _LOGFMT_PAIR.sub("", raw)), *pairs]
    return []


def format_fields(fields: list[tuple[str, object]]) -> str:
    texts = [(key, "\n".join(map(str, one)) if isinstance(one, list) else str(one)) for key, one in fields]
    level = next((value.upper() for key, value in texts if key in _LEVEL_KEYS), "")
    message = ": ".join(value.rstrip() for key, value in texts if key in _TEXT_KEYS and value.strip())
    traces = [value for key, value in texts if key not in _TEXT_KEYS and "\n" in value]
    return "\n".join([f"{_LEVELS.get(level, level)} {message}" if level else message, *traces])


def _parse_bracketed_fields(raw: str) -> list[tuple[str, object]]:
    """Parse an entry of the form `[time] [LEVEL] [source] ["message"] [key=value]`."""
    found = _BRACKETED_FIELD.findall(raw) if raw.endswith("]") and "] [" in raw else []
    plain = [value for key, value in found if not key]
    if len(plain) < 4 or not (plain[-3].isalpha() and plain[-3].isupper() and f"] [{plain[-1]}]" in raw):
        return []
    named = ((key, _unquote(value)) for key, value in found if key)
    return [("level", plain[-3]), ("msg", _unquote(plain[-1])), *named]


def _format_exceptions(chain: Any) -> str:
    """Return the traceback of the root cause if the value lists exceptions as structlog does, or else ""."""
    if isinstance(chain, list):
        with suppress(LookupError, TypeError):
            *_, root = chain[0], *takewhile(lambda one: one["is_cause"], chain[1:])
            frames = (
                f'  File "{one["filename"]}", line {one["lineno"]}, in {one["name"]}'
                for one in root["frames"]
            )
            message = f"{root['exc_type']}: {root['exc_value']}"
            return "\n".join(["Traceback (most recent call last):", *frames, message])
    return ""


def _unquote(value: str) -> str:
    return value.strip('"').replace("\\n", "\n").replace("\\t", "\t").replace('\\"', '"')


def _list_fields(key: str, value: object) -> Iterator[tuple[str, object]]:
    if isinstance(value, dict):
        for name, item in value.items():
            yield from _list_fields(name.lower().lstrip("@"), item)
    elif value is not None:
        yield key, value
