"""Whether a service that a datacenter has lost is found in another one, and at home again once it is back.

An operation `nearest` asks for a service, its key. It is answered with [datacenter, names of instances]: the
asker's own datacenter if that has any that are well, else another one that has; ["", []] if none has.
`register` and `deregister` are those of `discovery`.

Verifies
    of every answer that was asked for when nothing had changed for `bound` seconds, neither among the agents
    that reach the one that was asked nor with any instance of the service:
    - *away*: it is not from elsewhere, if an instance runs at home;
    - *missing*: it is not empty, if one runs in another datacenter that has been within reach for
      `acquainted` seconds;
    - *gone*: it names none that was deregistered, or whose agent is out of reach;
    and of every answer that it names nothing that nobody had registered (*unexpected*).
    How long anybody had to do without the service at most is told, and not judged.
Does not verify
    which of several other datacenters is taken: that is a matter of distances, and of `coordinates`.
Crashed operations
    An instance whose registration crashed may run or not, and so may one whose deregistration did, or whose
    agent may have been replaced: answers that depend on one are not judged.
Algorithm and source
    The ground truth is that of `discovery`. A datacenter is within reach if a majority of its servers is.
    (Consul: agent/consul/prepared_query_endpoint.go, queryFailover.)
Complexity
    O(answers x instances of a service).
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any

from splitbrain.checkers._common import describe
from splitbrain.checkers.membership._instances import Instance, instances, node_of
from splitbrain.checkers.membership._membership import Membership, Stretch
from splitbrain.harness.history import History, Op
from splitbrain.harness.verdict import Evidence, Validity, Verdict, worst

EVIDENCE_MAX = 5


@dataclass(frozen=True, slots=True)
class Datacenter:
    nodes: tuple[str, ...]
    servers: int
    """How many of them: the first ones."""

    def is_reached(self, component: frozenset[str]) -> bool:
        there = sum(node in component for node in self.nodes[: self.servers])
        return 2 * there > self.servers


@dataclass(frozen=True, slots=True)
class Failover:
    """The checker. `bound`: seconds without a change after which answers have to be right. `acquainted`:
    seconds after which datacenters that were cut off from each other have to know each other again."""

    bound: float
    acquainted: float
    datacenters: dict[str, Datacenter]

    @property
    def name(self) -> str:
        return "failover"

    def check(self, history: History) -> Verdict:
        nodes = [node for one in self.datacenters.values() for node in one.nodes]
        check = _Check(self, Membership.of(history, nodes), instances(history))
        answers = [
            (invoke, completion)
            for invoke, completion in history.pairs()
            if invoke.f == "nearest" and completion is not None and completion.type == "ok"
        ]
        for asked, answered in answers:
            check.unexpected(asked, answered)
        for stretch, component in check.membership.undisturbed():
            check.outages(answers, stretch, component)
            for asked, answered in answers:
                settled = asked.time - stretch.begin_ns >= self.bound * 1e9
                if settled and answered.time <= stretch.end_ns and node_of(asked) in component:
                    check.settled(asked, answered, stretch, component)
        validities: list[Validity] = ["valid"]
        if check.evidence:
            validities.append("invalid")
            summary = check.evidence[0].summary.rstrip(".")
        elif not (check.at_home or check.elsewhere):
            validities.append("unknown")
            summary = "There is nothing to judge: nobody asked after a quiet time"
        else:
            summary = (
                f"In running datacenters, the longest service outage was {check.without:.1f} s. "
                f"{check.at_home:,} answers correctly came from the local datacenter and "
                f"{check.elsewhere:,} from another; {check.after_a_loss:,} of them after a datacenter was "
                "lost"
            )
        return Verdict(
            checker=self.name,
            valid=worst(validities),
            summary=f"{summary}; bound: {self.bound:g} s.",
            evidence=check.evidence[:EVIDENCE_MAX],
            details={
                "answers": len(answers),
                "judged at home": check.at_home,
                "judged elsewhere": check.elsewhere,
                "judged after the loss of a datacenter": check.after_a_loss,
                "seconds without the service": round(check.without, 3),
                "seconds bound": self.bound,
            },
        )


@dataclass(slots=True)
class _Check:
    checker: Failover
    membership: Membership
    instances: dict[Any, Instance]
    at_home: int = 0
    elsewhere: int = 0
    after_a_loss: int = 0
    """Of those from elsewhere."""
    without: float = 0.0
    """Seconds that a datacenter's clients were without the service, at most."""
    evidence: list[Evidence] = field(default_factory=list)

    def unexpected(self, asked: Op, answered: Op) -> None:
        for name in answered.value[1]:
            if name not in self.instances:
                self._found(
                    "unexpected", f"was sent to {name}, which no client had registered", asked, answered
                )

    def outages(self, answers: Sequence[tuple[Op, Op]], stretch: Stretch, component: frozenset[str]) -> None:
        """How long the clients of each datacenter that ran found nothing, from the stretch's beginning on."""
        for datacenter in self.checker.datacenters.values():
            if datacenter.is_reached(component):
                found_ns = stretch.begin_ns
                for asked, answered in answers:
                    inside = stretch.begin_ns <= answered.time <= stretch.end_ns
                    if inside and answered.value[1] and asked.node in datacenter.nodes:
                        self.without = max(self.without, (answered.time - found_ns) / 1e9)
                        found_ns = answered.time

    def _acquainted(self, one: Datacenter, other: Datacenter, at_ns: int) -> bool:
        """Whether both have run for long enough by then with all links between them."""
        since_ns = at_ns - self.checker.acquainted * 1e9
        for condition in self.membership.known:
            if condition.begin_ns <= at_ns and condition.end_ns >= since_ns:
                running = frozenset(condition.running((*one.nodes, *other.nodes)))
                cut = any(link[0] in running and link[1] in running for link in condition.cut)
                if cut or condition.vague or not (one.is_reached(running) and other.is_reached(running)):
                    return False
        return True

    def settled(self, asked: Op, answered: Op, stretch: Stretch, component: frozenset[str]) -> None:
        """Judge an answer before which nothing had changed among these agents for long enough."""
        since_ns = asked.time - self.checker.bound * 1e9
        of_it = [one for one in self.instances.values() if one.service == asked.key]

        def runs(one: Instance) -> bool | None:
            """None: nobody knows, or it has changed too lately."""
            if one.may_have_moved(self.membership, answered.time):
                return None
            if one.node not in component or one.left_ns <= since_ns:
                return False
            if one.runs_ns <= since_ns and answered.time <= one.leaves_ns:
                return True
            return False if one.begun.time > answered.time else None

        own = next(name for name, one in self.checker.datacenters.items() if node_of(asked) in one.nodes)
        datacenters = self.checker.datacenters
        there = {
            name: _any(runs, [one for one in of_it if one.node in datacenter.nodes])
            for name, datacenter in datacenters.items()
            if datacenter.is_reached(component)
            and (name == own or self._acquainted(datacenters[own], datacenter, asked.time))
        }
        datacenter, names = answered.value
        for name in names:
            one = self.instances.get(name)
            if one is not None and runs(one) is False:
                self._found("gone", f"was sent to {name} at {one.node}, which is gone", asked, answered, one)
        home = there.pop(own, None)
        if home is None:
            return
        if home:
            self.at_home += 1
            known = [self.instances[name] for name in names if name in self.instances]
            strangers = [one for one in known if one.node not in datacenters[own].nodes]
            if datacenter != own or strangers:  # whatever it says of itself
                to = strangers[0].node if datacenter == own else datacenter or "nowhere"
                said = f"was sent to {to}, though {own} has the service"
                self._found("away", said, asked, answered, *strangers[:1])
        elif any(there.values()):
            self.elsewhere += 1
            self.after_a_loss += not all(one.is_reached(component) for one in datacenters.values())
            if not names:
                others = " and ".join(name for name, has in there.items() if has)
                self._found("missing", f"found nothing, though {others} has the service", asked, answered)

    def _found(self, kind: str, said: str, asked: Op, answered: Op, *others: Instance) -> None:
        if any(one.details["kind"] == kind for one in self.evidence):
            return  # one of each tells enough
        events = sorted({asked.index, answered.index, *(one.begun.index for one in others)})
        summary = f"At {answered.time / 1e9:.3f} s {asked.node} {said}."
        details: dict[str, Any] = {"kind": kind, "node": asked.node}
        self.evidence.append(
            Evidence(kind=describe.slug(kind), summary=summary, operations=events, details=details)
        )


def _any(runs: Callable[[Instance], bool | None], those: Sequence[Instance]) -> bool | None:
    """Whether one of them runs; None if nobody knows."""
    found = [runs(one) for one in those]
    return True if True in found else None if None in found else False
