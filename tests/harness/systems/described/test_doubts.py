"""Which responses with a successful status are believed, after a set-up against a server on a real socket."""

import asyncio
import itertools
import random
import string
import uuid

import pytest

from splitbrain import Indeterminate, Options, Refused, SetupError
from splitbrain.harness.errors import ErrorCode
from splitbrain.harness.systems.described import rehearsal, round_trip
from splitbrain.harness.systems.described.system import create_system_from_file
from splitbrain.harness.systems.support.queries import use_client
from splitbrain.harness.systems.support.responses import summarize_response, take_response

OPTIONS = Options(nodes=("a", "b", "c"), servers=3)
STORE = """[http]
read = { request = "GET /{key}", missing = 404 }
write = { request = "PUT /{key}", body = "{value}" }
"""
SHOP = '[operations]\norder = { request = "PUT /{id}" }\n[checks]\nbad = { request = "GET /bad" }'
ERROR, UNFAMILIAR = ErrorCode.ERROR_IN_RESPONSE, ErrorCode.UNFAMILIAR_RESPONSE


class Store:
    """Stands in for a cluster. `acknowledge(node, is_new)` answers a write, unless an error does."""

    nodes = OPTIONS.nodes

    def __init__(self, acknowledge, errors=()):
        self.acknowledge, self.errors, self.values, self.port = acknowledge, iter(errors), {}, None
        self.forced = None

    def address(self, node):
        return "127.0.0.1"

    def is_process_running(self, node):
        return True

    async def connect(self, factory, node, port):
        return await asyncio.get_running_loop().create_connection(factory, "127.0.0.1", self.port)

    def respond(self, method, path, headers, body):
        if self.forced is not None:
            return 200, self.forced
        if method == "GET":
            return (200, self.values[path]) if path in self.values else (404, "")
        if error := next(self.errors, None):
            return 200, error
        is_new, self.values[path] = path not in self.values, body
        return 200, self.acknowledge(headers["host"], is_new)

    async def serve(self, reader, writer):
        try:
            while True:
                first, *lines = (await reader.readuntil(b"\r\n\r\n")).decode().strip().split("\r\n")
                headers = dict(line.lower().split(": ", 1) for line in lines)
                body = await reader.readexactly(int(headers["content-length"]))
                status, text = self.respond(*first.split()[:2], headers, body.decode())
                head = f"{status} X"
                if text.startswith("-> "):  # a redirect, whose body repeats the target
                    head, text = f"303 X\r\nLocation: {text[3:]}", f"See {text[3:]}"
                writer.write(
                    f"HTTP/1.1 {head}\r\nContent-Length: {len(text.encode())}\r\n\r\n{text}".encode()
                )
        except asyncio.IncompleteReadError:
            writer.close()


@pytest.fixture
def after_set_up(tmp_path):
    """Return a function that runs the set-up, and then `use(client)`."""

    def run(store, use, text=STORE):
        (tmp_path / "s.toml").write_text(f"port = 80\n{text}")
        system = create_system_from_file(str(tmp_path / "s.toml"))

        async def main():
            async with await asyncio.start_server(store.serve, "127.0.0.1") as server:
                store.port = server.sockets[0].getsockname()[1]
                try:
                    if not system.invariant:
                        await round_trip.verify_client(system, store, OPTIONS, 30.0)
                    await rehearsal.learn_successes(system, store, OPTIONS, holds_only_integers=True)
                    client = (
                        system.open_invariant_client(store, "b")
                        if system.invariant
                        else await system.open_key_value_client(store, OPTIONS, "b")
                    )
                    async with use_client(client):
                        return await use(client)
                finally:
                    await asyncio.gather(*asyncio.all_tasks() - {asyncio.current_task()})

        return asyncio.run(main())

    return run


async def catch(call):
    with pytest.raises(Indeterminate) as raised:
        await call
    return raised.value


def draw(letters, count):
    return "".join(random.choices(letters, k=count))


@pytest.mark.parametrize(
    "acknowledge",
    [
        lambda node, is_new: "created" if is_new else "updated",
        lambda node, is_new: "a fresh entry" if is_new else "an old entry was superseded",
        lambda node, is_new: "done" if node == "a" else "forwarded to the leader",
        lambda node, is_new: f"stored as {uuid.uuid4()} in {random.random():.3f}ms",
        lambda node, is_new: (
            f"OK {random.choice(['Mon', 'Tue'])}, 3 Jan 2027 10:00:{random.randrange(60)} GMT"
        ),
        lambda node, is_new: f"receipt {draw(string.ascii_lowercase, 12)}",
        lambda node, is_new: "1 written, 0 errors",
        lambda node, is_new: "",
        lambda node, is_new: (
            f'{{"revision": {random.randrange(3)}, "id": "{draw(string.ascii_letters, 9)}"}}'
        ),
        lambda node, is_new: '{"created": true}' if is_new else '{"created": false, "previous": 1}',
        lambda node, is_new: f'{{"entry": {{"id": 1, "owner": "{draw("abc", 9)}", "errors": []}}}}',
        lambda node, is_new: f'{{"id": 1, "statistics": {{"errors": {random.randrange(1, 99)}}}}}',
        lambda node, is_new: '{"id": 1, "payment": {"status": "unknown"}}',
    ],
)
def test_harmless_variation_is_believed(after_set_up, acknowledge):
    async def use(client):
        for number in range(40):
            await client.write(f"r{number // 2}", number)
        return await client.read("r19")

    assert after_set_up(Store(acknowledge), use) == 39


@pytest.mark.parametrize("is_seen_in_set_up", [False, True])
@pytest.mark.parametrize(
    ("success", "error", "code", "rule"),
    [
        ("done", "Error: database is locked", ERROR, 'fail = "200 Error: database is locked"'),
        ("done", "come back later", UNFAMILIAR, 'fail = "200 come back later"'),
        ("", "queue 7 is full", UNFAMILIAR, 'fail = "200 queue"'),
        ("OK", "not OK", UNFAMILIAR, 'fail = "200 not OK"'),
        ("true", "false", UNFAMILIAR, 'fail = "200 false"'),
        ("done", " ", UNFAMILIAR, 'ok = "200 TEXT"'),
        ('{"id": 1}', '{"wait": 3}', UNFAMILIAR, 'fail = "200 wait"'),
        ('{"status": "fine"}', '{"status": "frozen"}', UNFAMILIAR, 'fail = "200 frozen"'),
        ('{"id": 1, "kept": true}', '{"id": 1, "kept": false}', UNFAMILIAR, "ok = "),
        ('{"RPUSH": 1}', '{"RPUSH": [false, "LOADING the dataset"]}', UNFAMILIAR, "ok = "),
        ('{"a": {"b": {"id": 1}}}', '{"a": {"b": null}}', UNFAMILIAR, "ok = "),
        (
            '{"a": {"id": 1, "state": "open"}}',
            '{"a": {"id": 1, "state": "denied"}}',
            UNFAMILIAR,
            "200 denied",
        ),
        ('{"a": [{"id": 1}, {"id": 2}]}', '{"a": [{"id": 1}, {"error": "full"}]}', ERROR, "reports an error"),
    ],
)
def test_a_new_form_is_doubted_with_a_rule(after_set_up, success, error, code, rule, is_seen_in_set_up):
    errors = itertools.cycle([error, None, error, None, None] if is_seen_in_set_up else [None])
    store = Store(lambda *_: success, errors)

    async def use(client):
        store.errors = iter([None, error])
        await client.write("r1", 1)
        assert take_response() == f"200 {success}".strip()
        return await catch(client.write("r1", 2))

    doubt = after_set_up(store, use)
    assert doubt.code == code
    assert rule in str(doubt)


def test_a_script_may_write_a_text_that_the_response_repeats(after_set_up):
    store = Store(lambda *_: "done")

    async def use(client):
        store.forced = "done hello"
        await client.write("r1", "hello")
        return take_response()

    assert after_set_up(store, use) == "200 done hello"


def test_a_rule_with_a_text_decides_a_response(after_set_up):
    store = Store(lambda *_: "done")

    async def use(client):
        store.forced = "merged"
        await client.write("r1", 1)
        return take_response()

    text = STORE.replace('"{value}"', '"{value}", ok = [200, "200 merged"]')
    assert after_set_up(store, use, text) == "200 merged"


@pytest.mark.parametrize(
    ("body", "value"),
    [
        ("Error: call query-sql (budget 0s): EOF", Indeterminate),
        ("warming up", Indeterminate),
        ("请稍后再试", Indeterminate),
        ("<html>Maintenance</html>", Indeterminate),
        ('{"wait": 3}', Indeterminate),
        ("999", 999),
        ("-1.5", -1.5),
        ("", ""),
        ("1x7", "1x7"),
        ("\0\0one", "\0\0one"),
    ],
)
def test_a_read_of_prose_is_doubted_but_a_damaged_value_is_not(after_set_up, body, value):
    store = Store(lambda *_: "done")

    async def use(client):
        store.forced = body
        return type(await catch(client.read("r1"))) if value is Indeterminate else await client.read("r1")

    found = after_set_up(store, use)
    assert issubclass(found, value) if value is Indeterminate else found == value


def test_the_operations_and_checks_of_an_application_are_doubted_too(after_set_up):
    store = Store(lambda *_: f"order {random.randrange(1000)} taken", ["come back later"])

    async def use(client):
        assert await client.submit("order", 100_000_000) is None
        store.forced = "error 100000000"
        assert await client.run_check("bad") == ["error 100000000"]
        store.forced = "Error: no such table"
        check = await catch(client.run_check("bad"))
        store.forced = "come back later"
        return check.code, (await catch(client.submit("order", 100_000_001))).code

    assert after_set_up(store, use, SHOP) == (ERROR, UNFAMILIAR)


def submit_after(after_set_up, acknowledge, response, rules=""):
    """Return the error and the recorded response of an order that follows 20 ordinary ones."""
    store = Store(lambda *_: acknowledge())

    async def use(client):
        for number in range(20):
            await client.submit("order", 100_000_000 + number)
        store.forced = response
        with pytest.raises((Indeterminate, Refused)) as raised:
            await client.submit("order", 100_000_020)
        return raised.value, take_response()

    return after_set_up(store, use, SHOP.replace('{id}"', '{id}"' + rules))


@pytest.mark.parametrize(
    ("payload", "code"),
    [
        ('{"order": null, "errors": [{"message": "database unavailable"}]}', ERROR),
        ('{"order": {"id": 7}, "errors": [{"field": "card"}]}', ERROR),
        ('{"order": null, "userErrors": [{"field": "sku", "message": "try later"}]}', UNFAMILIAR),
        ("null", UNFAMILIAR),
    ],
)
def test_the_payload_of_a_graphql_mutation_is_compared_with_those_of_the_set_up(after_set_up, payload, code):
    wrap = '{{"data": {{"orderCreate": {}}}}}'.format
    error, _ = submit_after(after_set_up, lambda: wrap('{"order": {"id": 7}, "errors": []}'), wrap(payload))
    assert error.code == code


@pytest.mark.parametrize(
    ("usual", "target", "rule"),
    [
        (lambda: "/orders", "/login", 'fail = "303 /login"'),
        (lambda: "/orders", "/login/?next=/orders", 'fail = "303 /login/"'),
        (lambda: "/orders", "/", 'ok = "303 TEXT"'),
        (lambda: "/orders?saved=yes", "/orders?saved=no", 'fail = "303 saved=no"'),
        (lambda: "/orders", "/orders?error=1", "303"),
        (lambda: "/", "https://sso.test/", "sso.test"),
        (lambda: f"/orders/{uuid.uuid4()}?t={random.random()}", "/orders/new?t=1", "303 /orders/new"),
        (lambda: f"/orders/{draw('ghijklmnop', 9)}", "/accounts/login", "303 /accounts/login"),
    ],
)
def test_a_redirect_to_a_new_target_is_doubted(after_set_up, usual, target, rule):
    error, recorded = submit_after(after_set_up, lambda: f"-> {usual()}", f"-> {target}", ", ok = 303")
    assert error.code == UNFAMILIAR
    assert rule in str(error)
    assert recorded.startswith(f"303 {target} ")


@pytest.mark.parametrize(
    ("rules", "outcome"),
    [
        ('ok = 303, fail = "303 /login"', Refused),
        ('ok = 303, fail = "303 next=/orders"', Refused),
        ('ok = "303 /orders"', Indeterminate),
    ],
)
def test_a_rule_matches_the_target_but_not_the_link_back_in_it(after_set_up, rules, outcome):
    target = "/login?next=/orders&why=session_has_expired&ticket=ST-1856339-aA5Yuvrxzpv8"
    error, recorded = submit_after(after_set_up, lambda: "-> /orders", f"-> {target}", f", {rules}")
    assert isinstance(error, outcome)
    assert "why=session_has_expired&ticket=(hidden)" in recorded
    assert "aA5Y" not in f"{recorded} {error}"


def test_a_check_doubts_a_nested_error_unless_its_first_result_had_it(after_set_up):
    store = Store(lambda *_: "done")

    async def use(client):
        for count in (1, 2):
            store.forced = f'{{"rows": [], "statistics": {{"errors": {count}}}}}'
            assert await client.run_check("bad") == []
        store.forced = '{"rows": [], "shards": [{"id": 1}, {"id": 2, "status": "failed"}]}'
        return (await catch(client.run_check("bad"))).code

    assert after_set_up(store, use, SHOP.replace('/bad"', '/bad", value = "rows"')) == ERROR


def test_a_wrong_optional_path_is_named_without_the_wait_for_a_late_write(after_set_up, monkeypatch):
    monkeypatch.setattr(round_trip, "_MISTAKE_SECONDS", 0.2)
    text = STORE.replace('"{value}"', """'{"value": {value}}'""").replace("404", '404, value = "valeu?"')
    with pytest.raises(SetupError, match=r'in the response 200 {"value": 12}; set `value`'):
        after_set_up(Store(lambda *_: "done"), None, text)


@pytest.mark.parametrize(
    ("body", "shown"),
    [
        ('{"access_token": "s3\\"cr3t", "id": 7}', '{"access_token": "(hidden)", "id": 7}'),
        ('{"body": "{\\"password\\": \\"hunter2\\"}"}', '{"body": "{\\"password\\": \\"(hidden)\\"}"}'),
        ("next=/in?session_id=0123456789&page=2", "next=/in?session_id=(hidden)&page=2"),
        ("use eyJhbGciOiJub25l.e30.c2ln\nnow", "use (hidden) now"),
        ("cannot reach postgres://app:pw@db/x", "cannot reach postgres://(hidden)@db/x"),
        ("x" * 180 + ' "token": "' + "s" * 9000, "x" * 180 + ' "token": "(hidden)'),
    ],
)
def test_a_stored_response_has_no_secrets(body, shown):
    assert summarize_response(200, body) == f"200 {shown}"
