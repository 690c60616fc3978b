"""Parses durations, such as "90s" and "1h30min", in options and in files."""

from __future__ import annotations

import math
import re
from contextlib import suppress

_UNITS = {"": 1.0, "ms": 0.001, "s": 1.0, "min": 60.0, "m": 60.0, "h": 3600.0}
_DURATION = re.compile(r"(?:[\d.]+(?![\d.])\s*(?:(?:h|min|ms|m|s)\s*)?)+")
"""Each text matches in one way only. Otherwise a long number takes exponential time to refuse."""


def convert_to_seconds(text: object) -> float | None:
    """Return the seconds of a duration such as "8h", "45 min", "250ms" or a plain number of seconds.

    Return None unless the duration is well-formed, finite and above 0.
    """
    if not _DURATION.fullmatch(str(text)):
        return None
    parts = re.findall(r"([\d.]+)\s*([a-z]*)\s*", str(text))
    with suppress(ValueError):
        seconds = sum(float(number) * _UNITS[unit] for number, unit in parts)
        if 0 < seconds < math.inf:
            return seconds
    return None
