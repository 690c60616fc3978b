"""Tokens with random policies have the same rights on proconsul as on a real Consul, and get the same errors.

One test compares proconsul with a recording, and the others with the `consul` on the PATH.
"""

from __future__ import annotations

import contextlib
import http.client
import json
import os
import random
import re
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support import recordings
from tests.support.addresses import subnet
from tests.support.recordings import CONSUL, Exchange, classify_error, needs_consul

PROCONSUL = [sys.executable, "-m", "splitbrain.impl"]
RECORDED_ROUNDS = 15
ROUNDS = 200 if os.environ.get("SPLITBRAIN_NIGHTLY") else 15
ROOT = "11111111-1111-4111-8111-111111111111"
UUID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")

TOLD = ("Key", "Node", "Service", "ServiceName", "CheckID", "Name", "Token", "SecretID", "OpIndex", "What")
"""What is compared of an answer: all else has nothing to do with who asks."""


class Side:
    """One of the two."""

    def __init__(self, command: list[str], address: str, directory: Path) -> None:
        self.address = address
        file = directory / f"{address}.json"
        tokens = {"initial_management": ROOT, "agent": ROOT}
        file.write_text(
            json.dumps(
                {
                    "acl": {"enabled": True, "default_policy": "deny", "tokens": tokens},
                    "disable_coordinates": True,
                }
            )
        )
        argv = [*command, "agent", "-dev", "-node=n1", f"-bind={address}", f"-client={address}"]
        with (directory / f"{address}.log").open("wb") as log:
            self.process = subprocess.Popen([*argv, f"-config-file={file}"], stdout=log, stderr=log)
        self.query = ""
        """The id of a prepared query."""

    def ask(self, token: str, method: str, path: str, body: Any = None) -> tuple[int, Any, bool]:
        """Status, answer, and whether something was left out."""
        connection = http.client.HTTPConnection(self.address, 8500, timeout=20)
        sent = json.dumps(body).replace("QUERY", self.query) if body is not None else None
        try:
            connection.request(method, path.replace("QUERY", self.query), sent, {"X-Consul-Token": token})
            answer = connection.getresponse()
            text = answer.read().decode()
            filtered = answer.headers.get("X-Consul-Results-Filtered-By-ACLs") == "true"
        finally:
            connection.close()
        try:
            return answer.status, json.loads(text), filtered
        except ValueError:
            return answer.status, text.strip(), filtered

    def told(self, token: str, method: str, path: str, body: Any = None) -> Any:
        status, answer, filtered = self.ask(token, method, path, body)
        if isinstance(answer, str):
            return status, classify_error(UUID.sub("ID", answer.replace(self.address, "ADDRESS"))), filtered
        return status, sorted(_told(answer)), filtered

    def await_entries(self, path: str, count: int) -> None:
        deadline = time.monotonic() + 60
        while True:
            try:
                status, entries, _ = self.ask(ROOT, "GET", path)
                if status == 200 and len(entries) >= count:
                    return
            except OSError:
                pass
            assert time.monotonic() < deadline, f"{self.address} is not ready"
            time.sleep(0.1)


def _told(answer: Any, name: str = "") -> Iterator[str]:
    match answer:
        case dict():
            for key, one in answer.items():
                yield from _told(one, key)
        case list():
            for one in answer:
                yield from _told(one, name) if isinstance(one, dict | list) else [str(one)]
        case _ if name in TOLD:
            text = UUID.sub("ID", str(answer))
            yield f"{name}={classify_error(text)}"


@contextlib.contextmanager
def running(command: list[str], directory: Path) -> Iterator[Side]:
    """Start an agent, and give it keys, nodes, services, a session and a prepared query."""
    side = Side(command, f"{subnet()}.1", directory)
    try:
        side.await_entries("/v1/health/node/n1", 1)
        for method, path, body in (
            *(("PUT", f"/v1/kv/{key}", "x") for key in ("a", "app/one", "app/two", "b/c")),
            *(("PUT", "/v1/catalog/register", _registration(node, "web")) for node in ("n2", "m3")),
            ("PUT", "/v1/catalog/register", _registration("n2", "db")),
            ("PUT", "/v1/agent/service/register", {"Name": "web", "Check": {"TTL": "1h"}}),
            ("PUT", "/v1/session/create", {"Name": "s", "Node": "n2", "NodeChecks": []}),
        ):
            assert side.ask(ROOT, method, path, body)[0] == 200, (path, body)
        query = {"Name": "find-web", "Service": {"Service": "web"}, "Token": ""}
        side.query = side.ask(ROOT, "POST", "/v1/query", query)[1]["ID"]
        side.await_entries("/v1/health/checks/web", 3)  # the agent's own service reaches the catalog later
        yield side
    finally:
        side.process.kill()
        side.process.wait()


@pytest.fixture(scope="module")
def sides(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Side, Side]]:
    directory = tmp_path_factory.mktemp("sides")
    with running([str(CONSUL)], directory) as consul, running(PROCONSUL, directory) as proconsul:
        yield consul, proconsul


def _registration(node: str, service: str) -> dict[str, Any]:
    check = {"Name": f"{service} lives", "ServiceID": service, "Status": "passing"}
    return {"Node": node, "Address": "10.0.0.9", "Service": {"Service": service}, "Check": check}


NAMES = {
    "key": ("", "a", "app/", "app/one", "b"),
    "node": ("", "n1", "n2", "n", "m3"),
    "service": ("", "web", "db", "w"),
    "session": ("", "n1", "n2"),
    "event": ("", "deploy"),
    "query": ("", "find", "find-web"),
    "agent": ("", "n1"),
}


def _policy(chance: random.Random) -> str:
    rules = []
    for resource, names in NAMES.items():
        for _ in range(chance.randrange(3)):
            level = chance.choice(("deny", "read", "write", "write"))
            kind = chance.choice(("", "_prefix", "_prefix"))
            rules.append(f'{resource}{kind} "{chance.choice(names)}" {{ policy = "{level}" }}')
    plain = [resource for resource in ("operator", "acl") if chance.random() < 0.3]
    return "\n".join([*rules, *(f'{one} = "{chance.choice(("read", "write", "deny"))}"' for one in plain)])


def _get(verb: str, key: str) -> dict[str, Any]:
    return {"KV": {"Verb": verb, "Key": key}}


READS = (
    *(
        f"/v1/kv/{path}"
        for path in ("a", "app/one", "nothing", "?recurse", "app/?recurse", "?keys", "b/?keys")
    ),
    "/v1/kv/?keys&separator=/",
    *(f"/v1/catalog/{path}" for path in ("nodes", "services", "service/web", "node/n2", "node-services/n2")),
    *(f"/v1/health/{path}" for path in ("node/n2", "checks/web", "state/any", "service/web?passing")),
    *("/v1/session/list", "/v1/session/node/n2"),
    *("/v1/query", "/v1/query/QUERY", "/v1/query/find-web/explain", "/v1/query/find-web/execute"),
    *("/v1/agent/services", "/v1/agent/checks", "/v1/agent/service/web", "/v1/agent/members"),
    "/v1/agent/health/service/name/web",
    *("/v1/operator/autopilot/configuration", "/v1/event/list", "/v1/status/leader"),
    *("/v1/acl/token/self", "/v1/acl/policy/name/global-management", "/v1/acl/tokens"),
    *("/v1/acl/policy/odd", "/v1/acl/role/odd", "/v1/operator/usage"),
)
WRITES: tuple[tuple[str, str, Any], ...] = (
    *(("PUT", f"/v1/kv/{key}", "x") for key in ("a", "app/one", "b/new")),
    ("DELETE", "/v1/kv/b/new", None),
    ("DELETE", "/v1/kv/app/none?recurse", None),
    ("PUT", "/v1/txn", [_get("get", "a"), _get("get-tree", "app/")]),
    ("PUT", "/v1/txn", [_get("check-index", "a"), _get("get", "app/one")]),
    ("PUT", "/v1/txn", [_get("set", "a"), _get("delete-tree", "app/none"), _get("get", "b/c")]),
    ("PUT", "/v1/catalog/register", _registration("n2", "db")),
    ("PUT", "/v1/catalog/register", {"Node": "n4", "Address": "10.0.0.4"}),
    ("PUT", "/v1/catalog/deregister", {"Node": "n4"}),
    ("PUT", "/v1/catalog/deregister", {"Node": "m3", "ServiceID": "nothing"}),
    ("PUT", "/v1/session/create", {"Node": "n2", "NodeChecks": [], "Name": "mine"}),
    ("PUT", "/v1/event/fire/deploy", None),
    ("PUT", "/v1/agent/service/register", {"Name": "db"}),
    ("PUT", "/v1/agent/service/deregister/db", None),
    ("PUT", "/v1/agent/check/pass/service:web", None),
    ("PUT", "/v1/agent/maintenance?enable=false", None),
    ("PUT", "/v1/query/QUERY", {"Name": "find-web", "Service": {"Service": "web"}}),
    ("POST", "/v1/query", {"Name": "other", "Service": {"Service": "web"}}),
    ("PUT", "/v1/acl/policy", {"Name": "bad name"}),
)


INVALID_SECRETS = ("", "22222222-2222-4222-8222-222222222222", "deny")


def token_exchanges(side: Side, secret: str, about: str) -> Iterator[Exchange]:
    """Send every request with one token, which `about` describes."""
    for method, path, body in (*(("GET", path, None) for path in READS), *WRITES):
        yield (method, path, body, about), side.told(secret, method, path, body)


def policy_exchanges(side: Side, number: int) -> Iterator[Exchange]:
    """Create a token with a random policy, and send every request with it."""
    secret, accessor = (f"{kind}0000000-0000-4000-8000-{number:012}" for kind in "ab")
    rules = _policy(random.Random(number))
    policy = {"Name": f"policy-{number}", "Rules": rules}
    assert side.ask(ROOT, "PUT", "/v1/acl/policy", policy)[0] == 200, rules
    token = {"AccessorID": accessor, "SecretID": secret, "Policies": [{"Name": policy["Name"]}]}
    assert side.ask(ROOT, "PUT", "/v1/acl/token", token)[0] == 200
    yield from token_exchanges(side, secret, rules)


def recorded_exchanges(side: Side) -> Iterator[Exchange]:
    """Each response depends on all earlier requests, so this is one test with its own agent."""
    for number in range(RECORDED_ROUNDS):
        yield from policy_exchanges(side, number)
    for secret in INVALID_SECRETS:
        yield from token_exchanges(side, secret, secret)


def test_responses_match_the_recording(tmp_path: Path) -> None:
    with running(PROCONSUL, tmp_path) as proconsul:
        recordings.assert_matches("acl", recorded_exchanges(proconsul))


@recordings.records
def test_record_consul(tmp_path: Path) -> None:
    with running([str(CONSUL)], tmp_path) as consul:
        recordings.save("acl", recorded_exchanges(consul))
    with running([str(CONSUL)], tmp_path) as consul:
        recordings.assert_matches("acl", recorded_exchanges(consul))


@needs_consul
@pytest.mark.parametrize("number", range(ROUNDS))
def test_a_token_may_do_the_same_on_both(sides: tuple[Side, Side], number: int) -> None:
    for consul, proconsul in zip(*(policy_exchanges(side, number) for side in sides), strict=True):
        assert proconsul == consul


@needs_consul
@pytest.mark.parametrize("secret", INVALID_SECRETS)
def test_who_has_no_token_that_counts_is_told_the_same(sides: tuple[Side, Side], secret: str) -> None:
    for consul, proconsul in zip(*(token_exchanges(side, secret, secret) for side in sides), strict=True):
        assert proconsul == consul
