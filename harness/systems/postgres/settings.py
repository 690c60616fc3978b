"""The settings of PostgreSQL's adapter. A name that is not listed here is a parameter of the server.

isolation          the clients' isolation level
write              how a client writes a row. `upsert`: INSERT ... ON CONFLICT. `update-insert`: UPDATE, then
                   INSERT if there was no row. `savepoint`: an upsert in a subtransaction
think_time         the longest pause inside a transaction, in milliseconds. A client pauses before one
                   statement in six, so that a slow transaction overlaps several fast ones
index              a second index. `hash`: on the key. `value`: on the value, which rules out HOT updates
partitions         how many hash partitions the table has. One small index has one page, whose predicate lock
                   makes all serializable transactions conflict
data_checksums     initdb's --data-checksums
wal_segment_size   initdb's --wal-segsize
"""

from __future__ import annotations

import re
import subprocess
from collections.abc import Mapping, Sequence

from splitbrain.harness.systems import Options
from splitbrain.harness.systems.support.settings import (
    find_forbidden_upgrade_change,
    find_setting_value_error,
    list_options_before_and_after_upgrade,
)

_ON, _OFF = ("on", "true", "yes", "1"), ("off", "false", "no", "0")
_CHOICES = {
    "isolation": ("serializable", "repeatable-read", "read-committed"),
    "write": ("upsert", "update-insert", "savepoint"),
    "index": ("none", "hash", "value"),
    "data_checksums": ("default", "on"),
    "wal_segment_size": ("16MB", "1MB", "2MB", "4MB", "8MB", "32MB", "64MB"),
}
_NUMBERS = {"think_time": "80", "partitions": "16"}
"""With their defaults."""
OWN = (*_CHOICES, *_NUMBERS)
"""The settings that are not parameters of the server."""
SETTINGS = {
    **_CHOICES,
    "synchronous_commit": (*_ON, *_OFF, "local", "remote_write", "remote_apply", "mixed"),
    "fsync": (*_ON, *_OFF),
    "full_page_writes": (*_ON, *_OFF),
}
"""The values of the settings that the adapter interprets, the default first. With `synchronous_commit=mixed`
the first node's clients commit synchronously, and the others do not."""

SCHEMA = "CREATE TABLE kv (key text PRIMARY KEY, value jsonb NOT NULL); CREATE SEQUENCE ids"
_INDEXES = {"hash": "CREATE INDEX ON kv USING hash (key)", "value": "CREATE INDEX ON kv (value)"}


def get_setting(options: Options, name: str) -> str:
    """Return the value of a setting that the adapter interprets, in lower case."""
    return (options.extra or {}).get(name, _NUMBERS.get(name) or SETTINGS[name][0]).lower()


def find_setting_error(options: Options) -> str | None:
    """Return an error message if a setting that the adapter interprets has a wrong value."""
    for name in _NUMBERS:
        if not re.fullmatch("[0-9]{1,3}", get_setting(options, name)):
            return f"--setting={name}={get_setting(options, name)}: expected a whole number below 1000"
    is_mixed = any(
        get_setting(one, "synchronous_commit") == "mixed"
        for one in list_options_before_and_after_upgrade(options)
    )
    return find_setting_value_error(options, SETTINGS) or find_forbidden_upgrade_change(
        options, [*OWN, *["synchronous_commit"] * is_mixed]
    )


def select_server_parameters(options: Options) -> dict[str, str]:
    """Return the run's settings that are PostgreSQL parameters, as opposed to the adapter's own."""
    return {
        name: value
        for name, value in (options.extra or {}).items()
        if name not in OWN and (name, value.lower()) != ("synchronous_commit", "mixed")
    }


def find_parameter_error(program: Sequence[str], values: Mapping[str, str]) -> str | None:
    """Return an error message if the server `program` rejects one of these parameters."""
    if not values:
        return None
    # With -C as its first argument the server checks its command line and exits, also as root.
    check = [*program, "-C", "port", "-D", "/", "--config-file=/dev/null"]
    arguments = [f"--{name}={value}" for name, value in values.items()]
    try:
        done = subprocess.run([*check, *arguments], capture_output=True, text=True, timeout=30, check=False)
    except (OSError, subprocess.TimeoutExpired):  # the start reports an agent that cannot run
        return None
    found = re.search(r"FATAL: +(.*)", done.stderr)
    if found is None:
        return None
    return f"--setting: postgres rejects a parameter: {found[1]}. The adapter's settings are {', '.join(OWN)}"


def is_parameter_off(command: Sequence[str], parameter: str) -> bool:
    """Return whether a server's command line turns a Boolean parameter off."""
    value = "on"
    for word in command:
        found = re.fullmatch(r"(?:--|-c)?([\w-]+)=(.+)", "fsync=off" if word == "-F" else word)
        if found and found[1].lower().replace("-", "_") == parameter:
            value = found[2].lower()
    # The server accepts any unambiguous prefix of a Boolean.
    return value != "o" and any(off.startswith(value) for off in _OFF)


def build_initdb_flags(options: Options) -> list[str]:
    """Convert the run's settings to flags of initdb, without their dashes, such as "data-checksums"."""
    flags = [f"wal-segsize={get_wal_segment_megabytes(options)}"]
    return flags + ["data-checksums"] * (get_setting(options, "data_checksums") == "on")


def get_wal_segment_megabytes(options: Options) -> int:
    return int(get_setting(options, "wal_segment_size").removesuffix("mb"))


def build_schema_sql(options: Options) -> str:
    """Return the statements that create the clients' table and sequence."""
    statements = SCHEMA.split("; ")
    if (count := int(get_setting(options, "partitions"))) > 1:
        statements[0] += " PARTITION BY HASH (key)"
        statements += [
            f"CREATE TABLE kv{number} PARTITION OF kv FOR VALUES WITH (MODULUS {count}, REMAINDER {number})"
            for number in range(count)
        ]
    if index := _INDEXES.get(get_setting(options, "index")):
        statements.append(index)
    return "; ".join(statements)
