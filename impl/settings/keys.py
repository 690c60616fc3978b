"""The table of all configuration keys, with each key's type, description and command-line flag.

A key that is not listed is refused, as in Consul. The flags, their help text and the validation of files all
derive from this table. `impl.settings.load` builds an `AgentConfig` from the values.

A key is unsupported if `without` gives a reason. Setting it causes one warning. If the key is a security
measure (`protects`), the agent refuses to start instead. Values in `fulfilled` are accepted silently, because
they match what the agent does anyway.

Source: Consul 1.15.4, agent/config/config.go and deprecated.go.
"""

from __future__ import annotations

import difflib
import enum
from dataclasses import dataclass, replace
from typing import Any


class Kind(enum.Enum):
    """The type of a key's value. Each member's value is the error text for a mismatch."""

    SWITCH = "neither true nor false"
    NUMBER = "not a whole number"
    FRACTION = "not a number"
    TEXT = "not a text"
    DURATION = "not a duration like 30s"
    TEXTS = "not a list of texts"
    NAMED = "must be an object whose values are strings"
    OBJECT = "not an object"
    OBJECTS = "not a list of objects"


@dataclass(frozen=True, slots=True)
class Key:
    kind: Kind
    about: str = ""
    flag: str = ""
    without: str = ""
    protects: bool = False
    fulfilled: tuple[Any, ...] = ()
    secret: bool = False
    """Whether the value must be kept out of error messages."""
    now: str = ""
    """The key that replaces this deprecated one."""


def _switch(about: str, flag: str = "") -> Key:
    return Key(Kind.SWITCH, about, flag)


def _number(about: str, flag: str = "") -> Key:
    return Key(Kind.NUMBER, about, flag)


def _text(about: str, flag: str = "") -> Key:
    return Key(Kind.TEXT, about, flag)


def _duration(about: str, flag: str = "") -> Key:
    return Key(Kind.DURATION, about, flag)


def _texts(about: str, flag: str = "") -> Key:
    return Key(Kind.TEXTS, about, flag)


def _without(why: str, kind: Kind, *fulfilled: Any, flag: str = "") -> Key:
    return Key(kind, why, flag, without=why, fulfilled=fulfilled)


def _refused(why: str, kind: Kind, *fulfilled: Any, flag: str = "") -> Key:
    return Key(kind, why, flag, without=why, protects=True, fulfilled=fulfilled)


def _now(key: str, kind: Kind, *, secret: bool = False) -> Key:
    return Key(kind, f"now {key}", now=key, secret=secret)


def _token(about: str) -> Key:
    return replace(_text(about), secret=True)


SWITCH, NUMBER, FRACTION, TEXT, DURATION = Kind.SWITCH, Kind.NUMBER, Kind.FRACTION, Kind.TEXT, Kind.DURATION
TEXTS, NAMED, OBJECT, OBJECTS = Kind.TEXTS, Kind.NAMED, Kind.OBJECT, Kind.OBJECTS

NO_MESH = "there is no service mesh"
NO_GRPC = "there is no gRPC"
NO_WEB = "there is no web interface"
FILES_ALONE = "agents are configured by files and flags alone"
OWN_CERTIFICATES = "servers issue no certificates; create them with `proconsul tls cert create -client`"
NO_SINKS = "metrics are not pushed; scrape /v1/agent/metrics"
NO_CACHE = "agents have no cache"
ENTERPRISE = "only Consul Enterprise has it"
NOT_ADJUSTABLE = "this is not adjustable"

KEYS: dict[str, Key] = {
    # Identity
    "server": _switch("Run as a server, which stores the state and takes part in Raft", "server"),
    "dev": _switch("The same as -dev. Consul does not have this key"),
    "datacenter": _text("The datacenter's name", "datacenter"),
    "node_name": _text("The node's name, unique in the datacenter (default: the host name)", "node"),
    "node_id": _text("The node's id, a UUID (default: generated, and kept in the data directory)", "node-id"),
    "node_meta": Key(NAMED, "Metadata of the node, as KEY:VALUE", "node-meta"),
    "data_dir": _text("The directory for persistent state", "data-dir"),
    "disable_host_node_id": _without(
        "node ids never come from the host", SWITCH, True, flag="disable-host-node-id"
    ),
    "tagged_addresses": _without("a node has only its LAN and WAN addresses", NAMED),
    # Bootstrapping, joining and leaving
    "bootstrap": _switch("Bootstrap a cluster of one server", "bootstrap"),
    "bootstrap_expect": _number(
        "The number of servers that bootstrap the cluster together", "bootstrap-expect"
    ),
    "retry_join": _texts("Join this agent, and retry until that succeeds", "retry-join"),
    "retry_interval": _duration("Between two tries", "retry-interval"),
    "retry_max": _number("Exit after this many failed attempts to join; 0: never", "retry-max"),
    "start_join": _texts("Try once to join this agent at the start", "join"),
    "retry_join_wan": _texts(
        "Join this server of another datacenter, and retry until that succeeds", "retry-join-wan"
    ),
    "retry_interval_wan": _duration("The time between attempts of -retry-join-wan", "retry-interval-wan"),
    "retry_max_wan": _number("Like -retry-max, for -retry-join-wan", "retry-max-wan"),
    "start_join_wan": _texts("Try once to join this server of another datacenter", "join-wan"),
    "rejoin_after_leave": _without("an agent joins only its configured addresses", SWITCH, flag="rejoin"),
    "leave_on_terminate": _switch("Leave the cluster on SIGTERM (default: only clients do)"),
    "skip_leave_on_interrupt": _switch("Do not leave the cluster on SIGINT (default: only clients leave)"),
    "reconnect_timeout": _without("a failed agent is forgotten after 72h", DURATION, "72h"),
    "reconnect_timeout_wan": _without("a failed server is forgotten after 72h", DURATION, "72h"),
    "advertise_reconnect_timeout": _without("a failed agent is forgotten after 72h", DURATION),
    "server_rejoin_age_max": _without("a server may come back at any age", DURATION),
    # Addresses
    "bind_addr": _text("The address to listen on for other agents", "bind"),
    "advertise_addr": _text("The address advertised to other agents", "advertise"),
    "advertise_addr_wan": _text("The address advertised to other datacenters", "advertise-wan"),
    "advertise_addr_ipv4": _without("a node has only its LAN and WAN addresses", TEXT),
    "advertise_addr_ipv6": _without("a node has only its LAN and WAN addresses", TEXT),
    "advertise_addr_wan_ipv4": _without("a node has only its LAN and WAN addresses", TEXT),
    "advertise_addr_wan_ipv6": _without("a node has only its LAN and WAN addresses", TEXT),
    "serf_lan": _text("The address for gossip within the datacenter, if not -bind", "serf-lan-bind"),
    "serf_wan": _text("The address for gossip between datacenters, if not -bind", "serf-wan-bind"),
    "client_addr": _text("The addresses to listen on for HTTP and DNS, separated by spaces", "client"),
    "addresses.http": _text("The same for HTTP alone; also unix:///path"),
    "addresses.dns": _text("The same for DNS alone"),
    "addresses.https": _text("The same for HTTPS alone"),
    "addresses.grpc": _without(NO_GRPC, TEXT),
    "addresses.grpc_tls": _without(NO_GRPC, TEXT),
    "ports.http": _number("The port of the HTTP API; -1: none", "http-port"),
    "ports.https": _number("The port of the HTTPS API; -1: none", "https-port"),
    "ports.dns": _number("The port of DNS; -1: none", "dns-port"),
    "ports.server": _number("The port for RPC and Raft", "server-port"),
    "ports.serf_lan": _number("The port of gossip within the datacenter", "serf-lan-port"),
    "ports.serf_wan": _number("The port of gossip between datacenters; -1: none", "serf-wan-port"),
    "ports.grpc": _without(NO_GRPC, NUMBER, -1, 0, flag="grpc-port"),
    "ports.grpc_tls": _without(NO_GRPC, NUMBER, -1, 0, flag="grpc-tls-port"),
    "ports.proxy_min_port": _without(NO_MESH, NUMBER),
    "ports.proxy_max_port": _without(NO_MESH, NUMBER),
    "ports.sidecar_min_port": _without(NO_MESH, NUMBER),
    "ports.sidecar_max_port": _without(NO_MESH, NUMBER),
    "ports.expose_min_port": _without(NO_MESH, NUMBER),
    "ports.expose_max_port": _without(NO_MESH, NUMBER),
    "unix_sockets.user": _text("The numeric user id of a unix socket in `addresses.http`"),
    "unix_sockets.group": _text("Its group: a number"),
    "unix_sockets.mode": _text("The socket's mode, such as 0660"),
    "serf_lan_allowed_cidrs": _refused(
        "gossip is accepted from every address; use a firewall", TEXTS, flag="serf-lan-allowed-cidrs"
    ),
    "serf_wan_allowed_cidrs": _refused(
        "gossip is accepted from every address; use a firewall", TEXTS, flag="serf-wan-allowed-cidrs"
    ),
    "translate_wan_addrs": _without("responses always have LAN addresses", SWITCH, False),
    # HTTP
    "http_config.response_headers": Key(NAMED, "Headers of every answer"),
    "http_config.block_endpoints": _texts("Path prefixes that are answered with 403"),
    "http_config.allow_write_http_from": _texts(
        "Networks that may write, like 10.0.0.0/8", "allow-write-http-from"
    ),
    "http_config.max_header_bytes": _without("headers may have 1 MiB", NUMBER),
    "http_config.use_cache": _without(NO_CACHE, SWITCH, False),
    "default_query_time": _duration("The default wait of a blocking query", "default-query-time"),
    "max_query_time": _duration("The longest wait of a blocking query", "max-query-time"),
    "disable_http_unprintable_char_filter": _without("unprintable keys are always refused", SWITCH, False),
    "enable_debug": _without("there is no profiler", SWITCH, False),
    # Limits
    "limits.http_max_conns_per_client": _number("HTTP connections from one address; 0: any number"),
    "limits.rpc_max_conns_per_client": _number("Other agents' connections from one address; 0: any number"),
    "limits.kv_max_value_size": _number("Bytes of a value"),
    "limits.txn_max_req_len": _number("Bytes of a transaction"),
    "limits.https_handshake_timeout": _duration("For the TLS handshake of an HTTPS client"),
    "limits.rpc_handshake_timeout": _duration("For the handshake on the server port"),
    "limits.rpc_client_timeout": _duration("For a server's answer, in addition to a blocking query's wait"),
    "limits.rpc_rate": Key(FRACTION, "Requests a second that this agent makes; -1: no limit"),
    "limits.rpc_max_burst": _number("Requests that it may make at once"),
    "limits.request_limits.mode": _text("disabled, permissive (only count) or enforcing"),
    "limits.request_limits.read_rate": Key(FRACTION, "Reads a second that this server takes; -1: no limit"),
    "limits.request_limits.write_rate": Key(FRACTION, "Writes a second that this server takes; -1: no limit"),
    # Consensus
    "performance.raft_multiplier": _number("Scales Raft's timeouts, from 1 to 10"),
    "performance.rpc_hold_timeout": _duration("How long a request waits for a leader"),
    "performance.leave_drain_time": _without(NOT_ADJUSTABLE, DURATION),
    "raft_snapshot_threshold": _number("Log entries between two snapshots"),
    "raft_snapshot_interval": _duration("How often to look whether a snapshot is due"),
    "raft_trailing_logs": _number("Log entries that are kept after a snapshot"),
    "raft_append_entries_max": _number("Entries in one message to a follower"),
    "raft_append_in_flight_max": _number("Messages in flight to one follower"),
    "raft_protocol": _without("servers speak version 3", NUMBER, 3, flag="raft-protocol"),
    "protocol": _without("agents speak version 2", NUMBER, 0, 2, 3, flag="protocol"),
    "raft_logstore": _without("the log has its own format", OBJECT),
    "raft_boltdb": _without("the log has its own format", OBJECT),
    "autopilot.server_stabilization_time": _duration("How long a new server is healthy before it votes"),
    "autopilot.cleanup_dead_servers": _switch("Remove dead servers that have been replaced"),
    "autopilot.last_contact_threshold": _duration("A server that is silent for longer is unhealthy"),
    "autopilot.max_trailing_logs": _number("A server that lags by more entries is unhealthy"),
    "autopilot.min_quorum": _number("Never remove dead servers below this number of voters"),
    "autopilot.disable_upgrade_migration": _without(ENTERPRISE, SWITCH),
    "autopilot.redundancy_zone_tag": _without(ENTERPRISE, TEXT),
    "autopilot.upgrade_version_tag": _without(ENTERPRISE, TEXT),
    # Gossip
    **{
        f"gossip_{pool}.{name}": key
        for pool in ("lan", "wan")
        for name, key in {
            "probe_interval": _duration("Between two probes"),
            "probe_timeout": _duration("The time before a probe is repeated through other members"),
            "gossip_interval": _duration("The time between two rounds of gossip"),
            "gossip_nodes": _number("Agents that receive each round of gossip"),
            "suspicion_mult": _number("Scales the time that a suspect has to refute"),
            "retransmit_mult": _number("Scales the number of retransmissions"),
            "push_pull_interval": _duration("The time between two full exchanges of state"),
            "reconnect_interval": _duration("The time between attempts to reach failed members"),
            "tcp_timeout": _duration("How long an exchange may take"),
            "dead_node_reclaim_time": _duration(
                "The time before another address may take a dead agent's name"
            ),
        }.items()
    },
    "disable_coordinates": _switch("Do not send this node's network coordinate"),
    "encrypt": Key(TEXT, "The initial key for gossip encryption", "encrypt", secret=True),
    "encrypt_verify_incoming": _switch("Refuse unencrypted gossip if there is a key"),
    "encrypt_verify_outgoing": _switch("Encrypt gossip if there is a key"),
    "disable_keyring_file": _switch("Keep the keys of gossip in memory only", "disable-keyring-file"),
    # TLS
    **{
        f"tls.{door}.{name}": key
        for door in ("defaults", "internal_rpc", "https")
        for name, key in {
            "ca_file": _text("Whose certificates are good"),
            "ca_path": _text("The same, as a directory of files"),
            "cert_file": _text("This agent's certificate"),
            "key_file": _text("The key of it"),
            "tls_min_version": _text("TLSv1_2, if nothing is said"),
            "tls_cipher_suites": _text("With commas between them"),
            "verify_incoming": _switch("Require a valid client certificate"),
            "verify_outgoing": _switch("Use TLS for outgoing connections, and verify the peer"),
            "use_auto_cert": _without(NO_GRPC, SWITCH, False),
        }.items()
    },
    "tls.internal_rpc.verify_server_hostname": _switch(
        "Require that a server's certificate is for server.DATACENTER.DOMAIN"
    ),
    "tls.grpc": _without(NO_GRPC, OBJECT),
    "ca_file": _now("tls.defaults.ca_file", TEXT),
    "ca_path": _now("tls.defaults.ca_path", TEXT),
    "cert_file": _now("tls.defaults.cert_file", TEXT),
    "key_file": _now("tls.defaults.key_file", TEXT),
    "tls_cipher_suites": _now("tls.defaults.tls_cipher_suites", TEXT),
    "tls_min_version": _now("tls.defaults.tls_min_version", TEXT),
    "verify_incoming": _now("tls.defaults.verify_incoming", SWITCH),
    "verify_incoming_https": _now("tls.https.verify_incoming", SWITCH),
    "verify_incoming_rpc": _now("tls.internal_rpc.verify_incoming", SWITCH),
    "verify_outgoing": _now("tls.defaults.verify_outgoing", SWITCH),
    "verify_server_hostname": _now("tls.internal_rpc.verify_server_hostname", SWITCH),
    "tls_prefer_server_cipher_suites": _without("TLS has its own order", SWITCH),
    "server_name": _without("a certificate is for server.DATACENTER.DOMAIN", TEXT),
    "enable_agent_tls_for_checks": _without("checks show no certificate", SWITCH, False),
    "auto_encrypt.tls": _refused(OWN_CERTIFICATES, SWITCH, False),
    "auto_encrypt.allow_tls": _refused(OWN_CERTIFICATES, SWITCH, False),
    "auto_encrypt.dns_san": _without(FILES_ALONE, TEXTS),
    "auto_encrypt.ip_san": _without(FILES_ALONE, TEXTS),
    "auto_config.enabled": _refused(FILES_ALONE, SWITCH, False),
    "auto_config.authorization": _refused(FILES_ALONE, OBJECT, {"enabled": False}),
    "auto_config.intro_token": replace(_without(FILES_ALONE, TEXT), secret=True),
    "auto_config.intro_token_file": _without(FILES_ALONE, TEXT),
    "auto_config.server_addresses": _without(FILES_ALONE, TEXTS),
    "auto_config.dns_sans": _without(FILES_ALONE, TEXTS),
    "auto_config.ip_sans": _without(FILES_ALONE, TEXTS),
    # ACLs
    "acl.enabled": _switch("Enable access control"),
    "acl.default_policy": _text("The decision if no rule matches: allow or deny"),
    "acl.down_policy": _text("The decision while a token cannot be resolved"),
    "acl.token_ttl": _duration("How long an agent caches a resolved token"),
    "acl.policy_ttl": _without("policies come with their tokens", DURATION),
    "acl.role_ttl": _without("roles come with their tokens", DURATION),
    "acl.enable_key_list_policy": _switch("Require the level `list` to list keys"),
    "acl.enable_token_replication": _refused("the primary datacenter is asked for each token", SWITCH, False),
    "acl.enable_token_persistence": _switch("Persist the tokens that are set through the API"),
    "acl.msp_disable_bootstrap": _without(ENTERPRISE, SWITCH, False),
    "acl.tokens.initial_management": _token("The initial management token"),
    "acl.tokens.agent_recovery": _token("A token for this agent alone, which works without servers"),
    "acl.tokens.agent": _token("The token for the agent's own requests"),
    "acl.tokens.default": _token("The token for DNS, and for requests without a token"),
    "acl.tokens.replication": _token("A server's token for requests to the primary datacenter"),
    "acl.tokens.config_file_service_registration": _token("The token for services that files define"),
    "acl.tokens.managed_service_provider": _without(ENTERPRISE, OBJECTS),
    "acl.tokens.master": _now("acl.tokens.initial_management", TEXT, secret=True),
    "acl.tokens.agent_master": _now("acl.tokens.agent_recovery", TEXT, secret=True),
    "acl_agent_master_token": _now("acl.tokens.agent_recovery", TEXT, secret=True),
    "acl_agent_token": _now("acl.tokens.agent", TEXT, secret=True),
    "acl_token": _now("acl.tokens.default", TEXT, secret=True),
    "acl_master_token": _now("acl.tokens.initial_management", TEXT, secret=True),
    "acl_replication_token": _now("acl.tokens.replication", TEXT, secret=True),
    "acl_enable_key_list_policy": _now("acl.enable_key_list_policy", SWITCH),
    "enable_acl_replication": _now("acl.enable_token_replication", SWITCH),
    "acl_datacenter": _now("primary_datacenter", TEXT),
    "acl_default_policy": _now("acl.default_policy", TEXT),
    "acl_down_policy": _now("acl.down_policy", TEXT),
    "acl_enforce_version_8": _without("all rules are always enforced", SWITCH, True),
    "acl_ttl": _now("acl.token_ttl", DURATION),
    "primary_datacenter": _text("The datacenter that stores the tokens"),
    "primary_gateways": _without(NO_MESH, TEXTS, flag="primary-gateway"),
    "primary_gateways_interval": _without(NO_MESH, DURATION),
    # DNS
    "domain": _text("The DNS domain (default: consul)", "domain"),
    "alt_domain": _text("An additional DNS domain", "alt-domain"),
    "recursors": _without("foreign names are not resolved", TEXTS, flag="recursor"),
    "dns_config.node_ttl": _duration("The TTL of node records"),
    "dns_config.service_ttl": Key(NAMED, "The TTL of service records, by service; `*` matches all"),
    "dns_config.only_passing": _switch("Leave out the instances with a warning, too"),
    "dns_config.allow_stale": _without("every agent answers by itself", SWITCH, True),
    "dns_config.max_stale": _without("every agent answers by itself", DURATION),
    "dns_config.a_record_limit": _without(NOT_ADJUSTABLE, NUMBER, 0),
    "dns_config.udp_answer_limit": _without(NOT_ADJUSTABLE, NUMBER, 3),
    "dns_config.disable_compression": _without(NOT_ADJUSTABLE, SWITCH, False),
    "dns_config.enable_truncate": _without("a truncated answer is always marked", SWITCH, True),
    "dns_config.recursor_strategy": _without("foreign names are not resolved", TEXT),
    "dns_config.recursor_timeout": _without("foreign names are not resolved", DURATION),
    "dns_config.enable_additional_node_meta_txt": _without("names have no metadata", SWITCH, False),
    "dns_config.soa": _without(NOT_ADJUSTABLE, OBJECT),
    "dns_config.use_cache": _without(NO_CACHE, SWITCH, False),
    "dns_config.cache_max_age": _without(NO_CACHE, DURATION),
    "dns_config.prefer_namespace": _without(ENTERPRISE, SWITCH),
    # Services and checks
    "services": Key(OBJECTS, "Services on this node"),
    "checks": Key(OBJECTS, "Checks of this node, or of services"),
    "service": Key(OBJECTS, "One of them", now="services"),
    "check": Key(OBJECTS, "One of them", now="checks"),
    "enable_script_checks": _switch("Let checks run programs", "enable-script-checks"),
    "enable_local_script_checks": _switch(
        "Let the checks of configuration files run programs", "enable-local-script-checks"
    ),
    "check_output_max_size": _without(NOT_ADJUSTABLE, NUMBER, flag="check_output_max_size"),
    "check_update_interval": _without(NOT_ADJUSTABLE, DURATION, "5m"),
    "discard_check_output": _without("the output of checks is always kept", SWITCH, False),
    "session_ttl_min": _duration("The least TTL of a session"),
    "watches": Key(OBJECTS, "Programs to run, or URLs to call, when something changes"),
    "discovery_max_stale": _without("each request selects its own consistency", DURATION),
    "enable_central_service_config": _without(NO_MESH, SWITCH),
    "config_entries": _without(NO_MESH, OBJECT),
    "connect.enabled": _switch("Create a root certificate. There is no service mesh"),
    "connect.ca_config": Key(OBJECT, "`cluster_id`: the trust domain of the root certificate"),
    "connect.ca_provider": _without("the authority is Consul's own", TEXT, "consul"),
    "connect.enable_mesh_gateway_wan_federation": _without(NO_MESH, SWITCH, False),
    "connect.test_ca_leaf_root_change_spread": _without(NO_MESH, DURATION),
    "peering": _without("clusters are not peered", OBJECT, {"enabled": False}),
    "xds": _without(NO_MESH, OBJECT),
    # Logging and miscellaneous
    "log_level": _text("trace, debug, info, warn or error", "log-level"),
    "log_json": _switch("An object a line", "log-json"),
    "log_file": _text("A file for the log, besides standard error", "log-file"),
    "log_rotate_bytes": _number("Rotate the log file after this many bytes", "log-rotate-bytes"),
    "log_rotate_duration": _duration(
        "Rotate the log file after this time (default: 24h)", "log-rotate-duration"
    ),
    "log_rotate_max_files": _number("How many old files stay; 0: all, -1: none", "log-rotate-max-files"),
    "enable_syslog": _switch("Log to syslog, too", "syslog"),
    "syslog_facility": _text("As what: LOCAL0 if nothing is said"),
    "pid_file": _text("A file for the process id", "pid-file"),
    "auto_reload_config": _without("see `proconsul reload`", SWITCH, False, flag="auto-reload-config"),
    "disable_remote_exec": _without("remote execution is always disabled", SWITCH, True),
    "disable_update_check": _without("nobody asks for updates", SWITCH, True),
    "disable_anonymous_signature": _without("nobody asks for updates", SWITCH, True),
    "ui_config.enabled": _without(NO_WEB, SWITCH, False, flag="ui"),
    "ui_config.content_path": _without(NO_WEB, TEXT, flag="ui-content-path"),
    "ui_config.dir": _without(NO_WEB, TEXT, flag="ui-dir"),
    "ui_config.metrics_provider": _without(NO_WEB, TEXT),
    "ui_config.metrics_provider_files": _without(NO_WEB, TEXTS),
    "ui_config.metrics_provider_options_json": _without(NO_WEB, TEXT),
    "ui_config.metrics_proxy": _without(NO_WEB, OBJECT),
    "ui_config.dashboard_url_templates": _without(NO_WEB, NAMED),
    "ui": _now("ui_config.enabled", SWITCH),
    "ui_content_path": _now("ui_config.content_path", TEXT),
    "ui_dir": _now("ui_config.dir", TEXT),
    "cache": _without(NO_CACHE, OBJECT),
    "use_streaming_backend": _without("answers do not come as streams", SWITCH, False),
    "rpc.enable_streaming": _without("answers do not come as streams", SWITCH, False),
    **{
        f"telemetry.{name}": _without(NO_SINKS, kind)
        for name, kind in {
            **dict.fromkeys(
                (
                    *(f"circonus_api_{name}" for name in ("app", "token", "url")),
                    *(f"circonus_broker_{name}" for name in ("id", "select_tag")),
                    *(f"circonus_check_{name}" for name in ("display_name", "id", "instance_id", "tags")),
                    "circonus_check_force_metric_activation",
                    *(f"circonus_submission_{name}" for name in ("interval", "url")),
                    *("dogstatsd_addr", "metrics_prefix", "statsd_address", "statsite_address"),
                ),
                TEXT,
            ),
            **dict.fromkeys(
                ("enable_host_metrics", "filter_default", "retry_failed_connection"),
                SWITCH,
            ),
            **dict.fromkeys(("dogstatsd_tags", "prefix_filter"), TEXTS),
        }.items()
    },
    "telemetry.disable_hostname": _without("metrics never have the host name", SWITCH, True),
    "telemetry.prometheus_retention_time": _without("Prometheus can always scrape this agent", DURATION),
    "snapshot_agent": _without(ENTERPRISE, OBJECT),
    "license_path": _without(ENTERPRISE, TEXT),
    "reporting": _without(ENTERPRISE, OBJECT),
    "cloud": _without("there is no cloud behind it", OBJECT),
    "audit": _refused(ENTERPRISE, OBJECT, {"enabled": False}),
    "read_replica": _without(ENTERPRISE, SWITCH, False, flag="read-replica"),
    "non_voting_server": _now("read_replica", SWITCH),
    "segment": _without(ENTERPRISE, TEXT, flag="segment"),
    "segments": _without(ENTERPRISE, OBJECTS),
    "partition": _without(ENTERPRISE, TEXT, "default"),
}

SECTIONS = frozenset(
    ".".join(parts[:size]) for parts in (key.split(".") for key in KEYS) for size in range(1, len(parts))
)
"""The names of the objects that contain keys, such as `ports` and `limits.request_limits`."""


def unknown(key: str) -> str:
    """Return the error message for an unknown key, with a suggestion if a similar key exists."""
    similar = difflib.get_close_matches(key, KEYS.keys() | SECTIONS, 1)
    return f"invalid config key {key}" + (f" (did you mean {similar[0]}?)" if similar else "")
