"""What the reports of 0.7.0 and earlier asked of the built-in adapters and workloads. Runs store it now.

These tables describe those releases, so they stay as they are when an adapter or a workload changes.
"""

from __future__ import annotations

from typing import Any

_PRIMARY = {"title": "primary", "has_routing_clients": True}
_POSTGRES = {**_PRIMARY, "announcement": "database system is ready to accept connections"}
_LEADERSHIP: dict[str, dict[str, Any]] = {
    "proconsul": {"has_client_agents": True},
    "consul": {"has_client_agents": True},
    "redis": _PRIMARY,
    "redis-cluster": _PRIMARY,
    "mongodb": _PRIMARY,
    "postgres": _POSTGRES,
    "patroni": {**_POSTGRES, "has_foreign_raft_logs": True},
    "kafka": {"title": "leader of log 1", "has_routing_clients": True},
    "nats": {
        "title": "stream leader",
        "announcement": r"new stream leader for '\S+ > (\S+)'",
        "group_by_workload": {"queue": "queues", "register": "KV_keys", "stream": "log"},
    },
}
_CLIENT_FUNCTIONS = {
    "register": ["read", "write"],
    "set": ["write", "scan"],
    "append": ["execute_one_shot_transaction"],
    "wr": ["execute_one_shot_transaction"],
    "queue": ["enqueue", "dequeue"],
    "counter": ["add", "read_counter_value"],
    "ids": ["generate_unique_id"],
}
_ACTIVITIES = {
    "register": "write unique numbers to a few keys, and read them",
    "set": "write numbers to new keys with one prefix (`add N`), and list all values under it (`read`)",
    "session": "write keys, and read their own and each other's writes",
    "watch": "write keys, while others wait for changes with blocking queries",
    "lock": "compete for a lock, hold it briefly, and release it",
    "mutex": "compete for a lock, hold it briefly, and release it",
    "append": "run transactions that read lists (`r KEY`) and append unique numbers to them (`append KEY N`)",
    "wr": "run transactions that read keys (`r KEY`) and write unique numbers (`w KEY N`)",
    "bank": "transfer money between accounts in transactions, and read all balances",
    "queue": "enqueue unique numbers, and dequeue them",
    "kafka": "send unique messages to partitions, and poll them",
    "kafka-groups": "send unique messages to partitions, and poll them as one consumer group",
    "kafka-txn": "send unique messages to partitions, and poll them in transactions",
    "revisions": "write, read and compact keys, while others watch them",
    "stream": "publish unique numbers to one stream, which is read to its end on every node",
    "inserts": (
        "run transactions that read lists (`r KEY`) and append unique numbers to them (`append KEY N`)"
    ),
    "leases": "grant leases with keys, keep them alive for a while, and read which keys exist",
    "permissions": "change users, roles and permissions, while those users read and write",
    "lifecycle": "create, fill, update, purge, delete and read objects, such as streams",
    "counter": "add to one counter, and read it",
    "ids": "ask for unique IDs",
    "gossip": "ask each node for its list of members",
    "events": "fire events at their own node, and list those that it has received",
    "services": "register and deregister service instances, and ask which of them are healthy",
    "cross-dc": "write and read keys of their own datacenter and of the others",
    "failover": "ask for the nearest instance of a service, while one datacenter's instance is removed",
    "coordinates": "ask for the estimated latency between datacenters",
    "invariant": "send the application's requests, each with a new number as `{id}`",
}


def add_declarations(test: dict[str, Any]) -> None:
    """Give the fields of an old test.json what its adapter and its workload declared."""
    system, workload = test.get("system", "proconsul"), test["workload"]
    test["leadership"] = _LEADERSHIP.get(system, {})
    test["client_functions"] = _CLIENT_FUNCTIONS.get(workload, [])
    test["activity"] = test.get("activity") or _ACTIVITIES.get(workload, "")
    test["drives_application"] = workload == "invariant"
    if (said := test.get("said")) and said.get("works_without_messages") is None:
        said["works_without_messages"] = system == "maelstrom"
