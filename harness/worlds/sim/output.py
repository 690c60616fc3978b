"""Routes the printed and logged output of simulated processes to their nodes' logs."""

from __future__ import annotations

import io
import logging
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, TextIO

from splitbrain.harness import limits
from splitbrain.harness.records import node_files
from splitbrain.harness.worlds.sim.loop import SimulatedLoop
from splitbrain.harness.worlds.sim.process import Process, make_harness_context


@contextmanager
def redirect_output_to_node_logs(loop: SimulatedLoop) -> Iterator[None]:
    """Redirect the processes' stdout, stderr and logging during the block. The harness's output is
    unaffected."""
    stdout, stderr = sys.stdout, sys.stderr
    sys.stdout, sys.stderr = _PerProcessOutputStream(loop, stdout), _PerProcessOutputStream(loop, stderr)
    root = logging.getLogger()
    handlers, level = root.handlers[:], root.level
    router, outside = _NodeLogHandler(loop), _HarnessOnlyLogFilter(loop)
    for handler in handlers:
        handler.addFilter(outside)
    root.addHandler(router)
    root.setLevel(min(level, logging.INFO))
    try:
        yield
    finally:
        root.setLevel(level)
        root.handlers[:] = handlers  # a killed process never removes the handlers that it added
        for handler in handlers:
            handler.removeFilter(outside)
        sys.stdout, sys.stderr = stdout, stderr


def use_log_handler(process: Process, handler: logging.Handler) -> None:
    """Give the process's records to `handler`. It gets those below INFO only if its own level is that low."""
    process.log_handler = handler
    root = logging.getLogger()
    root.setLevel(min(root.level, _get_level(process)))


def _get_level(process: Process) -> int:
    own = process.log_handler.level if process.log_handler else logging.NOTSET
    return min(own or logging.INFO, logging.INFO)


class LogFile:
    """A node's log file, opened for one process. It is shortened whenever it exceeds `limits.LOG`."""

    def __init__(self, path: Path, loop: SimulatedLoop) -> None:
        self._path = path
        self._loop = loop
        self._file = path.open("a", buffering=1)
        self._check_every = limits.LOG.value // 16
        self._unchecked = 0
        """Characters since the size was last checked."""

    def write(self, text: str) -> None:
        if self._file.closed:
            return
        self._file.write(text)
        self._unchecked += len(text)
        if self._unchecked > self._check_every:
            self._file.flush()
            self._shorten_if_too_large()

    def close(self) -> None:
        self._file.close()
        self._shorten_if_too_large()

    def _shorten_if_too_large(self) -> None:
        self._unchecked = 0
        with self._loop.run_as_harness():  # the sandbox would refuse these files to the writing process
            make_harness_context().run(node_files.shorten_log, self._path)


class LogWriter(io.TextIOBase):
    """A text file object that writes to a process's log."""

    def __init__(self, process: Process) -> None:
        self._process = process

    def write(self, text: str) -> int:
        self._process.log(text)
        return len(text)


class _PerProcessOutputStream:
    """A replacement for stdout or stderr that diverts the output of a running process to its log."""

    def __init__(self, loop: SimulatedLoop, real: TextIO) -> None:
        self._loop = loop
        self._real = real

    def write(self, text: str) -> int:
        process = self._loop.get_calling_process()
        if process is None:
            return self._real.write(text)
        process.log(text)
        return len(text)

    def writelines(self, lines: Any) -> None:
        for line in lines:
            self.write(line)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._real, name)


class _NodeLogHandler(logging.Handler):
    """A logging handler that writes a process's records to its node's log."""

    def __init__(self, loop: SimulatedLoop) -> None:
        super().__init__()
        self._loop = loop
        self.setFormatter(logging.Formatter("%(asctime)s [%(levelname)s] %(name)s: %(message)s"))

    def emit(self, record: logging.LogRecord) -> None:
        process = self._loop.get_calling_process()
        if process is None or not process.alive or record.levelno < _get_level(process):
            return
        if process.log_handler is not None:
            process.log_handler.handle(record)
        else:
            process.log(self._format_line(process, record))

    def _format_line(self, process: Process, record: logging.LogRecord) -> str:
        seconds, nanoseconds = divmod(process.wall_ns(), 1_000_000_000)
        stamp = f"{time.strftime('%Y-%m-%dT%H:%M:%S', time.gmtime(seconds))}.{nanoseconds // 1_000_000:03}Z"
        text = f"{stamp} [{record.levelname}] {record.name}: {record.getMessage()}\n"
        if record.exc_info:
            text += logging.Formatter().formatException(record.exc_info) + "\n"
        return text


class _HarnessOnlyLogFilter(logging.Filter):
    """A logging filter that passes only the harness's records."""

    def __init__(self, loop: SimulatedLoop) -> None:
        super().__init__()
        self._loop = loop

    def filter(self, record: logging.LogRecord) -> bool:
        return self._loop.get_calling_process() is None
