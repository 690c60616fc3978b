"""The settings of RabbitMQ: the configuration file, the queues' arguments, and the search space.

    queue=quorum                or classic-mirrored
    log=quorum                  or stream: the type of the queue in the workload `stream`
    partitions=pause_minority   or autoheal: `cluster_partition_handling`, which only Mnesia has
    feature_flags=protected     or exposed: whether power cuts can empty that file, which is never synced
    setup_files=protected       or exposed: whether power cuts can make a broker lose its new quorum queues
    x-NAME=VALUE                an argument of the quorum queues, such as x-quorum-initial-group-size=5
    NAME=VALUE                  any line of rabbitmq.conf. The broker does not boot with an unknown one.

Version 4 keeps its metadata in Khepri here, unless `partitions` is set. With Mnesia, a broker that is cut off
closes its connections, so no publisher would outlive a partition.

Source: https://www.rabbitmq.com/docs/configure and https://www.rabbitmq.com/docs/quorum-queues.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Any

from splitbrain.harness.systems import Options
from splitbrain.harness.systems.search import SearchSpace, Setting
from splitbrain.harness.systems.support.settings import find_forbidden_upgrade_change

SETTINGS: Mapping[str, tuple[str, ...]] = {
    "queue": ("quorum", "classic-mirrored"),
    "log": ("quorum", "stream"),
    "partitions": ("pause_minority", "autoheal"),
    "feature_flags": ("protected", "exposed"),
    "setup_files": ("protected", "exposed"),
}
"""The adapter's own settings, each with its default first. RabbitMQ's default for `partitions` is "ignore",
with which an operator must end each partition."""

CONFIGURATION = """loopback_users = none
cluster_formation.peer_discovery_backend = classic_config
{members}
cluster_partition_handling = {partitions}
"""

SEARCH_SPACE = SearchSpace(
    settings=(
        Setting("log", ("quorum", "stream")),
        Setting("raft.segment_max_entries", ("64", "512")),
        Setting("raft.wal_max_size_bytes", ("131072", "1048576")),
        Setting("raft.wal_max_batch_size", ("4", "64")),
        Setting("raft.snapshot_chunk_size", ("4096",)),
    ),
    nodes=(3,),  # each broker costs seconds of processor time at each start
    moments={"maintenance-mode": "being put into maintenance", "shrink-and-grow": "Deleted a replica"},
    events={
        "a broker lost its connection to another": "down: net_tick_timeout",
        "a broker entered maintenance mode": "being put into maintenance",
    },
    faster_time=False,  # a traced broker takes minutes to boot
)

_ARGUMENT = "x-"
_QUORUM = {"x-queue-type": "quorum", "x-delivery-limit": 1_000_000}
"""By default version 4 drops a message after 20 failed deliveries, which would look like a loss."""
_HARMLESS_ARGUMENTS = frozenset(
    {"x-quorum-initial-group-size", "x-quorum-target-group-size", "x-queue-leader-locator"}
    | {"x-max-in-memory-length", "x-max-in-memory-bytes"}
)
"""The arguments with which a queue still keeps every message."""
_RESERVED = ("loopback_users", "cluster_formation.peer_discovery_backend", "cluster_partition_handling")


def get_setting(options: Options, name: str) -> str:
    return (options.extra or {}).get(name, SETTINGS[name][0])


def parse_major_minor_version(version: str) -> tuple[int, ...]:
    return tuple(map(int, re.findall(r"\d+", version)[:2])) if version[:1].isdigit() else ()


def uses_khepri(options: Options, version: str) -> bool:
    return parse_major_minor_version(version) >= (4, 0) and "partitions" not in (options.extra or {})


def build_queue_arguments(options: Options, queue_type: str) -> dict[str, Any]:
    """Return the AMQP arguments for declaring a queue of `queue_type`, such as "quorum" or "stream"."""
    if queue_type == "quorum":
        return _QUORUM | _parse_queue_argument_settings(options)
    return {"x-queue-type": "stream"} if queue_type == "stream" else {}


def is_queue_lossless(options: Options) -> bool:
    """Return whether a quorum queue is sure to keep all messages.

    The result is False if the settings give the queue an argument that could let it discard messages.
    """
    return _parse_queue_argument_settings(options).keys() <= _HARMLESS_ARGUMENTS


def render_config(options: Options, members: Sequence[str], version: str) -> str:
    """Return the contents of a broker's configuration file, rabbitmq.conf."""
    lines = [f"cluster_formation.classic_config.nodes.{n} = {name}" for n, name in enumerate(members, 1)]
    # A broker closes its connection to a peer that has been silent this long; by default for a minute.
    # Mnesia needs more slack, because it restarts a broker that is wrongly suspected.
    settings = {"net_ticktime": "2" if uses_khepri(options, version) else "5"}
    extra = options.extra or {}
    settings |= {
        name: extra[name] for name in extra if name not in SETTINGS and not name.startswith(_ARGUMENT)
    }
    text = CONFIGURATION.format(members="\n".join(lines), partitions=get_setting(options, "partitions"))
    return text + "".join(f"{name} = {value}\n" for name, value in settings.items())


def find_setting_error(options: Options) -> str | None:
    """Return an error message if a setting is invalid regardless of RabbitMQ's version, and otherwise
    None."""
    for name, values in SETTINGS.items():
        if get_setting(options, name) not in values:
            return f"{name}={get_setting(options, name)}: there are {', '.join(values)}"
    names = options.apply_upgrade().extra or {}
    if reserved := next((name for name in names if name in _RESERVED), None):
        return f"the adapter sets {reserved} itself: leave it out (--setting=partitions sets the handling)"
    if _parse_queue_argument_settings(options) and get_setting(options, "queue") != "quorum":
        return "arguments that begin with x- are for quorum queues: leave out --setting=queue"
    return find_forbidden_upgrade_change(
        options, [*SETTINGS, *(name for name in names if name.startswith(_ARGUMENT))]
    )


def find_unsupported_setting(options: Options, version: str) -> str | None:
    """Return an error message if this version of RabbitMQ lacks or ignores one of the settings."""
    release = parse_major_minor_version(version)
    if release >= (4, 0) and get_setting(options, "queue") == "classic-mirrored":
        return f"RabbitMQ {version} has no mirrored queues: use --setting=queue=quorum, or version 3"
    if release >= (4, 3) and "partitions" in (options.extra or {}):
        return f"RabbitMQ {version} ignores cluster_partition_handling: leave out --setting=partitions"
    return None


def _parse_queue_argument_settings(options: Options) -> dict[str, Any]:
    given = {name: value for name, value in (options.extra or {}).items() if name.startswith(_ARGUMENT)}
    return {name: int(value) if re.fullmatch(r"-?[0-9]+", value) else value for name, value in given.items()}
