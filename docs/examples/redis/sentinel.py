"""The adapter for Redis with Sentinel. The library `redis` asks the sentinels for the master's address."""

import json
from collections.abc import Mapping
from typing import Any

from redis.backoff import NoBackoff
from redis.exceptions import RedisError, ResponseError
from redis.retry import Retry
from redis.sentinel import MasterNotFoundError, Sentinel

from splitbrain import Cluster, Indeterminate, Options, Promise, Refused, System

SERVER = "protected-mode no\nappendonly yes\nrepl-diskless-sync-delay 0\n"
SENTINEL = """protected-mode no
sentinel monitor main {master} 6379 {quorum}
sentinel down-after-milliseconds main 500
sentinel failover-timeout main 3000
"""


class Redis(System):
    """A master, its replicas, and a sentinel on every node."""

    name = "redis"
    settings = ("appendfsync",)

    def promises(self, options: Options) -> Mapping[str, Promise]:
        return {"set": Promise("An acknowledged write stays")}

    async def install(self, cluster: Cluster, options: Options, node: str) -> None:
        master = cluster.address(options.nodes[0])
        server = SERVER if node == options.nodes[0] else f"{SERVER}replicaof {master} 6379\n"
        await cluster.write(node, "redis.conf", server.encode())
        sentinel = SENTINEL.format(master=master, quorum=len(options.nodes) // 2 + 1)
        await cluster.write(node, "sentinel.conf", sentinel.encode())

    async def start(self, cluster: Cluster, options: Options, node: str) -> None:
        sync = (options.extra or {}).get("appendfsync", "everysec")
        server = f"cd data && exec redis-server ../redis.conf --appendfsync {sync}"
        await cluster.start(node, ["sh", "-c", f"redis-sentinel sentinel.conf & {server}"], {}, user="redis")

    async def has_finished_recovering(self, cluster: Cluster, options: Options) -> bool:
        ask = ["sh", "-c", "redis-cli role; redis-cli -p 26379 info sentinel"]
        said = [(await cluster.run(node, ask)).stdout.decode() for node in options.nodes]
        replicas = len(said) - 1
        known = all("status=ok" in one and f"slaves={replicas}" in one for one in said)
        return known and sum("\nconnected\n" in one for one in said) == replicas

    def get_max_recovery_seconds(self, options: Options) -> float:
        return 20.0

    def get_fault_duration_seconds(self, options: Options) -> float:
        return 8.0

    async def fetch_leader_node(self, cluster: Cluster, options: Options) -> str | None:
        ask = ["timeout", "0.5", "redis-cli", "-p", "26379", "sentinel", "get-master-addr-by-name", "main"]
        said = [(await cluster.run(node, ask)).stdout.decode().split("\n")[0] for node in options.nodes]
        return next(
            (node for node in options.nodes if 2 * said.count(cluster.address(node)) > len(said)), None
        )

    async def open_key_value_client(self, cluster: Cluster, options: Options, node: str) -> Any:
        nearest_first = sorted(options.nodes, key=lambda other: other != node)
        return await cluster.create_client_in_network(
            RedisKV, [cluster.address(other) for other in nearest_first], at=node
        )


class RedisKV:
    """One client of the store."""

    def __init__(self, sentinels: list[str]) -> None:
        once = Retry(NoBackoff(), 0)
        known = Sentinel([(address, 26379) for address in sentinels], socket_timeout=0.5, retry=once)
        self.master = known.master_for("main")

    def write(self, key: str, value: Any) -> None:
        self.do("SET", key, json.dumps(value))

    def scan(self, prefix: str) -> dict[str, Any]:
        keys = self.do("KEYS", f"{prefix}*")
        values = self.do("MGET", *keys) if keys else []
        return {key.decode(): json.loads(value) for key, value in zip(keys, values, strict=True)}

    def do(self, *command: Any) -> Any:
        try:
            return self.master.execute_command(*command)
        except (ResponseError, MasterNotFoundError) as error:
            raise Refused(str(error)) from error
        except RedisError as error:
            raise Indeterminate(str(error)) from error

    def close(self) -> None:
        self.master.close()
