"""Mistakes that authors of adapters make: each is a sentence with cause and remedy, before a run begins.

The adapter below is right, in the netns world: a store with one node, in twenty lines of Python. Each test
puts one mistake into it.
"""

from __future__ import annotations

import re
import sys
from pathlib import Path

import pytest

from tests.support import sessions

SUITE = Path(__file__).parents[3] / "harness" / "test_promises.py"

STORE = """
import json, socketserver
data = {}
class Session(socketserver.StreamRequestHandler):
    def handle(self):
        for line in self.rfile:
            f, key, *rest = json.loads(line)
            if f == "write":
                data[key] = rest[0]
            answer = data if f == "scan" else data.get(key)
            self.wfile.write(json.dumps(answer).encode() + b"\\n")
socketserver.ThreadingTCPServer.allow_reuse_address = True
with socketserver.ThreadingTCPServer(("", 7000), Session) as server:
    server.serve_forever()
"""

ADAPTER = """
import json
import sys
from pathlib import Path

from splitbrain.harness.systems import Promise, System, await_nodes
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.support.streams import open_stream

class Store(System):
    name = "store"
    program = [sys.executable, "store.py"]

    def promises(self, options):
        return {"set": Promise("An acknowledged write stays")}

    async def install(self, cluster, options, node):
        await cluster.write(node, "store.py", Path("store.py").read_bytes())

    async def start(self, cluster, options, node):
        await cluster.start(node, self.program, {})

    async def await_ready(self, cluster, options, timeout):
        async def not_ready(node):
            await (await self.open_key_value_client(cluster, options, node)).close()
            return ""
        await await_nodes(cluster, min(timeout, 5), not_ready)

    async def open_key_value_client(self, cluster, options, node):
        return Client(*await open_stream(cluster, node, 7000))

    def get_max_recovery_seconds(self, options):
        return 5.0

class Client:
    def __init__(self, reader, writer):
        self.reader, self.writer = reader, writer

    async def write(self, key, value):
        await self.ask("write", key, value)

    async def scan(self, prefix):
        return await self.ask("scan", prefix)

    async def ask(self, *request):
        self.writer.write(json.dumps(request).encode() + b"\\n")
        answer = await self.reader.readline()
        if not answer:
            raise Indeterminate("no answer")
        return json.loads(answer)

    async def close(self):
        self.writer.close()
"""


def run(directory: Path, adapter: str, *options: str) -> str:
    """What a person reads who runs the adapter."""
    (directory / "store.py").write_text(STORE)
    (directory / "mine.py").write_text(adapter)
    sys.modules.pop("mine", None)  # that of another test
    own = ("--system=mine:Store", "--workload=set", "--nodes=1", "--time-limit=1")
    done = sessions.run(str(SUITE), *own, *options, cwd=directory)
    return done.stdout + done.stderr


def test_the_adapter_is_right(tmp_path: Path) -> None:
    assert "1 passed" in run(tmp_path, ADAPTER)


@pytest.mark.parametrize(
    ("right", "wrong", "told"),
    [
        pytest.param(
            "class Store(System)", "class Stone(System)",
            r"system 'mine:Store': mine has no Store; it has Stone, Client",
            id="another name",
        ),
        pytest.param(
            "import json\n", "import json\nimport no_such_library\n",
            r"system 'mine:Store': ModuleNotFoundError: No module named 'no_such_library' \(.*mine.py:3\)",
            id="a library that is not installed",
        ),
        pytest.param(
            "    def get_max_recovery_seconds", "    def get_max_recovry_seconds",
            r"system 'mine:Store' lacks get_max_recovery_seconds: splitbrain.System documents each method",
            id="a method that is misspelt",
        ),
        pytest.param(
            "async def start(self, cluster, options, node):\n        await cluster",
            "def start(self, cluster, options, node):\n        cluster.nodes or cluster",
            r"the system's `start` is not `async def`",
            id="a method that is no coroutine",
        ),
        pytest.param(
            "    async def await_ready",
            "    def has_finished_recovering(self, cluster, options):\n"
            "        return True\n\n    async def await_",
            r"the system's `has_finished_recovering` is not `async def`",
            id="an answer that is no coroutine",
        ),
        pytest.param(
            "    async def install",
            "    def find_setup_problem(self, options):\n"
            "        return 'apt install store'\n\n    async def install",
            r"ERROR: apt install store",
            id="a machine that lacks the system",
        ),
        pytest.param(
            "async def install(self, cluster, options, node):\n        await cluster",
            "async def install(self, cluster):\n        await cluster",
            r"the system's `install` must take \(self, cluster, options, node\): too many",
            id="a method with other parameters",
        ),
        pytest.param(
            '{"set":', '{"sets":',
            r"--workload=set: store makes no promise for set with --reads=consistent; it promises sets",
            id="a promise of a workload that there is not",
        ),
        pytest.param(
            'write stays"', 'write stays", model="snapshot-isolaton"',
            r"system 'mine:Store' promises set: no consistency model 'snapshot-isolaton'; there are",
            id="a model that is misspelt",
        ),
        pytest.param(
            "sys.executable, ", '"stored", ',
            r"cannot start stored on n1: .*No such file or directory.*Is it installed",
            id="a program that is not installed",
        ),
        pytest.param(
            'sys.executable, "store.py"', '"sh", "-c", "sleep 1000 & exit 0"',
            r"n1 ended by itself: exit status 0, and left \w+ running in the background: have it stay in the",
            id="a program that goes into the background",
        ),
        pytest.param(
            "cluster, node, 7000", "cluster, node, 7001",
            r"n1 did not become ready within 5 s: n1: nothing listens on port 7001",
            id="another port",
        ),
        pytest.param(
            "Client(*await open_stream(cluster, node, 7000))",
            "Client(*await __import__('asyncio').open_connection(cluster.address(node), 7000))",
            r"198\.18\.0\.1 is an address of the cluster's own network.*cluster\.create_client_in_network",
            id="a client that dials from outside",
        ),
        pytest.param(
            "async def scan", "async def scam",
            r"the clients of store \(Client\) have no `scan`, which the workload set needs",
            id="a client that lacks an operation",
        ),
        pytest.param(
            "async def scan(self, prefix):\n        return await", "def scan(self, prefix):\n        return",
            r"`scan` of Client is not `async def`: create a blocking client "
            r"with `await cluster\.create_client_in_network",
            id="a client that blocks",
        ),
        pytest.param(
            "json.loads(answer)", "list(json.loads(answer) or ())",
            r"the client's `scan` returned a list, not a dict of keys and values",
            id="a scan without keys",
        ),
        pytest.param(
            "json.loads(answer)", "json.loads(answer)['value']",
            r"a client of n1 failed at `read`: KeyError: 'value' \(.*mine.py:\d+\)\. "
            "A client must raise Refused",
            id="an exception that says no outcome",
        ),
        pytest.param(
            "Client(*await open_stream(cluster, node, 7000))",
            "await cluster.create_client_in_network(lambda: None)",
            r"<lambda> cannot be made inside the cluster: .* a class or function of a module",
            id="a client that cannot be imported",
        ),
    ],
)  # fmt: skip
def test_a_mistake_is_told_in_a_sentence(right: str, wrong: str, told: str, tmp_path: Path) -> None:
    assert right in ADAPTER
    said = run(tmp_path, ADAPTER.replace(right, wrong, 1))
    assert re.search(told, said), said
    assert "Traceback" not in said


DAEMON = """
import os, threading
from pathlib import Path
ready, tell = os.pipe()
if os.fork():
    os.read(ready, 1)
    os._exit(0)
Path("/proc/self/comm").write_text("daemon")
def work():
    Path("/proc/thread-self/comm").write_text("worker")
    os.write(tell, b"!")
    threading.Event().wait()
threading.Thread(target=work).start()
"""


def test_a_program_that_goes_into_the_background_is_named_without_its_threads(tmp_path: Path) -> None:
    said = run(tmp_path, ADAPTER.replace('sys.executable, "store.py"', f'sys.executable, "-c", {DAEMON!r}'))
    assert "and left daemon running in the background" in said, said


@pytest.mark.nightly
def test_frozen_clients_are_not_blamed_on_the_system(tmp_path):
    adapter = ADAPTER.replace(
        "Client(*await open_stream(cluster, node, 7000))", "await cluster.create_client_in_network(Freezing)"
    )
    adapter += """
import itertools, time
class Freezing:
    writes = itertools.count()
    async def write(self, key, value):
        time.sleep(3600 * (next(self.writes) > 5))
    async def scan(self, prefix):
        return {}
"""
    output = run(tmp_path, adapter)
    assert "the clients' process froze" in output
    assert "no liveness" not in output
