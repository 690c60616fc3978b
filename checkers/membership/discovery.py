"""Checks service discovery: clients find the instances that are running, and no others.

A `register` operation has the service as its key, and the instance's unique name as its value. The instance
runs on the operation's node until a `deregister`. A `discover` returns the names of a service's healthy
instances, possibly after blocking for a change.

Verifies
    that no lookup returns an instance that was never registered (*unexpected*). If neither the queried
    agent's component nor the instance has changed for `bound` seconds, a lookup also has none of these
    errors:
    - *missing*: it lacks an instance that runs in that component;
    - *stale*: it returns an instance that was deregistered;
    - *dead*: it returns an instance whose agent is dead, paused or cut off from the component.

Does not verify
    lookups sooner after a change; instances whose agents may have been replaced or moved; addresses, ports
    and tags. If responses may be stale, lookups are ignored while any server is unreachable.

Crashed operations
    An instance whose registration or deregistration crashed may or may not be running.

Algorithm and source
    `_membership` provides the ground truth. The bound follows from the bounds on failure detection and
    convergence, and from the interval of anti-entropy (Consul: agent/ae).

Complexity
    O(lookups x instances of a service).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

from splitbrain.checkers._common import describe
from splitbrain.checkers._common.describe import format_value_shortened
from splitbrain.checkers._common.findings import select_examples
from splitbrain.checkers._common.time_bounds import NEEDS_QUORUM, build_lateness_excuse_details
from splitbrain.checkers.membership._instances import (
    ServiceInstance,
    find_registered_instances,
    get_target_node,
)
from splitbrain.checkers.membership._membership import MembershipHistory, StablePeriod
from splitbrain.harness.history import History, Op
from splitbrain.harness.support.terminal import pluralize
from splitbrain.harness.verdict import UNTESTED, Evidence, Validity, Verdict, pick_most_severe_validity

EVIDENCE_MAX = 5
_TIMED_KINDS = ("missing", "stale", "dead")
_NO_DEAD_INSTANCE = "No lookup tested whether the instances of a failed node disappear."


@dataclass(frozen=True, slots=True)
class Discovery:
    """A checker for service discovery.

    Once nothing has changed for `bound` seconds, a lookup must return exactly the running instances that its
    node can reach.
    """

    bound: float
    nodes: Sequence[str] = ()
    """All agents. By default, every node that received an operation."""
    servers: Sequence[str] = ()
    """Set if responses may be stale: a lookup is then checked only while all these servers are reachable.

    A majority is not enough, because the system may have removed some servers from its configuration.
    """

    @property
    def name(self) -> str:
        return "discovery"

    def check(self, history: History) -> Verdict:
        ran, looks = find_registered_instances(history), _read_lookups(history)
        nodes = tuple(self.nodes) or tuple(
            sorted({one.node for one in ran.values()} | {look.node for look in looks})
        )
        check = _DiscoveryCheck(self.bound, MembershipHistory.from_history(history, nodes), ran, looks)
        check.check_unregistered_instances()
        for stretch, component in check.membership.find_fully_connected_periods():
            if component.issuperset(self.servers):
                check.check_lookups_in_stable_period(stretch, component)
        validities: list[Validity] = ["valid"]
        if check.evidence:
            validities.append("invalid")
            summary = check.evidence[0].summary.rstrip(".")
        elif not check.judged:
            validities.append("unknown")
            summary = "There is nothing to judge: no client looked up a service after a stable period"
        else:
            summary = (
                f"After {round(self.bound, 1):g} s without a change, lookups returned exactly the running "
                f"instances in {'all ' * (check.judged != 1)}{pluralize(check.judged, 'check')}"
            )
            if check.vanished:
                summary += f". Instances of dead agents disappeared within {max(check.vanished):.1f} s"
        valid = pick_most_severe_validity(validities)
        return Verdict(
            checker=self.name,
            valid=valid,
            summary=f"{summary}." if valid == "valid" else f"{summary}; bound: {self.bound:g} s.",
            evidence=select_examples(check.evidence, EVIDENCE_MAX),
            details={
                "instances": len(ran),
                "looks": len(looks),
                "judged": check.judged,
                "seconds until those of dead agents were gone": sorted(
                    round(seconds, 3) for seconds in check.vanished
                ),
                "violations by kind": dict(Counter(str(one.details["kind"]) for one in check.evidence)),
                "seconds bound": self.bound,
                **({} if check.has_judged_dead_instance else {UNTESTED: _NO_DEAD_INSTANCE}),
                **build_lateness_excuse_details(check.evidence, _TIMED_KINDS, NEEDS_QUORUM),
            },
        )


@dataclass(frozen=True, slots=True)
class _Lookup:
    """A successful `discover` operation, and the instances that it returned."""

    node: str
    service: int | str | None
    begin: Op
    end: Op
    found: frozenset[Any]


def _read_lookups(history: History) -> list[_Lookup]:
    return [
        _Lookup(get_target_node(invoke), invoke.key, invoke, completion, frozenset(completion.value))
        for invoke, completion in history.pairs()
        if invoke.f == "discover" and completion is not None and completion.type == "ok"
    ]


@dataclass(slots=True)
class _DiscoveryCheck:
    """One run of the `Discovery` checker. It collects violations, and measures how long lookups kept
    returning dead instances."""

    bound: float
    membership: MembershipHistory
    instances: dict[Any, ServiceInstance]
    looks: list[_Lookup]
    judged: int = 0
    has_judged_dead_instance: bool = False
    vanished: list[float] = field(default_factory=list)
    evidence: list[Evidence] = field(default_factory=list)
    reported: set[tuple[str, Any]] = field(default_factory=set)

    def check_unregistered_instances(self) -> None:
        for look in self.looks:
            for name in sorted(look.found - self.instances.keys(), key=str):
                self._record_violation(
                    "unexpected",
                    name,
                    f"found {format_value_shortened(name)}, which no client had registered",
                    look,
                )

    def check_lookups_in_stable_period(self, period: StablePeriod, component: frozenset[str]) -> None:
        """Check the service lookups made while a group of nodes stayed connected.

        `component` is the group. Only lookups at the group's nodes count. Those that began in the first
        `bound` seconds may be out of date, and are not checked.
        """
        bound_ns = self.bound * 1e9
        inside = [
            look
            for look in self.looks
            if look.node in component
            and look.begin.time >= period.begin_ns
            and look.end.time <= period.end_ns
        ]
        for one in self.instances.values():
            there = one.node in component
            last_ns = 0.0
            for look in inside:
                if look.service != one.service:
                    continue
                found = one.name in look.found
                if found and not there:
                    last_ns = look.end.time - period.begin_ns
                since_ns = look.begin.time - bound_ns
                if since_ns < period.begin_ns:
                    continue
                if one.is_on_possibly_replaced_node(self.membership, look.end.time):
                    continue
                if there and one.runs_ns <= since_ns and look.end.time <= one.leaves_ns:
                    self.judged += 1
                    if not found:
                        text = f"did not find {format_value_shortened(one.name)}, which runs at {one.node}"
                        self._record_violation("missing", one.name, text, look, one.begun)
                elif not there or one.left_ns <= since_ns:
                    self.judged += 1
                    self.has_judged_dead_instance |= not there and look.end.time <= one.leaves_ns
                    if found:
                        why = "had been deregistered" if there else f"ran at {one.node}, out of reach"
                        text = f"still found {format_value_shortened(one.name)}, which {why}"
                        self._record_violation("stale" if there else "dead", one.name, text, look, one.begun)
            if last_ns:
                self.vanished.append(last_ns / 1e9)

    def _record_violation(self, kind: str, name: Any, description: str, lookup: _Lookup, *others: Op) -> None:
        if (kind, name) in self.reported:
            return
        self.reported.add((kind, name))
        events = sorted({op.index for op in (lookup.begin, lookup.end, *others)})
        summary = f"At {describe.format_op_time(lookup.end)} {lookup.node} {description}."
        details: dict[str, Any] = {"kind": kind, "node": lookup.node}
        self.evidence.append(
            Evidence(kind=describe.slugify(kind), summary=summary, operations=events, details=details)
        )
