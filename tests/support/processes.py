"""proconsul agents as processes, started as users start them."""

from __future__ import annotations

import http.client
import json
import resource
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from email.message import Message
from pathlib import Path

ROOT = Path(__file__).parents[2]
WORKING_TREE = (sys.executable, "-m", "splitbrain.impl")


class Process:
    """One agent. Its log is in `log`."""

    def __init__(
        self,
        directory: Path,
        host: str,
        flags: list[str],
        limit_bytes: int | None = None,
        program: Sequence[str] = WORKING_TREE,
    ) -> None:
        self.program = program
        self.host = host
        self.directory = directory
        self._flags = flags
        self._limit_bytes = limit_bytes
        self.process: subprocess.Popen[bytes]
        directory.mkdir(parents=True, exist_ok=True)
        self.start()

    @property
    def data_dir(self) -> Path:
        return self.directory / "data"

    @property
    def log(self) -> str:
        return (self.directory / "log").read_text()

    def start(self, *, limit_bytes: int | None = None) -> None:
        limits = limit_bytes or self._limit_bytes

        def limit() -> None:
            if limits is not None:
                resource.setrlimit(resource.RLIMIT_FSIZE, (limits, limits))

        argv = [
            "-node",
            self.directory.name,
            "-bind",
            self.host,
            "-client",
            self.host,
            "-data-dir",
            str(self.data_dir),
        ]
        with (self.directory / "log").open("wb") as log:
            self.process = subprocess.Popen(
                [*self.program, "agent", *argv, *self._flags],
                cwd=ROOT,
                stdout=log,
                stderr=log,
                preexec_fn=limit,
            )

    def request(
        self, method: str, path: str, body: bytes | None = None, timeout: float = 10
    ) -> tuple[int, bytes]:
        """OSError or HTTPException if there is no answer."""
        status, _, response = self.exchange(method, path, body, timeout)
        return status, response

    def exchange(
        self, method: str, path: str, body: bytes | None, timeout: float
    ) -> tuple[int, Message, bytes]:
        """Like `request`, and also return the headers."""
        connection = http.client.HTTPConnection(self.host, 8500, timeout=timeout)
        try:
            connection.request(method, path, body)
            response = connection.getresponse()
            return response.status, response.headers, response.read()
        finally:
            connection.close()

    def put(self, key: str, value: bytes) -> bool:
        """Whether it was acknowledged."""
        try:
            return self.request("PUT", f"/v1/kv/{key}", value) == (200, b"true")
        except (OSError, http.client.HTTPException):
            return False

    def get(self, key: str) -> bytes | None:
        """As of now (a consistent read)."""
        status, body = self.request("GET", f"/v1/kv/{key}?raw&consistent")
        assert status in (200, 404), body
        return body if status == 200 else None

    def serves(self) -> bool:
        assert self.process.poll() is None, self.log
        try:
            return self.request("GET", "/v1/kv/any?consistent")[0] in (200, 404)
        except (OSError, http.client.HTTPException):
            return False

    def await_serving(self, timeout: float = 20) -> None:
        await_true(self.serves, f"{self.directory.name} serves", timeout)

    def leader_host(self) -> str:
        return str(json.loads(self.request("GET", "/v1/status/leader")[1])).rpartition(":")[0]

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def stop(self) -> None:
        """Stop the agent gracefully, as a service manager does."""
        self.process.terminate()
        assert self.ended(60) == 0, self.log

    def ended(self, timeout: float = 10) -> int:
        """The exit code, once it has ended by itself."""
        try:
            return self.process.wait(timeout)
        except subprocess.TimeoutExpired:
            raise AssertionError(f"still running after {timeout} s:\n{self.log}") from None

    def last_words(self) -> str:
        """Its complaint: what it said not as a line of its log."""
        return "".join(line for line in self.log.splitlines(keepends=True) if line.startswith("proconsul: "))


def await_true(condition: Callable[[], bool], what: str, timeout: float = 20) -> None:
    deadline = time.monotonic() + timeout
    while not condition():
        assert time.monotonic() < deadline, f"not within {timeout} s: {what}"
        time.sleep(0.02)
