"""proconsul responds to random requests as a real Consul does.

One test compares it with a recording, and the others with the `consul` on the PATH. `beside` defines what is
compared, and docs/proconsul/consul.md lists the known differences.
"""

from __future__ import annotations

import base64
import contextlib
import json
import os
import random
import sys
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import quote

import pytest

from tests.impl.http.beside import Side, Step
from tests.support import recordings
from tests.support.addresses import subnet
from tests.support.recordings import CONSUL, Exchange, needs_consul

PROCONSUL = [sys.executable, "-m", "splitbrain.impl"]
RECORDED_SEEDS = 2
SEEDS = 200 if os.environ.get("SPLITBRAIN_NIGHTLY") else 2
STEPS = 150


@contextlib.contextmanager
def running(command: list[str], log: Path) -> Iterator[Side]:
    side = Side(command, f"{subnet()}.1", log)
    try:
        side.await_ready()
        side.ask("PUT", "/v1/operator/autopilot/configuration", b"{}")  # Consul stores one by itself
        yield side
    finally:
        side.stop()


@pytest.fixture(scope="module")
def both(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Side, Side]]:
    directory = tmp_path_factory.mktemp("both")
    with (
        running([str(CONSUL)], directory / "consul") as consul,
        running(PROCONSUL, directory / "proconsul") as ours,
    ):
        yield consul, ours


WHERE = ("", "", "", "dc=dc1", "dc=dc9", "stale", "consistent", "stale&consistent", "pretty", "index=x")
"""What every query understands, and what it does not: most have nothing of it."""


def asking(r: random.Random, *own: str) -> str:
    """Parameters of a query: some of its own, and some of everybody's."""
    given = [one for one in (r.choice(("", *own)), r.choice(WHERE)) if one]
    return f"?{'&'.join(given)}" if given else ""


KEYS = ("a", "b", "a/b", "a/c", "ä b", "d/", "A")
VERBS = (
    *(
        "set",
        "cas",
        "get",
        "get-tree",
        "delete",
        "delete-cas",
        "delete-tree",
        "check-index",
        "check-not-exists",
    ),
    *("check-session", "lock", "unlock", "get-or-empty", "odd"),
)
SESSIONS: tuple[dict[str, Any], ...] = (
    {},
    {"TTL": "1h"},
    {"Behavior": "delete"},
    {"NodeChecks": []},
    {"Checks": ["odd"]},
    {"TTL": "1s"},
    {"TTL": "100h"},
    {"Behavior": "odd"},
    {"Node": "nobody"},
    {"ServiceChecks": [{"ID": "odd"}]},
)
OPERATIONS: tuple[Any, ...] = (
    *("", "odd", [], {}),
    *([{}], [{"KV": {"Verb": "get", "Key": "a"}}] * 65),
    [{"Node": {"Verb": "get", "Node": {"Node": "node"}}}],
    [{"Service": {"Verb": "get", "Node": "node", "Service": {"ID": "consul"}}}],
    [{"Check": {"Verb": "get", "Check": {"Node": "node", "CheckID": "serfHealth"}}}],
    [{"Check": {"Verb": "delete", "Check": {"Node": "odd", "CheckID": "odd"}}}],
)


def on_keys(r: random.Random) -> Step:
    key, session = r.choice(KEYS), f"SESSION{r.randrange(3)}"
    path = f"/v1/kv/{quote(key)}"
    one = {"Verb": r.choice(VERBS), "Key": r.choice((*KEYS, "")), "Flags": r.randrange(3), "Session": session}
    one["Value"] = base64.b64encode(b"%d" % r.randrange(9)).decode()
    steps: list[Callable[[], Step]] = [
        lambda: Step("PUT", f"{path}?flags={r.choice((0, 1, 2, 2**64 - 1))}", str(r.randrange(99))),
        lambda: Step("PUT", f"{path}?cas={r.choice(('0', f'INDEX({key})', '5'))}", "compared"),
        lambda: Step("PUT", f"{path}?{r.choice(('acquire', 'release'))}={session}", "held"),
        lambda: Step("GET", path + asking(r, "recurse", "keys", "keys&separator=/", "keys&separator=b")),
        lambda: Step("GET", f"/v1/kv/?{r.choice(('recurse', 'keys', 'keys&separator=/'))}"),
        lambda: Step("GET", f"{path}?{r.choice(('raw', 'raw&stale', 'dc=dc9'))}"),
        lambda: Step("DELETE", f"{path}{r.choice(('', '?recurse', f'?cas=INDEX({key})', '?cas=0'))}"),
        lambda: Step("PUT", "/v1/txn", [{"KV": one}, {"KV": {**one, "Verb": r.choice(VERBS)}}]),
        lambda: Step("PUT", "/v1/session/create", {"LockDelay": "0s", **r.choice(SESSIONS)}, session),
        lambda: Step("PUT", f"/v1/session/{r.choice(('destroy', 'renew'))}/{session}"),
        lambda: Step("GET", f"/v1/session/info/{session}"),
        lambda: Step("GET", f"/v1/session/{r.choice(('list', 'node/node', 'node/odd'))}{asking(r)}"),
        lambda: Step("PUT", "/v1/txn", r.choice(OPERATIONS)),
    ]
    return r.choice(steps)()


def on_the_catalog(r: random.Random) -> Step:
    node, service = r.choice(("n1", "n2")), r.choice(("web", "db"))
    state = r.choice(("passing", "warning", "critical"))
    parts: tuple[dict[str, Any], ...] = (
        {},
        {"Service": {"Service": service, "Tags": ["t"], "Port": 80}},
        {"Service": {"ID": f"{service}1", "Service": service}},
        {"Check": {"CheckID": "c", "Name": "c", "Status": state}},
        {"Check": {"Name": "d", "ServiceID": service, "Status": state}},
        {"NodeMeta": {"a": "b"}},
        {"ID": "odd"},
    )
    given = {"Node": node, "Address": "10.0.0.1", **r.choice(parts)}
    gone: tuple[dict[str, str], ...] = ({}, {"ServiceID": service}, {"CheckID": "c"})
    steps: list[Callable[[], Step]] = [
        lambda: Step("PUT", "/v1/catalog/register", given),
        lambda: Step("PUT", "/v1/catalog/register", given),
        lambda: Step("PUT", "/v1/catalog/deregister", {"Node": node, **r.choice(gone)}),
        lambda: Step(
            "GET", f"/v1/catalog/{r.choice(('nodes', 'services', f'node/{node}', f'node-services/{node}'))}"
        ),
        lambda: Step("GET", f"/v1/catalog/service/{service}{asking(r, 'tag=t', 'tag=t&tag=u', 'near=n1')}"),
        lambda: Step("GET", f"/v1/catalog/nodes{asking(r, 'node-meta=a:b', 'near=n2', 'filter=Node==n1')}"),
        lambda: Step(
            "GET", f"/v1/health/service/{service}{r.choice(('', '?passing', '?filter=Service.Port==80'))}"
        ),
        lambda: Step(
            "GET", f"/v1/health/{r.choice((f'node/{node}', f'checks/{service}', f'state/{state}'))}"
        ),
    ]
    return r.choice(steps)()


def on_queries(r: random.Random) -> Step:
    """Of the services that the catalog's steps have left behind."""
    number = r.randrange(5, 9)
    template = {"Type": "name_prefix_match", "Regexp": "^(.)(.*)$", "RemoveEmptyTags": r.random() < 0.5}
    parts: tuple[dict[str, Any], ...] = (
        {},
        {"Template": template},
        {"Template": template, "Name": ""},
        {"Session": f"SESSION{r.randrange(3)}"},
        {"DNS": {"TTL": "10s"}},
    )
    wanted: tuple[dict[str, Any], ...] = (
        {"Service": r.choice(("web", "db"))},
        {"Service": "web", "Tags": ["T", "!x"], "OnlyPassing": True},
        {"Service": "${match(1)}eb", "Tags": ["${match(3)}", "$$", "${name.suffix}"]},
        {"Service": "web", "IgnoreCheckIDs": ["c", "d"], "NodeMeta": {"a": "b"}},
        {"Service": "db", "Failover": {"NearestN": 3, "Datacenters": ["dc9"]}, "Near": "_agent"},
    )
    given = {"Name": r.choice(("q", "Q", "we", "wex")), "Service": r.choice(wanted), **r.choice(parts)}
    named = r.choice((f"SESSION{number}", "q", "we", "web", "wexford", "nobody"))
    steps: list[Callable[[], Step]] = [
        lambda: Step("POST", "/v1/query", given, f"SESSION{number}"),
        lambda: Step("PUT", f"/v1/query/SESSION{number}", {**given, "Name": "q"}),
        lambda: Step("DELETE", f"/v1/query/SESSION{number}"),
        lambda: Step("GET", f"/v1/query/{named}/{r.choice(('execute', 'explain', 'execute?limit=-1'))}"),
        lambda: Step("GET", f"/v1/query/{named}"),
        lambda: Step("PUT", "/v1/session/create", {"LockDelay": "0s"}, f"SESSION{r.randrange(3)}"),
        lambda: Step("PUT", f"/v1/session/destroy/SESSION{r.randrange(3)}"),
    ]
    return r.choice(steps)()


def on_the_agent(r: random.Random) -> Step:
    """Each id has one name and one form: changing these starts afresh here (docs/proconsul/consul.md)."""
    id_, known = r.choice(("own-1", "own-2", "own-3")), r.choice(("c1", "c2"))
    check = r.choice(("c1", "c2", "service:own-1", "service:own-1:2", "nobody"))
    tags = ["a", "b"] if id_ == "own-1" else []
    service: dict[str, Any] = {"Name": id_[:3], "ID": id_, "Tags": tags, "Port": r.choice((0, 80))}
    parts: dict[str, Any] = {
        "Meta": {"a": "b"},
        "Address": r.choice(("10.1.1.1", "::1", "db.example")),
        "Weights": {"Passing": r.choice((2, 0)), "Warning": r.choice((1, -1))},
        "Checks": [{"TTL": "1h"}, {"TTL": "2h", "Name": "two"}],
        "TaggedAddresses": {"lan": {"Address": "10.0.0.9", "Port": 1}},
        "Name": "",
    }
    service |= {name: value for name, value in parts.items() if r.random() < 0.15}
    checks: tuple[dict[str, Any], ...] = (
        *({"Name": known, "TTL": "10m"},) * 3,
        *({"TTL": "1h"}, {"Name": "c1"}, {"Name": "c1", "TTL": "odd"}, {"Name": "c1", "Interval": "5s"}),
        *({"Name": "c1", "TTL": "1m", "Status": "odd"}, {"Name": "c1", "TTL": "1h", "Interval": "1h"}),
        {"Name": "c3", "TTL": "10m", "ServiceID": r.choice(("own-2", "nobody"))},
    )
    switch = r.choice(
        ("enable=true", "enable=false", "enable=false", "enable=true&reason=why", "enable=x", "")
    )
    status = r.choice(
        ({"Status": "passing", "Output": "o"}, {"Status": "warning"}, {"Status": "odd"}, {}, "x")
    )
    steps: list[Callable[[], Step]] = [
        lambda: Step("PUT", "/v1/agent/service/register", service),
        lambda: Step("PUT", "/v1/agent/service/register?replace-existing-checks", service),
        lambda: Step("PUT", f"/v1/agent/service/deregister/{id_}"),
        lambda: Step("PUT", "/v1/agent/check/register", r.choice(checks)),
        lambda: Step("PUT", "/v1/agent/check/register", r.choice(checks)),
        lambda: Step("PUT", f"/v1/agent/check/deregister/{check}"),
        lambda: Step("PUT", f"/v1/agent/check/{r.choice(('pass', 'warn', 'fail'))}/{check}?note=hello"),
        lambda: Step("PUT", f"/v1/agent/check/update/{check}", status),
        lambda: Step("PUT", f"/v1/agent/service/maintenance/{id_}?{switch}"),
        lambda: Step("PUT", f"/v1/agent/maintenance?{switch}"),
        lambda: Step(
            "GET", f"/v1/agent/services{r.choice(('', '?filter=Port==80', '?filter=Service==own'))}"
        ),
        lambda: Step("GET", f"/v1/agent/checks{r.choice(('', '?filter=Status==passing'))}"),
        lambda: Step("GET", f"/v1/agent/service/{id_}"),
        lambda: Step("GET", f"/v1/agent/health/service/id/{id_}{r.choice(('', '?format=text'))}"),
        # Of several with one name Consul tells how any of the worst is: critical, or under maintenance.
        lambda: Step("GET", "/v1/agent/health/service/name/odd?format=text"),
    ]
    return r.choice(steps)()


ASKED = (
    *(
        "status/leader",
        "status/peers",
        "catalog/datacenters",
        "coordinate/datacenters",
        "event/list?name=odd",
    ),
    *("operator/raft/configuration", "operator/autopilot/configuration", "operator/autopilot/health"),
    *("operator/usage", "operator/keyring", "acl/tokens", "acl/policies", "acl/roles", "acl/token/self"),
    *("config/service-defaults", "config/odd", "config/mesh/mesh", "connect/ca/roots", "connect/intentions"),
    *("agent/connect/ca/roots", "discovery-chain/web", "catalog/connect/odd", "health/connect/odd"),
    *("health/ingress/odd", "catalog/gateway-services/odd", "coordinate/node/odd", "odd"),
)
CHANGED: tuple[Step, ...] = (
    Step("PUT", "/v1/operator/autopilot/configuration", {"CleanupDeadServers": False}),
    Step("PUT", "/v1/operator/autopilot/configuration", {"MaxTrailingLogs": 300}),
    Step("PUT", "/v1/operator/autopilot/configuration", {"LastContactThreshold": "odd"}),
    Step("PUT", "/v1/operator/autopilot/configuration?cas=1", {}),
    Step("DELETE", "/v1/operator/raft/peer"),
    Step("DELETE", "/v1/operator/raft/peer?id=odd&address=odd"),
    Step("PUT", "/v1/event/fire/deploy", "payload"),
    Step("PUT", "/v1/event/fire/deploy?service=web&tag=a&node=n"),
    Step("PUT", "/v1/event/fire/deploy?tag=a"),
    Step("PUT", "/v1/event/fire/deploy?node=("),
    Step("PUT", "/v1/event/fire/"),
    Step("PUT", "/v1/acl/bootstrap"),
    Step("PUT", "/v1/acl/token", {}),
    Step("PUT", "/v1/coordinate/update", "odd"),
    Step("PUT", "/v1/coordinate/update", {"Node": "odd", "Coord": {"Vec": [1]}}),
    Step("DELETE", "/v1/config/service-defaults/odd"),
    Step("POST", "/v1/connect/intentions", {"SourceName": "a", "DestinationName": "b", "Action": "allow"}),
)
METHODS = ("GET", "PUT", "POST", "DELETE", "PATCH", "OPTIONS")


def on_the_cluster(r: random.Random) -> Step:
    """And on what neither of them has, or not that way."""
    steps: list[Callable[[], Step]] = [
        lambda: Step("GET", f"/v1/{r.choice(ASKED)}"),
        lambda: Step("GET", f"/v1/{r.choice(ASKED)}"),
        lambda: r.choice(CHANGED),
        lambda: Step(
            r.choice(METHODS), f"/v1/{r.choice(('status/leader', 'agent/leave/odd', 'event/list'))}"
        ),
    ]
    return r.choice(steps)()


DRAWS = (on_keys, on_the_catalog, on_queries, on_the_agent, on_the_cluster)


def random_exchanges(side: Side, draw: Callable[[random.Random], Step], seed: int) -> Iterator[Exchange]:
    chance = random.Random(seed)
    for _ in range(STEPS):
        step = draw(chance)
        yield step, side.do(step)
    if draw is on_the_agent:
        clear(side)


def clear(side: Side) -> None:
    """Nothing is left of what the agent had, there and in the catalog."""
    side.ask("PUT", "/v1/agent/maintenance?enable=false")
    for what in ("service", "check"):
        for id_ in json.loads(side.ask("GET", f"/v1/agent/{what}s")[2]):
            side.ask("PUT", f"/v1/agent/{what}/deregister/{id_}")
    side.until(lambda: len(json.loads(side.ask("GET", "/v1/health/node/node")[2])) == 1)
    side.until(lambda: "own" not in json.loads(side.ask("GET", "/v1/catalog/services")[2]))


def distance_exchanges(side: Side) -> Iterator[Exchange]:
    """Give nodes coordinates, and request lists that are sorted by distance."""
    # An agent may report its own coordinate at any time. Without peers, it stays at the origin.
    places = {"node": 0.0, "a": 0.001, "b": 0.010, "c": 0.021, "d": 0.033}
    steps = []
    for name, place in places.items():
        service = {"Service": "sorted", "ID": f"sorted-{name}"}
        check = {"CheckID": "c", "Name": "c", "Status": "warning"}
        given = {"Node": name, "Address": "10.0.0.1", "Service": service, "Check": check}
        if name != "node":
            steps.append(Step("PUT", "/v1/catalog/register", given))
        coordinate = {"Vec": [place, *[0] * 7], "Error": 1.5, "Height": 1e-5}
        steps.append(Step("PUT", "/v1/coordinate/update", {"Node": name, "Coord": coordinate}))
    yield from ((step, side.do(step)) for step in steps)
    for name in places:
        side.until(partial(side.has, f"/v1/coordinate/node/{name}"))
    lists = ("catalog/nodes", "catalog/service/sorted", "health/service/sorted", "health/state/warning")
    steps = [
        Step("GET", f"/v1/{path}?near={near}")
        for path in (*lists, "health/checks/sorted")
        for near in ("a", "C", "_agent", "_ip", "nobody", "")
    ]
    steps += [Step("GET", f"/v1/coordinate/{path}") for path in ("node/b", "node/nobody", "nodes")]
    steps += [Step("PUT", "/v1/catalog/deregister", {"Node": name}) for name in "abcd"]
    yield from ((step, side.do(step)) for step in steps)


def recorded_exchanges(side: Side) -> Iterator[Exchange]:
    """Each response depends on all earlier requests, so this is one test with its own agent."""
    for seed in range(RECORDED_SEEDS):
        for draw in DRAWS:
            yield from random_exchanges(side, draw, seed)
    yield from distance_exchanges(side)


def test_responses_match_the_recording(tmp_path: Path) -> None:
    with running(PROCONSUL, tmp_path / "log") as ours:
        recordings.assert_matches("http", recorded_exchanges(ours))


@recordings.records
def test_record_consul(tmp_path: Path) -> None:
    with running([str(CONSUL)], tmp_path / "log") as consul:
        recordings.save("http", recorded_exchanges(consul))
    with running([str(CONSUL)], tmp_path / "again") as consul:
        recordings.assert_matches("http", recorded_exchanges(consul))


@needs_consul
@pytest.mark.parametrize("draw", DRAWS, ids=lambda draw: draw.__name__)
@pytest.mark.parametrize("seed", range(SEEDS))
def test_both_answer_alike(both: tuple[Side, Side], draw: Callable[[random.Random], Step], seed: int) -> None:
    before = []
    for (step, expected), (_, actual) in zip(
        *(random_exchanges(side, draw, seed) for side in both), strict=True
    ):
        before.append(step)
        assert actual == expected, before[-5:]


@needs_consul
def test_both_sort_by_distance_alike(both: tuple[Side, Side]) -> None:
    for expected, actual in zip(*map(distance_exchanges, both), strict=True):
        assert actual == expected
