"""A system file's first test sends the `Host` header that the file sets, and names what had no effect."""

import re
import shlex

import pytest

from splitbrain.harness.systems.described.file import read_description
from tests.support.commands import get_only_run, run_test

SERVER = """
import json, os, sys
from http.server import BaseHTTPRequestHandler, HTTPServer
os.chdir(sys.argv[1])
class Handler(BaseHTTPRequestHandler):
    def respond(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        status, lines = 200, []
        if self.path != "/health" and self.headers["Host"] != sys.argv[2]:
            status = 403
        elif self.path == "/snapshot":
            status = 202
        elif self.command == "PUT":
            os.symlink(body, self.path[1:])
        else:
            keys = [key for key in os.listdir() if key.startswith(self.path.partition("=")[2])]
            lines = [json.dumps({"item": int(os.readlink(key))}) + "\\n" for key in keys]
        body = "".join(lines).encode()
        head = b"HTTP/1.1 %d X\\r\\nConnection: close\\r\\nContent-Length: %d\\r\\n\\r\\n"
        self.wfile.write(head % (status, len(body)) + body)
    do_GET = do_PUT = do_POST = respond
HTTPServer.request_queue_size = 64
HTTPServer(("", 8080), Handler).serve_forever()
"""
FILE = """
command = "python3 -S bag.py {data} {HOST}"
ready = { request = "GET /health" }
nodes = 1
port = 8080
rate = 30
promises = ["set"]
settings.HOST = ["n1:8080"]
maintenance.snapshot = { request = "POST /snapshot" }

[http]
write = { request = "PUT /{key}", body = "{value}" }
scan = { request = "GET /?prefix={prefix}", value = "*.item?" }
"""


@pytest.fixture
def project(tmp_path):
    (tmp_path / "bag.py").write_text(SERVER)
    (tmp_path / "bag.toml").write_text(FILE)
    return tmp_path


def test_the_first_test_prints_the_command_that_tries_the_other_actions(project):
    first = run_test(project, "--system=bag.toml", "--time-limit=1")
    assert get_only_run(first)["outcome"] == "valid"
    note = r"maintenance.snapshot of bag.toml never ran; try that with `splitbrain test (.*?)`"
    options = shlex.split(re.search(note, first["text"])[1])
    second = run_test(project, *options, "--time-limit=3", "--interval=0.5")
    assert get_only_run(second)["outcome"] == "valid", second["text"]
    assert "never ran" not in second["text"]


def test_a_server_that_rejects_the_port_needs_a_header(project):
    options = ["--system=bag.toml", "--time-limit=1", "--setting=HOST=n1"]
    found = get_only_run(run_test(project, *options))
    assert found["outcome"] == "setup failed"
    assert "unexpected response 403" in found["summary"]
    (project / "bag.toml").write_text(FILE + 'headers = { Host = "{node}" }\n')
    assert get_only_run(run_test(project, *options))["outcome"] == "valid"


CALL = 'http.read = { call = "read" }\n'
REQUEST = 'http.read = { request = "GET /{key}" }\n'
VERSION = 'version = { request = "GET /version" }\n'


@pytest.mark.parametrize(
    ("text", "keys"),
    [
        (CALL + 'http.redirect = "0 not leader"', ["http.redirect"]),
        (CALL + VERSION + "http.fail = 503", ["http.fail"]),
        (CALL + 'http.headers.Accept = "*/*"\ntls = true', ["http.headers", "tls"]),
        (CALL + VERSION + 'http.headers.Accept = "*/*"\ntls = true', []),
        (REQUEST + "http.fail = 503\nhttp.redirect = 307", []),
        (REQUEST + 'http.create = { request = "PUT /{key}/{new}" }', ["http.create"]),
    ],
)
def test_a_key_that_applies_to_nothing_gets_a_warning(tmp_path, text, keys):
    file = tmp_path / "store.toml"
    file.write_text(f'command = "true"\nport = 80\nclient = "true"\npromises = ["register"]\n{text}\n')
    assert [warning.split(": ")[1] for warning in read_description(str(file)).warnings] == keys
