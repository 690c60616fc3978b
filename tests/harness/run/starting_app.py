"""A database that recovers slowly, and a caller that needs it in order to start.

db DATA SECONDS WHEN   on a later start, takes SECONDS `before` or `after` it opens its port
api DATA MODE          `ok` exits only if db refuses it; `stale` also exits once after a kill
worker DATA            exits if db refuses it, and otherwise only listens
"""

import os
import sys
import time
from http.server import BaseHTTPRequestHandler, HTTPServer, ThreadingHTTPServer
from pathlib import Path
from urllib.request import urlopen

ROLE, DATA, *ARGUMENTS = sys.argv[1:]
STATE = Path(DATA, "state")
ready_at = 0.0


class Handler(BaseHTTPRequestHandler):
    def respond(self):
        status = 200
        if ROLE != "db":
            try:
                urlopen(f"http://db:8000{self.path}", b"" if self.command == "POST" else None, 1).close()
            except OSError:
                status = 503
        elif time.monotonic() < ready_at:
            status = 503
        elif self.command == "POST":
            os.write(log, f"{self.path[1:]}\n".encode())
            os.fsync(log)
        self.send_response(status)
        self.send_header("Content-Length", "0")
        self.end_headers()

    do_GET = do_POST = respond  # noqa: N815

    def log_message(self, *arguments):
        pass


class Server(ThreadingHTTPServer):
    request_queue_size = 200

    def server_bind(self):  # without the reverse lookup
        super(HTTPServer, self).server_bind()

    def handle_error(self, request, address):
        pass


if ROLE == "db":
    ready_at = time.monotonic() + float(ARGUMENTS[0]) * STATE.exists()
    log = os.open(STATE, os.O_WRONLY | os.O_APPEND | os.O_CREAT)
    os.fsync(os.open(DATA, os.O_RDONLY))
    if ARGUMENTS[1] == "before":
        time.sleep(max(0.0, ready_at - time.monotonic()))
else:
    urlopen("http://db:8000/", timeout=1).close()
    if ARGUMENTS == ["stale"]:
        if STATE.exists():
            time.sleep(5)
            STATE.unlink()
            sys.exit("ERROR the lock file is stale")
        STATE.touch()
Server(("", 8000), Handler).serve_forever()
