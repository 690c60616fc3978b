"""Reads the nodes' logs for the report. Of a long log, only the head and the tail are read.

A run may log hundreds of megabytes, so the page says how much it omits. Each line gets a level if one is
recognized, and a time within the run if it begins with a timestamp.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from datetime import UTC, datetime, tzinfo
from pathlib import Path

BUDGET_BYTES = 4 << 20
"""The size limit for all nodes' logs together."""
NODE_BYTES_MAX = 256 << 10
LINE_CHARACTERS_MAX = 2_000
_HEAD_PART = 4
"""The head gets 1/_HEAD_PART of a truncated log's budget, and the tail gets the rest."""

LEVELS = ("trace", "debug", "info", "warn", "error")
_LEVEL = re.compile(
    r"""\[(TRACE|DEBUG|INFO|WARN|WARNING|ERR|ERROR)\]     # Consul
    | [ ]([DINWEC])[ ]\|                                  # etcd 3.4 (capnslog)
    | "level":"(debug|info|warn|error|dpanic|panic|fatal)" # zap
    | \b(DEBUG|INFO|WARN|WARNING|ERROR|CRITICAL|FATAL)\b   # everybody else
    | ^(Traceback)\b""",
    re.VERBOSE,
)
_LEVEL_ALIASES = {
    "d": "debug", "i": "info", "n": "info", "w": "warn", "e": "error", "c": "error", "warning": "warn",
    "err": "error", "critical": "error", "fatal": "error", "panic": "error", "dpanic": "error",
    "traceback": "error",
}  # fmt: skip
_TIME = re.compile(
    r'\A(?:\{"level":"\w+","ts":")?(\d{4}-\d\d-\d\d)[T ](\d\d:\d\d:\d\d)(?:[.,](\d{1,9}))?(Z|[+-]\d\d:?\d\d)?'
)
_NEAR_SECONDS = 600.0
"""A timestamp further than this outside the run is from another run, or in another time zone."""


@dataclass(frozen=True, slots=True)
class Log:
    """One node's log, or its head and tail if it is long."""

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
    """Bytes left out between `lines[:head]` and `lines[head:]`."""
    head: int
    error: str = ""
    """Why the file could not be read."""


def read(path: Path, node: str, logs: int, began: datetime | None, seconds: float) -> Log:
    """Read one node's log for the report. If it is too long, keep only its head and tail.

    `logs` is the number of logs in the report, which share `BUDGET_BYTES` equally. `began` is the run's
    start, with a time zone, and `seconds` is the run's length.
    """
    relative = f"nodes/{node}/log"
    keep = min(NODE_BYTES_MAX, BUDGET_BYTES // max(logs, 1))
    try:
        head, tail, size = _read_head_and_tail(path, keep)
    except OSError as error:
        return Log(node, relative, 0, [], [], [], 0, 0, str(error))
    omitted = size - len(head) - len(tail)
    if omitted:
        # Cut at line ends, so that a partial line is not mistaken for a whole one.
        head = head[: head.rfind(b"\n") + 1] or head
        tail = tail[tail.find(b"\n") + 1 :] or tail
        omitted = size - len(head) - len(tail)
    before, after = _decode_lines(head), _decode_lines(tail)
    lines = before + after
    return Log(
        node, relative, size, lines, [_parse_level(line) for line in lines],
        _parse_times(lines, began, seconds), omitted, len(before),
    )  # fmt: skip


def _read_head_and_tail(path: Path, keep: int) -> tuple[bytes, bytes, int]:
    with path.open("rb") as file:
        size = file.seek(0, 2)
        file.seek(0)
        if size <= keep:
            return file.read(), b"", size
        head = file.read(keep // _HEAD_PART)
        file.seek(size - (keep - len(head)))
        return head, file.read(keep - len(head)), size


def _decode_lines(data: bytes) -> list[str]:
    lines = data.decode("utf-8", "replace").removesuffix("\n").split("\n") if data else []
    return [
        line
        if len(line) <= LINE_CHARACTERS_MAX
        else f"{line[:LINE_CHARACTERS_MAX]}… (a line of {len(line):,} characters, cut here)"
        for line in lines
    ]


def _parse_level(line: str) -> int:
    match = _LEVEL.search(line[:200])
    if match is None:
        return -1
    word = next(group for group in match.groups() if group).lower()
    return LEVELS.index(_LEVEL_ALIASES.get(word, word))


def _parse_times(lines: list[str], began: datetime | None, seconds: float) -> list[float | None]:
    """Return each line's time in seconds since the run began.

    A timestamp without a zone is read in the zone of `began` or in UTC, whichever places it within the run.
    """
    if began is None:
        return [None] * len(lines)
    return [_parse_time(line, began, [began.tzinfo or UTC, UTC], seconds) for line in lines]


def _parse_time(line: str, zero: datetime, zones: list[tzinfo], seconds: float) -> float | None:
    match = _TIME.match(line)
    if match is None:
        return None
    day, clock, fraction, zone = match.groups()
    try:
        moment = datetime.fromisoformat(f"{day}T{clock}{zone or ''}")
    except ValueError:
        return None
    for candidate in [moment] if zone else [moment.replace(tzinfo=one) for one in zones]:
        at = (candidate - zero).total_seconds() + float(f"0.{fraction or 0}")
        if -_NEAR_SECONDS <= at <= seconds + _NEAR_SECONDS:
            return round(at, 6)
    return None
