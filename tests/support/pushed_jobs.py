"""A broker that pushes each job to a worker, which only listens.

    pushed_jobs.py broker DIRECTORY | correct | waits | caches | list

The worker `waits` has no timeout, and `caches` resolves the broker's name only once.
"""

import os
import socket
import sys
import threading
import time
from contextlib import suppress
from functools import cache
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

TRAFFIC = """
requests_to = ["broker"]
port = 8080
rate = 5
operations.job = { request = "POST /{id}" }
checks.within = "8s"
checks.done = { service = "worker", command = "cat done", at_least_once = "job" }
"""


def run_worker(flaw):
    resolve = cache(socket.gethostbyname) if flaw == "caches" else socket.gethostbyname
    timeout = None if flaw == "waits" else 1
    seen = set()
    with open("done", "ab", 0) as done:
        while True:
            with suppress(OSError), socket.create_connection((resolve("broker"), 9000), timeout) as broker:
                for line in broker.makefile("rb"):
                    if line not in seen:
                        seen.add(line)
                        done.write(line)
            time.sleep(0.1)


def run_broker(directory):
    path = Path(directory, "jobs")
    jobs = os.open(path, os.O_CREAT | os.O_WRONLY | os.O_APPEND)
    os.fsync(os.open(directory, os.O_RDONLY))

    class Api(BaseHTTPRequestHandler):
        def do_POST(self):
            os.write(jobs, f"\n{self.path[1:]}\n".encode())
            os.fsync(jobs)
            self.send_response(204)
            self.end_headers()

    def push(worker):
        with suppress(OSError), worker, path.open("rb") as log:
            while True:
                worker.sendall(log.read())
                time.sleep(0.05)

    listener = socket.create_server(("", 9000))
    threading.Thread(target=ThreadingHTTPServer(("", 8080), Api).serve_forever).start()
    while True:
        threading.Thread(target=push, args=[listener.accept()[0]]).start()


if __name__ == "__main__":
    match sys.argv[1]:
        case "broker":
            run_broker(sys.argv[2])
        case "list":
            print(Path("done").read_text())
        case flaw:
            run_worker(flaw)
