"""What an agent is told: Consul's command line and configuration files, as one value.

Sources, later ones winning: the defaults, `-dev`, each `-config-file` and the files of each `-config-dir` (in
the order given, a directory's in lexical order), the flags, each `-hcl`. Lists (`retry_join`) add up. Keys
without effect here are told once, so that files written for Consul serve (`impl.settings.keys`).
"""

from __future__ import annotations

import ipaddress
import re
from dataclasses import dataclass, field, fields, replace
from pathlib import Path
from typing import TYPE_CHECKING

from splitbrain.impl.acl.config import AclConfig
from splitbrain.impl.gossip import LAN, WAN
from splitbrain.impl.gossip import Config as GossipConfig
from splitbrain.impl.ports import Address
from splitbrain.impl.raft import Config as RaftConfig
from splitbrain.impl.tls.settings import TlsConfig

if TYPE_CHECKING:
    from splitbrain.impl.records import Probe, Service
    from splitbrain.impl.watches.config import Watch

SECOND_NS = 1_000_000_000

REPLICATED_BYTES_MAX = 32 * 1024 * 1024
"""More than this no client may have replicated at once, whatever it is told: with what goes around it, it has
to fit into a frame (`impl.server.frames`). One that does not stays in the leader's log, and no follower ever
takes it, nor anything behind it."""


DNS_PORT = 8600

NODE_ID_FILE = "node-id"
"""The file in the data directory that holds the node's id."""

_MESSAGE_LENGTH_MAX = 1000


class BrokenConfig(Exception):
    """A configuration is wrong: the message names the file, and the line or the key."""

    def __init__(self, message: str) -> None:
        """Keep the message to one short line, whatever the keys and values that it quotes."""
        if len(message) > _MESSAGE_LENGTH_MAX:
            message = f"{message[: _MESSAGE_LENGTH_MAX - 200]} ... {message[-195:]}"
        super().__init__("".join(one if one.isprintable() else ascii(one)[1:-1] for one in message))


@dataclass(frozen=True, kw_only=True)
class DnsConfig:
    """What names the agent answers, and how."""

    addresses: tuple[str, ...] = ("127.0.0.1",)
    port: int | None = None
    """None: Consul's, unless another program has it. Negative: no DNS."""
    domain: str = "consul"
    alt_domain: str = ""
    """Another one that names may end in; empty: there is none."""
    node_ttl: int = 0
    """How many seconds others may remember an answer about a node."""
    service_ttls: dict[str, int] = field(default_factory=dict)
    """The same of services, by name; `web*` is for all that begin so, and `*` for all."""
    only_passing: bool = False
    """Leave out the instances with a warning, too."""

    def service_ttl(self, service: str) -> int:
        if service in self.service_ttls:
            return self.service_ttls[service]
        beginnings = [
            name for name in self.service_ttls if name[-1:] == "*" and service.startswith(name[:-1])
        ]
        return self.service_ttls[max(beginnings, key=len)] if beginnings else 0


@dataclass(frozen=True, kw_only=True)
class HttpConfig:
    """Where the API is, and what it does besides."""

    addresses: tuple[str, ...] = ("127.0.0.1",)
    """IPs, and `unix:///path`."""
    port: int = 8500
    """Negative: no API, but on unix sockets."""
    https_addresses: tuple[str, ...] = ("127.0.0.1",)
    socket_owner: tuple[int, int] = (-1, -1)
    """User and group of unix sockets; -1: the agent's own."""
    socket_mode: int | None = None
    headers: dict[str, str] = field(default_factory=dict)
    """Of every answer."""
    blocked: tuple[str, ...] = ()
    """Beginnings of paths that are answered with 403."""
    writers: tuple[str, ...] = ()
    """Networks that may write; empty: all may."""
    default_wait_ns: int = 300 * SECOND_NS
    """How long a blocking query waits that does not say."""
    wait_ns_max: int = 600 * SECOND_NS


@dataclass(frozen=True, kw_only=True)
class RateLimitConfig:
    """Rates are requests a second. A negative rate means no limit."""

    rpc_rate: float = -1
    rpc_max_burst: int = 1000
    mode: str = "disabled"
    """For the read and write rates: disabled, permissive or enforcing."""
    read_rate: float = -1
    write_rate: float = -1


LOG_LEVELS = {"trace": 10, "debug": 10, "info": 20, "warn": 30, "err": 40, "error": 40}

SYSLOG_FACILITIES = (
    *("kern", "user", "mail", "daemon", "auth", "syslog", "lpr", "news", "uucp", "cron", "authpriv", "ftp"),
    *(f"local{number}" for number in range(8)),
)


@dataclass(frozen=True, kw_only=True)
class LogConfig:
    """Where the log goes, besides standard error."""

    as_json: bool = False
    file: str = ""
    rotate_bytes: int = 0
    """0: no file is too large."""
    rotate_ns: int = 24 * 3600 * SECOND_NS
    files_max: int = 0
    """Old files that stay; 0: all; -1: none."""
    syslog: str = ""
    """A facility; empty: no syslog."""


@dataclass(frozen=True, kw_only=True)
class AgentConfig:
    """Everything that one agent is told. Field names follow Consul's configuration keys."""

    node_name: str
    node_id: str
    """A UUID. Found in or written to `data_dir/node-id` if not given. Empty until then."""
    datacenter: str = "dc1"
    primary_datacenter: str = ""
    """Which one has the tokens; empty: this one."""
    acl: AclConfig = field(default_factory=AclConfig)
    server: bool = False
    bootstrap_expect: int = 0
    """How many servers form the cluster at its first start; 1 with -bootstrap and -dev, 0: join a cluster."""
    bind_addr: str = "127.0.0.1"
    advertise_addr: str = "127.0.0.1"
    serf_lan_addr: str = ""
    """For gossip; empty: `bind_addr`."""
    serf_wan_addr: str = ""
    http: HttpConfig = field(default_factory=HttpConfig)
    dns: DnsConfig = field(default_factory=DnsConfig)
    server_port: int = 8300
    serf_lan_port: int = 8301
    serf_wan_port: int | None = 8302
    """None: a server without other datacenters."""
    advertise_addr_wan: str = ""
    """For the servers of other datacenters; empty: `advertise_addr`."""
    data_dir: Path | None = None
    """None with -dev: a temporary directory that goes with the agent."""
    start_join: tuple[str, ...] = ()
    """"host" or "host:port": tried once, at the start."""
    retry_join: tuple[str, ...] = ()
    """The same, tried until one answers."""
    retry_interval_ns: int = 30 * SECOND_NS
    retry_max: int = 0
    """The agent ends if none has answered after so many tries; 0: it never gives up."""
    start_join_wan: tuple[str, ...] = ()
    """Servers of other datacenters, likewise."""
    retry_join_wan: tuple[str, ...] = ()
    retry_interval_wan_ns: int = 30 * SECOND_NS
    retry_max_wan: int = 0
    raft_multiplier: int = 1
    """Consul's default is 5; 1 is what it recommends for production."""
    raft_snapshot_threshold: int = 16384
    raft_snapshot_interval_ns: int = 30 * SECOND_NS
    raft_trailing_logs: int = 10240
    raft_append_entries_max: int = RaftConfig().append_entries_max
    """Entries per AppendEntries: MaxAppendEntries of hashicorp/raft, which Consul does not let one set."""
    raft_append_in_flight_max: int = RaftConfig().append_in_flight_max
    """AppendEntries under way to one follower: MaxRPCsInFlight of hashicorp/raft's transport."""
    server_stabilization_ns: int = 10 * SECOND_NS
    """A new server has to be healthy for so long before it votes, if nobody has said otherwise since."""
    cleanup_dead_servers: bool = True
    last_contact_threshold_ns: int = SECOND_NS // 5
    max_trailing_logs: int = 250
    min_quorum: int = 0
    """Like the four fields above, a setting of autopilot with which a new cluster starts."""
    rpc_hold_timeout_ns: int = 7 * SECOND_NS
    node_meta: dict[str, str] = field(default_factory=dict)
    services: tuple[Service, ...] = ()
    """Those of the configuration files, which need not be registered, and their checks."""
    checks: tuple[Probe, ...] = ()
    definition_tokens: dict[str, str] = field(default_factory=dict, repr=False)
    """The `token` of each of these services and checks, by `records.definition_key`."""
    watches: tuple[Watch, ...] = ()
    enable_script_checks: bool = False
    """Of those that are registered over HTTP."""
    enable_local_script_checks: bool = False
    """Of those in configuration files."""
    session_ttl_ns_min: int = 10 * SECOND_NS
    kv_max_value_size: int = 512 * 1024
    txn_max_req_len: int = 512 * 1024
    """Of a transaction, as it comes over HTTP, in bytes; `kv_max_value_size` if that is more."""
    http_max_conns_per_client: int = 200
    rpc_max_conns_per_client: int = 100
    """From one address; 0: no limit."""
    rate_limits: RateLimitConfig = field(default_factory=RateLimitConfig)
    https_handshake_timeout_ns: int = 5 * SECOND_NS
    rpc_handshake_timeout_ns: int = 5 * SECOND_NS
    rpc_client_timeout_ns: int = 60 * SECOND_NS
    """For another agent's answer, in addition to the wait of a blocking query."""
    gossip_lan: GossipConfig = LAN
    gossip_wan: GossipConfig = WAN
    encrypt: str = field(default="", repr=False)
    """The key with which gossip begins to be encrypted, in base64; empty: it is not."""
    encrypt_verify_incoming: bool = True
    """Refuse gossip that is not encrypted, where there are keys."""
    encrypt_verify_outgoing: bool = True
    """Encrypt it, where there are keys."""
    disable_keyring_file: bool = False
    """Have keys in memory only."""
    tls: TlsConfig = field(default_factory=TlsConfig)
    https_port: int = -1
    """Negative: no HTTPS."""
    connect: bool = False
    """Have a root certificate (`features.mesh`)."""
    connect_cluster_id: str = ""
    """The trust domain that it is for; empty: a new one."""
    disable_coordinates: bool = False
    """Tell nobody how far this node is from others."""
    leave_on_terminate: bool = False
    """What SIGTERM does: leave the cluster, or just stop. Consul: servers stop, clients leave."""
    leave_on_interrupt: bool = False
    """The same of SIGINT."""
    log_level: str = "info"
    log: LogConfig = field(default_factory=LogConfig)
    pid_file: str = ""
    dev: bool = False

    def reloaded(self, written: AgentConfig) -> tuple[AgentConfig, list[str]]:
        """What a running agent goes over to once its files say `written`, and what else they have changed:
        that waits for the next start."""
        taken = replace(self, **{name: getattr(written, name) for name in RELOADED})
        tokens = replace(written.acl.tokens, initial_management=self.acl.tokens.initial_management)
        taken = replace(taken, acl=replace(self.acl, tokens=tokens))
        waiting = [one.name for one in fields(self) if getattr(taken, one.name) != getattr(written, one.name)]
        return taken, [name.replace("_ns", "") for name in waiting]  # as Consul's keys are called


RELOADED = (
    "services",
    "checks",
    "definition_tokens",
    "node_meta",
    "log_level",
    "tls",
    "rate_limits",
    "watches",
)
"""These need no restart, nor do the agent's tokens. (Consul: agent.go, reloadConfigInternal.)"""


def parse_address(text: str, default_port: int) -> Address:
    """ "host" or "host:port"; an IPv6 address may stand alone, or in brackets. Raises ValueError."""
    if "provider=" in text:  # the text may hold credentials
        raise ValueError("cloud auto-join (provider=...) is not supported: list addresses or a DNS name")
    bracketed = re.fullmatch(r"\[([^\]]*)\](?::(.*))?", text)
    if bracketed:
        host, port = bracketed[1], bracketed[2]
    elif text.count(":") > 1:
        host, port = text, None
    else:
        host, colon, after = text.partition(":")
        port = after if colon else None
    if bracketed or text.count(":") > 1 or re.fullmatch(r"[\d.]+", host):
        try:
            host = str(ipaddress.ip_address(host))
        except ValueError:
            raise ValueError(f"{text!r} is not an IP address") from None
    elif not re.fullmatch(r"[A-Za-z0-9_]([A-Za-z0-9_.-]{0,252})", host):
        raise ValueError(f"{text!r} is neither an IP address nor the name of a host")
    if port is None:
        return host, default_port
    if not port.isdecimal() or not 0 < int(port) < 65536:
        raise ValueError(f"{text!r}: the port must be a number from 1 to 65535")
    return host, int(port)


def is_ip(host: str) -> bool:
    """Or a name, which has to be looked up."""
    return ":" in host or host.replace(".", "").isdecimal()
