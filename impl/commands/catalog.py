"""`proconsul catalog`: list nodes, services and datacenters.

Source: Consul, command/catalog.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from splitbrain.impl.commands._base import Command, Flag, Given, complain, content, pairs, say, table
from splitbrain.impl.commands._client import HTTP_FLAGS, Client

NOTHING = "No nodes match the given query - try expanding your search."
NO_SERVICES = "No services match the given query - try expanding your search."

NODE_META = Flag("node-meta", "Only nodes with this metadata.", (), "key=value")


def _node_meta(given: Given) -> list[str]:
    return [f"{name}:{value}" for name, value in pairs(given["node-meta"], "node-meta").items()]


def _datacenters(given: Given) -> None:
    given.only(0)
    for name in Client(given).ask("GET", "/v1/catalog/datacenters"):
        say(name)


def _nodes(given: Given) -> None:
    given.only(0)
    query = {"near": given["near"] or None, "node-meta": _node_meta(given)}
    query["filter"] = content(given["filter"]).decode() if given["filter"] else None
    path = f"/v1/catalog/service/{given['service']}" if given["service"] else "/v1/catalog/nodes"
    nodes = Client(given).ask("GET", path, **query)
    if not nodes:
        complain(NOTHING)
        return
    detailed = given["detailed"]
    columns = ("Node", "ID", "Address", "DC", *(("TaggedAddresses", "Meta") if detailed else ()))
    say(table([columns, *(_node(node, detailed) for node in nodes)]))


def _node(node: Mapping[str, Any], detailed: bool) -> tuple[str, ...]:
    known = node["Node"], node["Address"], node["Datacenter"]
    if not detailed:
        return known[0], node["ID"].partition("-")[0], *known[1:]
    meta = node["NodeMeta"] if "NodeMeta" in node else node["Meta"]
    return known[0], node["ID"], *known[1:], _listed(node["TaggedAddresses"]), _listed(meta)


def _listed(texts: Mapping[str, str] | None) -> str:
    return ", ".join(f"{name}={value}" for name, value in sorted((texts or {}).items()))


def _services(given: Given) -> None:
    given.only(0)
    client, query = Client(given), {"node-meta": _node_meta(given)}
    services: dict[str, list[str]] = {}
    if given["node"]:
        found = client.ask("GET", f"/v1/catalog/node/{given['node']}", **query) or {"Services": {}}
        for one in found["Services"].values():
            services.setdefault(one["Service"], []).extend(one["Tags"] or ())
    else:
        services = client.ask("GET", "/v1/catalog/services", **query)
    if not services:
        complain(NO_SERVICES)
        return
    width = max(map(len, services)) + 6
    for name, tags in sorted(services.items()):
        say(f"{name:<{width}}{','.join(sorted(tags))}".rstrip() if given["tags"] else name)


COMMANDS = (
    Command("catalog", "List datacenters, nodes and services"),
    Command("catalog datacenters", "List all datacenters, the nearest first", _datacenters, flags=HTTP_FLAGS),
    Command(
        "catalog nodes",
        "List the nodes",
        _nodes,
        flags=(
            Flag("detailed", "Show whole ids, all addresses and meta data.", False),
            Flag("near", "Sort by distance from this node; _agent is the agent's own node.", value="node"),
            NODE_META,
            Flag("service", "Only nodes with this service.", value="name"),
            Flag("filter", "Only nodes that match this filter expression.", value="expression"),
            *HTTP_FLAGS,
        ),
    ),
    Command(
        "catalog services",
        "List the services",
        _services,
        flags=(
            Flag("node", "Only services on this node.", value="name"),
            NODE_META,
            Flag("tags", "Show the tags as well.", False),
            *HTTP_FLAGS,
        ),
    ),
)
