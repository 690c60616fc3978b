"""Whole runs whose system file logs in, calls its client program, runs commands, or has a script as load."""

import json
import sys

import pytest

from splitbrain.harness.systems.support.certificates import AUTHORITY, format_private_key, issue_certificate
from tests.support.commands import SPLITBRAIN, get_only_run, replace_in, run, run_test

pytestmark = pytest.mark.usefixtures("real_processes")

APPLICATION = """
import json, os, sys, uuid
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

TOKEN = "token-of" + "-alice"
is_restarted, log = os.path.exists("sent"), open("sent", "ab", 0)

class Api(BaseHTTPRequestHandler):
    def do_POST(self):
        authorization = self.headers["Authorization"]
        if self.path == "/login":
            return self.respond(400 if authorization else 200, {"key": TOKEN})
        if authorization != "Bearer " + TOKEN:
            return self.respond(401, {"got": authorization})
        if self.path == "/rooms":
            return self.respond(201, {"room": "!" + uuid.uuid4().hex, "by": authorization})
        log.write(f"{self.path}\\n".encode() * (1 + (is_restarted and sys.argv[1] == "twice")))
        self.respond(200, {"by": authorization})

    def respond(self, status, body):
        self.send_response(status)
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())

    def log_message(self, *arguments):
        pass

ThreadingHTTPServer(("", 8080), Api).serve_forever()
"""
SEND = """
import sys, time, urllib.request, uuid

def send(address, token, name):
    headers = {"Authorization": "Bearer " + token}
    urllib.request.urlopen(urllib.request.Request(f"http://{address}:8080/{name}", b"", headers), timeout=2)

if __name__ == "__main__":
    print("sending with", sys.argv[2])
    for _ in range(20):
        send(*sys.argv[1:3], uuid.uuid4())
        time.sleep(0.02)
"""
CLIENT = """
import json, sys
from send import send

print(json.dumps({"functions": ["notify"]}), flush=True)
for request in map(json.loads, sys.stdin):
    try:
        send(request["address"], request["token"], request["operation_id"])
        response = {"type": "ok"}
    except (KeyError, OSError) as error:
        response = {"type": "info", "error": f"{error!r} with {request.get('token')}"}
    print(json.dumps({"id": request["id"], **response}), flush=True)
"""
TOP = f"""
service.api.command = "{sys.executable} app.py {{BUG}}"
requests_to = ["api"]
port = 8080
failover = "200ms"
settings.BUG = ["none", "twice"]
setup = {{ request = "POST /login", save = {{ token = "key" }} }}
http.headers = {{ Authorization = "Bearer {{token}}" }}
"""
OPERATIONS = f"""
client = "{sys.executable} -B client.py"
[operations]
message = [
  {{ request = "POST /rooms", save = {{ room = "room" }} }},
  {{ request = "POST /rooms/{{room}}/{{id}}" }},
]
notice = {{ call = "notify" }}
note = "sh -c 'echo $1; echo $0 >> sent' {{id}} {{token}}"
[checks]
within = "200ms"
sent = {{ command = "cat sent", exactly_once = ["message", "notice", "note"] }}
"""
LOAD = f"""
load = "{sys.executable} send.py {{address}} {{token}}"
[checks]
within = "200ms"
repeated = "sh -c 'sort sent | uniq -d'"
sent = {{ command = "sh -c 'wc -l < sent'", grows = true }}
"""
KILLS = ("--system=app.toml", "--nemesis=kill", "--time-limit=2s", "--interval=0.5", "--fault-duration=0.2")


def write_project(directory, tables):
    files = {"app.py": APPLICATION, "send.py": SEND, "client.py": CLIENT, "app.toml": TOP + tables}
    for name, text in files.items():
        (directory / name).write_text(text)
    return directory


def list_files_with_token(directory):
    files = [one for one in directory.rglob("*") if one.is_file()]
    assert any(one.name.startswith("history") for one in files)
    return [one for one in files if b"of-alice" in one.read_bytes()]


def test_operations_of_each_form_share_a_login_that_the_store_lacks(tmp_path):
    document = run_test(write_project(tmp_path, OPERATIONS), *KILLS, "--rate=20")
    found = get_only_run(document)
    assert found["outcome"] == "valid", document["text"]
    assert list_files_with_token(tmp_path) == []
    assert "of-alice" not in json.dumps(document)


def test_a_script_is_the_load_of_a_run_that_finds_a_bug(tmp_path):
    document = run_test(write_project(tmp_path, LOAD), *KILLS, "--setting=BUG=twice")
    found = get_only_run(document)
    assert found["symptoms"] == ["The check “repeated” failed: not empty"], document["text"]
    log = (tmp_path / found["path"] / "nodes/load.log").read_text()
    assert "sending with (hidden)" in log
    assert "--- run 2" in log
    assert list_files_with_token(tmp_path) == []


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("old", "new", "outcome", "message"),
    [
        ("", "", "valid", "The load ran"),
        ('load = "', 'load.service = "api"\nload.command = "', "valid", "The load ran"),
        ("sent = {", "# {", "unknown", "No check shows that the load had an effect"),
        ("{address} {token}", "{address} wrong", "setup failed", "load| urllib.error.HTTPError"),
        ("{address} {token}", "localhost {token}", "setup failed", "`localhost` is not the application"),
        ('load = "', 'load = "no-such-', "setup failed", "No such file"),
        ('token = "key"', 'token = "kye"', "setup failed", 'setup: no `kye` in 200 {"key": "(hidden)"}'),
    ],
)
def test_a_load_passes_only_with_an_effect_and_is_not_blamed_on_the_system(
    tmp_path, old, new, outcome, message
):
    replace_in(write_project(tmp_path, LOAD) / "app.toml", old, new)
    document = run_test(tmp_path, *KILLS)
    found = get_only_run(document)
    assert found["outcome"] == outcome, document["text"]
    assert message in document["text"]
    assert "of-alice" not in json.dumps(document)


@pytest.mark.nightly
def test_a_hunts_failure_under_a_load_is_shrunk_replayed_and_rechecked(tmp_path):
    write_project(tmp_path, LOAD)
    hunt = run([*SPLITBRAIN, "hunt", "--json", *KILLS, "--setting=BUG=twice", "--trials=1"], tmp_path)
    path = json.loads(hunt.stdout)["runs"][0]["path"]
    for words, status in (
        (["check", path], 1),
        (["replay", "--trust", f"{path}/scenario.json"], 1),
        (["shrink", "--trust", path, "--budget=30s", "--out=s.json"], 0),
        (["replay", "--trust", "s.json"], 1),
    ):
        done = run([*SPLITBRAIN, *words], tmp_path)
        assert done.returncode == status, done.stdout + done.stderr
    assert list_files_with_token(tmp_path) == []


SERVE_WITH_TLS = """
import ssl
TOKEN += uuid.uuid4().hex
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain(sys.path[0] + "/api.pem")
context.load_verify_locations(sys.path[0] + "/authority.pem")
context.verify_mode = ssl.CERT_REQUIRED
context.sni_callback = lambda _, name, __: None if name == "api" else ssl.ALERT_DESCRIPTION_UNRECOGNIZED_NAME
server = ThreadingHTTPServer(("", 8080), Api)
server.socket = context.wrap_socket(server.socket, server_side=True)
server.serve_forever()
"""
OVER_HTTPS = """
tls = ["api.pem"]
http.logged_out = 401
operations.message = { request = "POST /messages/{id}" }
checks.within = "200ms"
checks.sent = { command = "cat sent", exactly_once = "message" }
"""


@pytest.mark.parametrize(
    ("bug", "outcome"), [("none", "valid"), pytest.param("twice", "invalid", marks=pytest.mark.nightly)]
)
def test_a_login_over_https_is_renewed_after_each_restart(tmp_path, bug, outcome):
    write_project(tmp_path, OVER_HTTPS)
    (tmp_path / "api.pem").write_bytes(issue_certificate("api") + format_private_key("api"))
    (tmp_path / "authority.pem").write_bytes(issue_certificate(AUTHORITY))
    replace_in(tmp_path / "app.py", APPLICATION.splitlines()[-1], SERVE_WITH_TLS)
    replace_in(tmp_path / "app.toml", '"POST /login",', '"POST /login", login = true,')
    document = run_test(tmp_path, *KILLS, "--rate=20", f"--setting=BUG={bug}")
    assert get_only_run(document)["outcome"] == outcome, document["text"]
    assert list_files_with_token(tmp_path / "store") == []
