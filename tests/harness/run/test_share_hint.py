"""A run that fails for lack of a shared temporary directory keeps its failure, and gets a hint."""

import os
import re
import uuid
from pathlib import Path
from types import SimpleNamespace

import pytest

from splitbrain.harness import store
from splitbrain.harness.history import History
from splitbrain.harness.run.share_hint import (
    _find_refused_path,
    _is_safe_to_share,
    _list_early_failures,
    explain_failures,
)
from splitbrain.harness.worlds.world import PrivateEntry
from tests.support.commands import PYTEST, SPLITBRAIN, get_only_run, run, run_test
from tests.support.releases import RELEASES

pytestmark = pytest.mark.usefixtures("real_processes")

SERVER = """
import json, os, sqlite3, sys, time
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

mode = sys.argv[1]
scratch = Path("/tmp/NAME")
print("starting", flush=True)
Path("/tmp/NAME.pid").write_text(f"{os.getpid()}\\n")
place = "/tmp/NAME.db" if mode in ("replicas", "fails-after-a-kill") else ":memory:"
db = sqlite3.connect(place, isolation_level=None)
db.execute("pragma synchronous = off")
db.execute("create table if not exists kv (key primary key, value)")
if mode == "fails-after-a-kill" and Path("started").exists():
    db.execute("update kv set value = cast('77777' as blob)")
Path("started").touch()


class Handler(BaseHTTPRequestHandler):
    def do_PUT(self):
        value = self.rfile.read(int(self.headers["Content-Length"]))
        db.execute("replace into kv values (?, ?)", (self.path, value))
        self.reply(200, b"")

    def do_GET(self):
        row = db.execute("select value from kv where key = ?", (self.path,)).fetchone()
        self.reply(*((200, row[0]) if row else (404, b"")))

    def reply(self, status, body):
        if place != "/tmp/NAME.db":
            scratch.write_text(self.path)
            if mode != "only-writes-scratch":
                scratch.read_text()
        head = b"HTTP/1.1 %d X\\r\\nConnection: close\\r\\nContent-Length: %d\\r\\n\\r\\n"
        self.wfile.write(head % (status, len(body)) + body)


HTTPServer.request_queue_size = 64
HTTPServer(("", 8080), Handler).serve_forever()
"""

SYSTEM = """
command = "python3 server.py {MODE}"
nodes = 2
port = 8080
rate = 40
recovery = "3s"
promises = ["register"]
settings = { MODE = "replicas" }
http.read = { request = "GET /{key}", missing = 404 }
http.write = { request = "PUT /{key}", body = "{value}" }
"""

ADAPTER = """
import asyncio, json, os, sys
from splitbrain import Promise, Refused, System

SERVER = '''
import json, os, socket
values, server = {}, socket.socket(socket.AF_UNIX)
server.bind("/tmp/" + "NAME-PID.sock")
server.listen(64)
while True:
    with server.accept()[0] as client:
        key, *arguments = json.loads(client.recv(4096) or "[0]")
        old = values.get(key)
        if arguments and arguments[:-1] in ([], [old]):
            values[key] = arguments[-1]
        client.send(json.dumps(old).encode())
'''

class Client:
    async def ask(self, *words):
        try:
            reader, writer = await asyncio.open_unix_connection(f"/tmp/NAME-{os.getpid()}.sock")
        except OSError as error:
            raise Refused(str(error)) from error
        writer.write(json.dumps(words).encode())
        try:
            return json.loads(await reader.read())
        finally:
            writer.close()

    async def read(self, key):
        return await self.ask(key)

    async def write(self, key, value):
        await self.ask(key, value)

    async def cas(self, key, old, new):
        return await self.ask(key, old, new) == old

    async def close(self):
        pass

class Socket(System):
    name = "socket"

    def promises(self, options):
        return {"register": Promise("One server is linearizable")}

    async def start(self, cluster, options, node):
        await cluster.start(node, [sys.executable, "-c", SERVER.replace("PID", str(os.getpid()))], env={})

    async def open_key_value_client(self, cluster, options, node):
        return Client()

    def get_max_recovery_seconds(self, options):
        return 3
"""

SCRIPTED = """
import os, pytest, tempfile
from pathlib import Path

pytest_plugins = ["splitbrain.harness.plugin"]
pytestmark = pytest.mark.splitbrain(system="s.toml", nodes=1, setting="MODE=reads-scratch")

def test_copy(cluster):
    path = tempfile.mktemp(prefix="NAME", dir="/tmp")
    cluster.run("n1", "cp", "/etc/hosts", path)
    assert "n1" in Path(path).read_text()
    os.unlink(path)

def test_exists(cluster):
    cluster.run("n1", "cp", "/etc/hosts", "/tmp/NAME-copy")
    assert os.path.exists("/tmp/NAME-copy")

def test_private(cluster):
    cluster.run("n1", "cp", "/etc/hosts", "/tmp/NAME-copy")
    assert not os.path.exists("/tmp/NAME-copy")

def test_after_a_fault(cluster):
    cluster.restart("n1")
    cluster.wait_for_recovery()
    cluster.run("n1", "cp", "/etc/hosts", "/tmp/NAME-copy")
    Path("/tmp/NAME-copy").read_text()
"""

NIGHT = """
budget = "1m"

[[runs]]
system = "s.toml"
workload = "register"
nemesis = "none"
time-limit = 2
"""

SHORT = ["--system=s.toml", "--time-limit=2", "--seed=1"]


@pytest.fixture
def project(tmp_path):
    """Provide a directory with the programs, and check that they leave nothing in the machine's /tmp."""
    name = f"splitbrain-test-{uuid.uuid4().hex}"
    files = {"server.py": SERVER, "s.toml": SYSTEM, "adapter.py": ADAPTER, "test_own.py": SCRIPTED}
    for file, text in files.items():
        (tmp_path / file).write_text(text.replace("NAME", name))
    yield tmp_path
    assert not [one for one in os.listdir("/tmp") if one.startswith(name)]


def count_starts(project):
    return sum(log.read_text().count("starting") for log in project.glob("store/*/2*/**/n1/log"))


def test_replicas_that_need_one_file_fail_with_a_hint_that_helps(project):
    done = run_test(project, *SHORT)
    stored = get_only_run(done)
    assert (stored["outcome"], count_starts(project)) == ("invalid", 1), done["text"]
    assert re.fullmatch(r"n1 and n2 each had their own /tmp/\S+\.db\..* --share=nodes:/tmp", stored["hint"])
    assert f"hint: {stored['hint']}" in done["text"]
    assert stored["hint"] in (project / stored["path"] / "report.html").read_text()
    shared = get_only_run(run_test(project, *SHORT, stored["hint"].split()[-1]))
    assert (shared["outcome"], shared["hint"]) == ("valid", "")


def test_a_file_that_no_node_reads_explains_nothing(project):
    stored = get_only_run(run_test(project, *SHORT, "--setting=MODE=only-writes-scratch"))
    assert (stored["outcome"], stored["hint"]) == ("invalid", "")


@pytest.mark.nightly
@pytest.mark.parametrize(("nodes", "has_hint"), [(1, False), (2, True)])
def test_a_failure_that_begins_after_a_fault_gets_no_hint(project, nodes, has_hint):
    faults = ["--nemesis=kill:n1[start=1.5 duration=0.2]", "--setting=MODE=fails-after-a-kill"]
    stored = get_only_run(run_test(project, *SHORT, "--time-limit=5", f"--nodes={nodes}", *faults))
    assert (stored["outcome"], bool(stored["hint"])) == ("invalid", has_hint)


@pytest.mark.nightly
def test_a_replay_has_the_hint(project):
    scenario = project / get_only_run(run_test(project, *SHORT))["path"] / "scenario.json"
    replayed = run([*SPLITBRAIN, "replay", "--trust", "--world=netns", scenario], project)
    assert replayed.returncode == 1 and "--share=nodes:/tmp" in replayed.stdout, replayed.stdout


@pytest.mark.nightly
def test_a_client_that_cannot_reach_a_nodes_socket_gets_a_hint_that_helps(project):
    options = ["--system=adapter:Socket", "--nodes=1", "--workload=register", "--time-limit=2"]
    done = run_test(project, *options)
    assert get_only_run(done)["outcome"] not in store.KEPT and "--share=run:/tmp" in done["text"], done[
        "text"
    ]
    assert get_only_run(run_test(project, *options, "--share=run:/tmp"))["outcome"] == "valid"


@pytest.mark.nightly
@pytest.mark.parametrize(
    "command",
    [
        [
            "hunt",
            "--system=s.toml",
            "--trials=1",
            "--jobs=1",
            "--nemesis=pause",
            "--time-limit=4",
            "--seed=1",
        ],
        ["night", "night.toml"],
    ],
    ids=["hunt", "night"],
)
def test_a_campaign_fails_with_the_hint(project, command):
    (project / "night.toml").write_text(NIGHT)
    done = run([*SPLITBRAIN, *command], project)
    assert done.returncode == 1 and "--share=nodes:/tmp" in done.stdout, done.stdout + done.stderr


@pytest.mark.parametrize(
    ("name", "code"),
    [
        ("copy", 1),
        ("private", 0),
        pytest.param("exists", 1, marks=pytest.mark.nightly),
        pytest.param("after_a_fault", 1, marks=pytest.mark.nightly),
    ],
)
def test_a_scripted_test_that_misses_a_nodes_file_fails_with_a_hint(project, name, code):
    done = run([*PYTEST, f"test_own.py::test_{name}"], project)
    assert (done.returncode, "--share=run:/tmp" in done.stdout) == (code, code == 1), done.stdout


def hold(node, name, kind="file", was_read=False, is_wanted=False):
    return PrivateEntry(node, str(Path(name).parent), name, kind, was_read, is_wanted, False)


@pytest.mark.parametrize(
    ("system", "entries", "failure", "share"),
    [
        ("a:B", [hold("n1", "/run/a.sock", "channel")], "setup", "run:/run"),
        ("a.toml", [hold("n1", "/tmp/port")], "no-success", "nodes:/tmp"),
        ("a.toml", [hold("n1", "/tmp/job", is_wanted=True)], "invariant", "nodes:/tmp"),
        ("a:B", [hold("n1", "/tmp/1", "channel"), hold("n2", "/tmp/2", "channel")], "set-full", "nodes:/tmp"),
        ("a:B", [hold("n1", "/tmp/a.sock", "channel")], "linearizable", None),
        ("a:B", [hold("n1", "/tmp/a", "channel"), hold("n2", "/tmp/a", "channel")], "setup", None),
        ("a:B", [hold("n1", "/tmp/a", was_read=True), hold("n2", "/tmp/b", was_read=True)], "setup", None),
    ],
)
def test_the_evidence_must_fit_the_failure(system, entries, failure, share):
    spec = {"seed": 1, "world": "netns", "workload": "set", "nemesis": "none", "rate": 1, "time_limit": 1}
    facts = {"name": "", "started": "", "command": [], "promise": "", "marks": [], "nodes": ["n1", "n2"]}
    hint = explain_failures(store.TestRecord(system=system, **spec, **facts), entries, {failure})
    assert hint.partition("--share=")[2] == (share or "")


@pytest.mark.parametrize(
    ("kind", "is_early"), [("violation", False), ("client", False), ("no-success", True)]
)
def test_a_problem_without_a_time_is_early_only_by_its_kind(kind, is_early):
    directory = RELEASES / "0edbbeb3/stores/programs/register-partition/20270105T184444"
    results = store.read_results(directory)
    results.problems = [store.ProblemRecord(kind=kind, message="it went wrong")]
    assert (
        kind in _list_early_failures(History.read(directory / "history.jsonl", keep=False), results, list)
    ) == is_early


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("sh: cannot create {}/new: Value too large for defined data type", "{}"),
        ("OSError: [Errno 30] Read-only file system: '{}/disk/file'", "{}/disk"),
        ("sqlite3.OperationalError: attempt to write a readonly database", "{}/project/large.db"),
        ("OSError: [Errno 18] Invalid cross-device link: 'dist' -> 'dist.old'", ""),
        ("sh: cannot create {}/disk/file: Permission denied", ""),
    ],
)
def test_the_path_of_a_refused_write_is_found(tmp_path, monkeypatch, text, expected):
    (tmp_path / "project").mkdir()
    monkeypatch.chdir(tmp_path / "project")
    found = _find_refused_path(text.format(tmp_path), [f"{tmp_path}/disk", f"{tmp_path}/project/large.db"])
    assert (found or "") == expected.format(tmp_path)


@pytest.mark.parametrize(
    ("path", "is_safe"), [("project/logs", True), ("project", False), ("home", False), (".", False)]
)
def test_no_hint_shares_the_project_or_the_home(tmp_path, monkeypatch, path, is_safe):
    (tmp_path / "project/.git").mkdir(parents=True)
    (tmp_path / "project/tests").mkdir()
    monkeypatch.chdir(tmp_path / "project/tests")
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    assert _is_safe_to_share(str(tmp_path / path), SimpleNamespace(system="s.toml")) == is_safe
