"""The adapter for Redis or Valkey with Sentinel: a master, its replicas, and a sentinel on every node.

It needs redis-server, redis-cli and the library `redis`. A failover loses the writes that the new master had
not received, as Redis documents. What Redis does promise is that the replicas end with the master's data.
"""

from __future__ import annotations

import asyncio
import re
import shlex
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any

from splitbrain.harness.records.known import KnownResult
from splitbrain.harness.records.log_patterns import LogPatterns
from splitbrain.harness.records.promises import ASYNCHRONOUS_REPLICATION, add_scheduling_margin
from splitbrain.harness.support.remedies import describe_missing_dependency
from splitbrain.harness.systems import Exemption, Options, Promise, System
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.leadership import Leadership
from splitbrain.harness.systems.redis import admin as redis_admin
from splitbrain.harness.systems.redis.admin import (
    LOOKUP_SECONDS,
    SENTINEL_PORT,
    TIMEOUT_SECONDS,
    send_command,
)
from splitbrain.harness.systems.redis.client import DirectRedisKV, RedisKV
from splitbrain.harness.systems.redis.objects import REQUESTS
from splitbrain.harness.systems.redis.search import SENTINEL_SEARCH_SPACE
from splitbrain.harness.systems.support.queries import query_nodes
from splitbrain.harness.systems.support.settings import (
    collect_setting_values,
    find_forbidden_upgrade_change,
    list_options_before_and_after_upgrade,
)
from splitbrain.harness.systems.unsettled import Unsettled, find_unsettled_node
from splitbrain.harness.worlds import Cluster, SetupError
from splitbrain.harness.worlds.endpoints import get_endpoints

if TYPE_CHECKING:  # clients import adapters on hosts that have only the standard library
    from splitbrain.harness.history import VersionedValue

SENTINELS = "Redis documentation, High availability with Redis Sentinel"
WAIT = "Redis documentation, WAIT"
PERSISTENCE = "Redis documentation, Redis persistence"

SERVER = "protected-mode no\nappendonly yes\nrepl-diskless-sync-delay 0\n"
SENTINEL = """protected-mode no
sentinel monitor main {master} 6379 {quorum}
sentinel down-after-milliseconds main 500
sentinel failover-timeout main 3000
"""
SYNCS = ("always", "everysec", "no")
COLLECTIONS = ("queue", "stack", "priority-queue", "log", "mutable-set")
"""The workloads that use lists, sets and sorted sets."""

_SENTINEL_PREFIX = "sentinel."
_SCRATCH_KEY = "scratch{1}"
"""A key that, in a cluster, has the slot of the workload's keys."""
_OPERATIONS: Mapping[str, Sequence[Sequence[str]]] = {
    "snapshot": [("BGSAVE",)],
    "rewrite": [("BGREWRITEAOF",)],
    "disconnection": [("CLIENT", "KILL", "TYPE", "slave"), ("CLIENT", "KILL", "TYPE", "master")],
    "burst": [
        ("MULTI",),
        ("CLIENT", "KILL", "TYPE", "slave"),
        *[("SET", _SCRATCH_KEY, "x" * 8192)] * 16,  # several times the search space's backlog
        ("DEL", _SCRATCH_KEY),
        ("EXEC",),
    ],
}
_SIZES = {"repl-backlog-size": 16384} | dict.fromkeys(
    (
        "hash-max-ziplist-entries",
        "zset-max-ziplist-entries",
        "list-max-ziplist-size",
        "stream-node-max-entries",
    ),
    1,
)
"""What a reconfiguration sets for a moment. Nodes then encode the same data differently."""


class Redis(System):
    """A Redis master with replicas. Clients send all commands to the master, including reads."""

    name = "redis"
    leadership = Leadership("primary", has_routing_clients=True)
    log_patterns: LogPatterns | None = LogPatterns(sidecars=(r"^\d+:X ",))  # the sentinel's lines
    lifecycle_requests = REQUESTS
    search_space = SENTINEL_SEARCH_SPACE
    settings: Sequence[str] = ("min-replicas-to-write", "wait", *(one.name for one in search_space.settings))
    accepts_other_settings = True
    """Any directive of redis.conf is a setting, and `sentinel.NAME` sets a sentinel's option for the master.
    `wait` is the number of replicas that must confirm each write of a client (WAIT). With
    `aof_tail=exposed`, a log in which a power cut has left zeros is not repaired."""

    ports: Sequence[int] = (redis_admin.PORT, SENTINEL_PORT)
    _has_sentinels = True
    """False if the nodes are containers that have none of this adapter's sentinels."""

    def promises(self, options: Options) -> Mapping[str, Promise]:
        source = WAIT if get_required_replica_acks(options) else SENTINELS
        if _may_evict_keys(options):  # no fault would explain such a loss, or tell it from a bug
            return {}
        if len(options.nodes) == 1:
            # A container may persist nothing.
            unless = (
                (Exemption("crash", PERSISTENCE),)
                if options.adopted
                else _list_faults_that_lose_writes(options)
            )
            alone = Promise("One server is linearizable", PERSISTENCE, "linearizable", unless=unless)
            # The collections' checkers cannot tell which write was lost.
            lax = replace(alone, unless=tuple(replace(one, window_seconds=None) for one in alone.unless))
            return {
                **dict.fromkeys(("register", "counter", "ids"), alone),
                **dict.fromkeys(COLLECTIONS, lax),
                **dict.fromkeys(("set", "lifecycle"), alone),
            }
        replicated = partial(Promise, source=source, unless=ASYNCHRONOUS_REPLICATION)
        return {
            "lifecycle": replicated("Updates and deletions persist"),
            "register": replicated("Single keys are linearizable"),
            "set": replicated("An acknowledged write persists"),
            "counter": replicated("An acknowledged increment persists", model="linearizable"),
            "ids": replicated(
                "INCR gives each number to one client", cutoff_seconds=_compute_write_cutoff(options)
            ),
            **dict.fromkeys(COLLECTIONS, replicated("Commands are linearizable", model="linearizable")),
        }

    def find_setup_problem(self, options: Options) -> str | None:
        programs = {get_server_command(options)[0]: "redis-server", "redis-cli": "redis-tools"}
        return describe_missing_dependency(programs, {"redis": "redis"}) or find_setting_error(
            options, len(options.nodes) - 1
        )

    def get_data_file_patterns(self, record: str) -> Sequence[str]:
        return ("appendonlydir/*.incr.aof",) if record == "log" else ("**",)

    async def install(self, cluster: Cluster, options: Options, node: str) -> None:
        """Write the configuration files of the Redis server and its sentinel.

        They are written only once, because both programs later record each failover in them.
        """
        master, *replicas = map(cluster.address, options.nodes)
        server = SERVER if node == options.nodes[0] else f"{SERVER}replicaof {master} 6379\n"
        await cluster.write(node, "redis.conf", server.encode())
        sentinel = SENTINEL.format(master=master, quorum=len(options.nodes) // 2 + 1)
        # A sentinel would take up to ten seconds to discover the replicas.
        sentinel += "".join(f"sentinel known-replica main {replica} 6379\n" for replica in replicas)
        for name, value in (options.extra or {}).items():
            if name.startswith(_SENTINEL_PREFIX):
                sentinel += f"sentinel {name.removeprefix(_SENTINEL_PREFIX)} main {value}\n"
        await cluster.write(node, "sentinel.conf", sentinel.encode())

    async def start(self, cluster: Cluster, options: Options, node: str) -> None:
        sentinel = f"{shlex.join(get_server_command(options))} sentinel.conf --sentinel"
        server = f"{sentinel} & {build_start_script(options)}"
        await cluster.start(node, ["sh", "-c", server], {})

    async def await_ready(self, cluster: Cluster, options: Options, timeout: float) -> None:
        if options.adopted:
            first = options.nodes[0]
            self._has_sentinels = any(
                [await _fetch_master_address(cluster, node, TIMEOUT_SECONDS) for node in options.nodes]
            )
            if get_endpoints(cluster).has_tls or await redis_admin.read_password(cluster, first):
                self._has_sentinels = False
            try:
                await send_command(cluster, first, "PING")
            except (Refused, Indeterminate) as error:
                if "NOAUTH" in str(error):
                    raise SetupError(
                        f"{first} needs a password: set REDIS_PASSWORD in its environment"
                    ) from error
        await super().await_ready(cluster, options, timeout)

    async def fetch_running_version(self, cluster: Cluster, options: Options) -> str:
        info = await send_command(cluster, options.nodes[0], "INFO", "server")
        # Valkey also reports a `redis_version`, which is always that of the fork.
        versions = dict(re.findall(r"^(redis|valkey)_version:(\S+)", info, re.MULTILINE))
        return f"{versions['valkey']}-valkey" if "valkey" in versions else str(versions.get("redis", ""))

    async def has_finished_recovering(self, cluster: Cluster, options: Options) -> bool | Unsettled:
        """Return whether all sentinels see the same healthy master, and all other nodes replicate from it."""
        masters: list[str] = []
        addresses: dict[str, set[str]] = {}  # of the master, according to each node's server and sentinel

        async def explain(node: str) -> str:
            role = await send_command(cluster, node, "ROLE")
            if role[0] == "master":
                masters.append(node)
            elif role[3] != "connected":
                return "is not connected to its master"
            if not self._has_sentinels:
                return ""
            info = await send_command(cluster, node, "INFO", "sentinel", port=SENTINEL_PORT)
            found = re.search(r"status=ok,address=([\d.]+):\d+,slaves=(\d+),sentinels=(\d+)", info)
            if found is None:
                return "has a sentinel that sees no healthy master"
            if (known := min(int(found[2]) + 1, int(found[3]))) < len(options.nodes):
                return f"has a sentinel that knows {known} of {len(options.nodes)} nodes"
            addresses[node] = {found[1], cluster.address(node) if role[0] == "master" else role[1]}
            return ""

        if not (result := await find_unsettled_node(options.nodes, explain)):
            return result
        if not masters:
            return Unsettled("no node is the master")
        if len(masters) > 1:
            return Unsettled(f"there are several masters: {', '.join(sorted(masters))}")
        for node, named in sorted(addresses.items()):
            if named != {cluster.address(masters[0])}:
                return Unsettled(f"or its sentinel follows a master other than {masters[0]}", node)
        return True

    async def fetch_leader_node(self, cluster: Cluster, options: Options) -> str | None:
        """Return the master that a majority of the sentinels names."""
        if not self._has_sentinels:
            return await _fetch_master_with_most_replicas(cluster, options)
        named = await asyncio.gather(*(_fetch_master_address(cluster, node) for node in options.nodes))
        return next((n for n in options.nodes if 2 * named.count(cluster.address(n)) > len(named)), None)

    def get_max_recovery_seconds(self, options: Options) -> float:
        # After a pause or a clock jump a sentinel does nothing for 30 s (TILT). It then needs about 10 s to
        # turn a deposed master into a replica.
        return 50.0 if len(options.nodes) > 1 else 20.0

    def get_fault_duration_seconds(self, options: Options) -> float:
        return 8.0  # the sentinels take 1 to 4 s to choose another master

    async def open_key_value_client(self, cluster: Cluster, options: Options, node: str) -> Any:
        nearest_first = sorted(options.nodes, key=lambda other: other != node)
        addresses = [cluster.address(other) for other in nearest_first]
        arguments = addresses, get_required_replica_acks(options), get_endpoints(cluster)
        if self._has_sentinels:
            return await cluster.create_client_in_network(RedisKV, *arguments, at=node)
        password = await redis_admin.read_password(cluster, node)
        return await cluster.create_client_in_network(DirectRedisKV, *arguments, password, at=node)

    # --- Replicated

    def list_replica_nodes(self, options: Options) -> Sequence[str]:
        return options.nodes

    async def read_local_replica(
        self, cluster: Cluster, options: Options, node: str
    ) -> Mapping[str, VersionedValue]:
        from splitbrain.harness.history import VersionedValue

        return {
            key: VersionedValue(one, 0)
            for key, one in (await redis_admin.read_keys(cluster, node, "*")).items()
        }

    # --- Maintainable

    operations: Sequence[str] = (*_OPERATIONS, "reconfiguration")
    """BGSAVE, BGREWRITEAOF, closing the node's replication connections, and a brief CONFIG SET.

    A burst makes the master's replicas miss more writes than a small backlog holds.

    SENTINEL FAILOVER is not among them: it needs no agreement, so a partition can give two masters one epoch.
    """

    async def perform_maintenance_operation(
        self, cluster: Cluster, options: Options, node: str, operation: str
    ) -> None:
        if operation == "burst":
            node = await self.fetch_leader_node(cluster, options) or node
        if operation != "reconfiguration":
            await redis_admin.send_commands(cluster, node, _OPERATIONS[operation])
            return
        before = await redis_admin.send_commands(cluster, node, [("CONFIG", "GET", one) for one in _SIZES])
        for settings in (_SIZES.items(), before):
            await redis_admin.send_commands(cluster, node, [("CONFIG", "SET", *one) for one in settings])
            await asyncio.sleep(0.3)

    def is_operation_available(self, options: Options, operation: str) -> bool:
        # A fault may prevent the undoing of a reconfiguration, and a burst may evict the user's keys.
        return operation not in ("reconfiguration", "burst") or not options.adopted


async def _fetch_master_address(cluster: Cluster, node: str, timeout: float = LOOKUP_SECONDS) -> str | None:
    """Return the address of the master that the node's sentinel names, or None if it names none."""
    with suppress(Refused, Indeterminate):
        command = ("SENTINEL", "get-master-addr-by-name", "main")
        named = await send_command(cluster, node, *command, port=SENTINEL_PORT, timeout=timeout)
        return str(named[0]) if named else None
    return None


async def _fetch_master_with_most_replicas(cluster: Cluster, options: Options) -> str | None:
    roles = await query_nodes(
        options.nodes, lambda one: send_command(cluster, one, "ROLE", timeout=LOOKUP_SECONDS)
    )
    replicas = {node: len(role[2]) for node, role in roles.items() if role[0] == "master"}
    return max(replicas, key=replicas.__getitem__, default=None)


def _may_evict_keys(options: Options) -> bool:
    """Return whether keys without an expiry may be evicted. The `volatile-` policies spare them."""
    policies = collect_setting_values(options, "maxmemory-policy", "noeviction")
    has_limit = options.adopted or collect_setting_values(options, "maxmemory", "0") != {"0"}
    return has_limit and any(policy.startswith("allkeys-") for policy in policies)


def _list_faults_that_lose_writes(options: Options) -> tuple[Exemption, ...]:
    """Return the kinds of fault that can make a Redis server lose writes, given its persistence settings."""
    syncs = collect_setting_values(options, "appendfsync", "everysec")
    if "no" in collect_setting_values(options, "appendonly", "yes"):
        return (Exemption("crash", PERSISTENCE),)
    found = []
    if "everysec" in syncs:  # while an fsync is in progress, the write itself is postponed for up to 2 s
        found.append(Exemption("crash", PERSISTENCE, window_seconds=add_scheduling_margin(2, options.speed)))
    if "no" in syncs or "yes" in collect_setting_values(options, "no-appendfsync-on-rewrite", "no"):
        found.append(Exemption("power cut", PERSISTENCE))
    return tuple(found)


def _compute_write_cutoff(options: Options) -> float | None:
    """Return for how many seconds a master without replicas accepts writes, or None if it never stops."""
    lags = collect_setting_values(options, "min-replicas-max-lag", "10")
    is_off = "0" in lags | collect_setting_values(options, "min-replicas-to-write", "0")
    if is_off or options.adopted or not all(map(str.isdecimal, lags)):
        return None
    # The lag is in whole seconds, and is checked once a second.
    return add_scheduling_margin(max(map(int, lags)) + 2, options.speed)


def get_server_command(options: Options) -> Sequence[str]:
    """Return the command that runs a Redis server: the `--agent` option, or else `redis-server`."""
    return options.agent or ["redis-server"]


def build_start_script(options: Options) -> str:
    """Return the shell command that starts a server with its settings."""
    arguments = redis_admin.format_settings_as_flags(_select_server_settings(options))
    command = get_server_command(options)
    repair = "" if (options.extra or {}).get("aof_tail") == "exposed" else _build_log_repair(command)
    return f"cd data || exit; {repair}exec {shlex.join([*command, '../redis.conf', *arguments])}"


def _build_log_repair(command: Sequence[str]) -> str:
    """Return the operator's step after a power cut has left zeros (docs/found/redis-log-zeros.md)."""
    server = next((word for word in command if word.endswith("-server")), "redis-server")
    tool = shlex.quote(server.removesuffix("server") + "check-aof")
    return (
        "for log in appendonly.aof appendonlydir/*.incr.aof; do "
        f"grep -qsaP '\\x00' $log && echo y | {tool} --fix $log; done; "
    )


def get_required_replica_acks(options: Options) -> int:
    """Return how many replicas must confirm each write."""
    return int((options.extra or {}).get("wait", "0"))


def find_setting_error(options: Options, replicas: int) -> str | None:
    """Return an error message if a setting is invalid before or after an upgrade, and otherwise None.

    `replicas` is the number of replicas that a master has.
    """
    for one in list_options_before_and_after_upgrade(options):
        settings = one.extra or {}
        if settings.get("appendfsync", SYNCS[0]).lower() not in SYNCS:
            return f"appendfsync is one of {', '.join(SYNCS)}, not {settings['appendfsync']!r}"
        if settings.get("aof_tail", "protected") not in ("protected", "exposed"):
            return f"aof_tail is protected or exposed, not {settings['aof_tail']!r}"
        for name in ("min-replicas-to-write", "wait"):
            if settings.get(name, "0") not in map(str, range(replicas + 1)):
                return f"{name} is a number of replicas, {replicas} at most, not {settings[name]!r}"
        for name, value in _select_server_settings(one).items():
            if rejection := redis_admin.find_server_setting_error(
                tuple(get_server_command(one)), name, value
            ):
                return rejection
    upgraded = options.apply_upgrade()
    return find_forbidden_upgrade_change(
        options, (upgraded.extra or {}).keys() - _select_server_settings(upgraded)
    )


def _select_server_settings(options: Options) -> dict[str, str]:
    """Return the run's settings that are meant for the Redis server, as opposed to the clients or the
    sentinels."""
    settings = (options.extra or {}).items()
    return {
        name: value
        for name, value in settings
        if name not in ("wait", "aof_tail") and not name.startswith(_SENTINEL_PREFIX)
    }


_SENTINEL = "https://redis.io/docs/latest/operate/oss_and_stack/management/sentinel/"
_WAIT = "https://redis.io/docs/latest/commands/wait/"
_PERSISTENCE = "https://redis.io/docs/latest/operate/oss_and_stack/management/persistence/"
_CUT = "--nemesis=partition --nodes=3 --time-limit=20"
_POWER = "--workload=set --nemesis=power:all --nodes=1 --time-limit=20"

KNOWN = (
    KnownResult(
        "An isolated master acknowledges writes, and the failover loses them",
        f"--workload=set {_CUT}",
        "allowed",
        _SENTINEL,
        keys=("lost-write",),
        short=True,
    ),
    KnownResult(
        "After a failover INCR repeats numbers",
        f"--workload=ids {_CUT}",
        "allowed",
        _SENTINEL,
        keys=("unique-ids:duplicate",),
    ),
    KnownResult(
        "A failover loses acknowledged increments",
        f"--workload=counter {_CUT}",
        "allowed",
        _SENTINEL,
        keys=("counter", "lost-write"),
    ),
    KnownResult(
        "Keys are not linearizable while there are two masters",
        f"--workload=register {_CUT}",
        "allowed",
        _SENTINEL,
        keys=("lost-write", "lost-update", "stale-update", "stale-read", "linearizable"),
    ),
    KnownResult(
        "With WAIT an isolated master acknowledges nothing, so INCR repeats no number",
        f"--workload=ids {_CUT} --setting=wait=1",
        "valid",
        _WAIT,
    ),
    KnownResult(
        "WAIT does not roll back: clients read unconfirmed writes that the failover loses",
        f"--workload=set {_CUT} --setting=wait=1",
        "allowed",
        _WAIT,
        keys=("lost-write",),
    ),
    KnownResult(
        "A power cut loses the writes of the last second",
        _POWER,
        "allowed",
        _PERSISTENCE,
        keys=("lost-write",),
    ),
    KnownResult(
        "With appendfsync=always a power cut loses nothing",
        f"{_POWER} --setting=appendfsync=always",
        "valid",
        _PERSISTENCE,
    ),
    KnownResult(
        "A list used as a log gives one offset to two records while there are two masters",
        f"--workload=log {_CUT}",
        "allowed",
        _SENTINEL,
    ),
    KnownResult(
        "A list on one server is a linearizable queue",
        "--workload=queue --nodes=1 --time-limit=5",
        "valid",
        "https://redis.io/docs/latest/develop/data-types/lists/",
    ),
)
