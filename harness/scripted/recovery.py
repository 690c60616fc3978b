"""Tells whether a scripted test's system has recovered, and whether it has to."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from functools import partial

from splitbrain.harness.errors import Indeterminate
from splitbrain.harness.faults.survival import Survival
from splitbrain.harness.faults.timeline import list_injected_faults
from splitbrain.harness.history import Op
from splitbrain.harness.reading.judge.windows import Terms, list_windows
from splitbrain.harness.run.exits import will_restart
from splitbrain.harness.scripted import unserved
from splitbrain.harness.systems import has_settled
from splitbrain.harness.systems.unsettled import Unsettled, find_unsettled_node
from splitbrain.harness.test import Environment, Test
from splitbrain.harness.worlds import Cluster, SetupError
from splitbrain.workloads._idle import Idle


async def require_recovery(test: Test, environment: Environment) -> bool:
    """Return True if the system has settled, and each running node serves.

    Raises AssertionError or Indeterminate otherwise, and SetupError if the adapter hangs.
    """
    cluster = environment.cluster
    seconds = test.system.get_max_recovery_seconds(test.options) + test.operation_timeout
    try:
        async with asyncio.timeout(seconds) as limit:
            result = await has_settled(test.system, cluster, test.options)
    except OSError as error:  # includes TimeoutError
        if limit.expired():
            raise SetupError(
                f"the system's `has_finished_recovering` did not return within {seconds:g} s; "
                "give its requests a timeout"
            ) from None
        raise Indeterminate(str(error) or "a node does not answer") from None
    running = list(filter(cluster.is_process_running, test.options.client_nodes))
    result = result and await find_unsettled_node(running, partial(_probe_node, test, cluster))
    if not result:
        reason = f": {result}" if isinstance(result, Unsettled) else ""
        raise AssertionError(f"{test.system.name} has not settled{reason}")
    return True


async def _probe_node(test: Test, cluster: Cluster, node: str) -> str:
    async with asyncio.timeout(test.operation_timeout):
        for port in [*test.system.ports][:1]:
            (await cluster.connect(asyncio.Protocol, node, port))[0].abort()
        probe = await Idle().open(test, cluster, node)
        try:
            await probe.invoke(Idle().make_probe_operation())
        finally:
            await probe.close()
    return ""


def is_recovery_due(test: Test, events: Sequence[Op], recovered_at: int) -> bool:
    """Return whether the test has ended faults from which the system must recover, and has not waited since.

    `recovered_at` is the index up to which the test has waited for the recovery.
    """
    if test.has_load:  # the run then has its own phase of recovery
        return False
    if unserved.find_last_fault_index(events) < recovered_at or not unserved.owes_service(events):
        return False
    history = unserved.build_fault_history(events)
    survival = Survival(test.options.roles.survives)
    for fault in list_injected_faults(history):
        if not all(survival.is_survived(node, fault.kind) for node in fault.nodes):
            return False
    promises = test.system.promises(test.options).values()
    waivers = [one for promise in promises for one in promise.unless if not one.recovers]
    return not list_windows(history, Terms(test.nodes, unless=waivers))


def has_crashed(cluster: Cluster) -> bool:
    """Return whether a node has exited by itself, and will not return."""
    exited = {one.node for one in cluster.exits if not one.expected}
    return any(not (cluster.is_process_running(node) or will_restart(cluster, node)) for node in exited)


def describe_missed_recovery(reason: str) -> str:
    return (
        f"The system has not recovered from the test's faults: {reason}. If the test leaves it so on "
        "purpose, end the test with a fault in effect, as with cluster.kill() outside a `with` statement."
    )
