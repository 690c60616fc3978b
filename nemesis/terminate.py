"""`terminate`: nodes get their stop signal, and SIGKILL after their grace period. Then they start again.

`terminate:rolling` is a rolling deployment: a node that listened on the system's port gets time to do so
again, before the next one is stopped.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from random import Random
from typing import Any

from splitbrain.harness.generator import Operation
from splitbrain.harness.systems.clients import Refused
from splitbrain.harness.systems.declared import get_ports
from splitbrain.harness.systems.support.streams import open_stream
from splitbrain.harness.test import Environment, Package
from splitbrain.harness.worlds.instants import VirtualTimeLoop
from splitbrain.nemesis import targets
from splitbrain.nemesis.factory import build_package_of_kind
from splitbrain.nemesis.kill import restart_nodes, schedule_kills
from splitbrain.nemesis.schedule import FaultTiming

_RETURN_SECONDS = 20.0
"""The longest wait for a restarted node to listen. Another fault may keep it from starting up."""
_CONNECT_SECONDS, _POLL_SECONDS = 1.0, 0.05


class TerminateNemesis:
    """The nemesis that stops nodes gracefully. `stop-terminate` restarts every dead node."""

    fs = frozenset({"start-terminate", "stop-terminate"})

    def __init__(self) -> None:
        self._listeners: list[str] = []
        """The victims of the last fault that accepted connections before it."""

    async def invoke(self, environment: Environment, operation: Operation) -> Any:
        if operation.f == "stop-terminate":
            return {"nodes": await restart_nodes(environment)}
        loop, cluster = asyncio.get_running_loop(), environment.cluster
        began = loop.time()
        nodes, note = await targets.choose_nodes(environment, operation.value)
        if not isinstance(loop, VirtualTimeLoop):  # connections would shift the times of an exact replay
            await _await_listeners(environment, [node for node in self._listeners if node not in nodes])
            self._listeners = [node for node in nodes if await _is_listening(environment, node)]
        waited, earlier = round(loop.time() - began, 9), len(cluster.exits)
        environment.plans.append((loop.time(), operation.f, {"nodes": nodes}))
        await asyncio.gather(*(_stop_node(environment, node) for node in nodes))
        return {
            "target": targets.get_target_name(operation.value),
            "nodes": nodes,
            "waited": waited,
            "exits": {one.node: one.status for one in cluster.exits[earlier:] if one.node in nodes},
            **note,
        }


async def _stop_node(environment: Environment, node: str) -> None:
    await environment.cluster.resume(node)  # a paused process does not handle the signal
    await environment.cluster.stop(node, environment.get_grace_seconds(node))


async def _await_listeners(environment: Environment, nodes: Sequence[str]) -> None:
    with suppress(TimeoutError):
        async with asyncio.timeout(_RETURN_SECONDS):
            for node in nodes:
                while environment.cluster.is_process_running(node):
                    if await _is_listening(environment, node):
                        break
                    await asyncio.sleep(_POLL_SECONDS)


async def _is_listening(environment: Environment, node: str) -> bool:
    for port in get_ports(environment.system)[:1]:
        with suppress(Refused, TimeoutError):
            async with asyncio.timeout(_CONNECT_SECONDS):
                (await open_stream(environment.cluster, node, port))[1].close()
                return True
    return False


def build_terminate_package(
    nodes: int, timing: FaultTiming, random: Random, capabilities: frozenset[str]
) -> Package:
    """Return the nemesis and schedule for graceful stops."""
    return build_package_of_kind(
        name="terminate",
        capabilities=frozenset({"stop" if "stop" in capabilities else "kill"}),
        nemesis=TerminateNemesis(),
        generator=schedule_kills("terminate", nodes, timing, random, capabilities),
        colour="#b05fa0",
    )
