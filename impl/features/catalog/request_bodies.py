"""/v1/catalog/register and /v1/catalog/deregister: the request bodies and their handlers."""

from __future__ import annotations

from typing import Any
from uuid import UUID

import msgspec

from splitbrain.impl.features.catalog.changes import Deregister, InvalidChange, Register
from splitbrain.impl.features.catalog.rows import Node
from splitbrain.impl.http import body
from splitbrain.impl.http.exchange import HttpExchange, Route
from splitbrain.impl.http.response import Response
from splitbrain.impl.records import CRITICAL, Address, Check, Service
from splitbrain.impl.requests import RequestFailed

KINDS = ("", "connect-proxy", "mesh-gateway", "terminating-gateway", "ingress-gateway", "api-gateway")
"""The valid service kinds. An ordinary service has the kind ""."""

CHECKED_BY = ("HTTP", "TCP", "UDP", "GRPC", "TTL")
"""The keys of a check's definition that determine its type."""


class AddressBody(msgspec.Struct, frozen=True, rename="pascal"):
    address: str = ""
    port: int = 0


class WeightsBody(msgspec.Struct, frozen=True, rename="pascal"):
    passing: int = 1
    warning: int = 1


class ServiceBody(msgspec.Struct, frozen=True, rename="pascal"):
    """A service in the body of a catalog registration."""

    id: str = ""
    service: str = ""
    tags: tuple[str, ...] = ()
    address: str = ""
    port: int = 0
    meta: dict[str, str] = {}
    tagged_addresses: dict[str, AddressBody] = {}
    weights: WeightsBody = WeightsBody()
    enable_tag_override: bool = False
    kind: str = ""
    proxy: dict[str, Any] = {}
    connect: dict[str, Any] = {}
    socket_path: str = ""
    content_hash: str = ""
    peer_name: str = ""
    namespace: str = ""
    partition: str = ""
    datacenter: str = ""
    create_index: int = 0
    modify_index: int = 0

    def to_row(self, node: str) -> Service:
        """Convert the body to a `Service` on `node`. Raises InvalidChange if it is invalid."""
        if self.kind not in KINDS:
            raise InvalidChange(f"Invalid service kind {self.kind!r}: expected one of {', '.join(KINDS[1:])}")
        if not self.service:
            # The `model` workload matches Consul's "Must provide".
            raise InvalidChange("Must provide Service.Service together with Service.ID")
        if self.address in ("0.0.0.0", "::", "[::]"):
            raise InvalidChange("Invalid service address")
        return Service(
            node,
            self.id or self.service,
            self.service,
            self.tags,
            self.address,
            self.port,
            self.meta,
            {name: Address(one.address, one.port) for name, one in self.tagged_addresses.items()},
            self.weights.passing,
            self.weights.warning,
            self.enable_tag_override,
            self.kind,
            self.proxy,
            self.connect,
            self.socket_path,
        )


class CheckBody(msgspec.Struct, frozen=True, rename="pascal"):
    node: str = ""
    check_id: str = ""
    name: str = ""
    status: str = ""
    notes: str = ""
    output: str = ""
    service_id: str = ""
    service_name: str = ""
    service_tags: tuple[str, ...] = ()
    type: str = ""
    interval: str = ""
    timeout: str = ""
    exposed_port: int = 0
    definition: dict[str, Any] = {}
    peer_name: str = ""
    namespace: str = ""
    partition: str = ""
    create_index: int = 0
    modify_index: int = 0

    def to_row(self, node: str) -> Check:
        """Convert the body to a `Check` on `node`. Raises InvalidChange if it is invalid."""
        if self.node and self.node.lower() != node.lower():
            # The `model` workload matches Consul's "does not match node".
            raise InvalidChange(f'''the check's node "{self.node}" does not match node "{node}"''')
        if not self.check_id and not self.name:
            raise InvalidChange("Must provide CheckID or Name")
        return Check(
            node,
            self.check_id or self.name,
            self.name,
            self.status or CRITICAL,
            self.notes,
            self.output,
            self.service_id,
            type=self.type or next((kind for kind in CHECKED_BY if self.definition.get(kind)), "").lower(),
            interval=self.interval,
            timeout=self.timeout,
            definition=self.definition,
        )


class NodeBody(msgspec.Struct, frozen=True, rename="pascal"):
    """A node in the body of a transaction."""

    id: str = ""
    node: str = ""
    address: str = ""
    datacenter: str = ""
    tagged_addresses: dict[str, str] = {}
    meta: dict[str, str] = {}
    peer_name: str = ""
    partition: str = ""
    create_index: int = 0
    modify_index: int = 0

    def to_row(self) -> Node:
        """Convert the body to a `Node`. Raises InvalidChange if its name or id is invalid."""
        _validate_node_name_and_id(self.node, self.id)
        return Node(self.node, self.id.lower(), self.address, self.tagged_addresses, self.meta)


def _validate_node_name_and_id(name: str, id_: str) -> None:
    if not name:
        raise InvalidChange("Must provide node")
    if id_ and not _is_uuid(id_):
        why = "a UUID needs 36 characters" if len(id_) != 36 else "it is not a UUID"
        # The `model` workload matches Consul's "Bad node ID".
        raise InvalidChange(f"Bad node ID: {why}")


class RegistrationBody(msgspec.Struct, frozen=True, rename="pascal"):
    id: str = ""
    node: str = ""
    address: str = ""
    tagged_addresses: dict[str, str] = {}
    node_meta: dict[str, str] = {}
    service: ServiceBody | None = None
    check: CheckBody | None = None
    checks: tuple[CheckBody, ...] = ()
    skip_node_update: bool = False
    datacenter: str = ""
    peer_name: str = ""
    namespace: str = ""
    partition: str = ""

    def to_command(self) -> Register:
        """Convert the body to a `Register` command.

        Raises InvalidChange if the body is invalid. If it has several errors, the one raised is the one that
        Consul would report.
        """
        _validate_node_name_and_id(self.node, self.id)
        if not self.address and not self.skip_node_update:
            raise InvalidChange("Must provide Address, or set SkipNodeUpdate")
        node = Node(self.node, self.id.lower(), self.address, self.tagged_addresses, self.node_meta)
        services = () if self.service is None else (self.service.to_row(self.node),)
        checks = (*self.checks, *([self.check] if self.check is not None else []))
        return Register(node, services, tuple(one.to_row(self.node) for one in checks), self.skip_node_update)


class DeregistrationBody(msgspec.Struct, frozen=True, rename="pascal"):
    node: str = ""
    service_id: str = ""
    check_id: str = ""
    datacenter: str = ""
    address: str = ""
    peer_name: str = ""
    namespace: str = ""
    partition: str = ""


def _is_uuid(text: str) -> bool:
    try:
        return str(UUID(text)) == text.lower()
    except ValueError:
        return False


async def _handle_register(exchange: HttpExchange) -> Response:
    given = await body.read_json_body(exchange, RegistrationBody)
    try:
        failure = await exchange.apply_command(given.to_command(), given.datacenter)
    except InvalidChange as error:
        failure = str(error)
    if failure:
        raise RequestFailed(failure)
    return exchange.respond_with_json(True)


async def _handle_deregister(exchange: HttpExchange) -> Response:
    given = await body.read_json_body(exchange, DeregistrationBody)
    if not given.node:
        raise RequestFailed("Must provide node")
    command = Deregister(given.node, given.service_id, given.check_id)
    return exchange.respond_with_json(await exchange.apply_command(command, given.datacenter))


ROUTES = {
    "/v1/catalog/register": Route(("PUT",), _handle_register),
    "/v1/catalog/deregister": Route(("PUT",), _handle_deregister),
}
