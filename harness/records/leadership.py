"""What a report knows about a system's leaders, and the log lines that show them."""

from __future__ import annotations

import re
from typing import Any

import msgspec

from splitbrain.harness.records.log_patterns import LogPatterns
from splitbrain.harness.records.raft_logs import COMMON_PATTERNS


class LeadershipRecord(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """An adapter's `Leadership`, and the events of its `LogPatterns`, as stored in test.json."""

    title: str = "leader"
    announcement: str | None = None
    has_routing_clients: bool = False
    group_by_workload: dict[str, str] = {}
    has_foreign_raft_logs: bool = False
    has_client_agents: bool = False
    event_patterns: dict[str, str] = {}
    """The regular expressions by their field in `LogPatterns`, such as "role"."""

    def __post_init__(self) -> None:
        try:
            self.list_log_patterns()
            re.compile(self.announcement or "")
        except (re.error, OverflowError, RecursionError) as error:
            raise ValueError(f"a log pattern is not a regular expression: {error}") from None

    def list_log_patterns(self) -> list[LogPatterns]:
        """Return the patterns to try on the system's logs, its own first."""
        own: dict[str, Any] = {name: re.compile(text) for name, text in self.event_patterns.items()}
        return [*dict.fromkeys((LogPatterns(**own), *COMMON_PATTERNS))]


def format_pattern(pattern: re.Pattern[str]) -> str:
    """Return a text that compiles to the same pattern, with the same flags."""
    flags = {"a": re.ASCII, "i": re.IGNORECASE, "m": re.MULTILINE, "s": re.DOTALL, "x": re.VERBOSE}
    letters = "".join(letter for letter, flag in flags.items() if pattern.flags & flag)
    return f"(?{letters}){pattern.pattern}" if letters else pattern.pattern
