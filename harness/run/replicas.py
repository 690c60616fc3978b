"""Compares the nodes' local copies of the data after the recovery.

Clients do not notice a diverged node while the others outvote it. The history records the differences, but
not the copies, as the completion of `compare-copies`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from typing import Any

from splitbrain.harness import generator as gen
from splitbrain.harness.errors import describe_exception
from splitbrain.harness.history import COMPARE, VersionedValue
from splitbrain.harness.history.op import has_version_with_two_values
from splitbrain.harness.run.driver import PhaseDriver
from splitbrain.harness.systems import Options, Replicated
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.support.local_reads import DescribesClients, find_replicas
from splitbrain.harness.test import Test
from splitbrain.harness.worlds import Cluster
from splitbrain.harness.worlds.fast_loop import convert_real_to_loop_seconds

DIFFERENCES_MAX = 20
"""The number of differing keys that are recorded. The rest are only counted."""

_PAUSE = 0.2
"""The least seconds between two comparisons. The pause grows to a quarter of the time waited so far."""

_CONFLICT_SECONDS = 2.0
"""How long two values at one version must last, if the system is known to diverge."""

_READ_TIMEOUT_SECONDS = 10.0
"""The first timeout for reading one node's copy. It doubles whenever it expires, because a copy may be
large."""

_MISSING = VersionedValue(None, 0)

Copy = Mapping[str, VersionedValue]


async def run_comparison(test: Test, cluster: Cluster, driver: PhaseDriver) -> None:
    """Perform the operation `compare-copies` if the copies can be read, or else note what that leaves out."""
    if find_replicas(test.system, cluster) is not None:
        await driver.run_generator(gen.nemesis(gen.Operation(COMPARE)))
    elif _may_hide_lagging_replica(test):
        sentence = (
            "The replicas' own copies, because a node may forward its reads. That needs `read_local`, and a "
            "workload that writes keys."
        )
        driver.problems.add("untested", sentence, code="copies-not-compared")


def _may_hide_lagging_replica(test: Test) -> bool:
    """Return whether faults hit a system file's replicated store, whose reads need not be local."""
    roles = test.options.roles
    is_replicated = len(test.nodes) > 1 and roles.has_majority and roles.has_replicas
    has_faults = bool(test.nemesis.asked) and test.script is None and test.resumption is None
    is_described = isinstance(test.system, DescribesClients)
    return is_described and is_replicated and has_faults and test.requires_fresh_reads


async def compare_replicas(
    system: Replicated,
    cluster: Cluster,
    options: Options,
    seconds: float,
    on_bug: Callable[[str], None],
    *,
    is_known: bool = False,
) -> dict[str, Any]:
    """Read and compare all replicas' data repeatedly, until they agree or `seconds` have passed.

    Return the result of the last comparison, which goes into the history for `checkers.replicas` to check. If
    the adapter raises an unexpected exception, `on_bug` is called with a description of it. If a hunt has
    reported a divergence (`is_known`), a difference that lag cannot explain ends the wait early.
    """
    loop = asyncio.get_running_loop()
    began = loop.time()
    timeout = convert_real_to_loop_seconds(_READ_TIMEOUT_SECONDS)
    copies: dict[str, Copy] = {}
    silent: dict[str, str] = {}
    unfinished: set[str] = set()  # the silent nodes whose read the harness cancelled

    async def read_replica(node: str) -> None:
        try:
            async with asyncio.timeout(timeout) as limit:
                copies[node] = await system.read_local_replica(cluster, options, node)
        except (Refused, Indeterminate, OSError) as error:  # includes TimeoutError
            silent[node] = str(error) or type(error).__name__
            if limit.expired():
                silent[node] = f"`read_local_replica` did not return within {timeout:g} s"
                unfinished.add(node)
        except Exception as bug:  # a bug in the adapter
            on_bug(f"asking {node} for its copy: {describe_exception(bug)}")
            silent[node] = "the adapter failed"

    conflicts: dict[str, float] = {}  # since when each key has had two values at one version
    while True:
        waited = loop.time() - began
        copies.clear()
        silent.clear()
        unfinished.clear()
        homes = [
            system.list_replica_nodes(one) for one in options.split_by_datacenter()
        ]  # each datacenter has its own keys
        nodes = [node for home in homes for node in home]
        await asyncio.gather(*map(read_replica, nodes))
        known = [{node: copies[node] for node in home if node in copies} for home in homes]
        differing = {key: had for home in known for key, had in find_differences(home).items()}
        # Do not wait for a node whose process has exited.
        awaited = differing or any(cluster.is_process_running(node) for node in silent)
        conflicts = {
            key: conflicts.get(key, waited)
            for key, had in differing.items()
            if is_known and has_version_with_two_values(had)
        }
        is_certain = waited - min(conflicts.values(), default=waited) >= _CONFLICT_SECONDS
        if not awaited or is_certain or waited >= seconds:
            return {
                "nodes": [node for node in nodes if node in copies],
                "keys": sum(len(set[str]().union(*home.values())) for home in known),
                "waited": round(waited, 3),
                **({"datacenters": len(homes)} if len(homes) > 1 else {}),
                **({"silent": silent} if silent else {}),
                **({"differing": len(differing)} if differing else {}),
                "differences": _select_differences(differing),
            }
        if unfinished:
            timeout *= 2
        await asyncio.sleep(max(_PAUSE, min(waited / 4, seconds - waited)))


def _select_differences(differing: Mapping[str, dict[str, VersionedValue]]) -> dict[str, Any]:
    """Choose the differences to record.

    Low versions come first: if a system numbers all its writes, they show when the replicas diverged. One key
    with two values at the same version is always kept, because it rules out replication lag.
    """

    def get_newest_version(key: str) -> int:
        return max((version for _, version in differing[key].values() if isinstance(version, int)), default=0)

    keys = sorted(differing, key=get_newest_version)
    chosen = keys[:DIFFERENCES_MAX]
    conflict = next((key for key in keys if has_version_with_two_values(differing[key])), None)
    if conflict is not None and conflict not in chosen:
        chosen[-1] = conflict
    return {key: differing[key] for key in chosen}


def find_differences(copies: Mapping[str, Copy]) -> dict[str, dict[str, VersionedValue]]:
    """Compare the nodes' copies of the data. Map each key on which they differ to every node's value."""
    if not copies:
        return {}
    first = next(iter(copies.values()))
    if all(copy == first for copy in copies.values()):
        return {}
    keys = sorted(set().union(*copies.values()))
    found = {key: {node: copy.get(key, _MISSING) for node, copy in copies.items()} for key in keys}
    return {
        key: had for key, had in found.items() if any(one != next(iter(had.values())) for one in had.values())
    }
