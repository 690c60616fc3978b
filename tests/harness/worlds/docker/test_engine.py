"""The client of the engine, against a server that behaves as the engine does in a race."""

import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from splitbrain.harness.worlds.docker import engine

pytest.importorskip("docker")


def test_a_removal_that_the_engine_never_announces_ends_the_wait(monkeypatch):
    inspections = [(200, {"State": {"Status": "removing"}}), (404, {"message": "No such container"})]

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            status, body = (200, {"ApiVersion": "1.41"}) if self.path == "/version" else inspections.pop(0)
            self.send_response(status)
            self.end_headers()
            self.wfile.write(json.dumps(body).encode())

        def do_POST(self):
            self.send_response(200)
            self.end_headers()
            self.rfile.read()

    monkeypatch.setattr(engine, "_WAIT_SECONDS", 0.2)
    monkeypatch.setattr(engine.Engine, "_check_platform", lambda _: None)
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        monkeypatch.setenv("DOCKER_HOST", f"tcp://127.0.0.1:{server.server_port}")
        monkeypatch.setenv("no_proxy", "127.0.0.1")
        client = engine.Engine()
        client.await_removal("c")
        client.close()
        server.shutdown()
    assert inspections == []
