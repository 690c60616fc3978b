"""proconsul's search space, from the keys of its configuration file. Its timeouts keep their ratios."""

from __future__ import annotations

from splitbrain.harness.systems.search import SearchSpace, Setting

SEARCH_SPACE = SearchSpace(
    settings=(
        Setting("raft_snapshot_threshold", ("4", "20", "200")),
        Setting("raft_snapshot_interval", ("1s",)),
        Setting("raft_trailing_logs", ("0", "3", "50")),
        Setting("raft_append_entries_max", ("1", "4")),
        Setting("raft_append_in_flight_max", ("1",)),
        Setting("bootstrap_expect", ("majority",)),
        Setting("leave_on_terminate", ("true",)),
    ),
    events={
        "a server saved a snapshot": "raft: snapshot at index",
        "a server installed the leader's snapshot": "restoring a snapshot at index",
    },
)
