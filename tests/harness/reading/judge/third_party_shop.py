"""An API that stores IDs in a database. Each has a mode, which shows after the database's first restart."""

import os
import sys
import time
import urllib.request
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

role, mode, data, *upstream = sys.argv[1:]
IDS, STARTED = Path(data, "ids"), Path(data, "started")
is_stuck, is_first_start = False, not STARTED.exists()


def sync(path):
    descriptor = os.open(path, os.O_RDONLY)
    os.fsync(descriptor)
    os.close(descriptor)


def serve_from_file(method, path):
    if method == "POST":
        with IDS.open("a") as file:
            file.write(f"\n{path[1:]}.\n")
        sync(IDS)
        if mode == "crashes" and is_first_start and len(IDS.read_text().split()) >= 10:
            os._exit(1)
    return "\n".join(line[:-1] for line in IDS.read_text().split() if line.endswith(".")).encode()


def serve_from_upstream(method, path):
    global is_stuck
    if is_stuck:
        raise OSError("the connection is gone")
    try:
        request = urllib.request.Request(f"http://{upstream[0]}:8080{path}", method=method)
        return urllib.request.urlopen(request, timeout=2).read()
    except OSError:
        is_stuck = mode == "stuck"
        if role == "worker":
            time.sleep(0.5)  # so that the database's exit is seen first
        if mode == "exits" or role == "worker":
            os._exit(1)
        raise


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        try:
            status, body = (
                200,
                (serve_from_upstream if upstream else serve_from_file)(self.command, self.path),
            )
        except OSError:
            status, body = 503, b""
        self.send_response(status)
        self.end_headers()
        self.wfile.write(body)

    def do_POST(self):
        if mode == "audits":
            serve_from_file("POST", self.path)
        self.do_GET()

    def log_message(self, *_):
        pass


if mode == "shouts":
    print("ALARM", flush=True)
if role == "worker":
    if STARTED.exists() and mode == "stuck":
        sys.exit("FATAL: the last job is half done")
    STARTED.touch()
    while True:
        serve_from_upstream("GET", "/")
        time.sleep(0.02)
if role == "db":
    if STARTED.exists() and mode == "refuses":
        sys.exit("FATAL: lock file is empty")
    if STARTED.exists() and mode == "hangs":
        time.sleep(3600)
    if mode == "forgets":
        IDS.unlink(missing_ok=True)
    IDS.touch()
    STARTED.touch()
    sync(data)
ThreadingHTTPServer(("", 8080), Handler).serve_forever()
