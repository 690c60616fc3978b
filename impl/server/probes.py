"""Runs an agent's HTTP, TCP and script health checks.

A check yields a status (passing, warning or critical) and an output text. The agent runs these kinds at
intervals; a TTL check is updated by its application instead.

    HTTP(S)  2xx passes, 429 warns; redirects are followed
    TCP      an accepted connection passes
    script   exit status 0 passes, 1 warns; only if the agent allows scripts

Source: Consul, agent/checks/check.go.
"""

from __future__ import annotations

import asyncio
import contextlib
import ipaddress
import os
import signal
import socket
import ssl
from base64 import b64encode
from collections.abc import Mapping, Sequence
from functools import cache
from typing import cast
from urllib.parse import SplitResult, unquote_to_bytes, urljoin, urlsplit

import httptools
import msgspec

from splitbrain.impl.ports import Address, Ports
from splitbrain.impl.records import CRITICAL, PASSING, WARNING, CheckSpec
from splitbrain.impl.tls.stream import TlsProtocol, TlsSession

SECOND_NS = 1_000_000_000
TIMEOUT_NS = 10 * SECOND_NS
OUTPUT_BYTES_MAX = 4096
REDIRECTS = (301, 302, 303, 307, 308)
REQUESTS_MAX = 10
"""The most requests that one HTTP check sends, including redirects."""
KILL_WAIT_SECONDS = 1.0
"""How long to wait for a killed script to exit."""

CheckResult = tuple[str, str]
"""The status and the output of one run of a check."""


async def run_health_check(probe: CheckSpec, ports: Ports) -> CheckResult:
    """Run a health check once, and return (status, output). A timeout or an error gives "critical"."""
    timeout_ns = probe.timeout_ns or TIMEOUT_NS
    asking = {"http": _run_http_check, "tcp": _run_tcp_check, "script": _run_script_check}[probe.type]
    try:
        async with asyncio.timeout(timeout_ns / 1e9):
            return await asking(probe, ports)
    except TimeoutError:
        return CRITICAL, f"{probe.http or probe.tcp or ' '.join(probe.script)}: no answer in time"
    except (OSError, ValueError, OverflowError, httptools.HttpParserError) as error:
        return CRITICAL, f"{probe.http or probe.tcp or ' '.join(probe.script)}: {error}"


async def _run_http_check(probe: CheckSpec, ports: Ports) -> CheckResult:
    step = probe
    for _ in range(REQUESTS_MAX):
        status, text, location = await _send_http_request(step, ports)
        if status not in REDIRECTS or not location or probe.disable_redirects:
            output = f"HTTP {probe.method} {probe.http}: {status} Output: {text}"
            return PASSING if 200 <= status < 300 else WARNING if status == 429 else CRITICAL, output
        step = _apply_http_redirect(step, status, location)
    raise ValueError(f"stopped after {REQUESTS_MAX} redirects")


def _apply_http_redirect(probe: CheckSpec, status: int, location: str) -> CheckSpec:
    url = urljoin(probe.http, location)
    if urlsplit(url).hostname != urlsplit(probe.http).hostname:  # headers may hold credentials
        probe = msgspec.structs.replace(probe, header={}, tls_server_name="")
    if status not in (307, 308):
        probe = msgspec.structs.replace(probe, method="GET", body="")
    return msgspec.structs.replace(probe, http=url)


async def _send_http_request(probe: CheckSpec, ports: Ports) -> tuple[int, str, str]:
    """Send one HTTP request, and return the status, the start of the body, and the Location header."""
    url = urlsplit(probe.http)
    secure = url.scheme == "https"
    host, port = url.hostname or "", url.port or (443 if secure else 80)
    answer = _HttpClientProtocol(_encode_request(probe, url))
    tls = None
    if secure:
        context = _make_tls_context(verify=not probe.tls_skip_verify)
        session = TlsSession(context, server_side=False, server_name=probe.tls_server_name or host)
        tls = TlsProtocol(answer, session, greeting=b"")
    transport = await ports.network.connect(lambda: tls or answer, await _resolve_address(host, port))
    try:
        if tls is not None:
            await tls.opened
        status, text = await answer.done
    finally:
        transport.abort()
    return status, text, answer.location


@cache
def _make_tls_context(*, verify: bool) -> ssl.SSLContext:
    """Return a client TLS context that trusts the system's certificate authorities."""
    context = ssl.create_default_context()
    if not verify:
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context


def _encode_request(probe: CheckSpec, url: SplitResult) -> bytes:
    path = f"{url.path or '/'}{'?' if url.query else ''}{url.query}"
    credentials = b64encode(unquote_to_bytes(f"{url.username}:{url.password or ''}")).decode()
    given: Mapping[str, tuple[str, ...]] = {
        "Host": (url.netloc.rpartition("@")[2],),
        "Authorization": () if url.username is None else (f"Basic {credentials}",),
        "User-Agent": ("Consul Health Check",),
        "Accept": ("text/plain, text/*, */*",),
        "Connection": ("close",),
        "Content-Length": (str(len(probe.body.encode())),),
        **probe.header,
    }
    lines = [f"{probe.method} {path} HTTP/1.1"]
    lines += [f"{name}: {value}" for name, values in given.items() for value in values]
    return "\r\n".join([*lines, "", probe.body]).encode()


class _HttpClientProtocol(asyncio.Protocol):
    """A protocol that sends one HTTP request and collects the start of the response."""

    def __init__(self, request: bytes) -> None:
        self.done: asyncio.Future[tuple[int, str]] = asyncio.get_running_loop().create_future()
        self.location = ""
        self._request = request
        self._parser = httptools.HttpResponseParser(self)
        self._body = b""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        cast(asyncio.Transport, transport).write(self._request)

    def data_received(self, data: bytes) -> None:
        try:
            self._parser.feed_data(data)
        except httptools.HttpParserError as error:
            if not self.done.done():
                self.done.set_exception(error)

    def on_header(self, name: bytes, value: bytes) -> None:
        if name.lower() == b"location":
            self.location = value.decode(errors="replace")

    def on_body(self, body: bytes) -> None:
        self._body = (self._body + body)[:OUTPUT_BYTES_MAX]

    def on_message_complete(self) -> None:
        if not self.done.done():
            self.done.set_result((self._parser.get_status_code(), self._body.decode(errors="replace")))

    def connection_lost(self, exc: Exception | None) -> None:
        if self.done.done():
            return
        try:  # a response without a length ends with the connection
            self.done.set_result((self._parser.get_status_code(), self._body.decode(errors="replace")))
        except httptools.HttpParserError:
            self.done.set_exception(exc or ConnectionResetError("closed without an answer"))


async def _run_tcp_check(probe: CheckSpec, ports: Ports) -> CheckResult:
    host, _, port = probe.tcp.rpartition(":")
    transport = await ports.network.connect(
        asyncio.Protocol, await _resolve_address(host.strip("[]"), int(port))
    )
    transport.abort()
    return PASSING, f"TCP connect {probe.tcp}: Success"


async def _resolve_address(host: str, port: int) -> Address:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        found = await asyncio.get_running_loop().getaddrinfo(host, port, family=socket.AF_INET)
        return str(found[0][4][0]), port
    return host, port


async def _run_script_check(probe: CheckSpec, ports: Ports) -> CheckResult:
    code, output = await run_program(probe.script)
    return {0: PASSING, 1: WARNING}.get(code, CRITICAL), output


async def run_program(arguments: Sequence[str], stdin: bytes = b"", **variables: str) -> tuple[int, str]:
    """Run a program, and return its exit status and the end of its output.

    Cancellation kills the program. Raises OSError if it cannot be started.
    """
    start = asyncio.get_running_loop().subprocess_exec(
        _OutputCollector,
        *arguments,
        env=os.environ | variables,
        stdin=asyncio.subprocess.PIPE if stdin else asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
        start_new_session=True,
    )
    starting = asyncio.ensure_future(start)
    try:
        # Shielded: if the start is cancelled, the loop kills the program but not its children.
        transport, run = await asyncio.shield(starting)
    except asyncio.CancelledError:
        with contextlib.suppress(OSError, ValueError):
            await _kill_process_group(*await starting)
        raise
    try:
        pipe = cast(asyncio.WriteTransport | None, transport.get_pipe_transport(0))
        if pipe is not None and not pipe.is_closing():
            pipe.write(stdin)
            pipe.close()
        await asyncio.shield(run.over)
    finally:
        if not run.over.done():
            await _kill_process_group(transport, run)
    transport.close()
    return transport.get_returncode() or 0, run.output.decode(errors="replace")


async def _kill_process_group(transport: asyncio.SubprocessTransport, run: _OutputCollector) -> None:
    """Kill a program and all processes that it has started."""
    with contextlib.suppress(ProcessLookupError):
        os.killpg(transport.get_pid(), signal.SIGKILL)
    transport.close()
    await asyncio.wait([run.over], timeout=KILL_WAIT_SECONDS)


class _OutputCollector(asyncio.SubprocessProtocol):
    """A protocol that collects the end of a subprocess's output."""

    def __init__(self) -> None:
        self.over: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        """Completes when the process has exited and its pipes are closed."""
        self.output = b""

    def pipe_data_received(self, fd: int, data: bytes) -> None:
        self.output = (self.output + data)[-OUTPUT_BYTES_MAX:]

    def connection_lost(self, exc: Exception | None) -> None:
        if not self.over.done():
            self.over.set_result(None)


class CheckStatusDebouncer:
    """A filter that keeps a health check from flapping: its status changes only after enough consecutive
    results (Consul: StatusHandler)."""

    def __init__(self, probe: CheckSpec) -> None:
        self._probe = probe
        self._successes = 0
        self._failures = 0

    def record_result(self, status: str) -> str | None:
        """Record the `status` of one run of the health check, and return the status that the check gets.

        Return None if there have been too few consecutive successes or failures to change the check's status.
        """
        probe = self._probe
        if status != CRITICAL:
            self._successes, self._failures = self._successes + 1, 0
            return status if self._successes >= probe.successes_before_passing else None
        self._successes, self._failures = 0, self._failures + 1
        if self._failures >= probe.failures_before_critical:
            return CRITICAL
        return WARNING if self._failures >= (probe.failures_before_warning or self._failures + 1) else None
