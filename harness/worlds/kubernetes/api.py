"""Blocking requests to the API server of one named context, within one namespace.

The client library supplies the kubeconfig, the credentials, TLS and WebSockets. Objects stay plain JSON.
A request is repeated if the server throttles it or refuses its credentials, and during a short outage.
"""

from __future__ import annotations

import json
import socket
import sys
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future, wait
from contextlib import contextmanager, suppress
from http import HTTPStatus
from typing import Any, TypeVar
from urllib.parse import urlencode

from splitbrain.harness.worlds import CommandResult, SetupError
from splitbrain.harness.worlds.kubernetes.credentials import Credentials, Login
from splitbrain.harness.worlds.kubernetes.session import LEASE_SECONDS

_Result = TypeVar("_Result")

WATCH_SECONDS = 30
"""When the server should end a watch. A stream that is silent for much longer counts as broken."""

_SILENCE_SECONDS = WATCH_SECONDS + 15.0
_REQUEST_SECONDS = 30.0
_STDIN, _STDOUT, _STDERR, _STATUS = range(4)
_MESSAGE_BYTES = 1 << 16
_RETRY_SECONDS = 0.5
_THROTTLED_MAX = 10
_OUTAGE = (0, HTTPStatus.BAD_GATEWAY, HTTPStatus.SERVICE_UNAVAILABLE, HTTPStatus.GATEWAY_TIMEOUT)
_ALREADY_DONE = {"POST": (HTTPStatus.CONFLICT,), "DELETE": (HTTPStatus.NOT_FOUND, HTTPStatus.CONFLICT)}
"""The statuses of a repeated request whose first attempt has succeeded unseen."""


class ApiError(SetupError):
    """A failed request. `status` is the HTTP status, or 0 without a response."""

    def __init__(self, message: str, status: int = 0, retry_after: str | None = None) -> None:
        super().__init__(message)
        self.status = status
        self.retry_seconds = (
            min(int(retry_after), _REQUEST_SECONDS) if retry_after and retry_after.isdecimal() else None
        )
        self.follows_outage = False
        """Whether an earlier attempt of the request has an unknown result."""


def call_in_background(function: Callable[[], Any]) -> Future[Any]:
    """Call a function that may block for long. Unlike an executor's thread, this one delays no exit."""
    result: Future[Any] = Future()
    result.set_running_or_notify_cancel()

    def call() -> None:
        try:
            result.set_result(function())
        except Exception as error:
            result.set_exception(error)

    threading.Thread(target=call, daemon=True).start()
    return result


class Api:
    """A client for one namespace. Any thread may use it, and its methods raise ApiError."""

    def __init__(self, context: str, namespace: str) -> None:
        self.context, self.namespace = context, namespace
        self._credentials = Credentials(context)
        self._has_responded = False
        """Until the server has responded once, a failure is likelier a wrong address than an outage."""
        self._closed = threading.Event()
        self._streams: set[Any] = set()

    def request(self, method: str, path: str, body: object = None, **query: object) -> Any:
        """Return the decoded response. A relative `path` is in the namespace's core group.

        The result is {} if the response to a creation or a deletion was lost.
        """
        try:
            return json.loads(self._send(method, path, body, query, is_stream=False).data)
        except ApiError as error:
            if error.follows_outage and error.status in _ALREADY_DONE.get(method, ()):
                return {}
            raise

    def stream(self, path: str, **query: object) -> Iterator[bytes]:
        """Yield a response's data as it arrives, until it ends, falls silent or the client is closed."""
        response = self._send("GET", path, None, query, is_stream=True)
        self._streams.add(response)
        try:
            with self._translate_errors(f"GET {path}"):
                yield from response.stream()
        finally:
            self._streams.discard(response)
            response.close()

    def execute(self, pod: str, container: str, argv: Sequence[str], *, stdin: bool = False) -> ExecStream:
        """Start a command in a container."""
        from kubernetes.stream.ws_client import create_websocket

        query = {"container": container, "command": argv, "stdin": int(stdin), "stdout": 1, "stderr": 1}
        url = "ws" + self._format_url(f"pods/{pod}/exec", query).removeprefix("http")

        def attempt(login: Login) -> ExecStream:
            with self._translate_errors(f"exec in {pod}"):
                # The library's only timeout is global, and would apply to the clients' WebSockets too.
                opening = call_in_background(lambda: create_websocket(login.settings, url, login.headers))
                if not wait([opening], _REQUEST_SECONDS).done:
                    opening.add_done_callback(lambda late: late.exception() or late.result().shutdown())
                    raise TimeoutError("the handshake timed out")
                return ExecStream(opening.result())

        return self._repeat(attempt, is_idempotent=False)

    def delete_namespace(self) -> None:
        """Start the removal of the namespace, if it exists."""
        try:
            self.request("DELETE", f"/api/v1/namespaces/{self.namespace}")
        except ApiError as error:
            if error.status not in (HTTPStatus.NOT_FOUND, HTTPStatus.CONFLICT):
                raise

    def close(self) -> None:
        self._closed.set()
        for response in list(self._streams):
            with suppress(OSError, ValueError, RuntimeError):  # it has just ended
                response.shutdown()
        self._credentials.login.pool.clear()

    def _send(self, method: str, path: str, body: object, query: Any, *, is_stream: bool) -> Any:
        from urllib3 import Retry, Timeout

        kind = "application/strategic-merge-patch+json" if method == "PATCH" else "application/json"

        def attempt(login: Login) -> Any:
            with self._translate_errors(f"{method} {path}"):
                response = login.pool.urlopen(
                    method,
                    self._format_url(path, query),
                    body=None if body is None else json.dumps(body, default=str),
                    headers={"Content-Type": kind, **login.headers},
                    preload_content=not is_stream,
                    redirect=False,
                    retries=Retry(0, respect_retry_after_header=False),
                    timeout=Timeout(
                        connect=_REQUEST_SECONDS / 3, read=_SILENCE_SECONDS if is_stream else _REQUEST_SECONDS
                    ),
                )
                self._has_responded = True
                if response.status < HTTPStatus.MULTIPLE_CHOICES:
                    return response
                why = response.data.decode(errors="replace")
            with suppress(ValueError, KeyError, TypeError):
                why = json.loads(why)["message"]
            message = f"the cluster of {self.context} refuses: {why[:2000]}"
            raise ApiError(message, response.status, response.headers.get("Retry-After"))

        return self._repeat(attempt, is_idempotent=True)

    def _repeat(self, attempt: Callable[[Login], _Result], *, is_idempotent: bool) -> _Result:
        throttled, is_renewed, follows_outage = 0, False, False
        deadline = time.monotonic() + LEASE_SECONDS
        while True:
            login = self._credentials.login
            try:
                return attempt(login)
            except ApiError as error:
                error.follows_outage, seconds = follows_outage, error.retry_seconds or _RETRY_SECONDS
                is_throttled = error.status == HTTPStatus.TOO_MANY_REQUESTS or error.retry_seconds is not None
                is_safe = is_idempotent or isinstance(error.__cause__, ConnectionRefusedError)
                if error.status == HTTPStatus.UNAUTHORIZED and not is_renewed:
                    self._renew_credentials(login)
                    is_renewed, seconds = True, 0
                elif is_throttled and throttled < _THROTTLED_MAX:
                    throttled += 1
                    follows_outage |= error.status != HTTPStatus.TOO_MANY_REQUESTS
                elif (
                    error.status in _OUTAGE
                    and is_safe
                    and self._has_responded
                    and time.monotonic() < deadline
                ):
                    follows_outage = True
                else:
                    raise
                if self._closed.wait(seconds):
                    raise

    def _renew_credentials(self, refused: Login) -> None:
        try:
            self._credentials.renew(refused)
        except SetupError as error:
            raise ApiError(f"--kube-context={self.context}: {error}", HTTPStatus.UNAUTHORIZED) from error

    def _format_url(self, path: str, query: Any) -> str:
        prefix = "" if path.startswith("/") else f"/api/v1/namespaces/{self.namespace}/"
        return f"{self._credentials.login.settings.host}{prefix}{path}?{urlencode(query, doseq=True)}"

    @contextmanager
    def _translate_errors(self, what: str) -> Iterator[None]:
        from urllib3.exceptions import HTTPError
        from websocket import WebSocketException

        try:
            yield
        except (HTTPError, WebSocketException, OSError) as error:
            why = getattr(error, "reason", None) or error
            status, headers = getattr(error, "status_code", 0), getattr(error, "resp_headers", None) or {}
            message = f"the cluster of {self.context} fails at {what}: {why}"
            raise ApiError(message, status, headers.get("retry-after")) from error


class ExecStream:
    """The standard streams of a command in a container. One thread may read while another writes."""

    def __init__(self, connection: Any) -> None:
        self._connection = connection
        self._received = {channel: bytearray() for channel in (_STDOUT, _STDERR, _STATUS)}

    @property
    def error_output(self) -> str:
        return (self._received[_STDERR] or self._received[_STATUS]).decode(errors="replace").strip()[-1000:]

    @property
    def exit_code(self) -> int | None:
        """The command's exit code, or None if the stream has not reported one."""
        status = self._read_status()
        causes = {one.get("reason"): one["message"] for one in status.get("details", {}).get("causes", ())}
        return (
            int(causes.get("ExitCode", 0))
            if "ExitCode" in causes or status.get("status") == "Success"
            else None
        )

    def read(self, count: int) -> bytes:
        """Read exactly `count` bytes of output. Raises EOFError."""
        output = self._received[_STDOUT]
        while len(output) < count:
            if not self._receive():
                raise EOFError
        data = bytes(output[:count])
        del output[:count]
        return data

    def write(self, data: bytes) -> None:
        """Write to the command's input. After an error, `read` reports the end of the stream."""
        from websocket import WebSocketException

        try:
            for start in range(0, len(data), _MESSAGE_BYTES):
                self._connection.send_binary(bytes([_STDIN]) + data[start : start + _MESSAGE_BYTES])
        except (WebSocketException, OSError):
            self.interrupt()

    def await_result(self) -> CommandResult:
        """Wait for the command's exit. Raises ApiError if it did not start, and EOFError without a status."""
        while self._receive():
            pass
        if (code := self.exit_code) is None:
            if message := self._read_status().get("message"):
                raise ApiError(message)
            raise EOFError("the connection ended before the command")
        return CommandResult(code, bytes(self._received[_STDOUT]), bytes(self._received[_STDERR]))

    def interrupt(self) -> None:
        """End the connection. The reading thread then releases it."""
        if (sock := self._connection.sock) is not None:
            with suppress(OSError):
                socket.socket.shutdown(sock, socket.SHUT_RDWR)  # SSLSocket's own method switches TLS off

    def _read_status(self) -> Any:
        return json.loads(self._received[_STATUS] or "{}")

    def _receive(self) -> bool:
        from websocket import ABNF, WebSocketException

        with suppress(WebSocketException, OSError):
            kind, data = self._connection.recv_data()
            if kind != ABNF.OPCODE_CLOSE:
                if data and data[0] in self._received:
                    self._received[data[0]] += data[1:]
                return True
        self._connection.shutdown()
        return False


if __name__ == "__main__":  # the guard that removes the namespace of a killed harness
    Api(*sys.argv[1:]).delete_namespace()
