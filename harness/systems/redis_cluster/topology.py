"""The nodes and slots of a Redis Cluster as each node sees them, and the operator's changes to them.

Rules
-----
1. Each slot migrates at most once, and the slot of the workload's keys never does. Redis leaves the repair of
   an interrupted migration to the operator, so nothing is checked about such a slot.
2. A migration is complete when source and target have closed it, and the target's configuration epoch is
   higher than the source's. All nodes must then come to agree on an owner for the slot (Redis Cluster
   specification, "Hash slots configuration propagation").
3. A migration is confirmed when every node has seen it, and it must then stay. Before that, the failover of
   a replica that missed it may undo it.
4. A shard is identified by its first slot, which never migrates, because its master changes.
"""

from __future__ import annotations

import asyncio
import binascii
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import count, groupby
from random import Random

from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.redis.admin import (
    LOOKUP_SECONDS,
    PORT,
    TIMEOUT_SECONDS,
    send_command,
    send_commands,
)
from splitbrain.harness.systems.support.queries import query_nodes
from splitbrain.harness.worlds import Cluster

SLOTS = 16384

_MIGRATIONS_PER_RESHARDING = 4
_KEYS_PER_MIGRATION = 3
_MIGRATE_TIMEOUT_MS = 300


@dataclass(frozen=True, slots=True)
class RedisClusterNode:
    """One node of a Redis Cluster, as described by a line of the reply to `CLUSTER NODES`."""

    id: str
    address: str
    flags: frozenset[str]
    master: str
    """The id of the member's master; "-" if it is a master itself."""
    epoch: int
    slots: Sequence[range]

    @property
    def is_healthy(self) -> bool:
        return self.flags.isdisjoint({"fail", "fail?", "handshake", "noaddr"})


class ClusterView:
    """One node's view of the cluster, parsed from its reply to `CLUSTER NODES`."""

    def __init__(self, text: str) -> None:
        self.members = [_parse_member(line) for line in text.splitlines()]
        self.myself = next(member for member in self.members if "myself" in member.flags)

    def find_slot_owner(self, slot: int) -> RedisClusterNode | None:
        return next((one for one in self.members if any(slot in slots for slots in one.slots)), None)

    def list_slot_owners(self) -> list[RedisClusterNode | None]:
        """Return a list, indexed by hash slot, of the master that owns each slot, or None if unowned."""
        owners: list[RedisClusterNode | None] = [None] * SLOTS
        for member in self.members:
            for slots in member.slots:
                owners[slots.start : slots.stop] = [member] * len(slots)
        return owners


async def fetch_cluster_view(cluster: Cluster, node: str, timeout: float = TIMEOUT_SECONDS) -> ClusterView:
    """Ask the node for its view of the cluster (`CLUSTER NODES`). Raises Refused or Indeterminate if the
    request fails."""
    return ClusterView(await send_command(cluster, node, "CLUSTER", "NODES", timeout=timeout))


async def fetch_cluster_views(
    cluster: Cluster, nodes: Sequence[str], timeout: float = TIMEOUT_SECONDS
) -> dict[str, ClusterView]:
    """Return the views of the nodes that respond."""
    return await query_nodes(nodes, lambda node: fetch_cluster_view(cluster, node, timeout))


def find_member_node_name(cluster: Cluster, member: RedisClusterNode | None) -> str | None:
    """Return the name of the node at the member's address."""
    return next(
        (node for node in cluster.nodes if member and member.address in (cluster.address(node), node)), None
    )


class SlotMigrator:
    """Migrates slots between the shards of one cluster, and records which shard should own each migrated
    slot."""

    def __init__(self, shards: Sequence[int] = (), reserved: Sequence[int] = ()) -> None:
        self.shards = shards
        """The first slot of each shard."""
        self.lock = asyncio.Lock()
        """Held during a migration. Redis's epochs do not protect simultaneous ones from each other."""
        self._unused = _generate_unused_hash_tags({*shards, *reserved})
        self._random = Random(0)
        self._unchecked: set[int] = set()
        self._complete: dict[int, int] = {}
        """The target shard of each slot whose migration is complete."""
        self._confirmed: set[int] = set()

    async def reshard(self, cluster: Cluster, nodes: Sequence[str], entry: str) -> None:
        """Move a few hash slots to other shards. Raises Refused if no slot could be moved.

        `entry` is the node to ask for the current slot owners. Afterwards, all `nodes` are asked whether they
        agree on the new owners.
        """
        if not self.shards:
            raise Refused("the run did not create this cluster, so it leaves the slots alone")
        failures = []
        for _ in range(_MIGRATIONS_PER_RESHARDING):
            try:
                await self._migrate_slot(cluster, entry)
            except (Refused, Indeterminate) as error:
                failures.append(str(error))
        if len(failures) == _MIGRATIONS_PER_RESHARDING:
            raise Refused(failures[-1])
        views = await fetch_cluster_views(cluster, nodes, LOOKUP_SECONDS)
        if len(views) == len(nodes):
            self.update_confirmed_migrations(list(views.values()))

    async def _migrate_slot(self, cluster: Cluster, entry: str) -> None:
        """Write a few keys to an unused hash slot, and move that slot to another shard, chosen at random.

        The steps are those of `redis-cli --cluster reshard`. `entry` is the node to ask for the current slot
        owners. Raises Refused or Indeterminate on failure.
        """
        async with self.lock:
            view = await fetch_cluster_view(cluster, entry, LOOKUP_SECONDS)
            tag, slot = next(self._unused)
            giver = view.find_slot_owner(slot)
            shard = self._random.choice(
                [one for one in self.shards if view.find_slot_owner(one) != giver] or [0]
            )
            taker = view.find_slot_owner(shard)
            source, target = find_member_node_name(cluster, giver), find_member_node_name(cluster, taker)
            if not (giver and taker and source and target and giver.is_healthy and taker.is_healthy):
                raise Refused("a master is down")
            keys = [f"{{{tag}}}{number}" for number in range(_KEYS_PER_MIGRATION)]
            await send_command(cluster, target, "PING", timeout=LOOKUP_SECONDS)
            await send_commands(cluster, source, [("SET", key, 0) for key in keys], timeout=LOOKUP_SECONDS)
            self._unchecked.add(slot)
            setslot = ("CLUSTER", "SETSLOT", slot)
            try:
                await send_command(cluster, target, *setslot, "IMPORTING", giver.id)
                await send_command(cluster, source, *setslot, "MIGRATING", taker.id)
                await send_command(
                    cluster, source, "MIGRATE", taker.address, PORT, "", 0, _MIGRATE_TIMEOUT_MS, "KEYS", *keys
                )
                closing = [(*setslot, "NODE", taker.id), ("CLUSTER", "NODES")]
                imported = ClusterView((await send_commands(cluster, target, closing))[1]).myself
                released = ClusterView((await send_commands(cluster, source, closing))[1]).myself
            except (Refused, Indeterminate):
                await _send_ignoring_errors(cluster, [source, target], *setslot, "STABLE")
                raise
            if imported.epoch > released.epoch:
                self._unchecked.remove(slot)
                self._complete[slot] = shard
            masters = [
                find_member_node_name(cluster, one) for one in view.members if one.slots and one.is_healthy
            ]
            others = [one for one in masters if one is not None and one not in (source, target)]
            await _send_ignoring_errors(cluster, others, *setslot, "NODE", taker.id)

    def update_confirmed_migrations(self, views: Sequence[ClusterView]) -> None:
        """Mark each completed slot migration as confirmed if all nodes agree on the slot's new owner.

        `views` must have the view of every node.
        """
        for slot in self._complete.keys() - self._confirmed:
            owners = [view.find_slot_owner(one) for view in views for one in (slot, self._complete[slot])]
            if None not in owners and len({owner.id for owner in owners if owner}) == 1:
                self._confirmed.add(slot)

    def abandon_unconfirmed_migrations(self) -> None:
        """Exclude from checking every slot migration whose new owner is not yet confirmed by all nodes.

        Call this method when a node's disk is wiped, because that disk may have held the only record of such
        a migration.
        """
        for slot in self._complete.keys() - self._confirmed:
            self._unchecked.add(slot)
            del self._complete[slot]

    def describe_slot_owners(self, view: ClusterView, names: Mapping[str, str], node: str) -> dict[str, str]:
        """Describe the slot owners that one node sees, with entries such as `{"slot 7": "owned by n2"}`.

        `view` is the cluster as `node` sees it, and `names` maps addresses to node names.

        The harness compares the results of all nodes, and fails the run if they differ. An unowned slot or a
        reverted migration must fail the run even if all nodes agree on it. For those two errors, the
        dictionary key includes the name of `node`, which makes the results differ.
        """
        members = view.list_slot_owners()
        owners = [names.get(one.address, one.id) if one else "no node" for one in members]
        entries = {f"slot {slot}": f"owned by {owners[slot]}" for slot in self._complete}
        unmoved = (
            slot for slot in range(SLOTS) if slot not in self._complete and slot not in self._unchecked
        )
        entries["unmoved slots"] = ", ".join(
            f"{owner} from {next(slots)}" for owner, slots in groupby(unmoved, owners.__getitem__)
        )
        if missing := [slot for slot, one in enumerate(members) if not one and slot not in self._unchecked]:
            entries[f"missing slots of {node}"] = f"{len(missing)} without an owner, from {missing[0]}"
        for slot in self._confirmed:
            if owners[slot] != (expected := owners[self._complete[slot]]):
                entries[f"undone migration of {slot} on {node}"] = f"owned by {owners[slot]}, not {expected}"
        return entries


async def _send_ignoring_errors(cluster: Cluster, nodes: Sequence[str], *command: object) -> None:
    """Send the command to each of the nodes, and ignore any errors."""
    await query_nodes(nodes, lambda node: send_command(cluster, node, *command, timeout=LOOKUP_SECONDS))


def _generate_unused_hash_tags(used: set[int]) -> Iterator[tuple[int, int]]:
    """Yield (hash tag, slot) pairs. No slot is yielded twice, and the slots in `used` are skipped."""
    for tag in count():
        slot = binascii.crc_hqx(str(tag).encode(), 0) % SLOTS
        if slot not in used:
            used.add(slot)
            yield tag, slot


def _parse_member(line: str) -> RedisClusterNode:
    identity, address, flags, master, _, _, epoch, _, *ranges = line.split()
    bounds = [one.split("-") for one in ranges if one[0] != "["]  # brackets mark an open migration
    slots = [range(int(one[0]), int(one[-1]) + 1) for one in bounds]
    return RedisClusterNode(
        identity, address.partition(":")[0], frozenset(flags.split(",")), master, int(epoch), slots
    )
