"""`maintenance`: runs the operators' actions that the adapter declares, while the system serves.

--nemesis=maintenance                   each action in turn, on the leader, on one node and on all
--nemesis=maintenance:compaction        one action
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from random import Random
from typing import Any

from splitbrain.harness.errors import get_code_and_status
from splitbrain.harness.generator import Operation
from splitbrain.harness.systems.abilities import RoutesMaintenance
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.test import Environment
from splitbrain.nemesis import targets
from splitbrain.nemesis.factory import build_offer
from splitbrain.nemesis.offers import NemesisOptions, Offer, TargetList

OPERATION = "operation: "
"""The prefix that turns the name of an adapter's operation into a capability."""

_SHRINKS = "shrinks: "
"""The prefix of the capability that marks one of `System.shrinking_operations`."""

BACKGROUND_SECONDS = 30.0
"""The timeout of an operation that other faults overlap. It may be waiting for a killed node, which does not
restart while `stop-maintenance` waits."""


class MaintenanceNemesis:
    """The nemesis that runs the system's maintenance operations, such as a compaction.

    The value of `start-maintenance` is [target, operation]. Nodes that refuse the operation are recorded.

    In a run with other faults, the operation runs in the background, so that those faults can hit a node
    during it. The start then records `"background": true`. `stop-maintenance` waits for the operation, and
    records under `done` the nodes that completed it.
    """

    fs = frozenset({"start-maintenance", "stop-maintenance"})

    def __init__(self, background: bool = False) -> None:
        self._background = background
        self._working: list[asyncio.Task[tuple[list[str], dict[str, Any]]]] = []

    async def invoke(self, environment: Environment, operation: Operation) -> Any:
        if operation.f == "stop-maintenance":
            working, self._working = self._working, []
            if not working:
                return {}
            done, refused = (await asyncio.gather(*working))[-1]
            return {"done": done, **refused}
        given, background = operation.value, self._background
        if isinstance(given, Mapping):
            target, work = (
                {**given, "nodes": [*given["nodes"], *given.get("refused", ())]},
                given["condition"],
            )
            background = given.get("background", False)
        else:
            target, work = given
        loop = asyncio.get_running_loop()
        began = loop.time()
        nodes, note = await targets.choose_nodes(environment, target)
        if isinstance(environment.system, RoutesMaintenance):
            nodes = environment.system.list_maintenance_nodes(environment.cluster, work, nodes)
        waited = round(loop.time() - began, 9)
        fields = {
            "target": targets.get_target_name(target),
            "nodes": nodes,
            "condition": work,
            "waited": waited,
            **note,
        }
        if background:
            self._working.append(
                loop.create_task(_run_maintenance(environment, nodes, work, BACKGROUND_SECONDS))
            )
            return {**fields, "background": True}
        environment.plans.append((loop.time(), operation.f, fields))
        done, refused = await _run_maintenance(environment, nodes, work)
        return {**fields, "nodes": done, **refused}


async def _run_maintenance(
    environment: Environment, nodes: Sequence[str], work: str, timeout: float | None = None
) -> tuple[list[str], dict[str, Any]]:
    """Run the maintenance operation `work` on the nodes concurrently, and return those that completed it.

    The second result is for the history: the fields `refused` and `failed` of `ActionRecord`, if not empty.
    """
    system: Any = environment.system  # it is `Operated`, or the run would lack the capability

    async def run_maintenance_on_node(node: str) -> None:
        async with asyncio.timeout(timeout):
            await system.perform_maintenance_operation(
                environment.cluster, environment.options_for(node), node, work
            )

    outcomes = await asyncio.gather(*map(run_maintenance_on_node, nodes), return_exceptions=True)
    refused, failed = {}, []
    for node, outcome in zip(nodes, outcomes, strict=True):
        if isinstance(outcome, (Refused, Indeterminate, OSError)):
            refused[node] = str(outcome) or "no answer in time"
            if not isinstance(outcome, Refused) or get_code_and_status(outcome)[1] is not None:
                failed.append(node)
        elif isinstance(outcome, BaseException):
            raise outcome
    fields = {name: some for name, some in (("refused", refused), ("failed", failed)) if some}
    return [node for node in nodes if node not in refused], fields


def list_capabilities(operations: Collection[str], shrinking: Collection[str]) -> set[str]:
    """Return the capabilities of an adapter with these operations."""
    own = {OPERATION + one for one in operations} | {_SHRINKS + one for one in operations if one in shrinking}
    return own | {"operations"} if own else own


def remove_shrinking_operations(capabilities: frozenset[str]) -> frozenset[str]:
    """Return the capabilities without the operations that remove a failed server."""
    marks = (one for one in capabilities if one.startswith(_SHRINKS))
    return capabilities - {OPERATION + one.removeprefix(_SHRINKS) for one in marks}


def _list_operations(capabilities: frozenset[str]) -> list[str]:
    return sorted(one.removeprefix(OPERATION) for one in capabilities if one.startswith(OPERATION))


def build_maintenance_offer(options: NemesisOptions, random: Random) -> Offer:
    """Return the nemesis and targets for the maintenance operations that the system's adapter offers."""
    works = _list_operations(options.capabilities)
    harmless = _list_operations(remove_shrinking_operations(options.capabilities))
    specifications = [[target, work] for work in works for target in ("leader", "one", "all")]
    offered = TargetList("maintenance", options.select(specifications) if works else [])
    if {*works}.isdisjoint(options.words):  # an operation that the user has named is always tried
        # Only another fault makes a server fail, which these operations then remove.
        offered = replace(offered, needing_others=[one for one in specifications if one[1] not in harmless])
    return build_offer(
        offered.select_for_use_alone() if options.is_alone else offered,
        capabilities=frozenset({"operations"}),
        nemesis=MaintenanceNemesis(background=not options.is_alone),
        colour="#8073ac",
    )
