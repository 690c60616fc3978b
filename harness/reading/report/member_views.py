"""Collects how the members of each gossip pool saw each other during a run."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from splitbrain.harness.history import History
from splitbrain.harness.reading.report import series
from splitbrain.harness.reading.report.topology import Topology
from splitbrain.harness.verdict import Evidence

MEMBERS, WAN_MEMBERS = "members", "wan-members"
"""The operations of a stored history that return a node's view of a pool."""


class PoolViews(NamedTuple):
    """The views within one gossip pool."""

    name: str
    """Such as "LAN pool of dc1", or "" for a run's only pool."""
    members: Sequence[str]
    """The members that any view lists, in the order of the run's nodes."""
    intervals: Sequence[series.ObservedStatusInterval]
    offending: Sequence[series.ObservedStatusInterval] = ()
    """The single responses that a proof cites."""

    @property
    def legend(self) -> list[series.Category]:
        shown = series.condense_views(self.intervals, self.members)
        return sorted({series.STATUSES.get(one.status, series.OTHER_STATUS) for one in shown})


def list_pools(history: History, topology: Topology, proofs: Sequence[Evidence] = ()) -> list[PoolViews]:
    """Return the pools of which the history has views: one for each datacenter, and the WAN pool."""
    homes = {node: name for name, nodes in topology.datacenters.items() for node in nodes}
    views = {f: series.extract_views(history, f, with_unlisted=True) for f in (MEMBERS, WAN_MEMBERS)}
    pools = [(f"LAN pool of {name}" if name else "", MEMBERS, name) for name in topology.datacenters]
    cited = [
        (op.f, series.ObservedStatusInterval(op.node, target, "", op.time / 1e9, op.time / 1e9))
        for proof in proofs
        if isinstance(target := proof.details.get("target"), str)
        for event in proof.operations
        if 0 <= event < len(history) and (op := history.ops[event]).type == "ok" and op.node
    ]
    found = []
    for name, f, home in (*pools, ("WAN pool", WAN_MEMBERS, None)):
        intervals = [one for one in views[f] if home in (None, homes.get(one.observer, ""))]
        if listed := {one.target for one in intervals}:
            members = [node for node in homes if node in listed] + sorted(listed - homes.keys())
            offending = [one for used, one in cited if used == f and one.target in listed]
            found.append(PoolViews(name, members, intervals, offending))
    return found
