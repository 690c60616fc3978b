"""Builds an `AgentConfig` from an agent's command line and configuration files, with Consul's precedence.

Flags and files are first converted to one form, values by the keys of `impl.settings.keys`, and merged. The
result is read in one place, so a flag and its key cannot behave differently. An error names the flag, or the
file and the key.
"""

from __future__ import annotations

import ipaddress
import os
import re
import socket
import uuid
from base64 import b64decode
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import fields, replace
from pathlib import Path
from typing import Any, cast

from splitbrain.impl.acl.config import AclConfig, AgentTokenSecrets, DownPolicy
from splitbrain.impl.config import (
    LOG_LEVELS,
    NODE_ID_FILE,
    REPLICATED_BYTES_MAX,
    SYSLOG_FACILITIES,
    AgentConfig,
    BrokenConfig,
    DnsConfig,
    HttpConfig,
    LogConfig,
    RateLimitConfig,
    parse_address,
)
from splitbrain.impl.formats.durations import parse_duration
from splitbrain.impl.gossip import LAN, NAME_BYTES_MAX, WAN
from splitbrain.impl.gossip import Config as GossipConfig
from splitbrain.impl.net import address_templates, addresses
from splitbrain.impl.ports import Ports
from splitbrain.impl.settings.files import Settings, merge_settings, parse_settings, read_settings_files
from splitbrain.impl.settings.flags import (
    parse_flags,
)
from splitbrain.impl.settings.keys import KEYS
from splitbrain.impl.sizes import Sizes
from splitbrain.impl.tls.settings import InvalidTlsConfig, TlsConfig
from splitbrain.impl.tls.settings import read_tls_config as read_tls
from splitbrain.impl.watches.config import Watch, parse_watch

MILLISECOND_NS = 1_000_000
SECOND_NS = 1000 * MILLISECOND_NS
YEAR_NS = 365 * 24 * 3600 * SECOND_NS


class _SettingsReader:
    """Typed access to merged settings, whose types were already validated."""

    def __init__(self, settings: Settings, warnings: list[str] | None = None) -> None:
        self._settings = settings
        self.keys_read: set[str] = set()
        """The keys that were read. `tests/impl/test_command_line.py` checks that all others are marked as
        unsupported."""
        self.warnings: list[str] = [] if warnings is None else warnings

    def get(self, key: str, default: Any) -> Any:
        self.keys_read.add(key)
        return self._settings.get(key, default)

    def get_bool(self, key: str, default: bool = False) -> bool:
        value: bool = self.get(key, default)
        return value

    def get_text(self, key: str, default: str = "") -> str:
        value: str = self.get(key, default)
        return value

    def get_text_list(self, key: str) -> tuple[str, ...]:
        return tuple(self.get(key, ()))

    def get_mapping(self, key: str) -> dict[str, str]:
        return dict(self.get(key, {}))

    def get_objects(self, key: str) -> list[Any]:
        return list(self.get(key, ()))

    def get_duration(self, key: str, default_ns: int, *, pause: bool = False) -> int:
        """Return a duration setting in nanoseconds.

        `pause` marks a setting that is a delay between retries. Such a delay must be at least 1 ms.
        """
        text = self.get(key, None)
        return (
            default_ns if text is None else _parse_duration_setting(key, text, MILLISECOND_NS if pause else 0)
        )

    def get_timeout(self, key: str, default_ns: int) -> int:
        """Return a timeout setting in nanoseconds. The value "0s" means no timeout, and is returned as one
        year."""
        return self.get_duration(key, default_ns) or YEAR_NS

    def get_port(self, key: str, default: int) -> int:
        value: int = self.get(key, default)
        if not -1 <= value < 65536:
            raise BrokenConfig(f"{key}: {value} is not a port")
        return value

    def get_count(self, key: str, default: int, least: int = 1) -> int:
        value: int = self.get(key, default)
        if value < least:
            raise BrokenConfig(f"{key}: {value} is less than {least}")
        return value

    def get_size_limit(self, key: str, default: int) -> int:
        """Return a setting that limits the size of replicated data, in bytes.

        Raises BrokenConfig if the limit is negative, or is more than one server can send to another.
        """
        value: int = self.get(key, default)
        if not 0 <= value <= REPLICATED_BYTES_MAX:
            why = f"is not between 0 and {REPLICATED_BYTES_MAX}, which one server can send to another"
            raise BrokenConfig(f"{key}: {value} {why}")
        return value

    def get_address(self, key: str, default: str) -> str:
        """Return the IP address in the setting `key`. Raises BrokenConfig unless it has exactly one."""
        found = self.get_listen_addresses(key, (default,))
        if len(found) != 1 or found[0].startswith(addresses.UNIX):
            raise BrokenConfig(f"{key}: {self.get(key, default)!r} is not one IP address")
        return found[0]

    def get_listen_addresses(self, key: str, default: tuple[str, ...]) -> tuple[str, ...]:
        """Return the addresses to listen on from the setting `key`, or `default` if it is unset.

        The setting is a space-separated list, and may contain templates. If it yields no address, the result
        is `default`, as in Consul. There are two exceptions: an empty `bind_addr` raises BrokenConfig, and an
        empty `client_addr` gives no addresses.
        """
        text = self.get(key, None)
        if text is None:
            return default
        try:
            found = addresses.parse_listen_addresses(text)
        except ValueError as error:
            raise BrokenConfig(f"{key}: {error}") from None
        if found:
            return found
        why = f"{text} matches no address on this machine" if text.strip() else "it is empty"
        if key == "bind_addr":
            raise BrokenConfig(f"{key}: {why}")
        if key == "client_addr":
            self.warnings.append(f"{key}: {why}: HTTP and DNS do not listen there")
            return ()
        if text.strip():
            self.warnings.append(f"{key}: {why}: using {' '.join(default) or 'none'}")
        return default

    def get_join_addresses(self, key: str, default_port: int) -> tuple[str, ...]:
        """Return a setting that lists the addresses of other agents to join.

        Address templates are expanded, but host names are not resolved. `default_port` is used only to
        validate the addresses, and is not added to them.
        """
        values: list[str] = []
        try:
            for text in filter(None, self.get_text_list(key)):
                expanded = address_templates.expand_templates(text)
                if not expanded.strip():
                    self.warnings.append(f"{key}: {text!r} matches no address on this machine")
                values += [text] if expanded == text else expanded.split()
            for text in values:
                parse_address(text, default_port)
        except ValueError as error:
            raise BrokenConfig(f"{key}: {error}") from None
        return tuple(values)


def _parse_duration_setting(key: str, text: str, least_ns: int = 0) -> int:
    try:
        value = parse_duration(text)
    except ValueError as error:
        raise BrokenConfig(f"{key}: {error}") from None
    if value < least_ns:
        raise BrokenConfig(f"{key}: {text} is {'less than 1ms' if least_ns else 'negative'}")
    return value


def list_unsupported_key_warnings(settings: Settings) -> list[str]:
    """Return a warning for each unsupported key. Raises BrokenConfig if ignoring a key would be unsafe."""
    warnings = []
    for name, value in sorted(settings.items()):
        key = KEYS[name]
        if not key.without or value in key.fulfilled or value in ("", [], {}):
            continue
        if key.protects:
            raise BrokenConfig(f"{name}: {key.without}. Remove the key to start without it")
        warnings.append(f"{name} has no effect: {key.without}")
    return warnings


def _build_config(
    settings: Settings, *, dev: bool, warnings: list[str] | None = None
) -> tuple[AgentConfig, set[str]]:
    """Build an `AgentConfig` from `settings`. Return it together with the set of configuration keys that were
    looked up to build it."""
    read = _SettingsReader(settings, warnings)
    dev = read.get_bool("dev", False) or dev
    server = read.get_bool("server", dev)
    bootstrap = read.get_bool("bootstrap", dev and server)
    expect = read.get_count("bootstrap_expect", 1 if bootstrap else 0, 0)
    if expect and not server:
        raise BrokenConfig("bootstrap_expect: only a server can bootstrap (-server)")
    bind = read.get_address("bind_addr", "127.0.0.1" if dev else "0.0.0.0")
    advertise = read.get_address("advertise_addr", _choose_advertise_address(bind))
    if ipaddress.ip_address(advertise).is_unspecified:
        raise BrokenConfig(f"advertise_addr: other agents cannot reach {advertise}")
    clients = read.get_listen_addresses("client_addr", ("127.0.0.1",))
    lan_port = read.get_port("ports.serf_lan", 8301)
    node_name = read.get_text("node_name") or socket.gethostname()
    datacenter = _read_datacenter(read)
    acl = _read_acl_config(read)
    wan_port = read.get_port("ports.serf_wan", 8302)
    join_wan = (
        read.get_join_addresses("start_join_wan", 8302),
        read.get_join_addresses("retry_join_wan", 8302),
    )
    if any(join_wan) and not server:
        raise BrokenConfig("start_join_wan, retry_join_wan: only servers know other datacenters (-server)")
    if any(join_wan) and wan_port < 0:
        raise BrokenConfig("start_join_wan, retry_join_wan: ports.serf_wan is -1: there is nothing to join")
    data_dir = read.get_text("data_dir")
    if not data_dir and not dev:
        raise BrokenConfig("data_dir: must be given (-data-dir), unless with -dev")
    wan_name = f"{node_name}.{datacenter}"
    if server and wan_port >= 0 and len(wan_name.encode()) > NAME_BYTES_MAX:
        raise BrokenConfig(f"node_name: the WAN name {wan_name!r} has more than {NAME_BYTES_MAX} bytes")
    multiplier = read.get_count("performance.raft_multiplier", 1)
    if multiplier > 10:
        raise BrokenConfig(f"performance.raft_multiplier: {multiplier} is not between 1 and 10")
    scripts = read.get_bool("enable_script_checks")
    sizes = Sizes(**{one.name: read.get_count(f"test_sizes.{one.name}", 0, 0) for one in fields(Sizes)})
    config = AgentConfig(
        node_name=node_name,
        node_id=read.get_text("node_id"),
        datacenter=datacenter,
        primary_datacenter=read.get_text("primary_datacenter").lower(),
        acl=acl,
        server=server,
        bootstrap_expect=expect,
        bind_addr=bind,
        advertise_addr=advertise,
        serf_lan_addr=read.get_address("serf_lan", bind),
        serf_wan_addr=read.get_address("serf_wan", bind),
        http=_read_http_config(read, clients),
        dns=_read_dns_config(read, clients),
        server_port=read.get_port("ports.server", 8300),
        serf_lan_port=lan_port,
        serf_wan_port=None if wan_port < 0 else wan_port,
        advertise_addr_wan=read.get_address("advertise_addr_wan", advertise),
        data_dir=Path(data_dir) if data_dir else None,
        start_join=read.get_join_addresses("start_join", lan_port),
        retry_join=read.get_join_addresses("retry_join", lan_port),
        retry_interval_ns=read.get_duration("retry_interval", AgentConfig.retry_interval_ns, pause=True),
        retry_max=read.get_count("retry_max", 0, 0),
        start_join_wan=join_wan[0],
        retry_join_wan=join_wan[1],
        retry_interval_wan_ns=read.get_duration(
            "retry_interval_wan", AgentConfig.retry_interval_wan_ns, pause=True
        ),
        retry_max_wan=read.get_count("retry_max_wan", 0, 0),
        raft_multiplier=multiplier,
        raft_snapshot_threshold=read.get_count(
            "raft_snapshot_threshold", AgentConfig.raft_snapshot_threshold
        ),
        raft_snapshot_interval_ns=read.get_duration(
            "raft_snapshot_interval", AgentConfig.raft_snapshot_interval_ns, pause=True
        ),
        raft_trailing_logs=read.get_count("raft_trailing_logs", AgentConfig.raft_trailing_logs, 0),
        raft_append_entries_max=read.get_count(
            "raft_append_entries_max", AgentConfig.raft_append_entries_max
        ),
        raft_append_in_flight_max=read.get_count(
            "raft_append_in_flight_max", AgentConfig.raft_append_in_flight_max
        ),
        server_stabilization_ns=read.get_duration(
            "autopilot.server_stabilization_time", AgentConfig.server_stabilization_ns
        ),
        cleanup_dead_servers=read.get_bool("autopilot.cleanup_dead_servers", True),
        last_contact_threshold_ns=read.get_duration(
            "autopilot.last_contact_threshold", AgentConfig.last_contact_threshold_ns
        ),
        max_trailing_logs=read.get_count("autopilot.max_trailing_logs", AgentConfig.max_trailing_logs, 0),
        min_quorum=read.get_count("autopilot.min_quorum", 0, 0),
        rpc_hold_timeout_ns=read.get_duration(
            "performance.rpc_hold_timeout", AgentConfig.rpc_hold_timeout_ns
        ),
        node_meta=read.get_mapping("node_meta"),
        enable_script_checks=scripts,
        enable_local_script_checks=read.get_bool("enable_local_script_checks", scripts),
        session_ttl_ns_min=read.get_duration("session_ttl_min", AgentConfig.session_ttl_ns_min),
        kv_max_value_size=read.get_size_limit("limits.kv_max_value_size", AgentConfig.kv_max_value_size),
        txn_max_req_len=read.get_size_limit("limits.txn_max_req_len", AgentConfig.txn_max_req_len),
        http_max_conns_per_client=max(
            0, read.get("limits.http_max_conns_per_client", AgentConfig.http_max_conns_per_client)
        ),
        rpc_max_conns_per_client=max(
            0, read.get("limits.rpc_max_conns_per_client", AgentConfig.rpc_max_conns_per_client)
        ),
        rate_limits=_read_rate_limits(read),
        https_handshake_timeout_ns=read.get_timeout(
            "limits.https_handshake_timeout", AgentConfig.https_handshake_timeout_ns
        ),
        rpc_handshake_timeout_ns=read.get_timeout(
            "limits.rpc_handshake_timeout", AgentConfig.rpc_handshake_timeout_ns
        ),
        rpc_client_timeout_ns=read.get_timeout(
            "limits.rpc_client_timeout", AgentConfig.rpc_client_timeout_ns
        ),
        watches=_read_watches(read),
        gossip_lan=_read_gossip_config(read, "gossip_lan", sizes.apply_to(LAN)),
        gossip_wan=_read_gossip_config(read, "gossip_wan", sizes.apply_to(WAN)),
        encrypt=_read_gossip_key(read),
        encrypt_verify_incoming=read.get_bool("encrypt_verify_incoming", True),
        encrypt_verify_outgoing=read.get_bool("encrypt_verify_outgoing", True),
        disable_keyring_file=read.get_bool("disable_keyring_file"),
        tls=_read_tls_config(read),
        https_port=read.get_port("ports.https", -1) or -1,
        connect=read.get_bool("connect.enabled"),
        connect_cluster_id=str(read.get("connect.ca_config", {}).get("cluster_id", "")),
        disable_coordinates=read.get_bool("disable_coordinates"),
        rejoin_after_leave=read.get_bool("rejoin_after_leave", False),
        leave_on_terminate=read.get_bool("leave_on_terminate", not server),
        leave_on_interrupt=not read.get_bool("skip_leave_on_interrupt", server),
        log_level=_read_log_level(read),
        log=_read_log_config(read),
        pid_file=read.get_text("pid_file"),
        dev=dev,
        test_sizes=sizes,
    )
    defined = read.get_objects("services"), read.get_objects("checks")
    if any(defined):
        from splitbrain.impl.features.services import add_service_and_check_definitions

        try:
            config = add_service_and_check_definitions(config, *defined)
        except ValueError as error:
            raise BrokenConfig(str(error)) from None
    return config, read.keys_read


def _read_choice(reader: _SettingsReader, key: str, default: str, choices: Iterable[str]) -> str:
    text = reader.get_text(key).lower() or default
    if text not in choices:
        raise BrokenConfig(f"{key}: {text!r} is none of {', '.join(choices)}")
    return text


def _read_log_level(reader: _SettingsReader) -> str:
    if reader.get_text("log_level").lower() == "warning":
        return "warn"
    return _read_choice(reader, "log_level", "info", LOG_LEVELS)


def _choose_advertise_address(bind: str) -> str:
    """Return the address to advertise to other agents if none is configured.

    This is the bind address `bind`, unless that is a wildcard. For a wildcard it is this machine's address on
    the default route, or the loopback address if there is no such route.
    """
    if bind == "0.0.0.0":
        return addresses.find_default_route_address() or "127.0.0.1"
    if bind == "::":
        return addresses.find_default_route_address(socket.AF_INET6) or "::1"
    return bind


def _read_acl_config(reader: _SettingsReader) -> AclConfig:
    down = ("allow", "deny", "extend-cache", "async-cache")
    return AclConfig(
        enabled=reader.get_bool("acl.enabled"),
        default_allows=_read_choice(reader, "acl.default_policy", "allow", ("allow", "deny")) == "allow",
        down_policy=cast(DownPolicy, _read_choice(reader, "acl.down_policy", AclConfig.down_policy, down)),
        token_ttl_ns=reader.get_duration("acl.token_ttl", AclConfig.token_ttl_ns),
        enable_key_list_policy=reader.get_bool("acl.enable_key_list_policy"),
        enable_token_persistence=reader.get_bool("acl.enable_token_persistence"),
        tokens=AgentTokenSecrets(
            **{one.name: reader.get_text(f"acl.tokens.{one.name}") for one in fields(AgentTokenSecrets)}
        ),
    )


def _read_rate_limits(reader: _SettingsReader) -> RateLimitConfig:
    return RateLimitConfig(
        rpc_rate=reader.get("limits.rpc_rate", -1),
        rpc_max_burst=reader.get_count("limits.rpc_max_burst", RateLimitConfig.rpc_max_burst, 0),
        mode=_read_choice(
            reader, "limits.request_limits.mode", "disabled", ("disabled", "permissive", "enforcing")
        ),
        read_rate=reader.get("limits.request_limits.read_rate", -1),
        write_rate=reader.get("limits.request_limits.write_rate", -1),
    )


def _read_watches(reader: _SettingsReader) -> tuple[Watch, ...]:
    watches = []
    for number, given in enumerate(reader.get_objects("watches"), 1):
        try:
            watches.append(parse_watch(given))
        except ValueError as error:
            raise BrokenConfig(f"watches, number {number}: {error}") from None
    return tuple(watches)


def _read_datacenter(reader: _SettingsReader) -> str:
    name = reader.get_text("datacenter", "dc1").lower()
    if not re.fullmatch(r"[a-z0-9_-]{1,63}", name):  # it becomes a DNS label
        raise BrokenConfig(f"datacenter: {name!r} can have letters, digits, underscores and hyphens only")
    return name


def _read_gossip_key(reader: _SettingsReader) -> str:
    """Return the gossip encryption key from the `encrypt` setting, in base64, or "" if there is none.

    Raises BrokenConfig if the key is invalid. The error message does not reveal the key.
    """
    key = reader.get_text("encrypt")
    try:
        if not key or len(b64decode(key, validate=True)) in (16, 24, 32):
            return key
    except ValueError:
        pass
    raise BrokenConfig("encrypt: the key must be 16, 24 or 32 bytes in base64 (`proconsul keygen` makes one)")


def _read_tls_config(reader: _SettingsReader) -> TlsConfig:
    try:
        return read_tls(reader.get)
    except InvalidTlsConfig as error:
        raise BrokenConfig(str(error)) from None


def _read_http_config(reader: _SettingsReader, clients: tuple[str, ...]) -> HttpConfig:
    modes = reader.get_text("unix_sockets.mode")
    if not re.fullmatch("[0-7]*", modes):
        raise BrokenConfig(f"unix_sockets.mode: {modes!r} is not a mode like 0660")
    for name, value in (headers := reader.get_mapping("http_config.response_headers")).items():
        if not re.fullmatch(r"[!#$%&'*+.^_`|~0-9A-Za-z-]+", name) or not value.isprintable():
            raise BrokenConfig(f"http_config.response_headers: {name!r} with {value!r} is not a valid header")
    try:
        networks = reader.get_text_list("http_config.allow_write_http_from")
        writers = tuple(str(ipaddress.ip_network(network, strict=False)) for network in networks)
    except ValueError as error:
        raise BrokenConfig(f"http_config.allow_write_http_from: {error}") from None
    longest_ns = reader.get_duration("max_query_time", HttpConfig.wait_ns_max)
    if longest_ns > HttpConfig.wait_ns_max:
        raise BrokenConfig("max_query_time: no server waits longer than 10m")
    return HttpConfig(
        addresses=reader.get_listen_addresses("addresses.http", clients),
        port=reader.get_port("ports.http", 8500) or -1,  # 0 means "off" in Consul, not "any free port"
        https_addresses=reader.get_listen_addresses("addresses.https", clients),
        socket_owner=(
            _read_user_or_group_id(reader, "unix_sockets.user"),
            _read_user_or_group_id(reader, "unix_sockets.group"),
        ),
        socket_mode=int(modes, 8) if modes else None,
        headers=headers,
        blocked=reader.get_text_list("http_config.block_endpoints"),
        writers=writers,
        default_wait_ns=reader.get_duration("default_query_time", HttpConfig.default_wait_ns),
        wait_ns_max=longest_ns,
    )


def _read_user_or_group_id(reader: _SettingsReader, key: str) -> int:
    text = reader.get_text(key)
    if not re.fullmatch(r"\d{0,10}", text):
        raise BrokenConfig(f"{key}: {text!r} is not a numeric id")
    return int(text) if text else -1


def _read_log_config(reader: _SettingsReader) -> LogConfig:
    syslog = reader.get_bool("enable_syslog")
    facility = _read_choice(reader, "syslog_facility", "local0", SYSLOG_FACILITIES)
    return LogConfig(
        as_json=reader.get_bool("log_json"),
        file=reader.get_text("log_file"),
        rotate_bytes=reader.get_count("log_rotate_bytes", 0, 0),
        rotate_ns=reader.get_duration("log_rotate_duration", LogConfig.rotate_ns, pause=True),
        files_max=reader.get_count("log_rotate_max_files", 0, -1),
        syslog=facility if syslog else "",
    )


def _read_dns_config(reader: _SettingsReader, clients: tuple[str, ...]) -> DnsConfig:
    listening = reader.get_listen_addresses("addresses.dns", clients)
    if any(one.startswith(addresses.UNIX) for one in listening):
        raise BrokenConfig("addresses.dns: DNS cannot be on a unix socket")
    return DnsConfig(
        addresses=listening,
        port=None if reader.get("ports.dns", None) is None else reader.get_port("ports.dns", -1) or -1,
        domain=_read_domain(reader, "domain", DnsConfig.domain),
        alt_domain=_read_domain(reader, "alt_domain", ""),
        node_ttl=reader.get_duration("dns_config.node_ttl", 0) // SECOND_NS,
        service_ttls={
            name: _parse_duration_setting(f"dns_config.service_ttl.{name}", text) // SECOND_NS
            for name, text in reader.get_mapping("dns_config.service_ttl").items()
        },
        only_passing=reader.get_bool("dns_config.only_passing"),
        enable_truncate=reader.get_bool("dns_config.enable_truncate"),
    )


def _read_domain(reader: _SettingsReader, key: str, default: str) -> str:
    domain = reader.get_text(key, default)
    if domain and not re.fullmatch(r"[A-Za-z0-9_-]{1,63}(\.[A-Za-z0-9_-]{1,63}){0,3}\.?", domain):
        raise BrokenConfig(f"{key}: {domain!r} is not a valid DNS name")
    return domain or default


def _read_gossip_config(reader: _SettingsReader, key: str, defaults: GossipConfig) -> GossipConfig:
    """Read a gossip pool's settings from the configuration section `key`.

    The section has Consul's keys, and some additional keys that are named after memberlist and Serf options.
    """
    durations = {
        "probe_interval": "probe_interval_ns",
        "probe_timeout": "probe_timeout_ns",
        "gossip_interval": "gossip_interval_ns",
        "push_pull_interval": "push_pull_interval_ns",
        "reconnect_interval": "reconnect_interval_ns",
        "tcp_timeout": "stream_timeout_ns",
        "dead_node_reclaim_time": "dead_node_reclaim_ns",
    }
    counts = {
        "gossip_nodes": "gossip_nodes",
        "suspicion_mult": "suspicion_multiplier",
        "retransmit_mult": "retransmit_multiplier",
    }
    changes = {own: reader.get_count(f"{key}.{name}", getattr(defaults, own)) for name, own in counts.items()}
    for name, own in durations.items():
        changes[own] = reader.get_duration(f"{key}.{name}", getattr(defaults, own))
        if changes[own] < 1:
            raise BrokenConfig(f"{key}.{name}: must be positive")
    return replace(defaults, **changes)


def load_agent_config(
    arguments: Sequence[str], environment: Mapping[str, str] | None = None
) -> tuple[AgentConfig, list[str]]:
    """Build the configuration from the arguments after `agent`, and return it with the warnings.

    Raises UsageError or BrokenConfig.
    """
    line = parse_flags(arguments)
    warnings: list[str] = []
    # As in Consul, list flags are merged before the files, and all other flags after them.
    settings = {key: value for key, value in line.settings.items() if isinstance(value, list)}
    for path in line.paths:
        for read_there in read_settings_files(path, line.form, warnings):
            settings = merge_settings(settings, read_there)
    local = (os.environ if environment is None else environment).get("CONSUL_LOCAL_CONFIG", "")
    settings = merge_settings(
        settings, parse_settings(os.fsencode(local), "CONSUL_LOCAL_CONFIG", "json", warnings)
    )
    settings = merge_settings(
        settings, {key: value for key, value in line.settings.items() if not isinstance(value, list)}
    )
    for number, piece in enumerate(line.pieces, 1):
        settings = merge_settings(
            settings, parse_settings(os.fsencode(piece), f"-hcl, number {number}", "hcl", warnings)
        )
    config, _ = _build_config(settings, dev=line.dev, warnings=warnings)
    return config, [*warnings, *list_unsupported_key_warnings(settings)]


async def assign_node_id(config: AgentConfig, ports: Ports) -> AgentConfig:
    """Return `config` with a node id: the configured one, the one on disk, or a new one.

    The id is saved before it is used. It identifies this server in the Raft configuration, so it must survive
    a restart. Raises OSError, and BrokenConfig if the id is not a UUID.
    """
    kept = ""
    if NODE_ID_FILE in ports.disk.list_file_names():
        kept = ports.disk.read(NODE_ID_FILE).decode(errors="replace").strip()
    text = config.node_id or kept or str(uuid.UUID(int=ports.random.getrandbits(128), version=4))
    try:
        node_id = str(uuid.UUID(text))
    except ValueError:
        where = "node_id" if config.node_id else f"{config.data_dir}/{NODE_ID_FILE}"
        raise BrokenConfig(f"{where}: {text!r} is not a UUID") from None
    # A server without other files may have been killed while it saved the id, which is then not durable.
    is_first_start = config.server and [*ports.disk.list_file_names()] == [NODE_ID_FILE]
    if node_id != kept or is_first_start:
        await ports.disk.replace(NODE_ID_FILE, f"{node_id}\n".encode())
    return replace(config, node_id=node_id)
