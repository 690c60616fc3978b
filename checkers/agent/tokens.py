"""ACL tokens under faults: a token opens only what it was granted, and stops working soon after it ends.

Operations (the key is the token's number; a token is created once)
    create  {"rights": {resource: "read" or "write"}, "expires": seconds or 0, "scope": "" if it is valid in
            all datacenters and not just the primary}
    revoke  takes all rights away -> whether a query that was blocking with the token saw a later write
    use     -> [[request, rights needed, authorizer, whether it was allowed], ...]. The authorizer is the
            "agent" itself, a "server" of its datacenter, one of the "primary", or its leader with a "quorum".
Verifies
    at all times, that no request is allowed without its rights, or after its token has expired; and that a
    revocation holds at once for consistent reads and blocking queries in the primary datacenter. In a settled
    cluster, that rights work, and that a revocation holds everywhere: at once on the primary's servers, and
    after `token_ttl` elsewhere. With `async-cache`, one more request may pass. On an agent that is cut off
    from those servers, that the down policy `deny` refuses every token after `token_ttl`, and that the other
    policies keep a cached one working.
Does not verify
    revocations on a server that is cut off, because it resolves tokens from its own state; expiry while a
    clock is wrong.
Crashed operations
    A crashed creation or revocation may take effect at any later time.
Algorithm and source
    Each decision is compared with the deadlines of its token. Consul: docs/agent/config/config-files (`acl`).
Complexity
    O(decisions x (decisions on the same token and node + faults)).
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from math import inf
from typing import NamedTuple

from splitbrain.checkers._common.calls import Anomaly, Call
from splitbrain.checkers.agent._common import SLACK, AnomalyChecker, Disturbances, Span, get_span
from splitbrain.harness.faults.timeline import ClusterFaultState, list_cluster_fault_states
from splitbrain.harness.history import History

CLOCK_ERROR = 0.25
"""How far the wall clocks of healthy nodes may differ."""


def has_rights(granted: Mapping[str, str], needed: str) -> bool:
    """Return whether `granted` covers `needed`, such as "key:read node:read or acl:write"."""
    if " or " in needed:
        return any(has_rights(granted, one) for one in needed.split(" or "))
    pairs = (right.split(":") for right in needed.split())
    return all(granted.get(resource) in (level, "write") for resource, level in pairs)


class _Decision(NamedTuple):
    call: Call
    request: str
    needed: str
    authorizer: str
    is_allowed: bool


@dataclass
class _Token:
    creation: Call | None = None
    revocations: list[Call] = field(default_factory=list)
    local_decisions: dict[str, list[_Decision]] = field(default_factory=lambda: defaultdict(list))
    """The decisions that each agent made by itself."""


@dataclass
class Tokens(AnomalyChecker):
    """Checks each decision to allow or deny a request against the rights and the lifetime of its token."""

    settle_seconds: float
    token_ttl: float
    primary_servers: Sequence[str]
    servers: Mapping[str, Sequence[str]]
    """The servers of each node's datacenter."""
    down_policies: Mapping[str, str]
    wan_round_trip: float = 0.0

    name = "tokens"
    function = "use"
    expected_counts = (
        "decisions for late revocation",
        "decisions for expired token",
        "decisions for wrongful denial",
    )
    timed_kinds = ("late-revocation", "wrongful-denial", "ignored-down-policy")

    def find_anomalies(
        self, history: History, calls: Sequence[Call], counts: Counter[str]
    ) -> Iterator[Anomaly]:
        tokens: dict[object, _Token] = defaultdict(_Token)
        decisions: list[_Decision] = []
        for call in calls:
            token = tokens[call.begun.key]
            if call.begun.f == "create":
                token.creation = call
            elif call.begun.f == "revoke":
                token.revocations.append(call)
                if call.ended and call.ended.value:
                    yield Anomaly(
                        "revoked token", f"a blocking query saw a write that followed {call}", (call,)
                    )
            elif call.begun.f == "use" and call.ended:
                own = [_Decision(call, *row) for row in call.ended.value]
                decisions += own
                token.local_decisions[str(call.begun.node)] += [
                    one for one in own if one.authorizer == "agent"
                ]
        disturbances, states = Disturbances(history, self.settle_seconds), list_cluster_fault_states(history)
        isolations = {node: list(self._find_isolations(node, states)) for node in self.servers}
        for decision in decisions:
            call, token = decision.call, tokens[decision.call.begun.key]
            if rule := self._find_rule(decision, token, disturbances, isolations[str(call.begun.node)]):
                kind, must_allow = rule
                counts[f"decisions for {kind}"] += 1
                if decision.is_allowed != must_allow:
                    causes = [one for one in (token.creation, *token.revocations) if one]
                    text = (
                        f"{call} with token {call.begun.key} was {'denied' if must_allow else 'allowed'} "
                        f"{decision.request}, which needs {decision.needed}"
                    )
                    yield Anomaly(kind, "; see ".join([text, *map(str, causes)]), (*causes, call))

    def _find_rule(
        self, decision: _Decision, token: _Token, disturbances: Disturbances, isolations: Sequence[Span]
    ) -> tuple[str, bool] | None:
        """Return the anomaly that a wrong decision would be, and whether the request must be allowed.

        Returns None if both decisions are correct.
        """
        node, span = str(decision.call.begun.node), get_span(decision.call)
        is_local, slack = decision.authorizer == "agent", SLACK + self.wan_round_trip
        is_primary = self.servers[node] == self.primary_servers or decision.authorizer == "primary"
        if token.creation is None:
            return "unauthorized access", False
        created, definition = get_span(token.creation), token.creation.begun.value
        if not has_rights(definition["rights"], decision.needed) or (definition["scope"] and not is_primary):
            return "unauthorized access", False

        lifetime, clock_faults = definition["expires"] or inf, disturbances.clock_faults
        has_right_clocks = not (created.overlaps_any(clock_faults) or span.overlaps_any(clock_faults))
        if has_right_clocks and span.begin > created.end + lifetime + CLOCK_ERROR:
            return "expired token", False
        may_be_expired = span.end > created.begin + lifetime - CLOCK_ERROR or (
            lifetime < inf and Span(created.begin, span.end).overlaps_any(clock_faults)
        )

        revocations = [get_span(one) for one in token.revocations]
        revoked = min((one.end for one in revocations if one.begin > created.end), default=inf)
        if decision.authorizer == "quorum" and is_primary and span.begin > revoked:
            return "revoked token", False
        is_cached = node not in self.primary_servers if is_local else not is_primary
        settled, ttl = disturbances.find_settling_time(span.end), self.token_ttl if is_cached else 0.0
        deadline = max(revoked, settled) + ttl + slack
        if is_local and self.down_policies[node] == "async-cache":
            refreshes = (get_span(one.call) for one in token.local_decisions[node])
            deadline = min((one.end for one in refreshes if one.begin > deadline), default=inf) + slack
        if span.begin > deadline:
            return "late revocation", False

        isolation = next((one for one in isolations if one.begin <= span.begin and span.end <= one.end), None)
        if isolation and is_local and span.begin > isolation.begin + ttl + slack:
            if self.down_policies[node] == "deny":
                return "ignored down policy", False
            allowed = (get_span(one.call) for one in token.local_decisions[node] if one.is_allowed)
            if not may_be_expired and any(
                isolation.begin + slack < one.begin and one.end < span.begin for one in allowed
            ):
                return "ignored down policy", True
        may_have_ended = may_be_expired or any(one.begin <= span.end for one in revocations)
        if not may_have_ended and span.begin > max(created.end, settled) + slack:
            return "wrongful denial", True
        return None

    def _find_isolations(self, node: str, states: Sequence[ClusterFaultState]) -> Iterator[Span]:
        """Yield the periods in which a running agent cannot reach any server of the primary datacenter."""
        for state in states:
            if not state.vague and state.list_running_nodes([node]):
                relays = [one for one in self.servers[node] if _may_reach(state, node, one)]
                if not any(
                    _may_reach(state, one, primary) for one in relays for primary in self.primary_servers
                ):
                    yield Span(state.begin_ns / 1e9, state.end_ns / 1e9)


def _may_reach(state: ClusterFaultState, node: str, other: str) -> bool:
    return other not in state.dead and not {(node, other), (other, node)} <= state.cut
