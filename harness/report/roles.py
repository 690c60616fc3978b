"""Finds the role that a node had at a given time.

The nodes' own role changes, from a trace or from complete logs, are the first source. The second is the
leader that the system named, which the run asks for only during faults. Otherwise the role is unknown.
"""

from __future__ import annotations

import math
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence

from splitbrain.harness.report.fault_spans import FaultSpan
from splitbrain.harness.report.formatting import format_seconds
from splitbrain.harness.store.protocol_trace import ProtocolEvent

LEADER = "the leader"
DEPOSED = "the deposed leader"
"""A leader for which a successor exists."""
_PROMPT_SECONDS = 0.05
"""A leader that steps down this soon after its successor's election is not late."""


class RoleTimeline:
    """The nodes' roles during a run."""

    def __init__(
        self,
        steps: Iterable[ProtocolEvent],
        spans: Sequence[FaultSpan],
        datacenters: Mapping[str, str],
        takeovers: Sequence[tuple[float, str]] = (),
    ) -> None:
        self._takeovers = takeovers
        """The logged promotions. The system may still name the old leader for seconds after one."""
        self.datacenters = datacenters
        self._spans = spans
        self._changes: defaultdict[str, list[ProtocolEvent]] = defaultdict(list)
        self._elections: defaultdict[str, list[ProtocolEvent]] = defaultdict(list)
        """For each datacenter, the steps at which a node became its leader."""
        self._ends: defaultdict[str, list[float]] = defaultdict(list)
        for step in steps:
            if step.ended:
                self._ends[step.node].append(step.at)
            previous = [(one.role, one.term) for one in self._changes[step.node][-1:]]
            if step.role or step.ended:
                self._changes[step.node].append(step)
            if step.role == "leader" and previous != [("leader", step.term)]:
                self._elections[datacenters.get(step.node, "")].append(step)

    def find_role(self, node: str, at: float) -> str:
        """Return the node's role as a noun phrase, such as "the leader", or "" if it is unknown."""
        changes = self._changes.get(node, [])
        place = bisect_right(changes, at, key=lambda step: step.at)
        if not place or not (last := changes[place - 1]).role:
            return self._infer_role_from_reported_leaders(node, at)
        if last.role != "leader":
            return f"a {last.role}"
        successor = self._find_successor(last)
        return DEPOSED if successor is not None and successor.at <= at else LEADER

    def find_leader(self, near: str, at: float) -> str | None:
        """Return the leader of the datacenter of the node `near`, or None if no single one is known."""
        home = self.datacenters.get(near)
        leaders = [
            node
            for node, datacenter in self.datacenters.items()
            if datacenter == home and self.find_role(node, at) == LEADER
        ]
        return leaders[0] if len(leaders) == 1 else None

    def _find_successor(self, leader: ProtocolEvent) -> ProtocolEvent | None:
        # Elections before the leader's restart do not count: a faulty system may have begun its terms anew.
        since = max((at for at in self._ends[leader.node] if at <= leader.at), default=-math.inf)
        later = (
            one
            for one in self._elections[self.datacenters.get(leader.node, "")]
            if one.node != leader.node and one.term > leader.term and one.at > since
        )
        return min(later, key=lambda one: one.at, default=None)

    def find_succession(self, node: str, at: float) -> tuple[ProtocolEvent, float] | None:
        """Return the election that replaced `node`, which led at the time `at`, and when `node` stepped down.

        That time is infinite if it never did. Return None unless the nodes' role changes show that election.
        """
        changes = self._changes.get(node, [])
        place = bisect_right(changes, at, key=lambda step: step.at)
        if not place or (last := changes[place - 1]).role != "leader":
            return None
        until = next((step.at for step in changes[place:] if step.role != "leader"), math.inf)
        successor = self._find_successor(last)
        return None if successor is None else (successor, until)

    def describe_succession(self, span: FaultSpan, at: float) -> str:
        """Say which node had replaced the fault's victim as the leader by the time `at`, or return ""."""
        found = self.find_succession(span.victim or "", span.requested)
        if found is None or found[0].at > min(at, span.observed_until):
            return ""
        election, until = found
        text = f"{election.node} replaced {span.victim} as the leader at {format_seconds(election.at)}."
        if election.at + _PROMPT_SECONDS < until < math.inf:
            text += f" {span.victim} stepped down only at {format_seconds(until)}."
        return text

    def find_victim_role(self, span: FaultSpan) -> str:
        """Return the role that the fault's single victim had when the fault began, or ""."""
        if span.victim is None:
            return ""
        return LEADER if span.was_aimed_at_leader else self.find_role(span.victim, span.requested)

    def _infer_role_from_reported_leaders(self, node: str, at: float) -> str:
        active = [span for span in self._spans if span.requested <= at <= span.observed_until]
        named = [(since, leader) for span in active for since, leader in span.leaders if since <= at]
        named += [(span.requested, span.victim) for span in active if span.was_aimed_at_leader]
        first = min((since for since, _ in named), default=math.inf)
        named += [(since, leader) for since, leader in self._takeovers if first <= since <= at]
        reports = [leader for _, leader in sorted(named, key=lambda one: one[0])]
        leaders = [leader for leader in reports if leader is not None]
        if node in leaders and leaders[-1] != node:
            return DEPOSED
        if not reports or reports[-1] is None:  # an election may have ended since the system was last asked
            return ""
        return LEADER if reports[-1] == node else "not the leader"
