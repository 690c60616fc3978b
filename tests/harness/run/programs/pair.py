"""Three nodes with one primary and no quorum. A backup takes over after TIMEOUT seconds of silence.

Bug: an isolated primary goes on accepting writes, so a long partition gives two primaries.
usage: pair.py ME PEERS TIMEOUT
"""

import json
import sys
import threading
import time
import urllib.request
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

me, peers, timeout = sys.argv[1], sys.argv[2].split(","), float(sys.argv[3])
state = {"epoch": 0, "primary": peers[0], "heard": time.monotonic()}
data, lock = {}, threading.Lock()


def call(node, method, path, body=None):
    request = urllib.request.Request(f"http://{node}:8080{path}", json.dumps(body).encode(), method=method)
    return json.load(urllib.request.urlopen(request, timeout=1))


def beat(peer):
    while time.sleep(0.3) is None:
        if state["primary"] == me:
            try:
                call(peer, "POST", "/beat", [state["epoch"], me, dict(data)])
            except OSError:
                pass
        elif time.monotonic() - state["heard"] > timeout + peers.index(me):
            state.update(epoch=state["epoch"] + 1, primary=me)
            print("took over", flush=True)


class Handler(BaseHTTPRequestHandler):
    def serve(self):
        body = json.loads(self.rfile.read(int(self.headers.get("Content-Length", 0))) or "null")
        status, value = 200, "ok"
        if self.path == "/beat":
            if body[0] >= state["epoch"]:
                state.update(epoch=body[0], primary=body[1], heard=time.monotonic())
                data.clear()
                data.update(body[2])
        elif self.path == "/primary":
            value = state["primary"]
        elif state["primary"] != me:
            try:
                value = call(state["primary"], self.command, self.path, body)
            except OSError:
                status, value = 503, "primary unreachable"
        elif self.command == "PUT":
            data[self.path] = body
        else:
            value = data.get(self.path)
        reply = json.dumps(value).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(reply)))
        self.end_headers()
        self.wfile.write(reply)

    do_GET = do_PUT = do_POST = serve  # noqa: N815

    def log_message(self, *_):
        pass


for peer in set(peers) - {me}:
    threading.Thread(target=beat, args=[peer], daemon=True).start()
ThreadingHTTPServer.request_queue_size = 128
ThreadingHTTPServer.handle_error = lambda *_: None
ThreadingHTTPServer(("0.0.0.0", 8080), Handler).serve_forever()
