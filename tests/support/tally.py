"""A server of durable counters. Tests plant bugs in a copy by changing its constants."""

import json
import os
import random
import signal
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from socketserver import TCPServer

FORGETS_AT_RESTART = 0.0
"""The share of clusters that do."""
FORGETS_AFTER_PAUSE = False
EXITS_AT_RESTART = False
WRITES_IN_PLACE = False
OFFSET = 0

SYSTEM_FILE = """
command = "python3 -S {here}/tally.py {data}"
nodes = 1
port = 8080
promises = ["counter"]
[http]
add = { request = "POST /{key}", body = "{amount}" }
read_counter_value = { request = "GET /{key}" }
"""


def load():
    if not FILE.exists():
        return {"forgets": random.random() < FORGETS_AT_RESTART}
    if EXITS_AT_RESTART:
        raise RuntimeError("the lock is held")
    saved = json.loads(FILE.read_text())
    return {"forgets": True} if saved.get("forgets") else saved


def save():
    new = FILE if WRITES_IN_PLACE else FILE.with_suffix(".new")
    new.write_text(json.dumps(STATE))
    if new != FILE:
        os.replace(new, FILE)


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        value = STATE.get(self.path, 0)
        self.respond(value + OFFSET if value > 20 else value)

    def do_POST(self):
        STATE[self.path] = STATE.get(self.path, 0) + int(self.rfile.read(int(self.headers["Content-Length"])))
        save()
        self.respond("")

    def respond(self, value):
        self.wfile.write(f"HTTP/1.0 200 OK\r\nContent-Length: {len(str(value))}\r\n\r\n{value}".encode())


class Server(HTTPServer):
    request_queue_size = 64
    server_bind = TCPServer.server_bind  # without a DNS lookup


if __name__ == "__main__":
    FILE = Path(sys.argv[1], "counters.json")
    STATE = load()
    if FORGETS_AFTER_PAUSE:
        signal.signal(signal.SIGCONT, lambda *_: STATE.clear())
    Server(("", 8080), Handler).serve_forever()
