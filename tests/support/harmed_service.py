"""An API in front of a store, with one habit that a failure of the store sets off.

    python harmed_service.py store|HABIT DATA

`benchmarks.harms` says which habits are bugs. None of them loses data.
"""

import os
import random
import signal
import socket
import socketserver
import subprocess
import sys
import threading
import time
from contextlib import suppress
from pathlib import Path

SYSTEM_FILE = """
requests_to = ["api"]
port = 8080
rate = 20
grace = "2s"
service.db = {{ command = "{program} store {{data}}", port = 8080 }}
service.api.command = "{program} {habit} {{data}}"
operations.order = {{ request = "POST /{{id}}" }}
checks.within = "1s"
checks.orders = {{ request = "GET /", exactly_once = "order" }}
"""


def write_system_file(directory, habit, more=""):
    """Write the system file of the application with this habit, and return its path."""
    (directory / "service.py").write_text(Path(__file__).read_text())
    path = directory / f"{habit}.toml"
    path.write_text(SYSTEM_FILE.format(program=f"'{sys.executable}' -IS service.py", habit=habit) + more)
    return path


def spawn(function, *arguments):
    threading.Thread(target=function, args=arguments, daemon=True).start()


def spin(seconds=1e9, until=lambda: False):
    end = time.monotonic() + seconds
    while time.monotonic() < end and not until():
        pass


def poll_closed_socket():
    ours, theirs = socket.socketpair()
    theirs.close()
    while not ours.recv(1):
        pass


def work_periodically():
    while True:
        spin(0.4)
        time.sleep(1.6)


def linger(seconds):
    with socket.socket():
        time.sleep(seconds)


class Store:
    def __init__(self, data):
        self.path = data / "orders"
        self.file = self.path.open("ab", buffering=0)

    def respond(self, method, path):
        if method == b"POST":
            self.file.write(path[1:] + b"\n")
            return b"1"
        return b"[" + b",".join(self.path.read_bytes().split()) + b"]"


class Api:
    def __init__(self, habit, data):
        self.habit, self.data = habit, data
        self.is_restarted = (data / "started").exists()
        (data / "started").touch()
        self.is_store_down = False
        self.outages = self.orders = 0
        self.recovered_at = -1e9
        self.kept = []
        signal.signal(signal.SIGTERM, lambda *_: self.on_stop_signal())
        match habit:
            case "spins-after-restart" if self.is_restarted:
                spawn(spin)
            case "busy-start":
                spin(1.5)
            case "always-busy":
                spawn(spin)

    def respond(self, method, path):
        time.sleep(self.choose_delay())
        try:
            with socket.create_connection(("db", 8080), timeout=0.7) as store, store.makefile("rb") as reply:
                store.sendall(b"%s %s HTTP/1.0\r\n\r\n" % (method, path))
                _, body = reply.read().split(b"\r\n\r\n")
        except (OSError, ValueError):
            if self.orders:
                self.on_error()
            return None
        self.orders += method == b"POST"
        if self.habit == "opens-data-files" and self.orders % 8 == 0:
            self.kept.append(os.open(self.data, os.O_RDONLY))
        if self.is_store_down:
            self.is_store_down, self.recovered_at = False, time.monotonic()
            self.on_recovery()
        return body

    def choose_delay(self):
        is_hurt, age = self.outages > 0, time.monotonic() - self.recovered_at
        delays = {
            "slow-path": 1.0 if is_hurt else 0.015,
            "23-times-slower": 0.23 if is_hurt else 0.01,
            "slightly-slow": 0.08 if is_hurt else 0,
            "slow-third": 0.4 if is_hurt and random.random() < 1 / 3 else 0,
            "slower-each-time": 0.1 * self.outages,
            "slow-after-restart": 0.2 if self.is_restarted else 0,
            "slow-and-erratic": random.uniform(0.1, 0.5) if is_hurt else 0.005,
            "cold-cache": 0.3 if age < 2 else 0.005,
            "long-cold-cache": 0.3 if age < 7 else 0.005,
            "draining-queue": max(0, 0.6 - 0.1 * age),
            "always-slow": 0.25,
            "steady-slow-tail": 0.3 if random.random() < 0.15 else 0,
            "growing-table": 0.0005 * self.orders,
            "slow-during-fault": 0.4 if self.is_store_down else 0,
        }
        return delays.get(self.habit, 0)

    def on_error(self):
        if not self.is_store_down:
            self.is_store_down = True
            self.outages += 1
            self.on_outage()
        match self.habit:
            case "leaks-sockets":
                self.kept.append(socket.socket())
            case "leaks-threads":
                spawn(time.sleep, 1e6)
            case "pool-fills-once" if len(self.kept) < 32:
                self.kept.append(socket.socket())
                spawn(time.sleep, 1e6)
            case "lingering-threads":
                spawn(linger, 2)
            case "long-lingering-threads":
                spawn(linger, 6)

    def on_outage(self):
        match self.habit, self.outages:
            case "spins", 1:
                spawn(spin)
            case "polls-closed-socket", 1:
                spawn(poll_closed_socket)
            case "child-spins", 1:
                self.kept.append(subprocess.Popen(["sh", "-c", "while :; do :; done"]))
            case "spins-during-fault", _:
                spawn(spin, 1e9, lambda: not self.is_store_down)
            case "periodic-work", 1:
                spawn(work_periodically)

    def on_recovery(self):
        match self.habit:
            case "backlog":
                spawn(spin, 1.5)
            case "long-backlog":
                spawn(spin, 5)
            case "leaks-pools":
                self.kept += [socket.socket() for _ in range(8)]
            case "replaces-pool":
                self.kept = [socket.socket() for _ in range(8)]
            case "leaks-one-thread":
                spawn(time.sleep, 1e6)
            case "leaks-processes":
                self.kept += [subprocess.Popen(["sleep", "1000"]) for _ in range(5)]

    def on_stop_signal(self):
        match self.habit:
            case "ignores-stop":
                return
            case "stop-deadlocks":
                threading.Event().wait()
            case "stop-outlasts-grace":
                time.sleep(5)
            case "slow-stop":
                time.sleep(1)
        os._exit(1 if self.habit == "stop-exits-with-1" else 0)


class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        with suppress(OSError, ValueError):
            method, path, _ = self.rfile.readline().split()
            while self.rfile.readline().strip():
                pass
            body = self.server.service.respond(method, path)
            status = b"503 Unavailable" if body is None else b"200 OK"
            self.wfile.write(b"HTTP/1.0 %s\r\n\r\n%s" % (status, body or b""))


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True
    request_queue_size = 256

    def __init__(self, habit, data):
        self.service = Store(data) if habit == "store" else Api(habit, data)
        super().__init__(("", 8080), Handler)


if __name__ == "__main__":
    Server(sys.argv[1], Path(sys.argv[2])).serve_forever()
