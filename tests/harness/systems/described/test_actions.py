"""Requests, commands and calls in every role: how they are read, performed and hidden."""

import asyncio
import gzip
import json
import re
import subprocess
import threading
from dataclasses import replace
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from splitbrain import Indeterminate, Options, Refused, SetupError
from splitbrain.harness.systems.described import logins, setup
from splitbrain.harness.systems.described.credentials import Credentials, is_saved_secret
from splitbrain.harness.systems.described.file import read_description
from splitbrain.harness.systems.described.reading import InvalidSystemFile
from splitbrain.harness.systems.described.system import create_system_from_file
from splitbrain.harness.systems.described.templates import fill_placeholders
from splitbrain.harness.systems.support import client_program
from splitbrain.harness.systems.support.queries import use_client
from splitbrain.harness.systems.support.responses import take_response
from splitbrain.harness.worlds import CommandResult

OPTIONS = Options(nodes=("a", "b"), servers=2)
CHECKS = 'checks.c = { request = "GET /" }\n'
LOGIN = 'setup = { request = "POST /login", save = { token = "key" } }\n'
BEARER = 'http.headers = { Authorization = "Bearer {token}" }\n'


class Machine:
    """Stands in for a cluster. Its nodes and its spared service share one server and one directory."""

    nodes = OPTIONS.nodes

    def __init__(self, server, directory):
        self.server, self.directory = server, directory
        self.connections, self.requests, self.responses = [], [], {}

    def list_spared_services(self):
        return ["stub-1"]

    def address(self, node):
        return {"a": "10.0.0.1", "b": "10.0.0.2", "stub-1": "10.0.0.9"}[node]

    def get_home_directory(self, node):
        return f"/{node}"

    def is_process_running(self, node):
        return True

    async def connect(self, factory, node, port):
        self.connections.append((node, port))
        return await asyncio.get_running_loop().create_connection(factory, *self.server.server_address)

    async def run(self, node, argv, timeout):
        done = await asyncio.to_thread(subprocess.run, argv, capture_output=True, cwd=self.directory)
        return CommandResult(done.returncode, done.stdout, done.stderr)


@pytest.fixture
def machine(tmp_path):
    """Return a cluster whose `responses` has a list of (status, body, *headers) for each path."""

    class Handler(BaseHTTPRequestHandler):
        def serve(self):
            self.rfile.read(int(self.headers["Content-Length"]))
            cluster.requests.append((self.path, self.headers["Authorization"]))
            listed = cluster.responses.get(self.path, [(200, "")])
            status, body, *headers = listed.pop(0) if listed[1:] else listed[0]
            self.send_response(status)
            for header in headers:
                self.send_header(*header)
            self.end_headers()
            self.wfile.write(body if isinstance(body, bytes) else body.encode())

        do_GET = do_PUT = do_POST = do_OPTIONS = serve  # noqa: N815

        def log_message(self, *arguments):
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        cluster = Machine(server, tmp_path)
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield cluster
        server.shutdown()


@pytest.fixture
def load(tmp_path, monkeypatch):
    monkeypatch.setattr(setup, "_POLL_SECONDS", 0)

    def load_system(text):
        (tmp_path / "s.toml").write_text(f"port = 80\n{text}")
        return create_system_from_file(str(tmp_path / "s.toml"))

    return load_system


def call(system, machine, method, *arguments, options=OPTIONS):
    """Perform the `setup`, and call a method of a workload's client or of the invariant's."""

    async def main():
        await system.run_setup(machine, options, 30)
        if method in ("submit", "connect"):
            client = system.open_invariant_client(machine, "a")
        else:
            client = await system.open_key_value_client(machine, options, "a")
        async with use_client(client):
            try:
                return await getattr(client, method)(*arguments)
            finally:
                machine.recorded = take_response()

    return asyncio.run(main())


def operation(*actions):
    return f"operations.o = [{', '.join(actions)}]\n{CHECKS}"


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (
            'setup = { command = "x", save = { a = "regex:(" } }',
            "save.a: the pattern is no regular expression",
        ),
        ('setup = { command = "x", save = { a = "regex:(a)(b)" } }', "needs one group"),
        ('version = { command = "x", value = "regex:(" }', "value: the pattern is no regular expression"),
        ('version = { command = "x", value = "{key}" }', "value: no placeholder {key}"),
        ('version = { command = "x", value = "regex:{node|raw}" }', "remove |raw"),
        ('setup = { command = "x", save = { a = "{kye}" } }', "save.a: no placeholder {kye}"),
        ('version = { command = "x", login = true }', "it is only for the top-level `setup`"),
        ('login = "x"', "login: no such key; add login = true"),
        (LOGIN + "http.logged_out = 401", "http.logged_out: add login = true"),
        ('setup = "x {nodes|words}={addresses|words}"', "has two lists"),
        ('setup = "x {node|words}"', "a list of replicas may end with |words"),
        ('setup = "x {peers:{adress}|words}"', "no placeholder {adress}"),
        (
            'command = "x"\n[settings]\nsurvives = ["kill"]',
            "`survives` is in the table [settings]; move it above",
        ),
        ('[env]\npromises = ["set"]', "`promises` is in the table [env]; move it above"),
        ("[maintenance]\nnodes = 5", "`nodes` is in the table [maintenance]; move it above"),
        ('[http]\nfailover = "6s"', "http.failover: no such key; move it above"),
        ("setup = []", "setup: it is empty"),
        (r'setup = "x\u0000"', "setup: it has a zero byte"),
        ("setup = 1", "setup: must be a table"),
        ('setup = "POST /login"', 'must be a table, as in { request = "GET /path" }'),
        ('setup = ["true", {}]', "setup[2]: it needs `request`, `command` or `call`"),
        ('setup = { command = "x", call = "y" }', "either a `command` or a `call`"),
        ('setup = { command = "x", headers = { A = "b" } }', "setup.headers: it is only for a `request`"),
        ('setup = { command = "x", fail = 500 }', "give an exit status"),
        ('setup = { command = "x", fail = 255 }', "a fault ends may have the status 255 too"),
        ('setup = { command = "x", conflict = 1 }', "it is only for [operations]"),
        ('setup = { command = "x", save = { data = "a" } }', "{data} is taken"),
        ('setup = { command = "x", save = { "a b" = "a" } }', "'a b' is no name"),
        ('setup = { command = "x", save = { a = "b?" } }', "'b?' names no value"),
        ('setup = { command = "x", nodes = 3, prot = 1 }', "setup.nodes: no such key"),
        ('setup = { call = "ping" }', "cannot be called"),
        ('setup = { call = "f", arguments = { id = 1 } }', "each request has its own `id`"),
        ('setup = ["x {a}", { command = "x", save = { a = "." } }]', "setup[1]: {a} is not saved yet"),
        ('setup = { command = "x {a}", save = { a = "." } }', "{a} is not saved yet"),
        (
            'setup = [{ command = "x", value = "a" }, "y"]',
            "setup[1].value: only the last action has a result",
        ),
        (
            BEARER + operation('{ request = "GET /" }'),
            "http.headers, for operations.o: no placeholder {token}",
        ),
        (
            'operations.p = "x {a}"\n' + operation('{ command = "x", save = { a = "." } }'),
            "{a} is not saved yet when this runs; save it earlier in the same list or in `setup`",
        ),
        (
            'service.db.command = "x"\nsetup = { command = "x", service = "bd" }',
            "no service 'bd'; there are db",
        ),
        ('http.read = "get"', "http.read: it must have {key}"),
        ('http.scan = { command = "ls {prefix}", each = "cat" }', "http.scan.each: it must have {key}"),
        ('http.scan = { command = "ls {prefix}", next = "n" }', "must send it as {cursor}"),
        ('load = "x"', "checks: an invariant needs at least one"),
        ('load = { request = "GET /" }\n' + CHECKS, "load: it is one command"),
        ('load = "x"\nchecks.c = { command = "x", exactly_once = "load" }', "the IDs of `load` are unknown"),
    ],
)
def test_a_mistake_is_named(load, text, message):
    with pytest.raises(InvalidSystemFile, match=re.escape(message)):
        load(text)


def test_a_body_that_is_no_json_gets_a_warning(load):
    row = """http.write = { request = "PUT /{key}", body = '{"k": "{key}", "v": {value}%s}' }"""
    assert not load(row % "").description.warnings
    [warning] = load(row % ",").description.warnings
    assert "http.write.body: it is sent as JSON, but" in warning


def test_a_key_that_the_top_level_has_already_is_not_sent_there(load):
    with pytest.raises(InvalidSystemFile, match="no such key") as error:
        load('command = "x"\n[http]\ncommand = "y"')
    assert "move it" not in str(error.value)


def test_a_program_beside_the_file_is_found_unless_one_is_installed(load, tmp_path):
    for name in ("seed", "true"):
        (tmp_path / name).touch(0o755)
    words = [one.words for one in load('setup = ["seed true", "true seed"]').description.setup]
    assert words == [[f"{tmp_path}/seed", "true"], ["true", "seed"]]


def test_a_variable_comes_from_the_environment_or_else_from_composes_file(tmp_path, monkeypatch, machine):
    monkeypatch.setenv("FIRST", "exported")
    (tmp_path / ".env").write_text("FIRST=unused\nSECOND='pa$word'\n")
    (file := tmp_path / "s.toml").write_text(
        'compose = "compose.yaml"\nhttp.read = "echo {key} {env:FIRST} {env:SECOND} {env:THIRD:-none}"'
    )
    system = create_system_from_file(str(file))
    assert system.description.credentials.hide("pa$word") == "(hidden)"
    assert call(system, machine, "read", "k") == "k exported pa$word none"
    assert machine.recorded == "0 k (hidden) (hidden) (hidden)"
    file.write_text('command = "x {env:SECOND}"')
    with pytest.raises(InvalidSystemFile, match="no variable SECOND"):
        read_description(str(file))


def test_a_default_takes_precedence_over_composes_file(tmp_path, machine):
    (tmp_path / ".env").write_text("OTHER=of-compose\nSAME=same\n")
    (file := tmp_path / "s.toml").write_text(
        'compose = "compose.yaml"\nhttp.read = "echo {key} {env:OTHER:-own} {env:SAME:-same} {env:OTHER}"'
    )
    system = create_system_from_file(str(file))
    assert call(system, machine, "read", "k") == "k own same of-compose"
    [warning] = system.description.warnings
    assert "http: OTHER gets its default" in warning
    assert "of-compose" not in warning


def test_lists_of_peers_and_a_scripts_own_braces():
    values = {"node": "b", "nodes": "a,b", "addresses": "1.1,2.2"}
    text = "{addresses:93} {peers:{node}=http://{address}} {others:{number}} {a:1} {peers:x}"
    assert fill_placeholders(text, values) == "1.1:93,2.2:93 a=http://1.1,b=http://2.2 1 {a:1} {peers:x}"


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        ("{addresses:1|words}", ["10.0.0.1:1", "10.0.0.2:1"]),
        ("--{node}={nodes|words}/", ["--a=a/", "--a=b/"]),
        ("{peers:{node}:{port}{data}|words} {data}", ["a:80/a a/data", "b:80/b b/data", "/a a/data"]),
        ("{others:--peer {number}|words}", ["--peer", "2"]),
        ("{peers:{data}|commas}", ["/a a/data,/b b/data"]),
        ("'echo {nodes|words}'", ["echo a b"]),
        ("{peers:{node}{data}}", ["a/a a/data,b/a a/data"]),  # as in release 0.4.0
    ],
)
def test_a_list_of_peers_becomes_arguments(load, machine, arguments, expected):
    machine.get_home_directory = lambda node: f"/{node} {node}"
    system = load(f'http.generate_unique_id = "printf %s@ {arguments}"')
    assert call(system, machine, "generate_unique_id", "ids").split("@")[:-1] == expected


@pytest.mark.parametrize("argument", ["{here}/{nodes|words}", "{peers:{here}/{node}|words}"])
def test_a_space_in_the_files_directory_does_not_change_a_list(tmp_path, machine, argument):
    (here := tmp_path / "my project").mkdir()
    (here / "s.toml").write_text(f'port = 80\nhttp.generate_unique_id = "printf %s@ {argument}"')
    system = create_system_from_file(str(here / "s.toml"))
    assert call(system, machine, "generate_unique_id", "ids") == f"{here}/a@{here}/b@"


@pytest.mark.parametrize(
    ("text", "is_stray"),
    [
        ('maintenance.failover = "ctl failover"', False),
        ('maintenance.failover = "6s"', True),
        (f'operations.rate = [{{ request = "PUT /" }}]\n{CHECKS}', False),
        ('command = "x {rate|shell}"\nsettings.rate = [1, 2]', False),
    ],
)
def test_an_action_or_a_setting_may_have_the_name_of_a_top_level_key(load, text, is_stray):
    assert bool(load(text).description.warnings) == is_stray


@pytest.mark.parametrize(
    ("text", "warning"),
    [
        ('setup = "x {peers:{node}{data}}"', "is the node's own directory"),
        ('setup = "x {peers:{node}|word}"', "has no filter"),
        ("[env]\nnodes = 5", "env.nodes: it is only a name in this table; move it above"),
        ('compose = "c.yaml"\n[settings]\nsurvives = ["kill"]', "settings.survives: it is only a name"),
    ],
)
def test_a_likely_mistake_gets_a_warning(load, text, warning):
    (found,) = load(text).description.warnings
    assert warning in found


@pytest.mark.parametrize(
    ("text", "chosen", "has_option"),
    [('command = "x"', {}, False), ('compose = "c.yaml"', {}, True), ("", {"containers": "a"}, True)],
)
def test_only_containers_get_the_files_tls_from_their_world(load, text, chosen, has_option):
    assert ("tls" in load(f"tls = true\n{text}").description.select_options(chosen)) == has_option


def test_a_body_is_decompressed_or_its_coding_is_named(load, machine):
    system = load('http.read = { request = "GET /{key}", headers = { Accept-Encoding = "gzip, br" } }')
    machine.responses["/k"] = [
        (200, gzip.compress(b"7"), ("Content-Encoding", name)) for name in ("gzip", "br")
    ]
    assert call(system, machine, "read", "k") == 7
    with pytest.raises(Indeterminate, match="remove br from the header Accept-Encoding"):
        call(system, machine, "read", "k")


# --- Saved values


@pytest.mark.parametrize(
    ("path", "response"),
    [
        ("data.0.key", (200, '{"data": [{"key": "s3cr3t/+"}]}')),
        (".", (200, "s3cr3t/+\n")),
        ("regex:value='(.*?)'>?", (200, "<input value='s3cr3t/&#x2B;'>", ("Content-Type", "text/html"))),
        ("regex:^s3.*$", (200, "token:\r\ns3cr3t/+\r\nend")),
        (".", (200, '"s3cr3t/+"')),
        ("header:X-Key", (200, "", ("x-key", "s3cr3t/+"))),
        (
            "cookie:sid",
            (
                200,
                "",
                ("Set-Cookie", "a=1; Expires=Wed, 21 Oct 2099"),
                ("Set-Cookie", "sid=s3cr3t/+; Path=/"),
            ),
        ),
    ],
)
def test_all_requests_but_the_login_send_what_it_saved_and_no_message_has_it(load, machine, path, response):
    system = load(LOGIN.replace('"key"', f'"{path}"') + BEARER + operation('{ request = "PUT /{token}" }'))
    machine.responses = {
        "/login": [(503, ""), response],
        "/s3cr3t%2F%2B": [(400, "s3cr3t/+ in s3cr3t%2F%2B")],
    }
    with pytest.raises(Indeterminate, match=r"400 \(hidden\) in \(hidden\)"):
        call(system, machine, "submit", "o", 1)
    assert machine.requests == [("/login", None)] * 2 + [("/s3cr3t%2F%2B", "Bearer s3cr3t/+")]
    assert "s3cr3t" not in machine.recorded


def test_what_an_operation_saves_is_its_own(load, machine):
    login = '{ request = "POST /login", save = { token = "key", where = "header:Location" } }'
    system = load(BEARER + operation(login, '{ request = "PUT {where|raw}" }'))
    machine.responses["/login"] = [
        (200, json.dumps({"key": key}), ("Location", f"http://elsewhere/{key}?a b")) for key in ("one", "two")
    ]
    for identifier in (1, 2):
        call(system, machine, "submit", "o", identifier)
    assert machine.requests == [
        *(("/login", None), ("/one?a%20b", "Bearer one")),
        *(("/login", None), ("/two?a%20b", "Bearer two")),
    ]


@pytest.mark.parametrize(
    ("responses", "message"),
    [
        ([(200, '{"kee": "s3cr3t"}'), (409, "exists")], 'setup: no `key` in 200 {"kee": "(hidden)"}'),
        ([(200, "s3cr3t-s3cr3t")], "setup: not JSON: 200 (hidden)"),
        ([(200, '{"key": null}')], "nothing to save as {token}"),
        ([(401, "wrong password")], "setup got the unexpected response 401 wrong password; it was tried"),
    ],
)
def test_a_wrong_setup_gets_one_message_without_the_token(load, machine, monkeypatch, responses, message):
    monkeypatch.setattr(setup, "_MISTAKE_SECONDS", 0.05)
    machine.responses["/login"] = responses
    with pytest.raises(SetupError, match=re.escape(message)):
        asyncio.run(load(LOGIN).run_setup(machine, OPTIONS, 30))


def test_a_setup_repeats_only_the_action_that_failed_and_runs_once(load, machine, tmp_path):
    system = load("setup = [\"sh -c 'echo error >> log; echo error'\", { request = 'POST /bucket' }]")
    machine.responses["/bucket"] = [(503, ""), (404, ""), (201, "")]
    for _ in range(2):
        asyncio.run(system.run_setup(machine, OPTIONS, 30))
    assert ((tmp_path / "log").read_text(), len(machine.requests)) == ("error\n", 3)
    with pytest.raises(SetupError, match=r'setup did not succeed in 0.1 s: exit status 3: "no"'):
        asyncio.run(load("setup = \"sh -c 'echo no >&2; exit 3'\"").run_setup(machine, OPTIONS, 0.1))


def test_a_failed_command_shows_both_ends_of_a_long_output(load, machine):
    system = load("setup = \"sh -c 'echo bad option; seq 900; echo giving up; exit 3'\"")
    with pytest.raises(SetupError, match=r'3: "bad option 1 2 .{,200} \.\.\. .{,400} 900 giving up"'):
        asyncio.run(system.run_setup(machine, OPTIONS, 2))  # a busy machine must finish the command once


def test_a_setup_goes_to_the_next_node_after_a_redirect(load, machine):
    system = load("setup = { request = 'POST /bucket' }\nhttp.redirect = 421")
    machine.responses["/bucket"] = [(503, ""), (421, ""), (201, "")]
    asyncio.run(system.run_setup(machine, OPTIONS, 30))
    assert [node for node, _ in machine.connections] == ["a", "a", "b"]


@pytest.mark.parametrize(
    ("headers", "status", "is_login"), [(BEARER, 401, True), (BEARER, 500, False), ("", 401, False)]
)
def test_a_rejected_login_is_told_from_other_errors(load, machine, headers, status, is_login):
    machine.responses |= {"/login": [(200, '{"key": "s3cr3t"}')], "/": [(status, "")]}
    with pytest.raises(Indeterminate) as raised:
        call(load(LOGIN + headers + operation('{ request = "PUT /" }')), machine, "submit", "o", 1)
    assert (raised.value.code == "login-rejected") == is_login


RENEWED = (
    """
setup = [{ request = "POST /register" }, { request = "POST /login", save = { token = "." }, login = true }]
"""
    + BEARER
)


def submit_in_rounds(system, machine, *rounds):
    """Submit an operation to all nodes of each round at once, and return the results or errors."""

    async def submit(node):
        async with use_client(system.open_invariant_client(machine, node)) as client:
            return await client.submit("o", 1)

    async def main():
        await system.run_setup(machine, OPTIONS, 30)
        machine.requests.clear()
        machine.connections.clear()
        results = []
        for nodes in rounds:
            results += await asyncio.gather(*map(submit, nodes), return_exceptions=True)
        return results

    machine.responses.setdefault("/login", [(200, name) for name in ("first", "second", "third")])
    return asyncio.run(main())


def test_a_write_whose_rejection_is_not_listed_is_not_sent_again_after_the_new_login(load, machine):
    machine.responses["/"] = [(401, ""), (200, "")]
    error, result = submit_in_rounds(load(RENEWED + operation('{ request = "PUT /" }')), machine, "a", "a")
    assert (isinstance(error, Indeterminate), error.code, result) == (True, "login-rejected", None)
    assert machine.requests == [("/", "Bearer first"), ("/login", None), ("/", "Bearer second")]


def test_only_the_action_that_was_logged_out_is_sent_again(load, machine):
    actions = operation('{ request = "GET /cart" }', '{ request = "PUT /pay", ok = "302 /shop" }')
    machine.responses["/pay"] = [(302, "", ("Location", target)) for target in ("/shop/login", "/shop")]
    system = load(f'{RENEWED}http.logged_out = "302 /login"\n{actions}')
    assert submit_in_rounds(system, machine, "a") == [None]
    assert [path for path, _ in machine.requests] == ["/cart", "/pay", "/login", "/pay"]


def test_an_operation_that_has_written_in_one_session_does_not_go_on_in_another(load, machine):
    actions = operation('{ request = "PUT /cart/{id}" }', '{ request = "PUT /pay" }')
    machine.responses["/pay"] = [(401, ""), (200, "")]
    error, result = submit_in_rounds(load(f"{RENEWED}http.logged_out = 401\n{actions}"), machine, "a", "a")
    assert (type(error), result) == (Indeterminate, None)
    assert [path for path, _ in machine.requests] == ["/cart/1", "/pay", "/login", "/cart/1", "/pay"]


def test_an_action_without_the_login_does_not_wait_for_one(load, machine, monkeypatch):
    monkeypatch.setattr(logins.Logins, "await_session", lambda *_: pytest.fail("it waited"))
    assert submit_in_rounds(load(RENEWED + operation('"true"')), machine, "a") == [None]


def test_a_new_login_that_reports_an_error_does_not_replace_the_session(load, machine):
    machine.responses["/login"] = [(200, "first"), (200, '{"error": "the database is down"}')]
    machine.responses["/"] = [(401, ""), (200, "")]
    submit_in_rounds(load(RENEWED + operation('{ request = "PUT /" }')), machine, "a", "a")
    assert machine.requests == [("/", "Bearer first"), ("/login", None), ("/", "Bearer first")]


def test_a_token_from_a_page_is_also_hidden_as_the_page_spells_it(load, machine):
    page = "<input value='s3cr3t&#x2B;t0ken'>"
    machine.responses = {"/login": [(200, page, ("Content-Type", "text/html"))], "/": [(500, page)]}
    text = LOGIN.replace('"key"', "\"regex:value='(.*?)'\"") + BEARER + operation('{ request = "PUT /" }')
    (error,) = submit_in_rounds(load(text), machine, "a")
    assert "value='(hidden)'" in str(error)


@pytest.mark.parametrize("response", [(500, ""), (403, "sold out")])
def test_another_error_causes_no_login(load, machine, response):
    machine.responses["/"] = [response]
    submit_in_rounds(load(RENEWED + operation('{ request = "PUT /", fail = "403 sold" }')), machine, "a", "a")
    assert machine.requests == [("/", "Bearer first")] * 2


def test_the_clients_of_a_node_share_one_new_login(load, machine):
    machine.responses["/"] = [*[(401, "")] * 4, (200, "")]
    submit_in_rounds(load(RENEWED + operation('{ request = "PUT /" }')), machine, "aaaa", "a")
    assert machine.requests.count(("/login", None)) == 1


def test_a_node_tries_the_latest_session_and_then_keeps_its_own(load, machine):
    machine.responses["/"] = [(status, "") for status in (200, 401, 200, 401, 401, 200)]
    system = load(RENEWED + operation('{ request = "PUT /", logged_out = 401 }'))
    assert submit_in_rounds(system, machine, *"babab") == [None] * 5
    sent = " ".join((token or path).split()[-1] for path, token in machine.requests)
    assert sent == "first first /login second first second /login third second third"
    assert "".join(node for node, _ in machine.connections) == "baaabbbbab"


def test_a_new_login_that_fails_is_named_and_tried_again(load, machine, monkeypatch):
    monkeypatch.setattr(logins, "_PAUSE_SECONDS", 0)
    machine.responses["/login"] = [(200, "first"), (503, "no database"), (200, "second")]
    machine.responses["/"] = [(401, ""), (401, ""), (200, "")]
    system = load(RENEWED + operation('{ request = "PUT /", logged_out = 401 }'))
    error, result = submit_in_rounds(system, machine, "a", "a")
    assert (type(error), error.code, result) == (Refused, "login-rejected", None)
    assert "no database" in str(error)


def test_a_saved_value_that_no_header_can_hold_is_no_crash(load, machine):
    machine.responses["/login"] = [(200, r'{"key": "a\r\nb"}')]
    with pytest.raises(Indeterminate, match="control character"):
        call(load(LOGIN + BEARER + operation('{ request = "PUT /" }')), machine, "submit", "o", 1)


@pytest.mark.parametrize(
    ("name", "path", "text", "expected"),
    [
        ("t", "access_token", "", True),
        ("a", "SecretID", "", True),
        ("a", "ID", "{'X-Consul-Token': '{a}'}", True),
        ("a", "ID", "curl -H 'Authorization: Bearer {a|raw}'", True),
        ("room", "room_id", "PUT /auth/rooms/{room}", False),
        ("author", "data.userId", "", False),
        ("a", "valid", "", None),
    ],
)
def test_the_file_tells_a_secret_from_an_id(name, path, text, expected):
    assert is_saved_secret(name, path, text) is expected


def test_only_a_number_is_visible_if_the_file_does_not_tell():
    credentials = Credentials()
    for value, is_secret in (("!room", False), (123456789, None), ("opaque", None), (4711, True)):
        credentials.add(value, is_secret=is_secret)
    assert credentials.hide("!room 123456789 opaque 4711") == "!room 123456789 (hidden) (hidden)"


@given(st.lists(st.text("xy", min_size=4, max_size=7), max_size=4), st.text("xy "), st.integers(0, 40))
def test_no_secret_survives_hiding_and_shortening(secrets, text, limit):
    credentials = Credentials(secrets)
    hidden = credentials.hide(text)
    assert not any(one in hidden for one in secrets)
    assert credentials.hide(text, limit) == hidden[:limit]
    assert (hidden == text) == (not any(one in text for one in secrets))


# --- Forms and places


def test_a_request_goes_to_any_service_and_port_with_that_hosts_placeholders(load, machine):
    there = '{ request = "PUT /{address}/{port}/{MODE}", service = "stub", port = 9000 }'
    system = load(
        "settings.MODE = 'm'\n" + operation('{ request = "PUT /{number}/{addresses:7|raw}" }', there)
    )
    call(system, machine, "submit", "o", 1)
    assert machine.connections == [("a", 80), ("stub-1", 9000)]
    assert [path for path, _ in machine.requests] == ["/1/10.0.0.1:7,10.0.0.2:7", "/10.0.0.9/9000/m"]


@pytest.mark.parametrize(
    ("script", "expected"),
    [
        ("echo 12", 12),
        ("echo 12; echo warning >&2", 12),
        ("true", None),
        ("echo no such key >&2; exit 1", None),
        ("echo no leader; exit 1", Refused),
        ("echo timeout >&2; exit 1", Indeterminate),
        ("echo 12; kill -9 $$", Indeterminate),
        ("cat /no/such/file | sort", Indeterminate),
    ],
)
def test_a_commands_outcome_is_certain_only_if_the_file_lists_it(load, machine, script, expected):
    rules = 'missing = "1 no such key", fail = "1 no leader"'
    system = load(f"""http.read = {{ command = "sh -c '{script}' {{key}}", {rules} }}""")
    if expected in (Refused, Indeterminate):
        with pytest.raises(expected):
            call(system, machine, "read", "k")
    else:
        assert call(system, machine, "read", "k") == expected


@pytest.mark.parametrize(("check", "requests"), [('"true"', []), ('{ request = "GET /n" }', [("/", None)])])
def test_beside_a_load_clients_send_http_only_to_a_port_that_speaks_it(
    load, machine, tmp_path, check, requests
):
    machine.get_log_path = lambda node: tmp_path / node / "log"
    machine.responses["/"] = [(501, "")]
    call(load(f'load = "true"\nchecks.c = {check}'), machine, "connect")
    assert (machine.connections, machine.requests) == ([("a", 80)], requests)


def test_a_timeout_is_unknown(load, machine):
    system = load('setup = "sleep 0.3"')
    with pytest.raises(Indeterminate, match=r"setup: it did not end within 0.01 s") as error:
        asyncio.run(system.perform_actions(machine, OPTIONS, system.description.setup, "a", timeout=0.01))
    assert error.value.code == "timeout"


@pytest.mark.parametrize(
    "scan", ['''"sh -c 'cat {prefix}*'"''', """{ command = "sh -c 'ls {prefix}*'", each = "cat {key}" }"""]
)
def test_a_store_is_driven_only_by_commands(load, machine, scan):
    system = load(f"""http.write = "sh -c 'echo {{value}} > {{key}}'"\nhttp.scan = {scan}""")
    for value in (1, 2):
        call(system, machine, "write", f"set/{value}", value)
        assert [*call(system, machine, "scan", "set/").values()] == [1, 2][:value]


def test_a_scan_that_reads_each_key_is_whole_or_unknown(load, machine):
    each = '{ request = "GET /o/{key}", missing = 404 }'
    system = load(
        f'http.scan = {{ request = "GET /{{prefix}}", value = "keys", next = "next", each = {each} }}'
    )
    machine.responses = {
        "/p": [(200, json.dumps({"keys": [*"abcde"], "next": "/2"}))],
        "/2": [(200, '{"keys": ["e", "f"]}')],
        **{f"/o/{key}": [(200, str(number))] for number, key in enumerate("abcde")},
        "/o/f": [(404, ""), (500, ""), (200, "null")],
    }
    assert call(system, machine, "scan", "p") == {"a": 0, "b": 1, "c": 2, "d": 3, "e": 4}
    for _ in range(2):
        with pytest.raises(Indeterminate, match=r"scan\.each"):
            call(system, machine, "scan", "p")


def test_a_listing_of_a_whole_folder_is_narrowed_to_the_prefix(load, machine):
    system = load('http.scan = { request = "GET /all", each = { request = "GET /o/{key}" } }')
    machine.responses = {"/all": [(200, '["set_1", "other"]')], "/o/set_1": [(200, "1")]}
    assert call(system, machine, "scan", "set/") == {"set_1": 1}


def test_a_list_ends_at_a_mismatch(load, machine):
    first = '{ request = "GET /{key}/{old}", save = { revision = "r" }, mismatch = 404 }'
    system = load(f'http.cas = [{first}, {{ request = "PUT /{{revision}}/{{new}}", mismatch = 412 }}]')
    machine.responses["/k/1"] = [(404, ""), (200, '{"r": 7}')]
    assert [call(system, machine, "cas", "k", 1, 2) for _ in range(2)] == [False, True]
    assert [path for path, _ in machine.requests] == ["/k/1", "/k/1", "/7/2"]


@pytest.fixture
def program(monkeypatch):
    """Replace the client program's process. `test_real_actions` runs a real one."""

    class Program:
        options = Options(nodes=OPTIONS.nodes, servers=2, client=["program"])

        def __init__(self):
            self.calls, self.response = [], {"type": "ok"}

        async def call(self, function, fields):
            self.calls.append((function, fields))
            return self.response

        async def delete(self, key):
            self.calls.append(key)

        async def close(self):
            pass

    async def open_client(*arguments):
        return found

    monkeypatch.setattr(client_program, "open_client", open_client)
    return (found := Program())


@pytest.mark.parametrize(
    ("response", "expected"),
    [
        ({"type": "ok"}, None),
        ({"type": "ok", "error": "connection reset"}, Indeterminate),
        ({"type": "fail", "error": "no leader"}, Refused),
        ({"type": "fail", "code": "conflict"}, "declined"),
        ({"type": "info", "status": 409, "error": "sold out"}, "declined"),
        ({"type": "info", "status": 409}, Indeterminate),
    ],
)
def test_a_call_gets_typed_arguments_and_the_program_decides(load, machine, program, response, expected):
    action = '{ call = "book", arguments = { room = "r{group}", seats = 2 }, conflict = "409 sold" }'
    system, program.response = load(LOGIN + operation(action)), response
    machine.responses["/login"] = [(200, '{"key": "k"}')]
    if expected in (Refused, Indeterminate):
        with pytest.raises(expected):
            call(system, machine, "submit", "o", 123, options=program.options)
    else:
        assert call(system, machine, "submit", "o", 123, options=program.options) == expected
    assert program.calls == [("book", {"token": "k", "operation_id": 123, "room": "r12", "seats": 2})]


def test_rows_calls_and_a_programs_own_functions_mix_with_the_same_keys(load, machine, program):
    system = load('http.write = { request = "PUT /{key}/{value}" }\nhttp.read = { call = "get" }')
    assert "needs a program" in system.find_traffic_error(OPTIONS)
    program.response = {"type": "ok", "value": 5}
    results = [
        call(system, machine, *one, options=program.options)
        for one in (("write", "a/b", 5), ("read", "a/b"), ("delete", "a/b"))
    ]
    assert (results, program.calls) == ([None, 5, None], [("get", {"key": "a_b"}), "a_b"])
    assert machine.requests == [("/a_b/5", None)]


def test_a_program_says_not_the_leader_with_a_status_that_the_file_lists(load, machine, monkeypatch):
    asked = []

    async def open_client(command, cluster, node):
        async def respond(function, fields):
            asked.append(node)
            return {"type": "ok", "value": 5} if node == "b" else {"type": "fail", "status": 421}

        return SimpleNamespace(call=respond, close=lambda: asyncio.sleep(0))

    monkeypatch.setattr(client_program, "open_client", open_client)
    system = load('http.read = { call = "read", redirect = 421 }')
    assert call(system, machine, "read", "k", options=replace(OPTIONS, client=["program"])) == 5
    assert asked == ["a", "b"]


# --- Paths


@pytest.mark.parametrize(
    ("path", "response"),
    [
        ("{key}", (200, '{"a": "1", "a.b": "12"}')),
        ("{node}.item-{key}", (200, '{"a": {"item-a.b": "12"}}')),
        ("regex:^{key}=(.*)", (200, "axb=1\na.b=12\n")),
        ("header:X-{key}", (200, "{}", ("x-a.b", "12"))),
        ("cookie:{key}", (200, "{}", ("Set-Cookie", "a.b=12; Path=/"))),
    ],
)
def test_value_save_and_next_take_the_same_paths(load, machine, path, response):
    machine.responses["/a.b"] = [response]
    system = load(f"http.read = {{ request = 'GET /{{key}}', value = '{path}', decode = ['json'] }}")
    assert call(system, machine, "read", "a.b") == 12

    saving = f"{{ request = 'GET /{{key}}', save = {{ found = '{path}' }} }}"
    assert call(load(f"http.read = [{saving}, 'echo {{found}}']"), machine, "read", "a.b") == 12

    machine.responses |= {"/a.b?": [response], "/a.b?12": [(200, "{}")]}
    machine.requests.clear()
    following = path.replace("{key}", "{prefix}")
    table = f"request = 'GET /{{prefix}}?{{cursor}}', value = 'regex:row (.)', next = '{following}'"
    call(load(f"http.scan = {{ {table} }}"), machine, "scan", "a.b")
    assert [path for path, _ in machine.requests] == ["/a.b?", "/a.b?12"]


def test_a_pattern_must_match_but_its_group_may_be_empty(load, machine):
    system = load("http.read = { request = 'GET /{key}', value = 'regex:{key}=(.*)' }")
    machine.responses["/k"] = [(200, "k="), (200, "try later")]
    assert call(system, machine, "read", "k") is None
    with pytest.raises(Indeterminate, match="the pattern of `value` finds nothing in 200 try later"):
        call(system, machine, "read", "k")


def test_a_listing_has_every_match_of_its_pattern(load, machine):
    system = load("http.scan = { request = 'GET /{prefix}', value = 'regex:<li>(.+?)<', decode = ['json'] }")
    machine.responses["/p"] = [(200, "<ul><li>1</li><li>2</li></ul>")]
    assert [*call(system, machine, "scan", "p").values()] == [1, 2]
