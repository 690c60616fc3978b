"""Redis Cluster: the keys are spread over masters, each of which has replicas that may take its place.

Needs Debian's redis-server and redis-tools, and the library `redis`. All keys have one hash tag, and so one
master: only its data can be read at one moment, and it is known who leads. A write is acknowledged before any
replica has it, as in `redis`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from functools import cache
from typing import Any

from splitbrain.harness.systems import Options, Promise, await_nodes
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.keys import Below
from splitbrain.harness.systems.known import Known, lacking
from splitbrain.harness.systems.redis import (
    ANSWER_SECONDS,
    Redis,
    RedisKV,
    ask,
    program,
    serve,
    waits,
    wrong_settings,
)
from splitbrain.harness.worlds import Cluster

with suppress(ImportError):  # `missing` tells
    import redis
    from redis.backoff import NoBackoff
    from redis.cluster import ClusterNode
    from redis.exceptions import RedisClusterException, RedisError, ResponseError, SlotNotCoveredError
    from redis.retry import Retry

SPECIFICATION = "Redis Cluster specification, Write safety"

MASTERS = 3
SERVER = """protected-mode no
appendonly yes
repl-diskless-sync-delay 0
cluster-enabled yes
cluster-node-timeout 1000
"""
TAG, SLOT = "{1}", 9842
"""What all keys begin with, and where the cluster has them."""


class RedisCluster(Redis):
    """Three masters, and as many replicas of each as there are nodes for."""

    name = "redis-cluster"

    def promises(self, options: Options) -> Mapping[str, Promise]:
        promised = super().promises(options)
        return {name: replace(promise, source=SPECIFICATION) for name, promise in promised.items()}

    def missing(self, options: Options) -> str | None:
        if len(options.nodes) % MASTERS or len(options.nodes) < 2 * MASTERS:
            return f"redis-cluster has {MASTERS} masters, each with as many replicas: --nodes=6, or 9"
        programs = {program(options)[0]: "redis-server", "redis-cli": "redis-tools"}
        return lacking(programs, {"redis": "redis"}) or wrong_settings(
            options, len(options.nodes) // MASTERS - 1
        )

    async def install(self, cluster: Cluster, options: Options, node: str) -> None:
        await cluster.write(node, "redis.conf", SERVER.encode())

    async def start(self, cluster: Cluster, options: Options, node: str) -> None:
        await cluster.start(node, ["sh", "-c", serve(options)], {})

    async def form(self, cluster: Cluster, options: Options) -> None:
        async def not_ready(node: str) -> str:
            return "" if await ask(cluster, node, "ping") == "PONG\n" else "it does not answer"

        await await_nodes(cluster, 30.0, not_ready)
        addresses = [f"{cluster.address(node)}:6379" for node in options.nodes]
        replicas = str(len(addresses) // MASTERS - 1)
        create = ["redis-cli", "--cluster", "create", *addresses, "--cluster-replicas", replicas]
        (await cluster.run(options.nodes[0], [*create, "--cluster-yes"])).check()

    async def settled(self, cluster: Cluster, options: Options) -> bool:
        """Whether each node is well for all others, and each replica follows its master."""
        what = "role; redis-cli cluster info | grep state; redis-cli cluster nodes"
        said = await asyncio.gather(*(ask(cluster, node, what) for node in options.nodes))
        well = all("cluster_state:ok" in one and "fail" not in one for one in said)
        replicas = sum(one.startswith("slave\n") and "\nconnected\n" in one for one in said)
        return well and replicas == len(said) - MASTERS

    async def leader(self, cluster: Cluster, options: Options) -> str | None:
        """The master of the keys, for most nodes."""
        said = await asyncio.gather(*(ask(cluster, node, "cluster nodes") for node in options.nodes))
        named = [_master_of(SLOT, one) for one in said]
        return next((n for n in options.nodes if 2 * named.count(cluster.address(n)) > len(named)), None)

    def recovery_bound(self, options: Options) -> float:
        return 15.0

    def fault_seconds(self, options: Options) -> float:
        return 8.0  # a master counts as failed after 1 to 2 s, and its replica is elected 1 s later

    async def kv(self, cluster: Cluster, options: Options, node: str) -> Any:
        nearest_first = sorted(options.nodes, key=lambda other: other != node)
        addresses = tuple(cluster.address(other) for other in nearest_first)
        return Below(TAG, await cluster.client(ClusterKV, addresses, waits(options), at=node))


@cache
def _program(addresses: tuple[str, ...]) -> redis.RedisCluster:
    """The one that all clients of a node share, as the threads of a program do: it takes long to make."""
    nodes = [ClusterNode(one, 6379) for one in addresses]
    return redis.RedisCluster(startup_nodes=nodes, retry=Retry(NoBackoff(), 0), socket_timeout=ANSWER_SECONDS)


class ClusterKV(RedisKV):
    """One client, which the nodes redirect to the master of the keys."""

    def __init__(self, addresses: tuple[str, ...], replicas: int = 0) -> None:
        self._replicas = replicas
        try:
            self._cluster = _program(addresses)
        except (RedisError, RedisClusterException) as error:
            raise Refused(f"no cluster: {error}") from error

    def close(self) -> None:
        """Others go on."""

    def _do(self, *command: Any, replicas: int = 0) -> Any:
        try:
            if replicas:
                return self._replicated(command, replicas)
            return self._cluster.execute_command(*command)
        except (ResponseError, SlotNotCoveredError) as error:
            # After a lost connection the library may reload the slots, and raise the error of that instead.
            outcome = Indeterminate if _follows_lost_connection(error) else Refused
            raise outcome(str(error)) from error
        except (RedisError, RedisClusterException) as error:
            raise Indeterminate(str(error)) from error

    def _replicated(self, command: tuple[Any, ...], replicas: int) -> Any:
        """WAIT must follow the write on its connection, so both bypass the library's routing."""
        master = self._cluster.nodes_manager.get_node_from_slot(SLOT)
        self._master = self._cluster.get_redis_connection(master)
        try:
            return super()._do(*command, replicas=replicas)
        except (Refused, Indeterminate):
            with suppress(RedisError, RedisClusterException):  # it must not replace the write's outcome
                self._cluster.nodes_manager.initialize()  # the slot may have a new master
            raise


def _follows_lost_connection(error: BaseException) -> bool:
    """Whether the error was raised while a lost connection or a timeout was handled."""
    earlier = error.__context__
    if earlier is None:
        return False
    return isinstance(earlier, (redis.ConnectionError, redis.TimeoutError)) or _follows_lost_connection(
        earlier
    )


def _master_of(slot: int, nodes: str) -> str | None:
    """The address of the slot's master, as `CLUSTER NODES` tells it, unless that counts as failed."""
    for line in nodes.splitlines():
        _, address, flags, _, _, _, _, _, *ranges = line.split()
        bounds = [one.split("-") for one in ranges if one[0] != "["]  # those are about to move
        if "fail" not in flags and any(int(one[0]) <= slot <= int(one[-1]) for one in bounds):
            return address.partition(":")[0]
    return None


_WRITE_SAFETY = "https://redis.io/docs/latest/operate/oss_and_stack/reference/cluster-spec/#write-safety"
_CUT = "--nemesis=partition:leader --nodes=6 --time-limit=20"

KNOWN = (
    Known(
        "An isolated master acknowledges writes until its node timeout, and loses them",
        f"--workload=set {_CUT}",
        "allowed",
        _WRITE_SAFETY,
        shown="was acknowledged",
        short=True,
    ),
    Known(
        "After a failover INCR repeats numbers",
        f"--workload=ids {_CUT}",
        "allowed",
        _WRITE_SAFETY,
        shown="Duplicate",
    ),
    Known(
        "With WAIT an isolated master acknowledges nothing, so INCR repeats no number",
        "--workload=ids --nemesis=partition:leader --nodes=9 --time-limit=20 --setting=wait=1",
        "valid",
        "https://redis.io/docs/latest/commands/wait/",
    ),
)
