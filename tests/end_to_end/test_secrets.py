"""A secret is planted in each source, and no output has one. A real program repeats them all in its log."""

import json
import os
import re
import shlex
import shutil
import signal
import subprocess
import time
from xml.etree import ElementTree

import pytest

from tests.support.commands import PYTEST, SPLITBRAIN, build_environment
from tests.support.leaks import find_leaks, read_public_files, unpack

pytestmark = pytest.mark.usefixtures("real_processes")

APP = """
import base64, html, json, os, sys, textwrap, urllib.parse
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

data, env = Path(sys.argv[1]), os.environ
login, odd, token, cookie = env["LOGIN"], env["ODD"], "ZZ" + "token4711", "ZZ" + "cookie4711"
url_passwords = [urllib.parse.urlsplit(one).password for one in (env["DATABASE_URL"], sys.argv[4])]
print("INFO began", sys.argv[2], sys.argv[3].split("=")[1], *url_passwords, env["CI_JOB_TOKEN"], login)
print("INFO", json.dumps(odd), html.escape(odd), urllib.parse.quote(odd), env["LONG"][:14], "is cut")
print("INFO", base64.b64encode(f"app:{odd}".encode()).decode(), Path(sys.argv[5]).read_text().split()[1])
print(textwrap.fill(env["LONG"], 12), flush=True)
if (data / "state").exists() and not (env["CRASH"] == "empty" and (data / "state").read_text()):
    sys.exit(f"fatal: cannot open {env['DATABASE_URL']} as {login} for {token} with {url_passwords[1]}")
(data / "state").write_text("1")
orders = (data / "orders").open("a", buffering=1)


class Handler(BaseHTTPRequestHandler):
    def respond(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        value = (data / "orders").read_text().split()
        if self.path == "/login":
            value = {"access_token": token}
            print("INFO a login with", json.loads(body)["word"])
        elif self.command == "POST":
            print(self.path.split("/")[2], file=orders)
            (data / "state").write_text("1")
            value = {"echo": [*url_passwords, login]}
        print("INFO served the user", login, token, cookie, self.headers["X-Key"], flush=True)
        text = json.dumps(value)
        head = f"HTTP/1.1 200 OK\\r\\nSet-Cookie: sid={cookie}\\r\\nConnection: close\\r\\n"
        self.wfile.write(f"{head}Content-Length: {len(text)}\\r\\n\\r\\n{text}".encode())

    do_GET = do_POST = respond


HTTPServer.request_queue_size = 64
HTTPServer(("", 8080), Handler).serve_forever()
"""
SYSTEM = """
command = "python3 app.py {data} {env:ARGUMENT} --password={DB_PASSWORD} {BROKER} {here}/app.conf"
nodes = 1
port = 8080
rate = 20
recovery = "3s"

[env]
CRASH = "{CRASH}"
LOGIN = "{env:LOGIN}"
ODD = "{env:ODD}"
LONG = "{env:LONG}"
PORT = "{env:APP_PORT}"
MODE = "{env:MODE}"
TABLE = "{env:TABLE}"
DATABASE_URL = "postgres://app:ZZurl4711@db/app"

[[setup]]
request = "POST /login"
body = '{"word": "{env:PASSWORD}"}'
save = { token = "access_token", sid = "cookie:sid" }

[http]
headers = { Authorization = "Bearer {token}", Cookie = "sid={sid}", X-Key = "ZZheader4711" }

[operations]
order = { request = "POST /orders/{id}" }

[checks]
within = "1s"
listed = { request = "GET /orders", exactly_once = "order" }

[settings]
CRASH = "restart"
DB_PASSWORD = "ZZdefault4711"
BROKER = "amqp://mq"
"""
VARIABLES = {
    "ARGUMENT": "ZZargument4711",
    "LOGIN": "tangerine",
    "PASSWORD": "ZZlogin4711",
    "ODD": 'ZZodd"<&/é 4711',
    "LONG": "ZZlong4711Qa1Qb2Qc3Qd4Qe5Qf6Qg7Qh8Qi9",
    "CI_JOB_TOKEN": "ZZinherited4711",
    "APP_PORT": "8080",
    "MODE": "crashed",
    "TABLE": "listed",
}
SECRET = r"ZZ[a-z]+4711|ZZodd|Qa1Qb2|Qd4Qe5|Qh8Qi9|tangerine|marzipan|swordfish|YXBwOlpab2Rk"
OPTIONS = ["--system=app.toml", "--setting=BROKER=amqp://u:swordfish@mq"]
KILL = ["--seed=1", "--time-limit=2", "--nemesis=kill:all[start=1 duration=0.2]"]
CRASH = "An agent crashed: exit status 1, cannot open as for with"


@pytest.fixture
def project(tmp_path):
    for name, text in {"app.py": APP, "app.toml": SYSTEM, "app.conf": "requirepass ZZconfig4711"}.items():
        (tmp_path / name).write_text(text)
    return tmp_path


def call(project, *words, variables=VARIABLES, program=SPLITBRAIN):
    environment = build_environment() | variables
    return subprocess.run([*program, *words], cwd=project, env=environment, capture_output=True, text=True)


def assert_no_leak(project, *done):
    outputs = read_public_files(project / "store") | {
        one.name: one.read_text() for one in project.glob("*.xml")
    }
    outputs |= {f"output {number}": one.stdout + one.stderr for number, one in enumerate(done)}
    assert not find_leaks(outputs, SECRET)
    return {name.rpartition("/")[2]: data for name, data in outputs.items()}


def read_private_logs(run):
    logs = unpack((run / "logs.js").read_bytes())
    assert not find_leaks({"logs.js": logs}, SECRET)
    return logs


def test_no_output_of_a_run_or_of_a_later_process_has_a_secret(project):
    first = call(project, "test", *OPTIONS, *KILL, "--json", "--junitxml=pytest.xml")
    [result] = json.loads(first.stdout)["runs"]
    assert (result["outcome"], result["symptoms"][0]) == ("crashed", CRASH), first.stderr
    outputs = assert_no_leak(project, first)
    for name in (
        "summary.md",
        "junit.xml",
        "index.html",
        "runs.jsonl",
        "verdicts.json",
        "issue.md",
        "report.html",
    ):
        assert b"as (hidden) for (hidden) with (hidden)" in outputs[name], name
    assert b"served the user (hidden)" in read_private_logs(project / result["path"])
    assert b"8080" in outputs["issue.md"]
    assert "“listed”" in json.loads(outputs["test.json"])["promise"], "the name of a check is no secret"
    assert "as (hidden)" in ElementTree.fromstring(outputs["pytest.xml"]).find(".//failure").text
    run = project / result["path"]
    assert len({*re.findall(SECRET, (run / "nodes/n1/log").read_text())}) >= 14, "the log is raw"

    for path in (project / "store/runs.jsonl", run / "report.html"):
        path.unlink()
    rebuild = (
        f"from splitbrain.harness.reading import report; import pathlib; "
        f"report.write(pathlib.Path({str(run)!r}))"
    )
    later = [call(project, "-c", rebuild, variables={}, program=SPLITBRAIN[:1])]
    commands = ["index"], ["check", "--json", run], ["check", run / "report.html"]
    later += [call(project, *words, variables={}) for words in commands]
    assert [one.returncode for one in later] == [0, 0, 4, 4]
    assert_no_leak(project, *later)

    printed = shlex.split(re.search("^again: +(.*)", first.stderr, re.MULTILINE)[1])
    again = call(
        project, *printed[printed.index("test") :], "--json", variables=VARIABLES | {"LOGIN": "marzipan"}
    )
    [repeated] = json.loads(again.stdout)["runs"]
    assert repeated["symptoms"][0] == CRASH
    assert "with swordfish" in (project / repeated["path"] / "nodes/n1/log").read_text()
    assert_no_leak(project, again)


def test_the_report_of_a_killed_run_has_no_secret(project):
    command = [*SPLITBRAIN, "test", *OPTIONS, "--nemesis=none", "--time-limit=300"]
    history = project / "store/latest/history.jsonl"
    with subprocess.Popen(command, cwd=project, env=build_environment() | VARIABLES) as process:
        while process.poll() is None and not (history.exists() and b'"ok"' in history.read_bytes()):
            time.sleep(0.1)
        os.kill(process.pid, signal.SIGKILL)
    assert not re.search(SECRET, (history.parent / "redactions.jsonl").read_text())
    assert history.parent.stat().st_mode & 0o077 == 0, "a run without a verdict is closed"
    outputs = assert_no_leak(project, call(project, "check", "store/latest", variables={}))
    assert b"served the user" not in outputs["report.html"]
    assert b"served the user (hidden)" in read_private_logs(history.parent)


def test_the_traceback_of_a_scripted_test_has_no_secret(project):
    test = (
        "import pytest\nBROKER = 'BROKER=amqp://u:swordfish@mq'\n"
        "@pytest.mark.splitbrain(system='app.toml', setting=[BROKER])\n"
        "def test_log(cluster):\n    print(log := cluster.log('n1'))\n    assert not log, log\n"
    )
    (project / "test_log.py").write_text(test)
    words = [
        "-psplitbrain.harness.plugin",
        "-l",
        "--junitxml=pytest.xml",
        "-ojunit_logging=all",
        "test_log.py",
    ]
    done = call(project, *words, program=PYTEST)
    assert "AssertionError: INFO began (hidden)" in done.stdout, done.stdout + done.stderr
    assert_no_leak(project, done)


def test_a_crash_image_repeats_with_another_secret(project):
    faults = "--nemesis=crash-images:kill[duration=20s]"
    first = call(project, "test", *OPTIONS, "--setting=CRASH=empty", "--time-limit=1", faults)
    assert first.returncode == 1, first.stdout + first.stderr
    image = shutil.copy(project / "store/latest/crash.image", project)
    replay = call(project, "replay", "--trust", image, variables=VARIABLES | {"LOGIN": "marzipan"})
    title = CRASH.replace("An agent", "A node")
    assert f"the failure returned: {title}\n" in replay.stdout, replay.stdout + replay.stderr
    assert_no_leak(project, first, replay)


@pytest.mark.nightly
def test_no_output_of_a_hunt_a_night_or_shrinking_has_a_secret(project):
    plan = "[[runs]]\nsystem = 'app.toml'\nnemesis = 'kill'\ntime-limit = 3\ninterval = 1\n"
    plan += "setting = ['BROKER=amqp://u:swordfish@mq']"
    (project / "night.toml").write_text(plan)
    done = [call(project, "test", *OPTIONS, *KILL)]
    done.append(call(project, "shrink", "--trust", "--budget=40s", (project / "store/latest").resolve()))
    done.append(call(project, "night", "--json", "night.toml"))
    done.append(call(project, "hunt", "--json", *OPTIONS, "--nemesis=kill", "--trials=1", "--budget=90s"))
    for one in done:
        assert "cannot open" in one.stdout + one.stderr, one.stdout + one.stderr
    assert "test_regression.py" in assert_no_leak(project, *done)
