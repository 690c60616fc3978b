"""Serves a store's pages over HTTP, even while runs are in progress.

Rules
-----
1. The server only reads the store, which may belong to another user.
2. The store's page is rendered on request. While it is open, it polls for changes and shows them.
3. Rendering takes at most `SHARE` of a core, so frequent requests do not slow the runs down.
4. The server listens only on the loopback interface, and refuses other host names, which prevents DNS
   rebinding. Other users can reach that interface too, so every path begins with a random token. A cookie
   would also be sent to their servers on other ports.
5. Only pages, issues and the nodes' logs are served, all with their secrets hidden. A symbolic link is
   followed only within the store, unless the store is trusted.
"""

from __future__ import annotations

import hashlib
import os
import secrets
import threading
import time
from functools import partial
from http import HTTPStatus
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import unquote, urlsplit

from splitbrain.harness.reading import report
from splitbrain.harness.reading.index import nights
from splitbrain.harness.reading.index.page import REPORT, render_night_page
from splitbrain.harness.reading.index.view import build_night_view
from splitbrain.harness.reading.report import issue_files
from splitbrain.harness.reading.report.run_files import load
from splitbrain.harness.store import StoreError, paths
from splitbrain.harness.store.commands import use_absolute_paths
from splitbrain.harness.store.public_files import PublicFiles

HOST = "127.0.0.1"
SHARE = 0.1
_HERE = ("localhost", HOST)
_LOG = "nodes/*/log"
_BLOCK_BYTES = 1 << 20


class PageCache:
    """A cache of the store's main HTML page, which limits how often the server renders it."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self._lock = threading.Lock()
        self._made: tuple[str, bytes] | None = None
        self._good_until = 0.0

    def get_current_page(self) -> tuple[str, bytes]:
        """Return the ETag and the HTML of the store's page. Raises StoreError."""
        with self._lock:
            began = time.monotonic()
            if self._made is None or began > self._good_until:
                with use_absolute_paths():
                    view = build_night_view(nights.read_store(self.root))
                    text = render_night_page(view, within=False, live=True)
                tag = hashlib.sha256(text.encode()).hexdigest()[:32]
                # The page includes its own ETag, to poll for a newer one.
                self._made = f'"{tag}"', text.replace('data-live=""', f'data-live="{tag}"', 1).encode()
                ended = time.monotonic()
                self._good_until = ended + (ended - began) * (1 / SHARE - 1)
            return self._made


class _Handler(SimpleHTTPRequestHandler):
    """The request handler. It serves pages, logs and issues, and renders reports that are still missing."""

    protocol_version = "HTTP/1.1"

    def __init__(self, pages: PageCache, prefix: str, *arguments: object) -> None:
        self._pages, self._prefix = pages, prefix
        super().__init__(*arguments, directory=str(pages.root))  # type: ignore[arg-type]

    def do_GET(self) -> None:
        if not (self._check_host_header() and self._check_token()):
            return
        path = unquote(urlsplit(self.path).path).removeprefix(self._prefix)
        if not path:  # the page's links are relative
            self._redirect_to_index()
        elif path in ("/", f"/{nights.PAGE}"):
            self._send_index_page()
        elif (file := self._resolve_requested_file()) is None:
            self._send_not_found()
        elif self._can_render_missing_report(file):
            self._send_report(file.parent)
        elif file.match(_LOG) and not path.endswith("/"):
            self._send_log(file)
        else:
            super().do_GET()

    def do_HEAD(self) -> None:
        self.do_GET()

    def translate_path(self, path: str) -> str:
        return super().translate_path(path.removeprefix(self._prefix))

    def copyfile(self, source: Any, outputfile: Any) -> None:
        if self.command != "HEAD":
            super().copyfile(source, outputfile)

    def list_directory(self, path: object) -> None:
        self._send_not_found()

    def guess_type(self, path: str | os.PathLike[str]) -> str:
        kind = {".html": "html", ".js": "javascript"}.get(Path(path).suffix, "plain")
        return f"text/{kind}; charset=utf-8"

    def end_headers(self) -> None:
        self.send_header("X-Content-Type-Options", "nosniff")  # a log may look like HTML
        self.send_header("Referrer-Policy", "no-referrer")  # the address has the token
        super().end_headers()

    def _send_not_found(self) -> None:
        self.send_error(HTTPStatus.NOT_FOUND, "Only the store's pages, logs and issues are served")

    def _resolve_requested_file(self) -> Path | None:
        """Return the path of the page or log that the request asks for. The file may not exist.

        Return None if the request is for anything else, which must not be served.
        """
        try:
            asked = Path(self.translate_path(self.path))
            if asked.is_dir():
                if not (asked / nights.PAGE).is_file():
                    return None
                asked /= nights.PAGE
            file = Path(os.path.realpath(asked))
        except (OSError, ValueError):  # too long a name, or a null byte
            return None
        is_shown = file.name in (REPORT, nights.PAGE, issue_files.FILE, paths.LOGS) or file.match(_LOG)
        return file if is_shown and paths.may_open_path(file, self._pages.root) else None

    def _check_host_header(self) -> bool:
        """Return whether the request's Host header names this machine. If it does not, respond with 403."""
        if self.headers.get("Host", "").partition(":")[0] in _HERE:
            return True
        self.send_error(HTTPStatus.FORBIDDEN, f"The host name must be {' or '.join(_HERE)}")
        return False

    def _check_token(self) -> bool:
        """Return whether the request's path begins with the token. If it does not, respond with 403."""
        given = "/".join(self.path.split("/", 2)[:2])
        if secrets.compare_digest(given.encode(), self._prefix.encode()):
            return True
        self.send_error(HTTPStatus.FORBIDDEN, "Open the whole address that `splitbrain serve` has printed")
        return False

    def _redirect_to_index(self) -> None:
        self.send_response(HTTPStatus.FOUND)
        self.send_header("Location", f"{self._prefix}/")
        self.send_header("Content-Length", "0")
        self.end_headers()

    def _send_log(self, file: Path) -> None:
        """Send a log in blocks, because it may be very long, and may still grow."""
        try:
            hide = PublicFiles(file.parents[2]).secrets.hide_output
            log = paths.require_safe_path(file).open(encoding="utf-8", errors="replace")
        except (OSError, StoreError):
            self._send_not_found()
            return
        with log:
            self.send_response(HTTPStatus.OK)
            self.send_header("Content-Type", self.guess_type(file))
            self.send_header("Connection", "close")
            self.end_headers()
            while self.command != "HEAD" and (block := log.read(_BLOCK_BYTES) + log.readline(_BLOCK_BYTES)):
                self.wfile.write(hide(block).encode())

    def _send_index_page(self) -> None:
        try:
            tag, text = self._pages.get_current_page()
        except StoreError as error:
            self.send_error(HTTPStatus.INTERNAL_SERVER_ERROR, explain=str(error))
            return
        if self.headers.get("If-None-Match") == tag:
            self.send_response(HTTPStatus.NOT_MODIFIED)
            self.end_headers()
            return
        self._send_html(text, tag)

    def _send_report(self, directory: Path) -> None:
        try:
            with use_absolute_paths():
                self._send_html(report.render_page(load(directory)).encode())
        except StoreError as error:
            self.send_error(HTTPStatus.INTERNAL_SERVER_ERROR, explain=str(error))

    def _can_render_missing_report(self, file: Path) -> bool:
        """Return whether `file` is a run's report.html that does not exist yet and can be rendered on demand.

        It cannot if the run's directory has an untrusted symbolic link that points outside the store.
        """
        if file.name != REPORT or file.exists() or not (file.parent / "test.json").is_file():
            return False
        return all(paths.may_open_path(part, self._pages.root) for part in file.parent.iterdir())

    def _send_html(self, text: bytes, tag: str | None = None) -> None:
        self.send_response(HTTPStatus.OK)
        self.send_header("Content-Type", "text/html; charset=utf-8")
        self.send_header("Content-Length", str(len(text)))
        self.send_header("Cache-Control", "no-cache")
        if tag is not None:
            self.send_header("ETag", tag)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(text)

    def log_message(self, format: str, *arguments: object) -> None:  # noqa: A002 (the name of the base class)
        """Discard the access log."""


class StoreServer(ThreadingHTTPServer):
    """An HTTP server for a store, which answers only below its `url`."""

    def __init__(self, root: Path, port: int) -> None:
        """Listen, ready for `serve_forever`. Port 0 means any free port. Raises OSError."""
        prefix = f"/{secrets.token_hex(16)}"
        super().__init__((HOST, port), partial(_Handler, PageCache(root), prefix))
        self.url = f"http://{HOST}:{self.server_port}{prefix}/"
