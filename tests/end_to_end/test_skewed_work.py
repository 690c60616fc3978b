"""A declared deadline for late work is extended by the skew of the nodes' clocks."""

import sys

import pytest

from tests.support.commands import get_only_run, run_test

pytestmark = [pytest.mark.usefixtures("real_processes"), pytest.mark.nightly]

SCHEDULER = """
import sys, time
from http.server import BaseHTTPRequestHandler, HTTPServer
from urllib.request import urlopen

due = {}

class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        clocks = time.time(), float(urlopen("http://worker:8080/time").read())
        skew = max(clocks) - min(clocks)
        if sys.argv[1] == "keeps" or skew < 2 or int(self.path[1:]) % 3:
            due[self.path[1:]] = time.monotonic() + skew
        self.respond("")

    def do_GET(self):
        done = [job for job, at in due.items() if at < time.monotonic()]
        self.respond(str(time.time()) if self.path == "/time" else "\\n".join(done))

    def respond(self, text):
        self.send_response(200)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text.encode())

HTTPServer(("", 8080), Handler).serve_forever()
"""
SYSTEM = """
requests_to = ["api"]
port = 8080
service.worker = { command = "COMMAND", port = 8080 }
service.api = { command = "COMMAND worker" }
operations.job = { request = "POST /{id}" }
checks = { within = "1s", done = { request = "GET /done", at_least_once = "job" } }
"""
SMALL_SKEW = """
import sys
from splitbrain.harness.cli import main
from splitbrain.nemesis import clock

clock.SPACING_SECONDS = 12.0
sys.exit(main(sys.argv[sys.argv.index("test") :]))
"""


@pytest.mark.parametrize(("mode", "outcome"), [("keeps", "valid"), ("drops", "invalid")])
def test_a_job_may_be_late_by_the_skew(tmp_path, mode, outcome):
    (tmp_path / "scheduler.py").write_text(SCHEDULER)
    (tmp_path / "jobs.toml").write_text(SYSTEM.replace("COMMAND", f"{sys.executable} scheduler.py {mode}"))
    options = "--system=jobs.toml", "--nemesis=clock:constant", "--time-limit=3"
    found = get_only_run(run_test(tmp_path, *options, prefix=(sys.executable, "-c", SMALL_SKEW)))
    assert found["outcome"] == outcome, found["summary"]
    assert ("plus 12 s of clock skew" in found["summary"]) == (outcome == "invalid")
