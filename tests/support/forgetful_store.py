"""A set of IDs in a file. Its arguments name the faults that make it lose them: kill, pause or power."""

import json
import os
import signal
import sys
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import TCPServer

KEY = "missing-ids:stored"


def write_system_file(directory, *weaknesses):
    (directory / "app.toml").write_text(f"""
command = "{sys.executable} -IS {__file__} {{data}} {" ".join(weaknesses)}"
nodes = 1
port = 8080
rate = 20
[operations]
add = {{ request = "POST /{{id}}" }}
[checks]
within = "1s"
stored = {{ request = "GET /", at_least_once = "add" }}
""")


def write_entry(directory, needs, *, keys=(KEY,), status="open", system="../../app.toml"):
    entry = directory / "kept-failures" / "forgets"
    entry.mkdir(parents=True, exist_ok=True)
    fields = {"status": status, "reason": "See ticket 412.", "system": system, "keys": keys, "needs": needs}
    (entry / "failure.toml").write_text("".join(f"{key} = {json.dumps(fields[key])}\n" for key in fields))


def forget(*_):
    """Lose every other ID."""
    Path("ids").write_text(" ".join(Path("ids").read_text().split()[::2]))


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.respond([int(word) for word in Path("ids").read_text().split() if word.isdigit()])

    def do_POST(self):
        with Path("ids").open("ab", buffering=0) as file:
            file.write(f" {self.path[1:]} ".encode())
            if "power" not in sys.argv:
                os.fsync(file.fileno())
        self.respond("ok")

    def respond(self, value):
        body = json.dumps(value).encode()
        self.wfile.write(
            b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%b" % (len(body), body)
        )


class Server(TCPServer):
    request_queue_size = 64
    allow_reuse_address = True

    def handle_error(self, request, client_address):
        """Log no stack trace for a client that has given up."""


if __name__ == "__main__":
    os.chdir(sys.argv[1])
    Path("ids").touch()
    if "kill" in sys.argv:
        forget()
    os.fsync(os.open(".", os.O_RDONLY))
    if "pause" in sys.argv:
        signal.signal(signal.SIGCONT, forget)
    Server(("", 8080), Handler).serve_forever()
