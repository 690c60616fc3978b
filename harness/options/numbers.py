"""Parsers of command-line values, with error messages that say what is allowed."""

from __future__ import annotations

import math
import shlex
from argparse import ArgumentTypeError
from contextlib import suppress

from splitbrain.harness.support.durations import convert_to_seconds


def parse_count(text: str) -> int:
    """Parse a whole number of at least 1."""
    try:
        value = int(text)
    except ValueError:
        value = 0
    if value < 1:
        raise ArgumentTypeError(f"must be a whole number of at least 1, not {text!r}")
    return value


def parse_speed(text: str) -> int:
    """Parse a whole number from 1 to `SPEED_MAX`."""
    from splitbrain.harness.records.options import SPEED_MAX

    with suppress(ValueError):
        if 1 <= int(text) <= SPEED_MAX:
            return int(text)
    raise ArgumentTypeError(f"must be a whole number from 1 to {SPEED_MAX}, not {text!r}")


def parse_positive_number(text: str) -> float:
    """Parse a finite number above 0."""
    try:
        value = float(text)
    except ValueError:
        value = 0.0
    if not 0 < value < math.inf:  # nor NaN
        raise ArgumentTypeError(f"must be a number above 0, not {text!r}")
    return value


def validate_shell_command(text: str) -> str:
    """Return `text` unchanged. Raises ArgumentTypeError if a shell could not split it into words."""
    try:
        shlex.split(text)
    except ValueError as error:
        raise ArgumentTypeError(f"must be a command, not {text!r}: {error}") from error
    return text


def parse_seconds(text: str) -> float:
    """Parse a number of seconds above 0, or a duration such as "90s" or "2min"."""
    with suppress(ArgumentTypeError):
        return parse_positive_number(text)
    if (seconds := convert_to_seconds(text)) is None:
        raise ArgumentTypeError(f"must be a number above 0, or a time like 90s or 2min, not {text!r}")
    return seconds
