"""An agent's log: for people, for programs, and in files that begin anew."""

from __future__ import annotations

import json
import logging
from pathlib import Path

from splitbrain.impl.config import LogConfig
from splitbrain.impl.telemetry.logs import (
    JsonFormatter,
    RotatingFileHandler,
    TextFormatter,
    WarningRateLimitFilter,
)


def record(text: str) -> logging.LogRecord:
    made = logging.LogRecord("agent.raft", logging.WARNING, __file__, 1, text, (), None)
    made.created, made.msecs = 1_764_000_000.25, 250
    return made


def test_a_line_stays_one_whatever_others_have_put_into_it() -> None:
    line = TextFormatter().format(record("joined by \x1b[31mx\n2026-01-01 forged"))
    assert line == "2025-11-24T16:00:00.250Z [WARN]  agent.raft: joined by \\x1b[31mx\n  2026-01-01 forged"


def test_programs_get_an_object_a_line() -> None:
    assert json.loads(JsonFormatter().format(record("a\nb"))) == {
        "@level": "warn",
        "@message": "a\nb",
        "@module": "agent.raft",
        "@timestamp": "2025-11-24T16:00:00.250Z",
    }


def test_a_log_file_begins_anew_when_it_is_large_or_old_and_few_stay(tmp_path: Path) -> None:
    now = [1_000]
    config = LogConfig(file=f"{tmp_path}/logs/", rotate_bytes=5, rotate_ns=100, files_max=2)
    file = RotatingFileHandler(config, lambda: now[0])
    for text, later in (("first", 1), ("second", 1), ("third", 100), ("last", 1)):
        file.handle(record(text))
        now[0] += later
    file.close()
    kept = sorted((tmp_path / "logs").iterdir())
    assert [path.name for path in kept] == ["consul-1001.log", "consul-1002.log", "consul-1102.log"]
    assert [path.read_text() for path in kept] == ["second\n", "third\n", "last\n"]


def test_a_flood_of_one_warning_is_cut_short_and_hides_no_other() -> None:
    throttle = WarningRateLimitFilter()
    logged = list(filter(throttle.filter, [record("refused") for _ in range(1000)]))
    assert len(logged) == WarningRateLimitFilter.LINES
    assert "more such warnings are not logged" in TextFormatter().format(logged[-1])
    assert throttle.filter(record("another"))
    later = record("refused")
    later.created += WarningRateLimitFilter.SECONDS
    assert throttle.filter(later)


def test_a_log_file_is_not_world_readable(tmp_path: Path) -> None:
    RotatingFileHandler(LogConfig(file=f"{tmp_path}/")).close()
    assert [path.stat().st_mode & 0o007 for path in tmp_path.iterdir()] == [0]
