"""Draws the operations of the `agent` workload. They share a few names, so that they often collide."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from random import Random
from typing import Any

from splitbrain.checkers.agent.views import COMPARISONS, VIAS
from splitbrain.harness.generator import Operation

CHANGES = {
    "register": 14,
    "deregister": 3,
    "add-check": 5,
    "remove-check": 3,
    "update": 9,
    "maintain": 4,
    "tamper": 1,
}
LOCAL_READS = {"read-agent": 25, "view": 30}
READS = LOCAL_READS | {"read-catalog": 25}

SERVICE_IDS = ("s0", "s1", "s2")
DNS_TTLS = {"web": 5, "db": 9}
"""The services' names, with the TTLs that `consul_fixtures` configures for them."""
STATUSES = ("passing", "passing", "passing", "warning", "warning", "critical")
TTL_SECONDS = (1, 3, 3600, 3600)
TAMPERINGS = ("add-service", "add-check", "remove-service", "remove-check")

FIELDS: Mapping[str, Sequence[Any]] = {
    "Name": tuple(DNS_TTLS),
    "Tags": (["a"], [], ["b"], ["a", "b"], ["ab"]),
    "Address": ("", "192.0.2.1", "192.0.2.2", "2001:db8::1", "host.invalid"),
    "Port": (80, 8, 65535),
    "Meta": ({}, {"v": "1.5"}, {"v": "2"}),
    "Weights": ({"Passing": 3, "Warning": 2}, {"Passing": 3, "Warning": 0}, {"Passing": 1, "Warning": 2}),
}
"""The values of each field of a service. The first is the usual one, so that two registrations often differ
in a single field."""


def draw_operation(random: Random, weights: Mapping[str, float]) -> Operation:
    """Draw an operation, whose function is one of `weights`."""
    (f,) = random.choices(list(weights), list(weights.values()))
    service_id = random.choice(SERVICE_IDS)
    suffix = "" if random.random() < 0.12 else f":{service_id}"
    kind = "tcp" if suffix and random.random() < 0.2 else "ttl"
    match f:
        case "register":
            service = {
                name: random.choice(one) if random.random() < 0.5 else one[0] for name, one in FIELDS.items()
            }
            checks = {f"{kind}:{service_id}": _draw_check(random, kind)} if random.random() < 0.5 else {}
            return Operation(
                f, {"service": service, "checks": checks, "replace": random.random() < 0.4}, service_id
            )
        case "deregister":
            return Operation(f, None, service_id)
        case "add-check":
            return Operation(f, _draw_check(random, kind), kind + suffix)
        case "remove-check":
            return Operation(f, None, kind + suffix)
        case "update":
            return Operation(
                f, {"status": random.choice(STATUSES), "output": _draw_text(random)}, f"ttl{suffix}"
            )
        case "maintain":
            return Operation(
                f, random.random() < 0.4, f"_{'service' if suffix else 'node'}_maintenance{suffix}"
            )
        case "tamper":
            return Operation(f, random.choice(TAMPERINGS), service_id)
        case "view":
            return Operation(f, _draw_view(random), random.choice(("web", *DNS_TTLS)))
    return Operation(f)


def list_reaping_operations(time: int) -> list[Operation]:
    """Return the registrations of a service that stays critical until it is reaped, and one that recovers."""
    service = {name: values[0] for name, values in FIELDS.items()}

    def register(service_id: str, ttl: int) -> Operation:
        checks = {f"ttl:{service_id}": {"notes": str(time), "status": "passing", "ttl": ttl, "reap": True}}
        return Operation(
            "register", {"service": service, "checks": checks, "replace": False}, service_id, time=time
        )

    updates = [
        Operation("update", {"status": one, "output": one}, "ttl:s9") for one in ("critical", "warning")
    ]
    return [register("s8", 3), register("s9", 3600), *updates]


def _draw_text(random: Random) -> str:
    return f"{random.getrandbits(48):x}"


def _draw_check(random: Random, kind: str) -> dict[str, Any]:
    check = {"notes": _draw_text(random), "status": random.choice(STATUSES)}
    if kind == "ttl":
        return {**check, "ttl": random.choice(TTL_SECONDS)}
    return {**check, "finds": random.choice(("passing", "critical"))}


def _draw_view(random: Random) -> dict[str, Any]:
    via = random.choice(("dns", "dns", "dns", "health", "health", *VIAS))
    tags = random.sample(("a", "b"), random.choice((0, 0, 0, 1, 1, 2)))
    if via == "dns":
        return {
            "via": via,
            "type": random.choice(("A", "A", "AAAA", "ANY", "SRV", "SRV", "SRV")),
            "tags": tags[:1],
            "form": random.choice(("plain", "upper-case", "datacenter", "rfc2782")),
            "domain": random.choice(("consul", "test")),
        }
    view: dict[str, Any] = {"via": via}
    if via == "health" and random.random() < 0.6:
        view["filter"] = _draw_filter(random, 2)
    elif via in ("health", "catalog"):
        view |= {"tags": tags, "passing": via == "health" and random.random() < 0.6}
    elif via == "state":
        view["state"] = random.choice(("any", "passing", "warning", "critical"))
    if random.random() < 0.2:
        view["rack"] = random.choice(("r0", "r1"))
    return view


def _draw_filter(random: Random, depth: int) -> Any:
    if not depth or random.random() < 0.3:
        return random.choice(list(COMPARISONS))
    operator = random.choice(("and", "or", "not"))
    return [operator, *(_draw_filter(random, depth - 1) for _ in range(1 if operator == "not" else 2))]
