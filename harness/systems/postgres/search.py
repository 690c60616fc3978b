"""PostgreSQL's search space, from the chapter "Server Configuration" of its documentation."""

from __future__ import annotations

from splitbrain.harness.systems.search import SearchSpace, Setting

STORAGE = (
    Setting("shared_buffers", ("1MB",)),
    Setting("wal_buffers", ("32kB",)),
    Setting("max_wal_size", ("32MB",)),
    Setting("wal_compression", ("on",)),
    Setting("hot_standby_feedback", ("on",)),
    Setting("autovacuum_naptime", ("1s",)),
    Setting("vacuum_freeze_min_age", ("0",)),
)
"""Parameters that make the server evict pages, recycle its log and vacuum within seconds."""

SEARCH_SPACE = SearchSpace(
    settings=(
        Setting("isolation", ("serializable", "repeatable-read", "read-committed")),
        Setting("write", ("update-insert", "savepoint")),
        Setting("think_time", ("0", "20", "200")),
        Setting("index", ("hash", "value")),
        Setting("partitions", ("1", "4", "64")),
        Setting("data_checksums", ("on",)),
        Setting("wal_segment_size", ("1MB",)),
        Setting("max_pred_locks_per_page", ("0", "100")),
        Setting("max_pred_locks_per_relation", ("1", "100")),
        Setting("enable_seqscan", ("off",)),
        Setting("enable_indexscan", ("off",)),
        Setting("wal_level", ("logical",)),
        Setting("wal_consistency_checking", ("all",)),
        *STORAGE,
    ),
    nodes=(2, 3, 3, 3),
    moments={
        "checkpoint": "checkpoint starting",
        "vacuum": "statement: VACUUM (FREEZE",
        "vacuum-full": "statement: VACUUM FULL",
        "reindex": "statement: REINDEX",
        "backup": "replication command: BASE_BACKUP",
    },
    events={
        "a server finished a checkpoint": "checkpoint complete",
        "a standby finished a restartpoint": "restartpoint complete",
        "a server recovered from a crash": "automatic recovery in progress",
        "autovacuum cleaned a table": "automatic vacuum of table",
        "a transaction had a serialization failure": "could not serialize access",
        "the server broke a deadlock": "deadlock detected",
    },
)
