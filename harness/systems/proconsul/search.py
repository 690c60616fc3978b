"""The settings of proconsul that hunts and sweeps vary. Its timeouts keep their ratios."""

from __future__ import annotations

from copy import copy
from random import Random

from splitbrain.harness.systems.consul_api.features import DRAWN_FEATURE_SETS
from splitbrain.harness.systems.search import SearchSpace, Setting

_LIMITS = (
    '{"http_max_conns_per_client":5000,"rpc_rate":50000,"rpc_handshake_timeout":"2s"}',
    '{"http_max_conns_per_client":0,"request_limits":{"mode":"permissive","read_rate":1,"write_rate":1}}',
)
"""Limits that are counted, but refuse no request of a workload."""

SEARCH_SPACE = SearchSpace(
    settings=(
        Setting("raft_snapshot_threshold", ("4", "20", "200"), crash_values=("4", "20")),
        Setting("raft_snapshot_interval", ("1s",), crash_values=("1s",)),
        Setting("raft_trailing_logs", ("0", "3", "50")),
        Setting("raft_append_entries_max", ("1", "4")),
        Setting("raft_append_in_flight_max", ("1",)),
        Setting("bootstrap_expect", ("majority",)),
        Setting("leave_on_terminate", ("true",)),
        Setting("features", DRAWN_FEATURE_SETS),
        Setting("config_style", ("1", "2", "3")),
        Setting("limits", _LIMITS),
    ),
    reads=("default", "stale"),
    must_survive=("readdress",),
    topologies=(
        # Three servers are cheap to simulate, and each of them matters for the quorum.
        *2 * ((1, 3, 0), (1, 3, 1), (1, 3, 2), (1, 5, 0)),
        # Autopilot removes dead servers only from an even number of voters. Six survive two failures.
        *((1, 4, 1), (1, 6, 0), (1, 6, 0)),
        *((2, 3, 0), (2, 3, 1), (3, 3, 0)),
    ),
    events={
        "a server saved a snapshot": "raft: snapshot at index",
        "a server installed the leader's snapshot": "restoring a snapshot at index",
    },
)


def draw_settings(random: Random) -> dict[str, str]:
    """Draw the settings of one seed of a sweep."""
    # A separate stream leaves the seed's thresholds and rate independent of the number of features.
    return _draw_configuration(Random(copy(random).getrandbits(64))) | _draw_thresholds(random)


def _draw_configuration(random: Random) -> dict[str, str]:
    drawn = {
        "features": random.choice(DRAWN_FEATURE_SETS),
        "config_style": str(random.randrange(1, 1_000_000)),
        "limits": random.choice(_LIMITS),
    }
    chances = {"features": 0.6, "config_style": 0.5, "limits": 0.2}
    return {name: value for name, value in drawn.items() if random.random() < chances[name]}


def _draw_thresholds(random: Random) -> dict[str, str]:
    if random.random() < 0.5:
        return {}
    return {
        "raft_snapshot_threshold": str(random.choice((4, 20, 60))),
        "raft_snapshot_interval": "1s",
        "raft_trailing_logs": str(random.choice((0, 3, 20))),
        "raft_append_entries_max": str(random.choice((1, 4, 512))),
        "raft_append_in_flight_max": str(random.choice((1, 16))),
        # The other servers then join a running cluster.
        "bootstrap_expect": "majority",
        # A restarted server then leaves the cluster gracefully, and rejoins.
        "leave_on_terminate": random.choice(("true", "false")),
    }
