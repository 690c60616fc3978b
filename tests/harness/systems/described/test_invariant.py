"""`[operations]` and `[checks]`: their mistakes, their results, and whole runs on real processes."""

import asyncio
import itertools
import json
import re
import subprocess
import sys
import uuid
from contextlib import asynccontextmanager, nullcontext
from functools import partial

import pytest

from splitbrain import Indeterminate, Refused
from splitbrain.harness.generator import Operation
from splitbrain.harness.scenarios.scenario import read
from splitbrain.harness.systems.described import invariant_client, setup
from splitbrain.harness.systems.described.file import read_description
from splitbrain.harness.systems.described.invariant_client import find_ids, verify_invariant
from splitbrain.harness.systems.described.reading import InvalidSystemFile
from splitbrain.harness.systems.described.system import DescribedSystem
from splitbrain.harness.systems.described.templates import fill_placeholders
from splitbrain.harness.worlds import CommandResult, SetupError
from splitbrain.workloads.invariant import _Client
from tests.support.commands import ROOT, SPLITBRAIN, get_only_run, run, run_test

TOP = 'command = "true"\nport = 8080\n'
ORDER = '{ request = "POST /{id}", fail = 429 }'
LIST = 'request = "GET /"'
PAGES = f'{LIST}, value = "r", next = "n"'
FIRST_PAGE = '200 {"r": [1, 2], "n": "/2"}'
BOOK = '{ request = "POST /{group}/{id}", conflict = 409 }'
DELETING = ORDER + '\ncancel = { request = "DELETE /{id}", deletes = "order" }'
GONE = f'{LIST}, gone = "cancel"'


def describe(directory, check, order=ORDER):
    file = directory / "app.toml"
    file.write_text(f'{TOP}[operations]\norder = {order}\n[checks]\nwithin = "10ms"\nc = {{ {check} }}')
    return read_description(str(file))


def in_shell(script, service="db"):
    return f'service = "{service}", command = \'sh -c "{script}"\''


@pytest.mark.parametrize(
    ("check", "order", "message"),
    [
        ("", ORDER, "checks.c: must be a table"),
        (LIST, '"POST /"', "operations.order: must be a table"),
        (LIST, '{ request = "POST /{key}" }', "no placeholder {key}; there are id, group, node"),
        (LIST, '{ request = "POST /", value = "id" }', "it has no result"),
        (f'{LIST}, command = "ls"', ORDER, "either a `request` or a `command`"),
        ('command = "ls | wc", service = "db"', ORDER, "without a shell"),
        ('command = "ls\u00a0-l", service = "db"', ORDER, "checks.c.command: it has a no-break space"),
        (in_shell("ls\u202f-l"), ORDER, "it has a narrow no-break space"),
        (LIST, '{ request = "POST /", conflict = 409, fail = 409 }', "cannot mean both conflict and fail"),
        ('command = "ls", service = "db", body = "x"', ORDER, "checks.c.body: it is only for a `request`"),
        (f'{LIST}, exactly-once = "order"', ORDER, "did you mean exactly_once?"),
        (f'{LIST}, exactly_once = "odrer"', ORDER, "no operation 'odrer'; there are order"),
        (f"{LIST}, exactly_once = []", ORDER, "there are order"),
        (f'{LIST}, exactly_once = "order", at_most_once = "order"', ORDER, "it has both"),
        (f'{LIST}, exactly_once = "order", grows = true', ORDER, "it has both exactly_once and grows"),
        (f'{LIST}, grows = "order"', ORDER, "checks.c.grows: expected `bool`"),
        (f'{LIST}, at_most_once = "order"', '{ request = "POST /" }', "it must send {id}"),
        (LIST, DELETING, 'add gone = "cancel" to one that lists the IDs of order'),
        (GONE, ORDER, "checks.c.gone: 'cancel' is no operation that deletes"),
        (f"{GONE}, grows = true", DELETING, "which this check does not list"),
        (f'{GONE}, exactly_once = ["order", "cancel"]', DELETING, "send the same IDs"),
        (GONE, DELETING.replace('"order"', '"cancel"'), "creates IDs, not 'cancel'; there are order"),
        (GONE, DELETING.replace('"order"', "true"), "operations.cancel.deletes: it must name one"),
        (GONE, DELETING.replace("deletes", "delete"), "did you mean deletes?"),
        (GONE, DELETING.replace("DELETE /{id}", "DELETE /"), "both must send {id}"),
        (LIST, f'[{{ {LIST}, deletes = "a" }}, {ORDER}]', "order[1].deletes: move it to the last action"),
        (f'{LIST}, every_replica = "db"', ORDER, "checks.c.every_replica: expected `bool`"),
    ],
)
def test_a_mistake_is_named(tmp_path, check, order, message):
    with pytest.raises(InvalidSystemFile, match=re.escape(message)):
        describe(tmp_path, check, order)


def test_the_manuals_tables_are_promised_and_need_each_other(tmp_path):
    tables = (ROOT / "docs/reference/invariants.md").read_text().split("```")[1].removeprefix("toml")
    (file := tmp_path / "app.toml").write_text(TOP + tables)
    assert "each charge exactly once" in read_description(str(file)).promises["invariant"].sentence
    file.write_text(TOP + tables.partition("[checks]")[0])
    with pytest.raises(InvalidSystemFile, match="checks: an invariant needs at least one"):
        read_description(str(file))


@pytest.mark.parametrize(
    ("rows", "count"),
    [([], 0), (["NULL"], 0), (["  12\r"], 12), (["-1.50"], -1.5), (["nan"], None), (["9" * 5000], None)],
)
def test_a_count_is_one_number(rows, count):
    assert invariant_client.parse_count(rows) == count


def test_an_id_is_found_in_any_row_but_not_inside_other_numbers():
    as_uuid = uuid.UUID(fill_placeholders("{id|uuid}", {"id": 123456789}))
    for row in (str(as_uuid), as_uuid.hex, '{"id":123456789,"url":"/order-123456789"}', "7|123456789|t"):
        assert find_ids(row) == [123456789]
    assert find_ids("1234567890 12:00:00.123456789") == []


class LocalCluster:
    nodes = ("api", "db-1", "db-2")

    def __init__(self, port):
        self.port = port

    def address(self, node):
        return "127.0.0.1"

    def get_home_directory(self, node):
        return f"/{node}"

    def is_process_running(self, node):
        return node != "db-1"

    async def connect(self, factory, node, port):
        return await asyncio.get_running_loop().create_connection(factory, "127.0.0.1", self.port)

    async def run(self, node, argv, timeout):
        done = await asyncio.to_thread(subprocess.run, argv, capture_output=True)
        return CommandResult(done.returncode, done.stdout, done.stderr)


@asynccontextmanager
async def serve(description, *responses):
    """Yield a factory of clients of a server that gives the responses in a cycle."""
    upcoming = itertools.cycle(responses)

    class Server(asyncio.Protocol):
        def connection_made(self, transport):
            self.transport = transport

        def data_received(self, data):
            status, _, body = next(upcoming).partition(" ")
            self.transport.write(f"HTTP/1.1 {status} X\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())

    async with await asyncio.get_running_loop().create_server(Server, "127.0.0.1") as server:
        cluster = LocalCluster(server.sockets[0].getsockname()[1])
        yield lambda: DescribedSystem(description).open_invariant_client(cluster, "api")


async def call(description, responses, method, *arguments):
    """Return the result of a client's method, or the kind of its error."""
    kinds = (Refused, Indeterminate, SetupError)
    async with serve(description, *responses) as open_client:
        try:
            return await getattr(client := open_client(), method)(*arguments)
        except kinds as error:
            return next(kind for kind in kinds if isinstance(error, kind))
        finally:
            await client.close()


@pytest.mark.parametrize(
    ("check", "responses", "expected"),
    [
        *((LIST, [empty], []) for empty in ("200 []", "200 null", "200 {}", "200 \n", "204")),
        (LIST, ["200 a\n\na\n"], ["a", "a"]),
        (LIST, ["200 0"], ["0"]),
        (LIST, ['200 [{"status": "failed"}]'], ['{"status":"failed"}']),
        *((LIST, [wrong], Indeterminate) for wrong in ("404", "500 []", '200 {"rows": []}')),
        (f'{LIST}, value = "rows"', ['200 {"rows": [], "error": "busy"}'], Indeterminate),
        (f'{LIST}, value = "rows"', ['200 {"rows": [], "has_more": true}'], SetupError),
        (f'{LIST}, value = "r", next = "n"', ['200 {"r": [1], "n": "/2"}', '200 {"r": [1]}'], ["1", "1"]),
        (PAGES, [FIRST_PAGE, '200 {"r": [2, 3]}', '200 {"r": [0, 1, 2, 3]}'], ["1", "2", "3"]),
        (PAGES, [FIRST_PAGE, '200 {"r": [2, 3]}'], Indeterminate),
        (PAGES, [FIRST_PAGE, '200 {"r": [3, 2]}'], ["1", "2", "3", "2"]),
        ("service = 'db', command = 'echo \"a\u00a0b\"'", [], ["a\u00a0b"]),
        (f'{LIST}, value = "n", grows = true', ['200 {"n": 7}'], ["7"]),
        (f"{LIST}, grows = true", ["200 [7, 8]"], Indeterminate),
        (f"{LIST}, grows = false", ["200 [7, 8]"], ["7", "8"]),
        (in_shell("echo"), [], []),
        (in_shell("echo [1, 1]"), [], ["1", "1"]),
        (in_shell("echo {node}; echo warning >&2"), [], ["db-2"]),
        (in_shell("exit 1"), [], Indeterminate),
        (in_shell("cat /no/such/file | sort"), [], Indeterminate),
        (in_shell("echo", "bd"), [], SetupError),
    ],
)
def test_a_check_has_rows_only_if_it_ran(tmp_path, check, responses, expected):
    assert asyncio.run(call(describe(tmp_path, check), responses, "run_check", "c")) == expected


@pytest.mark.parametrize(
    ("responses", "expected"),
    [
        (["202"], None),
        (["429"], Refused),
        (["200", "429"], Indeterminate),
        (['200 {"ok":false}'], Indeterminate),
    ],
)
def test_an_operation_is_refused_only_if_none_of_its_requests_had_an_effect(tmp_path, responses, expected):
    description = describe(tmp_path, LIST, f"[{ORDER}, {ORDER}]")
    assert asyncio.run(call(description, responses, "submit", "order", 1)) == expected


@pytest.mark.parametrize(
    ("check", "response", "message"),
    [
        (LIST, "404", "operations.order got the unexpected response 404"),
        (f'{LIST}, exactly_once = "order"', "409", "operations.order: each response is a `conflict`"),
        (LIST, "500", "operations.order did not succeed"),
        (in_shell("echo 0 rows"), "200", "without a header or a count"),
        (in_shell("echo count; echo 0") + ", grows = true", "200", "it must return one number"),
        (in_shell("echo no table >&2; exit 3"), "200", 'checks.c: exit status 3: "no table"'),
        (f'{LIST}, at_most_once = "order"', "200 []", "without the ID of an acknowledged order"),
    ],
)
def test_a_wrong_file_fails_the_set_up(tmp_path, monkeypatch, check, response, message):
    monkeypatch.setattr(invariant_client, "_MISTAKE_SECONDS", 0)
    monkeypatch.setattr(setup, "_POLL_SECONDS", 0)

    async def verify(description):
        async with serve(description, response) as open_client:
            await verify_invariant(description.invariant, open_client, 0)

    with pytest.raises(SetupError, match=message):
        asyncio.run(verify(describe(tmp_path, check, BOOK)))


@pytest.mark.parametrize(
    ("first", "expected"), [('{ request = "PUT /{group}" }', "declined"), (ORDER, "partly declined")]
)
def test_a_conflict_rules_out_an_effect_unless_the_id_was_sent_before(tmp_path, first, expected):
    description = describe(tmp_path, LIST, f"[{first}, {BOOK}]")
    assert asyncio.run(call(description, ["200", "409"], "submit", "order", 1)) == expected


@pytest.mark.parametrize(
    ("script", "other", "message"),
    [
        ("rm rows/{id}", "", None),
        ("echo {id}", "", "it still lists 9[0-9]+ after an acknowledged cancel"),
        (
            "rm rows/{id}",
            ' }\nd = { command = "ls rows", exactly_once = "order"',
            'checks.d: .* add gone = "cancel"',
        ),
    ],
)
def test_the_set_up_tries_a_deletion(tmp_path, monkeypatch, script, other, message):
    monkeypatch.setattr(invariant_client, "_MISTAKE_SECONDS", 0)
    monkeypatch.setattr(setup, "_POLL_SECONDS", 0)
    monkeypatch.chdir(tmp_path)
    (tmp_path / "rows").mkdir()
    operations = f'"touch rows/{{id}}"\ncancel = {{ command = "{script}", deletes = "order" }}'
    description = describe(tmp_path, f'command = "ls rows", gone = "cancel"{other}', operations)
    open_client = partial(DescribedSystem(description).open_invariant_client, LocalCluster(0), "api")
    with pytest.raises(SetupError, match=message) if message else nullcontext():
        asyncio.run(verify_invariant(description.invariant, open_client, 0))


def test_no_running_peer_answers_for_a_replica(tmp_path):
    description = describe(tmp_path, in_shell("echo {node}") + ", every_replica = true")
    assert asyncio.run(call(description, [], "run_check", "c", "db-1")) == ["db-1"]


SIGNED = (
    '{ request = "POST /{id}?key={env:KEY}", fail = 429, '
    'headers = { Authorization = "Basic bWU6aHVudGVyMg==", Cookie = "a=hunter3; b=1" } }'
)


@pytest.mark.parametrize(
    ("function", "check", "response"),
    [
        ("submit", LIST, "401 bad key hunter/1"),
        ("submit", LIST, "429 /?key=hunter%2F1"),
        ("submit", LIST, "500 wrong password hunter2 in session hunter3"),
        ("submit", LIST, f"500 {'.' * 195}hunter/1"),
        ("submit", LIST, r'200 {"error": "hunter\/1"}'),
        ("check", LIST, '200 {"key": "hunter/1"}'),
        ("check", LIST, '200 [{"key": "hunter/1"}]'),
        ("check", in_shell("echo {env:KEY}; exit 1"), ""),
        ("check", in_shell("echo {env:KEY} >&2"), ""),
    ],
)
def test_an_echoed_credential_does_not_reach_the_history(tmp_path, monkeypatch, function, check, response):
    monkeypatch.setenv("KEY", "hunter/1")
    description = describe(tmp_path, check, SIGNED)

    async def invoke():
        async with serve(description, response) as open_client:
            client = _Client(description.invariant, open_client())
            try:
                return await client.invoke(Operation(function, 1, "c" if function == "check" else "order"))
            except (Refused, Indeterminate) as error:
                return error
            finally:
                await client.close()

    stored = str(asyncio.run(invoke())).replace(str(tmp_path), "")
    assert "(hidd" in stored
    assert "hunt" not in stored


APPLICATION = """
import os, sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

is_restarted, log, unshipped = os.path.exists(sys.argv[1]), open(sys.argv[1], "ab", 0), []
mails = open(sys.argv[1] + "-mailed", "ab", 0)

class Api(BaseHTTPRequestHandler):
    def do_POST(self):
        log.write(f"{self.path}\\n".encode() * (1 + is_restarted))
        mails.write(f"{self.path}\\n".encode() * (not is_restarted))
        unshipped.extend([self.path] * is_restarted)
        self.do_GET()

    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write("\\n".join(unshipped).encode())

ThreadingHTTPServer(("", 8080), Api).serve_forever()
"""
SYSTEM = f"""
service.api.command = "{sys.executable} app.py {{data}}/orders"
requests_to = ["api"]
port = 8080
failover = "200ms"
operations.order = {ORDER}
[checks]
within = "200ms"
stored = {{ service = "api", command = "cat {{data}}/orders", exactly_once = "order" }}
mailed = {{ service = "api", command = "cat {{data}}/orders-mailed", exactly_once = "order" }}
shipped = {{ {LIST} }}
count = {{ service = "api", command = "grep -c . {{data}}/orders", grows = true }}
"""
SYMPTOMS = {
    "The check “mailed” failed: missing IDs",
    "The check “stored” failed: repeated IDs",
    "The check “shipped” failed: not empty",
}
KILLS = ("--system=app.toml", "--nemesis=kill", "--time-limit=3s", "--interval=0.5", "--fault-duration=0.2")


@pytest.fixture
def project(tmp_path):
    """Return a directory with an application in which every order after a restart shows three bugs."""
    (tmp_path / "app.py").write_text(APPLICATION)
    (tmp_path / "app.toml").write_text(SYSTEM)
    return tmp_path


@pytest.mark.usefixtures("real_processes")
def test_a_run_finds_each_bug_and_is_rechecked_without_its_file(project):
    found = get_only_run(run_test(project, *KILLS))
    assert set(found["symptoms"]) == SYMPTOMS, found["summary"]
    assert read(project / found["path"] / "scenario.json").node_names == ["api"]
    (project / "app.toml").unlink()
    again = json.loads(run([*SPLITBRAIN, "check", "--json", found["report"]], project).stdout)
    assert (again["exit_code"], again["runs"][0]["symptoms"]) == (1, found["symptoms"])


@pytest.mark.nightly
def test_the_application_passes_without_a_restart(project):
    document = run_test(project, "--system=app.toml", "--time-limit=2s")
    assert get_only_run(document)["outcome"] == "valid", document["text"]


@pytest.mark.nightly
def test_a_hunts_failure_is_shrunk_and_replayed_only_with_trust(project):
    hunt = run([*SPLITBRAIN, "hunt", "--json", *KILLS, "--trials=1"], project)
    path = json.loads(hunt.stdout)["runs"][0]["path"]
    for words, status in (
        (["replay", f"{path}/scenario.json"], 1),
        (["shrink", path, "--budget=30s", "--out=s.json"], 0),
        (["replay", "s.json"], 1),
    ):
        assert "add --trust" in run([*SPLITBRAIN, *words], project).stderr
        done = run([*SPLITBRAIN, *words, "--trust"], project)
        assert done.returncode == status, done.stdout + done.stderr
