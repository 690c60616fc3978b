"""The settings of proconsul that hunts and sweeps vary. Its timeouts keep their ratios."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from copy import copy
from random import Random

import msgspec

from splitbrain.harness.systems.consul_api.features import DRAWN_FEATURE_SETS
from splitbrain.harness.systems.search import SearchSpace, Setting

INSTALLED_SNAPSHOT = "restoring a snapshot at index"
"""What a follower logs when it installs the leader's snapshot."""

_LIMITS = (
    '{"http_max_conns_per_client":5000,"rpc_rate":50000,"rpc_handshake_timeout":"2s"}',
    '{"http_max_conns_per_client":0,"request_limits":{"mode":"permissive","read_rate":1,"write_rate":1}}',
)
"""Limits that are counted, but refuse no request of a workload."""

_SIZES = {
    "append_bytes_max": (0, 0, 1, 200),
    "snapshot_chunk_bytes": (0, 50, 100, 100, 300, 1000),
    "trailing_bytes": (0, 0, 1, 500),
    "segment_bytes": (0, 0, 300, 2000, 10_000),
    "snapshot_bytes": (0, 1),
    "large_state_rows": (0, 0, 0, 0, 0, 0, 0, 1),  # seldom, because it makes snapshots rarer
    "applied_at_once": (0, 0, 1, 3),
    "applied_bytes_at_once": (0, 0, 1, 200),
    "link_waiting_max": (0, 0, 1, 3),
    "rpc_part_bytes": (0, 0, 40, 300),
    "rpc_cached_results_max": (0, 0, 1, 2),
    "restore_part_bytes": (0, 100, 500),
    "read_bytes": (0, 0, 0, 13, 100, 500),
    "packet_bytes_max": (0, 0, 400, 600),
    "queue_depth_max": (0, 0, 4, 16),
    "event_buffer": (0, 24, 64),
    "gossip_nodes": (0, 0, 0, 0, 1, 2),
    "gossip_streams_max": (0, 0, 2),
    "lost_chunk": (0, 1, 2, 8),
    "rpc_calls_max": (0, 0, 0, 0, 1, 2),
}
"""The values of each key of `test_sizes`; 0 is the usual size. The largest broadcast of a workload must fit
into a packet, and the event buffer must hold the events of the time that one may take to spread."""


_SIMULATED_SIZES = _SIZES | {"yield_us": (0, 1000, 3000, 10_000)}
"""A real yield takes time by itself. The longest of these still lets a server keep up with a light load."""


def _draw_sizes(random: Random, choices: Mapping[str, Sequence[int]] = _SIZES) -> str:
    """Draw a value of `test_sizes`. Each size is independent, since one that is tiny can hide another."""
    sizes = {name: size for name, values in choices.items() if (size := random.choice(values))}
    return msgspec.json.encode(sizes).decode()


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
        Setting("test_sizes", tuple(_draw_sizes(Random(seed)) for seed in range(8))),
    ),
    reads=("default", "stale"),
    topologies=(
        # Three servers are cheap to simulate, and each of them matters for the quorum.
        *2 * ((1, 3, 0), (1, 3, 1), (1, 3, 2), (1, 5, 0)),
        # Autopilot removes dead servers only from an even number of voters. Six survive two failures.
        *((1, 4, 1), (1, 6, 0), (1, 6, 0)),
        *((2, 3, 0), (2, 3, 1), (3, 3, 0)),
    ),
    events={
        "a server saved a snapshot": "raft: snapshot at index",
        "a server installed the leader's snapshot": INSTALLED_SNAPSHOT,
    },
)


def draw_settings(random: Random) -> dict[str, str]:
    """Draw the settings of one seed of a sweep."""
    # A separate stream leaves the seed's thresholds and rate independent of the number of features.
    return _draw_configuration(Random(copy(random).getrandbits(64))) | _draw_thresholds(random)


def draw_quick_settings(
    random: Random, *, has_tiny_sizes: bool, is_simulated: bool = False
) -> dict[str, str]:
    """Draw settings of the search space under which a run of a few seconds takes and installs snapshots.

    The features stay off, because they cost time and no fault touches them. Tiny sizes reach the code for
    large messages and logs, but allow only a light load.
    """
    values = {setting.name: setting.crash_values or setting.values for setting in SEARCH_SPACE.settings}
    names = ["raft_snapshot_threshold", "raft_snapshot_interval", "raft_trailing_logs"]
    if has_tiny_sizes:
        optional = ("raft_append_entries_max", "raft_append_in_flight_max", "bootstrap_expect")
        names += [name for name in optional if random.random() < 1 / 3]
    settings = {name: random.choice(values[name]) for name in names}
    if has_tiny_sizes and random.random() < 3 / 4:
        settings["test_sizes"] = _draw_sizes(random, _SIMULATED_SIZES if is_simulated else _SIZES)
    return settings


def _draw_configuration(random: Random) -> dict[str, str]:
    drawn = {
        "features": random.choice(DRAWN_FEATURE_SETS),
        "config_style": str(random.randrange(1, 1_000_000)),
        "limits": random.choice(_LIMITS),
        "test_sizes": _draw_sizes(Random(copy(random).getrandbits(64))),
    }
    chances = {"features": 0.6, "config_style": 0.5, "limits": 0.2, "test_sizes": 0.75}
    settings = {name: value for name, value in drawn.items() if random.random() < chances[name]}
    if "features" in settings and random.random() < 0.6:  # a handshake costs as much as three operations
        settings["features"] = ",".join(one for one in drawn["features"].split(",") if one != "tls")
    return settings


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
