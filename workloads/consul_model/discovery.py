"""Reads of the catalog and of its health.

Source: Consul 1.15's documentation, api-docs/catalog, api-docs/health and api-docs/features/filtering.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Any

from splitbrain.checkers.state_machine.machine import Draw, rule
from splitbrain.workloads.consul_model.catalog import TAGS, Catalog
from splitbrain.workloads.consul_model.state import INDEXES, NODES, SERVICES, Row, draw_some

_FILTERS: Mapping[str, Callable[[Row], bool]] = {
    "Service.Port == 80": lambda one: one["Service"]["Port"] == 80,
    "blue in Service.Tags and Service.ID != s1": lambda one: (
        "blue" in one["Service"]["Tags"] and one["Service"]["ID"] != "s1"
    ),
    "Service.Tags is empty or not (rack in Node.Meta)": lambda one: (
        not one["Service"]["Tags"] or "Meta" not in one["Node"]
    ),
    "Node.Address matches `1$`": lambda one: one["Node"]["Address"].endswith("1"),
    "Checks.Status == warning": lambda one: any(check["Status"] == "warning" for check in one["Checks"]),
}


def _draw_rack(draw: Draw) -> Row:
    return draw_some(draw, 0.2, rack=("r1", "r2"))


def _draw_selection(draw: Draw) -> Row:
    tags = draw_some(draw, 0.25, tags=([TAGS[0]], [TAGS[1]], list(TAGS)))
    return {"service": draw.pick(SERVICES), **tags, **_draw_rack(draw)}


def is_healthy(instance: Row, only_passing: bool, ignored: Collection[str] = ()) -> bool:
    statuses = {one["Status"] for one in instance["Checks"] if one["CheckID"] not in ignored}
    return statuses <= ({"passing"} if only_passing else {"passing", "warning"})


class Discovery(Catalog):
    """The rules that read /v1/catalog and /v1/health."""

    def list_instances(self, service: str, tags: Sequence[str] = (), rack: str = "") -> list[Row]:
        """Return the instances of a service that the caller may read, each with its node and checks."""
        return [
            {"Node": self.nodes[node], "Service": row, "Checks": self.list_checks_of(node, "", id_)}
            for (node, id_), row in self.services.items()
            if row["Service"] == service
            and {*tags} <= {*row["Tags"]}
            and self._is_in_rack(node, rack)
            and self.may_read(node, service)
        ]

    def may_read(self, node: str, service: str = "") -> bool:
        """Return whether the caller may read the node, and the service if there is one."""
        return self.is_allowed("read", "node", node) and (
            not service or self.is_allowed("read", "service", service)
        )

    def _is_in_rack(self, node: str, rack: str) -> bool:
        return rack in ("", self.nodes[node].get("Meta", {}).get("rack"))

    @rule(_draw_rack, final=True)
    def list_nodes(self, rack: str = "") -> list[Row]:
        return [
            row for node, row in self.nodes.items() if self._is_in_rack(node, rack) and self.may_read(node)
        ]

    @rule(_draw_rack, final=True, weight=1.5)
    def list_services(self, rack: str = "") -> list[Row]:
        tags: dict[str, set[str]] = {}
        for (node, _), row in self.services.items():
            if self._is_in_rack(node, rack) and self.is_allowed("read", "service", row["Service"]):
                tags.setdefault(row["Service"], set()).update(row["Tags"])
        return [{"Service": name, "Tags": sorted(some)} for name, some in tags.items()]

    @rule(node=NODES, endpoint=["node", "node-services"], read_only=True, weight=2.5)
    def get_node(self, node: str, endpoint: str) -> Row:
        if node not in self.nodes or not self.may_read(node):
            return {}
        name = "ID" if self.is_consul and endpoint == "node" else "Service"
        services = (row for (at, _), row in self.services.items() if at == node)
        return {
            "Node": self.nodes[node],
            "Services": [s for s in services if self.may_read(node, s[name])],
        }

    @rule(_draw_selection, read_only=True, weight=2)
    def get_service(self, **selection: Any) -> list[Row]:
        def flatten(node: Row, service: Row) -> Row:
            fields = {
                f"Service{name}": service.get(name) for name in ("ID", "Tags", "Port", "Address", "Meta")
            }
            renamed = {"ServiceName": service["Service"], "NodeMeta": node.get("Meta"), "Meta": None}
            return node | fields | renamed | {name: service[name] for name in INDEXES}

        return [flatten(one["Node"], one["Service"]) for one in self.list_instances(**selection)]

    @rule(
        lambda draw: _draw_selection(draw) | draw_some(draw, 0.25, passing=(True,), where=(*_FILTERS,)),
        final=True,
        weight=5,
    )
    def get_service_health(
        self, service: str = SERVICES[0], passing: bool = False, where: str = "", **selection: Any
    ) -> list[Row]:
        return [
            one
            for one in self.list_instances(service, **selection)
            if (not passing or is_healthy(one, only_passing=True)) and (not where or _FILTERS[where](one))
        ]

    @rule(_draw_rack, status=["any", "any", "passing", "warning", "critical"], final=True, weight=2)
    def list_checks(self, status: str = "any", rack: str = "") -> list[Row]:
        return [
            row
            for (node, _), row in self.checks.items()
            if status in ("any", row["Status"])
            and self._is_in_rack(node, rack)
            and self.may_read(node, row["ServiceName"])
        ]

    @rule(node=NODES, read_only=True, weight=1.5)
    def list_node_checks(self, node: str) -> list[Row]:
        return [row for row in self.list_checks() if row["Node"] == node]

    @rule(_draw_rack, service=SERVICES, read_only=True, weight=1.5)
    def list_service_checks(self, service: str, rack: str = "") -> list[Row]:
        return [row for row in self.list_checks(rack=rack) if row["ServiceName"] == service]
