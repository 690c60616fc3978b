"""The requirement that a failure lasted long enough to test its detection."""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from itertools import permutations

from msgspec.structs import replace

from splitbrain.checkers.evidence.requirement import Finding, ObservedRun, Requirement
from splitbrain.checkers.membership._membership import SEEN_ALIVE, MembershipHistory, StablePeriod
from splitbrain.checkers.membership.pools import GossipPool
from splitbrain.harness.faults.operations import list_fault_operations
from splitbrain.harness.faults.timeline import (
    ClusterFaultState,
    compute_state_after,
)
from splitbrain.harness.history import History, Op

OBSERVATION_SECONDS = 0.5
"""By how much a failure must outlast the bound, so that clients can observe the result."""

_Outage = tuple[StablePeriod, str, str]
"""A period, a running node, and a node that it could not reach."""


@dataclass(frozen=True)
class FailureOutlastsBound(Requirement):
    """The requirement that some node was unreachable for longer than the system may take to react.

    Briefer failures suffice if the member list of each node that lost a peer has shown it. Faults that make
    no node unreachable, such as clock skew, cannot test detection; that is only reported.

    Once any node was unreachable, each kind of gossip pool needs such a failure, in one of its pools.
    """

    bound_seconds: float
    nodes: Sequence[str]
    pools: Sequence[GossipPool] = field(default=(), kw_only=True)
    """The gossip pools, each with its own members and bound. By default, all nodes form one pool."""

    def check(self, run: ObservedRun) -> Iterator[Finding]:
        had_outage = bool(_list_pool_outages(run.history, self._list_pools()))
        for pools in self._group_pools_by_kind():
            yield _check_pools(run, pools, is_required=had_outage)

    def find_fault_to_prolong(self, faults: History) -> Op | None:
        """Return the completed start of a fault that alone makes a node unreachable, in each kind of pool
        that has had no long failure."""
        untested = self._list_untested_kinds(faults)
        outages = _list_pool_outages(faults, self._list_pools())
        starts = [
            (one.completed, one)
            for one in reversed(list_fault_operations(faults))
            if one.is_start and one.completed is not None and one.kind.isolates_nodes
            if not one.record.hits_only_client
        ]
        if not (untested and outages and starts):
            return None
        begins = {period.begin_ns for period, _, _ in outages}
        for done, start in sorted(starts, key=lambda pair: pair[0].time not in begins):
            alone = compute_state_after(ClusterFaultState(0, 0), start)
            if alone and all(_has_unreachable_member(alone, pools) for pools in untested):
                return done
        # No single fault has done that, so one of them must now isolate a node, preferably an earlier victim.
        members = [{node for pool in pools for node in pool.nodes} for pools in untested]
        candidates = [*(target for _, _, target in reversed(outages)), *self.nodes]
        target = next(node for node in candidates if all(node in some for some in members))
        done, start = starts[0]
        cut = [link for link in permutations(self.nodes, 2) if target in link]
        return replace(done, value={"cut": cut} if start.kind.cuts else {"nodes": [target]})

    def compute_spare_seconds(self, faults: History) -> float:
        """Return by how much the prolonged fault may be shorter, because the slowest pool is tested."""
        slowest = max(pool.detect for pool in self._list_pools())
        return min((slowest - pools[0].detect for pools in self._list_untested_kinds(faults)), default=0.0)

    def _list_pools(self) -> Sequence[GossipPool]:
        return self.pools or [GossipPool(self.nodes, self.bound_seconds)]

    def _group_pools_by_kind(self) -> list[Sequence[GossipPool]]:
        pools = self._list_pools()
        return [[one for one in pools if one.kind == kind] for kind in sorted({one.kind for one in pools})]

    def _list_untested_kinds(self, faults: History) -> list[Sequence[GossipPool]]:
        return [
            pools
            for pools in self._group_pools_by_kind()
            if _has_peers(pools) and not _is_long_enough(_list_pool_outages(faults, pools), pools[0])
        ]


def _check_pools(run: ObservedRun, pools: Sequence[GossipPool], *, is_required: bool) -> Finding:
    """Return whether the run has tested failure detection in some pools of one kind."""
    outages: list[_Outage] = []
    observed: list[_Outage] = []
    detectors: set[str] = set()
    for pool in pools:
        membership = MembershipHistory.from_history(run.history, pool.nodes, pool.function)
        for outage in _list_outages(membership):
            period, observer, target = outage
            views = list(membership.find_views(observer, *period))
            is_detected = any(view.get_status(target) not in SEEN_ALIVE for view in views)
            is_judged = any(view.begin_ns >= period.begin_ns + pool.detect * 1e9 for view in views)
            outages.append(outage)
            if is_detected:
                detectors.add(observer)
            # Without LAN and WAN pools, a workload may observe a failure by other means than views.
            if is_detected or is_judged or not pool.kind:
                observed.append(outage)
    pool = pools[0]
    kind = "wan-detection" if pool.kind == "WAN" else "detection"
    where = f" on the {pool.kind}" if pool.kind else ""
    untested = f"Failure detection{where} was not tested"
    if not (outages or is_required):
        return Finding("untested", kind, f"{untested}: no node was unreachable.")
    if not _has_peers(pools):
        return Finding("untested", kind, f"{untested}: each pool has only one member.")
    if not outages:
        remedy = f"Add a fault that kills or cuts off one server for {math.ceil(pool.detect + 1)} s"
        return Finding("missing", kind, f"{untested}: no running member lost a peer there. {remedy}.")
    if _is_long_enough(observed, pool):
        lasted = f"One node could not reach another for {_measure_longest_seconds(observed):.1f} s"
        return Finding("tested", kind, f"{lasted}, long enough to test detection{where}.")
    if detectors == {observer for _, observer, _ in outages}:
        return Finding("tested", kind, f"Each node that lost a peer{where} detected a failure in time.")
    if _is_long_enough(outages, pool):
        return Finding(
            "missing",
            kind,
            f"{untested}: too few `{pool.function}` operations succeeded during the failure. "
            "If none failed, raise --rate or --concurrency.",
        )
    return Finding(
        "missing",
        kind,
        f"{untested}: the longest failure lasted {_measure_longest_seconds(outages):.1f} s, and the test "
        f"needs one of {pool.detect + OBSERVATION_SECONDS:.1f} s. Use --time-limit={run.time_limit_min:g} or "
        "more, without a short --interval or --fault-duration.",
    )


def _is_long_enough(outages: Sequence[_Outage], pool: GossipPool) -> bool:
    return _measure_longest_seconds(outages) >= pool.detect + OBSERVATION_SECONDS


def _has_unreachable_member(state: ClusterFaultState, pools: Sequence[GossipPool]) -> bool:
    return any(
        len(component) < len(pool.nodes)
        for pool in pools
        for component in state.find_connected_components(pool.nodes)
    )


def _has_peers(pools: Sequence[GossipPool]) -> bool:
    return any(len(pool.nodes) != 1 for pool in pools)


def _list_pool_outages(history: History, pools: Sequence[GossipPool]) -> list[_Outage]:
    memberships = (MembershipHistory.from_history(history, pool.nodes, pool.function) for pool in pools)
    return [outage for membership in memberships for outage in _list_outages(membership)]


def _list_outages(membership: MembershipHistory) -> list[_Outage]:
    return [
        (period, observer, target)
        for observer in membership.nodes
        for period, target in membership.find_unreachable_intervals(observer)
        if period.end_ns > period.begin_ns
    ]


def _measure_longest_seconds(outages: Sequence[_Outage]) -> float:
    return max((period.end_ns - period.begin_ns for period, _, _ in outages), default=0) / 1e9
