"""Examples of what an agent does by itself: validation, registration, active checks and watches.

Every check and handler calls the agent's own API. Source: Consul, api-docs/agent, docs/services/usage/checks,
docs/dynamic-app-config/watches.
"""

from __future__ import annotations

import asyncio
from base64 import b64encode
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

from splitbrain.harness.systems.consul_api.fixtures import OWN_API
from splitbrain.workloads.agent.example import Example, ExampleRun, has, text

REGISTER = "agent/service/register"

INVALID_SERVICES: Sequence[Mapping[str, Any]] = (
    {"Name": ""},
    {"Port": "eighty"},
    {"Weights": {"Passing": 0, "Warning": 1}},
    {"Weights": {"Passing": 1, "Warning": -1}},
    {"Weights": {"Passing": 65536, "Warning": 1}},
    {"Address": "0.0.0.0"},
    {"Check": {"TTL": "1s", "Status": "fine"}},
    {"Check": {"TTL": "soon"}},
    {"Check": {"TTL": "-1s"}},
    {"Check": {"TTL": "1s", "Interval": "1s", "HTTP": OWN_API}},
    {"Check": {"HTTP": OWN_API}},
    {"Check": {"Args": ["true"], "Interval": "1s"}},
)

REFUSED: Mapping[int, Sequence[str]] = {
    400: (
        *("PUT agent/maintenance", "PUT agent/maintenance?enable=maybe", "PUT agent/service/maintenance/"),
        *("PUT agent/check/register", "PUT agent/check/update/none", "GET agent/monitor?loglevel=loud"),
        *("GET kv/a?stale&consistent", "GET kv/a?index=-1", "GET kv/a?wait=soon", "GET kv/a?max_stale=old"),
        *("GET kv/a?ns=other", "GET catalog/nodes?partition=other", "GET kv/a%00", "GET kv/a%zz"),
        *("PUT kv/a?cas=1&acquire=x", "PUT event/fire/", "GET health/state/", "GET health/service/"),
        *("GET health/service/web?stale&passing=maybe", "DELETE config/nonsense/a"),
        *("DELETE operator/raft/peer", "DELETE operator/raft/peer?id=a&address=b"),
        *(
            f"GET agent/services?filter={one}"
            for one in ("(Port==1", "Port", "Port==", "Port==1 1", "None==1")
        ),
    ),
    403: ("GET kv/blocked", "PUT kv/%62locked/a"),
    404: (
        *("GET nothing", "GET agent/service/none", "PUT agent/check/pass/none", "DELETE config/mesh"),
        *("GET agent/health/service/id/none", "GET agent/health/service/name/none"),
        *("GET coordinate/node/none?stale", "GET config/service-defaults/none?stale"),
    ),
    405: ("GET agent/service/register", "DELETE agent/self", "POST kv/a"),
    500: (
        *("PUT event/fire/a?tag=a", "PUT event/fire/a?node=(", "GET config/nonsense", "GET kv/a?dc=nowhere"),
        *("DELETE operator/raft/peer?id=none", "GET connect/ca/roots", "GET peerings"),
    ),
}
"""Requests without a body, by the status that refuses them."""


async def send_refused_requests(status: int, run: ExampleRun) -> None:
    for request in REFUSED[status]:
        await run.expect(request, {"$not": text("internal error")}, status=status)


async def register_invalid_services(run: ExampleRun) -> None:
    for fields in INVALID_SERVICES:
        await run.expect(f"PUT {REGISTER}", send={"Name": run.unique, **fields}, status=400)
    await run.expect(f"PUT {REGISTER}", send=b"{", status=400)
    await run.expect("PUT agent/check/register", send={"TTL": "1s"}, status=400)
    await run.expect("PUT agent/check/update/service:configured", send={"Status": "fine"}, status=400)
    await run.expect(f"GET agent/service/{run.unique}", status=404)


async def use_http_conventions(run: ExampleRun) -> None:
    await run.expect("OPTIONS agent/self", headers={"allow": "OPTIONS,GET"})
    await run.expect("GET agent/host?pretty", {"Host": {}}, headers={"x-test": "yes"})
    await run.expect("GET kv/a", send_headers={"X-Consul-Namespace": "other"}, status=400)
    await run.expect("GET agent/service/configured", {"Port": 81, "Datacenter": "dc1"})


async def register_with_defaults(run: ExampleRun) -> None:
    """IDs, weights and statuses have defaults, and the same definition again keeps a check's status."""
    name = run.unique
    service = {"name": name, "address": "192.0.2.9", "port": 9, "checks": [{"ttl": "1h"}, {"ttl": "2h"}]}
    await run.put(REGISTER, service)
    tagged = {"lan_ipv4": {"Address": "192.0.2.9", "Port": 9}}
    shown = {name: {"Weights": {"Passing": 1, "Warning": 1}, "TaggedAddresses": tagged}, "configured": None}
    await run.expect("GET agent/services?filter=Port==9", shown)
    await run.put(f"agent/check/pass/service:{name}:1")
    await run.put(REGISTER, service)
    checks = {f"service:{name}:1": {"Status": "passing"}, f"service:{name}:2": {"Status": "critical"}}
    await run.expect(f"GET agent/checks?filter=ServiceID=={name}", {"$all": [checks, {"$size": 2}]})
    known = (await run.expect(f"GET agent/service/{name}", {"ContentHash": text(".")}))["ContentHash"]
    changed = {"Tags": ["new"], "ContentHash": {"$not": known}}
    await run.expect_wakeup(
        f"GET agent/service/{name}?hash={known}", changed, f"PUT {REGISTER}", service | {"tags": ["new"]}
    )
    await run.put(f"agent/service/deregister/{name}")


async def aggregate_health(run: ExampleRun) -> None:
    """The worst check decides the health of an instance, and the worst instance that of a service."""
    name, other, path = run.unique, f"{run.unique}b", "agent/health/service"
    await run.put(REGISTER, {"Name": name, "Checks": [{"TTL": "1h", "Status": "passing"}] * 2})
    await run.put(REGISTER, {"Name": name, "ID": other})
    for verb, status in (("pass", "passing"), ("warn", "warning"), ("fail", "critical")):
        await run.put(f"agent/check/{verb}/service:{name}:2")
        # Other clients change the node's own checks, which count too. So each response is judged by itself.
        own = {"CheckID": f"service:{name}:2", "Status": status}
        codes = {"$range": [{"pass": 200, "warn": 429, "fail": 503}[verb], 503]}
        wrong = [
            {"AggregatedStatus": "passing", "Checks": has({"Status": {"$not": "passing"}})},
            {"AggregatedStatus": "warning", "Checks": has({"Status": "critical"})},
            *(
                {"AggregatedStatus": one, "Checks": {"$not": has({"Status": one})}}
                for one in ("warning", "critical")
            ),
            {"Checks": has({"ServiceID": "configured"})},
        ]
        right = {"$all": [{"Checks": has(own)}, *({"$not": one} for one in wrong)]}
        await run.expect(f"GET {path}/id/{name}", right, status=codes)
        await run.expect(f"GET {path}/name/{name}", {"$all": [has(right), {"$size": 2}]}, status=codes)
    for reason in ("first", "second"):
        await run.put(f"agent/service/maintenance/{other}?enable=true&reason={reason}")
    await run.expect("GET agent/checks", {f"_service_maintenance:{other}": {"Notes": "first"}})
    await run.expect(f"GET {path}/id/{other}?format=text", "maintenance", status=503)
    for one in (name, other):
        await run.put(f"agent/service/deregister/{one}")


async def override_tags(is_enabled: bool, run: ExampleRun) -> None:
    """A sync undoes a change of the catalog, but with `EnableTagOverride` the agent adopts the new tags."""
    name, common = run.unique, {"EnableTagOverride": is_enabled}
    await run.put(REGISTER, {"Name": name, "Tags": ["own"], "Port": 1, **common})
    await run.expect(f"GET catalog/service/{name}", [{"ServiceTags": ["own"]}], poll=True)
    node = {"Node": run.node_name, "Address": run.cluster.address(run.node), "SkipNodeUpdate": True}
    await run.put(
        "catalog/register", {**node, "Service": {"Service": name, "Tags": ["new"], "Port": 2, **common}}
    )
    await run.put(REGISTER, {"Name": f"{name}b"})
    tags = ["new" if is_enabled else "own"]
    await run.expect(f"GET catalog/service/{name}", [{"ServiceTags": tags, "ServicePort": 1}], poll=True)
    await run.expect(f"GET agent/service/{name}", {"Tags": tags, "Port": 1})
    for one in (name, f"{name}b"):
        await run.put(f"agent/service/deregister/{one}")


async def run_http_checks(run: ExampleRun) -> None:
    """A check sends its method, body and headers, and is critical after an error or its timeout."""
    name, url = run.unique, f"{OWN_API}/v1/kv/{run.unique}"
    failing: list[dict[str, Any]] = [
        {"HTTP": f"{OWN_API}/v1/agent/services", "Header": {"X-Consul-Namespace": ["other"]}},
        {"HTTP": f"{OWN_API}/v1/event/list?name=none&index=1", "Timeout": "200ms"},
        {"HTTP": f"{OWN_API}/v1/nothing"},
    ]
    checks = [{"HTTP": f"{url}?flags=7", "Method": "PUT", "Body": "abc"}, *failing]
    await run.put(
        REGISTER, {"Name": name, "Checks": [{**one, "Interval": "1s", "Status": "warning"} for one in checks]}
    )
    statuses = [{"Status": "critical" if one in failing else "passing", "Type": "http"} for one in checks]
    await run.expect(f"GET health/checks/{name}", statuses, poll=True)
    await run.expect(f"GET kv/{name}", [{"Value": "YWJj", "Flags": 7}])
    await run.expect(f"PUT agent/check/pass/service:{name}:1", status={"$range": [400, 500]})
    await run.put(f"agent/service/deregister/{name}")
    await asyncio.sleep(0.3)
    await run.expect(f"DELETE kv/{name}")
    await asyncio.sleep(1.2)
    await run.expect(f"GET kv/{name}", status=404)


async def cross_thresholds(
    check: Mapping[str, Any], results: Sequence[tuple[bool, str]], run: ExampleRun
) -> None:
    """Make each attempt of a check succeed or fail as `results` says, and expect the status beside it."""
    name = run.unique
    definition = {"HTTP": f"{OWN_API}/v1/kv/{name}?raw", "Interval": "1s", "CheckID": name, **check}
    request = f"GET agent/checks?filter=CheckID=={name}"
    for number, (succeeds, status) in enumerate(results):
        await run.expect(f"{'PUT' if succeeds else 'DELETE'} kv/{name}")
        if not number:
            await run.put(REGISTER, {"Name": name, "Check": definition})
            await run.expect(request, {name: {"Output": text(".")}}, poll=True)
        await asyncio.sleep(1.0 if number else 0.3)  # each read falls between two attempts
        await run.expect(request, {name: {"Status": status}})
    await run.put(f"agent/service/deregister/{name}")


THRESHOLDS: Mapping[str, tuple[Mapping[str, Any], Sequence[tuple[bool, str]]]] = {
    "a flapping target": ({}, [(True, "passing"), (False, "critical"), (True, "passing")]),
    "successes in a row": ({"SuccessBeforePassing": 2}, [(True, "critical"), (True, "passing")]),
    "interrupted successes": (
        {"SuccessBeforePassing": 2},
        [(one, "critical") for one in (True, False, True)],
    ),
    "failures in a row": (
        {"Status": "passing", "FailuresBeforeWarning": 2, "FailuresBeforeCritical": 3},
        [(False, "passing"), (False, "warning"), (False, "critical")],
    ),
    "interrupted failures": (
        {"Status": "passing", "FailuresBeforeCritical": 2},
        [(one, "passing") for one in (False, True, False)],
    ),
}


async def _expect_handled(run: ExampleRun, kind: str, pattern: Any) -> None:
    """Wait for the handler of one of the watches of `consul_fixtures` to get this input."""
    await run.expect(f"GET kv/handled/{run.node}/{kind}?raw", pattern, poll=True)


async def watch_keys(run: ExampleRun) -> None:
    key = f"watched-{run.node}"
    for value in (run.unique.encode(), b"again"):
        await run.put(f"kv/{key}", value)
        await _expect_handled(run, "key", {"Key": key, "Value": b64encode(value).decode()})
    for name in "ab":
        await run.put(f"kv/{key}/{name}")
    await _expect_handled(run, "keyprefix", [{"Key": f"{key}/a"}, {"Key": f"{key}/b"}])
    await run.expect(f"DELETE kv/{key}/a")
    await _expect_handled(run, "keyprefix", [{"Key": f"{key}/b"}])
    await run.expect(f"DELETE kv/{key}")
    await _expect_handled(run, "key", None)


async def watch_catalog(run: ExampleRun) -> None:
    name, node = f"watched-{run.node}", {"Node": run.unique, "Address": "192.0.2.8"}

    async def register(id_: str, tag: str, status: str) -> None:
        check = {"Name": id_, "ServiceID": id_, "Status": status}
        await run.put(
            "catalog/register",
            {**node, "Service": {"ID": id_, "Service": name, "Tags": [tag]}, "Check": check},
        )

    await register("a", "wanted", "warning")
    await register("b", "other", "passing")
    await register("c", "wanted", "passing")
    await _expect_handled(run, "service", [{"Service": {"ID": "c"}}])
    await _expect_handled(run, "nodes", has(node))
    await _expect_handled(run, "services", {name: has("wanted", "other")})
    # A handler does not run again if only the index has changed.
    await run.expect(f"DELETE kv/handled/{run.node}/service")
    await register("b", "other", "critical")
    await _expect_handled(run, "checks", [{"Status": one} for one in ("warning", "critical", "passing")])
    await asyncio.sleep(0.2)
    await run.expect(f"GET kv/handled/{run.node}/service", status=404)
    await run.put("catalog/deregister", {"Node": run.unique})
    await _expect_handled(run, "service", [])


async def watch_events(run: ExampleRun) -> None:
    """A handler gets only the events of its name that it has not seen."""
    for _ in range(4):
        await run.put("event/fire/unwatched")
        event = await run.put(f"event/fire/watched-{run.node}")
        await run.await_event(event["ID"])
        await _expect_handled(run, "event", [{"ID": event["ID"]}])


EXAMPLES = {
    **{f"status {status}": Example("nothing", partial(send_refused_requests, status)) for status in REFUSED},
    "invalid services": Example("nothing", register_invalid_services),
    "HTTP conventions": Example("nothing", use_http_conventions),
    "defaults": Example("settled", register_with_defaults),
    "local health": Example("settled", aggregate_health),
    "tag override": Example("settled", partial(override_tags, True)),
    "no tag override": Example("settled", partial(override_tags, False)),
    "HTTP checks": Example("settled", run_http_checks),
    **{name: Example("settled", partial(cross_thresholds, *case)) for name, case in THRESHOLDS.items()},
    "watches of keys": Example("watches", watch_keys),
    "watches of the catalog": Example("watches", watch_catalog),
    "watches of events": Example("watches", watch_events),
}
