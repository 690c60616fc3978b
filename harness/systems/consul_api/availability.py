"""How soon Consul and proconsul serve without a minority of each datacenter's servers."""

from __future__ import annotations

from splitbrain.harness.support.durations import convert_to_seconds
from splitbrain.harness.systems import AvailabilityPromise, MembershipBounds, Options
from splitbrain.harness.systems.consul_api.features import decode_settings
from splitbrain.harness.systems.consul_api.timing import compute_max_leaderless_seconds
from splitbrain.harness.systems.support.majorities import promise_majority

_STABILIZATION_SECONDS = 10.0
"""The default of autopilot's `server_stabilization_time`."""
_PROMOTION_SECONDS = 10.0
"""The interval at which Consul's autopilot promotes stable servers."""


def build_availability_promise(
    options: Options, gossip: MembershipBounds | None, *, removes_servers: bool, hold_seconds: float = 0.0
) -> AvailabilityPromise | None:
    """Return the promise, or None if it depends on gossip whose bounds are unknown.

    `removes_servers` says whether a lost server may be removed from Raft. It then has no vote until gossip
    has found it again, and autopilot has promoted it. `hold_seconds` is how long a connection to a lost
    server may hold up the others.
    """
    datacenters = options.split_by_datacenter()
    servers = [node for one in datacenters for node in one.nodes[: one.servers]]
    is_routed_by_gossip = len(datacenters) > 1 or len(servers) < len(options.nodes)
    if gossip is None and (is_routed_by_gossip or removes_servers):
        return None
    seconds, source = compute_max_leaderless_seconds(options) + hold_seconds, "from `raft_multiplier`"
    if gossip and is_routed_by_gossip:  # an agent may forward to a lost server until it is declared dead
        seconds += max(gossip.detect, gossip.wan.detect if gossip.wan else 0.0)
        source += " and gossip's failure detection"
    rejoin_seconds = 0.0
    if gossip and removes_servers:
        stabilization = max(map(_read_stabilization_seconds, (options, options.apply_upgrade())))
        rejoin_seconds = gossip.converge + stabilization + _PROMOTION_SECONDS
    return promise_majority(servers, seconds, source, rejoin_seconds)


def _read_stabilization_seconds(options: Options) -> float:
    autopilot = decode_settings(options.extra or {}).get("autopilot")
    given = autopilot.get("server_stabilization_time") if isinstance(autopilot, dict) else None
    return convert_to_seconds(given) or _STABILIZATION_SECONDS
