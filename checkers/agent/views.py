"""Views of a service: DNS, filters and the catalog's other endpoints agree with the list of its instances.

Operations
    view  service name, {"via": one of `VIAS`, and that view's options} -> {"instances", "shown", "indexes",
          "changed"}. The client lists the instances, requests the view, and lists them again, all with stale
          reads at one agent. It records both indexes, and whether the two lists differ.
Verifies
    that the instances do not change while their index stays, and that the view is then exactly what follows
    from them. A server answers from its own state, so this holds during faults too.
Does not verify
    the instances themselves; the order of results; views at a client agent before the cluster has settled,
    because it may ask different servers.
Algorithm and source
    The view is computed again. Consul: docs/services/discovery/dns-static-lookups, api-docs/health,
    api-docs/catalog, api-docs/features/filtering.
Complexity
    O(views x instances).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv6Address, ip_address
from typing import Any

from splitbrain.checkers._common.calls import Anomaly, Call
from splitbrain.checkers.agent._common import AnomalyChecker, Disturbances, get_span
from splitbrain.harness.history import History

Instance = Mapping[str, Any]
"""A service's definition, with "ID", "Node", "NodeAddress", "Rack" and the statuses of its "Checks"."""

VIAS = ("dns", "health", "catalog", "checks", "state", "tags")

COMPARISONS: Mapping[str, Callable[[Instance], bool]] = {
    "Service.Port == 80": lambda one: one["Port"] == 80,
    "Service.Port != 8": lambda one: one["Port"] != 8,
    '"a" in Service.Tags': lambda one: "a" in one["Tags"],
    "b not in Service.Tags": lambda one: "b" not in one["Tags"],
    "Service.Tags contains `b`": lambda one: "b" in one["Tags"],
    'Service.Meta not contains "v"': lambda one: "v" not in one["Meta"],
    "Service.Tags is empty": lambda one: not one["Tags"],
    "Service.Address is not empty": lambda one: bool(one["Address"]),
    'Node.Meta["rack"] == "r1"': lambda one: one["Rack"] == "r1",
    "Service.Meta.v == 1.5": lambda one: one["Meta"].get("v") == "1.5",
    'Service.ID matches "[01]$"': lambda one: one["ID"].endswith(("0", "1")),
    'Service.Address not matches "^192"': lambda one: not one["Address"].startswith("192"),
}
"""A filter is one of these comparisons, or a list of "not", "and" or "or" and its operands."""


@dataclass
class Views(AnomalyChecker):
    """Checks DNS answers and filtered lists against the instances that the same agent lists."""

    settle_seconds: float
    servers: Collection[str]
    only_passing: Collection[str]
    """The nodes whose DNS omits instances with a warning."""
    dns_ttls: Mapping[str, int]
    """The TTL of each service's records."""

    name = "views"
    function = "view"
    expected_counts = ("DNS answers", "lists")

    def find_anomalies(
        self, history: History, calls: Sequence[Call], counts: Counter[str]
    ) -> Iterator[Anomaly]:
        disturbances = Disturbances(history, self.settle_seconds)
        for call in calls:
            if call.begun.f != "view" or call.ended is None:
                continue
            node, query, result, span = (
                str(call.begun.node),
                call.begun.value,
                call.ended.value,
                get_span(call),
            )
            is_one_replica = node in self.servers and not span.overlaps_any(disturbances.list_restarts(node))
            if len(set(result["indexes"])) > 1 or not (is_one_replica or disturbances.is_settled(span)):
                continue
            if result["changed"]:
                yield Anomaly(
                    "unchanged index", f"{call} saw two states at index {result['indexes'][0]}", (call,)
                )
                continue
            instances = [one for one in result["instances"] if _is_selected(one, query)]
            if query["via"] == "dns":
                counts["DNS answers"] += 1
                omitted = {"critical", "warning"} if node in self.only_passing else {"critical"}
                healthy = [one for one in instances if omitted.isdisjoint(one["Checks"].values())]
                allowed = _list_dns_answers(healthy, query, self.dns_ttls[str(call.begun.key)])
            else:
                counts["lists"] += 1
                allowed = [_compute_list(instances, query)]
            if sorted(result["shown"]) not in map(sorted, allowed):
                view = f"{call} for {call.begun.key} with {query}"
                text = f"{view} showed {result['shown']}, not {sorted(allowed[0])}"
                yield Anomaly("wrong answer" if query["via"] == "dns" else "wrong list", text, (call,))


def _is_selected(instance: Instance, query: Mapping[str, Any]) -> bool:
    return (
        set(query.get("tags", ())) <= set(instance["Tags"])
        and query.get("rack") in (None, instance["Rack"])
        and (not query.get("passing") or set(instance["Checks"].values()) <= {"passing"})
        and ("filter" not in query or _evaluate_filter(query["filter"], instance))
    )


def _evaluate_filter(expression: Any, instance: Instance) -> bool:
    if isinstance(expression, str):
        return COMPARISONS[expression](instance)
    operator, *operands = expression
    values = [_evaluate_filter(operand, instance) for operand in operands]
    return {"and": all(values), "or": any(values), "not": not values[0]}[operator]


def _compute_list(instances: Sequence[Instance], query: Mapping[str, Any]) -> set[str]:
    if query["via"] == "tags":
        return {tag for one in instances for tag in ("listed", *one["Tags"])}
    if query["via"] in ("health", "catalog"):
        return {f"{one['Node']} {one['ID']} {one['Address']}:{one['Port']}" for one in instances}
    return {
        f"{one['Node']} {check_id} {status}"
        for one in instances
        for check_id, status in one["Checks"].items()
        if check_id.endswith(f":{one['ID']}") and query.get("state", "any") in ("any", status)
    }


def _list_dns_answers(instances: Sequence[Instance], query: Mapping[str, Any], ttl: int) -> list[set[str]]:
    """Return the correct responses, each as its code and its records. Additional records have their name."""
    if not instances:
        return [{"NXDOMAIN", "SOA"}]
    records, aliases = set(), set()
    for one in instances:
        address = one["Address"] or one["NodeAddress"]
        ip = _parse_ip(address)
        kind = "CNAME" if ip is None else "A" if ip.version == 4 else "AAAA"
        if query["type"] == "SRV":
            target = f"{address}."
            if ip is not None:
                host = f"{ip.packed.hex()}.addr" if one["Address"] else f"{one['Node']}.node"
                target = f"{host}.dc1.{query['domain']}."
                records.add(f"{target} {ttl} {kind} {ip}")
            weight = one["Weights"]["Warning" if "warning" in one["Checks"].values() else "Passing"]
            records.add(f"{ttl} SRV 1 {weight} {one['Port']} {target}")
        elif ip is None:
            aliases.add(f"{ttl} CNAME {address}.")
        elif query["type"] in (kind, "ANY"):
            records.add(f"{ttl} {kind} {ip}")
    # A name has at most one CNAME, and then no other record (RFC 1034, section 3.6.2).
    return [{"NOERROR", *records}] if records else [{"NOERROR", one} for one in sorted(aliases) or ["SOA"]]


def _parse_ip(address: str) -> IPv4Address | IPv6Address | None:
    try:
        return ip_address(address)
    except ValueError:
        return None
