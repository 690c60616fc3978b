"""A server with a file for each key, whose bug begins with its second start: `planted_shelf.py BUG`."""

from __future__ import annotations

import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Lock

_KEYS = Path("keys")
_BUG = sys.argv[1] if _KEYS.exists() else "none"
_LOCK = Lock()


class _Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        file = _KEYS / self.path[1:]
        with _LOCK:
            if not file.is_file():
                self._respond(404)
            elif _BUG == "unreadable":
                self._respond(500)
            else:
                self._respond(200, file.read_bytes())

    def do_PUT(self) -> None:
        value = self.rfile.read(int(self.headers["Content-Length"]))
        with _LOCK:
            if _BUG == "read-only":
                self._respond(503)
            else:
                (_KEYS / self.path[1:]).write_bytes(value)
                self._respond(200)

    def _respond(self, status: int, body: bytes = b"") -> None:
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


def main() -> None:
    _KEYS.mkdir(exist_ok=True)
    for file in [*_KEYS.iterdir()]:
        if _BUG == "wipes":
            file.unlink()
        elif _BUG == "empties":
            file.write_bytes(b"")
    ThreadingHTTPServer(("0.0.0.0", 8080), _Handler).serve_forever()


if __name__ == "__main__":
    main()
