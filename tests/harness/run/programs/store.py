"""A key-value server that is correct unless it is given a bug.

usage: store.py DIRECTORY [forgets | wedges]
"""

import json
import os
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import urlparse

path, bug = os.path.join(sys.argv[1], "journal"), (sys.argv[2:] or [""])[0]
restarted, lock, data = os.path.exists(path), threading.Lock(), {}
if restarted and bug != "forgets":
    for line in Path(path).read_text(errors="replace").splitlines():
        try:
            data.update(json.loads(line))
        except ValueError:
            pass
journal = open(path, "a")  # noqa: SIM115
journal.write("\n")
journal.flush()
os.fsync(journal.fileno())
os.fsync(os.open(sys.argv[1], os.O_RDONLY))
wedged = False


def put(key, value):
    journal.write(json.dumps({key: value}) + "\n")
    journal.flush()
    os.fsync(journal.fileno())
    data[key] = value


def watch():
    """After a freeze of over a second, refuse everything until the next start."""
    global wedged
    while True:
        before = time.monotonic()
        time.sleep(0.1)
        wedged |= time.monotonic() - before > 1


class Handler(BaseHTTPRequestHandler):
    def reply(self, status, value=None):
        body = json.dumps(value).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def serve(self):
        url = urlparse(self.path)
        _, kind, key = url.path.split("/", 2)
        body = json.loads(self.rfile.read(int(self.headers.get("Content-Length", 0))) or "null")
        with lock:
            if wedged:
                answer = 503, "lease lost"
            elif kind == "keys" and self.command == "PUT":
                put(key, body)
                answer = 200, "stored"
            elif kind == "keys":
                value = data.get(key)
                answer = (404, None) if value is None else (200, value)
            else:
                answer = 200, [value for name, value in data.items() if name.startswith(key)]
        self.reply(*answer)

    do_GET = do_PUT = do_POST = serve  # noqa: N815

    def log_message(self, *_):
        pass


if bug == "wedges":
    threading.Thread(target=watch, daemon=True).start()
ThreadingHTTPServer.request_queue_size = 128
ThreadingHTTPServer.handle_error = lambda *_: None
ThreadingHTTPServer(("0.0.0.0", 8080), Handler).serve_forever()
