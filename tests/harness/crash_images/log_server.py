"""A server that appends numbered rows to a log: log_server.py DIRECTORY PORT MODE [ADDRESS].

A row takes two writes, so a kill can tear it. In each mode, the first recovery shows all acknowledged rows.

correct    cuts off a torn row
reuses     also gives the last row's number to the next one, which replaces it
drops      acknowledges writes without storing them, once it has seen a torn row
buries     leaves a torn row in the log, so that the next recovery stops there
rewrites   cuts it off by writing the whole log again, in place
leftover   lets a compaction append to the file of an interrupted one
stamps     ends a long start-up by writing a file in place, and cannot start on an empty one
volatile   stores nothing

With an address, it also forwards each row to that server, and then marks it in the file `sent`.

hasty      marks a row before it forwards it
unsynced   never syncs the log
"""

import json
import os
import sys
import threading
import time
from contextlib import closing, suppress
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

DIRECTORY, PORT, MODE, *RECEIVERS = sys.argv[1:]
LOG, LOCK = Path(DIRECTORY, "log"), threading.Lock()


def sync(path):
    os.fsync(descriptor := os.open(path, os.O_RDONLY))
    os.close(descriptor)


def stamp():
    version = LOG.with_name("version")
    if version.exists() and not version.read_text():
        sys.exit("the version is missing")
    for name in "abcdefghijkl":
        LOG.with_name(name).write_text("started")
    version.write_text("1")


class Rows:
    def __init__(self):
        self.rows, size = [], 0
        LOG.touch()
        sync(DIRECTORY)
        data = LOG.read_bytes()
        with suppress(ValueError):
            for line in data.split(b"\n")[:-1]:
                self.rows.append(json.loads(line.decode()))
                size += len(line) + 1
        self.was_torn = size < len(data)
        self.number = len(self.rows) - (self.was_torn and MODE == "reuses")
        if self.was_torn and MODE == "rewrites":
            LOG.write_bytes(data[:size])
        elif self.was_torn and MODE != "buries":
            os.truncate(LOG, size)
        sync(LOG)

    def add(self, key, value):
        if self.was_torn and MODE == "drops":
            return
        if MODE != "volatile":
            line = json.dumps([key, value]).encode() + b"\n"
            with LOG.open("ab", buffering=0) as file:
                file.write(line[:4])
                file.write(line[4:])
            if MODE != "unsynced":
                sync(LOG)
        self.rows[self.number :] = [[key, value]]
        self.number = len(self.rows)

    def compact(self):
        with (new := LOG.with_name("compacted")).open("a" if MODE == "leftover" else "w") as file:
            file.writelines(json.dumps(row) + "\n" for row in self.rows)
        sync(new)
        new.replace(LOG)
        sync(DIRECTORY)


def forward():
    with LOG.with_name("sent").open("ab", buffering=0) as marks:
        while True:
            time.sleep(0.2)
            for key, value in ROWS.rows[marks.tell() :]:
                if MODE == "hasty":
                    marks.write(b".")
                    LOG.with_name("sending").write_text(key)
                with closing(HTTPConnection(RECEIVERS[0], int(PORT))) as connection:
                    connection.request("PUT", f"/rows/{key}", str(value))
                    connection.getresponse().read()
                if MODE != "hasty":
                    marks.write(b".")


class Handler(BaseHTTPRequestHandler):
    def respond(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        key, result = self.path.removeprefix("/rows/"), "ok"
        with LOCK:
            if self.command == "PUT":
                ROWS.add(key, json.loads(body))
            elif self.command == "POST":
                ROWS.compact()
            else:
                result = [value for name, value in ROWS.rows if name.startswith(key)]
        self.send_response(200)
        self.send_header("Content-Length", str(len(text := json.dumps(result))))
        self.end_headers()
        self.wfile.write(text.encode())

    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    do_GET = do_PUT = do_POST = respond  # noqa: N815

    def log_message(self, *arguments):
        pass


if __name__ == "__main__":
    ROWS = Rows()
    if MODE == "stamps":
        stamp()
    if RECEIVERS:
        threading.Thread(target=forward).start()
    ThreadingHTTPServer(("", int(PORT)), Handler).serve_forever()
