"""Patterns that extract protocol events from a system's logs, for the report's protocol diagram."""

from __future__ import annotations

import re
from dataclasses import asdict, dataclass


@dataclass(frozen=True, slots=True)
class LogPatterns:
    """The regular expressions that recognize events, such as votes and role changes, in a system's log.

    A pattern is None if the system does not log that kind of event.
    """

    role: re.Pattern[str]
    """A server changes its role. The groups are the role and the term."""
    started: re.Pattern[str] | None = None
    """A server starts. The group is its id."""
    vote: re.Pattern[str] | None = None
    """A server votes. The groups are the candidate's id and the term."""
    leader: re.Pattern[str] | None = None
    """A server learns of a leader. The groups are the leader's id and the term."""
    member: re.Pattern[str] | None = None
    """A node changes its view of a member. The groups are the member and its status."""

    def __post_init__(self) -> None:
        for name, pattern in asdict(self).items():
            groups = 1 if name == "started" else 2
            if pattern is not None and not (isinstance(pattern, re.Pattern) and pattern.groups == groups):
                raise ValueError(f"LogPatterns.{name} must be a result of re.compile with {groups} group(s)")
