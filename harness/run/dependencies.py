"""Notes how the services that others need have fared, for `harness.reading.judge.third_party`.

Rules
-----
1. A dependency is *unready* if it was restarted or has exited, and does not pass its own test of readiness.
   One that has run all along may only be unable to answer because of its callers.
2. A node that gets the requests only has to run: it may be a proxy, whose test needs the services behind it.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace

from splitbrain.harness.reading.judge.third_party import BACK, DOWN
from splitbrain.harness.run.problems import Problem, Problems
from splitbrain.harness.systems.described.system import DescribedSystem
from splitbrain.harness.test import Test
from splitbrain.harness.worlds import Cluster
from splitbrain.harness.worlds.services import SupervisingCluster

_PROBE_SECONDS = 3.0
"""The wait for a service that has already had the time for a recovery."""


async def find_unready_dependencies(test: Test, cluster: Cluster, problems: Problems) -> list[str]:
    """Return the unready third-party nodes, and after an outage also the other unready dependencies."""
    if problems.must_stop():
        return []
    has_outage, system = problems.has_kind("recovery"), test.system
    seconds = _PROBE_SECONDS if has_outage else system.get_max_recovery_seconds(test.options)

    async def is_ready(node: str) -> bool:
        if isinstance(system, DescribedSystem) and node not in test.options.client_nodes:
            return await system.try_await_replica(cluster, test.options, node, seconds)
        return cluster.is_process_running(node)

    nodes = problems.third_party.union(_map_unmarked_dependencies(test, cluster) if has_outage else ())
    return [node for node in sorted(nodes & {one.node for one in cluster.exits}) if not await is_ready(node)]


def mark_failures(test: Test, cluster: Cluster, problems: Problems, unready: Collection[str]) -> None:
    """Give the failures of third-party nodes their codes. Those of other dependencies name `third_party`."""
    services = _map_unmarked_dependencies(test, cluster)
    for node in filter(cluster.is_process_running, sorted(problems.third_party.intersection(unready))):
        problems.add("recovery", f"{node} was started again, and did not become ready", node=node, code=DOWN)

    def mark(problem: Problem) -> Problem:
        node, is_crash = problem.node or "", problem.kind == "crash"
        if not (is_crash or problem.kind == "recovery"):
            return problem
        # An outage names the node to which the clients' requests went, whichever node is to blame.
        if node in problems.third_party and (is_crash or node not in test.options.client_nodes):
            is_back = is_crash and node not in unready and cluster.is_process_running(node)
            return replace(problem, code=BACK if is_back else DOWN)
        if name := next(filter(None, map(services.get, [node] if is_crash else [node, *unready])), None):
            remedy = f"If {name} is another project's program, set service.{name}.third_party = true."
            return replace(problem, message=f"{problem.message.removesuffix('.')}. {remedy}")
        return problem

    problems.rewrite(mark)


def _list_needed(cluster: Cluster, node: str) -> frozenset[str]:
    supervision = cluster.get_supervision(node) if isinstance(cluster, SupervisingCluster) else None
    return supervision.dependencies if supervision else frozenset()


def _map_unmarked_dependencies(test: Test, cluster: Cluster) -> dict[str, str]:
    """Return the service of each replica that another service of a system file needs."""
    if not isinstance(test.system, DescribedSystem):
        return {}
    services = {host: name for name, hosts in test.options.roles.services.items() for host in hosts}
    others = {*test.options.client_nodes, *test.system.list_third_party_nodes(test.options)}
    return {
        host: services[host]
        for caller, name in services.items()
        for host in _list_needed(cluster, caller) - others
        if services.get(host, name) != name
    }
