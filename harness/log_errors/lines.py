"""Reads the lines of a log in bounded memory, and undoes colours and structured logging."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator
from contextlib import suppress
from typing import BinaryIO, NamedTuple

import msgspec

_BLOCK_BYTES = 256 << 10
"""The size of one read. A longer line is treated as several."""
_TEXT_MAX = 2_000

_COLOUR = re.compile(r"\x1b\[[0-9;]*[A-Za-z]")
_LOGFMT_PAIR = re.compile(r'(?<!\S)([\w.]+)=("[^"\\]*(?:\\.[^"\\]*)*"|\S*)')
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


def read_lines(file: BinaryIO, offset: int, first_number: int) -> Iterator[LogLine]:
    """Yield the lines from `offset` on, with structured entries converted to plain text."""
    for number, raw in read_raw_lines(file, offset, first_number):
        start = raw[:_TEXT_MAX]
        for text in convert_to_plain_text(raw).split("\n"):
            yield LogLine(number, text[:_TEXT_MAX], start)


def convert_to_plain_text(raw: str) -> str:
    """Convert an entry in JSON or logfmt to "LEVEL message: error", followed by its multi-line values."""
    fields: list[tuple[str, str]] = []
    if raw.endswith("}") and (start := raw.find('{"')) >= 0:
        with suppress(ValueError, msgspec.DecodeError, RecursionError):
            fields = [("msg", raw[:start]), *_list_fields("", msgspec.json.decode(raw[start:]))]
    elif '="' in raw and ("\\n" in raw or "msg=" in raw):
        fields = [("msg", _LOGFMT_PAIR.sub("", raw))]
        for key, value in _LOGFMT_PAIR.findall(raw):
            fields.append(
                (key, value.strip('"').replace("\\n", "\n").replace("\\t", "\t").replace('\\"', '"'))
            )
    if not fields:
        return raw
    level = next((value.upper() for key, value in fields if key in _LEVEL_KEYS), "")
    message = ": ".join(value.rstrip() for key, value in fields if key in _TEXT_KEYS and value.strip())
    traces = [value for key, value in fields if key not in _TEXT_KEYS and "\n" in value]
    return "\n".join([f"{_LEVELS.get(level, level)} {message}" if level else message, *traces])


def _list_fields(key: str, value: object) -> Iterator[tuple[str, str]]:
    if isinstance(value, dict):
        for name, item in value.items():
            yield from _list_fields(name.lower().lstrip("@"), item)
    elif value is not None:
        yield key, "\n".join(map(str, value)) if isinstance(value, list) else str(value)
