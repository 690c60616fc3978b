"""Consul's search space, from the agent's configuration reference.

A value that is an object replaces the adapter's own value for that key. The timeouts keep their ratios.
"""

from __future__ import annotations

from splitbrain.harness.systems.consul_api.features import DRAWN_FEATURE_SETS
from splitbrain.harness.systems.search import SearchSpace, Setting

SEARCH_SPACE = SearchSpace(
    settings=(
        Setting("raft_snapshot_threshold", ("4", "20", "200"), crash_values=("4", "20")),
        Setting("raft_snapshot_interval", ("100ms", "1s"), crash_values=("100ms", "1s")),
        Setting("raft_trailing_logs", ("1", "3", "50")),
        Setting(
            "raft_logstore",
            (
                '{"backend":"wal","wal":{"segment_size_mb":1}}',
                '{"backend":"wal","disable_log_cache":true,"verification":{"enabled":true,"interval":"1s"}}',
                '{"backend":"boltdb","disable_log_cache":true,"boltdb":{"no_freelist_sync":true}}',
            ),
            optional=True,
        ),
        Setting(
            "autopilot",
            (
                '{"server_stabilization_time":"100ms"}',
                '{"server_stabilization_time":"1s","max_trailing_logs":20}',
            ),
        ),
        Setting("use_streaming_backend", ("false",)),
        Setting("features", DRAWN_FEATURE_SETS),
    ),
    moments={"snapshot": "starting snapshot up to"},
    events={
        "a server saved a snapshot": "snapshot complete up to",
        "a server compacted its log": "compacting logs",
        "a server installed the leader's snapshot": "Installed remote snapshot",
    },
)
