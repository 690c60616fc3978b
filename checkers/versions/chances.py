"""Counts the reads that a partition forced to be stale, which shows whether a run tested stale reads at all.

A *chance* is a read that a node on the minority side answered, and that began after a write of the same key
was acknowledged on the majority side. The write began after the partition, so it cannot have reached that
node, and the read must be stale. A run without a chance is no evidence about stale reads.

Only periods with known connectivity count (`harness.faults.timeline.ClusterFaultState`), each on its own, so
the result is a lower bound.

Complexity: O(faults x operations during faults).
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from splitbrain.harness.faults.timeline import ClusterFaultState, list_cluster_fault_states
from splitbrain.harness.history import OK, History


@dataclass(frozen=True, slots=True)
class ForcedStaleReads:
    """The reads that a partition forced to be stale, because their node could not have received the latest
    write."""

    cut: bool
    """Whether a partition ever separated a majority of the servers from another running server."""
    reads: NDArray[np.int64]
    """The reads that had to be stale, as positions in `History.operations`."""


def find_forced_stale_reads(
    history: History, servers: Sequence[str], nodes: Sequence[str]
) -> ForcedStaleReads:
    """Find the reads that had to be stale because of a partition.

    A read had to be stale if a node on the minority side answered it after the majority side had written its
    key. The history must consist of reads, writes and compare-and-sets.
    """
    found = [np.zeros(0, np.int64)]
    cut = False
    for condition in list_cluster_fault_states(history):
        if condition.cut and (winning := _find_majority_side(condition, servers, nodes)) is not None:
            cut = True
            found.append(_find_stale_reads_in_partition(history, condition, winning))
    return ForcedStaleReads(cut, np.concatenate(found))


def _find_majority_side(
    condition: ClusterFaultState, servers: Sequence[str], nodes: Sequence[str]
) -> frozenset[str] | None:
    """Return the connected group of nodes that has a majority of the servers.

    Return None if there is no such group, or if no running server is cut off from it.
    """
    groups = list(condition.find_connected_components(nodes))
    larger = [group for group in groups if condition.is_majority(group, servers)]
    apart = any(group.intersection(condition.list_voters(servers)) for group in groups if group not in larger)
    return larger[0] if larger and apart else None


def _find_stale_reads_in_partition(
    history: History, condition: ClusterFaultState, majority_side: frozenset[str]
) -> NDArray[np.int64]:
    operations, time = history.operations, history.time
    begun, ended = time[operations.invoke], time[operations.complete]
    within = (begun >= condition.begin_ns) & (ended <= condition.end_ns) & (operations.outcome == OK)
    rows = np.flatnonzero(within)
    running = condition.list_running_nodes(name for name in history.nodes if name is not None)
    sides = np.array(
        [0 if name not in running else 1 if name in majority_side else -1 for name in history.nodes]
    )
    side = sides[history.node[operations.invoke[rows]]]
    read = np.array([f == "read" for f in history.fs])[operations.f[rows]]
    acknowledged = np.full(len(history.keys), np.iinfo(np.int64).max)
    writes = rows[(side > 0) & ~read]
    np.minimum.at(acknowledged, operations.key[writes], ended[writes])
    reads = rows[(side < 0) & read]
    late: NDArray[np.int64] = reads[begun[reads] > acknowledged[operations.key[reads]]]
    return late
