"""A program logs twenty secrets, most of which nothing marks. No publishable file of a pass has one."""

import json
import re
import shutil
import subprocess
import textwrap
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tests.support import privileges, screenshot
from tests.support.commands import PYTEST, SPLITBRAIN, build_environment
from tests.support.leaks import find_leaks, is_private, read_public_files, unpack

pytestmark = pytest.mark.usefixtures("real_processes")

INHERITED = {
    "APP_WEBHOOK": "https://chat.example.test/hooks/T04/Zq01mK7vXw92KdRb7NcYe35H",
    "APP_DSN": "https://5a02c1d9e4b74f60a8d3b2c1f0e9d8a7@errors.example.test/42",
    "APP_TENANT": "7c03e1d2-9b4a-4f6e-8a1c-2d5f7b9e0a3c",
    "APP_SIGNER": "wJ04lrXUt/K7MDeNG+bPx9RfiCY3zQ8aLm2vT6sE",
    "APP_LOGIN": "Tr05ub4dor-h0rse",
}
LINES = {
    # The part by which a leak is found, and the line. Joining the halves keeps tokens out of the source.
    "Zq01mK7v": "INFO settings: {{'APP_WEBHOOK': '{APP_WEBHOOK}'}}",
    "5a02c1d9": '{{"level":"info","msg":"reporting errors","target":"{APP_DSN}"}}',
    "7c03e1d2": "level=info msg=registered tenant={APP_TENANT}",
    "wJ04lrXU": "DEBUG signing with {APP_SIGNER}",
    "Tr05ub4d": "INFO logging in as admin/{APP_LOGIN}",
    "Zq06LmT4": "INFO got a session from the vault: ghp_" + "Zq06LmT4vXw92KdRb7NcYe35HsUa60PfGj1o",
    "ZQ07EXAM": "INFO assumed a role as AKIA" + "ZQ07EXAMPLE4TEST",
    "Zq08slack": "WARN posting with xoxb-" + "1234567890-1234567890-Zq08slackMadeUp",
    "Zq09stripe": "INFO charging through sk_live_" + "Zq09stripeMadeUp12345678",
    "Zq10vault": "INFO renewed the lease of hvs." + "Zq10vaultMadeUpMadeUpMadeUp",
    "Zq11jwt": "DEBUG verified eyJhbGciOiJIUzI1NiJ9." + "eyJzdWIiOiJhZG1pbiJ9.Zq11jwtSignature",
    "Zq12url": "INFO connecting to postgres://app:Zq12url@db/app",
    "Zq13bearer": "DEBUG > Authorization: Bearer Zq13bearerValue",
    "Zq14query": '10.0.0.1 - - "GET /feed?access_token=Zq14query HTTP/1.1" 200',
    "Zq15sql": "LOG:  statement: CREATE USER app PASSWORD 'Zq15sql'",
    "Zq16pem": "-----BEGIN PRIVATE KEY-----\nZq16pemMIIEvQIBADANBgkqhkiG9w0BAQ\n-----END PRIVATE KEY-----",
    "Zq17struct": "INFO config: &{{db.internal 5432 app Zq17struct false}}",
    "Zq18root": "GENERATED ROOT LOGIN: Zq18root",
    "walrus tango": "INFO the recovery phrase is walrus tango lantern",
    "Zq20trace": 'Traceback (most recent call last):\n  File "app.py", line 9, in load_user\n'
    "    return sessions[name]\nKeyError: 'Zq20trace'",
}
UNMARKED = {"Zq17struct", "Zq18root", "walrus tango", "Zq20trace"}
SECRET = "|".join(LINES)

APP = """
import os, sys
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

print(Path(os.environ["LOGGED_LINES"]).read_text(), flush=True)
data = {}


class Handler(BaseHTTPRequestHandler):
    def respond(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if self.command == "PUT":
            data[self.path] = body
        if self.path == "/crash":
            lines = Path(os.environ["LOGGED_LINES"]).read_text().splitlines()
            print("panic: cannot go on with", *lines, sep="\\n\\t", flush=True)
            os._exit(3)
        text = data.get(self.path, b"") if self.command != "POST" else b"seen " + body.rpartition(b":")[2]
        self.send_response(200 if text else 404)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text)

    def log_message(self, *arguments):
        pass

    do_GET = do_PUT = do_POST = respond


HTTPServer.request_queue_size = 64
HTTPServer(("", 8080), Handler).serve_forever()
"""
SYSTEM = """
command = "python3 app.py"
nodes = 1
port = 8080
promises = ["register"]

[http]
read = { request = "GET /keys/{key}", missing = 404 }
write = { request = "PUT /keys/{key}", body = "{value}" }
"""


def run_in_project(project, *command, system=SYSTEM):
    (project / "app.py").write_text(APP)
    (project / "app.toml").write_text(system)
    (project / "lines.txt").write_text("\n".join(LINES.values()).format(**INHERITED))
    environment = build_environment() | INHERITED | {"LOGGED_LINES": str(project / "lines.txt")}
    return subprocess.run(command, cwd=project, env=environment, capture_output=True, text=True, umask=0o022)


def run_script(project, body):
    test = "import pytest\n@pytest.mark.splitbrain(system='app.toml')\ndef test_it(cluster):\n"
    (project / "test_it.py").write_text(test + textwrap.indent(textwrap.dedent(body), "    "))
    return run_in_project(project, *PYTEST, "-psplitbrain.harness.plugin", "test_it.py")


@pytest.fixture
def passed(tmp_path):
    """The directory of a run that has passed."""
    options = ["--system=app.toml", "--nemesis=none", "--time-limit=1", "--json"]
    done = run_in_project(tmp_path, *SPLITBRAIN, "test", *options)
    assert done.returncode == 0, done.stderr
    assert not find_leaks({"output": done.stdout + done.stderr}, SECRET)
    return tmp_path / json.loads(done.stdout)["runs"][0]["path"]


def test_a_pass_publishes_no_line_and_only_its_owner_reads_the_raw_files(passed):
    root = passed.parents[1]
    assert {*re.findall(SECRET, (passed / "nodes/n1/log").read_text())} == {*LINES}
    public = read_public_files(root)
    assert not find_leaks(public, f"{SECRET}|reporting errors|return sessions")
    assert b"KeyError in " in public[f"{passed.relative_to(root)}/report.html"], "a finding keeps its name"
    shown = unpack((passed / "logs.js").read_bytes()).decode()
    assert {*re.findall(SECRET, shown)} == UNMARKED
    assert passed.stat().st_mode & 0o777 == 0o755
    for path in passed.iterdir():
        assert bool(path.stat().st_mode & 0o077) != is_private(path.relative_to(root)), path.name


def test_a_node_that_changes_its_user_reaches_its_files_and_that_user_cannot_from_outside():
    privileges.require_root("runs a node as another user")
    as_nobody = "setpriv --reuid=65534 --regid=65534 --clear-groups"
    system = f"""prepare = "sh -c 'chown 65534 {{data}} && {as_nobody} touch {{data}}/mine'"\n{SYSTEM}"""
    with TemporaryDirectory() as directory:  # other users cannot enter pytest's
        (project := Path(directory)).chmod(0o755)
        options = ["--system=app.toml", "--nemesis=none", "--time-limit=1"]
        done = run_in_project(project, *SPLITBRAIN, "test", *options, system=system)
        assert done.returncode == 0, done.stdout + done.stderr
        for name, code in {
            "report.html": 0,
            "history.jsonl": 1,
            "nodes/n1/log": 1,
            "nodes/n1/data/mine": 1,
        }.items():
            assert (path := project / "store/latest" / name).exists()
            assert subprocess.run([*as_nobody.split(), "cat", path], capture_output=True).returncode == code


def test_the_page_shows_the_logs_only_beside_their_file(passed, tmp_path):
    copy = shutil.copy(passed / "report.html", tmp_path / "published.html")
    read = "return ['#logs', '#log-errors'].map((one) => document.querySelector(one).innerText).join()"
    with screenshot.start_browser() as driver:
        screenshot.open_page(driver, passed / "report.html")
        driver.find_element("css selector", "details.log summary").click()
        driver.implicitly_wait(30)
        assert "INFO settings" in driver.find_element("css selector", ".lines div").get_attribute(
            "textContent"
        )
        text = driver.execute_script(read)
        assert "return sessions[name]" in text and "private" not in text
        assert screenshot.read_console(driver) == []
        screenshot.open_page(driver, copy)
        text = driver.execute_script(read)
        assert "The logs are private" in text and "These lines are private" in text and "Contains" not in text


def test_the_lines_that_a_failure_cites_keep_only_what_nothing_marks(tmp_path):
    crash = "cluster.request('n1', 'POST', '/crash', b'it')"
    assert run_script(tmp_path, crash).returncode == 1
    public = read_public_files(tmp_path / "store")
    assert any(b"cannot go on with" in data for name, data in public.items() if name.endswith("issue.md"))
    assert {*re.findall(SECRET, b"".join(public.values()).decode(errors="replace"))} <= UNMARKED


def test_the_marked_values_of_a_scripted_test_are_hidden(tmp_path):
    body = """
        cluster.request("n1", "GET", "/keys/x?access_token=QueryTok-4471aa&password=admin")
        cluster.request("n1", "POST", "/login", {"password": "BodyPass-4471bb"})
        cluster.client("n1").write("db-password", "ValuePass-4471cc")
        assert cluster.client("n1").read("db-password")
        cluster.client("n1").write("colour", "plain-value")
        cluster.client("n1").write("note", "ghp_" + "Zq4471dd" * 5)
    """
    done = run_script(tmp_path, body)
    assert done.returncode == 0, done.stdout
    public = read_public_files(tmp_path / "store")
    assert not find_leaks(public, "4471[a-d]{2}|password=admin")
    [report] = (data for name, data in public.items() if name.endswith("report.html"))
    assert b"/keys/x?access_token=(hidden" in report and b"plain-value" in report
