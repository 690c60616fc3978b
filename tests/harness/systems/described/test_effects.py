"""An application that acknowledges jobs and drops them, on real processes."""

import json
import sys

import pytest

from tests.support.commands import SPLITBRAIN, get_only_run, run, run_test

pytestmark = pytest.mark.usefixtures("real_processes")

APPLICATION = """
import os, sys
from http.server import BaseHTTPRequestHandler, HTTPServer

path, mode = sys.argv[1:]
drops = mode == "always" or (mode == "after-restart" and os.path.exists(path))
log = open(path, "ab", 0)

class Api(BaseHTTPRequestHandler):
    def do_POST(self):
        log.write(b"" if drops else f"{self.path}\\n".encode())
        self.send_response(202)
        self.end_headers()

HTTPServer(("", 8080), Api).serve_forever()
"""
SYSTEM = f"""
service.api.command = "{sys.executable} app.py {{data}}/orders {{DROP}}"
settings.DROP = "never"
port = 8080
failover = "200ms"
operations.order.request = "POST /{{id}}"
[checks]
within = "200ms"
twice = {{ service = "api", command = "sh -c 'sort {{data}}/orders | uniq -d'" }}
"""
COUNT = """orders = { service = "api", command = "sh -c 'wc -l < {data}/orders'", grows = true }"""
KILLS = ("--system=app.toml", "--nemesis=kill", "--time-limit=2s", "--interval=0.5", "--fault-duration=0.2")


@pytest.mark.parametrize(
    ("count", "drop", "outcome", "words"),
    [
        ("", "always", "unknown", "`grows = true`"),
        (COUNT, "always", "unknown", "“orders” must grow, but stayed at 0"),
        (COUNT, "after-restart", "unknown", "“orders” must grow, but stayed at"),
        (COUNT, "never", "valid", "Every check holds"),
    ],
    ids=["no count", "always", "after a restart", "never"],
)
def test_a_pass_needs_proof_of_an_effect(tmp_path, count, drop, outcome, words):
    (tmp_path / "app.py").write_text(APPLICATION)
    (tmp_path / "app.toml").write_text(SYSTEM + count)
    found = get_only_run(run_test(tmp_path, *KILLS, f"--setting=DROP={drop}"))
    assert (found["outcome"], words in found["summary"]) == (outcome, True), found["summary"]
    again = json.loads(run([*SPLITBRAIN, "check", "--json", found["report"]], tmp_path).stdout)
    assert again["runs"][0]["outcome"] == outcome
