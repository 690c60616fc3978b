"""The table of requests against HTTP servers on real sockets."""

import asyncio
import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from types import SimpleNamespace

import pytest

from splitbrain import Indeterminate, Options, Refused, SetupError
from splitbrain.harness.systems.described import http, round_trip
from splitbrain.harness.systems.described.actions import Request
from splitbrain.harness.systems.described.responses import Reply, Response
from splitbrain.harness.systems.described.system import create_system_from_file
from splitbrain.harness.systems.described.truncation import check_body_is_whole
from splitbrain.harness.worlds import Exit

KILLED = Exit("a", "killed by SIGKILL", expected=True)
OPTIONS = Options(nodes=("a", "b", "c"), servers=3)
READ = 'read = { request = "GET /{key}", missing = 404 }\n'
WRITE = 'write = { request = "PUT /{key}", body = "{value}" }\n'


class Servers:
    """Stands in for a cluster. `respond(node, method, path, body)` returns a status, a body and perhaps
    headers."""

    nodes = OPTIONS.nodes

    def __init__(self, server):
        self.server, self.requests, self.respond = server, [], None

    def address(self, node):
        return f"10.0.0.{self.nodes.index(node) + 1}"

    def is_process_running(self, node):
        return True

    async def connect(self, factory, node, port):
        return await asyncio.get_running_loop().create_connection(factory, *self.server.server_address)


@pytest.fixture
def servers():
    class Handler(BaseHTTPRequestHandler):
        def serve(self):
            body = self.rfile.read(int(self.headers["Content-Length"])).decode()
            request = (self.headers["Host"], self.command, self.path, body)
            cluster.requests.append(request)
            status, text, *headers = cluster.respond(*request)
            self.send_response(status)
            for header in headers:
                self.send_header(*header)
            self.end_headers()
            self.wfile.write(text.encode())

        do_GET = do_PUT = do_POST = serve  # noqa: N815

        def log_message(self, *arguments):
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        cluster = Servers(server)
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield cluster
        server.shutdown()


@pytest.fixture
def load(tmp_path):
    def load_system(table):
        (tmp_path / "s.toml").write_text(f"port = 80\n[http]\n{table}")
        return create_system_from_file(str(tmp_path / "s.toml"))

    return load_system


def call(system, servers, method, *arguments):
    async def main():
        client = await system.open_key_value_client(servers, OPTIONS, "a")
        try:
            return await getattr(client, method)(*arguments)
        finally:
            await client.close()

    return asyncio.run(main())


@pytest.mark.parametrize(
    ("response", "outcome"),
    [
        ((204, ""), None),
        ((503, "there is no leader"), Refused),
        ((503, "timed out"), Indeterminate),
        ((500, "no leader"), Indeterminate),
        ((202, "queued"), Indeterminate),
        ((404, ""), Indeterminate),
        ((307, ""), Indeterminate),
    ],
)
def test_only_a_listed_response_has_a_known_outcome_and_no_request_is_repeated(
    load, servers, response, outcome
):
    servers.respond = lambda *request: response
    system = load(f'fail = "503 no leader"\n{WRITE}')
    if outcome is None:
        call(system, servers, "write", "set/1", 5)
    else:
        with pytest.raises(outcome):
            call(system, servers, "write", "set/1", 5)
    assert servers.requests == [("a", "PUT", "/set_1", "5")]


@pytest.mark.parametrize(
    ("keys", "body", "expected"),
    [
        ("", "12\n", 12),
        ('value = "data.1.v"', '{"data": [0, {"v": 12}]}', 12),
        ('value = "kvs.0.value?"\ndecode = ["base64", "json"]', '{"kvs": [{"value": "MTI="}]}', 12),
        ('value = "kvs.0.value?"', "{}", None),
        ('value = "kvs.0.value"', "{}", Indeterminate),
        ('value = "v?"', "<html>", Indeterminate),
        ('decode = ["base64"]', '"%"', Indeterminate),
        ('missing = "200 absent"', '"absent"', None),
    ],
)
def test_a_read_finds_its_value_or_is_unknown(load, servers, keys, body, expected):
    servers.respond = lambda *request: (200, body)
    system = load(f'[http.read]\nrequest = "GET /{{key}}"\n{keys}')
    if expected is Indeterminate:
        with pytest.raises(Indeterminate, match=r"http\.read"):
            call(system, servers, "read", "x")
    else:
        assert call(system, servers, "read", "x") == expected


def test_a_scan_with_an_incomplete_item_is_unknown_and_not_empty(load, servers):
    system = load('scan = { request = "GET /?p={prefix}", value = "items.*.v?" }')
    servers.respond = lambda *request: (200, '{"items": [{"v": 1}, {"v": 2}]}')
    assert list(call(system, servers, "scan", "set/").values()) == [1, 2]
    servers.respond = lambda *request: (200, '{"items": [{"v": 1}, {}]}')
    with pytest.raises(Indeterminate):
        call(system, servers, "scan", "set/")


def test_a_compare_and_set_reports_whether_it_swapped(load, servers):
    system = load(
        'cas = { request = "POST /{key|base64}", body = \'{"old": {old}, "new": "{new}"}\', '
        "mismatch = 409 }\n"
        'create = { request = "POST /new/{key}", body = "{new}" }'
    )
    for response, swapped in (((200, ""), True), ((409, ""), False), ((200, "false"), False)):
        servers.respond = lambda *request, response=response: response
        assert call(system, servers, "cas", "x", 1, 2) is swapped
    call(system, servers, "cas", "x", None, 2)
    assert servers.requests[-2:] == [
        ("a", "POST", "/eA%3D%3D", '{"old": 1, "new": "2"}'),
        ("a", "POST", "/new/x", "2"),
    ]


def test_a_redirect_goes_to_the_named_node_and_ends_at_an_unknown_outcome(load, servers):
    system = load(f"redirect = 307\n{WRITE}")
    redirection = (307, "", ("Location", "http://10.0.0.3:80/b"))
    servers.respond = lambda node, *request: (500, "") if node == "c" else redirection
    with pytest.raises(Indeterminate):
        call(system, servers, "write", "x", 1)
    assert [request[0] for request in servers.requests] == ["a", "c"]
    servers.respond = lambda *request: (307, "")
    with pytest.raises(Refused):
        call(system, servers, "write", "x", 1)
    assert sorted(request[0] for request in servers.requests[2:]) == ["a", "b", "c"]


@pytest.mark.parametrize(
    ("keys", "answers", "leader"),
    [
        ("", ['"a"', '"http://10.0.0.2:80"', '"b"'], "b"),
        ("", ['"a"', '"b"', '"10.0.0.33"'], None),
        ("", ["false", "false", "true"], "c"),
        ('equals = "Leader"', ['"Follower"', '"Leader"', '"a"'], "b"),
    ],
)
def test_the_leader_is_the_node_that_most_nodes_name(load, servers, keys, answers, leader):
    servers.respond = lambda node, *request: (200, answers["abc".index(node)])
    system = load(f'[leader]\nrequest = "GET /"\n{keys}')
    assert asyncio.run(system.fetch_leader_node(servers, OPTIONS)) == leader


@pytest.mark.parametrize(
    ("encode", "absent", "message"),
    [
        (str, (404, ""), None),
        ('"{}"'.format, (404, ""), '`read` returned "12" instead of 12; set `value`'),
        (str, (200, "{}"), "`read` returned {} instead of null; list that response under `missing`"),
        (str, (400, "bad key"), "http.read got the unexpected response 400 bad key"),
    ],
)
def test_a_wrong_table_fails_the_set_up_and_not_the_system(
    load, servers, monkeypatch, encode, absent, message
):
    monkeypatch.setattr(round_trip, "_MISTAKE_SECONDS", 0.2)
    stored = {}

    def respond(node, method, path, body):
        if method == "PUT":
            stored[path] = encode(body)
        return (200, stored[path]) if path in stored else absent

    servers.respond = respond
    verification = round_trip.verify_client(load(READ + WRITE), servers, OPTIONS, 30.0)
    if message is None:
        asyncio.run(verification)
        assert [request[1] for request in servers.requests] == ["GET", "PUT", "GET", *["GET", "PUT"] * 2]
    else:
        with pytest.raises(SetupError) as error:
            asyncio.run(verification)
        assert message in str(error.value)


@pytest.mark.parametrize(
    ("table", "message"),
    [
        (
            WRITE + 'cas = { request = "POST /{key}?{old}", body = "{new}" }',
            "`cas` succeeded although it expected 13",
        ),
        (
            WRITE + 'cas = { request = "POST /{key}?{old}", body = "{new}", value = "succeeded" }',
            "`cas` failed although",
        ),
        ('generate_unique_id = { request = "POST /id", value = "count" }', "returned 1 twice in a row"),
        (
            'add = { request = "POST /{key}" }\nread_counter_value = { request = "GET /{key}", value '
            '= "cuont?" }',
            "does not find what `add` has added",
        ),
    ],
)
def test_every_request_is_tried_before_the_run(load, servers, monkeypatch, table, message):
    monkeypatch.setattr(round_trip, "_MISTAKE_SECONDS", 0.2)
    monkeypatch.setattr(round_trip, "format_log_tail", lambda *arguments: "")
    servers.respond = lambda *request: (200, '{"succeeded": false, "count": 1}')
    with pytest.raises(SetupError, match=message):
        asyncio.run(round_trip.verify_client(load(table), servers, OPTIONS, 0.5))


@pytest.mark.parametrize(
    ("absent", "error"),
    [
        ('{"rows": []}', '{"error": "busy"}'),
        ('{"rows": []}', '{"rows": [], "errors": ["busy"]}'),
        ('{"rows": []}', "{}"),
        ("{}", '{"retry_after": 3}'),
        ('{"error": "no key KEY"}', '{"error": "no leader"}'),
        ('{"status": "absent"}', '{"status": "loading"}'),
        ('{"code": 5}', '{"code": 14}'),
    ],
)
def test_only_a_response_like_that_of_the_set_up_means_a_missing_key(load, servers, absent, error):
    system = load('read = { request = "GET /{key}", value = "rows.0?" }')

    def respond(node, method, path, body):
        return 200, absent.replace("KEY", path[1:])

    servers.respond = lambda *request: (200, error) if len(servers.requests) == 4 else respond(*request)
    asyncio.run(round_trip.verify_client(system, servers, OPTIONS, 30.0))
    assert call(system, servers, "read", "x") is None
    servers.respond = lambda *request: (200, error)
    with pytest.raises(Indeterminate, match="is unlike the empty results") as raised:
        call(system, servers, "read", "x")
    assert error in str(raised.value)


@pytest.mark.parametrize(
    "body", ['{"error": "busy"}', '{"ok": false}', '{"status": "TIMEOUT"}', '{"results": [{"error": "x"}]}']
)
def test_an_error_with_the_status_200_is_no_success(load, servers, body):
    system = load(READ + WRITE + 'cas = { request = "POST /{key}?{old}", body = "{new}" }')
    servers.respond = lambda *request: (200, body)
    for arguments in (("read", "x"), ("write", "x", 1), ("cas", "x", 1, 2)):
        with pytest.raises(Indeterminate, match="reports an error"):
            call(system, servers, *arguments)
    call(load(WRITE.replace(" }", f", ok = '200 {body}' }}")), servers, "write", "x", 1)


@pytest.mark.parametrize("body", ['{"error": null}', '{"Err": "OK"}', '{"errors": [], "result": 503}'])
def test_an_empty_error_is_a_success(load, servers, body):
    servers.respond = lambda *request: (200, body)
    call(load(WRITE), servers, "write", "x", 1)


@pytest.mark.parametrize(("status", "advice"), [(303, "add ok = 303 [a-z ]*$"), (308, "add redirect = 308")])
def test_the_advice_on_a_redirection_never_repeats_an_applied_write(load, servers, status, advice):
    servers.respond = lambda *request: (status, "")
    with pytest.raises(Indeterminate, match=advice):
        call(load(WRITE), servers, "write", "x", 1)


@pytest.mark.parametrize(
    ("keys", "following", "headers"),
    [
        ('"GET /{prefix}"', None, [("Link", '</p>; rel="first", <http://b/p?c=2>; rel="next"')]),
        ('"GET /{prefix}", next = "more"', "?c=2", []),
        ('"GET /{prefix}?c={cursor}", next = "more"', 2, []),
    ],
)
def test_a_scan_reads_all_pages_from_one_node(load, servers, keys, following, headers):
    system = load(f'scan = {{ request = {keys}, value = "items", missing = 404 }}')
    first = (200, json.dumps({"items": [1, 2], "more": following}), *headers)
    second = (200, '{"items": [2, 3]}')
    servers.respond = lambda node, method, path, body: second if path == "/p?c=2" else first
    assert list(call(system, servers, "scan", "p").values()) == [1, 2, 3]
    assert [request[0] for request in servers.requests] == ["a", "a"]
    for broken in ((500, ""), (404, ""), first):
        second = broken
        with pytest.raises(Indeterminate):
            call(system, servers, "scan", "p")


def test_a_header_that_names_the_next_page_is_followed_or_reported(load, servers):
    first = (200, "[1]", ("Next-Page", "http://a/p?c=2"))
    servers.respond = lambda node, method, path, body: (200, "[2]") if path == "/p?c=2" else first
    with pytest.raises(SetupError, match='add next = "header:next-page"'):
        call(load('scan = { request = "GET /{prefix}" }'), servers, "scan", "p")
    system = load('scan = { request = "GET /{prefix}", next = "header:Next-Page" }')
    assert list(call(system, servers, "scan", "p").values()) == [1, 2]


def test_a_page_limit_is_named_but_a_lost_element_is_not_excused(load, servers, monkeypatch):
    monkeypatch.setattr(http, "_CUT_SECONDS", 0)
    system, stored = load(WRITE + 'scan = { request = "GET /{prefix}" }'), {}

    def respond(node, method, path, body):
        if method == "PUT":
            stored[path] = int(body)
        return 200, json.dumps([one for key, one in stored.items() if key.startswith(path)][:7])

    servers.respond = respond
    for number in range(8):
        call(system, servers, "write", f"set/{number}", number)
    with pytest.raises(SetupError, match="listings stop at 7 items"):
        call(system, servers, "scan", "set/")
    del stored["/set_7"]
    assert len(call(system, servers, "scan", "set/")) == 7


def test_a_listing_that_says_it_has_more_needs_next(load, servers):
    servers.respond = lambda *request: (200, '{"items": [1], "has_more": true}')
    with pytest.raises(SetupError, match="set `next`"):
        call(load('scan = { request = "GET /{prefix}", value = "items" }'), servers, "scan", "p")


@pytest.mark.parametrize("has_more", [True, False])
def test_the_nested_field_nearest_to_a_listing_says_whether_it_has_more(load, servers, has_more):
    orders, users = ({"nodes": [1], "pageInfo": {"hasNextPage": one}} for one in (has_more, not has_more))
    servers.respond = lambda *request: (200, json.dumps({"data": {"orders": orders, "users": users}}))
    system = load('scan = { request = "GET /{prefix}", value = "data.orders.nodes" }')
    if has_more:
        with pytest.raises(SetupError, match="set `next`"):
            call(system, servers, "scan", "p")
    else:
        assert call(system, servers, "scan", "p") == {"0": 1}


@pytest.mark.parametrize(
    ("response", "dies", "expected"),
    [
        ((200, ""), True, Indeterminate),
        ((200, "1"), True, Indeterminate),
        ((200, ""), False, ""),
        ((200, "", ("Content-Length", "0")), True, ""),
        ((200, "[1]"), True, [1]),
        ((404, ""), True, None),
    ],
)
def test_a_body_without_a_length_is_unknown_only_if_a_node_exited(load, servers, response, dies, expected):
    servers.exits = [KILLED]

    def respond(*request):
        if dies:
            servers.exits.append(KILLED)
        return response

    servers.respond = respond
    if expected is Indeterminate:
        with pytest.raises(Indeterminate, match="may be cut off"):
            call(load(READ), servers, "read", "x")
    else:
        assert call(load(READ), servers, "read", "x") == expected


@pytest.mark.parametrize(
    ("method", "body", "closed_after", "is_doubted"),
    [("GET", b"", 0, True), ("GET", b"1\n2", 0, True), ("GET", b"1", 1, True), ("PUT", b"", 0, False)],
)
def test_the_notice_of_an_exit_is_awaited_after_a_sign_of_a_cut(method, body, closed_after, is_doubted):
    cluster = SimpleNamespace(exits=[])
    reply = Reply(Request("row", method, "/"), "a", Response(200, body, closed_after=closed_after), None)

    async def main():
        asyncio.get_running_loop().call_soon(cluster.exits.append, KILLED)
        try:
            await check_body_is_whole(reply, cluster, 0)
        except Indeterminate:
            return True
        return False

    assert asyncio.run(main()) == is_doubted


@pytest.mark.parametrize(
    ("content_type", "body", "sent"),
    [
        ("application/json", '{"p": "{env:PW}", "v": {value}}', r'{"p": "a\"\\ &{key}", "v": 1}'),
        ("application/x-www-form-urlencoded", "p={env:PW}&v={value}", "p=a%22%5C%20%26%7Bkey%7D&v=1"),
        ("application/json", '["{env:PW|raw}", {value}]', r'["a"\ &{key}", 1]'),
        ("text/plain", "{set({value}){value|literal}} {{key}}", "{set(1){value}} {x}"),
    ],
)
def test_text_arrives_intact_in_a_request(load, servers, monkeypatch, content_type, body, sent):
    monkeypatch.setenv("PW", r'a"\ &{key}')
    servers.respond = lambda *request: (200, "")
    headers = f'headers = {{ host = "db.test", Content-Type = "{content_type}" }}\n'
    call(load(headers + WRITE.replace('"{value}"', f"'{body}'")), servers, "write", "x", 1)
    assert servers.requests == [("db.test", "PUT", "/x", sent)]


def test_the_set_up_hides_a_header_that_is_echoed_as_a_value(load, servers):
    system = load('headers.X-Key = "hunter2"\n' + READ)
    servers.respond = lambda *request: (200, "unknown key hunter2")
    with pytest.raises(SetupError, match=r"unknown key \(hidden\)"):
        asyncio.run(round_trip.verify_client(system, servers, OPTIONS, 30.0, system.description.credentials))


def extract_rows(body, path):
    return Reply(Request("row", "GET", "/", value=path), "a", Response(200, body), None).extract_rows()


@pytest.mark.parametrize(
    ("body", "rows"),
    [
        (b'{"m": 1}\r\n\n{"m": 2}\n', [1, 2]),
        (b'{"id": "x", "m": 1}', [1]),
        (b'{"m": {"m": 1}}', [1]),
        (b"", []),
    ],
)
def test_json_lines_are_rows(body, rows):
    assert extract_rows(body, "*.m?") == rows


@pytest.mark.parametrize("body", [b'{"m": 1}\n{"m": 2', b'{"m": 1}\n{"error": 2}', b"busy", b""])
def test_broken_json_lines_are_doubted(body):
    with pytest.raises(Indeterminate):
        extract_rows(body, "*.m")


def test_a_store_that_names_its_field_after_the_key_needs_no_program(load, servers):
    stored = {}

    def respond(node, method, path, body):
        if method == "PUT":
            stored[path] = int(body)
        return 200, json.dumps({path[1:]: stored[path]} if path in stored else {})

    servers.respond = respond
    system = load(WRITE + 'read = { request = "GET /{key}", value = "{key}?" }')
    asyncio.run(round_trip.verify_client(system, servers, OPTIONS, 30.0))
    call(system, servers, "write", "r1", 5)
    assert [call(system, servers, "read", key) for key in ("r1", "r2")] == [5, None]


def test_a_failed_round_trip_quotes_its_request(load, servers, monkeypatch):
    monkeypatch.setattr(round_trip, "format_log_tail", lambda *arguments: "")
    servers.respond = lambda *request: (503, "busy")
    with pytest.raises(SetupError, match=r'a did not become ready: write\("splitbrain_\w+", 12\): 503 busy'):
        asyncio.run(round_trip.verify_client(load(f"fail = 503\n{WRITE}"), servers, OPTIONS, 0))


def test_a_round_trip_without_a_response_quotes_its_request(load, servers, monkeypatch):
    monkeypatch.setattr(round_trip, "format_log_tail", lambda *arguments: "")
    monkeypatch.setattr(round_trip, "_ATTEMPT_SECONDS", 0.05)
    servers.connect = lambda *arguments: asyncio.sleep(60)
    with pytest.raises(SetupError, match=r'read\("splitbrain_\w+"\): it does not answer'):
        asyncio.run(round_trip.verify_client(load(READ), servers, OPTIONS, 0))
