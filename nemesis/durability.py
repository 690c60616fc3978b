"""Decides whether a node with an unwritten disk is stateless, or keeps its data out of a power cut's reach.

Rules
-----
1. A server is expected to write if the system promises to keep the workload's data when it loses power.
   A promise that permits only the loss of recent writes is such a promise.
2. In an application, another service may hold that data. So a service may be stateless if it depends on
   another, or if a server behind the front end has written to its disk. A worker's files do not count.
"""

from __future__ import annotations

from splitbrain.harness.faults.kinds import POWER
from splitbrain.harness.faults.survival import Survival
from splitbrain.harness.records.promises import Exemption
from splitbrain.harness.test import Environment
from splitbrain.harness.worlds.cluster import ClusterWithVisiblePorts
from splitbrain.harness.worlds.services import SupervisingCluster


async def should_have_written(environment: Environment, node: str) -> bool:
    """Return whether a power cut of the node tests no durability as long as its disk is unwritten."""
    return _has_promised_durability(environment, node) and not await _may_be_stateless(environment, node)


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


async def _may_be_stateless(environment: Environment, node: str) -> bool:
    cluster, options = environment.cluster, environment.options
    services = options.roles.services.values()
    replicas = next((hosts for hosts in services if node in hosts), options.nodes)
    supervision = cluster.get_supervision(node) if isinstance(cluster, SupervisingCluster) else None
    if supervision is not None and supervision.dependencies.difference(replicas):
        return True
    if isinstance(cluster, ClusterWithVisiblePorts):
        for other in sorted({*cluster.nodes}.difference(replicas, options.client_nodes)):
            if await cluster.has_written_to_disk(other) and await cluster.count_listening_ports(other):
                return True
    return False
