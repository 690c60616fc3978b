"""Where an agent's log goes: standard error, a file that begins anew from time to time, syslog.

    2026-11-24T03:04:50.123Z [INFO]  agent.raft: entering leader state
    {"@level":"info","@message":"entering leader state","@module":"agent.raft","@timestamp":"2026-..."}

Source: Consul, logging/logger.go, logfile.go.
"""

from __future__ import annotations

import json
import logging
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import TextIO

from splitbrain.impl.config import LOG_LEVELS, LogConfig

_UNPRINTABLE = {code: f"\\x{code:02x}" for code in (*range(32), 127) if code != ord("\n")}
_UNPRINTABLE[ord("\n")] = "\n  "
"""Names and errors come from others: none of them begins a line of its own, or moves the cursor."""

_LEVEL_NAMES = {"WARNING": "WARN", "CRITICAL": "ERROR"}


def set_up(config: LogConfig) -> None:
    """Raises OSError if a file cannot be written, or nobody listens to syslog."""
    handlers: list[logging.Handler] = [logging.StreamHandler()]
    if config.file:
        handlers.append(RotatingFile(config))
    if config.syslog:
        from logging.handlers import SysLogHandler  # which loads much that hardly anybody needs

        handlers.append(SysLogHandler("/dev/log", config.syslog))
    for handler in handlers:
        handler.setFormatter(AsJson() if config.as_json else Lines())
        handler.addFilter(Throttle())
    logging.basicConfig(handlers=handlers)
    logging.getLogger("asyncio").setLevel(logging.WARNING)


def set_level(level: str) -> None:
    logging.getLogger().setLevel(LOG_LEVELS[level])


class Throttle(logging.Filter):
    """Limits how often one kind of warning is logged, because outsiders can provoke warnings at will."""

    LINES = 30
    SECONDS = 10

    def __init__(self) -> None:
        super().__init__()
        self._window = 0.0
        self._counts = Counter[object]()

    def filter(self, record: logging.LogRecord) -> bool:
        if record.levelno != logging.WARNING or record.msg == "%s":  # which is no one kind
            return True
        if (window := record.created // self.SECONDS) != self._window:
            self._window = window
            self._counts.clear()
        self._counts[record.msg] += 1
        if self._counts[record.msg] == self.LINES:
            record.note = f" (more such warnings are not logged for up to {self.SECONDS} s)"
        return self._counts[record.msg] <= self.LINES


class Lines(logging.Formatter):
    """For people."""

    def format(self, record: logging.LogRecord) -> str:
        text = _message(record).translate(_UNPRINTABLE)
        line = f"{_time(record)} {f'[{_level(record)}]':<7} {record.name}: {text}"
        return f"{line}\n{self.formatException(record.exc_info)}" if record.exc_info else line


class AsJson(logging.Formatter):
    """For programs: an object a line."""

    def format(self, record: logging.LogRecord) -> str:
        said = {
            "@level": _level(record).lower(),
            "@message": _message(record),
            "@module": record.name,
            "@timestamp": _time(record),
        }
        if record.exc_info:
            said["stacktrace"] = self.formatException(record.exc_info)
        return json.dumps(said, separators=(",", ":"))


def _message(record: logging.LogRecord) -> str:
    return record.getMessage() + getattr(record, "note", "")


def _time(record: logging.LogRecord) -> str:
    at = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(record.created))
    return f"{at}.{int(record.msecs):03d}Z"


def _level(record: logging.LogRecord) -> str:
    return _LEVEL_NAMES.get(record.levelname, record.levelname)


class RotatingFile(logging.Handler):
    """`consul.log` is `consul-1764126000000000000.log`: each file has the time of its beginning in its name.

    Another one begins once a file is too large or too old, and with each start; the oldest ones go then.
    Without a name behind the last slash it is `consul`.
    """

    def __init__(self, config: LogConfig, now_ns: Callable[[], int] = time.time_ns) -> None:
        super().__init__()
        path = Path(config.file)
        if config.file.endswith("/"):
            path /= "consul.log"
        self._directory, self._stem, self._suffix = path.parent, path.stem, path.suffix or ".log"
        self._config = config
        self._now_ns = now_ns
        self._directory.mkdir(parents=True, exist_ok=True)
        self._file = self._begin()

    def emit(self, record: logging.LogRecord) -> None:
        line = f"{self.format(record)}\n"
        too_old = self._now_ns() >= self._begun_ns + self._config.rotate_ns
        if too_old or 0 < self._config.rotate_bytes <= self._written:
            try:
                self._file.close()
                self._remove_old()
                self._file = self._begin()
            except OSError:  # the log itself cannot say it
                self.handleError(record)
                return
        try:
            self._file.write(line)
            self._file.flush()
        except (OSError, ValueError):
            self.handleError(record)
        self._written += len(line.encode())

    def close(self) -> None:
        self._file.close()
        super().close()

    def _begin(self) -> TextIO:
        self._begun_ns, self._written = self._now_ns(), 0
        path = self._directory / f"{self._stem}-{self._begun_ns}{self._suffix}"
        path.touch(0o640)
        return path.open("w", encoding="utf-8", errors="backslashreplace")

    def _remove_old(self) -> None:
        if self._config.files_max:
            old = sorted(self._directory.glob(f"{self._stem}-*{self._suffix}"))
            for path in old[: len(old) - max(self._config.files_max, 0)]:
                path.unlink()
