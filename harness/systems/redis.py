"""Redis with Sentinel: a master, its replicas, and a sentinel on every node that may replace the master.

Needs redis-server (or Valkey's) and redis-cli, and the library `redis`, which asks the sentinels who the
master is. A failover loses what the new master had not received: Redis says so, and many forget it.
"""

from __future__ import annotations

import asyncio
import json
import re
import shlex
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any

from splitbrain.harness.systems import Exemption, Options, Promise, System
from splitbrain.harness.systems.clients import Disconnected, Indeterminate, Refused
from splitbrain.harness.systems.known import Known, lacking
from splitbrain.harness.systems.settings import find_fixed, values
from splitbrain.harness.worlds import Cluster

with suppress(ImportError):  # `missing` tells
    from redis.backoff import NoBackoff
    from redis.exceptions import ReadOnlyError, RedisError, ResponseError
    from redis.retry import Retry
    from redis.sentinel import Sentinel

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
"""Workloads on its lists, sets and sorted sets."""
WAIT_MS = 500
"""That a client waits for replicas to have its write."""
ANSWER_SECONDS = 1.0

CAS = (
    "if redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end redis.call('SET', KEYS[1], ARGV[2]) return 1"
)
SCAN = """local found = {}
for _, key in ipairs(redis.call('KEYS', KEYS[1] .. '*')) do
    found[#found + 1] = key
    found[#found + 1] = redis.call('GET', key)
end
return found"""


class Redis(System):
    """Clients ask the master alone, for reads as well."""

    name = "redis"
    settings: Sequence[str] = ("appendfsync", "min-replicas-to-write", "wait")
    """`wait`: how many replicas a client has confirm each write (WAIT). The others are the server's own."""

    def promises(self, options: Options) -> Mapping[str, Promise]:
        source = WAIT if waits(options) else SENTINELS
        if len(options.nodes) == 1:
            unless = _exemptions(options)
            alone = Promise("One server is linearizable", PERSISTENCE, "linearizable", unless=unless)
            return dict.fromkeys(("register", "set", "counter", "ids", *COLLECTIONS), alone)
        return {
            "register": Promise("Single keys are linearizable", source, given=False),
            "set": Promise("An acknowledged write survives a failover", source, given=False),
            "counter": Promise(
                "An acknowledged increment survives a failover", source, "linearizable", given=False
            ),
            "ids": Promise("INCR gives each number to one client", source, given=False),
            **dict.fromkeys(
                COLLECTIONS, Promise("Commands are linearizable", source, "linearizable", given=False)
            ),
        }

    def missing(self, options: Options) -> str | None:
        programs = {program(options)[0]: "redis-server", "redis-cli": "redis-tools"}
        return lacking(programs, {"redis": "redis"}) or wrong_settings(options, len(options.nodes) - 1)

    def files(self, record: str) -> Sequence[str]:
        return ("appendonlydir/*.incr.aof",) if record == "log" else ("**",)

    async def install(self, cluster: Cluster, options: Options, node: str) -> None:
        """Both write into their configuration who the master is: it is theirs from then on."""
        master = cluster.address(options.nodes[0])
        server = SERVER if node == options.nodes[0] else f"{SERVER}replicaof {master} 6379\n"
        await cluster.write(node, "redis.conf", server.encode())
        sentinel = SENTINEL.format(master=master, quorum=len(options.nodes) // 2 + 1)
        await cluster.write(node, "sentinel.conf", sentinel.encode())

    async def start(self, cluster: Cluster, options: Options, node: str) -> None:
        server = f"{shlex.join(program(options))} sentinel.conf --sentinel & {serve(options)}"
        await cluster.start(node, ["sh", "-c", server], {})

    async def version(self, cluster: Cluster, options: Options) -> str:
        told = await ask(cluster, options.nodes[0], "info server")
        # Valkey also reports a `redis_version`, which is always that of the fork.
        versions = dict(re.findall(r"^(redis|valkey)_version:(\S+)", told, re.MULTILINE))
        return f"{versions['valkey']}-valkey" if "valkey" in versions else str(versions.get("redis", ""))

    async def settled(self, cluster: Cluster, options: Options) -> bool:
        """Whether all sentinels know one master and its replicas, and all replicas follow it. A master that
        was cut off learns only after ten seconds that it is none any more."""
        said = await asyncio.gather(
            *(ask(cluster, node, "role; redis-cli -p 26379 info sentinel") for node in options.nodes)
        )
        replicas = len(said) - 1
        known = all("status=ok" in one and f"slaves={replicas}" in one for one in said)
        return known and sum("\nconnected\n" in one for one in said) == replicas

    async def leader(self, cluster: Cluster, options: Options) -> str | None:
        """The master that most sentinels name."""
        what = "-p 26379 sentinel get-master-addr-by-name main"
        said = await asyncio.gather(*(ask(cluster, node, what) for node in options.nodes))
        named = [one.partition("\n")[0] for one in said]
        return next((n for n in options.nodes if 2 * named.count(cluster.address(n)) > len(named)), None)

    def recovery_bound(self, options: Options) -> float:
        return 20.0  # ten of them until a master that was cut off is made a replica

    def fault_seconds(self, options: Options) -> float:
        return 8.0  # the sentinels take 1 to 4 s to choose another master

    async def kv(self, cluster: Cluster, options: Options, node: str) -> Any:
        nearest_first = sorted(options.nodes, key=lambda other: other != node)
        sentinels = [cluster.address(other) for other in nearest_first]
        return await cluster.client(RedisKV, sentinels, waits(options), at=node)


class RedisKV:
    """One client, of whoever was the master when it was made. Values travel as JSON."""

    def __init__(self, sentinels: Sequence[str], replicas: int = 0) -> None:
        once = Retry(NoBackoff(), 0)
        known = Sentinel([(one, 26379) for one in sentinels], socket_timeout=ANSWER_SECONDS / 2, retry=once)
        self._master = known.master_for("main", socket_timeout=ANSWER_SECONDS)
        self._replicas = replicas
        try:
            self._master.ping()
        except RedisError as error:
            self.close()
            raise Refused(f"no master: {error}") from error

    def read(self, key: str) -> Any:
        return _decoded(self._do("GET", key))

    def write(self, key: str, value: Any) -> None:
        self._change("SET", key, json.dumps(value))

    def delete(self, key: str) -> None:
        self._change("DEL", key)

    def cas(self, key: str, old: Any, new: Any) -> bool:
        if old is None:
            return bool(self._change("SET", key, json.dumps(new), "NX"))
        return bool(self._change("EVAL", CAS, 1, key, json.dumps(old), json.dumps(new)))

    def scan(self, prefix: str) -> dict[str, Any]:
        found = self._do("EVAL", SCAN, 1, prefix)
        return {key.decode(): json.loads(value) for key, value in zip(found[::2], found[1::2], strict=True)}

    def add(self, key: str, amount: int) -> None:
        self._change("INCRBY", key, amount)

    def count(self, key: str) -> int:
        return int(self._do("GET", key) or 0)

    def generate(self, name: str) -> int:
        return int(self._change("INCR", name))

    def enqueue(self, queue: str, element: Any) -> None:
        self._change("RPUSH", queue, json.dumps(element))

    def dequeue(self, queue: str) -> Any:
        return _decoded(self._change("LPOP", queue))

    def apply(self, key: str, function: str, argument: int | None) -> Any:
        match function:
            case "push" | "append":
                return self._change("RPUSH", key, argument) - 1
            case "pop":
                return _decoded(self._change("RPOP", key))
            case "read":
                return _decoded(self._do("LINDEX", key, argument))
            case "tail":
                return self._do("LLEN", key)
            case "insert":
                return self._change("ZADD", key, argument, argument)
            case "delete-min":
                return _decoded(self._change("EVAL", "return redis.call('ZPOPMIN', KEYS[1])[1]", 1, key))
            case "add":
                return bool(self._change("SADD", key, argument))
            case "remove":
                return bool(self._change("SREM", key, argument))
            case "contains":
                return bool(self._do("SISMEMBER", key, argument))
        raise ValueError(f"no such operation on a collection: {function}")

    def close(self) -> None:
        self._master.close()

    def _change(self, *command: Any) -> Any:
        return self._do(*command, replicas=self._replicas)

    def _do(self, *command: Any, replicas: int = 0) -> Any:
        """The answer. A write that too few replicas have in time has still been made: nobody knows whether it
        stays."""
        with self._master.pipeline(transaction=False) as once:  # WAIT means the writes of its own connection
            once.execute_command(*command)
            if replicas:
                once.execute_command("WAIT", replicas, WAIT_MS)
            try:
                answer, *confirmed = once.execute(raise_on_error=False)
            except RedisError as error:
                if isinstance(error.__context__, ReadOnlyError):
                    raise Disconnected(str(error)) from error
                raise Indeterminate(str(error)) from error
        if isinstance(answer, ResponseError):
            raise Refused(str(answer))
        if confirmed and (isinstance(confirmed[0], ResponseError) or confirmed[0] < replicas):
            raise Indeterminate(f"of {replicas} replicas that were to have it: {confirmed[0]}")
        return answer


def _exemptions(options: Options) -> tuple[Exemption, ...]:
    """Return the faults after which one server may have lost writes."""
    syncs = values(options, "appendfsync", "everysec")
    if syncs == {"always"}:
        return ()
    # With everysec the server also postpones the write itself while an fsync is in progress.
    return (Exemption("power cut" if syncs <= {"always", "no"} else "crash", PERSISTENCE),)


def program(options: Options) -> Sequence[str]:
    return options.agent or ["redis-server"]


def serve(options: Options) -> str:
    """The shell's command for a server, with its settings. `wait` is the clients'."""
    settings = [f"--{name} {value}" for name, value in (options.extra or {}).items() if name != "wait"]
    return " ".join(["cd data && exec", shlex.join(program(options)), "../redis.conf", *settings])


async def ask(cluster: Cluster, node: str, what: str) -> str:
    """What the node says to redis-cli, or "": a process that is paused never answers."""
    asked = await cluster.run(node, ["timeout", "1", "sh", "-c", f"redis-cli {what}"])
    return asked.stdout.decode()


def _decoded(value: bytes | None) -> Any:
    return None if value is None else json.loads(value)


def waits(options: Options) -> int:
    return int((options.extra or {}).get("wait", "0"))


def wrong_settings(options: Options, replicas: int) -> str | None:
    """What is wrong with the settings, before or after an upgrade, of a master with so many replicas."""
    for settings in (options.extra or {}, options.upgraded().extra or {}):
        if settings.get("appendfsync", SYNCS[0]).lower() not in SYNCS:
            return f"appendfsync is one of {', '.join(SYNCS)}, not {settings['appendfsync']!r}"
        for name in ("min-replicas-to-write", "wait"):
            if settings.get(name, "0") not in map(str, range(replicas + 1)):
                return f"{name} is a number of replicas, {replicas} at most, not {settings[name]!r}"
    return find_fixed(options, ["wait"])


_SENTINEL = "https://redis.io/docs/latest/operate/oss_and_stack/management/sentinel/"
_WAIT = "https://redis.io/docs/latest/commands/wait/"
_PERSISTENCE = "https://redis.io/docs/latest/operate/oss_and_stack/management/persistence/"
_CUT = "--nemesis=partition --nodes=3 --time-limit=20"
_POWER = "--workload=set --nemesis=power:all --nodes=1 --time-limit=20"

KNOWN = (
    Known(
        "An isolated master acknowledges writes, and the failover loses them",
        f"--workload=set {_CUT}",
        "allowed",
        _SENTINEL,
        shown="was acknowledged",
        short=True,
    ),
    Known(
        "After a failover INCR repeats numbers",
        f"--workload=ids {_CUT}",
        "allowed",
        _SENTINEL,
        shown="Duplicate",
    ),
    Known(
        "A failover loses acknowledged increments",
        f"--workload=counter {_CUT}",
        "allowed",
        _SENTINEL,
        shown="had been added",
    ),
    Known(
        "Keys are not linearizable while there are two masters",
        f"--workload=register {_CUT}",
        "allowed",
        _SENTINEL,
        shown="Not linearizable",
    ),
    Known(
        "With WAIT an isolated master acknowledges nothing, so INCR repeats no number",
        f"--workload=ids {_CUT} --setting=wait=1",
        "valid",
        _WAIT,
    ),
    Known(
        "WAIT does not roll back: clients read unconfirmed writes that the failover loses",
        f"--workload=set {_CUT} --setting=wait=1",
        "allowed",
        _WAIT,
        shown="was seen",
    ),
    Known(
        "A power cut loses the writes of the last second",
        _POWER,
        "allowed",
        _PERSISTENCE,
        shown="was acknowledged",
    ),
    Known(
        "With appendfsync=always a power cut loses nothing",
        f"{_POWER} --setting=appendfsync=always",
        "valid",
        _PERSISTENCE,
    ),
    Known(
        "A list used as a log gives one offset to two records while there are two masters",
        f"--workload=log {_CUT}",
        "allowed",
        _SENTINEL,
    ),
    Known(
        "A list on one server is a linearizable queue",
        "--workload=queue --nodes=1 --time-limit=5",
        "valid",
        "https://redis.io/docs/latest/develop/data-types/lists/",
    ),
)
