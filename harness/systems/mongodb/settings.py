"""The settings of MongoDB's adapter, and its search space.

shards               0 for one replica set. Otherwise each node has a member of that many shards, a config
                     server and a mongos
write_concern        of all writes and transactions: `majority`, or a number of members
read_concern         of reads outside transactions: `linearizable`, `majority` or `local`
retry_writes         whether the driver retries a single write once
config.PATH          a field of each replica set's configuration, such as config.settings.chainingAllowed
setParameter.NAME    a server parameter of mongod
any other name       a flag of mongod; `true` passes a flag that takes no value
"""

from __future__ import annotations

import json
import subprocess
from collections.abc import Sequence
from typing import Any

from splitbrain.harness.systems import Options
from splitbrain.harness.systems.search import SearchSpace, Setting
from splitbrain.harness.systems.support.settings import (
    find_forbidden_upgrade_change,
    find_setting_value_error,
    list_options_before_and_after_upgrade,
)

OWN = {
    "shards": ("0", "1", "2", "3", "4"),
    "write_concern": ("majority", "1", "2", "3", "4", "5"),
    "read_concern": ("linearizable", "majority", "local"),
    "retry_writes": ("true", "false"),
}
"""The values of the adapter's own settings, the default first."""

_CONFIG, _PARAMETER = "config.", "setParameter."
_DEFAULTS = {
    # A tenth of the defaults, so that a failover fits into the timeout of an operation.
    "config.settings.electionTimeoutMillis": "1000",
    "config.settings.heartbeatIntervalMillis": "200",
    "config.settings.heartbeatTimeoutSecs": "1",
    "config.settings.catchUpTakeoverDelayMillis": "3000",
    "setParameter.transactionLifetimeLimitSeconds": "6",
    # These save memory, disk space and processor time.
    "setParameter.diagnosticDataCollectionEnabled": "false",
    "wiredTigerCacheSizeGB": "0.25",
    "wiredTigerEngineConfigString": "log=(prealloc=false,file_max=4MB)",
    "oplogSize": "128",
}

SEARCH_SPACE = SearchSpace(
    settings=(
        Setting("shards", ("2",)),
        Setting("retry_writes", ("false",)),
        Setting("syncdelay", ("1", "5")),
        Setting("journalCommitInterval", ("1", "500")),
        Setting("config.settings.chainingAllowed", ("false",)),
        Setting("config.settings.catchUpTimeoutMillis", ("0", "200")),
        Setting("setParameter.replBatchLimitOperations", ("1", "10")),
        Setting("setParameter.replWriterThreadCount", ("1", "4")),
        Setting("setParameter.createRollbackDataFiles", ("false",)),
        Setting("setParameter.enableElectionHandoff", ("false",)),
    ),
    nodes=(3,),
    events={
        "a member rolled back writes": "Rollback complete",
        "a member recovered from a crash": "Detected unclean shutdown",
        "a primary stepped down": "Stepping down from primary",
    },
    constant_skew=False,  # its threads wait by the wall clock
)


def get_setting(options: Options, name: str) -> str:
    """Return the lower-case value of a setting that the adapter interprets itself, or its default."""
    return (options.extra or {}).get(name, OWN[name][0]).lower()


def build_flags(options: Options) -> list[str]:
    """Convert the run's settings to command-line flags of mongod.

    The adapter's own settings (`OWN`) and those of the replica set (`config.*`) are left out.
    """
    found = []
    for name, value in {**_DEFAULTS, **(options.extra or {})}.items():
        if name.startswith(_PARAMETER):
            found.append(f"--setParameter={name.removeprefix(_PARAMETER)}={value}")
        elif name not in OWN and not name.startswith(_CONFIG):
            found.append(f"--{name}" if value == "true" else f"--{name}={value}")
    return found


def build_replica_set_config(options: Options) -> dict[str, Any]:
    """Convert the settings named `config.FIELD` to fields of a replica set's configuration.

    For example, `config.settings.chainingAllowed=false` gives `{"settings": {"chainingAllowed": False}}`.
    """
    config: dict[str, Any] = {}
    for name, text in {**_DEFAULTS, **(options.extra or {})}.items():
        if name.startswith(_CONFIG):
            *path, field = name.removeprefix(_CONFIG).split(".")
            inner = config
            for step in path:
                inner = inner.setdefault(step, {})
            inner[field] = json.loads(text)
    return config


def is_journaled(options: Options) -> bool:
    """Return whether MongoDB waits for a write to be in the on-disk journal before it acknowledges the write.

    This concerns writes with the write concern `majority`, which then wait for the journals of a majority.
    """
    is_waited_for = build_replica_set_config(options).get("writeConcernMajorityJournalDefault", True)
    words = [
        word
        for one in list_options_before_and_after_upgrade(options)
        for word in (*(one.agent or ()), *build_flags(one))
    ]
    return bool(is_waited_for) and "--nojournal" not in words


def find_setting_error(options: Options) -> str | None:
    """Validate the settings that are not passed to mongod as flags. Return an error message, or None if all
    are valid."""
    try:
        build_replica_set_config(options)
    except (ValueError, TypeError, AttributeError) as error:
        return f"--setting={_CONFIG}PATH=VALUE needs a JSON value, and a path through objects: {error}"
    concern = get_setting(options, "write_concern")
    if concern.isdigit() and int(concern) > len(options.nodes):
        return f"--setting=write_concern={concern}: there are only {len(options.nodes)} nodes"
    of_config = [name for name in options.apply_upgrade().extra or {} if name.startswith(_CONFIG)]
    return find_setting_value_error(options, OWN) or find_forbidden_upgrade_change(
        options, [*OWN, *of_config]
    )


def find_flag_error(program: Sequence[str], options: Options) -> str | None:
    """Run `mongod --version` with the settings as flags, and return an error message if it rejects one.

    A wrong server parameter is not detected, because mongod checks those only when it starts.
    """
    try:
        done = subprocess.run(
            [*program, *build_flags(options), "--version"], capture_output=True, check=False
        )
    except OSError as error:
        return f"{program[0]} cannot be run: {error}"
    if done.returncode == 0:
        return None
    complaint = (done.stderr or done.stdout).decode(errors="replace").partition("\n")[0]
    others = ", ".join([*OWN, f"{_CONFIG}PATH", f"{_PARAMETER}NAME"])
    return f"mongod rejects its flags: {complaint}. Settings that are not flags: {others}"
