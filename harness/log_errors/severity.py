"""Recognizes the level of a log line."""

from __future__ import annotations

import re

_LEVEL = re.compile(
    r"""(?![a-z])(?:                                      # rejects most positions at once
      \[(TRACE|DEBUG|INFO|WARN|WARNING|ERR|ERROR)\]       # Consul
    | \[(TRC|DBG|INF|WRN|FTL)\]                           # NATS
    | \[(debug|info|notice|warning|error)\]               # RabbitMQ
    | ^\d+:[MSCX][ ].{24}[ ]([-.*\#])[ ]                  # Redis
    | "s":"([IWEF])"                                      # MongoDB
    | [ ]([DINWEC])[ ]\|                                  # etcd 3.4 (capnslog)
    | "level":"(debug|info|warn|error|dpanic|panic|fatal)" # zap
    | \[(Note|Warning)\]                                  # MariaDB
    | [ ](LOG):[ ]                                        # PostgreSQL
    | \b(DEBUG|INFO|WARN|WARNING|ERROR|SEVERE|CRITICAL|FATAL|PANIC)\b
    | ^(Traceback)\b)""",
    re.VERBOSE,
)
_LEVEL_ALIASES = {
    "d": "debug", "i": "info", "n": "info", "w": "warn", "e": "error", "c": "critical", "warning": "warn",
    "err": "error", "note": "info", "log": "info", "fatal": "error", "panic": "critical",
    "traceback": "error", "trc": "trace", "dbg": "debug", "inf": "info", "wrn": "warn", "ftl": "critical",
    "notice": "info", "f": "error", ".": "debug", "-": "debug", "*": "info", "#": "warn",
    "dpanic": "error", "severe": "error",
}  # fmt: skip


def parse_level(line: str) -> tuple[str, int]:
    """Return the line's level and the index after it, or ("", 0).

    The levels are trace, debug, info, warn, error and critical. FATAL is only an error, because in PostgreSQL
    it ends one session.
    """
    match = _LEVEL.search(line[:200])
    if match is None:
        return "", 0
    word = next(group for group in match.groups() if group).lower()
    return _LEVEL_ALIASES.get(word, word), match.end()
