"""A scripted test in the styles of `benchmarks.judgement.scripted`. Its module gives it the fixture `style`.

The release under test runs this file, so it imports nothing of the benchmark.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import closing, suppress
from http.client import HTTPConnection
from typing import Any

import pytest

from splitbrain import History, Indeterminate, Refused, Verdict

_COMMAND = """
import socket, sys
method, key, body = sys.argv[1:]
connection = socket.create_connection(("127.0.0.1", 8080))
connection.sendall(f"{method} /{key} HTTP/1.0\\r\\nContent-Length: {len(body)}\\r\\n\\r\\n{body}".encode())
sys.stdout.buffer.write(connection.makefile("rb").read())
"""
_ERRORS = (Refused, Indeterminate, OSError)


class _Calls:
    """The test's reads and writes."""

    def __init__(self, cluster: Any, style: Mapping[str, str]) -> None:
        self._cluster = cluster
        self._way = style["calls"]
        self._write_name, self._read_name = style["names"].split("-")

    def write(self, key: str, value: int) -> None:
        if self._way == "client":
            self._cluster.client("n1").write(key, value)
            return
        with self._cluster.record("n1", self._write_name, key, value):
            self._send("PUT", key, str(value))

    def read(self, key: str) -> None:
        if self._way == "client":
            self._cluster.client("n1").read(key)
            return
        with self._cluster.record("n1", self._read_name, key) as call:
            call.result = self._send("GET", key, "")

    def _send(self, method: str, key: str, body: str) -> bytes | None:
        """Return the response's body, or None for a missing key. Raises OSError."""
        if self._way == "request":
            response = self._cluster.request("n1", method, f"/{key}", body.encode())
            status, content = response.status, response.body
        elif self._way == "command":
            output = self._cluster.run("n1", "python3", "-S", "-c", _COMMAND, method, key, body).stdout
            head, _, content = output.partition(b"\r\n\r\n")
            status = int(head.split()[1])
        else:
            with closing(HTTPConnection(*self._cluster.address("n1"), timeout=5)) as connection:
                connection.request(method, f"/{key}", body)
                received = connection.getresponse()
                status, content = received.status, received.read()
        if status >= 500:
            raise OSError(f"got {status}")
        return None if status == 404 else bytes(content)


class _HasCalls:
    """A user's checker that says nothing about values."""

    name = "has-calls"

    def check(self, history: History) -> Verdict:
        return Verdict(checker=self.name, valid="valid" if len(history) else "unknown", summary="")


@pytest.fixture
def calls(cluster: Any, style: Mapping[str, str]) -> _Calls:
    made = _Calls(cluster, style)
    if style["seeding"] == "fixture":
        made.write("x", 1)
    return made


def test_a_write_survives(cluster: Any, calls: _Calls, style: Mapping[str, str]) -> None:
    if style["seeding"] == "test":
        calls.write("x", 1)
    with cluster.fault(f"{style['fault']}:n1"):
        pass
    cluster.wait_for_recovery()
    if style["between"] == "ls":
        cluster.run("n1", "ls")
    elif style["between"] == "ping":
        cluster.request("n1", "GET", "/ping")
    with suppress(*_ERRORS):
        calls.read("x")
    with suppress(*_ERRORS):
        calls.write("y", 2)
    if style["checker"] == "own":
        cluster.check(_HasCalls())
