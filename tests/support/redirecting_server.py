"""A server for a test's own clients. It answers with its host's name, on the ports 80 and 8080.

`GET /address/NODE/PORT` redirects to a node's own address, and `GET /name/NODE/PORT` to its name.
Port 7 echoes.
"""

import socket
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from socketserver import BaseRequestHandler, ThreadingTCPServer


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        body = socket.gethostname().encode()
        match self.path.split("/")[1:]:
            case [("address" | "name") as kind, host, port]:
                self.send_response_only(307)
                host = socket.gethostbyname(host) if kind == "address" else host
                self.send_header("Location", f"http://{host}:{port}/")
            case _:
                self.send_response_only(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


class Echo(BaseRequestHandler):
    def handle(self):
        while data := self.request.recv(1 << 16):
            self.request.sendall(data)


ThreadingTCPServer.request_queue_size, ThreadingTCPServer.allow_reuse_address = 128, True
for server in (ThreadingTCPServer(("", 7), Echo), ThreadingHTTPServer(("", 80), Handler)):
    threading.Thread(target=server.serve_forever, daemon=True).start()
ThreadingHTTPServer(("", 8080), Handler).serve_forever()
