"""Streaming of the agent's log to clients of `/v1/agent/monitor`, each at its own log level.

This has no overhead while no client is subscribed.

Source: Consul, logging/monitor/monitor.go.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
from collections.abc import Iterator

from splitbrain.impl.telemetry import logs

LINES_MAX = 512
"""The number of lines buffered per client. A slower client loses lines, and gets a notice with their
count."""


class LogSubscriber(logging.Handler):
    """A log handler that buffers lines for one monitor client."""

    def __init__(self, level: int, formatter: logging.Formatter | None) -> None:
        super().__init__(level)
        self.setFormatter(formatter)
        self._lines: asyncio.Queue[str] = asyncio.Queue(LINES_MAX)
        self._missed = 0
        process = os.getpid()  # simulated agents share the root logger
        self.addFilter(lambda record: record.process == process)

    def emit(self, record: logging.LogRecord) -> None:
        try:
            self._lines.put_nowait(self.format(record))
        except asyncio.QueueFull:
            self._missed += 1

    async def wait_for_lines(self) -> str:
        """Wait for a log line, and return all buffered lines as newline-terminated text."""
        lines = [await self._lines.get()]
        while not self._lines.empty():
            lines.append(self._lines.get_nowait())
        if self._missed:
            lines.append(f"({self._missed} lines are missing here: they were read too slowly)")
            self._missed = 0
        return "".join(f"{line}\n" for line in lines)


class _LogSubscriberSet:
    """The set of monitor clients.

    It lowers the root logger's level to that of the most verbose client, and keeps the other handlers at the
    configured level.
    """

    def __init__(self) -> None:
        self._configured_level = logging.NOTSET
        """The configured log level, which the other handlers keep."""
        self._root_level = logging.NOTSET

    @property
    def _all(self) -> list[LogSubscriber]:
        return [one for one in logging.getLogger().handlers if isinstance(one, LogSubscriber)]

    def add(self, subscriber: LogSubscriber) -> None:
        self._save_configured_log_level()
        logging.getLogger().addHandler(subscriber)
        self._update_log_levels()

    def remove(self, subscriber: LogSubscriber) -> None:
        self._save_configured_log_level()
        logging.getLogger().removeHandler(subscriber)
        self._update_log_levels()

    def _save_configured_log_level(self) -> None:
        """Save the root logger's level as the agent's configured log level.

        Do nothing if this class itself set the root logger's current level, on behalf of its subscribers.
        """
        level = logging.getLogger().level
        if not self._all or level != self._root_level:
            self._configured_level = level

    def _update_log_levels(self) -> None:
        root = logging.getLogger()
        for handler in root.handlers:
            if not isinstance(handler, LogSubscriber):
                handler.setLevel(self._configured_level if self._all else logging.NOTSET)
        self._root_level = min((self._configured_level, *(subscriber.level for subscriber in self._all)))
        root.setLevel(self._root_level)


_subscribers = _LogSubscriberSet()


@contextlib.contextmanager
def subscribe_to_logs(level: int, as_json: bool) -> Iterator[LogSubscriber]:
    """Subscribe to the log records at `level` and above for the duration of the context."""
    subscriber = LogSubscriber(level, logs.JsonFormatter() if as_json else logs.TextFormatter())
    _subscribers.add(subscriber)
    try:
        yield subscriber
    finally:
        _subscribers.remove(subscriber)
