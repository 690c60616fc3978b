"""Value types that the configuration, the HTTP layer, the features and the server share.

They are stored and sent between agents. Add a field only at the end, and with a default.
"""

from __future__ import annotations

from typing import Any

import msgspec

from splitbrain.impl.gossip import Coordinate

PASSING, WARNING, CRITICAL = "passing", "warning", "critical"


class Address(msgspec.Struct, frozen=True, array_like=True):
    """An additional address and port of a service, such as its WAN address (Consul: TaggedAddresses)."""

    address: str
    port: int


class Service(msgspec.Struct, frozen=True, array_like=True):
    """One instance of a service, on one node."""

    node: str
    id: str
    name: str
    tags: tuple[str, ...] = ()
    address: str = ""
    port: int = 0
    meta: dict[str, str] = {}
    tagged_addresses: dict[str, Address] = {}
    weight_passing: int = 1
    weight_warning: int = 1
    enable_tag_override: bool = False
    kind: str = ""
    """The kind of a proxy or gateway. Like `proxy` and `connect`, it is stored for clients to read back."""
    proxy: dict[str, Any] = {}
    connect: dict[str, Any] = {}
    socket_path: str = ""
    create_index: int = 0
    modify_index: int = 0


class Check(msgspec.Struct, frozen=True, array_like=True):
    """A health check of a node or service, with its latest result."""

    node: str
    id: str
    name: str = ""
    status: str = CRITICAL
    notes: str = ""
    output: str = ""
    service_id: str = ""
    """The id of the checked service; empty for a check of the node."""
    service_name: str = ""
    service_tags: tuple[str, ...] = ()
    type: str = ""
    interval: str = ""
    timeout: str = ""
    definition: dict[str, Any] = {}
    create_index: int = 0
    modify_index: int = 0


class CheckSpec(msgspec.Struct, frozen=True):
    """The definition of a health check that an agent runs."""

    id: str
    name: str
    notes: str = ""
    service_id: str = ""
    status: str = CRITICAL
    """The initial status, until the first result."""
    ttl_ns: int = 0
    http: str = ""
    method: str = "GET"
    header: dict[str, tuple[str, ...]] = {}
    body: str = ""
    tcp: str = ""
    script: tuple[str, ...] = ()
    interval_ns: int = 0
    timeout_ns: int = 0
    successes_before_passing: int = 0
    failures_before_warning: int = 0
    failures_before_critical: int = 0
    deregister_after_ns: int = 0
    """How long the check may be critical before its service is deregistered; 0 means never."""
    tls_skip_verify: bool = False
    tls_server_name: str = ""
    disable_redirects: bool = False

    @property
    def type(self) -> str:
        kinds = {"http": self.http, "tcp": self.tcp, "script": self.script, "ttl": self.ttl_ns}
        return next((kind for kind, given in kinds.items() if given), "maintenance")


def make_service_or_check_key(row: Service | Check | CheckSpec) -> str:
    """Return "service/<id>" or "check/<id>", a key that tells a service from a check with the same id."""
    return f"{'service' if isinstance(row, Service) else 'check'}/{row.id}"


class NodeCoordinate(msgspec.Struct, frozen=True, array_like=True):
    """The network coordinate that a node has reported."""

    node: str
    coordinate: Coordinate


class Event(msgspec.Struct, frozen=True, omit_defaults=True):
    """A user event (as fired by `consul event`), in the form in which it is gossiped. The fields are the same
    as Consul's."""

    id: str = msgspec.field(name="ID")
    name: str = msgspec.field(name="n")
    payload: bytes = msgspec.field(name="p", default=b"")
    node: str = msgspec.field(name="nf", default="")
    """A regular expression that selects the target nodes by name. `service` and `tag` filter likewise."""
    service: str = msgspec.field(name="sf", default="")
    tag: str = msgspec.field(name="tf", default="")
    version: int = msgspec.field(name="v", default=0)
