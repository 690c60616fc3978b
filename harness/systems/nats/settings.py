"""The settings of NATS: the servers' configuration file, and the search space.

    replicas=3              of each stream: 1, 3, 5, or `all` for as many of these as the nodes allow
    payload_bytes=16        the average payload in the workload `stream`
    stream.NAME=VALUE       a field of that workload's stream, such as stream.compression=s2
    sync_interval=always    short for jetstream.sync_interval
    NAME=VALUE              any option of the configuration file; a dot enters a block: cluster.pool_size=1

Source: https://docs.nats.io/running-a-nats-service/configuration.
"""

from __future__ import annotations

import json
import re
import subprocess
from collections.abc import Mapping, Sequence
from tempfile import NamedTemporaryFile
from typing import Any

from splitbrain.harness.systems import Options
from splitbrain.harness.systems.nats.client import ADMIN, CLIENT_PORT
from splitbrain.harness.systems.search import SearchSpace, Setting
from splitbrain.harness.systems.support.settings import (
    find_forbidden_upgrade_change,
    list_options_before_and_after_upgrade,
)

ROUTE_PORT = 6222
MONITOR_PORT = 8222
REPLICAS = ("1", "3", "5")

SEARCH_SPACE = SearchSpace(
    settings=(
        Setting("replicas", ("all",)),
        # A Raft log is compacted at 8 MB, and no setting changes that.
        Setting("payload_bytes", ("512", "2048")),
        Setting("sync_interval", ("always", "always", "100ms", "2s"), optional=True),
        Setting("jetstream.max_outstanding_catchup", ("16384", "262144"), optional=True),
        Setting("jetstream.key", ("splitbrain",), optional=True),
        Setting("cluster.pool_size", ("-1", "1"), optional=True),
        Setting("stream.compression", ("s2",), optional=True),
        Setting("stream.allow_direct", ("true",)),
    ),
    nodes=(1, 3, 3, 3, 5),
    moments={
        "stream-step-down": "new stream leader",
        "meta-step-down": "new JetStream cluster metadata leader",
    },
    events={
        "a replica caught up from a snapshot": "Catchup for stream",
        "a stream was backed up": "Completed snapshot",
    },
)

_OWN = ("replicas", "payload_bytes")
_STREAM = "stream."
_SYNC = "jetstream.sync_interval"
_STREAM_FIELDS_SINCE = {"compression": (2, 10)}
"""Older servers ignore these fields without an error."""
_HARMLESS_STREAM_FIELDS = frozenset(
    {"compression", "allow_direct", "description", "first_seq", "deny_delete", "deny_purge", "discard"}
    | {"allow_rollup_hdrs", "allow_msg_ttl", "allow_atomic"}
)
"""The fields with which a stream still keeps every message on disk."""
_VOLATILE_STORAGE = {"storage": "memory", "persist_mode": "async"}


def get_server_command(options: Options) -> Sequence[str]:
    return options.agent or ["nats-server"]


def get_replica_count(options: Options) -> int:
    possible = REPLICAS[: (len(options.nodes) + 1) // 2]
    wanted = (options.extra or {}).get("replicas", possible[:2][-1])
    return int(possible[-1] if wanted == "all" else wanted)


def get_payload_bytes(options: Options) -> int:
    return int((options.extra or {}).get("payload_bytes", "16"))


def build_log_stream_config(options: Options) -> dict[str, Any]:
    """Return the settings named `stream.FIELD` as fields of the log stream's configuration, without the
    prefix."""
    extra = options.extra or {}
    return {
        name.removeprefix(_STREAM): _parse_json_or_text(extra[name])
        for name in extra
        if name.startswith(_STREAM)
    }


def build_object_config(options: Options) -> dict[str, Any]:
    """Return the fields that the streams of the workload `lifecycle` share with the log stream."""
    log = build_log_stream_config(options)
    shared = {name: log[name] for name in ("compression", "allow_direct") if name in log}
    return shared | {"num_replicas": get_replica_count(options)}


def may_log_stream_discard(options: Options) -> bool:
    """Return whether a `stream.FIELD` setting, such as a limit, may remove messages without any fault."""
    return not build_log_stream_config(options).keys() <= {*_HARMLESS_STREAM_FIELDS, *_VOLATILE_STORAGE}


def is_log_stream_volatile(options: Options) -> bool:
    """Return whether the log stream acknowledges messages that are only in a server's memory."""
    config = build_log_stream_config(options)
    return any(config.get(field) == value for field, value in _VOLATILE_STORAGE.items())


def is_every_write_fsynced(options: Options) -> bool:
    return all(
        _select_server_settings(one).get(_SYNC) == "always"
        for one in list_options_before_and_after_upgrade(options)
    )


def compute_sync_seconds(options: Options) -> float:
    """Return the longest time between two syncs of a stream, before and after an upgrade."""
    units = {"ms": 0.001, "s": 1, "m": 60, "h": 3600}
    settings = map(_select_server_settings, list_options_before_and_after_upgrade(options))
    intervals = [re.findall(r"(\d*\.?\d+)\.?(ms|s|m|h)", one.get(_SYNC, "2m")) for one in settings]
    return max(sum(float(number) * units[unit] for number, unit in parts) for parts in intervals)


def find_setting_error(options: Options) -> str | None:
    """Return an error message if a setting is invalid regardless of the server's version, and otherwise
    None."""
    extra = options.extra or {}
    if extra.get("replicas", "1") not in ("all", *REPLICAS[: (len(options.nodes) + 1) // 2]):
        return "replicas: 1, 3 or 5 of each stream, and no more than there are nodes; or all"
    if not re.fullmatch(r"[0-9]{1,5}", extra.get("payload_bytes", "0")):
        return f"payload_bytes is a number below 100000, not {extra['payload_bytes']!r}"
    reserved = _build_base_settings("", "", [], "")
    for one in list_options_before_and_after_upgrade(options):
        settings = _select_server_settings(one)
        if not re.fullmatch(r"always|([\d.]+(ms|s|m|h))+", interval := settings.get(_SYNC, "always")):
            return f"sync_interval is always, or a duration such as 10s, not {interval!r}"
        for name in settings:
            if any(f"{own}.".startswith(f"{name}.") or name.startswith(f"{own}.") for own in reserved):
                return f"the adapter sets {name} itself: leave it out, or name an option in it after a dot"
            if any(other.startswith(f"{name}.") for other in settings):
                return f"{name} is set both as a whole and by its options: use one of the two"
    fields = [name for name in options.apply_upgrade().extra or {} if name.startswith(_STREAM)]
    return find_forbidden_upgrade_change(options, [*_OWN, *fields])


def find_unsupported_setting(options: Options) -> str | None:
    """Return an error message if the installed server rejects or ignores a setting."""
    for name, since in _STREAM_FIELDS_SINCE.items():
        if name in build_log_stream_config(options):
            version = re.findall(r"\d+", _run_server_program(options, "--version").stdout)[:2]
            if tuple(map(int, version)) < since:
                return f"stream.{name} needs nats-server {since[0]}.{since[1]}"
    for one in filter(_select_server_settings, list_options_before_and_after_upgrade(options)):
        with NamedTemporaryFile("w", suffix=".conf") as file:
            file.write(render_config(one, name="n1", address="127.0.0.1", routes=["127.0.0.1"], store="data"))
            file.flush()
            result = _run_server_program(one, "-t", "--config", file.name)
        if result.returncode:
            reason = re.sub(rf"{re.escape(file.name)}[:\d]* ?", "", result.stderr.strip().partition("\n")[0])
            return f"nats-server rejects the settings ({reason.removeprefix('nats-server: ')})"
    return None


def render_config(options: Options, *, name: str, address: str, routes: Sequence[str], store: str) -> str:
    """Return the text of the configuration file for the server `name`, which listens on `address`.

    `routes` has the addresses of the servers to connect to, and `store` is the data directory.
    """
    settings = {key: _quote_config_value(value) for key, value in _select_server_settings(options).items()}
    settings |= {
        key: json.dumps(value) for key, value in _build_base_settings(name, address, routes, store).items()
    }
    if len(options.nodes) == 1:  # a cluster of one would elect no leader
        settings = {key: value for key, value in settings.items() if not key.startswith("cluster.")}
    return _render_config_block(settings, "")


def _build_base_settings(name: str, address: str, routes: Sequence[str], store: str) -> dict[str, Any]:
    return {
        "server_name": name,
        "port": CLIENT_PORT,
        "http_port": MONITOR_PORT,
        "jetstream.store_dir": store,
        "cluster.name": "splitbrain",
        "cluster.listen": f"{address}:{ROUTE_PORT}",
        "cluster.routes": [f"nats://{one}:{ROUTE_PORT}" for one in routes],
        "accounts": {"$SYS": {"users": [{"user": ADMIN, "password": ADMIN}]}},
    }


def _select_server_settings(options: Options) -> dict[str, str]:
    settings = {}
    for name, value in (options.extra or {}).items():
        if name in ("sync_interval", _SYNC):
            settings[_SYNC] = value.lower()
        elif name not in _OWN and not name.startswith(_STREAM):
            settings[name] = value
    return settings


def _render_config_block(settings: Mapping[str, str], indent: str) -> str:
    text = ""
    for key in dict.fromkeys(name.partition(".")[0] for name in settings):
        if key in settings:
            text += f"{indent}{key}: {settings[key]}\n"
        else:
            inner = {name[len(key) + 1 :]: settings[name] for name in settings if name.startswith(f"{key}.")}
            text += f"{indent}{key} {{\n{_render_config_block(inner, indent + '  ')}{indent}}}\n"
    return text


def _quote_config_value(value: str) -> str:
    """Quote a value for a NATS configuration file, unless it is a number, a size such as 1MB, a boolean, a
    [list] or a {block}."""
    return value if re.fullmatch(r"-?\d+([KMGT]B?)?|true|false|[\[{].*", value) else json.dumps(value)


def _parse_json_or_text(value: str) -> Any:
    try:
        return json.loads(value)
    except ValueError:
        return value


def _run_server_program(options: Options, *arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [*get_server_command(options), *arguments], capture_output=True, text=True, check=False
    )
