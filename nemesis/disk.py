"""`disk` makes disks slow, or stalls them. `broken-disk` makes them fill up, fail or corrupt data."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from random import Random
from typing import Any

from splitbrain.harness.active_faults import Effect
from splitbrain.harness.faults.kinds import FaultId
from splitbrain.harness.generator import Operation
from splitbrain.harness.test import Environment
from splitbrain.nemesis import effects, targets
from splitbrain.nemesis.effects import restart_nodes
from splitbrain.nemesis.factory import build_offer
from splitbrain.nemesis.grudges import compute_majority_size
from splitbrain.nemesis.offers import CONSTANT, LEADER, NemesisOptions, Offer, TargetList, UnknownTarget

CONDITIONS = ("full", "failing", "rotten", "misdirected", "read-only")
"""The conditions of a broken disk."""
STALLED = "stalled"
"""The condition of a disk that completes no flush. `disk` has it only if it is named: `disk:stalled`."""
_PERMANENT = ("rotten", "misdirected")
"""The conditions that a heal does not undo."""


class _DamagedLogs:
    """The nodes whose log a run has damaged."""

    def __init__(self) -> None:
        self.ever: set[str] = set()
        self.unread: dict[FaultId, set[str]] = {}
        """By active fault, the nodes that have not restarted since."""


class DiskNemesis:
    """The nemesis for disk faults. The value of `start-disk` is [target, condition].

    A condition is a `harness.worlds.DiskCondition`, or permanent damage to the log: "rotten" flips a bit, and
    "misdirected" puts a sector in another's place. `stop-disk` restores the disks and restarts the nodes that
    have exited. It also restarts the nodes with a damaged log, because a running process may never read what
    it wrote.
    """

    fs = frozenset({"start-disk", "stop-disk"})

    async def invoke(self, environment: Environment, operation: Operation) -> Any:
        cluster, fault = environment.cluster, effects.identify(operation)
        logs = environment.active.get_shared(_DamagedLogs)
        if operation.f == "stop-disk":
            affected = (await effects.heal(environment, fault)).disks  # damage to the log stays
            damaged = {node for one in [*filter(fault.heals, logs.unread)] for node in logs.unread.pop(one)}
            hit, ended = damaged.union(affected) - environment.taken, []
            for node in cluster.nodes:
                if node in hit & damaged:
                    await cluster.kill(node)
                if node in hit and not cluster.is_process_running(node):
                    ended.append(node)
            return {"nodes": await restart_nodes(environment, ended)}
        given: Any = operation.value
        condition: Any
        target, condition = (given, given["condition"]) if isinstance(given, Mapping) else given
        nodes, note = await targets.choose_nodes(environment, target)
        if condition in _PERMANENT:
            if not isinstance(given, Mapping):
                nodes = self._limit_damage_to_minority(environment, nodes)
            damage = cluster.inject_bit_rot if condition == "rotten" else cluster.inject_misdirected_write
            files = environment.system.get_data_file_patterns("log")
            note["damaged"] = {node: await damage(node, "log", files) for node in nodes}
            damaged = {node for node, what in note["damaged"].items() if what is not None}
            logs.unread.setdefault(fault, set()).update(damaged)
            logs.ever |= damaged
        else:
            note |= await targets.describe_nodes_without_disk_writes(environment, nodes)
            await effects.add_effect(environment, fault, Effect(disks=dict.fromkeys(nodes, condition)))
        return {"target": targets.get_target_name(target), "nodes": nodes, "condition": condition, **note}

    def _limit_damage_to_minority(self, environment: Environment, nodes: Sequence[str]) -> list[str]:
        """Return those of `nodes` whose log can be corrupted while a majority of the servers stays undamaged.

        A server with a corrupt log may never start again, and a cluster without a majority cannot be tested.
        The limit therefore counts all servers that were damaged during the run. It always allows at least one
        server.
        """
        damaged_nodes = set(environment.active.get_shared(_DamagedLogs).ever)
        for node in nodes:
            where = environment.options.restrict_to_datacenter_of(node)
            servers = where.nodes[: where.servers]
            room = max(1, len(servers) - compute_majority_size(len(servers)))
            if node not in servers or len(damaged_nodes.intersection(servers) | {node}) <= room:
                damaged_nodes.add(node)
        return [node for node in nodes if node in damaged_nodes]


def build_broken_disk_offer(options: NemesisOptions, random: Random) -> Offer:
    """Return the nemesis and targets for disks that fill up, fail, become read-only or corrupt data.

    Under these faults a node may stop serving, but must not serve wrong data. Only a full disk may affect a
    majority or all nodes, because it destroys no data.
    """
    conditions = [one for one in CONDITIONS if one in options.words] or CONDITIONS
    possible = [one for one in conditions if f"{one} disk" in options.capabilities] or conditions[:1]
    specifications = [
        [target, condition]
        for condition in possible
        for target in targets.filter_targets_by_cluster_size(
            options.node_count, "one", "minority", *(("majority", "all") if condition == "full" else ())
        )
    ]
    slow = build_slow_disk_offer(options.without_words(), random)
    offer = build_offer(
        TargetList("disk", options.select(specifications), drawn_after=slow.targets),
        capabilities=frozenset(f"{condition} disk" for condition in possible),
        nemesis=DiskNemesis(),
        colour="#666666",
        survived_as="broken-disk",
    )
    return offer.with_package(name="broken-disk", wants=frozenset(f"{one} disk" for one in conditions))


def build_slow_disk_offer(options: NemesisOptions, random: Random) -> Offer:
    """Return the nemesis and targets for slow or stalled disks."""
    condition, victims = "slow", ["one", "majority", "all"]
    if STALLED in options.words:
        condition, victims = STALLED, [LEADER, LEADER, "one"]
        options = options.with_words(*(one for one in options.words if one != STALLED))
    if CONSTANT not in options.words:
        offered = TargetList("disk", options.select([[victim, condition] for victim in victims]))
    elif condition == "slow" and len(options.words) == 1:
        offered = TargetList("disk", [["all", condition]], form="constant")
    else:
        raise UnknownTarget(f"{CONSTANT} slows all disks all the time: name no other target")
    return build_offer(
        offered,
        capabilities=frozenset({f"{condition} disk"}),
        nemesis=DiskNemesis(),
        colour="#666666",
    )
