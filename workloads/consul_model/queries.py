"""Prepared queries and DNS.

Source: Consul 1.15's documentation, api-docs/query and docs/services/discovery.
"""

from __future__ import annotations

import re
from typing import Any

from splitbrain.checkers.state_machine.machine import Draw, rule
from splitbrain.workloads.consul_model.catalog import CHECK_IDS, RACKS, TAGS
from splitbrain.workloads.consul_model.discovery import Discovery, is_healthy
from splitbrain.workloads.consul_model.sessions import draw_session_id
from splitbrain.workloads.consul_model.state import (
    NODES,
    NOT_FOUND,
    QUERIES,
    SERVICES,
    Row,
    draw_id,
    draw_some,
    require,
)

_LOOKUPS = (*QUERIES, "@q-db", "@q-web-blue", "@rweb")
_TEMPLATES: tuple[tuple[Row, Row], ...] = (
    ({}, {}),
    ({}, {"Service": "@${name.suffix}"}),
    (
        {"Regexp": "^@q-([a-z]+)-?([a-z]*)$", "RemoveEmptyTags": True},
        {"Service": "@${match(1)}", "Tags": ["${match(2)}"]},
    ),
)


def _draw_query_id(draw: Draw) -> str:
    return draw_id(draw, "query", draw.model.queries)


def _draw_query(draw: Draw) -> Row:
    selection = {
        "Service": "" if draw.flip(0.03) else draw.pick((SERVICES[0], *SERVICES)),
        **draw_some(draw, 0.3, OnlyPassing=(True,), IgnoreCheckIDs=tuple([one] for one in CHECK_IDS)),
        **draw_some(draw, 0.3, Tags=(["blue"], ["!blue"], ["blue", "!green"], list(TAGS))),
        **draw_some(draw, 0.15, NodeMeta=RACKS, ServiceMeta=({"stage": "live"},)),
    }
    session = draw_session_id(draw) if draw.flip(0.3) else ""
    query = {"Name": draw.pick(QUERIES), "Session": session, "Service": selection}
    if draw.flip(0.4):
        template, variables = draw.pick(_TEMPLATES)
        query |= {"Template": {"Type": "name_prefix_match", **template}, "Service": selection | variables}
    if draw.flip(len(draw.model.queries) / 4):
        return {"alias": _draw_query_id(draw), "query": query}
    return {"alias": f"#query-{draw.number}", "is_new": True, "query": query}


def _draw_lookup(draw: Draw) -> str:
    return str(draw.pick(draw.model.queries)) if draw.flip(0.2) else _draw_name(draw)


def _draw_name(draw: Draw) -> str:
    return str(draw.pick((draw.pick(draw.model.queries.values())["Name"], draw.pick(_LOOKUPS))))


class Queries(Discovery):
    """The rules for /v1/query and DNS."""

    @rule(_draw_query, weight=3)
    def put_query(self, alias: str, query: Row, is_new: bool = False) -> Row:
        for one in query, self.queries.get(alias, query):
            self.authorize("write", "query", one["Name"])
        require(is_new or self.is_found(self.queries, alias))
        require(query["Service"]["Service"] and query["Session"] in ("", *self.sessions))
        require(all(other == alias or row["Name"] != query["Name"] for other, row in self.queries.items()))
        self.put_row(self.queries, alias, query, always=True)
        return {}

    @rule(alias=_draw_query_id, weight=0.7)
    def delete_query(self, alias: str) -> Row:
        require(self.is_found(self.queries, alias))
        if alias in self.queries:
            self.authorize("write", "query", self.queries[alias]["Name"])
            self.delete_by_id(self.queries, alias)
        return {}

    @rule(alias=_draw_query_id, read_only=True, weight=0.6)
    def get_query(self, alias: str) -> list[Row]:
        require(alias in self.queries, NOT_FOUND)
        self.authorize("read", "query", self.queries[alias]["Name"])
        return [self.queries[alias]]

    @rule(final=True, weight=0.8)
    def list_queries(self) -> list[Row]:
        return [row for row in self.queries.values() if self.is_allowed("read", "query", row["Name"])]

    @rule(name=_draw_lookup, read_only=True)
    def explain_query(self, name: str) -> Row:
        query = self._resolve_query(name)
        self.authorize("read", "query", query["Name"])
        return {"Query": query}

    @rule(name=_draw_lookup, read_only=True, weight=5)
    def execute_query(self, name: str) -> Row:
        selection = self._resolve_query(name)["Service"]
        tags, rack = selection.get("Tags", ()), selection.get("NodeMeta", {}).get("rack", "")
        instances = [
            one
            for one in self.list_instances(selection["Service"], rack=rack)
            if is_healthy(one, selection.get("OnlyPassing", False), selection.get("IgnoreCheckIDs", ()))
            and all((tag.lstrip("!") in one["Service"]["Tags"]) != tag.startswith("!") for tag in tags)
            and selection.get("ServiceMeta", {}).items() <= one["Service"].get("Meta", {}).items()
        ]
        return {"Service": selection["Service"], "Nodes": instances}

    def _resolve_query(self, name: str) -> Row:
        """Return the query with this ID or name, or else the template with the longest prefix of it."""
        if name in self.queries:
            require("Template" not in self.queries[name])
            return self.queries[name]
        matches = [
            row
            for row in self.queries.values()
            if name == row["Name"] or ("Template" in row and name.startswith(row["Name"]))
        ]
        require(matches, NOT_FOUND)
        query = max(matches, key=lambda row: len(row["Name"]))
        return _render_template(query, name) if "Template" in query else query

    @rule(service=SERVICES, tag=("", "", *TAGS), record_type=["A", "SRV"], read_only=True, weight=3)
    def resolve_service(self, service: str, tag: str, record_type: str) -> list[Any]:
        instances = self.list_instances(service, [tag] if tag else [])
        return _list_records([one for one in instances if is_healthy(one, only_passing=False)], record_type)

    @rule(name=_draw_name, record_type=["A", "SRV"], read_only=True, weight=2)
    def resolve_query(self, name: str, record_type: str) -> list[Any]:
        return _list_records(self.execute_query(name)["Nodes"], record_type)

    @rule(node=NODES, read_only=True, weight=0.5)
    def resolve_node(self, node: str) -> list[str]:
        require(node in self.nodes, NOT_FOUND)
        return [self.nodes[node]["Address"]]


def _render_template(query: Row, name: str) -> Row:
    match = re.search(query["Template"].get("Regexp", "()()"), name)
    variables = {f"match({group})": match[group] if match else "" for group in (1, 2)}
    variables["name.suffix"] = name.removeprefix(query["Name"])

    def render(text: str) -> str:
        return re.sub(r"\$\{(.*?)\}", lambda found: variables[found[1]], text)

    selection = query["Service"]
    tags = [tag for tag in map(render, selection.get("Tags", ())) if tag]
    return query | {"Service": selection | {"Service": render(selection["Service"]), "Tags": tags}}


def _list_records(instances: list[Row], record_type: str) -> list[str]:
    """Return the distinct addresses of the instances. For SRV records, they include the port."""
    require(instances, NOT_FOUND)
    places = (
        (one["Service"].get("Address") or one["Node"]["Address"], one["Service"]["Port"]) for one in instances
    )
    return sorted({address if record_type == "A" else f"{address}:{port}" for address, port in places})
