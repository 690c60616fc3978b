"""The HTTP client that commands use to call an agent, and the flags and environment variables that configure
it.

The flags, the variables and their precedence are Consul's (command/flags/http.go, api/api.go).
"""

from __future__ import annotations

import base64
import contextlib
import http.client
import json
import os
import socket
import ssl
from dataclasses import dataclass
from email.message import Message
from pathlib import Path
from typing import Any, cast
from urllib.parse import quote, urlencode

from splitbrain.impl.commands._base import Arguments, CommandFailed, Flag

CLIENT_FLAGS = (
    Flag(
        "http-addr",
        "Address and port of the agent, optionally after http://, https:// or unix://. Default: "
        "CONSUL_HTTP_ADDR, or http://127.0.0.1:8500. CONSUL_HTTP_SSL=true selects HTTPS.",
        value="address",
    ),
    Flag("token", "ACL token. Default: CONSUL_HTTP_TOKEN, or the agent's own."),
    Flag("token-file", "File that contains the token. Default: CONSUL_HTTP_TOKEN_FILE.", value="file"),
    Flag("ca-file", "Certificates of the trusted CAs. Default: CONSUL_CACERT.", value="file"),
    Flag("ca-path", "Directory of CA certificates. Default: CONSUL_CAPATH.", value="directory"),
    Flag("client-cert", "Certificate to show to the agent. Default: CONSUL_CLIENT_CERT.", value="file"),
    Flag("client-key", "Key of the client certificate. Default: CONSUL_CLIENT_KEY.", value="file"),
    Flag("tls-server-name", "Name that the agent's certificate must have. Default: CONSUL_TLS_SERVER_NAME."),
)
SERVER_FLAGS = (
    Flag("datacenter", "Datacenter to ask. Default: the agent's own.", value="name"),
    Flag("stale", "Let any server answer. The answer may be stale.", False),
)
HTTP_FLAGS = (*CLIENT_FLAGS, *SERVER_FLAGS)
"""The flags that nearly every command has: `flags=(..., *HTTP_FLAGS)`."""

TIMEOUT_SECONDS = 60.0
"""The default timeout for a response. A paused agent would never respond."""

TRUE, FALSE = ("1", "t", "true"), ("0", "f", "false")


class NoResponse(CommandFailed):
    """The agent could not be reached, or its response was cut short."""


class ErrorResponse(CommandFailed):
    """The agent responded with an error status."""

    def __init__(self, status: int, text: str, index: int = 0) -> None:
        super().__init__(f"Unexpected response code: {status} ({text})")
        self.status = status
        self.text = text
        self.index = index
        """The response's X-Consul-Index. A 404 has one too, so a watch can wait for the key to appear."""


@dataclass(frozen=True, slots=True)
class AgentResponse:
    """A successful HTTP response from the agent."""

    headers: Message
    body: bytes

    @property
    def json(self) -> Any:
        """The decoded JSON body, or None if the body is empty."""
        return json.loads(self.body) if self.body else None

    @property
    def index(self) -> int:
        """The X-Consul-Index header, to pass as `index=` in the next blocking query."""
        return int(self.headers.get("X-Consul-Index") or 0)


class Client:
    """An HTTP client for the agent that the flags and environment variables select."""

    def __init__(self, arguments: Arguments) -> None:
        """Configure the client. Raises CommandFailed if a file cannot be read or the address is invalid."""
        flags = arguments.flags

        def read_flag_or_environment(flag: str, variable: str) -> str:
            return str(flags.get(flag) or os.environ.get(variable, ""))

        address = read_flag_or_environment("http-addr", "CONSUL_HTTP_ADDR") or "127.0.0.1:8500"
        scheme, named_one, place = address.rpartition("://")
        if named_one and scheme not in ("http", "https", "unix"):
            raise CommandFailed(f"Unknown protocol scheme: {scheme}")
        if scheme != "unix" and os.environ.get("CONSUL_HTTP_SSL", "").lower() in TRUE:
            scheme = "https"
        self.base = f"{scheme or 'http'}://{place}"
        self._socket = place if scheme == "unix" else ""
        place, slash, prefix = ("localhost", "", "") if scheme == "unix" else place.partition("/")
        self._place = place
        self._prefix = slash + prefix.rstrip("/")
        self._query = {"dc": flags.get("datacenter"), "stale": "" if flags.get("stale") else None}
        self._headers = {"Connection": "close"}
        if token := _read_acl_token(arguments):
            self._headers["X-Consul-Token"] = token
        if basic := os.environ.get("CONSUL_HTTP_AUTH"):
            basic = basic if ":" in basic else f"{basic}:"
            self._headers["Authorization"] = f"Basic {base64.b64encode(basic.encode()).decode()}"
        self._server_name = read_flag_or_environment("tls-server-name", "CONSUL_TLS_SERVER_NAME")
        self._tls: ssl.SSLContext | None = None
        if scheme == "https":
            self._tls = _make_tls_context(
                read_flag_or_environment("ca-file", "CONSUL_CACERT"),
                read_flag_or_environment("ca-path", "CONSUL_CAPATH"),
                read_flag_or_environment("client-cert", "CONSUL_CLIENT_CERT"),
                read_flag_or_environment("client-key", "CONSUL_CLIENT_KEY"),
            )

    def request_json(self, method: str, path: str, body: Any = None, **query: Any) -> Any:
        """Send a request, and return the decoded JSON response, or None if it is empty.

        A body other than bytes is sent as JSON. In `query`, "" gives a parameter without a value, a list
        repeats the parameter, and None omits it. Raises ErrorResponse or NoResponse.
        """
        return self.send(method, path, body, **query).json

    def get_json_or_none(self, path: str, **query: Any) -> Any:
        """Send a GET request, and return the decoded JSON response, or None for status 404."""
        try:
            return self.request_json("GET", path, **query)
        except ErrorResponse as error:
            if error.status == 404:
                return None
            raise

    def send(
        self,
        method: str,
        path: str,
        body: Any = None,
        timeout: float | None = TIMEOUT_SECONDS,
        **query: Any,
    ) -> AgentResponse:
        """Send a request, and return the complete response. Raises ErrorResponse or NoResponse."""
        response = self.open_response_stream(method, path, body, timeout, **query)
        try:
            return AgentResponse(response.headers, response.read())
        except (OSError, http.client.HTTPException) as error:
            raise self._make_no_response_error(error) from error
        finally:
            response.close()

    def open_response_stream(
        self,
        method: str,
        path: str,
        body: Any = None,
        timeout: float | None = TIMEOUT_SECONDS,
        **query: Any,
    ) -> http.client.HTTPResponse:
        """Send a request, and return the response with its body unread. Raises ErrorResponse or
        NoResponse."""
        if body is not None and not isinstance(body, bytes) and not hasattr(body, "read"):
            body = json.dumps(body).encode()
        asked = {name: value for name, value in {**self._query, **query}.items() if value is not None}
        target = f"{self._prefix}{quote(path)}" + (f"?{urlencode(asked, doseq=True)}" if asked else "")
        connection = _Connection(self._place, timeout=timeout)
        connection.set_transport(self._socket, self._tls, self._server_name)
        try:
            connection.connect()
            # An agent that refuses a large body answers and closes without reading all of it.
            with contextlib.suppress(BrokenPipeError, ConnectionResetError, ssl.SSLEOFError):
                connection.request(method, target, body, self._headers, encode_chunked=False)
            response = connection.getresponse()
            if response.status >= 400:
                with response:
                    text = response.read().decode(errors="replace").strip()
                    index = int(response.headers.get("X-Consul-Index") or 0)
                    raise ErrorResponse(response.status, text, index)
        except (OSError, http.client.HTTPException) as error:
            connection.close()
            raise self._make_no_response_error(error) from error
        return response

    def _make_no_response_error(self, error: Exception) -> NoResponse:
        return NoResponse(f"no agent answers at {self.base}: {str(error) or type(error).__name__}")


class _Connection(http.client.HTTPConnection):
    """An HTTP connection over TCP, TLS or a Unix socket."""

    def set_transport(self, path: str, tls: ssl.SSLContext | None, server_name: str) -> None:
        self._path, self._tls, self._server_name = path, tls, server_name

    def connect(self) -> None:
        if self._path:
            self.sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
            self.sock.settimeout(self.timeout)
            self.sock.connect(self._path)
            return
        super().connect()
        if self._tls is not None:
            name = self._server_name or self.host
            self.sock = cast("socket.socket", self._tls.wrap_socket(self.sock, server_hostname=name))


def _read_acl_token(arguments: Arguments) -> str:
    """Return the ACL token, or "" if none is set.

    The first source that has a token wins: `-token-file`, `-token`, CONSUL_HTTP_TOKEN_FILE,
    CONSUL_HTTP_TOKEN. Raises CommandFailed if a token file cannot be read.
    """
    environment = os.environ
    for file, token in (
        (arguments.flags.get("token-file"), arguments.flags.get("token")),
        (environment.get("CONSUL_HTTP_TOKEN_FILE"), environment.get("CONSUL_HTTP_TOKEN")),
    ):
        if file:
            try:
                found = Path(file).read_text().strip()
            except (OSError, UnicodeDecodeError) as error:
                raise CommandFailed(f"cannot read the token from {file}: {error}") from error
            if found:
                return found
        if token:
            return str(token)
    return ""


def _make_tls_context(ca_file: str, ca_path: str, certificate: str, key: str) -> ssl.SSLContext:
    """Return the client's TLS context. Raises CommandFailed if a certificate or key cannot be loaded."""
    if bool(certificate) is not bool(key):
        raise CommandFailed("-client-cert and -client-key must be given together")
    try:
        context = ssl.create_default_context(cafile=ca_file or None, capath=ca_path or None)
        if ca_path and not ca_file:  # OpenSSL finds only files that are named by their hash
            for path in filter(Path.is_file, Path(ca_path).rglob("*")):
                context.load_verify_locations(path)
        if certificate:
            context.load_cert_chain(certificate, key)
    except OSError as error:  # includes ssl.SSLError
        files = ", ".join(name for name in (ca_file, ca_path, certificate, key) if name)
        raise CommandFailed(f"{files}: {error.strerror or error}") from error
    if os.environ.get("CONSUL_HTTP_SSL_VERIFY", "").lower() in FALSE:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    return context
