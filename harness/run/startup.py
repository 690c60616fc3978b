"""Starts the system on an empty cluster, and waits until it serves.

A mistake in the adapter ends the run here, with a message that gives its place and the remedy. Later it would
recur with every operation and make the run worthless.
"""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Callable
from functools import partial

from splitbrain.harness import limits
from splitbrain.harness.errors import describe_exception
from splitbrain.harness.faults.kinds import STARTUP_KINDS
from splitbrain.harness.faults.operations import SCRIPT
from splitbrain.harness.generator import Operation
from splitbrain.harness.roster import Roster
from splitbrain.harness.run.assertions import enable_assertions
from splitbrain.harness.systems import MayRejectReadinessProbes, Options, System, await_nodes
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.described import rehearsal, round_trip
from splitbrain.harness.systems.described.system import DescribedSystem
from splitbrain.harness.test import Environment, Package, Test
from splitbrain.harness.workload_profile import get_profile
from splitbrain.harness.worlds import (
    Cluster,
    ClusterOfContainers,
    ClusterOfExistingNodes,
    InjectionError,
    SetupError,
)

READY_TIMEOUT = 60.0
"""Seconds within which the system must serve, unless `--limit=setup` is given."""
AFTERMATH_SECONDS = 3.0
"""The rest after faults during start-up. Checkers do not know of them, so late messages must have arrived."""


async def start_system(test: Test, cluster: Cluster, on_ready: Callable[[], None] = lambda: None) -> None:
    """Install and start the system, form its cluster, and wait until every node serves requests. Raises
    SetupError.

    If the test uses a cluster that is already running, only wait. `on_ready` is called before the first step
    that depends on the workload.
    """
    with limits.mark_setup():
        await _set_up_system(test, cluster, on_ready, limits.get_setup_timeout(READY_TIMEOUT))


async def _set_up_system(test: Test, cluster: Cluster, on_ready: Callable[[], None], timeout: float) -> None:
    system, options, started = test.system, test.options, asyncio.get_running_loop().time()
    if distances := options.compute_wan_latencies():
        await cluster.shape(distances)
    if options.assertions:
        enable_assertions(cluster)
    if not isinstance(cluster, ClusterOfExistingNodes):
        await _install_and_start_cluster(system, cluster, options)
        if test.nemesis.startup is not None:
            await _inject_startup_faults(test, test.nemesis.startup, cluster)
    elif isinstance(cluster, ClusterOfContainers):
        await _await_client_ports(system, cluster, options, timeout)
    await _call_adapter(system, "await_ready", cluster, options, timeout)
    if options.client and not isinstance(system, DescribedSystem):  # which verifies its own clients
        await round_trip.verify_client(system, cluster, options, timeout)
    on_ready()
    began = asyncio.get_running_loop().time()
    await await_serving_nodes(test, cluster, timeout)
    if isinstance(system, DescribedSystem):
        system.allow_for_startup(began - started)
        # A script or a user's workload may store texts.
        has_integers = get_profile(test.workload).stores_integers and test.nemesis.name != SCRIPT
        await rehearsal.learn_successes(system, cluster, options, holds_only_integers=has_integers)


async def await_serving_nodes(test: Test, cluster: Cluster, timeout: float) -> None:
    """Wait until each node that gets requests has served the workload's probe. Raises SetupError."""
    probe = partial(_probe_node_readiness, test, cluster, began=asyncio.get_running_loop().time())
    poll = 0.05 if test.resumption is None else 0.25  # many crash images wait for an election at once
    await await_nodes(cluster, timeout, probe, poll=poll, nodes=test.options.client_nodes)


async def _inject_startup_faults(test: Test, faults: Package, cluster: Cluster) -> None:
    """Perform and then heal the faults that hit while the cluster forms. Raises InjectionError."""
    assert isinstance(faults.generator, list)
    heals = [Operation(kind.stop_operation_name) for kind in STARTUP_KINDS if kind.name in faults.kinds]
    environment = Environment(
        cluster, test.system, test.options, test.make_random_generator("startup"), roster=Roster(test.options)
    )
    now_ns = 0
    for operation in (*faults.generator, *heals):
        if operation.time is not None and operation.time > now_ns:
            await asyncio.sleep((operation.time - now_ns) / 1e9)
            now_ns = operation.time
        await faults.nemesis.invoke(environment, operation)
    await asyncio.sleep(AFTERMATH_SECONDS)


async def _await_client_ports(
    system: System, cluster: ClusterOfContainers, options: Options, timeout: float
) -> None:
    """Wait until every container listens on the system's port. Raises SetupError, which says where it
    does."""
    for port in [*system.ports][:1]:
        waits = (cluster.await_port(node, port, timeout) for node in options.client_nodes)
        for why in filter(None, await asyncio.gather(*waits)):
            remedy = (
                f"check `port` in {system.description.file}, and list the services that listen on it "
                "under `requests_to`"
                if isinstance(system, DescribedSystem)
                else (
                    f"name the system with --system if it is not {system.name}, or its port with "
                    f"--ports={port}:PORT"
                )
            )
            raise SetupError(f"{why}: {remedy}; {limits.SETUP_REMEDY}")


async def _install_and_start_cluster(system: System, cluster: Cluster, options: Options) -> None:
    for step in ("install", "start"):
        await asyncio.gather(*(_call_adapter(system, step, cluster, options, node) for node in options.nodes))
    await _call_adapter(system, "join_nodes_into_cluster", cluster, options)


async def _call_adapter(system: System, method_name: str, *given: object) -> None:
    """Call the adapter's method `method_name`. Raises SetupError if it has a wrong signature or fails."""
    method = getattr(system, method_name)
    try:
        inspect.signature(method).bind(*given)
    except TypeError as error:
        wanted = ", ".join(inspect.signature(getattr(System, method_name)).parameters)
        raise SetupError(f"the system's `{method_name}` must take ({wanted}): {error}") from error
    try:
        work = method(*given)
        if not inspect.isawaitable(work):
            raise SetupError(f"the system's `{method_name}` is not `async def`")
        await work
    except (SetupError, InjectionError):
        raise
    except Exception as error:
        raise SetupError(f"the system's `{method_name}` failed: {describe_exception(error)}") from error


async def _probe_node_readiness(test: Test, cluster: Cluster, node: str, began: float) -> str:
    """Send the workload's probe operation to the node, and return "" if the node is serving requests.

    Otherwise return the error and the request, and the caller, `await_nodes`, tries again. `began` is the
    event loop's time at which the harness started to wait for the nodes.
    """
    operation = test.workload.make_probe_operation()
    try:
        client = await test.workload.open(test, cluster, node)
        try:
            await client.invoke(operation)
        finally:
            await client.close()
    except (Refused, Indeterminate) as error:
        system, waited = test.system, asyncio.get_running_loop().time() - began
        if not (
            isinstance(system, MayRejectReadinessProbes)
            and system.is_serving_despite(str(error), starting_for=waited)
        ):
            return f"{str(error) or 'it does not answer'} (the request was `{operation.f}`)"
    except (SetupError, InjectionError, OSError):
        raise
    except Exception as error:
        raise SetupError(
            f"a client of {node} failed at `{operation.f}`: {describe_exception(error)}. A client must "
            "raise Refused if the operation did not happen, and Indeterminate for any other error"
        ) from error
    return ""
