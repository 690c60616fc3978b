"""NATS JetStream: streams, and the key-value buckets that are built on them. Each has its own Raft group.

Needs Debian's nats-server (2.9) or a newer one in PATH, and the library nats-py. The promises follow
https://docs.nats.io/nats-concepts/jetstream.

With one node, it is a standalone server, which has no `cluster.` options, and only the maintenance operations
`backup` and `reload`. Before NATS 2.10, `reload` needs `pkill` on the nodes.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from splitbrain.harness import limits
from splitbrain.harness.records.availability import AvailabilityPromise
from splitbrain.harness.records.known import KnownResult
from splitbrain.harness.records.promises import add_scheduling_margin
from splitbrain.harness.support.remedies import describe_missing_dependency
from splitbrain.harness.support.waiting import Polls
from splitbrain.harness.systems import Exemption, Options, Promise, System, await_nodes
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.leadership import Leadership
from splitbrain.harness.systems.nats import settings as nats_settings
from splitbrain.harness.systems.nats.admin import MOVES, OPERATIONS, NatsAdmin, fetch_monitoring_data
from splitbrain.harness.systems.nats.client import connect
from splitbrain.harness.systems.nats.objects import REQUESTS
from splitbrain.harness.systems.support.queries import use_client
from splitbrain.harness.systems.support.settings import require_fresh_reads_of_lone_server
from splitbrain.harness.systems.unsettled import Unsettled, find_unsettled_node
from splitbrain.harness.worlds import Cluster, SetupError
from splitbrain.harness.worlds.fast_loop import convert_real_to_loop_seconds

if TYPE_CHECKING:
    from splitbrain.harness.history import VersionedValue

_CREATION_SECONDS = 15.0
_MOVE = "change of replicas"

STORAGE = "NATS documentation, JetStream: Persistent and Consistent distributed storage"
UNSYNCED = Exemption("power cut", "NATS documentation, JetStream: Syncing data to disk", recovers=False)
"""One node is enough: it can rejoin without its last writes, and form a majority with a node that lags. Its
files may also be torn, and the documentation promises no automatic recovery from that."""
IN_MEMORY = Exemption(
    "crash", "NATS documentation, Streams: StorageType", only_loses_writes=False, covers_clean_stops=True
)
"""A stream that has lost its messages also gives out their sequence numbers again."""

LOST_UPDATE = "https://github.com/nats-io/nats-server/issues/4320"
STALE_LEADER = "https://github.com/nats-io/nats-server/pull/7748"
JEPSEN = "https://jepsen.io/analyses/nats-2.12.1"

KNOWN = (
    KnownResult(
        "A power cut of a majority loses acknowledged messages: 2.9 syncs once a minute",
        "--workload=queue --nemesis=power:majority --nodes=3 --time-limit=15",
        "allowed",
        JEPSEN,
        keys=("lost-write",),
    ),
    KnownResult(
        "A compare-and-set succeeds on an outdated revision, without any fault (up to 2.9.20)",
        "--workload=register --nodes=3 --time-limit=20",
        "invalid",
        LOST_UPDATE,
    ),
    KnownResult(
        "An isolated leader serves stale reads, and in 2.9.10 its replica then diverges",
        # An election takes up to 9 s. A higher rate would show the compare-and-set bug instead.
        "--workload=register --nemesis='partition:leader[duration=12 times=1]' --nodes=3 --time-limit=20 "
        "--rate=30",
        "invalid",
        STALE_LEADER,
        keys=("stale-read",),
    ),
    KnownResult(
        "No acknowledged message is lost if servers are killed",
        "--workload=queue --nemesis=kill --nodes=3 --time-limit=25",
        "valid",
        JEPSEN,
    ),
    KnownResult(
        "No acknowledged message is lost if servers are cut off",
        "--workload=queue --nemesis=partition --nodes=3 --time-limit=25",
        "valid",
        JEPSEN,
    ),
)


class Nats(System):
    """The adapter for a NATS JetStream cluster with a work queue, a log stream and a key-value bucket.

    The module `nats.settings` lists its settings.
    """

    name = "nats"
    leadership = Leadership(
        "stream leader",
        re.compile(r"new stream leader for '\S+ > (\S+)'"),
        group_by_workload={"queue": "queues", "register": "KV_keys", "stream": "log"},
    )
    settings = None
    search_space = nats_settings.SEARCH_SPACE
    lifecycle_requests = REQUESTS
    operations = OPERATIONS

    def __init__(self) -> None:
        self._under_way: set[tuple[Cluster, str]] = set()
        """The operations in progress. Two changes of replicas at once could remove a majority."""

    def promises(self, options: Options) -> Mapping[str, Promise]:
        unless = () if nats_settings.is_every_write_fsynced(options) else (UNSYNCED,)
        window = add_scheduling_margin(nats_settings.compute_sync_seconds(options), options.speed)
        recent = tuple(replace(one, window_seconds=window) for one in unless)
        keys = "Writes are linearizable; reads may be stale"
        queue = "An acknowledged message has been persisted, and is delivered at least once"
        stream = "An acknowledged message has been persisted, once and in one global order"
        changes = "Acknowledged changes of streams, consumers and messages persist; reads may be stale"
        promises = {
            "lifecycle": Promise(changes, STORAGE, "consistent-prefix", unless=unless),
            "queue": Promise(queue, STORAGE, "at-least-once", unless=unless),
            "register": Promise(keys, STORAGE, "consistent-prefix", unless=unless),
        }
        if not nats_settings.may_log_stream_discard(options):
            volatile = (IN_MEMORY,) if nats_settings.is_log_stream_volatile(options) else ()
            promises["stream"] = Promise(stream, STORAGE, unless=(*recent, *volatile))
        return require_fresh_reads_of_lone_server(promises, options)

    def find_setup_problem(self, options: Options) -> str | None:
        return (
            nats_settings.find_setting_error(options)
            or describe_missing_dependency(
                {nats_settings.get_server_command(options)[0]: "nats-server"}, {"nats": "nats-py"}
            )
            or nats_settings.find_unsupported_setting(options)
        )

    async def start(self, cluster: Cluster, options: Options, node: str) -> None:
        text = nats_settings.render_config(
            options,
            name=await NatsAdmin(cluster, options).read_server_name(node),
            address=cluster.address(node),
            routes=[cluster.address(one) for one in options.nodes],
            store=f"{cluster.get_home_directory(node)}/data",
        )
        await cluster.write(node, "nats.conf", text.encode())
        arguments = ["--config", f"{cluster.get_home_directory(node)}/nats.conf"]
        await cluster.start(node, [*nats_settings.get_server_command(options), *arguments], {})

    async def join_nodes_into_cluster(self, cluster: Cluster, options: Options) -> None:
        async def explain_not_ready(node: str) -> str:
            """Return why JetStream is not ready on the node, or "" if it is ready."""
            if len(options.nodes) == 1:
                is_healthy = await NatsAdmin(cluster, options).are_nodes_healthy([node])
                return "" if is_healthy else "JetStream has not started"
            group = (await fetch_monitoring_data(cluster, node, "/jsz")).get("meta_cluster", {})
            known = group.get("cluster_size") == len(options.nodes) and group.get("leader")
            return "" if known else "JetStream has no leader"

        await await_nodes(cluster, 30.0, explain_not_ready)
        wanted = nats_settings.build_log_stream_config(options)
        config = await self._create_streams(cluster, options, wanted)
        if ignored := [name for name, value in wanted.items() if value and name not in config]:
            raise SetupError(f"this nats-server ignores stream.{ignored[0]}: check the setting's name")

    async def _create_streams(self, cluster: Cluster, options: Options, log: Mapping[str, Any]) -> Any:
        """Create the work queues, the bucket and the log stream, and return the log stream's configuration.

        `log` has extra fields for that configuration. Failed attempts are retried, because a new leader may
        not know its peers' capacity yet. Raises SetupError if they keep failing.
        """
        timeout, remedy = limits.adjust_if_setting_up(_CREATION_SECONDS)
        async with use_client(await self.open_key_value_client(cluster, options, options.nodes[0])) as client:
            async for _ in Polls(convert_real_to_loop_seconds(timeout), 0.2):
                try:
                    return await client.create_streams(
                        nats_settings.get_replica_count(options), options.reads == "stale", log
                    )
                except (Refused, Indeterminate) as error:
                    why = str(error)
        raise SetupError(f"there is no stream: {why}{remedy}")

    async def has_finished_recovering(self, cluster: Cluster, options: Options) -> bool | Unsettled:
        """Return whether each server has caught up with all of its streams."""

        async def explain(node: str) -> str:
            health = await fetch_monitoring_data(cluster, node, "/healthz")
            return (
                ""
                if health["status"] == "ok"
                else f"is not healthy ({health.get('error', health['status'])})"
            )

        return await find_unsettled_node(options.nodes, explain)

    async def fetch_running_version(self, cluster: Cluster, options: Options) -> str:
        return str((await fetch_monitoring_data(cluster, options.nodes[0], "/varz"))["version"])

    def get_availability_promise(self, options: Options, workload: str) -> AvailabilityPromise | None:
        """Declare that no server takes over a stream that has only one replica."""
        is_unreplicated = (
            options.nodes[1:] and not options.adopted and nats_settings.get_replica_count(options) == 1
        )
        return AvailabilityPromise(without=()) if is_unreplicated else None

    async def fetch_leader_node(self, cluster: Cluster, options: Options) -> str | None:
        """Return the leader of the workload's stream: the node that most servers name.

        Return None if no server names one.
        """
        return await NatsAdmin(cluster, options).find_leader()

    async def open_key_value_client(self, cluster: Cluster, options: Options, node: str) -> Any:
        config = nats_settings.build_object_config(options)
        return await cluster.create_client_in_network(
            connect, cluster.address(node), nats_settings.get_payload_bytes(options), False, config
        )

    def get_fault_duration_seconds(self, options: Options) -> float:
        return 12.0  # an election begins 4 to 9 s after the leader's last heartbeat

    def get_max_recovery_seconds(self, options: Options) -> float:
        return 30.0  # two elections, if votes split, and the streams' catch-up

    # --- Operated

    def is_operation_available(self, options: Options, operation: str) -> bool:
        return len(options.nodes) > 1 or operation in ("backup", "reload")

    async def perform_maintenance_operation(
        self, cluster: Cluster, options: Options, node: str, operation: str
    ) -> None:
        task = cluster, _MOVE if operation in MOVES else operation
        if task in self._under_way and operation != "reload":  # the others concern the whole cluster
            raise Refused(f"another {task[1]} is under way")
        self._under_way.add(task)
        try:
            await NatsAdmin(cluster, options).run_maintenance(node, operation)
        finally:
            self._under_way.discard(task)

    # --- Reconfigurable

    async def remove_and_wipe_node(self, cluster: Cluster, options: Options, node: str) -> None:
        await NatsAdmin(cluster, options).remove_server(node)

    async def are_all_servers_members(self, cluster: Cluster, options: Options) -> bool:
        return (cluster, _MOVE) not in self._under_way and await NatsAdmin(
            cluster, options
        ).can_tolerate_server_loss()

    async def try_leadership_transfer(self, cluster: Cluster, options: Options, node: str) -> bool:
        return await NatsAdmin(cluster, options).transfer_leadership_to(node)

    # --- Replicated

    def list_replica_nodes(self, options: Options) -> Sequence[str]:
        return options.nodes

    async def read_local_replica(
        self, cluster: Cluster, options: Options, node: str
    ) -> Mapping[str, VersionedValue]:
        """Return a summary of the node's streams, for comparison with the other nodes.

        It maps each stream's name to its size (the value) and its last sequence number (the version).
        """
        from splitbrain.harness.history import VersionedValue

        sizes = await NatsAdmin(cluster, options).fetch_stream_sizes(node)
        return {stream: VersionedValue(*size) for stream, size in sizes.items()}
