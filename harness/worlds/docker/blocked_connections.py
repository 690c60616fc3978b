"""Finds the error that a container has logged when its closed network kept it from an outside host.

On newer engines, an internal network has no route out, so no packet shows the attempt.
The result is therefore only a hint.
"""

from __future__ import annotations

import re
from contextlib import suppress
from pathlib import Path

_NO_ROUTE = re.compile(rb"network is unreachable|enetunreach", re.IGNORECASE)
_NO_NAME = re.compile(
    rb"failure in name resolution|eai_again|server misbehaving|could not resolve|unknownhostexception"
    rb"|name or service not known|bad address '",
    re.IGNORECASE,
)
"""The name of a container that a fault has stopped gives the same errors."""
_DOMAIN = re.compile(rb"\w\.(com|net|org|io|dev|cloud|example)\b(?!\.\w|/)")
_LOG_BYTES = 1 << 20
"""How much of the start of each log is searched."""


def find_blocked_connection(directory: Path, has_failed_early: bool) -> str:
    """Name the first such error in the logs below `directory`, or return "". The line may hold a secret."""
    for log in sorted(directory.glob("*/log")):
        with suppress(OSError), log.open("rb") as file:
            for number, line in enumerate(file.read(_LOG_BYTES).split(b"\n"), 1):
                is_unresolved = _NO_NAME.search(line) and (has_failed_early or _DOMAIN.search(line))
                if is_unresolved or _NO_ROUTE.search(line):
                    return f"{log.parent.name} could not reach a host (line {number} of its log)"
    return ""
