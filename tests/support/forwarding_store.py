"""A store whose followers forward every request to the primary, so that clients never see their copies.

Usage: forwarding_store.py DATA PORT ADDRESS PRIMARY MODE. A follower keeps its copy in memory, and fetches
the primary's log. After a restart, the mode `skips` leaves out the old entries, and `slow` waits first.
With the only argument `client`, this is a client program for that store, on the port 8080.
"""

import json
import sys
import threading
import time
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

SLOW_SECONDS = 5
log, copy, lock = [], {}, threading.Lock()


def send(address, port, method, path, body=None):
    with closing(HTTPConnection(address, port, timeout=2)) as connection:
        connection.request(method, path, body)
        response = connection.getresponse()
        return response.status, response.read().decode()


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        _, kind, key = self.path.split("/", 2)
        body = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        if kind != "local" and self.server.primary:
            status, text = send(self.server.primary, self.server.server_port, self.command, self.path, body)
        else:
            with lock:
                status, text = self.perform(kind, key, body)
        self.send_response(status)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text.encode())

    def do_PUT(self):
        self.do_GET()

    def perform(self, kind, key, body):
        if self.command == "PUT":
            log.append((key, body))
            copy[key] = body
            return 200, ""
        if kind == "log":
            return 200, json.dumps(log[int(key) :])
        return (200, copy[key]) if key in copy else (404, "")

    def log_message(self, *arguments):
        pass


def follow(primary, port, mode):
    position = 0
    time.sleep(SLOW_SECONDS * (mode == "slow"))
    while True:
        with suppress(OSError, HTTPException):
            entries = json.loads(send(primary, port, "GET", f"/log/{position}")[1])
            if position or mode != "skips":
                copy.update(entries)
            position += len(entries)
        time.sleep(0.05)


def serve(data, port, address, primary, mode):
    marker = Path(data, "started")
    mode = mode if marker.exists() else "sound"
    marker.touch()
    ThreadingHTTPServer.request_queue_size = 128
    server = ThreadingHTTPServer((address, int(port)), Handler)
    server.primary = None if primary == address else primary
    if server.primary:
        threading.Thread(target=follow, args=(primary, int(port), mode), daemon=True).start()
    server.serve_forever()


def answer(request):
    function, response = request["f"], {"type": "info"}
    if function in ("read", "read_local", "write"):
        path = f"/{'local' if function == 'read_local' else 'key'}/{request['key']}"
        method, body = ("PUT", str(request["value"])) if function == "write" else ("GET", None)
        with suppress(OSError, HTTPException):
            text = send(request["address"], 8080, method, path, body)[1]
            response = {"type": "ok", "value": int(text) if text else None}
    with lock:
        print(json.dumps({"id": request["id"], **response}), flush=True)


def run_client():
    print(json.dumps({"functions": ["read", "write", "read_local"]}), flush=True)
    for line in sys.stdin:
        threading.Thread(target=answer, args=(json.loads(line),)).start()


if __name__ == "__main__":
    if sys.argv[1:] == ["client"]:
        run_client()
    else:
        serve(*sys.argv[1:])
