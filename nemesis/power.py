"""`power`: nodes lose power and with it their unsynced writes, then start again on the remaining data."""

from __future__ import annotations

import asyncio
from random import Random
from typing import Any

from splitbrain.harness.generator import Operation
from splitbrain.harness.test import Environment, Package
from splitbrain.nemesis import targets
from splitbrain.nemesis.factory import build_package_of_kind
from splitbrain.nemesis.kill import restart_nodes, schedule_kills
from splitbrain.nemesis.schedule import FaultTiming


class PowerCutNemesis:
    """The nemesis that cuts the power of nodes.

    `start-power` powers off the target that its value names, such as "leader". `stop-power` restarts every
    dead node.
    """

    fs = frozenset({"start-power", "stop-power"})

    async def invoke(self, environment: Environment, operation: Operation) -> Any:
        if operation.f == "stop-power":
            return {"nodes": await restart_nodes(environment)}
        nodes, note = await targets.choose_nodes(environment, operation.value)
        note |= await targets.describe_nodes_without_disk_writes(environment, nodes)
        await asyncio.gather(*(environment.cluster.power_off(node) for node in nodes))
        return {"target": targets.get_target_name(operation.value), "nodes": nodes, **note}


def build_power_package(
    nodes: int, timing: FaultTiming, random: Random, capabilities: frozenset[str]
) -> Package:
    """Return the nemesis and schedule for power cuts."""
    return build_package_of_kind(
        name="power",
        capabilities=frozenset({"power"}),
        nemesis=PowerCutNemesis(),
        generator=schedule_kills("power", nodes, timing, random, capabilities),
        colour="#8c510a",
        label="power cut",
    )


# The name in earlier releases.
power = build_power_package
