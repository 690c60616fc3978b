"""The adapter for ZooKeeper 3.5 and newer. It needs the library `kazoo`.

It runs Debian's package by default. `--agent="java -cp '/opt/zookeeper/lib/*'"` runs any other release.

Each client uses one server, which serves reads from its own state. With `--reads=consistent`, the client
first makes that server catch up with the leader (`sync`).
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING, Any, Literal

from splitbrain.harness.records.availability import AvailabilityPromise
from splitbrain.harness.records.known import KnownResult
from splitbrain.harness.records.promises import add_scheduling_margin
from splitbrain.harness.support.remedies import describe_missing_dependency
from splitbrain.harness.systems import Exemption, Options, Promise, System
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.support.majorities import has_known_timing, promise_majority
from splitbrain.harness.systems.support.queries import use_client
from splitbrain.harness.systems.support.settings import (
    find_in_any_version,
    require_fresh_reads_of_lone_server,
)
from splitbrain.harness.systems.support.streams import open_stream
from splitbrain.harness.systems.unsettled import Unsettled, find_unsettled_node
from splitbrain.harness.systems.zookeeper import jvm as zookeeper_jvm
from splitbrain.harness.systems.zookeeper.client import (
    ANSWER_SECONDS,
    CLIENT_PORT,
    REQUESTS,
    ZooKeeperAdmin,
    ZooKeeperKV,
)
from splitbrain.harness.systems.zookeeper.search import SEARCH_SPACE
from splitbrain.harness.worlds import Cluster
from splitbrain.harness.worlds.endpoints import get_endpoints

if TYPE_CHECKING:  # clients import adapters on hosts that have only the standard library
    from splitbrain.harness.history import VersionedValue

INTERNALS = "ZooKeeper documentation, Internals: Consistency Guarantees"
RECIPES = "ZooKeeper documentation, Recipes and Solutions: Locks"
GUIDE = "ZooKeeper documentation, Programmer's Guide: Sequence Nodes"
UNSYNCED = Exemption(
    "power cut",
    "ZooKeeper documentation, Administrator's Guide: Unsafe Options",
    recovers=False,
    only_loses_writes=False,
)

SCRIPT = "/usr/share/zookeeper/bin/zkServer.sh"
"""A file that shows that Debian's package is installed."""
CONFIGURATION = {
    "tickTime": "200",
    "initLimit": "20",
    "syncLimit": "10",
    "preAllocSize": "1024",
    "maxClientCnxns": "0",  # all clients share one address
    "admin.enableServer": "false",
    "4lw.commands.whitelist": "srvr",
    "standaloneEnabled": "false",
    "reconfigEnabled": "true",
    "skipACL": "yes",  # otherwise only the superuser may reconfigure
}
"""The entries of zoo.cfg, unless a setting overrides them."""

_TIMING = ("tickTime", "initLimit", "syncLimit")
_QUORUM_SETTINGS = (
    "group.",
    "weight.",
    "server.",
    "peerType",
    "cnxTimeout",
    "connectToLearnerMasterLimit",
    "fastleader.",
)
"""The settings that change which servers make a quorum, or how long they take to find it."""
_CONNECT_SECONDS = 5.0
"""The default of `cnxTimeout`, for the connections of an election."""
_RECONFIGURATION_SECONDS = 20.0
"""The timeout for replacing a member, which may include an election."""
_LOOKUP_SECONDS = 0.25
"""The timeout for asking a server whether it leads. A paused server would otherwise delay every fault."""
_OBSERVER_SECONDS = 0.5
"""How long a demoted server stays an observer."""
_SYNC_SNAPSHOTS = (
    "if [ -f data/version-2/currentEpoch ]; then sync data/version-2/snapshot.*; "
    "else (until [ -f data/version-2/currentEpoch ]; do sleep 0.1; done; sync data/version-2/snapshot.*) & fi"
)
"""A shell command that syncs a server's first snapshot, or at a restart those that the purge task may keep.

ZooKeeper leaves that to the kernel's writeback, and cannot start without a snapshot. In production the
writeback has long happened, but a run is so short that nearly every power cut would hit this one window.
"""

Role = Literal["participant", "observer"]
_LOCK_SECONDS = 5.0
"""The longest time for which the session of a silent client keeps its lock."""


class ZooKeeper(System):
    """A ZooKeeper ensemble in which every node is a voting server."""

    name = "zookeeper"
    ports: Sequence[int] = (CLIENT_PORT,)
    lifecycle_requests = REQUESTS
    search_space = SEARCH_SPACE
    settings = ("forceSync", *(setting.name for setting in SEARCH_SPACE.settings))
    accepts_other_settings = True
    """Any key of zoo.cfg is a setting, and so is any system property, without its prefix "zookeeper."."""

    def promises(self, options: Options) -> Mapping[str, Promise]:
        register = "Writes are linearizable; a server answers reads from its own state, which may be stale"
        if options.reads == "consistent":
            register = (
                "Writes are linearizable, and so are reads after a sync, unless two servers both believe "
                "that they lead"
            )
        lock = "A holder may lose the lock without knowing it; transaction ids are fencing tokens"
        multi = "A multi is one linearizable write, so transactions that check their reads are as well"
        unless = (UNSYNCED,) if find_in_any_version(options, _is_fsync_disabled) else ()
        promises = {
            "register": Promise(
                register,
                INTERNALS,
                "consistent-prefix",
                unless=unless,
                cutoff_seconds=_compute_cutoff(options),
            ),
            "ids": Promise("The number of a sequence node is unique to its parent", GUIDE, unless=unless),
            "lock": Promise(lock, RECIPES, unless=unless, lease=_LOCK_SECONDS),
            "lifecycle": Promise("An update persists until it is overwritten", INTERNALS, unless=unless),
            "append": Promise(multi, INTERNALS, unless=unless),
        }
        return require_fresh_reads_of_lone_server(promises, options)

    def find_setup_problem(self, options: Options) -> str | None:
        programs = {} if options.agent else {"java": "default-jre-headless", SCRIPT: "zookeeper"}
        missing = describe_missing_dependency(programs, {"kazoo": "kazoo"})
        return missing or find_in_any_version(options, _find_setting_error)

    def get_data_file_patterns(self, record: str) -> Sequence[str]:
        return {"log": ("version-2/log.*",), "snapshot": ("version-2/snapshot.*",)}.get(record, ("**",))

    async def install(self, cluster: Cluster, options: Options, node: str) -> None:
        members = [_format_server_config_line(cluster, options, one, "participant") for one in options.nodes]
        await cluster.write(node, "zoo.cfg", "\n".join(members).encode())

    async def start(self, cluster: Cluster, options: Options, node: str) -> None:
        # The server records the membership in zoo.cfg, so those lines must survive a change of settings.
        members = re.findall(
            r"(?m)^(?:server\.\d+|dynamicConfigFile)=.*", (await cluster.read(node, "zoo.cfg")).decode()
        )
        entries = {
            "dataDir": f"{cluster.get_home_directory(node)}/data",
            **CONFIGURATION,
            **(options.extra or {}),
        }
        lines = [*(f"{name}={value}" for name, value in entries.items()), *members, ""]
        await cluster.write(node, "zoo.cfg", "\n".join(lines).encode())
        main = "org.apache.zookeeper.server.quorum.QuorumPeerMain"
        server = zookeeper_jvm.build_java_launch_script(
            options, main, f"{cluster.get_home_directory(node)}/zoo.cfg"
        )
        # A power cut may have discarded the id, so each start writes it.
        script = f"echo {_get_server_id(options, node)} > data/myid || exit; {_SYNC_SNAPSHOTS}; {server}"
        await cluster.start(node, ["sh", "-c", script], zookeeper_jvm.ENVIRONMENT)

    async def await_ready(self, cluster: Cluster, options: Options, timeout: float) -> None:
        await super().await_ready(cluster, options, timeout)
        if not options.adopted:
            # The first leader writes its first snapshot once more, again without a sync.
            sync = ["sh", "-c", "sync data/version-2/snapshot.*"]
            await asyncio.gather(*(cluster.run(node, sync) for node in options.nodes))
            await zookeeper_jvm.create_class_data_archive(cluster, options, options.nodes[-1])

    async def fetch_running_version(self, cluster: Cluster, options: Options) -> str:
        found = re.search(r"version: ([\d.]+)", await _fetch_status(cluster, options.nodes[0]))
        return found[1] if found else ""

    async def has_finished_recovering(self, cluster: Cluster, options: Options) -> bool | Unsettled:
        """Return whether every server is up and has a role in the ensemble: leader, follower or observer."""

        async def explain(node: str) -> str:
            if not (status := await _fetch_status(cluster, node)):
                raise TimeoutError
            return "" if re.search(r"Mode: (?!read-only)", status) else "is not part of a quorum"

        return await find_unsettled_node(options.nodes, explain)

    async def fetch_leader_node(self, cluster: Cluster, options: Options) -> str | None:
        """Return the server that reports being the leader, or None if none does.

        If several do, return the one with the highest epoch, which is the upper 32 bits of its last
        transaction id (zxid).
        """
        statuses = await asyncio.gather(
            *(_fetch_status(cluster, node, _LOOKUP_SECONDS) for node in options.nodes)
        )
        epochs = {
            node: int(found[1], 16) >> 32
            for node, status in zip(options.nodes, statuses, strict=True)
            if (found := re.search(r"Zxid: (0x\w+)\nMode: leader", status))
        }
        return max(epochs, key=epochs.__getitem__, default=None)

    def get_availability_promise(self, options: Options, workload: str) -> AvailabilityPromise | None:
        """Promise service without a minority. A subclass inherits no such promise."""
        versions = (options, options.apply_upgrade())
        has_own_quorum = any(name.startswith(_QUORUM_SETTINGS) for name in versions[-1].extra or {})
        if has_own_quorum or not has_known_timing(self, ZooKeeper, options, workload):
            return None
        # The followers notice the loss after `syncLimit`. A candidate that gets no quorum gives up after
        # `initLimit`. Old releases wait for a connection to each lost server, and clients for a session.
        electing = max(tick * (sync + 2 * init) for tick, init, sync in map(_parse_timing, versions)) / 1000
        connecting = _CONNECT_SECONDS * (len(options.nodes) // 2) + ANSWER_SECONDS
        return promise_majority(
            options.nodes, electing + connecting, "from `tickTime`, `syncLimit` and `initLimit`"
        )

    def get_max_recovery_seconds(self, options: Options) -> float:
        """Return how many seconds the ensemble may take to recover from faults.

        This is the time to detect a dead leader, plus two election timeouts, plus a margin for slow JVM
        starts.
        """
        tick, init, sync = _parse_timing(options)
        return tick * (sync + 2 * init) / 1000 + 10.0

    def get_fault_duration_seconds(self, options: Options) -> float:
        return 6.0  # a server detects the loss of its leader after 2 s, and an election takes 1 to 2 s

    async def open_key_value_client(self, cluster: Cluster, options: Options, node: str) -> Any:
        return await cluster.create_client_in_network(
            ZooKeeperKV, cluster.address(node), options.reads == "consistent", get_endpoints(cluster)
        )

    # --- Replicated

    def list_replica_nodes(self, options: Options) -> Sequence[str]:
        return options.nodes

    async def read_local_replica(
        self, cluster: Cluster, options: Options, node: str
    ) -> Mapping[str, VersionedValue]:
        from splitbrain.harness.history import VersionedValue

        async with _open_admin_client(cluster, node) as admin:
            return {path: VersionedValue(*znode) for path, znode in (await admin.read_tree()).items()}

    # --- Maintainable

    operations = ("demotion",)
    """A demotion makes a server an observer for a moment. If the server leads, another takes over."""

    async def perform_maintenance_operation(
        self, cluster: Cluster, options: Options, node: str, operation: str
    ) -> None:
        await _demote_and_promote_node(cluster, options, node)

    # --- Reconfigurable

    async def remove_and_wipe_node(self, cluster: Cluster, options: Options, node: str) -> None:
        """Remove the server from the ensemble, wipe its data, and add it again as a new voter.

        The removal comes first, so that no quorum relies on writes that the server has acknowledged and then
        lost.
        """
        async with asyncio.timeout(_RECONFIGURATION_SECONDS):
            await _ensure_server_role(cluster, options, node, None)
            await cluster.wipe(node)
            await cluster.run(node, ["sh", "-c", 'rm -f -- "$0"/zoo.cfg.*', cluster.get_home_directory(node)])
            await self.install(cluster, options, node)
            await _ensure_server_role(cluster, options, node, "participant")

    async def are_all_servers_members(self, cluster: Cluster, options: Options) -> bool:
        voters = {_get_server_id(options, node): "participant" for node in options.nodes}

        async def has_all_voters(node: str) -> bool:
            async with _open_admin_client(cluster, node) as admin:  # a new session needs a working quorum
                return bool((await admin.read_members())[0] == voters)

        if (options.extra or {}).get("reconfigEnabled") == "false" or not await self.has_finished_recovering(
            cluster, options
        ):
            return False
        return all(await asyncio.gather(*map(has_all_voters, options.nodes)))

    async def try_leadership_transfer(self, cluster: Cluster, options: Options, node: str) -> bool:
        """Force an election by briefly demoting the leader, and return whether `node` leads afterwards.

        ZooKeeper itself picks the successor, which may be another node.
        """
        leader = await self.fetch_leader_node(cluster, options)
        if leader not in (None, node):
            await _demote_and_promote_node(cluster, options, str(leader))
        return await self.fetch_leader_node(cluster, options) == node


@asynccontextmanager
async def _open_admin_client(cluster: Cluster, node: str) -> AsyncIterator[Any]:
    admin = await cluster.create_client_in_network(
        ZooKeeperAdmin, cluster.address(node), get_endpoints(cluster)
    )
    async with use_client(admin):
        yield admin


async def _demote_and_promote_node(cluster: Cluster, options: Options, node: str) -> None:
    """Demote the node to an observer, and then promote it to a voter again.

    If a fault prevented the promotion in an earlier call, the ensemble is still valid, but has an observer in
    place of one voter. In that case, only promote that observer, and demote no node.
    """
    async with _open_admin_client(cluster, node) as admin:
        roles, version = await admin.read_members()
        observers = [one for one in options.nodes if roles.get(_get_server_id(options, one)) == "observer"]
        if not observers:
            if len(roles) < max(3, len(options.nodes)):
                raise Refused("the ensemble has too few voters")
            with suppress(Indeterminate):  # a server that changes its role drops its connections
                await admin.reconfigure(
                    _format_server_config_line(cluster, options, node, "observer"), None, version
                )
    await asyncio.sleep(0 if observers else _OBSERVER_SECONDS)
    async with asyncio.timeout(ANSWER_SECONDS):
        await _ensure_server_role(cluster, options, (observers or [node])[0], "participant", may_add=False)


async def _ensure_server_role(
    cluster: Cluster, options: Options, node: str, role: Role | None, *, may_add: bool = True
) -> None:
    """Reconfigure the ensemble so that the node has `role`, or remove the node if `role` is None. Retry until
    that succeeds.

    If the node is not a member and `may_add` is false, do nothing.
    """
    member = _get_server_id(options, node)
    change = (_format_server_config_line(cluster, options, node, role), None) if role else (None, str(member))
    while True:
        for other in options.nodes:
            if other == node or "Mode: " not in await _fetch_status(cluster, other):
                continue
            with suppress(Refused, Indeterminate):
                async with _open_admin_client(cluster, other) as admin:
                    roles, version = await admin.read_members()
                    if roles.get(member) != role and (may_add or member in roles):
                        await admin.reconfigure(*change, version)
                    return
        await asyncio.sleep(0.1)


def _parse_timing(options: Options) -> list[int]:
    entries = {**CONFIGURATION, **(options.extra or {})}
    return [int(entries[name] if entries[name].isdecimal() else CONFIGURATION[name]) for name in _TIMING]


def _compute_cutoff(options: Options) -> float | None:
    """Return for how many seconds an isolated server serves stale reads: `syncLimit`, and one more tick."""
    if options.adopted:
        return None
    timings = map(_parse_timing, (options, options.apply_upgrade()))
    return add_scheduling_margin(max(tick * (sync + 1) for tick, _, sync in timings) / 1000, options.speed)


def _get_server_id(options: Options, node: str) -> int:
    return options.nodes.index(node) + 1


def _format_server_config_line(cluster: Cluster, options: Options, node: str, role: Role) -> str:
    return f"server.{_get_server_id(options, node)}={cluster.address(node)}:2888:3888:{role};{CLIENT_PORT}"


def _find_setting_error(options: Options) -> str | None:
    """Return an error message if a setting is unknown or has a value that the adapter cannot interpret."""
    settings = options.extra or {}
    if settings.get("forceSync", "yes") not in ("yes", "no"):
        return f"forceSync is yes or no, not {settings['forceSync']!r}"
    for name in _TIMING:
        if not settings.get(name, "1").isdecimal():
            return f"{name} is a whole number, not {settings[name]!r}"
    if name := zookeeper_jvm.find_unknown_setting(options) or "":
        return (
            f"this version of ZooKeeper has no setting {name!r}; see Configuration Parameters in its "
            "Administrator's Guide"
        )
    return None


def _is_fsync_disabled(options: Options) -> bool:
    flags = [
        word
        for word in zookeeper_jvm.build_java_command(options)
        if word.startswith("-Dzookeeper.forceSync=")
    ]
    return flags[-1:] == ["-Dzookeeper.forceSync=no"]


async def _fetch_status(cluster: Cluster, node: str, timeout: float = 1.0) -> str:
    """Return the server's response to `srvr`, or "" if it is down or does not respond in time."""
    try:
        async with asyncio.timeout(timeout):
            reader, writer = await open_stream(cluster, node, CLIENT_PORT)
            try:
                writer.write(b"srvr")
                return (await reader.read()).decode()
            finally:
                writer.close()
    except (Refused, OSError):
        return ""


_INTERNALS = "https://zookeeper.apache.org/doc/r3.8.0/zookeeperInternals.html#sc_consistency"
_CUT = "--nemesis=partition --nodes=3 --time-limit=20"

KNOWN = (
    KnownResult(
        "An isolated server serves stale reads, and no write is lost",
        "--workload=register --reads=stale --nemesis=partition:halves --nodes=3 --time-limit=20",
        "allowed",
        _INTERNALS,
        keys=("stale-read",),
        short=True,
    ),
    KnownResult(
        "Writes and compare-and-sets are linearizable, and reads are fresh after a sync",
        f"--workload=register --reads=consistent {_CUT}",
        "valid",
        "https://aphyr.com/posts/291-jepsen-zookeeper",
    ),
    KnownResult(
        "Sequence nodes have unique numbers",
        f"--workload=ids {_CUT} --rate=30",
        "valid",
        "https://zookeeper.apache.org/doc/r3.8.0/zookeeperProgrammers.html",
    ),
    KnownResult(
        "Transaction ids work as fencing tokens for locks",
        f"--workload=lock {_CUT}",
        "valid",
        "https://zookeeper.apache.org/doc/r3.8.0/recipes.html#sc_recipes_Locks",
    ),
)
