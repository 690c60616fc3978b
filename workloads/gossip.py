"""Membership: samples each agent's view of all other agents, throughout the faults.

Each client queries only its own node, over a network that no fault touches, so it also sees the view of an
agent that is cut off.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from splitbrain.checkers.evidence.detection import FailureOutlastsBound
from splitbrain.checkers.evidence.requirement import Requirement
from splitbrain.checkers.membership.gossip import Gossip as GossipChecker
from splitbrain.harness import generator as gen
from splitbrain.harness.generator import Operation, Source
from splitbrain.harness.systems import MembershipBounds, Options, System
from splitbrain.harness.test import Checker, Client, Test, Workload
from splitbrain.harness.workload_profile import WorkloadProfile
from splitbrain.harness.worlds import Cluster, SetupError
from splitbrain.workloads._checkers import build_common_checkers


class Gossip(Workload):
    """A workload that samples each node's member list, and checks that failures are detected and the lists
    converge in time."""

    name = "gossip"
    time_limit = 50.0
    rate = 20.0
    is_passive = True
    profile = WorkloadProfile(
        functions=("members",),
        activity="ask each node for its list of members",
    )

    def generator(self, test: Test) -> Source:
        return gen.repeat(Operation("members"))

    def long_fault_seconds(self, system: System, options: Options) -> float:
        # The detection bound, plus a second to observe the result.
        bounds = system.membership_bounds(options)
        return 0.0 if bounds is None else bounds.detect + 1.0

    def make_probe_operation(self) -> Operation:
        return Operation("members")

    def get_seconds_to_run_after_heal(self, test: Test) -> float:
        # The convergence bound, plus a second to observe the result.
        return _require_membership_bounds(test).converge + 1.0

    async def open(self, test: Test, cluster: Cluster, node: str) -> Client:
        return GossipClient(test, cluster, node)

    def list_requirements(self, test: Test) -> Sequence[Requirement]:
        return [FailureOutlastsBound(_require_membership_bounds(test).detect, test.nodes)]

    def checkers(self, test: Test) -> Sequence[Checker]:
        bounds = _require_membership_bounds(test)
        return (
            GossipChecker(bounds.detect, bounds.converge, bounds.formula, test.nodes),
            *build_common_checkers(test),
        )


class GossipClient:
    """The client of the `gossip` workload. Each operation fetches the member list of one node."""

    def __init__(self, test: Test, cluster: Cluster, node: str) -> None:
        self._test = test
        self._cluster = cluster
        self._node = node

    async def invoke(self, operation: Operation) -> Any:
        return await self._test.system.read_member_statuses(self._cluster, self._test.options, self._node)

    async def close(self) -> None:
        """Do nothing: each request has its own connection."""


def _require_membership_bounds(test: Test) -> MembershipBounds:
    bounds = test.system.membership_bounds(test.options)
    if bounds is None:
        raise SetupError(f"{test.system.name} has no gossip membership")
    return bounds
