"""Decides whether a node with an unused disk is stateless, or keeps its data out of a power cut's reach.

Rules
-----
1. A server is expected to write if the system promises to keep the workload's data when it loses power.
   A promise that permits only the loss of recent writes is such a promise.
2. In an application, another service may hold that data. So a service may be stateless if it depends on
   another, or if a server behind the front end has written to its disk. A worker's files do not count.
3. Any file that a node writes under load may be its data, so a power cut must reach it. What a program writes
   as it starts, such as its pid, does not count. A built-in adapter knows that its data is on the disk.
4. A world that cannot see a node's other files asks for a sync of the disk under load instead. With `loses`,
   none is due until the node has had load for that long.
"""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable, Sequence
from functools import partial

from splitbrain.harness.faults.kinds import POWER
from splitbrain.harness.faults.survival import Survival
from splitbrain.harness.records.promises import Exemption, Promise
from splitbrain.harness.test import Environment
from splitbrain.harness.worlds.cluster import (
    ClusterWithVisiblePorts,
    ClusterWithVisibleSyncs,
    ClusterWithVisibleWrites,
)
from splitbrain.harness.worlds.fast_loop import convert_real_to_loop_seconds
from splitbrain.harness.worlds.services import SupervisingCluster

_DiskTest = Callable[[str], Awaitable[bool]]

_ADAPTERS_OF_USERS_PROGRAMS = ("splitbrain.harness.systems.described", "splitbrain.harness.systems.maelstrom")


async def should_have_written(environment: Environment, node: str) -> bool:
    """Return whether a power cut of the node tests no durability as long as its disk is unwritten."""
    return await _should_use_disk(environment, node, environment.cluster.has_written_to_disk)


async def find_unreached_files(environment: Environment, nodes: Sequence[str]) -> dict[str, list[str]]:
    """Return the files by node that a power cut should reach, and does not (rule 3)."""
    cluster = environment.cluster
    if not isinstance(cluster, ClusterWithVisibleWrites) or _is_built_in(environment):
        return {}
    found = {}
    for node in nodes:
        since = environment.serving_since.get(node)
        if since is not None and _has_promised_durability(environment, node):
            found[node] = [*await cluster.list_unreached_files(node, time.monotonic() - since)]
    return {node: paths for node, paths in found.items() if paths}


def _is_built_in(environment: Environment) -> bool:
    """Return whether the adapter has chosen the program, as that of a system file has not."""
    module = type(environment.system).__module__
    return module.startswith("splitbrain.") and not module.startswith(_ADAPTERS_OF_USERS_PROGRAMS)


async def find_whether_synced(environment: Environment, nodes: Sequence[str]) -> bool | None:
    """Return whether any of the nodes has synced under load, or None if none had to, or that is unknown."""
    cluster = environment.cluster
    if environment.data_promise is None or not isinstance(cluster, ClusterWithVisibleSyncs):
        return None
    if isinstance(cluster, ClusterWithVisibleWrites):
        return None
    has_synced = partial(_has_synced_under_load, environment, cluster)
    if any([await has_synced(node) for node in nodes]):
        return True
    due = [node for node in nodes if _is_sync_due(environment, environment.data_promise, node)]
    return False if any([await _should_use_disk(environment, node, has_synced) for node in due]) else None


def _is_sync_due(environment: Environment, promise: Promise, node: str) -> bool:
    window = max(
        (one.window_seconds or 0.0 for one in promise.unless if one.after != "failover"), default=0.0
    )
    since = environment.serving_since.get(node)
    return since is not None and convert_real_to_loop_seconds(time.monotonic() - since) > window


async def _has_synced_under_load(
    environment: Environment, cluster: ClusterWithVisibleSyncs, node: str
) -> bool:
    since = environment.serving_since.get(node)
    if since is not None and await cluster.has_synced_disk(node, time.monotonic() - since):
        environment.syncing.add(node)
    return node in environment.syncing


async def _should_use_disk(environment: Environment, node: str, has_used_disk: _DiskTest) -> bool:
    is_promised = _has_promised_durability(environment, node)
    return is_promised and not await _may_be_stateless(environment, node, has_used_disk)


def _has_promised_durability(environment: Environment, node: str) -> bool:
    promise, options = environment.data_promise, environment.options
    if promise is None or not promise.given:
        return False
    is_client_agent = environment.system.leadership.has_client_agents and any(
        node in part.nodes[part.servers :] for part in options.split_by_datacenter()
    )
    if is_client_agent or not Survival(options.roles.survives).is_survived(node, POWER.name):
        return False
    return not any(_permits_losing_everything(exemption, node) for exemption in promise.unless)


def _permits_losing_everything(exemption: Exemption, node: str) -> bool:
    is_unlimited = exemption.permits_loss and exemption.window_seconds is None
    return is_unlimited and exemption.after != "failover" and (not exemption.nodes or node in exemption.nodes)


async def _may_be_stateless(environment: Environment, node: str, has_used_disk: _DiskTest) -> bool:
    cluster, options = environment.cluster, environment.options
    services = options.roles.services.values()
    replicas = next((hosts for hosts in services if node in hosts), options.nodes)
    supervision = cluster.get_supervision(node) if isinstance(cluster, SupervisingCluster) else None
    if supervision is not None and supervision.dependencies.difference(replicas):
        return True
    if isinstance(cluster, ClusterWithVisiblePorts):
        for other in sorted({*cluster.nodes}.difference(replicas, options.client_nodes)):
            if await has_used_disk(other) and await cluster.count_listening_ports(other):
                return True
    return False
