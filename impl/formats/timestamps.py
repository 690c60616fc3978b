"""Conversion between nanoseconds since the Unix epoch and the RFC 3339 timestamps of Go's JSON."""

from __future__ import annotations

import re
from datetime import UTC, datetime, timedelta

SECOND_NS = 1_000_000_000

NEVER = "0001-01-01T00:00:00Z"
"""Go's zero time, which means that a time is unset."""

_TEXT = re.compile(r"(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d)(\.\d{1,9})?(Z|[+-]\d\d:\d\d)")
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


def format_time(time_ns: int) -> str:
    seconds, rest_ns = divmod(time_ns, SECOND_NS)
    text = (_EPOCH + timedelta(seconds=seconds)).strftime("%Y-%m-%dT%H:%M:%S")
    return f"{text}.{rest_ns:09d}".rstrip("0").rstrip(".") + "Z"


def parse_time(text: str) -> int:
    """Parse an RFC 3339 timestamp into nanoseconds since the Unix epoch. Raises ValueError.

    Go's zero time, "0001-01-01T00:00:00Z", means "never" and gives 0.
    """
    found = _TEXT.fullmatch(text)
    if found is None:
        raise ValueError(f"{text!r} is not a time as in 2006-01-02T15:04:05Z")
    if text == NEVER:
        return 0
    whole = datetime.fromisoformat(found[1] + found[3].replace("Z", "+00:00")) - _EPOCH
    fraction = (found[2] or ".")[1:].ljust(9, "0")
    return (whole.days * 86400 + whole.seconds) * SECOND_NS + int(fraction)
