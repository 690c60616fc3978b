"""/v1/agent/service/ and /v1/agent/check/: the services and checks of the agent's own node.

An application registers with its local agent. `impl.server.local` then keeps the catalog in sync.

Deviations: there is no service mesh. A proxy is registered like any other service and gets no certificate,
and sidecars are refused. Only HTTP, TCP, script and TTL checks are supported; other kinds are refused.

Source: Consul, agent/agent_endpoint.go, agent/structs/check_type.go.
"""

from __future__ import annotations

import asyncio
import contextlib
import ipaddress
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any

import msgspec

from splitbrain.impl.acl.authority import Authorizer
from splitbrain.impl.acl.policy import Access
from splitbrain.impl.config import AgentConfig
from splitbrain.impl.features import catalog, maintenance
from splitbrain.impl.features.catalog import CRITICAL, PASSING, WARNING, Service
from splitbrain.impl.features.content_hash import compute_content_hash
from splitbrain.impl.features.feature import Feature
from splitbrain.impl.formats.durations import parse_duration
from splitbrain.impl.http import body
from splitbrain.impl.http.exchange import HttpExchange, Route
from splitbrain.impl.http.parameters import decode_url_path
from splitbrain.impl.http.response import TEXT, HttpError, Response
from splitbrain.impl.records import CheckSpec, make_service_or_check_key

READ, WRITE = Access.READ, Access.WRITE

SECOND_NS = 1_000_000_000
INTERVAL_NS_MIN = SECOND_NS
DEREGISTER_NS_MIN = 60 * SECOND_NS
"""The lower bound of `DeregisterCriticalServiceAfter`."""

MAINTENANCE = "maintenance"
SEVERITY = {PASSING: 200, WARNING: 429, CRITICAL: 503, MAINTENANCE: 503}
"""The HTTP status for each health status in /v1/agent/health/service/. A higher number is worse."""

Duration = str | int


class CheckDefinition(msgspec.Struct, frozen=True, rename="pascal"):
    """A check definition, from a request body or a configuration file."""

    id: str = ""
    check_id: str = ""
    name: str = ""
    notes: str = ""
    service_id: str = ""
    status: str = ""
    ttl: Duration = ""
    http: str = ""
    method: str = ""
    header: dict[str, tuple[str, ...]] = {}
    body: str = ""
    tcp: str = ""
    args: tuple[str, ...] = ()
    script_args: tuple[str, ...] = ()
    interval: Duration = ""
    timeout: Duration = ""
    success_before_passing: int = 0
    failures_before_warning: int = 0
    failures_before_critical: int = 0
    deregister_critical_service_after: Duration = ""
    output_max_size: int = 0
    udp: str = ""
    grpc: str = ""
    h2ping: str = ""
    os_service: str = ""
    docker_container_id: str = ""
    shell: str = ""
    alias_node: str = ""
    alias_service: str = ""
    tls_skip_verify: bool = False
    tls_server_name: str = ""
    grpc_use_tls: bool = False
    h2ping_use_tls: bool = False
    disable_redirects: bool = False
    token: str = ""
    namespace: str = ""
    partition: str = ""

    def to_check_spec(self, id_: str, name: str, service_id: str, *, scripts: bool) -> CheckSpec:
        """Convert the definition to a `CheckSpec`. Raises HttpError 400 if it is invalid.

        `id_` and `name` are used if the definition has none. `scripts` says whether script checks are
        allowed.
        """
        others = (
            self.udp,
            self.grpc,
            self.h2ping,
            self.os_service,
            self.docker_container_id,
            self.alias_node,
        )
        if any((*others, self.alias_service)):
            raise _make_invalid_check_error("this agent supports only HTTP, TCP, script and TTL checks")
        script = self.args or self.script_args
        if script and not scripts:
            raise _make_invalid_check_error(
                "a script check needs enable_script_checks, or enable_local_script_checks if it is in a "
                "configuration file"
            )
        if self.status not in ("", PASSING, WARNING, CRITICAL):
            raise HttpError(400, "Bad check status")
        ttl_ns, interval_ns = _parse_duration_ns(self.ttl), _parse_duration_ns(self.interval)
        if interval_ns and ttl_ns:
            raise _make_invalid_check_error("Interval and TTL exclude each other")
        if (script or self.http or self.tcp) and interval_ns <= 0:
            raise _make_invalid_check_error("a check that probes needs a positive Interval")
        if not (script or self.http or self.tcp) and ttl_ns <= 0:
            raise _make_invalid_check_error("a check without a probe needs a positive TTL")
        if self.tcp and not self.tcp.rpartition(":")[2].isdecimal():
            raise _make_invalid_check_error(f"{self.tcp!r} is not HOST:PORT")
        try:
            catalog.reject_names_with_nul(self.check_id, self.id, name, self.name)
        except catalog.InvalidChange as error:
            raise _make_invalid_check_error(str(error)) from None
        after_ns = _parse_duration_ns(self.deregister_critical_service_after)
        return CheckSpec(
            self.check_id or self.id or id_,
            self.name or name,
            self.notes,
            service_id,
            self.status or CRITICAL,
            ttl_ns,
            self.http,
            self.method or "GET",
            self.header,
            self.body,
            self.tcp,
            script,
            max(interval_ns, INTERVAL_NS_MIN) if interval_ns else 0,
            _parse_duration_ns(self.timeout),
            self.success_before_passing,
            self.failures_before_warning,
            self.failures_before_critical,
            max(after_ns, DEREGISTER_NS_MIN) if after_ns and service_id else 0,
            self.tls_skip_verify,
            self.tls_server_name,
            self.disable_redirects,
        )


class ServiceDefinition(msgspec.Struct, frozen=True, rename="pascal"):
    """A service definition, from a request body or a configuration file."""

    id: str = ""
    name: str = ""
    tags: tuple[str, ...] = ()
    address: str = ""
    port: int = 0
    meta: dict[str, str] = {}
    tagged_addresses: dict[str, catalog.AddressBody] = {}
    weights: catalog.WeightsBody = catalog.WeightsBody()
    enable_tag_override: bool = False
    check: CheckDefinition | None = None
    checks: tuple[CheckDefinition, ...] = ()
    kind: str = ""
    proxy: dict[str, Any] = {}
    connect: dict[str, Any] = {}
    socket_path: str = ""
    token: str = ""
    namespace: str = ""
    partition: str = ""

    def to_service(self, node: str) -> Service:
        """Convert the definition to a `Service` on `node`. Raises HttpError 400 if it is invalid."""
        if not self.name:
            raise HttpError(400, "Missing service name")
        if self.weights.passing < 1:
            raise HttpError(400, "Weights.Passing must be 1 or more")
        if self.weights.warning < 0:
            raise HttpError(400, "Weights.Warning cannot be negative")
        if max(self.weights.passing, self.weights.warning) > 65535:
            raise HttpError(400, "a weight is at most 65535")
        if any(name.lower().replace("_", "") == "sidecarservice" for name in self.connect):
            raise HttpError(400, "a sidecar needs a service mesh, which this agent does not have")
        given = catalog.ServiceBody(
            self.id or self.name,
            self.name,
            self.tags,
            self.address,
            self.port,
            self.meta,
            self._build_tagged_addresses(),
            self.weights,
            self.enable_tag_override,
            self.kind,
            self.proxy,
            self.connect,
            self.socket_path,
        )
        try:
            catalog.reject_names_with_nul(given.id, given.service)
            return given.to_row(node)
        except catalog.InvalidChange as error:
            raise HttpError(400, str(error)) from None

    def _build_tagged_addresses(self) -> dict[str, catalog.AddressBody]:
        """Return the tagged addresses, with the service's own IP address as the default for LAN and WAN."""
        try:
            version = ipaddress.ip_address(self.address).version
        except ValueError:  # a host name, or empty
            return self.tagged_addresses
        own = catalog.AddressBody(self.address, self.port)
        return {f"lan_ipv{version}": own, f"wan_ipv{version}": own, **self.tagged_addresses}

    def to_check_specs(self, *, scripts: bool) -> list[CheckSpec]:
        """Return the checks embedded in the service definition. Raises HttpError 400 if one is invalid."""
        given = [one for one in (*self.checks, self.check) if one not in (None, CheckDefinition())]
        id_ = self.id or self.name
        made = []
        for number, one in enumerate(given, 1):
            own = f"service:{id_}" if len(given) == 1 else f"service:{id_}:{number}"
            made.append(one.to_check_spec(own, f"Service '{self.name}' check", id_, scripts=scripts))
        return made


class CheckUpdateBody(msgspec.Struct, frozen=True, rename="pascal"):
    status: str = ""
    output: str = ""


def _make_invalid_check_error(why: str) -> HttpError:
    return HttpError(400, f"Invalid check: {why}")


def _parse_duration_ns(given: Duration) -> int:
    if isinstance(given, int):
        return given
    try:
        return parse_duration(given) if given else 0
    except ValueError as error:
        raise HttpError(400, f"Request decode failed: invalid duration: {error}") from None


_MESH_TABLES = {
    "connect": "native sidecar_service",
    "proxy": "destination_service_name destination_service_id local_service_address local_service_port "
    "local_service_socket_path mode transparent_proxy config upstreams mesh_gateway expose",
    "upstreams": "destination_type destination_namespace destination_partition destination_peer "
    "destination_name datacenter local_bind_address local_bind_port local_bind_socket_path "
    "local_bind_socket_mode config mesh_gateway",
    "mesh_gateway": "mode",
    "transparent_proxy": "outbound_listener_port dialed_directly",
    "expose": "checks port paths",
    "paths": "listener_port path protocol local_path_port",
}
"""The keys of a service's nested tables in a file (Consul: agent/config/config.go). They are only stored."""


def _check_mesh_table(table: str, given: Any) -> None:
    """Raise ValueError for an unknown key in the table, or in a list of such tables."""
    known = {key.replace("_", ""): key for key in _MESH_TABLES[table].split()}
    for entry in given if isinstance(given, list) else [given]:
        for name, value in entry.items() if isinstance(entry, dict) else ():
            if (key := known.get(name.lower().replace("_", ""))) is None:
                raise ValueError(f"{table}: unknown key {name!r}; there are {', '.join(known.values())}")
            if key in _MESH_TABLES:
                _check_mesh_table(key, value)


def add_service_and_check_definitions(
    config: AgentConfig, services: Sequence[Any], checks: Sequence[Any]
) -> AgentConfig:
    """Return `config` with the services and checks that the configuration files define.

    Raises ValueError, which names the invalid definition.
    """
    scripts = config.enable_local_script_checks
    made: dict[str, Service] = {}
    probes: list[CheckSpec] = []
    tokens: dict[str, str] = {}
    for number, given in enumerate(services, 1):
        with _prefix_definition_errors("services", number, given):
            one = body.convert_to_struct(given, ServiceDefinition)
            _check_mesh_table("connect", one.connect)
            _check_mesh_table("proxy", one.proxy)
            service = one.to_service(config.node_name)
            made[service.id] = service
            own = one.to_check_specs(scripts=scripts)
            probes += own
            tokens |= dict.fromkeys(
                [make_service_or_check_key(service), *map(make_service_or_check_key, own)], one.token
            )
    for number, given in enumerate(checks, 1):
        with _prefix_definition_errors("checks", number, given):
            check = body.convert_to_struct(given, CheckDefinition)
            if not check.name:
                raise ValueError("Missing check name")
            if check.service_id and check.service_id not in made:
                raise ValueError(f'ServiceID "{check.service_id}" is defined nowhere')
            probes.append(check.to_check_spec(check.name, check.name, check.service_id, scripts=scripts))
            tokens[make_service_or_check_key(probes[-1])] = check.token
    return replace(config, services=tuple(made.values()), checks=tuple(probes), definition_tokens=tokens)


@contextlib.contextmanager
def _prefix_definition_errors(key: str, position: int, definition: Any) -> Iterator[None]:
    """Re-raise a validation error as a ValueError that says which service or check definition is invalid.

    `key` is the configuration key that holds `definition`. The message starts with the key and the
    definition's name, as in "services: web: ...". A definition without a name is identified by its
    `position`.
    """
    try:
        yield
    except (HttpError, ValueError) as error:
        name = definition.get("name") if isinstance(definition, dict) else None
        which = f"{key}, number {position}" if name is None else f"{key}: {name}"
        raise ValueError(f"{which}: {error}") from None


# --- Services


async def _register_service(exchange: HttpExchange) -> Response:
    given = await body.read_json_body(exchange, ServiceDefinition)
    config = exchange.agent.config
    probes = given.to_check_specs(scripts=config.enable_script_checks)
    alone = exchange.parameters.get("replace-existing-checks", "false") in ("", "true")
    service = given.to_service(config.node_name)
    authority = await exchange.resolve_token()
    authority.require_access(WRITE, "service", service.name)
    _authorize_service_write(exchange, authority, service.id)
    token = given.token or exchange.client_supplied_token
    await exchange.agent.local.register_service(service, probes, token, alone=alone)
    return await _respond_after_catalog_sync(exchange)


def _authorize_service_write(exchange: HttpExchange, authority: Authorizer, id_: str) -> None:
    """Require write access to the local service with this id, if it exists. Raises PermissionDenied."""
    known = exchange.agent.local.services.get(id_)
    if known is not None:
        authority.require_access(WRITE, "service", known.name)


def _authorize_check_write(exchange: HttpExchange, authority: Authorizer, id_: str) -> None:
    """Raise PermissionDenied unless `authority` may change this agent's health check `id_`.

    A service's check needs write access to that service. Any other check needs write access to this node. A
    check that does not exist needs no permission.
    """
    known = exchange.agent.local.checks.get(id_)
    if known is not None and known.service_name:
        authority.require_access(WRITE, "service", known.service_name)
    elif known is not None:
        authority.require_access(WRITE, "node", exchange.agent.config.node_name)


async def _respond_after_catalog_sync(exchange: HttpExchange) -> Response:
    """Wait briefly for the change to reach the catalog, then return status 200."""
    await exchange.agent.local.wait_for_sync()
    return Response(200)


async def _deregister_service(exchange: HttpExchange) -> Response:
    id_ = decode_url_path(exchange.path)
    _authorize_service_write(exchange, await exchange.resolve_token(), id_)
    if not await exchange.agent.local.deregister_service(id_):
        raise _make_unknown_id_error("service", id_)
    return await _respond_after_catalog_sync(exchange)


def _make_unknown_id_error(what: str, id_: str) -> HttpError:
    quoted = msgspec.json.encode(id_).decode()
    # Clients match Consul's "Unknown ... ID".
    return HttpError(404, f"Unknown {what} ID {quoted}: this agent has none, and does not look up names")


def _service_to_json(exchange: HttpExchange, one: Service) -> dict[str, Any]:
    shown = catalog.service_to_json(one)
    for name in ("PeerName", "CreateIndex", "ModifyIndex"):
        del shown[name]
    if not one.kind:
        del shown["Proxy"]
    if not one.connect:
        del shown["Connect"]
    return {**shown, "Port": one.port, "Meta": one.meta, "Datacenter": exchange.agent.config.datacenter}


async def _list_services(exchange: HttpExchange) -> Response:
    shown = {id_: _service_to_json(exchange, one) for id_, one in exchange.agent.local.services.items()}
    wants = exchange.compile_filter(catalog.selectors.LOCAL_SERVICE)
    authority = await exchange.resolve_token()
    left = {id_: one for id_, one in shown.items() if wants(one)}
    seen = {id_: one for id_, one in left.items() if authority.is_allowed(READ, "service", one["Service"])}
    return exchange.respond_with_json(seen, *exchange.make_acl_filtered_header(len(left) - len(seen)))


async def _get_service(exchange: HttpExchange) -> Response:
    """Return a local service. With `?hash=`, block until its content hash differs or the wait time ends."""
    id_, known = decode_url_path(exchange.path), exchange.parameters.get("hash", "")
    options, limits = exchange.options, exchange.agent.config.http
    wait_ns = min(options.wait_ns or limits.default_wait_ns, limits.wait_ns_max)
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(wait_ns / 1e9):
            while known:
                change = exchange.agent.local.next_change
                if (
                    _add_content_hash(await _get_authorized_service_json(exchange, id_))["ContentHash"]
                    != known
                ):
                    break
                await exchange.await_while_connected(change.wait())
    shown = _add_content_hash(await _get_authorized_service_json(exchange, id_))
    return exchange.respond_with_json(shown, (b"x-consul-contenthash", shown["ContentHash"].encode()))


async def _get_authorized_service_json(exchange: HttpExchange, id_: str) -> dict[str, Any]:
    one = exchange.agent.local.services.get(id_)
    if one is None:
        raise HttpError(404, f"unknown service ID: {id_}")
    (await exchange.resolve_token()).require_access(READ, "service", one.name)
    return _service_to_json(exchange, one)


def _add_content_hash(service_json: dict[str, Any]) -> dict[str, Any]:
    return {**service_json, "ContentHash": compute_content_hash(service_json)}


async def _set_service_maintenance(exchange: HttpExchange) -> Response:
    id_ = decode_url_path(exchange.path)
    if not id_:
        raise HttpError(400, "Missing service ID")
    enable = _parse_enable_parameter(exchange)
    if id_ not in exchange.agent.local.services:
        raise _make_unknown_id_error("service", id_)
    _authorize_service_write(exchange, await exchange.resolve_token(), id_)
    return await _add_or_remove_maintenance_check(
        exchange,
        maintenance.build_service_maintenance_check(id_, exchange.parameters.get("reason", "")),
        enable,
    )


async def _set_node_maintenance(exchange: HttpExchange) -> Response:
    return await _add_or_remove_maintenance_check(
        exchange,
        maintenance.build_node_maintenance_check(exchange.parameters.get("reason", "")),
        _parse_enable_parameter(exchange),
    )


async def _add_or_remove_maintenance_check(
    exchange: HttpExchange, check: CheckSpec, enable: bool
) -> Response:
    local = exchange.agent.local
    if not enable:
        await local.remove_check(check.id)
    # If maintenance is already on, its first reason stays.
    elif check.id not in local.checks and not await local.add_check(check, exchange.client_supplied_token):
        raise _make_unknown_id_error("service", check.service_id)
    return await _respond_after_catalog_sync(exchange)


def _parse_enable_parameter(exchange: HttpExchange) -> bool:
    given = exchange.parameters.get("enable")
    if given is None:
        raise HttpError(400, "?enable is required")
    if given.lower() not in ("true", "false", "t", "f", "1", "0"):
        raise HttpError(400, f'?enable: "{given}" is neither true nor false')
    return given.lower() in ("true", "t", "1")


# --- Checks


async def _register_check(exchange: HttpExchange) -> Response:
    given = await body.read_json_body(exchange, CheckDefinition)
    if not given.name:
        raise HttpError(400, "Missing check name")
    known = exchange.agent.local
    scripts = exchange.agent.config.enable_script_checks
    probe = given.to_check_spec(given.name, given.name, given.service_id, scripts=scripts)
    if given.service_id and given.service_id not in known.services:
        raise HttpError(404, f'this agent has no service "{given.service_id}"')
    authority = await exchange.resolve_token()
    if probe.service_id:
        _authorize_service_write(exchange, authority, probe.service_id)
    else:
        authority.require_access(WRITE, "node", exchange.agent.config.node_name)
    _authorize_check_write(exchange, authority, probe.id)
    if not await known.add_check(probe, given.token or exchange.client_supplied_token):
        raise HttpError(404, f'this agent has no service "{given.service_id}"')
    return await _respond_after_catalog_sync(exchange)


async def _deregister_check(exchange: HttpExchange) -> Response:
    id_ = decode_url_path(exchange.path)
    _authorize_check_write(exchange, await exchange.resolve_token(), id_)
    if not await exchange.agent.local.remove_check(id_):
        raise _make_unknown_id_error("check", id_)
    return await _respond_after_catalog_sync(exchange)


async def _list_checks(exchange: HttpExchange) -> Response:
    shown = {id_: catalog.check_to_json(one) for id_, one in exchange.agent.local.checks.items()}
    wants, authority = exchange.compile_filter(catalog.selectors.CHECK), await exchange.resolve_token()
    left = {id_: one for id_, one in shown.items() if wants(one)}
    seen = {id_: one for id_, one in left.items() if _can_read_check(authority, one)}
    return exchange.respond_with_json(seen, *exchange.make_acl_filtered_header(len(left) - len(seen)))


def _can_read_check(authority: Authorizer, check: Mapping[str, Any]) -> bool:
    if check["ServiceName"]:
        return authority.is_allowed(READ, "service", check["ServiceName"])
    return authority.is_allowed(READ, "node", check["Node"])


async def _mark_check_passing(exchange: HttpExchange) -> Response:
    return await _set_ttl_check_status(exchange, PASSING, exchange.parameters.get("note", ""))


async def _mark_check_warning(exchange: HttpExchange) -> Response:
    return await _set_ttl_check_status(exchange, WARNING, exchange.parameters.get("note", ""))


async def _mark_check_critical(exchange: HttpExchange) -> Response:
    return await _set_ttl_check_status(exchange, CRITICAL, exchange.parameters.get("note", ""))


async def _update_check(exchange: HttpExchange) -> Response:
    given = await body.read_json_body(exchange, CheckUpdateBody)
    if given.status not in (PASSING, WARNING, CRITICAL):
        raise HttpError(400, f"Invalid check status: '{given.status}'")
    return await _set_ttl_check_status(exchange, given.status, given.output)


async def _set_ttl_check_status(exchange: HttpExchange, status: str, output: str) -> Response:
    id_ = decode_url_path(exchange.path)
    if id_ not in exchange.agent.local.checks:
        raise _make_unknown_id_error("check", id_)
    _authorize_check_write(exchange, await exchange.resolve_token(), id_)
    if not exchange.agent.local.update_ttl_check(id_, status, output):
        # Clients match Consul's "does not have associated TTL".
        raise HttpError(400, f'CheckID "{id_}" does not have associated TTL')
    return await _respond_after_catalog_sync(exchange)


# --- Local service health


async def _get_service_health_by_id(exchange: HttpExchange) -> Response:
    id_ = decode_url_path(exchange.path)
    one = exchange.agent.local.services.get(id_)
    if one is None:
        nothing = {"AggregatedStatus": CRITICAL, "Checks": None, "Service": None}
        return _make_health_response(exchange, 404, f"ServiceId {id_} not found", nothing)
    (await exchange.resolve_token()).require_access(READ, "service", one.name)
    status, shown = _aggregate_service_health(exchange, one)
    return _make_health_response(exchange, SEVERITY[status], status, shown)


async def _get_service_health_by_name(exchange: HttpExchange) -> Response:
    name = catalog.parse_name_from_path(exchange, "service")
    (await exchange.resolve_token()).require_access(READ, "service", name)
    found = [
        _aggregate_service_health(exchange, one)
        for one in exchange.agent.local.services.values()
        if one.name == name
    ]
    shown = [one for _, one in found]
    if not found:
        return _make_health_response(exchange, 404, f"ServiceName {name} Not Found", shown)
    worst = max((status for status, _ in found), key=SEVERITY.__getitem__)
    return _make_health_response(exchange, SEVERITY[worst], worst, shown)


def _make_health_response(exchange: HttpExchange, code: int, reason: str, json_body: object) -> Response:
    """Build the response of a health endpoint.

    `code` is the HTTP status; load balancers look at nothing else. The body is `json_body` as JSON, or
    `reason` if the client asked for plain text.
    """
    accepted = any(name == b"accept" and value.startswith(b"text/plain") for name, value in exchange.headers)
    why = (b"x-consul-reason", reason.encode())
    if (exchange.parameters.get("format") or ("text" if accepted else "json")) == "text":
        return Response(code, (TEXT, why), reason.encode())
    return exchange.respond_with_json(json_body, why)._replace(status=code)


def _aggregate_service_health(exchange: HttpExchange, one: Service) -> tuple[str, dict[str, Any]]:
    checks = [check for check in exchange.agent.local.checks.values() if check.service_id in ("", one.id)]
    status = max((check.status for check in checks), key=SEVERITY.__getitem__, default=PASSING)
    if any(check.id.startswith(maintenance.MAINTENANCE_IDS) for check in checks):
        status = MAINTENANCE
    return status, {
        "AggregatedStatus": status,
        "Service": _service_to_json(exchange, one),
        "Checks": [catalog.check_to_json(check) for check in checks],
    }


FEATURE = Feature(
    routes={
        "/v1/agent/services": Route(("GET",), _list_services),
        "/v1/agent/service/register": Route(("PUT",), _register_service),
        "/v1/agent/service/deregister/": Route(("PUT",), _deregister_service),
        "/v1/agent/service/maintenance/": Route(("PUT",), _set_service_maintenance),
        "/v1/agent/service/": Route(("GET",), _get_service),
        "/v1/agent/maintenance": Route(("PUT",), _set_node_maintenance),
        "/v1/agent/checks": Route(("GET",), _list_checks),
        "/v1/agent/check/register": Route(("PUT",), _register_check),
        "/v1/agent/check/deregister/": Route(("PUT",), _deregister_check),
        "/v1/agent/check/pass/": Route(("PUT",), _mark_check_passing),
        "/v1/agent/check/warn/": Route(("PUT",), _mark_check_warning),
        "/v1/agent/check/fail/": Route(("PUT",), _mark_check_critical),
        "/v1/agent/check/update/": Route(("PUT",), _update_check),
        "/v1/agent/health/service/id/": Route(("GET",), _get_service_health_by_id),
        "/v1/agent/health/service/name/": Route(("GET",), _get_service_health_by_name),
    }
)
