"""Clients as odd as libraries can be, for `test_clients.py`: imported in the process where clients live."""

from __future__ import annotations

import os
import sqlite3
import sys
import threading
import time
from pathlib import Path
from typing import Any

from splitbrain import Indeterminate

OPEN: list[object] = []
"""What was connected, and not closed."""


class TwoArguments(Exception):
    """Cannot be unpickled, as its arguments are not those that it was made with."""

    def __init__(self, code: int, text: str) -> None:
        super().__init__(f"{code}: {text}")


class Blocking:
    def threads(self) -> int:
        return threading.active_count()

    def open_connections(self) -> int:
        return len(OPEN)

    def sleep(self, seconds: float) -> None:
        time.sleep(seconds)

    def error_as_value(self) -> Any:
        return TwoArguments(1, "no")

    def doubts(self):
        raise Indeterminate("no acknowledgement", received=[7])

    def exits(self) -> None:
        sys.exit("fatal")

    def ends_its_process(self) -> None:
        os._exit(3)


class WronglyAsync:
    async def block_event_loop(self, pipe):
        Path(pipe).read_bytes()  # noqa: ASYNC240


class SlowToConnect:
    def __init__(self) -> None:
        time.sleep(0.3)
        OPEN.append(self)

    def close(self) -> None:
        OPEN.remove(self)


class Computed:
    """Its making needs the processor, as that of some with certificates does."""

    computed_at_once = most_at_once = 0

    def __init__(self) -> None:
        cls = Computed
        cls.computed_at_once += 1
        cls.most_at_once = max(cls.most_at_once, cls.computed_at_once)
        until = time.thread_time() + 0.05
        while time.thread_time() < until:
            pass
        cls.computed_at_once -= 1

    def most(self) -> int:
        return self.most_at_once


class NeverConnected:
    def __init__(self) -> None:
        threading.Event().wait()


class Coroutines:
    def __init__(self) -> None:
        OPEN.append(self)

    async def close(self) -> None:
        OPEN.remove(self)


def connect() -> Coroutines:
    return Coroutines()


class BoundToItsThread:
    def __init__(self) -> None:
        self._connection = sqlite3.connect(":memory:")
        OPEN.append(self)

    def sleep(self, seconds: float) -> None:
        time.sleep(seconds)

    def close(self) -> None:
        self._connection.close()
        OPEN.remove(self)


class Broken:
    def read(self) -> None:
        """Nothing."""

    def close(self) -> None:
        raise BrokenPipeError("already gone")
