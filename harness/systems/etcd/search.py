"""etcd's search space, from `etcd --help` and https://etcd.io/docs/v3.6/op-guide/configuration/.

The heartbeat interval and the election timeout keep their defaults: etcd's other timeouts are constants, and
shortening only some would change their ratios.
"""

from __future__ import annotations

from splitbrain.harness.systems.search import SearchSpace, Setting


def _build_experimental_setting(name: str, *values: str, crash_values: tuple[str, ...] = ()) -> Setting:
    """Return a `Setting` for an etcd flag that some versions call `experimental-<name>`.

    The setting is optional, because some versions lack the flag altogether.
    """
    return Setting(name, values, optional=True, aliases=(f"experimental-{name}",), crash_values=crash_values)


SEARCH_SPACE = SearchSpace(
    settings=(
        Setting("snapshot-count", ("5", "50", "500")),
        _build_experimental_setting("snapshot-catchup-entries", "1", "10", "100"),
        _build_experimental_setting("compaction-batch-limit", "1", "10", crash_values=("1",)),
        Setting("backend-batch-limit", ("1", "10")),
        Setting("backend-batch-interval", ("1ms", "1s"), crash_values=("1ms", "1s")),
        _build_experimental_setting("compaction-sleep-interval", "1ms", "50ms"),
        Setting("auto-compaction-retention", ("2s",)),
        _build_experimental_setting("backend-bbolt-freelist-type", "array", "map"),
        Setting("pre-vote", ("true", "false")),
        Setting("initial-election-tick-advance", ("false",)),
        _build_experimental_setting("watch-progress-notify-interval", "100ms", "1s"),
    ),
    nodes=(1, 3, 3, 3, 3, 5),
    moments={
        "compaction": "compact tree index",
        "defragmentation": "defragmenting",
        "snapshot": "sending database snapshot to client",
    },
    events={
        "a member saved a snapshot": "saved snapshot",
        "a member installed the leader's snapshot": "applied snapshot",
        "a member finished a compaction": "finished scheduled compaction",
        "a member resumed a compaction after a restart": "resume scheduled compaction",
        "a member was removed": "removed member",
        "a learner was promoted": "promote member",
        "a leader handed over": "leadership transfer finished",
    },
)
