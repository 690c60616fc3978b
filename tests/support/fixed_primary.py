"""A three-node store that never fails over: n1 has the data, and the others forward to it."""

import http.client
import sqlite3
import sys
import threading
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

node, data = sys.argv[1:]
lock = threading.Lock()
db = sqlite3.connect(data + "/db", isolation_level=None, check_same_thread=False)
db.executescript("pragma journal_mode=wal; create table if not exists kv (key primary key, value)")


def perform(method, path, body):
    if path == "/leader":
        return 200, b"n1"
    if node != "n1":
        try:
            primary = http.client.HTTPConnection("n1", 8080, timeout=1)
            primary.request(method, path, body)
            response = primary.getresponse()
            return response.status, response.read()
        except (OSError, http.client.HTTPException):
            return 503, b"no primary"
    with lock:
        if method == "PUT":
            db.execute("replace into kv values (?, ?)", (path, body))
        row = db.execute("select value from kv where key = ?", (path,)).fetchone()
    return (200, row[0]) if row else (404, b"")


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        length = int(self.headers.get("Content-Length", 0))
        with suppress(OSError):
            body = self.rfile.read(length)
            if len(body) == length:
                status, body = perform(self.command, self.path, body)
                self.wfile.write(b"HTTP/1.0 %d X\r\nContent-Length: %d\r\n\r\n%s" % (status, len(body), body))

    def do_PUT(self):
        self.do_GET()


ThreadingHTTPServer.request_queue_size = 128
ThreadingHTTPServer(("", 8080), Handler).serve_forever()
