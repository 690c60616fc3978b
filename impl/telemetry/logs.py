"""The agent's log formats and destinations: standard error, rotating files and syslog.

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
"""Escapes for control characters, so that untrusted text cannot forge a log line or move the cursor."""

_LEVEL_NAMES = {"WARNING": "WARN", "CRITICAL": "ERROR"}


def install_log_handlers(config: LogConfig) -> None:
    """Install the log handlers. Raises OSError if the log file or syslog cannot be opened."""
    handlers: list[logging.Handler] = [logging.StreamHandler()]
    if config.file:
        handlers.append(RotatingFileHandler(config))
    if config.syslog:
        from logging.handlers import SysLogHandler  # Imported lazily: it is slow to load and rarely used.

        handlers.append(SysLogHandler("/dev/log", config.syslog))
    logging.basicConfig(handlers=[configure_handler(one, config) for one in handlers])
    logging.getLogger("asyncio").setLevel(logging.WARNING)


def configure_handler(handler: logging.Handler, config: LogConfig) -> logging.Handler:
    """Give the handler the configured format and the limit on warnings, and return it."""
    handler.setFormatter(JsonFormatter() if config.as_json else TextFormatter())
    handler.addFilter(WarningRateLimitFilter())
    return handler


def set_level(level: str) -> None:
    logging.getLogger().setLevel(LOG_LEVELS[level])


class WarningRateLimitFilter(logging.Filter):
    """A log filter that limits how often each kind of warning is logged.

    Without it, any host on the network could flood the log by provoking warnings.
    """

    LINES = 30
    SECONDS = 10

    def __init__(self) -> None:
        super().__init__()
        self._window = 0.0
        self._counts = Counter[object]()

    def filter(self, record: logging.LogRecord) -> bool:
        if record.levelno != logging.WARNING or record.msg == "%s":  # "%s" is shared by unrelated warnings.
            return True
        if (window := record.created // self.SECONDS) != self._window:
            self._window = window
            self._counts.clear()
        self._counts[record.msg] += 1
        if self._counts[record.msg] == self.LINES:
            record.note = f" (more such warnings are not logged for up to {self.SECONDS} s)"
        return self._counts[record.msg] <= self.LINES


class TextFormatter(logging.Formatter):
    """A formatter for human-readable log lines."""

    def format(self, record: logging.LogRecord) -> str:
        text = _format_message(record).translate(_UNPRINTABLE)
        line = f"{_format_time(record)} {f'[{_get_level_name(record)}]':<7} {record.name}: {text}"
        return f"{line}\n{self.formatException(record.exc_info)}" if record.exc_info else line


class JsonFormatter(logging.Formatter):
    """A formatter that writes one JSON object per line."""

    def format(self, record: logging.LogRecord) -> str:
        fields = {
            "@level": _get_level_name(record).lower(),
            "@message": _format_message(record),
            "@module": record.name,
            "@timestamp": _format_time(record),
        }
        if record.exc_info:
            fields["stacktrace"] = self.formatException(record.exc_info)
        return json.dumps(fields, separators=(",", ":"))


def _format_message(record: logging.LogRecord) -> str:
    return record.getMessage() + getattr(record, "note", "")


def _format_time(record: logging.LogRecord) -> str:
    at = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(record.created))
    return f"{at}.{int(record.msecs):03d}Z"


def _get_level_name(record: logging.LogRecord) -> str:
    return _LEVEL_NAMES.get(record.levelname, record.levelname)


class RotatingFileHandler(logging.Handler):
    """A log handler that starts a new file at startup, and when the current one is too large or too old.

    File names include their creation time: `consul.log` becomes `consul-1764126000000000000.log`. A path that
    ends in a slash uses the name `consul.log`. Rotation removes the oldest files beyond `files_max`.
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
        self._file = self._open_new_file()

    def emit(self, record: logging.LogRecord) -> None:
        line = f"{self.format(record)}\n"
        too_old = self._now_ns() >= self._begun_ns + self._config.rotate_ns
        if too_old or 0 < self._config.rotate_bytes <= self._written:
            try:
                self._file.close()
                self._remove_old_files()
                self._file = self._open_new_file()
            except OSError:  # This error cannot be written to the log.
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

    def _open_new_file(self) -> TextIO:
        self._begun_ns, self._written = self._now_ns(), 0
        path = self._directory / f"{self._stem}-{self._begun_ns}{self._suffix}"
        path.touch(0o640)
        return path.open("w", encoding="utf-8", errors="backslashreplace")

    def _remove_old_files(self) -> None:
        if self._config.files_max:
            old = sorted(self._directory.glob(f"{self._stem}-*{self._suffix}"))
            for path in old[: len(old) - max(self._config.files_max, 0)]:
                path.unlink()
