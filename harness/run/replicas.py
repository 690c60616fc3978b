"""Whether all nodes have the same, once the system has recovered: each is asked for its own copy of all keys.

Clients do not see a node that has something else, as long as the others outvote it. What is found goes into
the history as the completion of `compare-copies`: differences, and not the copies.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from typing import Any

from splitbrain.harness.errors import raised
from splitbrain.harness.history import Versioned
from splitbrain.harness.systems import Options, Replicated
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.worlds import Cluster

DIFFERENCES_MAX = 20
"""So many keys are told; the rest is counted."""

_PAUSE = 0.2
"""Seconds between two looks."""

_ANSWER_SECONDS = 10.0
"""That a copy may take: it may be large."""

_MISSING = Versioned(None, 0)

Copy = Mapping[str, Versioned]


async def compare(
    system: Replicated, cluster: Cluster, options: Options, seconds: float, on_bug: Callable[[str], None]
) -> dict[str, Any]:
    """Look until all copies are equal, or until they were not though they had so many seconds to become it.

    Returns the value of the completion: `checkers.replicas` has its form.
    """
    loop = asyncio.get_running_loop()
    began = loop.time()
    while True:
        waited = loop.time() - began
        copies: dict[str, Copy] = {}
        silent: dict[str, str] = {}

        async def ask(node: str, copies: dict[str, Copy] = copies, silent: dict[str, str] = silent) -> None:
            try:
                async with asyncio.timeout(_ANSWER_SECONDS):
                    copies[node] = await system.copy(cluster, options, node)
            except (Refused, Indeterminate, OSError) as error:  # TimeoutError is one
                silent[node] = str(error) or type(error).__name__
            except Exception as bug:  # the adapter's
                on_bug(f"asking {node} for its copy: {raised(bug)}")
                silent[node] = "the adapter failed"

        homes = [system.replicas(one) for one in options.apart()]  # whose copies are of different keys
        nodes = [node for home in homes for node in home]
        await asyncio.gather(*map(ask, nodes))
        known = [{node: copies[node] for node in home if node in copies} for home in homes]
        differing = {key: had for home in known for key, had in differences(home).items()}
        # A process that has ended will tell nobody anything.
        awaited = differing or any(cluster.running(node) for node in silent)
        if not awaited or waited >= seconds:
            return {
                "nodes": [node for node in nodes if node in copies],
                "keys": sum(max(map(len, home.values()), default=0) for home in known),
                "waited": round(waited, 3),
                **({"datacenters": len(homes)} if len(homes) > 1 else {}),
                **({"silent": silent} if silent else {}),
                **({"differing": len(differing)} if differing else {}),
                "differences": dict(list(differing.items())[:DIFFERENCES_MAX]),
            }
        await asyncio.sleep(_PAUSE)


def differences(copies: Mapping[str, Copy]) -> dict[str, dict[str, Versioned]]:
    """The keys that nodes have differently, each with what every node has."""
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
