"""The client of the `agent` workload, which turns operations into HTTP requests and DNS queries."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import Any
from urllib.parse import urlencode

from splitbrain.checkers.agent.registrations import (
    CHECK_INTERVAL,
    MAINTENANCE_CHECK,
    REAP_SECONDS,
    get_service_of_check,
)
from splitbrain.harness.generator import Operation
from splitbrain.harness.systems.clients import Refused
from splitbrain.harness.systems.consul_api.client import check_response
from splitbrain.harness.systems.consul_api.features import HTTP_PORT
from splitbrain.harness.test import Test
from splitbrain.harness.worlds import Cluster
from splitbrain.workloads._consul_api import ConsulApi, decode_body
from splitbrain.workloads.agent import cluster_examples, local_examples
from splitbrain.workloads.agent.example import ExampleRun, resolve_name

EXAMPLES = local_examples.EXAMPLES | cluster_examples.EXAMPLES

CLOSED_PORT = 8502
"""The agent's gRPC port, which is off."""

_DRAWN_ID = re.compile(r"(\w+:)?s\d|ttl|_node_maintenance")
"""The IDs of the services and checks that operations change. Reads leave out all others."""
_VERBS = {"passing": "pass", "warning": "warn", "critical": "fail"}


class AgentClient:
    """A client of one agent. The modules of `checkers.agent` describe its operations."""

    def __init__(self, test: Test, cluster: Cluster, node: str) -> None:
        self._test, self._cluster, self._node = test, cluster, node
        self._api = ConsulApi(test, cluster, node)
        self.close = self._api.close

    async def invoke(self, operation: Operation) -> Any:
        api, key, value = self._api, str(operation.key), operation.value
        match operation.f:
            case "read-agent":
                services, checks = await api.call("GET agent/services"), await api.call("GET agent/checks")
                return _summarize_node(services.values(), checks.values(), ("Notes", "Status", "Output"))
            case "read-catalog":
                name = await self._fetch_node_name()
                node = await api.call(f"GET catalog/node/{name}?consistent")
                checks = await api.call(f"GET health/node/{name}?consistent")
                return _summarize_node(node["Services"].values() if node else (), checks, ("Notes", "Status"))
            case "view":
                is_dns = value["via"] == "dns"
                if is_dns:  # so that DNS is also asked during an outage, in which the listing fails
                    await self._resolve(key, value)
                first, instances = await self._list_instances(key)
                shown = await (
                    self._resolve(key, value) if is_dns else self._fetch_list(key, value, instances)
                )
                second, again = await self._list_instances(key)
                return {
                    "instances": instances,
                    "shown": shown,
                    "indexes": [first, second],
                    "changed": instances != again,
                }
            case "example":
                run = ExampleRun(self._test, self._cluster, self._node, await self._fetch_node_name(), value)
                return await run.perform(EXAMPLES[key])
            case "tamper":
                await self._tamper(key, value)
                return True
        response = await api.send(*_build_change(operation.f, key, value))
        return response.status != 404 and check_response(response).status == 200

    async def _fetch_node_name(self) -> str:
        """Return the agent's name, which a membership fault may have changed."""
        return str((await self._api.call("GET agent/self"))["Config"]["NodeName"])

    async def _tamper(self, service_id: str, how: str) -> None:
        node = {"Node": await self._fetch_node_name()}
        kept = {"Address": self._cluster.address(self._node), "SkipNodeUpdate": True}
        changes: dict[str, tuple[str, dict[str, Any]]] = {
            "add-service": ("register", {**kept, "Service": {"ID": service_id, "Service": "web", "Port": 1}}),
            "add-check": (
                "register",
                {**kept, "Check": {"CheckID": "ttl", "Name": "x", "Status": "warning"}},
            ),
            "remove-service": ("deregister", {"ServiceID": service_id}),
            "remove-check": ("deregister", {"CheckID": f"ttl:{service_id}"}),
        }
        verb, change = changes[how]
        await self._api.call(f"PUT catalog/{verb}", node | change)

    async def _list_instances(self, service: str) -> tuple[int, list[dict[str, Any]]]:
        response = check_response(await self._api.send(f"GET health/service/{service}?stale"))
        return int(response.headers["x-consul-index"]), [
            {
                "Node": one["Node"]["Node"],
                "NodeAddress": one["Node"]["Address"],
                "Rack": (one["Node"]["Meta"] or {}).get("rack"),
                "ID": one["Service"]["ID"],
                **_summarize_service(one["Service"]),
                "Checks": {check["CheckID"]: check["Status"] for check in one["Checks"]},
            }
            for one in decode_body(response)
        ]

    async def _resolve(self, service: str, view: Mapping[str, Any]) -> list[str]:
        plain = ".".join([*view["tags"], service, "service"])
        name = {
            "plain": plain,
            "upper-case": plain.upper(),
            "datacenter": f"{plain}.dc1",
            "rfc2782": f"_{service}._{''.join(view['tags']) or 'tcp'}.service",
        }[view["form"]]
        shown = await resolve_name(self._cluster, self._node, f"{name}.{view['domain']}", view["type"])
        if "SERVFAIL" in shown:
            raise Refused("SERVFAIL")
        return shown

    async def _fetch_list(self, service: str, view: Mapping[str, Any], instances: Iterable[Any]) -> list[str]:
        parameters = {
            "tag": view.get("tags"),
            "passing": view.get("passing"),
            "node-meta": "rack" in view and f"rack:{view['rack']}",
            "filter": "filter" in view and _format_filter(view["filter"]),
        }
        query = "?stale&" + urlencode({name: one for name, one in parameters.items() if one}, doseq=True)
        match view["via"]:
            case "tags":
                tags = await self._api.call(f"GET catalog/services{query}")
                return ["listed", *tags[service]] if service in tags else []
            case "health":
                rows = await self._api.call(f"GET health/service/{service}{query}")
                line = "{Node[Node]} {Service[ID]} {Service[Address]}:{Service[Port]}"
            case "catalog":
                rows = await self._api.call(f"GET catalog/service/{service}{query}")
                line = "{Node} {ServiceID} {ServiceAddress}:{ServicePort}"
            case "checks":
                rows = await self._api.call(f"GET health/checks/{service}{query}")
                line = "{Node} {CheckID} {Status}"
            case _:
                own = {(one["Node"], one["ID"]) for one in instances}
                checks = await self._api.call(f"GET health/state/{view['state']}{query}")
                rows = [one for one in checks if (one["Node"], one["ServiceID"]) in own]
                line = "{Node} {CheckID} {Status}"
        return [line.format_map(row) for row in rows]


def _build_change(f: str, key: str, value: Any) -> tuple[str, Any]:
    """Return the request and the body of an operation that changes a service or a check."""
    service_id = get_service_of_check(key)
    match f:
        case "register":
            checks = [{"CheckID": id_, **_define_check(check)} for id_, check in value["checks"].items()]
            query = "?replace-existing-checks=true" if value["replace"] else ""
            return f"PUT agent/service/register{query}", {"ID": key, **value["service"], "Checks": checks}
        case "deregister":
            return f"PUT agent/service/deregister/{key}", b""
        case "add-check":
            return "PUT agent/check/register", {"Name": key, "ServiceID": service_id, **_define_check(value)}
        case "remove-check":
            return f"PUT agent/check/deregister/{key}", b""
        case "update" if value["output"] < "8":  # the random output chooses between two equivalent endpoints
            return f"PUT agent/check/update/{key}", {"Status": value["status"], "Output": value["output"]}
        case "update":
            return f"PUT agent/check/{_VERBS[value['status']]}/{key}?note={value['output']}", b""
        case "maintain":
            path = f"service/maintenance/{service_id}" if service_id else "maintenance"
            return f"PUT agent/{path}?enable={value}&reason={MAINTENANCE_CHECK['notes']}", b""
    raise ValueError(f"no such operation on an agent: {f}")


def _define_check(check: Mapping[str, Any]) -> dict[str, Any]:
    definition = {"Notes": check["notes"], "Status": check["status"]}
    if check.get("reap"):
        definition["DeregisterCriticalServiceAfter"] = f"{REAP_SECONDS}s"
    if "ttl" in check:
        return definition | {"TTL": f"{check['ttl']}s"}
    port = HTTP_PORT if check["finds"] == "passing" else CLOSED_PORT
    return definition | {"TCP": f"127.0.0.1:{port}", "Interval": f"{CHECK_INTERVAL}s"}


def _summarize_service(service: Mapping[str, Any]) -> dict[str, Any]:
    same = {name: service.get(name) for name in ("Address", "Port", "Weights")}
    return {"Name": service["Service"], "Tags": service["Tags"] or [], "Meta": service["Meta"] or {}, **same}


def _summarize_node(
    services: Iterable[Any], checks: Iterable[Any], fields: tuple[str, ...]
) -> dict[str, Any]:
    return {
        "services": {
            one["ID"]: _summarize_service(one) for one in services if _DRAWN_ID.fullmatch(one["ID"])
        },
        "checks": {
            one["CheckID"]: {name.lower(): one[name] for name in fields}
            | {"service": [one["ServiceName"], one["ServiceTags"] or []]}
            for one in checks
            if _DRAWN_ID.fullmatch(one["CheckID"])
        },
    }


def _format_filter(expression: Any, outer: str = "or") -> str:
    """Format a filter with only the parentheses that it needs as an operand of the operator `outer`."""
    if isinstance(expression, str):
        return expression
    operator, *operands = expression
    parts = [_format_filter(operand, operator) for operand in operands]
    text = f"not {parts[0]}" if operator == "not" else f" {operator} ".join(parts)
    precedence = ("or", "and", "not").index
    return f"({text})" if precedence(operator) < precedence(outer) else text
