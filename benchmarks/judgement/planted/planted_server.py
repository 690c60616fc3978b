"""A small store and order service, into which a command line plants one gross bug.

    python planted_server.py DIRECTORY DATABASE BEHAVIOUR    serves; BEHAVIOUR is `name=value,...`
    python planted_server.py                                 only listens, as the other service

The virtual world runs the same classes without a process. This file imports nothing from splitbrain.
"""

from __future__ import annotations

import asyncio
import json
import math
import os
import signal
import socket
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass, fields
from pathlib import Path
from typing import Any
from urllib.parse import unquote

PORT = 8080
ACTED = "planted behaviour began"
"""The log line of a process whose bug has changed a response or the data."""

STALE_SECONDS = 2.0
BUFFER_SECONDS = 1.0
BUSY_SECONDS = 0.7
JOB_SECONDS = 0.12
QUEUE_LENGTH = 6
NEVER_WRITTEN = 987_654_321

Response = tuple[int, str] | None
"""A status and a body, or None for no response."""


@dataclass(frozen=True)
class Behaviour:
    """What the server does. Times count from the first write that it ever received."""

    bug: str = ""
    begins: float = 0.0
    ends: float = math.inf
    needs_restart: bool = False
    """Whether the bug, and the unfamiliar responses, wait for the first restart."""
    loses: float = 0.0
    """A restart loses the writes of so many seconds before the last one."""
    needs_database: bool = False
    """Whether a write ends the process while the other service is down."""
    is_unfamiliar: bool = False
    """Whether three writes in four get other words from `begins` on."""
    busy_at: float = math.inf
    """From then on, writes briefly get an error with the status 200."""
    restart_seconds: float = 0.0
    has_queue: bool = False
    declines_some: bool = False
    ignores_stop: bool = False

    def format(self) -> str:
        return ",".join(f"{field.name}={getattr(self, field.name)}" for field in fields(self))

    @classmethod
    def parse(cls, text: str) -> Behaviour:
        readers: dict[str, Callable[[str], Any]] = {"str": str, "float": float, "bool": "True".__eq__}
        given = dict(item.split("=") for item in text.split(","))
        return cls(**{field.name: readers[str(field.type)](given[field.name]) for field in fields(cls)})


class Exited(Exception):
    """The server ends its process with the status 1."""


class Server:
    """One life of the server. Its journal has a line `[time, key, value]` for each change."""

    def __init__(
        self,
        behaviour: Behaviour,
        directory: Path,
        now: Callable[[], float],
        log: Callable[[str], None],
        is_database_up: Callable[[], bool],
        sync: Callable[[int], None],
    ) -> None:
        self._behaviour, self._now, self._log, self._sync = behaviour, now, log, sync
        self._is_database_up = is_database_up
        self._journal = directory / "journal"
        self._is_restart = self._journal.exists()
        self.start_seconds = behaviour.restart_seconds if self._is_restart else 0.0
        lines = self._journal.read_text().splitlines(keepends=True) if self._is_restart else []
        self._changes = [json.loads(line) for line in lines if line.endswith("\n")]
        self._has_acted = False
        self.ignores_stop = behaviour.ignores_stop
        loses = BUFFER_SECONDS if self._has("skips-flush") and self._act() else behaviour.loses
        if loses and self._changes:
            kept_until = self._changes[-1][0] - loses
            self._changes[1:] = [change for change in self._changes[1:] if change[0] <= kept_until]
        self._save(self._changes, "w")
        self._writes = 0
        self._queue: list[float] = []
        self._unreadable: set[str] | None = None

    def respond(self, method: str, path: str, body: str) -> Response:
        """Return the response to a request. Raises Exited."""
        kind, _, key = unquote(path[1:]).partition("/")
        if self._has("forgets") and not any(change[1] == "forgot" for change in self._changes):
            self._act()
            self._changes[1:] = [[self._now(), "forgot", 0]]
            self._save(self._changes, "w")
        if self._has("unreadable") and self._unreadable is None and self._act():
            self._unreadable = set(self._read_all())
        if method == "GET":
            return self._read(kind, key)
        if method not in ("PUT", "POST"):
            return 405, ""
        if not self._changes:
            self._store("began", 0)
        return self._write(kind, f"/{key}", int(key if kind == "order" else body))

    def _read(self, kind: str, key: str) -> Response:
        data = self._read_all()
        if self._has("stale-reads") and (old := self._read_all(self._now() - STALE_SECONDS)) != data:
            self._act()
            data = old
        is_corrupt = self._has("corrupts-reads") and self._act()
        if kind == "doubled":
            return 200, json.dumps([value for name, value in data.items() if name.endswith("-again")])
        if kind == "list":
            values = [value for name, value in data.items() if name.startswith(f"/{key}")]
            return 200, json.dumps([*values, NEVER_WRITTEN] if is_corrupt else values)
        if self._unreadable and f"/{key}" in self._unreadable:
            return 200, "Error: checksum mismatch"
        value = NEVER_WRITTEN if is_corrupt else data.get(f"/{key}", 0 if kind == "counter" else None)
        return (404, "") if value is None else (200, str(value))

    def _write(self, kind: str, key: str, value: int) -> Response:
        behaviour = self._behaviour
        self._writes += 1
        if behaviour.needs_database and not self._is_database_up():
            self._log("the database is gone")
            raise Exited
        if self._has("exits") and self._writes % 10 == 0 and self._act():
            raise Exited
        if self._has("hangs") and self._act():
            return None
        if (self._has("fails-all") or (self._has("fails-most") and self._writes % 100)) and self._act():
            return 500, "broken"
        if (self._has("declines") and self._act()) or (behaviour.declines_some and self._writes % 20 == 0):
            return 409, "conflict"
        if 0 <= self._get_age() - behaviour.busy_at < BUSY_SECONDS:
            return 200, "Error: busy"
        # The bugs that hit only some writes hit the same ones as the unfamiliar words.
        is_chosen = self._writes % 4 != 0
        success = 200, "queued" if behaviour.is_unfamiliar and self._has_begun() and is_chosen else "stored"
        at = self._now()
        if behaviour.has_queue:
            self._queue = [due for due in self._queue if due > at]
            if len(self._queue) >= QUEUE_LENGTH:
                return success if self._has("overflows") and self._act() else (429, "full")
            at = max([at, *self._queue]) + JOB_SECONDS
            self._queue.append(at)
        data = self._read_all()
        is_dropped = (self._has("drops-writes") and is_chosen) or (self._has("drops-updates") and key in data)
        if is_dropped and self._act():
            return success
        is_repeated = self._has("repeats-writes") and is_chosen and self._act()
        if kind == "counter":
            value = data.get(key, 0) + (2 * value if is_repeated else value)
        elif is_repeated:
            self._store(f"{key}-again", value, at)
        self._store(key, value, at)
        return (429, "full") if self._has("applies-refused") and is_chosen and self._act() else success

    def _get_age(self) -> float:
        return self._now() - self._changes[0][0] if self._changes else 0.0

    def _has_begun(self) -> bool:
        behaviour = self._behaviour
        is_due = behaviour.begins <= self._get_age() < behaviour.ends
        return is_due and (self._is_restart or not behaviour.needs_restart)

    def _has(self, bug: str) -> bool:
        return self._behaviour.bug == bug and self._has_begun()

    def _act(self) -> bool:
        """Log that the bug has acted, and return True."""
        if not self._has_acted:
            self._has_acted = True
            self._log(ACTED)
        return True

    def _read_all(self, at: float | None = None) -> dict[str, int]:
        at = self._now() if at is None else at
        return {key: value for when, key, value in self._changes if when <= at and key.startswith("/")}

    def _store(self, key: str, value: int, at: float | None = None) -> None:
        self._changes.append([self._now() if at is None else at, key, value])
        self._save(self._changes[-1:], "a")

    def _save(self, changes: list[Any], mode: str) -> None:
        with self._journal.open(mode) as file:
            file.writelines(f"{json.dumps(change)}\n" for change in changes)
            file.flush()
            self._sync(file.fileno())


class HttpConnection(asyncio.Protocol):
    """The server's end of an HTTP connection."""

    _received = b""

    def __init__(self, server: Server, on_exit: Callable[[], None]) -> None:
        self._server, self._on_exit = server, on_exit

    def connection_made(self, transport: Any) -> None:
        self._transport = transport

    def data_received(self, data: bytes) -> None:
        self._received += data
        head, separator, body = self._received.partition(b"\r\n\r\n")
        request, *lines = head.decode().split("\r\n")
        headers = dict(line.lower().partition(":")[::2] for line in lines)
        if not separator or len(body) < int(headers.get("content-length", 0)):
            return
        self._received = b""
        method, path, _ = request.split()
        self.handle(method, path, body.decode())

    def handle(self, method: str, path: str, body: str) -> None:
        try:
            self.send(self._server.respond(method, path, body))
        except Exited:
            self._on_exit()

    def send(self, response: Response) -> None:
        if response is not None:
            status, text = response
            self._transport.write(
                f"HTTP/1.1 {status} X\r\nContent-Length: {len(text)}\r\n\r\n{text}".encode()
            )


async def serve(directory: str, database: str, text: str) -> None:
    def is_database_up() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex((database, PORT)) == 0

    def log(line: str) -> None:
        print(line, flush=True)

    server = Server(Behaviour.parse(text), Path(directory), time.time, log, is_database_up, os.fsync)
    signal.signal(signal.SIGTERM, signal.SIG_IGN if server.ignores_stop else lambda *_: os._exit(0))
    # Without this, a power cut may lose the journal's name.
    os.fsync(os.open(directory, os.O_RDONLY))
    await asyncio.sleep(server.start_seconds)
    await listen(lambda: HttpConnection(server, lambda: os._exit(1)))


async def listen(factory: Callable[[], asyncio.Protocol]) -> None:
    listener = await asyncio.get_running_loop().create_server(factory, "0.0.0.0", PORT)
    await listener.serve_forever()


if __name__ == "__main__":
    asyncio.run(serve(*sys.argv[1:]) if sys.argv[1:] else listen(asyncio.Protocol))
