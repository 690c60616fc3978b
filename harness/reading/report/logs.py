"""Reads a node's log for the report. Of a long log, only the head, the tail and the time of the failure are
read.

A run may log hundreds of megabytes, so the page says how much it omits. Each line gets a level if one is
recognized, and a time within the run if it has a timestamp.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import datetime
from pathlib import Path
from typing import BinaryIO

from splitbrain.harness.log_errors.severity import parse_level
from splitbrain.harness.reading.report.log_times import ClockSkewPeriod, LineTime, LogClock
from splitbrain.harness.support.secrecy import Secrets

BUDGET_BYTES = 4 << 20
"""The size limit for all nodes' logs together."""
NODE_BYTES_MAX = 256 << 10
LINE_CHARACTERS_MAX = 2_000
_HEAD_PART = 4
"""The head gets 1/_HEAD_PART of a truncated log's budget, and the tail gets the rest. If the run failed, the
tail gets as much as the head, and the time of the failure gets the rest."""
_PROBE_BYTES = 8 << 10

LEVELS = ("trace", "debug", "info", "warn", "error")


@dataclass(frozen=True, slots=True)
class Log:
    """One node's log, or parts of it if it is long."""

    node: str
    path: str
    """The log's path, relative to the run's directory."""
    size: int
    """The size of the whole file, in bytes."""
    lines: list[str]
    levels: list[int]
    """Each line's level as an index into LEVELS, or -1 if it is unknown."""
    times: list[float | None]
    """Each line's time in seconds since the run began, or None if it is unknown."""
    omitted: int
    """The number of bytes that are left out."""
    head: int
    """The number of lines before the first gap."""
    error: str = ""
    """Why the file could not be read."""
    gaps: list[tuple[int, int]] = field(default_factory=list)
    """For each gap, the index of the line after it, and its size in bytes."""
    uncertain: list[int] = field(default_factory=list)
    """The indices of the lines whose time is ambiguous, or has whole seconds only."""


def read(
    path: Path,
    node: str,
    logs: int,
    began: datetime | None,
    seconds: float,
    skewed: Sequence[ClockSkewPeriod] = (),
    focus: float | None = None,
    secrets: Secrets | None = None,
) -> Log:
    """Read one node's log for the report. If it is too long, keep its head, its tail, and the lines around
    the time `focus`.

    `logs` is the number of logs in the report, which share `BUDGET_BYTES` equally. `began` is the run's
    start, with a time zone, and `seconds` is the run's length. `skewed` has the faults of the node's clock.
    """
    relative = f"nodes/{node}/log"
    clock = LogClock(began, seconds, skewed)
    lines: list[str] = []
    gaps = []
    try:
        with path.open("rb") as file:
            size, position = file.seek(0, 2), 0
            keep = min(NODE_BYTES_MAX, BUDGET_BYTES // max(logs, 1))
            for begin, end in _choose_byte_ranges(file, size, keep, clock, focus):
                start, data = _read_whole_lines(file, begin, end, size)
                if start > position:
                    gaps.append((len(lines), start - position))
                lines += _decode_lines(data, secrets or Secrets())
                position = start + len(data)
    except OSError as error:
        return Log(node, relative, 0, [], [], [], 0, 0, str(error))
    times = _compute_line_times(lines, clock)
    return Log(
        node, relative, size, lines, [_parse_level(line) for line in lines],
        times=[one and one.seconds for one in times],
        omitted=sum(gap for _, gap in gaps),
        head=gaps[0][0] if gaps else len(lines),
        gaps=gaps,
        uncertain=[index for index, one in enumerate(times) if one and one.is_uncertain],
    )  # fmt: skip


def _choose_byte_ranges(
    file: BinaryIO, size: int, keep: int, clock: LogClock, focus: float | None
) -> list[tuple[int, int]]:
    """Return the parts of the file to read, in order. Together they have at most `keep` bytes."""
    if size <= keep:
        return [(0, size)]
    edge = keep // _HEAD_PART
    middle = keep - 2 * edge
    # What led to the failure is more useful than what followed it.
    begin = size if focus is None else _find_byte_offset_at_time(file, size, clock, focus) - middle * 2 // 3
    if begin <= edge:
        return [(0, keep - edge), (size - edge, size)]
    if begin + middle >= size - edge:
        return [(0, edge), (size - keep + edge, size)]
    return [(0, edge), (begin, begin + middle), (size - edge, size)]


def _find_byte_offset_at_time(file: BinaryIO, size: int, clock: LogClock, at: float) -> int:
    """Return the approximate byte offset at which the log reaches the time `at`, by binary search."""
    low, high = 0, size
    while high - low > _PROBE_BYTES // 8:
        middle = (low + high) // 2
        _, data = _read_whole_lines(file, middle, middle + _PROBE_BYTES, size)
        time = next(filter(None, map(clock.compute_line_time, _decode_lines(data))), None)
        low, high = (low, middle) if time is not None and time.seconds >= at else (middle, high)
    return low


def _read_whole_lines(file: BinaryIO, begin: int, end: int, size: int) -> tuple[int, bytes]:
    """Read the complete lines between the byte offsets `begin` and `end`, and return (offset, data).

    Partial lines at either end are dropped, because they could be mistaken for complete ones, unless nothing
    would remain. `size` is the file's size.
    """
    file.seek(begin)
    data = file.read(end - begin)
    rest = (data[data.find(b"\n") + 1 :] or data) if begin else data
    start = begin + len(data) - len(rest)
    return start, (rest[: rest.rfind(b"\n") + 1] or rest) if end < size else rest


def _decode_lines(data: bytes, secrets: Secrets | None = None) -> list[str]:
    text = data.decode("utf-8", "replace").removesuffix("\n")
    lines = (secrets.hide_output(text) if secrets else text).split("\n") if data else []
    return [
        line
        if len(line) <= LINE_CHARACTERS_MAX
        else f"{line[:LINE_CHARACTERS_MAX]}… (a line of {len(line):,} characters, cut here)"
        for line in lines
    ]


def _parse_level(line: str) -> int:
    level, _ = parse_level(line)
    return LEVELS.index(level.replace("critical", "error")) if level else -1


def _compute_line_times(lines: Sequence[str], clock: LogClock) -> list[LineTime | None]:
    times, previous = [], -math.inf
    for line in lines:
        times.append(time := clock.compute_line_time(line, previous))
        previous = previous if time is None else time.seconds
    return times
