"""The cluster's id and its autopilot configuration.

This module serves `/v1/operator/autopilot/configuration`; `impl.server.membership` acts on it.

Source: Consul, agent/operator_endpoint.go, agent/structs/autopilot.go.
"""

from __future__ import annotations

import msgspec

from splitbrain.impl.features.feature import Feature
from splitbrain.impl.formats.durations import format_duration, parse_duration
from splitbrain.impl.http import body
from splitbrain.impl.http.exchange import HttpExchange, Route
from splitbrain.impl.http.parameters import parse_unsigned
from splitbrain.impl.http.response import HttpError, Response
from splitbrain.impl.state import Command, Query, Store, TableSchema, Unsigned

MILLISECOND_NS = 1_000_000
SECOND_NS = 1000 * MILLISECOND_NS


class AutopilotConfig(msgspec.Struct, frozen=True):
    """The settings for promoting new servers and removing dead ones automatically."""

    cleanup_dead_servers: bool = True
    last_contact_threshold_ns: Unsigned = 200 * MILLISECOND_NS
    """The longest that a healthy server may go without contact with the leader."""
    max_trailing_logs: Unsigned = 250
    """The most log entries that a healthy server may lag behind."""
    min_quorum: Unsigned = 0
    """The number of voters below which dead servers are not removed."""
    server_stabilization_ns: Unsigned = 10 * SECOND_NS
    """How long a new server must be healthy before it becomes a voter."""


class ClusterSettings(msgspec.Struct, frozen=True):
    """The cluster's id and autopilot settings, stored as the only row of the `CLUSTER` table."""

    id: str = ""
    autopilot: AutopilotConfig = AutopilotConfig()
    modify_index: int = 0


CLUSTER = TableSchema("cluster", ClusterSettings, lambda row: "")


def get_cluster_settings(store: Store) -> ClusterSettings:
    """Return the cluster's id and autopilot settings. The id is empty until the first leader assigns one."""
    return store[CLUSTER].get("") or ClusterSettings()


class AssignClusterId(Command[bool], frozen=True, tag="name-cluster"):
    """A command that sets the cluster's id.

    An existing id is replaced only if the field `anew` is true. A server that never applies the replacement
    keeps the old id, and then counts as part of another cluster.
    """

    id: str
    server_stabilization_ns: Unsigned = AutopilotConfig().server_stabilization_ns
    anew: bool = False

    def apply(self, store: Store, index: int) -> bool:
        row = get_cluster_settings(store)
        if self.anew or not row.id:
            autopilot = row.autopilot
            if not row.id and not row.modify_index:  # otherwise autopilot is already configured
                autopilot = AutopilotConfig(server_stabilization_ns=self.server_stabilization_ns)
            store[CLUSTER].put(index, msgspec.structs.replace(row, id=self.id, autopilot=autopilot))
        return True


class ConfigureAutopilot(Command[bool], frozen=True, tag="autopilot"):
    """A command that sets the autopilot configuration, and returns whether it did.

    If the field `modify_index` is set, it must equal the index of the configuration's last change
    (compare-and-set).
    """

    autopilot: AutopilotConfig
    modify_index: Unsigned | None = None

    def apply(self, store: Store, index: int) -> bool:
        row = get_cluster_settings(store)
        if self.modify_index not in (None, row.modify_index):
            return False
        store[CLUSTER].put(index, msgspec.structs.replace(row, autopilot=self.autopilot, modify_index=index))
        return True


class GetClusterSettings(Query[ClusterSettings], frozen=True, tag="Operator.AutopilotGetConfiguration"):
    def execute(self, store: Store) -> tuple[int, ClusterSettings]:
        return store[CLUSTER].index, get_cluster_settings(store)


class _AutopilotJson(msgspec.Struct, frozen=True, rename="pascal"):
    """The autopilot configuration in the JSON format of Consul's HTTP API.

    A request that sets a redundancy zone tag or an upgrade version tag is refused.
    """

    cleanup_dead_servers: bool = True
    last_contact_threshold: str = "200ms"
    max_trailing_logs: Unsigned = 250
    min_quorum: Unsigned = 0
    server_stabilization_time: str = "10s"
    redundancy_zone_tag: str = ""
    disable_upgrade_migration: bool = False
    upgrade_version_tag: str = ""
    create_index: int = 0
    modify_index: int = 0


async def _handle_autopilot_config_request(exchange: HttpExchange) -> Response:
    if exchange.method == "GET":
        row = (await exchange.send_request(GetClusterSettings())).result
        autopilot = row.autopilot
        return exchange.respond_with_json(
            _AutopilotJson(
                autopilot.cleanup_dead_servers,
                format_duration(autopilot.last_contact_threshold_ns),
                autopilot.max_trailing_logs,
                autopilot.min_quorum,
                format_duration(autopilot.server_stabilization_ns),
                create_index=row.modify_index,
                modify_index=row.modify_index,
            )
        )
    try:
        given = body.decode_json(await exchange.read_body(65536), _AutopilotJson)
        if given.redundancy_zone_tag or given.upgrade_version_tag:
            raise ValueError("RedundancyZoneTag and UpgradeVersionTag are not supported")
        autopilot = AutopilotConfig(
            given.cleanup_dead_servers,
            parse_duration(given.last_contact_threshold),
            given.max_trailing_logs,
            given.min_quorum,
            parse_duration(given.server_stabilization_time),
        )
        if min(autopilot.last_contact_threshold_ns, autopilot.server_stabilization_ns) < 0:
            raise ValueError("a duration is negative")
    except ValueError as error:
        raise HttpError(400, f"cannot read the autopilot settings: {error}") from None
    text = exchange.parameters.get("cas")
    index = None if text is None else parse_unsigned(text, f"?cas is not an index: {text}")
    return exchange.respond_with_json(await exchange.apply_command(ConfigureAutopilot(autopilot, index)))


FEATURE = Feature(
    tables=(CLUSTER,),
    queries=(GetClusterSettings,),
    commands=(AssignClusterId, ConfigureAutopilot),
    routes={"/v1/operator/autopilot/configuration": Route(("GET", "PUT"), _handle_autopilot_config_request)},
)
