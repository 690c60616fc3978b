"""ZooKeeper's search space, from the Administrator's Guide, "Configuration Parameters".

`commitLogCount` can only grow, because the server raises any value below its default of 500.
"""

from __future__ import annotations

from splitbrain.harness.systems.search import SearchSpace, Setting


def _build_optional_setting(name: str, *values: str) -> Setting:
    return Setting(name, values, optional=True)


SEARCH_SPACE = SearchSpace(
    settings=(
        Setting("snapCount", ("20", "100", "500")),
        Setting("preAllocSize", ("8", "64")),
        # A negative factor forbids a catch-up from the log on disk, and a large one prefers it to a snapshot.
        Setting("snapshotSizeFactor", ("-1", "100")),
        # The purge task also runs at each start, so the interval of one hour does not matter.
        Setting("autopurge.purgeInterval", ("1",)),
        Setting("syncLimit", ("3", "5")),
        Setting("globalOutstandingLimit", ("10",)),
        _build_optional_setting("commitLogCount", "5000"),
        _build_optional_setting("txnLogSizeLimitInKb", "16"),
        _build_optional_setting("flushDelay", "5", "50"),
        _build_optional_setting("maxBatchSize", "1", "10"),
        _build_optional_setting("commitProcessor.maxCommitBatchSize", "10"),
        _build_optional_setting("leader.maxConcurrentSnapSyncs", "1"),
        _build_optional_setting("learner.asyncSending", "true"),
        _build_optional_setting("learner.closeSocketAsync", "true"),
        _build_optional_setting("snapshot.compression.method", "gz"),
    ),
    nodes=(3, 5),  # only with five can two servers fall behind at once
    moments={"demotion": "Incremental reconfig"},
    events={
        "a server saved a snapshot": "Snapshotting: 0x",
        "a follower caught up from the leader's log": "Getting a diff from the leader",
        "a leader read its log from disk for a follower": "Use txnlog and committedLog",
        "a follower installed the leader's snapshot": "Getting a snapshot from leader",
        "a follower reached the end of its catch-up": "Learner received NEWLEADER message",
        "a follower truncated its log": "Truncating log to get in sync",
        "the ensemble was reconfigured": "Incremental reconfig",
    },
)
