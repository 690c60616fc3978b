"""The search spaces of Redis with Sentinel and of Redis Cluster, from the comments in redis.conf.

The optional settings are missing from some versions of Redis or Valkey.
"""

from __future__ import annotations

from splitbrain.harness.systems.search import SearchSpace, Setting

_SETTINGS = (
    Setting("repl-backlog-size", ("16384",)),
    Setting("repl-diskless-sync", ("yes", "no")),
    Setting("repl-diskless-load", ("on-empty-db", "swapdb"), optional=True),
    Setting("repl-ping-replica-period", ("1",)),
    Setting("replica-lazy-flush", ("yes", "no")),
    Setting("appendfsync", ("always", "no")),
    Setting("auto-aof-rewrite-min-size", ("1024", "16384")),
    Setting("aof-use-rdb-preamble", ("no",)),
    Setting("save", ("1 1",)),
    Setting("rdb-key-save-delay", ("200",), optional=True),  # microseconds; faults can then hit a transfer
    Setting("set-max-intset-entries", ("2",)),
    Setting("list-max-ziplist-size", ("2",)),
    Setting("hash-max-ziplist-entries", ("2",)),
    Setting("stream-node-max-entries", ("2",)),
    Setting("zset-max-ziplist-entries", ("2",)),
)
_MOMENTS = {
    "snapshot": "Background saving started",
    "rewrite": "Background append only file rewriting started",
    "disconnection": "Connection with master lost",
}
_EVENTS = {
    "a replica continued from the backlog": "Successful partial resynchronization",
    "a replica fell behind the backlog": "lack of backlog",
    "a replica loaded a full copy": "sync: Finished with success",
    "a server rewrote its append-only file": "Background AOF rewrite finished successfully",
}

SENTINEL_SEARCH_SPACE = SearchSpace(
    settings=(*_SETTINGS, Setting("sentinel.parallel-syncs", ("5",))),
    nodes=(1, 3, 3, 3, 5),
    moments=_MOMENTS,
    events={**_EVENTS, "the sentinels replaced the master": "+switch-master"},
)

CLUSTER_SEARCH_SPACE = SearchSpace(
    settings=(*_SETTINGS, Setting("cluster-allow-replica-migration", ("no",), optional=True)),
    nodes=(6, 6, 6, 9),
    moments={
        **_MOMENTS,
        "failover": "Manual failover user request accepted",
        "migration": "configEpoch updated after importing slot",
    },
    events={
        **_EVENTS,
        "a replica won an election": "Failover election won",
        "a master imported a slot": "configEpoch updated after importing slot",
    },
)
