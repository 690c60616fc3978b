"""How many reads had to be stale: the chances that a run gave to a system whose reads may be.

A *chance* is a read that a node on the losing side of a cut answered, begun after a write of the same key was
acknowledged on the winning side. That write began after the cut, so nothing of it can have reached the node:
if the cut was one, the read is stale. A run without a chance says nothing of stale reads, whatever else was
found.

The winning side is the group with a majority of the servers. Counted is only the time in which the history
tells who heard whom (`harness.faults.timeline.Condition`), and of each cut alone: there may have been more.

Complexity: O(faults x operations while they last).
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from splitbrain.harness.faults.timeline import Condition, conditions
from splitbrain.harness.history import OK, History


@dataclass(frozen=True, slots=True)
class Chances:
    """What was counted."""

    cut: bool
    """Whether the servers were ever apart, with a majority on one side."""
    reads: NDArray[np.int64]
    """The chances: positions in `History.operations`."""


def chances(history: History, servers: Sequence[str], nodes: Sequence[str]) -> Chances:
    """The reads that had to be stale, in a history of reads, writes and compare-and-sets."""
    found = [np.zeros(0, np.int64)]
    cut = False
    for condition in conditions(history):
        if condition.cut and (winning := _winning(condition, servers, nodes)) is not None:
            cut = True
            found.append(_during(history, condition, winning))
    return Chances(cut, np.concatenate(found))


def _winning(condition: Condition, servers: Sequence[str], nodes: Sequence[str]) -> frozenset[str] | None:
    """The nodes that are together with a majority of the servers, while another server runs apart."""
    groups = list(condition.components(nodes))
    larger = [group for group in groups if 2 * len(group.intersection(servers)) > len(servers)]
    apart = any(group.intersection(servers) for group in groups if group not in larger)
    return larger[0] if larger and apart else None


def _during(history: History, condition: Condition, winning: frozenset[str]) -> NDArray[np.int64]:
    operations, time = history.operations, history.time
    begun, ended = time[operations.invoke], time[operations.complete]
    within = (begun >= condition.begin_ns) & (ended <= condition.end_ns) & (operations.outcome == OK)
    rows = np.flatnonzero(within)
    running = condition.running(name for name in history.nodes if name is not None)
    sides = np.array([0 if name not in running else 1 if name in winning else -1 for name in history.nodes])
    side = sides[history.node[operations.invoke[rows]]]
    read = np.array([f == "read" for f in history.fs])[operations.f[rows]]
    acknowledged = np.full(len(history.keys), np.iinfo(np.int64).max)
    writes = rows[(side > 0) & ~read]
    np.minimum.at(acknowledged, operations.key[writes], ended[writes])
    reads = rows[(side < 0) & read]
    late: NDArray[np.int64] = reads[begun[reads] > acknowledged[operations.key[reads]]]
    return late
