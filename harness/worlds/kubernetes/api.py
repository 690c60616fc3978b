"""Blocking requests to the API server of one named context, within one namespace.

The client library supplies the kubeconfig, the credentials, TLS and WebSockets. Objects stay plain JSON.
"""

from __future__ import annotations

import json
import os
import socket
import sys
import threading
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future, wait
from contextlib import contextmanager, suppress
from http import HTTPStatus
from typing import Any
from urllib.parse import urlencode

from splitbrain.harness.worlds import CommandResult, SetupError

MISSING_LIBRARY = "the kubernetes world needs the extra `kubernetes`: pip install kubernetes"

WATCH_SECONDS = 30
"""When the server should end a watch. A stream that is silent for much longer counts as broken."""

_SILENCE_SECONDS = WATCH_SECONDS + 15.0
_REQUEST_SECONDS = 30.0
_STDIN, _STDOUT, _STDERR, _STATUS = range(4)
_MESSAGE_BYTES = 1 << 16
_CONNECTIONS_MAX = 256


class ApiError(SetupError):
    """A failed request. `status` is the HTTP status, or 0 without a response."""

    def __init__(self, message: str, status: int = 0) -> None:
        super().__init__(message)
        self.status = status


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
        assert context, "the library would take the current context"
        try:
            from kubernetes import client, config
            from kubernetes.client.rest import RESTClientObject
        except ImportError as error:
            raise SetupError(MISSING_LIBRARY) from error
        self.context, self.namespace = context, namespace
        self._settings = client.Configuration()
        self._settings.connection_pool_maxsize = _CONNECTIONS_MAX
        try:
            file = os.environ.get("KUBECONFIG") or "~/.kube/config"
            config.load_kube_config(file, context, self._settings, persist_config=False)
            self._pool = RESTClientObject(self._settings).pool_manager
        except Exception as error:  # the library lets those of YAML, files and plugins through
            raise SetupError(
                f"--kube-context={context}: {error} (`kubectl config get-contexts` lists the contexts)"
            ) from error
        self._streams: set[Any] = set()

    def request(self, method: str, path: str, body: object = None, **query: object) -> Any:
        """Return the decoded response. A relative `path` is in the namespace's core group."""
        return json.loads(self._send(method, path, body, query, is_stream=False).data)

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
        with self._translate_errors(f"exec in {pod}"):
            # The library's only timeout is global, and would apply to the clients' WebSockets too.
            opening = call_in_background(
                lambda: create_websocket(self._settings, url, self._get_credentials())
            )
            if not wait([opening], _REQUEST_SECONDS).done:
                opening.add_done_callback(lambda late: late.exception() or late.result().shutdown())
                raise TimeoutError("the handshake timed out")
            return ExecStream(opening.result())

    def delete_namespace(self) -> None:
        """Start the removal of the namespace, if it exists."""
        try:
            self.request("DELETE", f"/api/v1/namespaces/{self.namespace}")
        except ApiError as error:
            if error.status not in (HTTPStatus.NOT_FOUND, HTTPStatus.CONFLICT):
                raise

    def close(self) -> None:
        for response in list(self._streams):
            with suppress(OSError, ValueError, RuntimeError):  # it has just ended
                response.shutdown()
        self._pool.clear()

    def _send(self, method: str, path: str, body: object, query: Any, *, is_stream: bool) -> Any:
        from urllib3 import Retry, Timeout

        kind = "application/strategic-merge-patch+json" if method == "PATCH" else "application/json"
        with self._translate_errors(f"{method} {path}"):
            response = self._pool.urlopen(
                method,
                self._format_url(path, query),
                body=None if body is None else json.dumps(body, default=str),
                headers={"Content-Type": kind, **self._get_credentials()},
                preload_content=not is_stream,
                redirect=False,
                retries=Retry(2, raise_on_status=False),
                timeout=Timeout(
                    connect=_REQUEST_SECONDS / 3, read=_SILENCE_SECONDS if is_stream else _REQUEST_SECONDS
                ),
            )
            if response.status < HTTPStatus.MULTIPLE_CHOICES:
                return response
            why = response.data.decode(errors="replace")
        with suppress(ValueError, KeyError, TypeError):
            why = json.loads(why)["message"]
        raise ApiError(f"the cluster of {self.context} refuses: {why[:2000]}", response.status)

    def _format_url(self, path: str, query: Any) -> str:
        prefix = "" if path.startswith("/") else f"/api/v1/namespaces/{self.namespace}/"
        return f"{self._settings.host}{prefix}{path}?{urlencode(query, doseq=True)}"

    def _get_credentials(self) -> dict[str, str]:
        """Return the headers that identify the user. The library renews an expired token."""
        return {one["key"]: one["value"] for one in self._settings.auth_settings().values() if one["value"]}

    @contextmanager
    def _translate_errors(self, what: str) -> Iterator[None]:
        from urllib3.exceptions import HTTPError
        from websocket import WebSocketException

        try:
            yield
        except (HTTPError, WebSocketException, OSError) as error:
            why = getattr(error, "reason", None) or error
            raise ApiError(f"the cluster of {self.context} fails at {what}: {why}") from error


class ExecStream:
    """The standard streams of a command in a container. One thread may read while another writes."""

    def __init__(self, connection: Any) -> None:
        self._connection = connection
        self._received = {channel: bytearray() for channel in (_STDOUT, _STDERR, _STATUS)}

    @property
    def error_output(self) -> str:
        return (self._received[_STDERR] or self._received[_STATUS]).decode(errors="replace").strip()[-1000:]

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
        """Wait for the command's exit. Raises ApiError if it did not start, or if its status is unknown."""
        while self._receive():
            pass
        status = json.loads(self._received[_STATUS] or "{}")
        causes = {one.get("reason"): one["message"] for one in status.get("details", {}).get("causes", ())}
        if status.get("status") != "Success" and "ExitCode" not in causes:
            raise ApiError(status.get("message", "the connection ended before the command"))
        stdout, stderr = (bytes(self._received[channel]) for channel in (_STDOUT, _STDERR))
        return CommandResult(int(causes.get("ExitCode", 0)), stdout, stderr)

    def interrupt(self) -> None:
        """End the connection. The reading thread then releases it."""
        if (sock := self._connection.sock) is not None:
            with suppress(OSError):
                socket.socket.shutdown(sock, socket.SHUT_RDWR)  # SSLSocket's own method switches TLS off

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
