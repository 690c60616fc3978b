"""The built-in workloads. Each file has the generator, the client and the choice of checkers for one
promise."""

from __future__ import annotations

from collections.abc import Mapping


def get_workload_class_paths() -> Mapping[str, str]:
    """Return the "module:Class" of each workload, by name."""
    return {
        "register": "splitbrain.workloads.register:Register",
        "set": "splitbrain.workloads.set:Set",
        "session": "splitbrain.workloads.session:Session",
        "watch": "splitbrain.workloads.watch:Watch",
        "lock": "splitbrain.workloads.lock:Lock",
        "mutex": "splitbrain.workloads.lock:Mutex",
        "leader": "splitbrain.workloads.leader:Leader",
        "semaphore": "splitbrain.workloads.semaphore:Semaphore",
        "append": "splitbrain.workloads.append:Append",
        "wr": "splitbrain.workloads.wr:WriteReadRegisterWorkload",
        "bank": "splitbrain.workloads.bank:Bank",
        "long-fork": "splitbrain.workloads.long_fork:LongFork",
        "queue": "splitbrain.workloads.queue:Queue",
        "kafka": "splitbrain.workloads.kafka:Kafka",
        "kafka-groups": "splitbrain.workloads.kafka_groups:KafkaGroups",
        "kafka-txn": "splitbrain.workloads.kafka_groups:KafkaTransactions",
        "revisions": "splitbrain.workloads.revisions:Revisions",
        "stream": "splitbrain.workloads.stream:Stream",
        "inserts": "splitbrain.workloads.inserts:Inserts",
        "leases": "splitbrain.workloads.leases:Leases",
        "permissions": "splitbrain.workloads.permissions:Permissions",
        "lifecycle": "splitbrain.workloads.lifecycle:Lifecycle",
        "model": "splitbrain.workloads.consul_model:ConsulModel",
        "stack": "splitbrain.workloads.data_types:Stack",
        "priority-queue": "splitbrain.workloads.data_types:PriorityQueue",
        "log": "splitbrain.workloads.data_types:Log",
        "mutable-set": "splitbrain.workloads.data_types:MutableSet",
        "counter": "splitbrain.workloads.counter:Counter",
        "echo": "splitbrain.workloads.echo:Echo",
        "ids": "splitbrain.workloads.ids:UniqueIdsWorkload",
        "gossip": "splitbrain.workloads.gossip:Gossip",
        "events": "splitbrain.workloads.events:Events",
        "services": "splitbrain.workloads.services:Services",
        "cross-dc": "splitbrain.workloads.cross_dc:CrossDatacenterWorkload",
        "failover": "splitbrain.workloads.failover:FailoverWorkload",
        "coordinates": "splitbrain.workloads.coordinates:CoordinatesWorkload",
        "agent": "splitbrain.workloads.agent:AgentWorkload",
        "tokens": "splitbrain.workloads.tokens:TokensWorkload",
        "security": "splitbrain.workloads.security:Security",
        "snapshot": "splitbrain.workloads.snapshot:Snapshot",
        "configuration": "splitbrain.workloads.configuration:Configuration",
        "invariant": "splitbrain.workloads.invariant:InvariantWorkload",
    }


DEFAULT = ("register", "set", "gossip")
"""The workloads that run if none is named. They test the basic promises in under two minutes per nemesis."""


def parse_workload_names(names: str) -> list[str]:
    """Return the names in a comma-separated `--workload` value, in order. `all` stands for the whole
    registry."""
    return list(get_workload_class_paths()) if names == "all" else [name.strip() for name in names.split(",")]
