"""An API, a durable queue and a worker. The service that STUCK names never reconnects to the queue."""

import os
import sys
import threading
import time
from http.client import HTTPConnection, HTTPException
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

ROLE, DATA = sys.argv[1], Path(sys.argv[2])
has_connected, is_stuck = threading.Event(), threading.Event()


def call(method, path):
    """Return the queue's response, or None."""
    if is_stuck.is_set():
        return None
    connection = HTTPConnection("queue", 8080, timeout=5)
    try:
        connection.request(method, path)
        body = connection.getresponse().read().decode()
    except (OSError, HTTPException):
        if has_connected.is_set() and os.environ["STUCK"] == ROLE:
            print("lost the <queue>, giving up", flush=True)
            is_stuck.set()
        return None
    finally:
        connection.close()
    has_connected.set()
    return body


class Handler(BaseHTTPRequestHandler):
    def respond(self, body):
        self.send_response(500 if body is None else 200)
        self.send_header("Content-Length", str(len(body or "")))
        self.end_headers()
        self.wfile.write((body or "").encode())

    def do_POST(self):
        if ROLE == "api":
            return self.respond(call("POST", self.path))
        _, name, job = self.path.split("/")
        with (DATA / name).open("a") as file:
            file.write(f"{job}\n")
        return self.respond("")

    def do_GET(self):
        jobs, done = ({*(DATA / name).read_text().split()} for name in ("jobs", "done"))
        self.respond(" ".join(sorted(jobs - done)))

    def log_message(self, *arguments):
        pass


while ROLE == "worker":
    for job in (call("GET", "/") or "").split():
        call("POST", f"/done/{job}")
    time.sleep(0.05)
for name in ("jobs", "done"):
    (DATA / name).touch()
HTTPServer(("", 8080), Handler).serve_forever()
