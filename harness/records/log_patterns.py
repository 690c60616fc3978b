"""Patterns for a system's logs: its protocol events, for the report's diagram, and its errors."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass

EVENTS = ("role", "started", "vote", "leader", "member")
"""The fields of `LogPatterns` that recognize a protocol event."""


@dataclass(frozen=True, slots=True)
class LogPatterns:
    """The regular expressions that recognize events, such as votes and role changes, in a system's log.

    A pattern is None if the system does not log that kind of event.
    """

    role: re.Pattern[str] | None = None
    """A server changes its role. The groups are the role and the term."""
    started: re.Pattern[str] | None = None
    """A server starts. The group is its id."""
    vote: re.Pattern[str] | None = None
    """A server votes. The groups are the candidate's id and the term."""
    leader: re.Pattern[str] | None = None
    """A server learns of a leader. The groups are the leader's id and the term."""
    member: re.Pattern[str] | None = None
    """A node changes its view of a member. The groups are the member and its status."""
    fail: Sequence[str | re.Pattern[str]] = ()
    """A line that matches one of these makes the run invalid."""
    ignore: Sequence[str | re.Pattern[str]] = ()
    """Exceptions to `fail`. Also, an error is no finding if its name or one of its lines matches."""
    sidecars: Sequence[str | re.Pattern[str]] = ()
    """The lines of a node's other processes, which do not explain an exit of its main process."""

    def __post_init__(self) -> None:
        for name in ("fail", "ignore", "sidecars"):
            object.__setattr__(self, name, compile_patterns(getattr(self, name), f"LogPatterns.{name}"))
        for name in EVENTS:
            pattern, groups = getattr(self, name), 1 if name == "started" else 2
            if pattern is not None and not (isinstance(pattern, re.Pattern) and pattern.groups == groups):
                raise ValueError(f"LogPatterns.{name} must be a result of re.compile with {groups} group(s)")

    def find_failing_pattern(self, line: str) -> str | None:
        found = _find_pattern(self.fail, line)
        return None if found is None or self.is_ignored(line) else found

    def find_ignoring_pattern(self, line: str) -> str | None:
        return _find_pattern(self.ignore, line)

    def is_ignored(self, line: str) -> bool:
        return self.find_ignoring_pattern(line) is not None

    def is_sidecar(self, line: str) -> bool:
        return _find_pattern(self.sidecars, line) is not None


def compile_patterns(patterns: object, place: str) -> tuple[re.Pattern[str], ...]:
    """Compile one pattern for a line, or a list of them. Raises ValueError, which begins with `place`."""
    compiled = []
    for pattern in patterns if isinstance(patterns, list | tuple) else [patterns]:
        text = pattern.pattern if isinstance(pattern, re.Pattern) else pattern
        if not isinstance(text, str):
            raise ValueError(f"{place}: must be a list of regular expressions, as in ['checksum mismatch']")
        try:
            compiled.append(pattern if isinstance(pattern, re.Pattern) else re.compile(text))
        except (re.error, OverflowError, RecursionError) as error:
            raise ValueError(
                f"{place}: {text!r} is not a regular expression: {error}; "
                "put a backslash before a character that stands for itself"
            ) from None
        if compiled[-1].search(""):
            raise ValueError(f"{place}: {text!r} matches even an empty line; name a text that the line has")
        if "\b" in text or ("\n" in text and not compiled[-1].flags & re.VERBOSE):
            raise ValueError(
                f"{place}: {text!r} has a line break or a backspace, which no line has; "
                "match one line, and use a string in which backslashes stay as typed"
            )
    return tuple(compiled)


def _find_pattern(patterns: Sequence[str | re.Pattern[str]], line: str) -> str | None:
    for pattern in patterns:
        assert isinstance(pattern, re.Pattern)
        if pattern.search(line):
            return pattern.pattern
    return None
