"""A key-value store in the harness's own process, which is linearizable by default.

It is for trying out the harness (`pytest harness/ --world=memory --system=memory`), for the harness's tests,
and for benchmarks. It needs the memory world.

All nodes share one table, and a node serves only while it can reach a majority. Otherwise a request waits, as
it would for an election, until the client times out.

Three options make it misbehave:

- `--reads=stale` reads the node's own copy, which is not updated while the node is cut off;
- `fault=lose-writes` (in `Options.extra`) acknowledges every tenth write without applying it;
- `fault=crash` ends the process of the node that serves the hundredth request.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from random import Random
from typing import Any

from splitbrain.harness.history import VersionedValue
from splitbrain.harness.systems import MembershipBounds, Options, Promise, System
from splitbrain.harness.systems.clients import KV, Refused
from splitbrain.harness.systems.support.settings import is_lone_server
from splitbrain.harness.worlds import Cluster, SetupError
from splitbrain.harness.worlds.memory import MemoryCluster

FAULTS = ("lose-writes", "crash")


MISSING = VersionedValue(None, 0)


@dataclass(slots=True)
class _SharedStoreState:
    """The data of the in-memory store, which all nodes share."""

    values: dict[str, VersionedValue] = field(default_factory=dict)
    """Each key's value, with the number of its write as the version."""
    copies: dict[str, dict[str, VersionedValue]] = field(default_factory=dict)
    """Each node's own copy, which is refreshed on a read if the node can reach a majority."""
    writes: int = 0
    requests: int = 0
    log: list[dict[str, Any]] = field(default_factory=lambda: [{}, {}])
    """The changes of `MemoryKV.write_at_new_revision`, by revision. The empty store has revision 1."""
    oldest: int = 1
    """The revisions before this one are compacted."""


@dataclass(slots=True)
class _KeySubscription:
    key: str
    is_prefix: bool
    position: int
    """The next revision to deliver."""
    owes_progress: bool = False

    def covers_key(self, key: str) -> bool:
        return key.startswith(self.key) if self.is_prefix else key == self.key


class Memory(System):
    """The adapter of the in-memory store."""

    name = "memory"
    settings = ("fault",)

    def promises(self, options: Options) -> Mapping[str, Promise]:
        source = "harness/systems/memory/adapter.py"
        keys = Promise("Linearizable: one table behind it all", source)
        transactions = Promise("Strict serializable: one table behind it all", source, "strict-serializable")
        if options.reads == "stale" and not is_lone_server(options):
            keys = Promise(
                "Linearizable writes; reads of a cut-off node may be stale", source, "consistent-prefix"
            )
            transactions = Promise("Serializable: one table behind it all", source, "serializable")
        return {
            **dict.fromkeys(("register", "set", "session", "revisions", "gossip"), keys),
            **dict.fromkeys(("append", "inserts", "wr", "bank", "long-fork"), transactions),
            **dict.fromkeys(("queue", "counter", "ids"), Promise("One table behind it all", source)),
        }

    def find_setup_problem(self, options: Options) -> str | None:
        return None

    def draw_random_settings(self, random: Random) -> Mapping[str, str]:
        return {}

    async def start(self, cluster: Cluster, options: Options, node: str) -> None:
        fault = (options.extra or {}).get("fault")
        if fault is not None and fault not in FAULTS:
            raise SetupError(f"the memory system knows no fault {fault!r}; there are {', '.join(FAULTS)}")
        _as_memory_cluster(cluster).state.setdefault("table", _SharedStoreState())
        await cluster.start(node, ["memory", fault or "correct"], {})

    async def await_ready(self, cluster: Cluster, options: Options, timeout: float) -> None:
        for node in cluster.nodes:
            if not cluster.is_process_running(node):
                raise SetupError(f"{node} is not running")

    async def fetch_leader_node(self, cluster: Cluster, options: Options) -> str | None:
        memory = _as_memory_cluster(cluster)
        return next((node for node in options.nodes if memory.is_in_majority(node)), None)

    async def open_key_value_client(self, cluster: Cluster, options: Options, node: str) -> KV:
        memory = _as_memory_cluster(cluster)
        if not memory.is_process_running(node):
            raise Refused(f"{node} is not running")
        return MemoryKV(memory, node, options)

    def list_replica_nodes(self, options: Options) -> Sequence[str]:
        return options.nodes

    async def read_local_replica(
        self, cluster: Cluster, options: Options, node: str
    ) -> Mapping[str, VersionedValue]:
        return await MemoryKV(_as_memory_cluster(cluster), node, options).read_local_replica()

    async def read_member_statuses(self, cluster: Cluster, options: Options, node: str) -> dict[str, str]:
        memory = _as_memory_cluster(cluster)
        await _await_node_responsive(memory, node)
        return {
            other: "alive" if memory.is_responsive(other) and memory.can_reach(node, other) else "failed"
            for other in memory.nodes
        }

    def membership_bounds(self, options: Options) -> MembershipBounds | None:
        return MembershipBounds(1.0, 1.0, "at once, and a second of grace")

    def get_max_recovery_seconds(self, options: Options) -> float:
        return 5.0  # recovery is instant, but on a busy machine clients need time to reach every node


class MemoryKV:
    """A client of one node. It implements `KV` and most other client protocols."""

    __slots__ = ("_cluster", "_fault", "_node", "_stale", "_table", "_watch")

    def __init__(self, cluster: MemoryCluster, node: str, options: Options) -> None:
        self._cluster = cluster
        self._node = node
        self._stale = options.reads == "stale"
        self._fault = (options.extra or {}).get("fault")
        self._table: _SharedStoreState = cluster.state["table"]
        self._watch = _KeySubscription("", is_prefix=False, position=1)

    async def read(self, key: str) -> Any:
        return (await self._read_values()).get(key, MISSING).value

    async def write(self, key: str, value: Any) -> None:
        await self._await_quorum_for_request()
        self._put(key, value)

    async def cas(self, key: str, old: Any, new: Any) -> bool:
        await self._await_quorum_for_request()
        if self._table.values.get(key, MISSING).value != old:
            return False
        self._put(key, new)
        return True

    async def delete(self, key: str) -> None:
        await self._await_quorum_for_request()
        self._table.values.pop(key, None)

    async def scan(self, prefix: str) -> dict[str, Any]:
        values = await self._read_values()
        return {key: one.value for key, one in values.items() if key.startswith(prefix)}

    async def read_all(self, keys: Sequence[str]) -> dict[str, VersionedValue]:
        values = await self._read_values()
        return {key: values.get(key, MISSING) for key in keys}

    async def write_all(self, values: Mapping[str, Any], versions: Mapping[str, int]) -> bool:
        await self._await_quorum_for_request()
        table = self._table.values
        if any(table.get(key, MISSING).version != version for key, version in versions.items()):
            return False
        for key, value in values.items():
            self._put(key, value)
        return True

    async def enqueue(self, queue: str, element: Any) -> None:
        await self._await_quorum_for_request()
        self._put(queue, [*self._get_queue_elements(queue), element])

    async def dequeue(self, queue: str) -> Any:
        await self._await_quorum_for_request()
        match self._get_queue_elements(queue):
            case [first, *rest]:
                self._put(queue, rest)
                return first
        return None

    def _get_queue_elements(self, queue: str) -> list[Any]:
        return self._table.values.get(queue, MISSING).value or []

    async def add(self, key: str, amount: int) -> None:
        self._put(key, await self.read_counter_value(key) + amount)

    async def read_counter_value(self, key: str) -> int:
        await self._await_quorum_for_request()
        return self._table.values.get(key, MISSING).value or 0

    async def generate_unique_id(self, name: str) -> int:
        number = await self.read_counter_value(name)
        self._put(name, number + 1)
        return number

    async def write_at_new_revision(self, values: Mapping[str, Any]) -> tuple[int, Sequence[str]]:
        await self._await_quorum_for_request()
        return self._commit_changes(values)

    def _commit_changes(self, values: Mapping[str, Any]) -> tuple[int, Sequence[str]]:
        table = self._table
        changes = {key: value for key, value in values.items() if value is not None or key in table.values}
        if changes:
            table.writes += 1
            table.log.append({} if self._should_lose_write() else changes)
            _apply_changes(table.values, table.log[-1], len(table.log) - 1)
        return len(table.log) - 1, list(changes)

    async def read_at(self, prefix: str, revision: int | None) -> tuple[int, Mapping[str, VersionedValue]]:
        await self._await_quorum_for_request()
        table, current = self._table, len(self._table.log) - 1
        revision = self._require_readable_revision(revision or current)
        values: dict[str, VersionedValue] = {}
        for number, changes in enumerate(table.log[: revision + 1]):
            _apply_changes(values, changes, number)
        return current, {key: one for key, one in values.items() if key.startswith(prefix)}

    async def delete_prefix(self, prefix: str) -> tuple[int, Sequence[str]]:
        await self._await_quorum_for_request()
        return self._commit_changes({key: None for key in self._table.values if key.startswith(prefix)})

    async def read_page(
        self, prefix: str, revision: int | None, limit: int
    ) -> tuple[int, Mapping[str, VersionedValue], int]:
        current, items = await self.read_at(prefix, revision)
        return current, dict(sorted(items.items())[:limit]), len(items)

    async def compact(self, revision: int) -> None:
        await self._await_quorum_for_request()
        self._table.oldest = self._require_readable_revision(revision)

    def _require_readable_revision(self, revision: int) -> int:
        if not self._table.oldest <= revision < len(self._table.log):
            raise Refused(f"revision {revision} is compacted, or in the future")
        return revision

    async def subscribe(self, key: str, is_prefix: bool, start: int | None) -> int:
        await self._await_quorum_for_request()
        self._watch = _KeySubscription(key, is_prefix, start or len(self._table.log))
        return len(self._table.log) - 1

    async def request_progress(self) -> None:
        self._watch.owes_progress = True

    async def receive_notifications(self, wait: float) -> Sequence[Mapping[str, Any]]:
        table, watch = self._table, self._watch
        if watch.position >= len(table.log):
            await asyncio.sleep(wait)
        await self._await_quorum_for_request()
        if watch.position < table.oldest:
            return [{"oldest": table.oldest}]
        events = [
            [revision, key, value]
            for revision, changes in enumerate(table.log[watch.position :], watch.position)
            for key, value in changes.items()
            if watch.covers_key(key)
        ]
        found: list[Mapping[str, Any]] = [{"events": events}] if events else []
        if watch.owes_progress and watch.position <= len(table.log):
            found.append({"progress": len(table.log) - 1})
        watch.position, watch.owes_progress = max(watch.position, len(table.log)), False
        return found

    async def close(self) -> None:
        pass

    def _put(self, key: str, value: Any) -> None:
        table = self._table
        table.writes += 1
        if not self._should_lose_write():
            table.values[key] = VersionedValue(value, table.writes)

    def _should_lose_write(self) -> bool:
        """Return whether to drop the current write. With the setting `fault=lose-writes`, every tenth write
        is dropped."""
        return self._fault == "lose-writes" and self._table.writes % 10 == 0

    async def _await_quorum_for_request(self) -> None:
        """Wait until the node can reach a majority. Raises Refused if the node is dead.

        This also counts the request, because the setting `fault=crash` crashes the node that serves the
        cluster's 100th request.
        """
        cluster, node = self._cluster, self._node
        while not cluster.is_in_majority(node):
            if not cluster.is_process_running(node):
                raise Refused(f"{node} is not running")
            await cluster.changed.wait()
        self._table.requests += 1
        if self._fault == "crash" and self._table.requests == 100:
            cluster.crash(node, "exit status 1")

    async def _read_values(self) -> Mapping[str, VersionedValue]:
        """Return the keys and values that a read sees.

        A stale read sees this node's local copy. Any other read sees the store that all nodes share.
        """
        if self._stale:
            return await self.read_local_replica()
        await self._await_quorum_for_request()
        return self._table.values

    async def read_local_replica(self) -> Mapping[str, VersionedValue]:
        """Return this node's copy of the shared table. The copy is refreshed first if the node can reach a
        majority."""
        cluster, node, table = self._cluster, self._node, self._table
        await _await_node_responsive(cluster, node)
        if cluster.is_in_majority(node):
            table.copies[node] = dict(table.values)
        return table.copies.get(node, {})


def _apply_changes(values: dict[str, VersionedValue], changes: Mapping[str, Any], revision: int) -> None:
    for key, value in changes.items():
        if value is None:
            values.pop(key, None)
        else:
            values[key] = VersionedValue(value, revision)


async def _await_node_responsive(cluster: MemoryCluster, node: str) -> None:
    while not cluster.is_responsive(node):
        if not cluster.is_process_running(node):
            raise Refused(f"{node} is not running")
        await cluster.changed.wait()


def _as_memory_cluster(cluster: Cluster) -> MemoryCluster:
    if not isinstance(cluster, MemoryCluster):
        raise SetupError("the memory system needs --world=memory")
    return cluster
