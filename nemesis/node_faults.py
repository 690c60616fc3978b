"""What the built-in simple kinds of fault do to their nodes. `nemesis.simple` injects and heals them."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from typing import Any

from splitbrain.harness.faults.kinds.base import FaultKind, NodeAction
from splitbrain.harness.faults.kinds.losses import LOSSES
from splitbrain.harness.faults.kinds.processes import KILL, POWER, SILENT_KILL
from splitbrain.harness.faults.kinds.readdress import READDRESS
from splitbrain.harness.faults.kinds.record import KILLED
from splitbrain.harness.faults.kinds.terminate import TERMINATE
from splitbrain.harness.test import Environment
from splitbrain.harness.worlds import Cluster, make_unsupported_error
from splitbrain.harness.worlds.cluster import (
    ClusterWithChangingAddresses,
    ClusterWithDiskLosses,
    ClusterWithSilentKills,
)
from splitbrain.nemesis.durability import find_unreached_files, find_whether_synced, should_have_written


async def act_on_each(nodes: Sequence[str], action: Callable[[str], Awaitable[object]]) -> None:
    """Perform an action on all the nodes at once."""
    await asyncio.gather(*map(action, nodes))


async def _kill(environment: Environment, nodes: Sequence[str]) -> None:
    await act_on_each(nodes, environment.cluster.kill)


async def _kill_silently(environment: Environment, nodes: Sequence[str]) -> dict[str, Any]:
    cluster = environment.cluster
    if not isinstance(cluster, ClusterWithSilentKills):
        raise make_unsupported_error(cluster, *SILENT_KILL.needs)
    running = [*filter(cluster.is_process_running, nodes)]
    await act_on_each(nodes, cluster.kill_silently)
    return _describe_connections(cluster, running)


async def _cut_power(environment: Environment, nodes: Sequence[str]) -> dict[str, Any]:
    cluster = environment.cluster
    fields: dict[str, Any] = {}
    if unwritten := [node for node in nodes if not await cluster.has_written_to_disk(node)]:
        fields["unwritten"] = unwritten
    if (has_synced := await find_whether_synced(environment, nodes)) is not None:
        fields["has_synced"] = has_synced
    if unreached := await find_unreached_files(environment, nodes):
        fields["unreached"] = unreached
    running = [*filter(cluster.is_process_running, nodes)]
    await act_on_each(nodes, cluster.power_off)
    if isinstance(cluster, ClusterWithSilentKills):
        fields |= _describe_connections(cluster, running)
        if unwritten == [*nodes] and any([await should_have_written(environment, node) for node in nodes]):
            fields["has_missed_data"] = True
    return fields | await collect_losses(cluster, nodes, at_crash_points=False)


def _describe_connections(cluster: ClusterWithSilentKills, running: Sequence[str]) -> dict[str, Any]:
    """Return the fields that say whether the nodes that were `running` have forgotten their connections."""
    if why := next(filter(None, map(cluster.explain_kept_connections, running)), None):
        return {"unverified": f"the peers may have seen the connections close, because {why}"}
    # A node that another fault has killed may have closed its connections.
    return {"forgot_connections": True} if running else {}


async def collect_losses(cluster: Cluster, nodes: Iterable[str], *, at_crash_points: bool) -> dict[str, Any]:
    """Return the field `LOSSES` for the history, or no field if the world does not track them."""
    if not isinstance(cluster, ClusterWithDiskLosses):
        return {}
    taken = {node: await cluster.take_disk_loss(node, at_crash_points=at_crash_points) for node in nodes}
    losses = {node: loss for node, loss in taken.items() if loss is not None}
    return {LOSSES: losses} if losses else {}


async def stop_gracefully(cluster: Cluster, node: str, grace: float, fields: dict[str, Any]) -> None:
    """Stop a node, and add how it exited to the `fields` of a fault's record."""
    await cluster.resume(node)  # a paused process does not handle the signal
    earlier, loop = len(cluster.exits), asyncio.get_running_loop()
    deadline = loop.time() + grace
    await cluster.stop(node, grace)
    fields["exits"] |= {one.node: one.status for one in cluster.exits[earlier:] if one.node == node}
    if fields["exits"].get(node) == KILLED and round(deadline - loop.time(), 3) > 0:
        fields.setdefault("killed_in_grace", []).append(node)


async def _stop_nodes(environment: Environment, nodes: Sequence[str]) -> dict[str, Any]:
    cluster, fields = environment.cluster, dict[str, Any](exits={})
    await act_on_each(
        nodes, lambda node: stop_gracefully(cluster, node, environment.get_grace_seconds(node), fields)
    )
    return fields


async def _move_nodes(environment: Environment, nodes: Sequence[str]) -> dict[str, Any]:
    cluster = environment.cluster
    if not isinstance(cluster, ClusterWithChangingAddresses):
        raise make_unsupported_error(cluster, *READDRESS.needs)
    old = {node: cluster.address(node) for node in nodes}
    await act_on_each(nodes, cluster.move_to_new_address)
    return {"addresses": {node: [old[node], cluster.address(node)] for node in nodes}}


_ACTIONS: Mapping[str, NodeAction] = {
    KILL.name: _kill,
    SILENT_KILL.name: _kill_silently,
    POWER.name: _cut_power,
    TERMINATE.name: _stop_nodes,
    READDRESS.name: _move_nodes,
}


def find_action(kind: FaultKind) -> NodeAction | None:
    """Return the function that starts a simple kind, or None if the kind has a nemesis of its own."""
    return kind.inject or _ACTIONS.get(kind.name)
