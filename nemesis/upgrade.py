"""`upgrade`: switches nodes to another program or configuration, one by one and under load, and back again.

    --nemesis=upgrade --upgrade-to=/opt/next/etcd --upgrade-to=snapshot-count=100

A node that another fault restarts meanwhile keeps the version that it was running.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from random import Random
from typing import Any

from splitbrain.harness.generator import Operation
from splitbrain.harness.store import redaction
from splitbrain.harness.systems import Options
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.test import Environment
from splitbrain.harness.worlds import InjectionError, SetupError
from splitbrain.nemesis import effects, targets
from splitbrain.nemesis.factory import build_offer
from splitbrain.nemesis.node_faults import stop_gracefully
from splitbrain.nemesis.offers import NemesisOptions, Offer, TargetList

_GRACE_SECONDS = 10.0
_READY_TIMEOUT_SECONDS = 5.0
"""How long to wait for the cluster to be ready before the next node is switched. Other faults may prevent
readiness, so after one timeout the remaining nodes do not wait. Otherwise all other faults would be late."""


class UpgradeNemesis:
    """The nemesis that restarts nodes with another version or configuration.

    `start-upgrade` upgrades the target that its value names, such as "all". `stop-upgrade` downgrades all
    upgraded nodes again.
    """

    fs = frozenset({"start-upgrade", "stop-upgrade"})

    async def invoke(self, environment: Environment, operation: Operation) -> Any:
        if operation.f == "stop-upgrade":
            nodes = [node for node in environment.cluster.nodes if node in environment.changed]
            ends = await self._restart_nodes_one_by_one(environment, nodes, environment.options)
            environment.changed.clear()
            return {"nodes": nodes, **ends} if ends["exits"] else {"nodes": nodes}
        loop = asyncio.get_running_loop()
        began = loop.time()
        nodes, note = await targets.choose_nodes(environment, operation.value)
        waited = round(loop.time() - began, 9)
        environment.plans.append((loop.time(), operation.f, {"nodes": nodes}))
        ends = await self._restart_nodes_one_by_one(environment, nodes, environment.options.apply_upgrade())
        to = list(map(redaction.redact_assignment, environment.options.upgrade_to))
        return {
            "target": targets.get_target_name(operation.value),
            "nodes": nodes,
            "to": to,
            **ends,
            "waited": waited,
            **note,
        }

    async def _restart_nodes_one_by_one(
        self, environment: Environment, nodes: Sequence[str], options: Options
    ) -> dict[str, Any]:
        """Restart the nodes one at a time with `options`, and wait for the cluster to be ready after each.

        Once a wait has failed, restart the remaining nodes without waiting. Return how each node exited.
        """
        cluster, system = environment.cluster, environment.system
        timeout = min(_READY_TIMEOUT_SECONDS, system.get_max_recovery_seconds(environment.options))
        ends: dict[str, Any] = {"exits": {}}
        for node in nodes:
            environment.changed[node] = options
            async with effects.reserve_nodes(environment, [node]):
                await stop_gracefully(cluster, node, _GRACE_SECONDS, ends)
            try:
                if not cluster.is_process_running(node):
                    await environment.start(node)
            except SetupError as error:
                raise InjectionError(
                    f"{node} does not start with the new program or settings: {error}"
                ) from error
            try:
                if timeout:
                    await system.await_ready(cluster, environment.options, timeout)
            except (SetupError, Refused, Indeterminate, OSError):
                timeout = 0.0
        return ends


def build_upgrade_offer(options: NemesisOptions, random: Random) -> Offer:
    """Return the nemesis and targets for rolling upgrades. Some upgrades cover only part of the nodes, so
    that two versions run side by side."""
    possible = targets.filter_targets_by_cluster_size(options.node_count, "all", "minority", "one")
    return build_offer(
        TargetList("upgrade", options.select(possible), always="all"),
        capabilities=frozenset({"upgrade"}),
        nemesis=UpgradeNemesis(),
        colour="#01665e",
    )
