"""Copies the output of a pod's container, and of its successors in that pod, to a file.

A stream also ends when a proxy drops it or the kubelet restarts, so its end does not prove an exit. It is
opened again, and the lines' timestamps show which of them the file has already.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from datetime import datetime
from pathlib import Path
from typing import Any

from splitbrain.harness.records import node_files
from splitbrain.harness.worlds.kubernetes import pods
from splitbrain.harness.worlds.kubernetes.api import Api, ApiError, call_in_background

_REOPEN_SECONDS = 0.5


class LogCopier:
    """The output of all containers that have one name in one pod."""

    def __init__(self, api: Api, pod: str, file: Path, on_end: Callable[[], None], skips_past: bool) -> None:
        self.complete: set[str] = set()
        """The containers whose output has ended. `on_end` is called after each."""
        self._api, self._path, self._file, self._on_end = api, f"pods/{pod}/log", file, on_end
        self._adopted_at = time.monotonic() if skips_past else None
        self._status: Any = None
        self._is_leaving = False
        self._seen: set[str] = set()
        self._pending: asyncio.Queue[str] = asyncio.Queue()
        self._newest: datetime | None = None
        self._count = 0
        """How many of the copied lines have the newest timestamp."""
        self._task = asyncio.create_task(self._follow())

    @property
    def is_idle(self) -> bool:
        """Whether the output of every known container is copied."""
        return self._seen <= self.complete

    def update(self, status: Any, *, is_leaving: bool) -> None:
        if self._status is None and self._adopted_at is not None:
            self._seen.update(pods.get_endings(status))
        self._status, self._is_leaving = status, is_leaving
        for container in (*pods.get_endings(status), pods.get_running_id(status)):
            if container and container not in self._seen:
                self._seen.add(container)
                self._pending.put_nowait(container)

    def close(self) -> None:
        """Open no further stream. An open one is copied until it ends or the client is closed."""
        self._task.cancel()

    async def _follow(self) -> None:
        while True:
            container = await self._pending.get()
            with suppress(OSError):
                await self._copy_container(container)
            self.complete.add(container)
            self._on_end()

    async def _copy_container(self, container: str) -> None:
        has_ended = False
        while pods.get_running_id(self._status) == container:
            # A deleted pod's status lags, so there a second end without new output counts as the exit.
            is_confirmation, newest = has_ended and self._is_leaving, self._newest
            has_ended = await self._copy(follow="true") is None
            if is_confirmation and has_ended and newest == self._newest:
                return
            await asyncio.sleep(_REOPEN_SECONDS)
        error = await self._copy(previous=int(self._status.get("containerID") != container))
        if error and not (has_ended or self._is_leaving):
            self._append(f"(the container's further output is missing: {error})\n".encode())

    async def _copy(self, **query: object) -> ApiError | None:
        """Copy one stream's new lines. Return the error that ended it, if any."""
        if self._newest is not None:
            query["sinceTime"] = self._newest.isoformat(timespec="seconds")
        elif self._adopted_at is not None:
            query["sinceSeconds"] = max(1, math.ceil(time.monotonic() - self._adopted_at))
        chunks = self._api.stream(self._path, container=self._status["name"], timestamps="true", **query)
        try:
            await asyncio.wrap_future(call_in_background(lambda: self._append_new_lines(chunks)))
        except ApiError as error:
            return error
        return None

    def _append_new_lines(self, chunks: Iterable[bytes]) -> None:
        self._append(b"")  # a silent container has a log too
        known, repeats = self._newest, self._count
        for lines in _split_lines(chunks):
            new = []
            for stamp, text in _parse_lines(lines):
                if known is not None and (stamp < known or (stamp == known and repeats)):
                    repeats -= stamp == known
                    continue
                known = None  # the timestamps of stdout and stderr may interleave out of order
                if self._newest is None or stamp > self._newest:
                    self._newest, self._count = stamp, 0
                self._count += stamp == self._newest
                new.append(text + b"\n")
            self._append(b"".join(new))

    def _append(self, data: bytes) -> None:
        self._file.parent.mkdir(exist_ok=True)
        with self._file.open("ab") as file:
            file.write(data)
        node_files.shorten_log(self._file)


def _split_lines(chunks: Iterable[bytes]) -> Iterator[list[bytes]]:
    rest = b""
    for chunk in chunks:
        *lines, rest = (rest + chunk).split(b"\n")
        yield lines
    yield [rest]


def _parse_lines(lines: Iterable[bytes]) -> Iterator[tuple[datetime, bytes]]:
    for line in lines:
        stamp, space, text = line.partition(b" ")
        with suppress(ValueError):  # the kubelet's own messages have no timestamp
            if space and (parsed := datetime.fromisoformat(stamp.decode())).tzinfo:
                yield parsed, text
