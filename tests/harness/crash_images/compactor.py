"""A store of three services: compactor.py api|archive|store DIRECTORY [MODE START_SECONDS].

The API sends each record to the archive and to the store. The store appends it to a table, and to several
indexes that a start ignores. A compaction rewrites all these files at once, in threads. The table's new
generation is committed in two steps, whose order is the mode:

correct     the segment gets its name, and then the head points to it
head-first  the head points to a segment that has no name yet; a crash in between loses the table

The store starts normally on any such files, but a restart takes START_SECONDS.
"""

import json
import os
import re
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPException
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.request import urlopen

ROLE, DIRECTORY, *OPTIONS = sys.argv[1:]
ROOT, LOCK = Path(DIRECTORY), threading.Lock()
INDEXES, PARTS = ("owner", "region", "status", "price", "label"), ("keys", "filter", "summary")


def write(path, mode, records):
    with path.open(mode) as file:
        for begin in range(0, len(records), 200):
            file.write("".join(f"\n{record:>30};" for record in records[begin : begin + 200]))
            file.flush()
        os.fsync(file.fileno())


def read(path):
    return [*map(int, re.findall(r"\n *(\d+);", path.read_text(errors="replace")))] if path.exists() else []


def sync_directory():
    descriptor = os.open(ROOT, os.O_RDONLY)
    os.fsync(descriptor)
    os.close(descriptor)


def publish(temporary, path):
    temporary.replace(path)
    sync_directory()


class Store:
    def __init__(self, mode, start_seconds):
        self.is_head_first = mode == "head-first"
        if any(ROOT.iterdir()):
            time.sleep(float(start_seconds))
        [self.generation] = read(ROOT / "head") or [0]
        self.records = read(self.locate("seg")) + read(self.locate("log"))
        self.locate("log").touch()
        sync_directory()

    def locate(self, suffix, offset=0):
        return ROOT / f"table.{self.generation + offset}.{suffix}"

    def add(self, record):
        write(self.locate("log"), "a", [record])
        with (ROOT / f"{INDEXES[record % len(INDEXES)]}.recent").open("a") as file:
            print(record, file=file)
        self.records.append(record)

    def compact(self):
        with ThreadPoolExecutor() as threads:
            jobs = [threads.submit(self.compact_index, name) for name in INDEXES]
            self.compact_table()
        for job in jobs:
            job.result()

    def compact_index(self, name):
        for part in PARTS:
            write(ROOT / f"{name}.{part}.new", "w", self.records)
            publish(ROOT / f"{name}.{part}.new", ROOT / f"{name}.{part}")
        (ROOT / f"{name}.recent").unlink(missing_ok=True)

    def compact_table(self):
        write(ROOT / "table.new", "w", self.records)
        write(self.locate("log", 1), "w", [])
        write(ROOT / "head.new", "w", [self.generation + 1])
        steps = [(ROOT / "table.new", self.locate("seg", 1)), (ROOT / "head.new", ROOT / "head")]
        for step in reversed(steps) if self.is_head_first else steps:
            publish(*step)
        self.generation += 1
        for suffix in ("seg", "log"):
            self.locate(suffix, -1).unlink(missing_ok=True)


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_POST(self):
        if ROLE == "api":
            try:
                for host in ("archive", "store"):
                    urlopen(f"http://{host}:8000{self.path}", b"", timeout=2).close()
            except (OSError, HTTPException):
                return self.respond(500, "failed")
        else:
            with LOCK:
                if ROLE == "archive":
                    write(ROOT / "archive", "a", [self.path[1:]])
                elif self.path == "/compact":
                    STORE.compact()
                else:
                    STORE.add(int(self.path[1:]))
        return self.respond(200, "ok")

    def do_GET(self):
        self.respond(200, STORE.records if ROLE == "store" else "ok")

    def respond(self, status, result):
        body = json.dumps(result).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *arguments):
        pass


class Server(ThreadingHTTPServer):
    request_queue_size = 128

    def handle_error(self, *arguments):
        """Ignore the connections that a fault has broken."""


if __name__ == "__main__":
    STORE = Store(*OPTIONS) if ROLE == "store" else None
    Server(("", 8000), Handler).serve_forever()
