"""A linearizable store whose nodes never talk: they share the directory that is their argument."""

import sys
import uuid
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from socketserver import TCPServer

REQUESTS = """
port = 8080
promises = ["register"]
[http]
read = { request = "GET /{key}", missing = 404 }
write = { request = "PUT /{key}", body = "{value}" }
"""


class Handler(BaseHTTPRequestHandler):
    @property
    def file(self):
        return Path(sys.argv[1], self.path.encode().hex())

    def do_GET(self):
        self.respond(*((200, self.file.read_bytes()) if self.file.exists() else (404, b"")))

    def do_PUT(self):
        new = self.file.with_name(f".{uuid.uuid4()}")
        new.write_bytes(self.rfile.read(int(self.headers["Content-Length"])))
        new.replace(self.file)
        self.respond(200, b"")

    def respond(self, status, body):
        self.send_response_only(status)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("Connection", "close")
        self.end_headers()
        self.wfile.write(body)


class Server(ThreadingHTTPServer):
    request_queue_size = 64
    server_bind = TCPServer.server_bind  # without a DNS lookup


if __name__ == "__main__":
    Server(("", 8080), Handler).serve_forever()
