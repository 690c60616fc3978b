"""`partition`: cuts links between nodes. Clients reach every node, unless a plan names their links."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from random import Random
from typing import Any

from splitbrain.harness.generator import Operation
from splitbrain.harness.systems import Options
from splitbrain.harness.test import Environment
from splitbrain.nemesis import effects, grudges, targets
from splitbrain.nemesis.factory import build_offer
from splitbrain.nemesis.grudges import Grudge
from splitbrain.nemesis.offers import SEVERAL_DATACENTERS, NemesisOptions, Offer, TargetList
from splitbrain.nemesis.sequences import find_sequence

SUCCESSION = "succession"

TARGETS: Mapping[str, str] = {
    SUCCESSION: "the leader with a minority; and then, if there is time, its successor with another one",
    "leader": "the leader alone, the rest together",
    "one": "a random node alone, the rest together",
    "halves": "the first half of the nodes against the second",
    "random-halves": "a random half against the other",
    "minority": "a random minority of the servers against the rest",
    "majorities-ring": "every node sees a majority, no two the same one",
    "bridge": "two halves that only one node connects",
    "one-way": "a random half does not hear the other, but is heard by it",
    targets.DATACENTER: "one datacenter against the others",
    "datacenter-one-way": "one datacenter does not hear the others, or is not heard by them",
}
"""The description of each way to partition a cluster."""

LEADER_CUTS: Mapping[str, str] = {
    "leader-one-way": "the leader does not hear the others, or is not heard by them",
    "leader-partial": "the leader loses some of the nodes, which still reach the others",
}
"""The cuts that a run gets only if it names them. Many systems do not promise to serve during those."""

SUCCESSOR = "successor"
"""The target of the second half of a succession.

The new majority consists of the nodes that were cut off first, and as few others as possible. With 3 or 5
servers that is one other node. It alone has the entries that were committed meanwhile, so it must become the
leader.
"""


class PartitionNemesis:
    """The nemesis that partitions the network.

    The value of `start-partition` is a target such as "leader", or the links to cut: `{"cut": [[sender,
    receiver], ...]}`. Each run needs its own instance, because the target `succession` isolates two leaders
    in a row, and must remember the nodes that it cut off first.
    """

    fs = frozenset({"start-partition", "stop-partition"})

    def __init__(self) -> None:
        self._behind: tuple[str, ...] = ()
        self._where: Options | None = None

    async def invoke(self, environment: Environment, operation: Operation) -> Any:
        if operation.f == "stop-partition":
            await effects.heal(environment, effects.identify(operation))
            return {"cut": []}
        if operation.value in (SUCCESSION, SUCCESSOR):
            grudge, note = await self._draw_partition_isolating_leader(
                environment, first=operation.value == SUCCESSION
            )
        else:
            grudge, note = await _draw_grudge(environment, operation.value)
        await effects.set_cut(environment, effects.identify(operation), grudge)
        return {"target": targets.get_target_name(operation.value), "cut": sorted(grudge), **note}

    async def _draw_partition_isolating_leader(
        self, environment: Environment, *, first: bool
    ) -> tuple[Grudge, dict[str, Any]]:
        """Choose a partition that puts the current leader on the minority side.

        Return the links to cut, and extra fields for the history.

        A `succession` fault consists of two such partitions in a row, and `first` is false for the second.
        The second partition puts the previous minority on the majority side.
        """
        environment = targets.pin_datacenter(
            environment if first else replace(environment, where=self._where)
        )
        self._where = environment.where
        nodes, servers = targets.list_link_ends(environment), targets.list_target_servers(environment)
        leader, note = await targets.choose_leader(environment)
        if len(servers) < 3:  # the others would be no majority
            return grudges.complete_grudge(grudges.split_one(nodes, leader)), note
        behind = () if first else tuple(filter(environment.roster.is_present, self._behind))
        others = [node for node in servers if node != leader and node not in behind]
        # The new majority has the nodes that were cut off, and as many others as it needs.
        going_on = environment.random.sample(
            others, grudges.compute_majority_size(len(servers)) - len(behind)
        )
        lost = tuple(node for node in servers if node not in going_on and node not in behind)
        self._behind = lost
        return grudges.complete_grudge([lost, [node for node in nodes if node not in lost]]), note


async def _draw_grudge(
    environment: Environment, target: str | Mapping[str, Any]
) -> tuple[Grudge, dict[str, Any]]:
    """Choose the links to cut for a partition target such as "leader" or "halves". Also return extra fields
    to record in the history."""
    environment = targets.pin_datacenter(environment)
    nodes, random = targets.list_link_ends(environment, target), environment.random
    servers = targets.list_target_servers(environment)
    ring = servers if len(servers) >= 3 else nodes
    note: dict[str, Any] = {}
    if isinstance(target, Mapping):
        return frozenset((sender, receiver) for sender, receiver in target["cut"]), note
    if len(nodes) < 2:
        return frozenset(), {"note": targets.NO_LINK}
    if len(nodes) < _LEAST_NODES.get(target, 2) and environment.options.spares:  # the cluster has shrunk
        target = "one"
    if target in environment.options.spares:
        return frozenset(), {"note": f"{target} is not a member"}
    match target:
        case "leader" | "next-leader":
            node, note = await targets.choose_leader(environment, target)
            sides = grudges.split_one(nodes, node)
        case "leader-one-way":
            node, note = await targets.choose_leader(environment)
            sides = grudges.split_one(nodes, node)
        case "leader-partial":
            node, note = await targets.choose_leader(environment)
            others = [one for one in nodes if one != node]
            sides = (node,), tuple(random.sample(others, random.randint(1, len(others) - 1)))
        case "one":
            sides = grudges.split_one(nodes, targets.choose_node_preferring_running(environment))
        case str() if targets.is_numbered_server_target(environment, target):
            sides = grudges.split_one(nodes, targets.resolve_numbered_server_target(environment, target))
        case "halves":
            sides = grudges.bisect(nodes)
        case "random-halves" | "one-way":
            sides = grudges.bisect(random.sample(nodes, len(nodes)))
        case targets.DATACENTER | "datacenter-one-way":
            away = targets.choose_datacenter_nodes(environment)
            sides = tuple(away), tuple(node for node in nodes if node not in away)
        case "minority":
            lost = random.sample(servers, len(servers) - grudges.compute_majority_size(len(servers)))
            sides = tuple(lost), tuple(node for node in nodes if node not in lost)
        case "majorities-ring":
            return grudges.majorities_ring(ring, random), note
        case "bridge":
            return grudges.bridge(random.sample(ring, len(ring))), note
        case _ if target in nodes:
            sides = grudges.split_one(nodes, target)
        case _:
            raise ValueError(f"no such target: {target!r}; there are {', '.join(TARGETS)}")
    if target in ("one-way", "leader-one-way", "datacenter-one-way"):
        senders, receivers = random.sample(sides, 2)
        return grudges.one_way_grudge(senders, receivers), note
    return grudges.complete_grudge(sides), note


def build_partition_offer(options: NemesisOptions, random: Random) -> Offer:
    """Return the nemesis and targets for network partitions, with every kind of partition that is possible
    with this many nodes."""
    nodes = max(options.node_count, 2)  # a single node has no links, which the caller reports
    possible = [
        target
        for target in [*TARGETS, *(cut for cut in LEADER_CUTS if cut in options.words)]
        if nodes >= _LEAST_NODES.get(target, 2)
        and (SEVERAL_DATACENTERS in options.capabilities or not target.startswith(targets.DATACENTER))
    ]
    always = next(one for one in (targets.DATACENTER, SUCCESSION, "leader") if one in possible)
    offered = find_sequence("partition", options) or TargetList(
        "partition",
        options.select(possible),
        always,
        second_steps={SUCCESSION: SUCCESSOR},
        on_new_leaders="moves",
    )
    return build_offer(
        offered,
        capabilities=frozenset({"cut"}),
        nemesis=PartitionNemesis(),
        colour="#d62728",
    )


_LEAST_NODES = {SUCCESSION: 3, "minority": 3, "majorities-ring": 3, "bridge": 3, "leader-partial": 3}
"""The number of nodes below which a target would cut nothing."""
