"""A key-value server that rewrites one file at each write: server.py DIRECTORY PORT MODE.

atomic     writes a new file, syncs it, renames it, and syncs the directory
in-place   empties the file first, and cannot start on an empty one
forgetful  does the same, but starts without data
unsynced   is atomic without the syncs, and starts without data on a damaged file
elsewhere  is atomic, but cannot start without a further file in the node's /dev/shm
ahead      is atomic, but refuses a state that is older than a count beside this script
mapped     is atomic, and also counts its writes in a mapped file
scratch    is like in-place, and also counts its writes in a mapped file
flagged    is like in-place, but meanwhile sets a flag in a mapped file, which makes it start from a copy
refused    is atomic, but exits if it cannot read a file's flags at its 20th save
careless   is atomic, but starts with wrong values and a warning if either of two markers is left
hanging    is atomic, but never serves if such a marker is left
exclusive  is atomic, but cannot write if the new file is left

Clients need a token that the server stores, and the file has its own absolute path.
"""

import fcntl
import json
import logging
import mmap
import os
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

MARKERS = "compaction", "backup"
FS_IOC_GETFLAGS = 0x80086601


def save():
    STATE["saves"] = STATE.get("saves", 0) + 1
    if MODE == "flagged":
        FILE.with_suffix(".copy").write_text(json.dumps(STATE))
        COUNTER[0] = 1
    target = FILE if MODE in ("in-place", "forgetful", "scratch", "flagged") else FILE.with_suffix(".new")
    with target.open("xb" if MODE == "exclusive" else "wb", buffering=0) as file:
        file.write(json.dumps(STATE).encode())
        if MODE != "unsynced":
            os.fsync(file.fileno())
    target.replace(FILE)
    if MODE == "refused" and STATE["saves"] == 20:
        try:
            fcntl.ioctl(DIRECTORY, FS_IOC_GETFLAGS, bytes(8))
        except OSError:
            os._exit(1)
    if MODE != "unsynced":
        os.fsync(DIRECTORY)
    if MODE == "ahead" and "token" in STATE:
        with Path(__file__).with_name(STATE["token"]).open("a") as count:
            count.write(".")
    for name in MARKERS if MODE in ("careless", "hanging") else ():
        FILE.with_name(name).touch()
        FILE.with_name(name).unlink()
    if MODE == "flagged":
        COUNTER[:] = bytes(len(COUNTER))
    if MODE in ("mapped", "scratch"):
        COUNTER[0] = (COUNTER[0] + 1) % 256


def load():
    marker = Path("/dev/shm/crash-images-marker")
    if not FILE.exists():
        marker.touch()
        return {"path": str(FILE)}
    if MODE == "elsewhere" and not marker.exists():
        sys.exit("the marker is missing")
    if MODE == "flagged" and any(FILE.with_name("counter").read_bytes()):
        return json.loads(FILE.with_suffix(".copy").read_bytes())
    try:
        state = json.loads(FILE.read_bytes())
    except ValueError:
        if MODE not in ("forgetful", "unsynced"):
            raise
        return {"path": str(FILE)}
    assert state["path"] == str(FILE)
    for name in (one for one in MARKERS if FILE.with_name(one).exists()):
        logging.basicConfig(format="%(asctime)s %(levelname)s %(message)s", datefmt="%F %T")
        logging.warning("the %s was interrupted", name)
        if MODE == "hanging":
            threading.Event().wait()
        return state | {key: "999" for key in state if key.startswith("/keys/")}
    # The workload's final phase, which no image has, makes one more write.
    if MODE == "ahead" and state["saves"] + 1 < Path(__file__).with_name(state["token"]).stat().st_size:
        sys.exit("the state is too old")
    return state


class Handler(BaseHTTPRequestHandler):
    def respond(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        with LOCK:
            if self.path == "/login":
                status, text = 200, json.dumps({"token": STATE.setdefault("token", os.urandom(8).hex())})
            elif STATE.get("token") not in (None, self.headers.get("Token")):
                status, text = 403, ""
            elif self.command == "PUT":
                STATE[self.path], status, text = body, 200, "ok"
            else:
                status, text = 200, STATE.get(self.path, "null")
            if self.command != "GET":
                save()
        self.send_response(status)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text.encode())

    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    do_GET = do_PUT = do_POST = respond  # noqa: N815

    def log_message(self, *arguments):
        pass


if __name__ == "__main__":
    FILE, MODE, LOCK = Path(sys.argv[1], "state.json"), sys.argv[3], threading.Lock()
    DIRECTORY, STATE = os.open(FILE.parent, os.O_RDONLY), load()
    if MODE in ("mapped", "scratch", "flagged"):
        descriptor = os.open(FILE.with_name("counter"), os.O_RDWR | os.O_CREAT)
        os.ftruncate(descriptor, 8)
        COUNTER = mmap.mmap(descriptor, 8)
    ThreadingHTTPServer(("", int(sys.argv[2])), Handler).serve_forever()
