"""A forwarder with a spool on disk, and its receiver: forwarder.py DIRECTORY PORT MODE [RECEIVER].

The forwarder syncs each record before it acknowledges it. It empties the spool once all is delivered. While
more than a batch waits, it removes each delivered batch from the spool:

correct    by replacing the file
in-place   by truncating the file, and writing the rest again

The receiver has these modes:

durable    syncs each batch
buffered   keeps its latest 150 records only in memory
volatile   writes no file
"""

import json
import os
import re
import sys
import threading
import time
from http.client import HTTPException
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.request import urlopen

DIRECTORY, PORT, MODE, *RECEIVERS = sys.argv[1:]
SPOOL, LOCK = Path(DIRECTORY, "spool"), threading.Lock()
BATCH, BUFFERED = 200, 150


def write_records(path, mode, records):
    with path.open(mode) as file:
        file.write("".join(f"\n{record};" for record in records))
        file.flush()
        os.fsync(file.fileno())


def sync_directory():
    descriptor = os.open(DIRECTORY, os.O_RDONLY)
    os.fsync(descriptor)
    os.close(descriptor)


def forward():
    delivered = 0
    while True:
        time.sleep(0.2)
        batch = RECORDS[delivered : delivered + BATCH]
        try:
            if batch:
                urlopen(f"http://{RECEIVERS[0]}:{PORT}/", json.dumps(batch).encode(), timeout=1).close()
        except (OSError, HTTPException):
            continue
        delivered += len(batch)
        with LOCK:
            if len(batch) == BATCH or 0 < delivered == len(RECORDS):
                del RECORDS[:delivered]
                delivered = 0
                rewrite_spool()


def rewrite_spool():
    if MODE == "in-place" or not RECORDS:
        write_records(SPOOL, "w", RECORDS)
    else:
        write_records(SPOOL.with_name("rest"), "w", RECORDS)
        SPOOL.with_name("rest").replace(SPOOL)
        sync_directory()


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        records = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        with LOCK:
            if MODE == "buffered":
                BUFFER.extend(records)
                write_records(SPOOL, "a", BUFFER[:-BUFFERED])
                del BUFFER[:-BUFFERED]
            elif MODE != "volatile":
                write_records(SPOOL, "a", records)
            RECORDS.extend(records)
        self.respond("ok")

    def do_GET(self):
        self.respond(RECORDS)

    def respond(self, result):
        body = json.dumps(result).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def log_message(self, *arguments):
        pass


class Server(ThreadingHTTPServer):
    def handle_error(self, *arguments):
        """Ignore the connections that a fault has broken."""


if __name__ == "__main__":
    RECORDS, BUFFER = [], []
    if MODE != "volatile":
        SPOOL.touch()
        sync_directory()
        RECORDS += map(int, re.findall(r"\n(\d+);", SPOOL.read_text(errors="replace")))
    if RECEIVERS:
        threading.Thread(target=forward, daemon=True).start()
    Server(("", int(PORT)), Handler).serve_forever()
