"""The adapter for Apache Kafka in KRaft mode. It needs Java and the library confluent-kafka.

`--agent` or KAFKA_HOME names a distribution or a directory of jars.

`mvn dependency:copy-dependencies` creates such a directory from a pom.xml that lists
org.apache.kafka:kafka_2.13 and org.slf4j:slf4j-simple:1.7.36. The adapter was run with Kafka 3.8.0 and 4.1.0,
in the world `netns`.

The workloads use one topic with three replicas, whose logs 1 to 4 are `logs-0` to `logs-3` on disk. With
`acks=1`, producers do not retry, and there are no transactions. Replicas are not compared, and unclean
elections are not tested. confluent-kafka 2.16 lacks the transaction protocol that prevents KAFKA-17754.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from splitbrain.harness.records.known import KnownResult
from splitbrain.harness.records.promises import ASYNCHRONOUS_REPLICATION
from splitbrain.harness.support.remedies import describe_missing_dependency
from splitbrain.harness.systems import Exemption, Options, Promise, System, await_nodes
from splitbrain.harness.systems.kafka import settings as kafka_settings
from splitbrain.harness.systems.kafka.client import TOPIC, KafkaAdmin, KafkaClient
from splitbrain.harness.systems.kafka.metadata import fetch_metadata
from splitbrain.harness.systems.leadership import Leadership
from splitbrain.harness.systems.support.queries import query_nodes, use_client
from splitbrain.harness.systems.support.settings import (
    collect_setting_values,
    find_forbidden_upgrade_change,
    find_in_any_version,
    find_setting_value_error,
)
from splitbrain.harness.systems.unsettled import Unsettled, find_unsettled_node
from splitbrain.harness.worlds import Cluster, SetupError

REPLICATION = "Kafka documentation, Design: Replication"
SEMANTICS = "Kafka documentation, Design: Message Delivery Semantics"
DURABLE = Promise("An acknowledged message keeps its offset, and consumers skip none", REPLICATION)
ATOMIC = Promise(
    "A transaction's messages and consumed offsets are committed together, or not at all", SEMANTICS
)
UNSYNCED = Exemption("power cut", "KIP-966: Eligible Leader Replicas", recovers=False)
"""Brokers acknowledge before they sync. If the last in-sync replica loses data, the others may follow it."""
ONLY_REPLICA = Exemption("crash", REPLICATION)
"""The guarantee lasts while an in-sync replica lives, and min.insync.replicas=1 requires only one."""

_CUT_LEADER = "--workload=kafka-groups --nemesis=partition:leader --time-limit=30"
KNOWN = (
    KnownResult(
        "With acks=1, an isolated leader acknowledges messages that are then lost",
        f"{_CUT_LEADER} --setting=acks=1",
        "allowed",
        REPLICATION,
        keys=("lost-write",),
    ),
    KnownResult("With acks=all, no acknowledged message is lost", _CUT_LEADER, "valid", REPLICATION),
)

_CLUSTER_ID = "c3BsaXRicmFpbi1rYWZrYQ"
_START_SECONDS = 120.0


class Kafka(System):
    """A Kafka cluster in which every node is a broker and a controller."""

    name = "kafka"
    default_nodes = 3
    default_workloads = ("kafka-groups",)
    leadership = Leadership("leader of log 1", has_routing_clients=True)
    search_space = kafka_settings.SEARCH_SPACE
    settings = kafka_settings.NAMES

    def promises(self, options: Options) -> Mapping[str, Promise]:
        awaits_all = kafka_settings.awaits_all_replicas(options)
        is_clean = "true" not in collect_setting_values(options, "unclean.leader.election.enable", "false")
        may_be_alone = find_in_any_version(options, lambda one: kafka_settings.get_min_in_sync(one) == 1)
        promises = {"kafka": DURABLE, "kafka-groups": DURABLE}
        if awaits_all:  # a transactional producer accepts nothing else
            promises["kafka-txn"] = ATOMIC
        if awaits_all and is_clean:
            may_be_unsynced = collect_setting_values(options, "log.flush.interval.messages", "") != {"1"}
            power_cut = replace(UNSYNCED, permits_loss=may_be_unsynced)
            unless = (power_cut, ONLY_REPLICA) if may_be_alone else (power_cut,)
            return {name: replace(one, unless=unless) for name, one in promises.items()}
        setting = "unclean.leader.election.enable=true" if awaits_all else "acks=1"
        return {
            name: replace(
                one, sentence=f"{one.sentence}, even with {setting}", unless=ASYNCHRONOUS_REPLICATION
            )
            for name, one in promises.items()
        }

    def find_setup_problem(self, options: Options) -> str | None:
        return (
            find_setting_value_error(options, kafka_settings.CHOICES)
            or find_forbidden_upgrade_change(options, ["acks"])
            or find_in_any_version(options, _find_version_problem)
            or describe_missing_dependency(
                {"java": "default-jre-headless"}, {"confluent_kafka": "confluent-kafka"}
            )
        )

    def get_data_file_patterns(self, record: str) -> Sequence[str]:
        return (f"kafka/{TOPIC}-*/*.log",) if record == "log" else ("**",)

    async def install(self, cluster: Cluster, options: Options, node: str) -> None:
        await _write_configuration(cluster, options, node)
        tool = "kafka.tools.StorageTool", "format", "-t", _CLUSTER_ID, "-c", "server.properties"
        result = await cluster.run(node, kafka_settings.build_java_command(options, *tool), _START_SECONDS)
        result.check()

    async def start(self, cluster: Cluster, options: Options, node: str) -> None:
        await _write_configuration(cluster, options, node)
        command = kafka_settings.build_java_command(options, "kafka.Kafka", "server.properties")
        await cluster.start(node, command, {})

    async def join_nodes_into_cluster(self, cluster: Cluster, options: Options) -> None:
        async def count_brokers(node: str) -> str:
            count = (await fetch_metadata(cluster, node)).broker_count
            return "" if count == len(options.nodes) else f"it knows only {count} brokers"

        async def create_topics(node: str) -> str:
            async with use_client(await _open_admin(cluster, options)) as admin:
                await admin.create_topic(kafka_settings.count_replicas(options))
            # The first use creates each internal topic, which fails while a fault keeps a broker away.
            async with use_client(await self.open_key_value_client(cluster, options, node)) as client:
                await client.create_group()
                await client.begin_log_transaction()
            return ""

        await await_nodes(cluster, _START_SECONDS, count_brokers, poll=0.25)
        await await_nodes(cluster, _START_SECONDS, create_topics, poll=0.25, nodes=options.nodes[:1])

    async def await_ready(self, cluster: Cluster, options: Options, timeout: float) -> None:
        if options.adopted:  # its topic and its settings would not be the run's own
            raise SetupError("the adapter of Kafka must start the brokers itself: use --world=netns")
        await super().await_ready(cluster, options, timeout)

    async def has_finished_recovering(self, cluster: Cluster, options: Options) -> bool | Unsettled:
        """Return whether each broker sees a leader for every partition, with all replicas in sync."""

        async def explain(node: str) -> str:
            partitions = (await fetch_metadata(cluster, node)).partitions
            for (topic, number), one in partitions.items():
                if one.leader < 0:
                    return f"knows no leader of {topic}-{number}"
                if len(one.replicas) < kafka_settings.count_replicas(options):
                    return f"knows only {len(one.replicas)} replicas of {topic}-{number}"
                if one.in_sync != one.replicas:
                    return f"sees a replica of {topic}-{number} out of sync"
            return "" if (TOPIC, 0) in partitions else "does not know the topic"

        return await find_unsettled_node(options.nodes, explain)

    async def fetch_running_version(self, cluster: Cluster, options: Options) -> str:
        log = cluster.get_log_path(options.nodes[0]).read_text(errors="replace")
        return found[1] if (found := re.search(r"Kafka version: (\S+)", log)) else ""

    async def fetch_leader_node(self, cluster: Cluster, options: Options) -> str | None:
        """Return the node that most brokers name as the leader of the first partition."""
        views = await query_nodes(options.nodes, lambda node: fetch_metadata(cluster, node, 0.5), OSError)
        firsts = (view.partitions.get((TOPIC, 0)) for view in views.values())
        votes = Counter(options.nodes[one.leader - 1] for one in firsts if one and one.leader > 0)
        return max(votes, key=votes.__getitem__, default=None)

    async def open_key_value_client(self, cluster: Cluster, options: Options, node: str) -> Any:
        return await cluster.create_client_in_network(
            KafkaClient, _list_servers(cluster, options), kafka_settings.awaits_all_replicas(options)
        )

    def get_fault_duration_seconds(self, options: Options) -> float:
        return 10.0  # a new controller takes up to 4 s, and then lets the broker's session expire

    def get_max_recovery_seconds(self, options: Options) -> float:
        return 60.0  # Kafka documents no bound; this covers a JVM's start, two elections and a rebalance

    # --- Maintainable

    operations = ("preferred-election", "add-partition")

    async def perform_maintenance_operation(
        self, cluster: Cluster, options: Options, node: str, operation: str
    ) -> None:
        async with use_client(await _open_admin(cluster, options), 10.0) as admin:
            await (admin.add_partition() if operation == "add-partition" else admin.elect_preferred_leaders())


def _find_version_problem(options: Options) -> str | None:
    if (least := kafka_settings.get_min_in_sync(options)) > len(options.nodes):
        return f"min.insync.replicas={least} needs --nodes={least} or more"
    if kafka_settings.find_server_jar(options) is not None:
        return None
    home = kafka_settings.get_installation(options)
    problem = f"{home} has no kafka_2.*.jar" if home else "Kafka is not installed"
    return f"{problem}: name a distribution or a directory of its jars with --agent or KAFKA_HOME"


async def _write_configuration(cluster: Cluster, options: Options, node: str) -> None:
    addresses = {one: cluster.address(one) for one in options.nodes}
    properties = kafka_settings.render_properties(options, addresses, node)
    await cluster.write(node, "server.properties", properties.encode())
    await cluster.write(node, "log4j.properties", kafka_settings.LOG4J.encode())


def _list_servers(cluster: Cluster, options: Options) -> str:
    return ",".join(map(cluster.address, options.nodes))


async def _open_admin(cluster: Cluster, options: Options) -> Any:
    return await cluster.create_client_in_network(KafkaAdmin, _list_servers(cluster, options))
