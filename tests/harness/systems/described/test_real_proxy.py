"""A replicated store behind a proxy, on real processes."""

import sys

import pytest

from tests.support.commands import SPLITBRAIN, get_only_run, run, run_test

pytestmark = pytest.mark.usefixtures("real_processes")

STORE = """
import socket, sys
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

values = {}

def is_reachable(peer):
    try:
        socket.create_connection((peer, 8080), 0.3).close()
    except OSError:
        return False
    return True

class Handler(BaseHTTPRequestHandler):
    def answer(self, body):
        if sys.argv[1] == "proxy":
            link = HTTPConnection("store-1", 8080, timeout=2)
            link.request(self.command, self.path, body)
            reply = link.getresponse()
            return reply.status, reply.read()
        if sum(map(is_reachable, ["store-1", "store-2", "store-3"])) < int(sys.argv[1]):
            return 503, b"a node is missing"
        if self.command == "PUT":
            values[self.path] = body
        return (200, values[self.path]) if self.path in values else (404, b"")

    def do_GET(self):
        status, body = self.answer(self.rfile.read(int(self.headers.get("Content-Length", 0))))
        self.send_response(status)
        self.end_headers()
        self.wfile.write(body)

    do_PUT = do_GET

ThreadingHTTPServer.request_queue_size = 128
ThreadingHTTPServer(("", 8080), Handler).serve_forever()
"""
SYSTEM = f"""
service.store = {{ command = "{sys.executable} store.py {{QUORUM}}", replicas = 3, port = 8080 }}
service.proxy.command = "{sys.executable} store.py proxy"
settings.QUORUM = 2
services = ["store"]
port = 8080
failover = "2s"
promises = ["register"]
[http]
via = "proxy"
fail = 503
read = {{ request = "GET /{{key}}", missing = 404 }}
write = {{ request = "PUT /{{key}}", body = "{{value}}" }}
"""
CUT = "--nemesis=partition:store-3[start=2 duration=3]", "--time-limit=6", "--rate=15"


@pytest.mark.parametrize(("quorum", "outcome"), [(2, "valid"), (3, "unknown")])
def test_the_majority_must_serve_through_the_proxy(tmp_path, quorum, outcome):
    (tmp_path / "store.py").write_text(STORE)
    (tmp_path / "s.toml").write_text(SYSTEM)
    document = run_test(tmp_path, "--system=s.toml", f"--setting=QUORUM={quorum}", *CUT)
    found = get_only_run(document)
    assert (found["outcome"], "although a majority" in found["summary"]) == (outcome, outcome == "unknown")
    assert "none sent via the minority (store-3)" in document["text"]
    assert "0 of 0" not in document["text"]


def test_a_warning_about_the_file_is_shown_once(tmp_path):
    rest = SYSTEM[SYSTEM.index("promises") :].replace('via = "proxy"', "")
    unused = 'create = { request = "POST /{key}", body = "{new}" }\n'
    (tmp_path / "s.toml").write_text('command = "true"\nnodes = 1\nport = 8080\n' + rest + unused)
    done = run([*SPLITBRAIN, "test", "--system=s.toml", "--collect-only"], tmp_path)
    assert (done.returncode, done.stderr.count("warning: s.toml: http.create: it is used only")) == (0, 1)
