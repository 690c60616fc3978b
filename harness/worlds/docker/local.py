"""A minimal Docker client for the hub's container. It uses the engine's Unix socket and only the standard
library.

Its methods have the names and meanings of the SDK client's, so that `faults` works with either.
"""

from __future__ import annotations

import http.client
import json
import socket
import struct
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any
from urllib.parse import urlencode

SOCKET = "/run/docker.sock"
"""The path at which the engine's socket is mounted in the hub."""

_TIMEOUT_SECONDS = 120.0
_PAUSE_ATTEMPTS = 3
_HEADER = struct.Struct(">BxxxL")
"""The header of each frame of output: stdout or stderr, and the length."""
_CHUNK_BYTES = 1 << 16


class EngineError(Exception):
    """An error response from the engine, with the engine's own message."""

    def __init__(self, status_code: int, message: str) -> None:
        super().__init__(message)
        self.status_code = status_code


class LocalEngine:
    """A thread-safe client of the engine, with one connection per call. Methods raise EngineError or
    OSError."""

    def inspect_container(self, container: str) -> Any:
        return self._request("GET", f"/containers/{container}/json")

    def start(self, container: str) -> None:
        """Start the container, unless it is running."""
        self._request("POST", f"/containers/{container}/start")

    def kill(self, container: str, signal: str = "SIGKILL") -> None:
        """Send a signal to the container. With SIGKILL, wait until it has exited."""
        self._request("POST", f"/containers/{container}/kill?signal={signal}")

    def pause(self, container: str) -> None:
        for attempts_left in reversed(range(_PAUSE_ATTEMPTS)):
            try:
                self._request("POST", f"/containers/{container}/pause")
                return
            except EngineError as error:
                # runc gives up and thaws the container if one of its processes is slow to freeze.
                if "unable to freeze" not in str(error) or not attempts_left:
                    raise

    def unpause(self, container: str) -> None:
        self._request("POST", f"/containers/{container}/unpause")

    def watch_for_exit(self, container: str) -> Callable[[], int]:
        """Start watching for the container's next exit, and return a function that waits for it.

        That function returns the exit status. It sees the exit even if the container restarts right away.
        """
        began = time.time()
        response = self._send_request_and_open_response("POST", f"/containers/{container}/wait", timeout=None)

        def wait_for_exit() -> int:
            with _convert_http_errors():
                content = response.read()
            if not content:
                raise ConnectionResetError("the engine has ended")
            status: int = json.loads(content)["StatusCode"]
            # The engine reports 0 for a container that has already restarted.
            return status or self._find_last_exit_status(container, began)

        return wait_for_exit

    def _find_last_exit_status(self, container: str, since: float) -> int:
        """Look up the container's most recent exit status in the Docker engine's event log.

        Only exits after the Unix time `since` count. Returns 0 if there was none.
        """
        filters = json.dumps({"container": [container], "event": ["die"]})
        query = urlencode({"since": f"{since:.9f}", "until": f"{time.time():.9f}", "filters": filters})
        with (
            self._send_request_and_open_response("GET", f"/events?{query}") as response,
            _convert_http_errors(),
        ):
            died = [json.loads(line) for line in response.read().splitlines() if line]
        return int(died[-1]["Actor"]["Attributes"].get("exitCode", 0)) if died else 0

    def remove_container(self, container: str) -> None:
        """Remove the container, killing it if it is running."""
        self._request("DELETE", f"/containers/{container}?force=1&v=1")

    def remove_labelled_resources(self, label: str, spared: str) -> int:
        """Remove all containers, networks and volumes with the label, except the container named `spared`.

        Return how many there were.
        """
        query = urlencode({"all": "1", "filters": json.dumps({"label": [label]})})
        containers = self._request("GET", f"/containers/json?{query}")
        paths = [
            *(
                f"/containers/{one['Id']}?force=1&v=1"
                for one in containers
                if f"/{spared}" not in one["Names"]
            ),
            *(f"/networks/{one['Id']}" for one in self._request("GET", f"/networks?{query}")),
            *(
                f"/volumes/{one['Name']}"
                for one in self._request("GET", f"/volumes?{query}")["Volumes"] or ()
            ),
        ]
        for path in paths:
            with suppress(EngineError):  # it is gone already, or the caller's next pass finds it again
                self._request("DELETE", path)
        return len(paths)

    def stream_logs(self, container: str, *, terminal: bool, since: str | None) -> Iterator[bytes]:
        """Yield the container's output until it exits, starting now or at the Unix time `since`.

        `terminal` says whether the container has a TTY, in which case the output is not framed.
        """
        beginning = {"tail": "0"} if since is None else {"since": since}
        query = urlencode({"follow": "1", "stdout": "1", "stderr": "1", **beginning})
        response = self._send_request_and_open_response(
            "GET", f"/containers/{container}/logs?{query}", timeout=None
        )
        with _convert_http_errors():
            if terminal:
                while data := response.read1(_CHUNK_BYTES):
                    yield data
            else:
                for _, data in _read_frames(response):
                    yield data

    def exec_create(self, container: str, argv: Sequence[str], user: str) -> str:
        body = {"Cmd": list(argv), "User": user, "AttachStdout": True, "AttachStderr": True}
        exec_id: str = self._request("POST", f"/containers/{container}/exec", body)["Id"]
        return exec_id

    def exec_start(self, exec_id: str) -> Iterator[tuple[int, bytes]]:
        """Start the command whose id `exec_create` returned, and return an iterator over its output.

        Each item is (1, data) for stdout, or (2, data) for stderr.
        """
        return _read_frames(
            self._send_request_and_open_response(
                "POST", f"/exec/{exec_id}/start", {"Detach": False, "Tty": False}, None
            )
        )

    def exec_inspect(self, exec_id: str) -> Any:
        return self._request("GET", f"/exec/{exec_id}/json")

    def _request(
        self, method: str, path: str, body: Any = None, timeout: float | None = _TIMEOUT_SECONDS
    ) -> Any:
        response = self._send_request_and_open_response(method, path, body, timeout)
        with response, _convert_http_errors():
            data = response.read()
        return json.loads(data) if data else None

    def _send_request_and_open_response(
        self, method: str, path: str, body: Any = None, timeout: float | None = _TIMEOUT_SECONDS
    ) -> http.client.HTTPResponse:
        connection = _UnixSocketConnection("docker", timeout=timeout)
        headers = {"Content-Type": "application/json", "Connection": "close"}
        with _convert_http_errors():
            connection.request(method, path, None if body is None else json.dumps(body), headers)
            response = connection.getresponse()
        if response.status >= 400:
            content = response.read()
            try:
                message = json.loads(content)["message"]
            except ValueError:
                message = content.decode(errors="replace")
            raise EngineError(response.status, message)
        return response


@contextmanager
def _convert_http_errors() -> Iterator[None]:
    """Convert an HTTP protocol error in the block, such as a truncated response, into an OSError.

    Callers can then handle it like an unreachable engine.
    """
    try:
        yield
    except http.client.HTTPException as error:
        raise ConnectionResetError(f"the engine closed the connection: {error!r}") from error


class _UnixSocketConnection(http.client.HTTPConnection):
    def connect(self) -> None:
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(self.timeout)
        self.sock.connect(SOCKET)


def _read_frames(response: http.client.HTTPResponse) -> Iterator[tuple[int, bytes]]:
    while len(header := response.read(_HEADER.size)) == _HEADER.size:
        stream, length = _HEADER.unpack(header)
        yield stream, response.read(length)
