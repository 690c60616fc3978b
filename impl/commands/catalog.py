"""`proconsul catalog`: list nodes, services and datacenters.

Source: Consul, command/catalog.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from splitbrain.impl.commands._base import (
    Arguments,
    Command,
    Flag,
    format_table,
    parse_key_value_pairs,
    print_error,
    print_line,
    read_data_argument,
)
from splitbrain.impl.commands._client import HTTP_FLAGS, Client

NOTHING = "no node matches"
NO_SERVICES = "no service matches"

NODE_META = Flag("node-meta", "Only nodes with this metadata.", (), "key=value")


def _make_node_meta_parameters(arguments: Arguments) -> list[str]:
    return [
        f"{name}:{value}"
        for name, value in parse_key_value_pairs(arguments["node-meta"], "node-meta").items()
    ]


def _list_datacenters(arguments: Arguments) -> None:
    arguments.require_positional_arguments(0)
    for name in Client(arguments).request_json("GET", "/v1/catalog/datacenters"):
        print_line(name)


def _list_nodes(arguments: Arguments) -> None:
    arguments.require_positional_arguments(0)
    query = {"near": arguments["near"] or None, "node-meta": _make_node_meta_parameters(arguments)}
    query["filter"] = read_data_argument(arguments["filter"]).decode() if arguments["filter"] else None
    path = f"/v1/catalog/service/{arguments['service']}" if arguments["service"] else "/v1/catalog/nodes"
    nodes = Client(arguments).request_json("GET", path, **query)
    if not nodes:
        print_error(NOTHING)
        return
    detailed = arguments["detailed"]
    columns = ("Node", "ID", "Address", "DC", *(("TaggedAddresses", "Meta") if detailed else ()))
    print_line(format_table([columns, *(_format_node_row(node, detailed) for node in nodes)]))


def _format_node_row(node: Mapping[str, Any], detailed: bool) -> tuple[str, ...]:
    known = node["Node"], node["Address"], node["Datacenter"]
    if not detailed:
        return known[0], node["ID"].partition("-")[0], *known[1:]
    meta = node["NodeMeta"] if "NodeMeta" in node else node["Meta"]
    return (
        known[0],
        node["ID"],
        *known[1:],
        _format_key_value_pairs(node["TaggedAddresses"]),
        _format_key_value_pairs(meta),
    )


def _format_key_value_pairs(texts: Mapping[str, str] | None) -> str:
    return ", ".join(f"{name}={value}" for name, value in sorted((texts or {}).items()))


def _list_services(arguments: Arguments) -> None:
    arguments.require_positional_arguments(0)
    client, query = Client(arguments), {"node-meta": _make_node_meta_parameters(arguments)}
    services: dict[str, list[str]] = {}
    if arguments["node"]:
        found = client.request_json("GET", f"/v1/catalog/node/{arguments['node']}", **query) or {
            "Services": {}
        }
        for one in found["Services"].values():
            services.setdefault(one["Service"], []).extend(one["Tags"] or ())
    else:
        services = client.request_json("GET", "/v1/catalog/services", **query)
    if not services:
        print_error(NO_SERVICES)
        return
    width = max(map(len, services)) + 6
    for name, tags in sorted(services.items()):
        print_line(f"{name:<{width}}{','.join(sorted(tags))}".rstrip() if arguments["tags"] else name)


COMMANDS = (
    Command("catalog", "List datacenters, nodes and services"),
    Command(
        "catalog datacenters", "List all datacenters, the nearest first", _list_datacenters, flags=HTTP_FLAGS
    ),
    Command(
        "catalog nodes",
        "List the nodes",
        _list_nodes,
        flags=(
            Flag("detailed", "Show full ids, all addresses and metadata.", False),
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
        _list_services,
        flags=(
            Flag("node", "Only services on this node.", value="name"),
            NODE_META,
            Flag("tags", "Show the tags as well.", False),
            *HTTP_FLAGS,
        ),
    ),
)
