"""Membership: samples each agent's view of all other agents, throughout the faults.

Each client queries only its own node, over a network that no fault touches, so it also sees the view of an
agent that is cut off. With several datacenters, every agent reports its LAN pool, and every server also the
WAN pool.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import Any

from splitbrain.checkers.evidence.detection import FailureOutlastsBound
from splitbrain.checkers.evidence.requirement import Requirement
from splitbrain.checkers.membership.gossip import Gossip as GossipChecker
from splitbrain.checkers.membership.live import LiveViews
from splitbrain.checkers.membership.pools import MEMBERS, WAN_MEMBERS, GossipPool
from splitbrain.harness import generator as gen
from splitbrain.harness.generator import Operation, Source
from splitbrain.harness.records.declarations import Declarations
from splitbrain.harness.run_view import RunView, WorkloadWithLongFaults
from splitbrain.harness.systems import MembershipBounds, Options, System
from splitbrain.harness.test import Checker, Client, Test
from splitbrain.harness.workload_profile import WorkloadProfile
from splitbrain.harness.worlds import Cluster, SetupError
from splitbrain.workloads._checkers import build_common_checkers

_ViewReader = Callable[[Cluster, Options, str], Awaitable[dict[str, str]]]


class Gossip(WorkloadWithLongFaults):
    """A workload that samples each node's member list, and checks that failures are detected and the lists
    converge in time."""

    name = "gossip"
    time_limit = 50.0
    rate = 20.0
    sweep_rates = (10.0, 20.0)  # more samples would only cost time
    is_passive = True
    profile = WorkloadProfile(
        follows_members=False,
        functions=(MEMBERS, WAN_MEMBERS),
        activity="ask each node for its list of members",
        stores_data=False,
    )

    def generator(self, test: Test) -> Source:
        lan = gen.repeat(Operation(MEMBERS))
        servers = {node for pool in _list_pools(test) if pool.kind == "WAN" for node in pool.nodes}
        if not servers:
            return lan
        threads = {one for one in range(test.concurrency) if test.get_node_of_thread(one) in servers}
        return gen.any_of(lan, gen.on_threads(threads.__contains__, gen.repeat(Operation(WAN_MEMBERS))))

    def compute_long_fault_seconds(self, declared: Declarations, options: Options) -> float:
        # The detection bound, plus a second to observe the result.
        bounds = declared.membership
        return 0.0 if bounds is None else max(bounds.detect, (bounds.wan or bounds).detect) + 1.0

    def make_probe_operation(self) -> Operation:
        return Operation(MEMBERS)

    def get_seconds_to_run_after_heal(self, test: Test) -> float:
        # The convergence bound, plus a second to observe the result.
        return max(pool.converge for pool in _list_pools(test)) + 1.0

    def create_reaction_watch(self, test: Test) -> LiveViews | None:
        """Let the views end the waits, if the time limit has no room for the bounds of the only pool."""
        if test.system.membership_bounds(test.options) is None:
            return None  # `open` reports it
        pool, *others = _list_pools(test)
        has_room = test.is_simulated or test.time_limit >= pool.detect + pool.converge
        return None if has_room or others else LiveViews(pool)

    async def open(self, test: Test, cluster: Cluster, node: str) -> Client:
        if _require_membership_bounds(test).wan is not None:
            _require_wan_reader(test.system)
        return GossipClient(test, cluster, node)

    def list_requirements(self, test: RunView) -> Sequence[Requirement]:
        return [
            FailureOutlastsBound(_require_membership_bounds(test).detect, test.nodes, pools=_list_pools(test))
        ]

    def checkers(self, test: RunView) -> Sequence[Checker]:
        bounds = _require_membership_bounds(test)
        return (
            GossipChecker(
                bounds.detect, bounds.converge, bounds.formula, test.nodes, pools=_list_pools(test)
            ),
            *build_common_checkers(test),
        )


class GossipClient:
    """The client of the `gossip` workload. Each operation fetches the member list of one node."""

    def __init__(self, test: Test, cluster: Cluster, node: str) -> None:
        self._test = test
        self._cluster = cluster
        self._node = node

    async def invoke(self, operation: Operation) -> Any:
        system = self._test.system
        read = _require_wan_reader(system) if operation.f == WAN_MEMBERS else system.read_member_statuses
        return await read(self._cluster, self._test.options, self._node)

    async def close(self) -> None:
        """Do nothing: each request has its own connection."""


def _list_pools(test: RunView) -> list[GossipPool]:
    """Return the cluster's only pool, or each datacenter's LAN pool and the WAN pool."""
    lan, options = _require_membership_bounds(test), test.options
    if lan.wan is None:
        return [GossipPool(test.nodes, lan.detect, lan.converge, lan.formula)]
    datacenters = {
        options.get_datacenter_of(one.nodes[0]): one.nodes for one in options.split_by_datacenter()
    }
    servers = [node for nodes in datacenters.values() for node in nodes[: options.servers]]
    return [
        *(
            GossipPool(nodes, lan.detect, lan.converge, lan.formula, "LAN", name)
            for name, nodes in datacenters.items()
        ),
        GossipPool(servers, lan.wan.detect, lan.wan.converge, lan.wan.formula, "WAN"),
    ]


def _require_wan_reader(system: System) -> _ViewReader:
    read: _ViewReader | None = getattr(system, "read_wan_member_statuses", None)
    if read is None:
        raise SetupError(
            f"{system.name} has bounds for a WAN pool, but cannot read it: "
            "add `read_wan_member_statuses(cluster, options, node)` to the adapter"
        )
    return read


def _require_membership_bounds(test: RunView) -> MembershipBounds:
    bounds = test.declared.membership
    if bounds is None:
        raise SetupError(f"{test.declared.system_name} has no gossip membership")
    return bounds
