"""Checks failover between datacenters: a service is found remotely when it is lost locally, and locally
otherwise.

A `nearest` operation has a service as its key, and returns [datacenter, instance names]. That is the client's
own datacenter if it has healthy instances, or else another that has some, or else ["", []]. `register` and
`deregister` are as in `discovery`.

Verifies
    that no response names an instance that was never registered (*unexpected*). If neither the queried
    agent's component nor any instance of the service has changed for `bound` seconds, a response also has
    none of these errors:
    - *away*: it is from another datacenter, although an instance runs locally;
    - *missing*: it is empty, although an instance runs in a datacenter that has been reachable for
      `acquainted` seconds;
    - *gone*: it names an instance that was deregistered, or whose agent is unreachable.
    The longest outage of the service is reported, but not checked.

Does not verify
    which of several remote datacenters is chosen. That depends on distances (`coordinates`).

Crashed operations
    An instance may or may not be running if its registration or deregistration crashed, or if its agent may
    have been replaced. Responses that depend on such an instance are not checked.

Algorithm and source
    The ground truth is that of `discovery`. A datacenter is reachable if a majority of its servers is
    (Consul: agent/consul/prepared_query_endpoint.go, queryFailover).

Complexity
    O(responses x instances of a service).
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any

from splitbrain.checkers._common import describe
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
from splitbrain.harness.verdict import Evidence, Validity, Verdict, pick_most_severe_validity

EVIDENCE_MAX = 5
_TIMED_KINDS = ("away", "missing", "gone")


@dataclass(frozen=True, slots=True)
class Datacenter:
    nodes: tuple[str, ...]
    servers: int
    """The number of servers, which come first in `nodes`."""

    def has_server_majority_in(self, component: frozenset[str]) -> bool:
        there = sum(node in component for node in self.nodes[: self.servers])
        return 2 * there > self.servers


@dataclass(frozen=True, slots=True)
class Failover:
    """Checks that queries fail over to another datacenter exactly when the local one has no instance.

    Responses must be correct once nothing has changed for `bound` seconds. Failover to a datacenter is
    required only once it has been connected to the local one for `acquainted` seconds.
    """

    bound: float
    acquainted: float
    datacenters: dict[str, Datacenter]

    @property
    def name(self) -> str:
        return "failover"

    def check(self, history: History) -> Verdict:
        nodes = [node for one in self.datacenters.values() for node in one.nodes]
        check = _FailoverCheck(
            self, MembershipHistory.from_history(history, nodes), find_registered_instances(history)
        )
        answers = [
            (invoke, completion)
            for invoke, completion in history.pairs()
            if invoke.f == "nearest" and completion is not None and completion.type == "ok"
        ]
        for asked, answered in answers:
            check.check_unregistered_instances(asked, answered)
        for stretch, component in check.membership.find_fully_connected_periods():
            check.measure_outages(answers, stretch, component)
            for asked, answered in answers:
                settled = asked.time - stretch.begin_ns >= self.bound * 1e9
                if settled and answered.time <= stretch.end_ns and get_target_node(asked) in component:
                    check.check_response(asked, answered, stretch, component)
        validities: list[Validity] = ["valid"]
        if check.evidence:
            validities.append("invalid")
            summary = check.evidence[0].summary.rstrip(".")
        elif not (check.at_home or check.elsewhere):
            validities.append("unknown")
            summary = "There is nothing to judge: no client sent a query after a stable period"
        else:
            homes = {node: name for name, one in self.datacenters.items() for node in one.nodes}
            remote = sum(
                answered.value[0] != homes.get(asked.node or "")
                for asked, answered in answers
                if answered.value[1]
            )
            summary = (
                f"In running datacenters, the longest service outage was {check.without:.1f} s. "
                f"Of {pluralize(len(answers), 'answer')}, {remote:,} came "
                "from another datacenter; only those after a "
                f"long enough stable period could be judged ({check.at_home:,} local, "
                f"{check.elsewhere:,} remote), and they were correct"
            )
        valid = pick_most_severe_validity(validities)
        return Verdict(
            checker=self.name,
            valid=valid,
            summary=f"{summary}." if valid == "valid" else f"{summary}; bound: {self.bound:g} s.",
            evidence=select_examples(check.evidence, EVIDENCE_MAX),
            details={
                "answers": len(answers),
                "judged at home": check.at_home,
                "judged elsewhere": check.elsewhere,
                "judged after the loss of a datacenter": check.after_a_loss,
                "seconds without the service": round(check.without, 3),
                "seconds bound": self.bound,
                **build_lateness_excuse_details(check.evidence, _TIMED_KINDS, NEEDS_QUORUM),
            },
        )


@dataclass(slots=True)
class _FailoverCheck:
    checker: Failover
    membership: MembershipHistory
    instances: dict[Any, ServiceInstance]
    at_home: int = 0
    elsewhere: int = 0
    after_a_loss: int = 0
    """The number of responses from another datacenter while some datacenter was unreachable."""
    without: float = 0.0
    """The longest time, in seconds, for which a datacenter's clients found no instance."""
    evidence: list[Evidence] = field(default_factory=list)

    def check_unregistered_instances(self, request: Op, response: Op) -> None:
        for name in response.value[1]:
            if name not in self.instances:
                self._record_violation(
                    "unexpected", f"was sent to {name}, which no client had registered", request, response
                )

    def measure_outages(
        self, answers: Sequence[tuple[Op, Op]], period: StablePeriod, component: frozenset[str]
    ) -> None:
        """Measure the outages in `period`, and keep the longest in `self.without` (seconds).

        An outage is a time in which no query from a datacenter found an instance of the service. `answers`
        has the invocation and completion of each query. A datacenter counts only if a majority of its servers
        is in `component`, a group of connected nodes.
        """
        for datacenter in self.checker.datacenters.values():
            if datacenter.has_server_majority_in(component):
                found_ns = period.begin_ns
                for asked, answered in answers:
                    inside = period.begin_ns <= answered.time <= period.end_ns
                    if inside and answered.value[1] and asked.node in datacenter.nodes:
                        self.without = max(self.without, (answered.time - found_ns) / 1e9)
                        found_ns = answered.time

    def _are_connected_long_enough(self, one: Datacenter, other: Datacenter, at_ns: int) -> bool:
        """Return whether two datacenters have been connected for long enough to require failover.

        They are connected while each has a majority of its servers running, and no link between their running
        nodes is cut. That must certainly have held for the `self.checker.acquainted` seconds before `at_ns`.
        """
        since_ns = at_ns - self.checker.acquainted * 1e9
        for condition in (*self.membership.known, *self.membership.find_transient_states(since_ns, at_ns)):
            if condition.begin_ns <= at_ns and condition.end_ns >= since_ns:
                running = frozenset(condition.list_running_nodes((*one.nodes, *other.nodes)))
                cut = any(link[0] in running and link[1] in running for link in condition.cut)
                if (
                    cut
                    or condition.vague
                    or not (one.has_server_majority_in(running) and other.has_server_majority_in(running))
                ):
                    return False
        return True

    def check_response(
        self, request: Op, response: Op, period: StablePeriod, component: frozenset[str]
    ) -> None:
        """Check that a query returned running instances, and failed over only if its own datacenter had none.

        `request` and `response` are the query's invocation and completion. `component` has the nodes that the
        client's node could reach throughout `period`. That period must include the `bound`
        seconds before the query.
        """
        since_ns = request.time - self.checker.bound * 1e9
        of_it = [one for one in self.instances.values() if one.service == request.key]

        def is_running(one: ServiceInstance) -> bool | None:
            """Return whether the instance is running and reachable, or None if that is unknown or changed
            recently."""
            if one.is_on_possibly_replaced_node(self.membership, response.time):
                return None
            if one.node not in component or one.left_ns <= since_ns:
                return False
            if one.runs_ns <= since_ns and response.time <= one.leaves_ns:
                return True
            return False if one.begun.time > response.time else None

        own = next(
            name for name, one in self.checker.datacenters.items() if get_target_node(request) in one.nodes
        )
        datacenters = self.checker.datacenters
        there = {
            name: _is_any_instance_running(is_running, [one for one in of_it if one.node in datacenter.nodes])
            for name, datacenter in datacenters.items()
            if datacenter.has_server_majority_in(component)
            and (name == own or self._are_connected_long_enough(datacenters[own], datacenter, request.time))
        }
        datacenter, names = response.value
        for name in names:
            one = self.instances.get(name)
            if one is not None and is_running(one) is False:
                self._record_violation(
                    "gone", f"was sent to {name} at {one.node}, which is gone", request, response, one
                )
        home = there.pop(own, None)
        if home is None:
            return
        if home:
            self.at_home += 1
            known = [self.instances[name] for name in names if name in self.instances]
            strangers = [one for one in known if one.node not in datacenters[own].nodes]
            # the instances decide, whichever datacenter the response names
            if datacenter != own or strangers:
                to = strangers[0].node if datacenter == own else datacenter or "nowhere"
                text = f"was sent to {to}, though {own} has the service"
                self._record_violation("away", text, request, response, *strangers[:1])
        elif any(there.values()):
            self.elsewhere += 1
            self.after_a_loss += not all(
                one.has_server_majority_in(component) for one in datacenters.values()
            )
            if not names:
                others = " and ".join(name for name, has in there.items() if has)
                self._record_violation(
                    "missing", f"found nothing, though {others} has the service", request, response
                )

    def _record_violation(
        self, kind: str, description: str, request: Op, response: Op, *others: ServiceInstance
    ) -> None:
        if any(one.details["kind"] == kind for one in self.evidence):
            return  # one example of each kind is enough
        events = sorted({request.index, response.index, *(one.begun.index for one in others)})
        summary = f"At {response.time / 1e9:.3f} s {request.node} {description}."
        details: dict[str, Any] = {"kind": kind, "node": request.node}
        self.evidence.append(
            Evidence(kind=describe.slugify(kind), summary=summary, operations=events, details=details)
        )


def _is_any_instance_running(
    is_running: Callable[[ServiceInstance], bool | None], instances: Sequence[ServiceInstance]
) -> bool | None:
    """Return whether any of the instances is running, or None if that is unknown."""
    found = [is_running(one) for one in instances]
    return True if True in found else None if None in found else False
