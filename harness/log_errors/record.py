"""The record of an error that a node has logged."""

from __future__ import annotations

import re
from typing import Literal

import msgspec

ErrorKind = Literal["panic", "assertion", "sanitizer", "race", "signal", "exception", "message", "pattern"]
"""A "message" is a plain line that explains an exit. A "pattern" is a match of `LogPatterns.fail`."""

_OPERAND_MAX = 12


class LoggedError(msgspec.Struct, kw_only=True, frozen=True):
    """An error in a node's log, as stored in verdicts.json."""

    kind: ErrorKind
    name: str
    """What the error's occurrences have in common, such as "NullPointerException in Leader.propose"."""
    message: str
    """The error in the program's words, or its name if no failure cites it. Of chained exceptions, this is
    the root cause."""
    frame: str = ""
    """The innermost function outside the language's runtime and standard library, and Python's libraries."""
    node: str = ""
    line: int = 0
    """The line of the node's log at which the first occurrence begins, from 1."""
    count: int = 1
    """The number of occurrences, on all nodes."""
    excerpt: str = ""
    """The first lines of the first occurrence, if a failure cites it."""
    former_name: str = ""
    """The name that release 0.3.0 gave to this crash, if it was another one and the run needed it."""
    previous_name: str = ""
    """The same for release 0.4.0."""
    start_line_name: str = ""
    """The name that an earlier release gave to this crash: up to 0.6.0 after a line that a healthy start has
    too, and up to 0.8.0 after the frame of a Python library."""
    last_entries: str = ""
    """For an exit, the first line of each of the last log entries, unless `excerpt` has the last."""

    @property
    def title(self) -> str:
        """The message and the frame, in one line."""
        return (
            f"{self.message} (in {self.frame})" if self.frame and self.message != self.name else self.message
        )

    @property
    def readable_name(self) -> str:
        """The name, with the operands that it lacks in the middle of the message's words."""
        place, separator, words = self.name.rpartition(": ")
        if not separator or words in self.message:
            return self.name
        pattern = r"(?: \S+){0,2}? ".join(map(re.escape, words.split()))
        found = re.search(rf"{pattern}(?: \d+\b)?", self.message)
        if found is None:
            return self.name
        # A long operand, such as a UUID, tells a reader nothing.
        kept = [word for word in found[0].split() if len(word) <= _OPERAND_MAX or word in words]
        return f"{place}: {' '.join(kept)}"

    @property
    def occurrences(self) -> str:
        """How often the error was logged, and where in the run's directory."""
        times = f"{self.count:,} times, first " if self.count > 1 else ""
        return f"{times}at nodes/{self.node}/log:{self.line}"
