"""Writes to the catalog: nodes, services and checks.

Source: Consul 1.15's documentation, api-docs/catalog.
"""

from __future__ import annotations

from collections.abc import Sequence

from splitbrain.checkers.state_machine.machine import Draw, rule
from splitbrain.workloads.consul_model.sessions import Sessions
from splitbrain.workloads.consul_model.state import NODES, SERVICES, Row, draw_some, draw_subset, require

SERVICE_IDS = ("s1", "s2")
CHECK_IDS = ("c1", "c2", "c3")
TAGS = ("blue", "green")
RACKS = ({"rack": "r1"}, {"rack": "r2"})


def draw_node(draw: Draw) -> Row:
    name = draw.pick(NODES)
    if (old := draw.model.nodes.get(name)) and draw.flip(0.7):
        return _get_node_fields(old)
    # With the ID of the other node, that node is renamed.
    owner = draw.pick(NODES) if draw.flip(0.2) else name
    return {
        "Node": name,
        "ID": f"#fixed-{owner[1:]}",
        "Address": f"192.0.2.{name[-1]}{draw.pick('12')}",
        **draw_some(draw, 0.6, Meta=RACKS),
    }


def _get_node_fields(node: Row) -> Row:
    return {name: node[name] for name in ("Node", "ID", "Address", "Meta") if name in node}


def draw_service(draw: Draw) -> Row:
    return {
        "ID": draw.pick(SERVICE_IDS),
        "Service": draw.pick((SERVICES[0], *SERVICES)),
        "Port": draw.pick((80, 81)),
        "Tags": draw_subset(draw, TAGS),
        **draw_some(draw, 0.3, Address=("192.0.2.100",), Meta=({"stage": "live"},)),
    }


def draw_check(draw: Draw, node: str) -> Row:
    services = SERVICE_IDS if draw.flip(0.1) else [id_ for at, id_ in draw.model.services if at == node]
    return {
        "Node": node,
        "CheckID": draw.pick(CHECK_IDS),
        "Name": "check",
        "Status": draw.pick(("passing", "passing", "warning", "critical")),
        "ServiceID": draw.pick(("", *services)),
        **draw_some(draw, 0.2, Output=("slow", "down")),
    }


def _draw_registration(draw: Draw) -> Row:
    node = draw_node(draw)
    return {
        "node": node,
        "checks": [draw_check(draw, node["Node"]) for _ in range(draw.pick((0, 1, 1, 2)))],
        **({"service": draw_service(draw)} if draw.flip(0.5) else {}),
        **draw_some(draw, 0.15, skip_node_update=(True,)),
    }


def _draw_deregistration(draw: Draw) -> Row:
    parts = {"service_id": draw.pick(SERVICE_IDS)}, {"check_id": draw.pick(CHECK_IDS)}
    return {"node": draw.pick(NODES), **({} if draw.flip(0.2) else draw.pick(parts))}


class Catalog(Sessions):
    """The rules that change the catalog."""

    @rule(_draw_registration, weight=14)
    def register(
        self, node: Row, checks: Sequence[Row], service: Row | None = None, skip_node_update: bool = False
    ) -> bool:
        name = node["Node"]
        if name not in self.nodes or not (skip_node_update or _get_node_fields(self.nodes[name]) == node):
            self.put_node(node)
        if service:
            self.put_service(name, service)
        for check in checks:
            self.put_check(check)
        return True

    @rule(_draw_deregistration, weight=2.5)
    def deregister(self, node: str, service_id: str = "", check_id: str = "") -> bool:
        if not self.is_allowed("write", "node", node):
            if check_id:
                require(name := self.checks.get((node, check_id), {}).get("ServiceName"))
                self.authorize("write", "service", str(name))
            else:
                self._authorize_owner(node, service_id)
        if service_id:
            self.delete_service(node, service_id)
        elif check_id:
            self.delete_check(node, check_id)
        else:
            self.delete_node(node)
        return True

    def _authorize_owner(self, node: str, service_id: str) -> None:
        """Require write access to a service, or to the node if `service_id` is empty."""
        if service_id:
            require((node, service_id) in self.services)
            self.authorize("write", "service", self.services[node, service_id]["Service"])
        else:
            self.authorize("write", "node", node)

    def put_node(self, node: Row) -> Row:
        self.authorize("write", "node", node["Node"])
        for name in [name for name, row in self.nodes.items() if row["ID"] == node["ID"]]:
            if name != node["Node"]:
                if self.is_consul:  # the renamed node keeps its CreateIndex
                    self.nodes[node["Node"]] = self.nodes[name]
                else:
                    self.authorize("write", "node", name)
                self.delete_node(name)
        return self.put_row(self.nodes, node["Node"], node)

    def put_service(self, node: str, service: Row) -> Row:
        for one in service, self.services.get((node, service["ID"]), service):
            self.authorize("write", "service", one["Service"])
        require(node in self.nodes)
        row = self.put_row(self.services, (node, service["ID"]), service)
        if not self.is_consul:
            for check in self.list_checks_of(node, service["ID"]):
                self._store_check(check)
        return row

    def put_check(self, check: Row) -> Row:
        node, id_ = check["Node"], check["CheckID"]
        self._authorize_owner(node, check["ServiceID"])
        if (node, id_) in self.checks and not self.is_consul:
            self._authorize_owner(node, self.checks[node, id_]["ServiceID"])
        require(node in self.nodes)
        if check["Status"] == "critical":
            self.end_sessions(node, id_)
        return self._store_check(check)

    def _store_check(self, check: Row) -> Row:
        service = self.services.get((check["Node"], check["ServiceID"]), {})
        copied = {"ServiceName": service.get("Service", ""), "ServiceTags": service.get("Tags", [])}
        return self.put_row(self.checks, (check["Node"], check["CheckID"]), check | copied)

    def delete_node(self, node: str) -> None:
        self.nodes.pop(node, None)
        self.services = {key: row for key, row in self.services.items() if key[0] != node}
        self.checks = {key: row for key, row in self.checks.items() if key[0] != node}
        self.end_sessions(node)

    def delete_service(self, node: str, id_: str) -> None:
        self.services.pop((node, id_), None)
        for check in self.list_checks_of(node, id_):
            self.delete_check(node, check["CheckID"])

    def delete_check(self, node: str, id_: str) -> None:
        self.checks.pop((node, id_), None)
        self.end_sessions(node, id_)

    def list_checks_of(self, node: str, *service_ids: str) -> list[Row]:
        """Return the checks of some services of a node. The ID "" stands for the node itself."""
        return [
            row for row in self.checks.values() if row["Node"] == node and row["ServiceID"] in service_ids
        ]
