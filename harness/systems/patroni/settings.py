"""The settings of Patroni's adapter, and its search space.

A setting is a dotted path in Patroni's dynamic configuration, such as `postgresql.parameters.work_mem`, with
a JSON value or a string. The settings of `postgres.settings.OWN` apply too, and these:

synchronous_mode=strict   short for synchronous_mode=true and synchronous_mode_strict=true
etcd=dedicated            the last node runs a single etcd member and no database, so that the other nodes
                          can fail without taking etcd's quorum with them
setup_files=exposed       power cuts can drop the lines that Patroni appends to pg_hba.conf and never syncs
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import Any

from splitbrain.harness.systems import Options
from splitbrain.harness.systems.postgres import search as postgres_search
from splitbrain.harness.systems.postgres import settings as postgres_settings
from splitbrain.harness.systems.search import SearchSpace, Setting
from splitbrain.harness.systems.support.settings import (
    find_forbidden_upgrade_change,
    find_setting_value_error,
    read_program_version,
)

DEFAULT_TTL = 30
"""Patroni's own default, which is assumed in a user's containers."""
TTL = 20
"""The default lifetime of the leader's key, in seconds. Since 3.2 Patroni raises any lower value to 20."""
PERIOD = 1
"""Patroni's `loop_wait`, in seconds."""
RETRY = 7
"""Patroni's `retry_timeout`, in seconds: a third of the ttl, as by default."""

ROLES = ("primary", "replica")

_PARAMETER = "postgresql.parameters."
CHOICES = {
    "etcd": ("colocated", "dedicated"),
    "setup_files": ("protected", "exposed"),
    "synchronous_mode": ("false", "true", "strict", "quorum"),
    "synchronous_mode_strict": ("false", "true"),
}
_OWN = ("etcd", "setup_files", *postgres_settings.OWN)
"""The settings that the adapter interprets, and Patroni does not see."""
_DYNAMIC = (
    *("ttl", "loop_wait", "retry_timeout", "failsafe_mode", "check_timeline", "max_timelines_history"),
    *("synchronous_mode", "synchronous_mode_strict", "synchronous_node_count"),
    *("maximum_lag_on_failover", "maximum_lag_on_syncnode"),
    *("primary_start_timeout", "primary_stop_timeout", "primary_race_backoff"),
    *("slots", "ignore_slots", "member_slots_ttl", "postgresql"),
)
"""The top-level keys of the page "Dynamic Configuration Settings". Patroni ignores any other."""
_OF_POSTGRESQL = (
    *("use_pg_rewind", "use_slots", "recovery_conf", "pg_hba", "pg_ident", "parameters"),
    *("parameters_primary", "parameters_replica"),
    *("remove_data_directory_on_rewind_failure", "remove_data_directory_on_diverged_timelines"),
)

SEARCH_SPACE = SearchSpace(
    settings=(
        # Strict mode takes no writes while the standbys are out, so it has none to lose.
        Setting("synchronous_mode", ("true", "strict"), crash_values=("true",)),
        # With a member on each node, etcd loses its quorum when two nodes fail, and no failover happens.
        Setting("etcd", ("dedicated",), crash_values=("dedicated",)),
        Setting("ttl", ("5",), optional=True),
        Setting("failsafe_mode", ("true",)),
        Setting("check_timeline", ("true",)),
        Setting("synchronous_node_count", ("2",)),
        Setting("max_timelines_history", ("1",)),
        Setting("postgresql.use_slots", ("false",)),
        Setting("wal_segment_size", ("1MB",)),
        *(Setting(_PARAMETER + one.name, one.values) for one in postgres_search.STORAGE),
    ),
    nodes=(3,),
    moments={"switchover": "received switchover request", "checkpoint": "checkpoint starting"},
    events={
        "a standby was promoted": "promoted self to leader",
        "a primary was demoted": "Demoting self",
        "an old primary was rewound": "running pg_rewind",
        "a standby became synchronous": "Assigning synchronous standby status",
    },
    faster_time=False,  # most faster trials miss a time bound, and have to be repeated
    constant_skew=False,  # Patroni schedules its main loop by the wall clock
)


def list_database_nodes(options: Options) -> tuple[str, ...]:
    """Return the nodes that run Patroni and PostgreSQL."""
    return options.nodes[:-1] if _get_lowercase_setting(options, "etcd") == "dedicated" else options.nodes


def list_etcd_nodes(options: Options) -> tuple[str, ...]:
    return options.nodes[-1:] if _get_lowercase_setting(options, "etcd") == "dedicated" else options.nodes


def get_ttl_seconds(options: Options) -> int:
    text = (options.extra or {}).get("ttl", "")
    default = DEFAULT_TTL if options.adopted else TTL
    return int(text) if text.isdecimal() else default


def should_sync_pg_hba(options: Options) -> bool:
    return _get_lowercase_setting(options, "setup_files") == "protected"


def is_synchronous(options: Options) -> bool:
    """Return whether a commit waits until a standby has it on disk."""
    commit = select_postgres_parameters(options, "primary").get("synchronous_commit", "on").lower()
    return _get_lowercase_setting(options, "synchronous_mode") != "false" and commit in (
        "on",
        "true",
        "remote_apply",
    )


def select_postgres_parameters(options: Options, role: str = "") -> dict[str, str]:
    """Return the PostgreSQL parameters among the run's settings, by parameter name.

    If `role` is one of Patroni's server roles (`ROLES`), the parameters for that role override the common
    ones.
    """
    return {
        name.removeprefix(prefix).lower(): text
        for prefix in (_PARAMETER, f"postgresql.parameters_{role}.")
        for name, text in (options.extra or {}).items()
        if name.startswith(prefix)
    }


def build_dynamic_configuration(options: Options) -> dict[str, Any]:
    """Return the configuration with which Patroni bootstraps the cluster."""
    configuration: dict[str, Any] = {
        "ttl": TTL,
        "loop_wait": PERIOD,
        "retry_timeout": max(1, round(get_ttl_seconds(options) * RETRY / TTL)),
        "postgresql": {
            "use_pg_rewind": True,
            "remove_data_directory_on_rewind_failure": True,
            "parameters": {
                "wal_sender_timeout": "5s",  # an isolated primary waits this long when it shuts down
                "max_connections": 300,  # each timed-out commit leaves a connection that waits for a standby
                "wal_keep_size": "1GB",
                "wal_keep_segments": 1024 // postgres_settings.get_wal_segment_megabytes(options),
                "log_checkpoints": "on",
            },
        },
    }
    for name, text in (options.extra or {}).items():
        if name not in _OWN:
            *path, key = name.split(".", 2)
            inner = configuration
            for step in path:
                inner = inner.setdefault(step, {})
            inner[key] = text if name.startswith(_PARAMETER) else _parse_json_or_text(text)
    if _get_lowercase_setting(options, "synchronous_mode") == "strict":
        configuration |= {"synchronous_mode": True, "synchronous_mode_strict": True}
    return configuration


def find_setting_error(options: Options, program: Sequence[str]) -> str | None:
    """Return an error message if a setting is wrong, or if the Patroni `program` would ignore it."""
    given = options.apply_upgrade().extra or {}
    if wrong := find_setting_value_error(options, CHOICES) or find_forbidden_upgrade_change(options, given):
        return wrong
    if wrong := next(filter(None, map(_describe_unknown_setting, given)), None):
        return wrong
    mode = _get_lowercase_setting(options, "synchronous_mode")
    if _get_lowercase_setting(options, "synchronous_mode_strict") == "true" and mode == "false":
        return "synchronous_mode_strict has no effect without --setting=synchronous_mode=true"
    if not list_database_nodes(options):
        return "--setting=etcd=dedicated needs at least two nodes"
    if not given.get("ttl", "0").isdecimal():
        return f"--setting=ttl={given['ttl']}: expected a whole number of seconds"
    if get_ttl_seconds(options) < TTL and read_program_version(*program, "--version") >= (3, 2):
        return f"--setting=ttl={given['ttl']}: since 3.2 Patroni raises a ttl below {TTL} to {TTL}"
    if mode == "quorum" and () < read_program_version(*program, "--version") < (4, 0):
        return "--setting=synchronous_mode=quorum needs Patroni 4.0"
    return None


def _describe_unknown_setting(name: str) -> str | None:
    first, second, third, *_ = [*name.split("."), "", ""]
    lacks_name = second.startswith("parameters") and not third
    if first == "postgresql" and (second not in _OF_POSTGRESQL or lacks_name):
        known = ", ".join(one + ".NAME" * one.startswith("parameters") for one in _OF_POSTGRESQL)
        return f"patroni has no setting {name!r}; under postgresql there are {known}"
    if name not in (*_OWN, *_DYNAMIC) and first not in ("postgresql", "slots"):
        known = ", ".join([*_OWN, *_DYNAMIC])
        return f"patroni has no setting {name!r}; there are {known}"
    return None


def _get_lowercase_setting(options: Options, name: str) -> str:
    return (options.extra or {}).get(name, CHOICES[name][0]).lower()


def _parse_json_or_text(text: str) -> Any:
    try:
        return json.loads(text)
    except ValueError:
        return text
