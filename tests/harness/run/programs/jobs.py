"""An API that queues orders in Redis, and a worker that ships them.

usage: jobs.py api | worker | stuck-worker
stuck-worker has a bug: after one error from Redis, it never works again.
"""

import socket
import sys
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


def redis(*words):
    with socket.create_connection(("queue", 6379), 2) as connection:
        body = "".join(f"${len(str(word))}\r\n{word}\r\n" for word in words)
        connection.sendall(f"*{len(words)}\r\n{body}".encode())
        lines = connection.makefile()
        first = lines.readline().strip()
        if not first or first[0] == "-":
            raise OSError(first)
        count = int(first[1:]) if first[0] == "*" else 0
        return [lines.readline() and lines.readline().strip() for _ in range(count)]


class Api(BaseHTTPRequestHandler):
    def do_POST(self):
        try:
            redis("ZADD", "due", 0, self.path.split("/")[-1])
            status = 201
        except OSError:
            status = 503
        self.send_response(status)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_):
        pass


if sys.argv[1] == "api":
    ThreadingHTTPServer(("0.0.0.0", 8080), Api).serve_forever()
while True:
    try:
        jobs = redis("ZRANGEBYSCORE", "due", 0, time.time(), "LIMIT", 0, 50)
        time.sleep(0.3)
        for job in jobs:
            redis("SADD", "shipped", job)
            redis("ZREM", "due", job)
    except OSError as error:
        print("redis:", error, flush=True)
        time.sleep(1e6 if sys.argv[1] == "stuck-worker" else 0.2)
