"""`watches`, and other settings that a reload applies, on a real agent."""

from __future__ import annotations

import json
import os
import queue
import ssl
import threading
import time
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any

import pytest

from splitbrain.impl.config import BrokenConfig
from splitbrain.impl.settings.load import load_agent_config
from tests.support.certificates import Authority

TOKEN = "a-secret-token"


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("watches")


@pytest.fixture(scope="module")
def flags(folder: Path) -> list[str]:
    args = f'["sh", "-c", "cat >>{folder}/seen; exit 3"]'
    first = f'watches = [{{ type = "key", key = "a", token = "{TOKEN}", args = {args} }}]'
    acl = f'acl {{ enabled = true, tokens {{ initial_management = "{TOKEN}" }} }}'
    return [f"-config-dir={folder}", f"-hcl={first}", f"-hcl={acl}"]


@pytest.fixture
def configure(agent: Any, folder: Path) -> Iterator[Callable[..., None]]:
    def reload(**settings: object) -> None:
        (folder / "more.json").write_text(json.dumps(settings))
        agent("/v1/agent/reload", "PUT")

    yield reload
    reload()


def until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.02)


def lines(path: Path, count: int) -> list[Any]:
    until(lambda: path.exists() and path.read_text().count("\n") >= count)
    return [json.loads(line) for line in path.read_text().splitlines()]


def test_a_handler_runs_at_the_start_and_after_a_change_even_if_it_fails(
    agent: Any, typed: Any, folder: Path, configure: Any
) -> None:
    assert lines(folder / "seen", 1) == [None]
    configure()
    typed("kv", "put", "another", "one")
    typed("kv", "put", "a", "one")
    assert lines(folder / "seen", 2)[1]["Value"] == "b25l"
    assert "watch of /v1/kv/a: the handler failed: exit status 3" in agent.log.read_text()


def test_each_event_is_handled_once(typed: Any, configure: Any, tmp_path: Path) -> None:
    seen = tmp_path / "seen"
    configure(watches=[{"type": "event", "name": "deploy", "handler": f"cat >>{seen}", "token": TOKEN}])
    assert lines(seen, 1) == [[]]
    for count in 2, 3:
        fired = typed("event", "-name=deploy").out.split()[-1]
        assert [event["ID"] for event in lines(seen, count)[-1]] == [fired]


def test_a_removed_watch_takes_its_handler_along(configure: Any, tmp_path: Path) -> None:
    configure(
        watches=[{"type": "nodes", "handler": f'echo "[$$,$CONSUL_INDEX]" >{tmp_path}/pid; exec sleep 99'}]
    )
    ((pid, index),) = lines(tmp_path / "pid", 1)
    assert index > 0
    configure()
    until(lambda: not os.path.exists(f"/proc/{pid}"))


def test_a_wrong_token_and_a_missing_program_are_logged(agent: Any, configure: Any) -> None:
    configure(
        watches=[
            {"type": "nodes", "args": "true", "token": "wrong-secret"},
            {"type": "checks", "args": "/no"},
        ]
    )
    until(lambda: "retrying in 5 s: 403 (ACL not found)" in agent.log.read_text())
    until(lambda: "/no: No such file" in agent.log.read_text())
    assert "wrong-secret" not in agent.log.read_text()


def test_handlers_and_checks_verify_https_unless_told_not_to(
    agent: Any, configure: Any, tmp_path: Path
) -> None:
    calls = queue.Queue[Any]()

    class Hook(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            calls.put((self.path, self.headers, self.rfile.read(int(self.headers["Content-Length"]))))
            self.send_response(204)
            self.end_headers()

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*Authority(tmp_path, "unknown").sign("hook"))
    with HTTPServer(("127.0.0.1", 0), Hook) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.02,)).start()
        url = f"https://127.0.0.1:{server.server_port}"
        watch = {"type": "services", "handler_type": "http"}
        trusting = {"path": f"{url}/hook", "tls_skip_verify": True, "header": {"X-A": ["b"]}}
        try:
            configure(
                watches=[
                    {**watch, "http_handler_config": one} for one in ({"path": f"{url}/hidden"}, trusting)
                ]
            )
            path, headers, body = calls.get(timeout=60)
            assert (path, headers["X-A"], json.loads(body)) == ("/hook", "b", {"consul": []})
            assert int(headers["X-Consul-Index"]) > 0
            until(lambda: "the handler failed: certificate verification failed" in agent.log.read_text())
            assert "/hidden" not in agent.log.read_text()
            configure(
                check={"name": "c", "http": url, "method": "POST", "interval": "1s", "tls_skip_verify": True}
            )
            until(lambda: b"passing" in agent("/v1/agent/checks"))
        finally:
            server.shutdown()


def test_a_reload_changes_rate_limits(typed: Any, configure: Any) -> None:
    configure(limits={"request_limits": {"mode": "enforcing", "write_rate": 0}})
    assert "503 (rate limit exceeded" in typed("kv", "put", "b", "1").err


def test_a_reload_adds_and_removes_the_default_token(typed: Any, configure: Any) -> None:
    configure(acl={"tokens": {"default": TOKEN}})
    assert typed("acl", "token", "list").code == 0
    configure()
    assert "403" in typed("acl", "token", "list").err


def test_a_command_shows_why_a_large_body_is_refused(typed: Any, tmp_path: Path) -> None:
    (tmp_path / "large").write_bytes(bytes(30_000_000))
    assert "413" in typed("kv", "put", "large", f"@{tmp_path}/large").err


@pytest.mark.parametrize(
    ("watch", "error"),
    [
        ('args = ["x"]', "a watch needs a type"),
        ('type = "connect_roots"', "unknown type of watch"),
        ('type = "key", args = ["x"]', "needs a key"),
        ('type = "nodes"', "a watch needs a handler"),
        ('type = "nodes", args = ["x"], handler = "x"', "several handlers"),
        ('type = "nodes", args = ["x"], key = "a"', r"Invalid parameters: \[key\]"),
        ('type = "nodes", arg = ["x"]', "unknown field `arg`"),
        ('type = "nodes", handler_type = "http"', "http_handler_config"),
        ('type = "nodes", handler_type = "http", http_handler_config { path = "x" }', "must begin with http"),
    ],
)
def test_a_wrong_watch_is_refused(watch: str, error: str) -> None:
    with pytest.raises(BrokenConfig, match=f"watches, number 1: .*{error}"):
        load_agent_config(["-dev", f"-hcl=watches = [{{ {watch} }}]"], {})


def test_a_watch_without_a_token_starts_over_with_a_new_default_token(configure: Any, tmp_path: Path) -> None:
    watches = [{"type": "key", "key": "unchanged", "handler": f"cat >>{tmp_path}/seen"}]
    configure(watches=watches)
    lines(tmp_path / "seen", 1)
    configure(watches=watches, acl={"tokens": {"default": TOKEN}})
    assert lines(tmp_path / "seen", 2) == [None, None]
