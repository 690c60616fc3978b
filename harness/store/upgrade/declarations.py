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


def add_declarations(test: dict[str, Any]) -> None:
    """Give the fields of an old test.json what its adapter and its workload declared."""
    system, workload = test.get("system", "proconsul"), test["workload"]
    test["leadership"] = _LEADERSHIP.get(system, {})
    test["client_functions"] = _CLIENT_FUNCTIONS.get(workload, [])
    test["drives_application"] = workload == "invariant"
    if (said := test.get("said")) and said.get("works_without_messages") is None:
        said["works_without_messages"] = system == "maelstrom"
