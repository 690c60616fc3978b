"""Whether clients find the services that run, and no others.

An operation `register` has an instance's name as its value, unique in the history, and the service as its
key; the instance runs at the operation's node from then on. `deregister` ends that. `discover` is answered
with the names of all instances of a service that are well, perhaps after it has waited for a change.

Verifies
    of every look that began when nothing had changed for `bound` seconds, neither among the agents that reach
    the one that was asked nor with the instance:
    - *missing*: an instance that runs at one of these agents is found;
    - *stale*: one that was deregistered is not, nor
    - *dead*: one whose agent is dead, paused or cut off from all of them;
    and of every look, that it finds nothing that nobody had registered (*unexpected*).
Does not verify
    what is found sooner; instances whose agents may have been replaced or moved since, disks and all;
    addresses, ports and tags; where answers may be stale, those given while a server is out of reach.
Crashed operations
    An instance whose registration crashed may run or not, and so may one whose deregistration did.
Algorithm and source
    The ground truth is that of the gossip checkers (`_membership`). The bound follows from those of
    failure detection and convergence, and from how often agents compare what they have with the catalog
    (Consul: agent/ae).
Complexity
    O(looks x instances of a service).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

from splitbrain.checkers._common import describe
from splitbrain.checkers.membership._instances import Instance, instances, node_of
from splitbrain.checkers.membership._membership import Membership, Stretch
from splitbrain.harness.history import History, Op
from splitbrain.harness.verdict import Evidence, Validity, Verdict, worst

EVIDENCE_MAX = 5


@dataclass(frozen=True, slots=True)
class Discovery:
    """The checker. `bound`: seconds without a change after which clients find what there is."""

    bound: float
    nodes: Sequence[str] = ()
    """Every agent; by default, every node that was asked."""
    servers: Sequence[str] = ()
    """Given if answers may be stale: a look is judged only where all of these are within reach. A majority
    is not enough, because the system may have removed some of them from its configuration."""

    @property
    def name(self) -> str:
        return "discovery"

    def check(self, history: History) -> Verdict:
        ran, looks = instances(history), _looks(history)
        nodes = tuple(self.nodes) or tuple(
            sorted({one.node for one in ran.values()} | {look.node for look in looks})
        )
        check = _Check(self.bound, Membership.of(history, nodes), ran, looks)
        check.unexpected()
        for stretch, component in check.membership.undisturbed():
            if component.issuperset(self.servers):
                check.settled(stretch, component)
        validities: list[Validity] = ["valid"]
        if check.evidence:
            validities.append("invalid")
            summary = check.evidence[0].summary.rstrip(".")
        elif not check.judged:
            validities.append("unknown")
            summary = "There is nothing to judge: nobody looked for a service after a time without changes"
        else:
            summary = f"{check.judged} times clients correctly saw an instance as present or absent"
            if check.vanished:
                summary += f"; instances of dead agents disappeared within {max(check.vanished):.1f} s"
        return Verdict(
            checker=self.name,
            valid=worst(validities),
            summary=f"{summary}; bound: {self.bound:g} s.",
            evidence=check.evidence[:EVIDENCE_MAX],
            details={
                "instances": len(ran),
                "looks": len(looks),
                "judged": check.judged,
                "seconds until those of dead agents were gone": sorted(
                    round(seconds, 3) for seconds in check.vanished
                ),
                "violations by kind": dict(Counter(str(one.details["kind"]) for one in check.evidence)),
                "seconds bound": self.bound,
            },
        )


@dataclass(frozen=True, slots=True)
class _Look:
    node: str
    service: int | str | None
    begin: Op
    end: Op
    found: frozenset[Any]


def _looks(history: History) -> list[_Look]:
    return [
        _Look(node_of(invoke), invoke.key, invoke, completion, frozenset(completion.value))
        for invoke, completion in history.pairs()
        if invoke.f == "discover" and completion is not None and completion.type == "ok"
    ]


@dataclass(slots=True)
class _Check:
    """One check: what was found wrongly, and how fast the rest was."""

    bound: float
    membership: Membership
    instances: dict[Any, Instance]
    looks: list[_Look]
    judged: int = 0
    vanished: list[float] = field(default_factory=list)
    evidence: list[Evidence] = field(default_factory=list)
    told: set[tuple[str, Any]] = field(default_factory=set)

    def unexpected(self) -> None:
        for look in self.looks:
            for name in sorted(look.found - self.instances.keys(), key=str):
                self._found("unexpected", name, f"found {_text(name)}, which nobody had registered", look)

    def settled(self, stretch: Stretch, component: frozenset[str]) -> None:
        """Judge what these agents were asked once nothing had changed among them for long enough."""
        bound_ns = self.bound * 1e9
        inside = [
            look
            for look in self.looks
            if look.node in component
            and look.begin.time >= stretch.begin_ns
            and look.end.time <= stretch.end_ns
        ]
        for one in self.instances.values():
            there = one.node in component
            last_ns = 0.0
            for look in inside:
                if look.service != one.service:
                    continue
                found = one.name in look.found
                if found and not there:
                    last_ns = look.end.time - stretch.begin_ns
                since_ns = look.begin.time - bound_ns
                if since_ns < stretch.begin_ns:
                    continue
                if one.may_have_moved(self.membership, look.end.time):
                    continue
                if there and one.runs_ns <= since_ns and look.end.time <= one.leaves_ns:
                    self.judged += 1
                    if not found:
                        said = f"did not find {_text(one.name)}, which runs at {one.node}"
                        self._found("missing", one.name, said, look, one.begun)
                elif not there or one.left_ns <= since_ns:
                    self.judged += 1
                    if found:
                        why = "had been deregistered" if there else f"ran at {one.node}, out of reach"
                        said = f"still found {_text(one.name)}, which {why}"
                        self._found("stale" if there else "dead", one.name, said, look, one.begun)
            if last_ns:
                self.vanished.append(last_ns / 1e9)

    def _found(self, kind: str, name: Any, said: str, look: _Look, *others: Op) -> None:
        if (kind, name) in self.told:
            return
        self.told.add((kind, name))
        events = sorted({op.index for op in (look.begin, look.end, *others)})
        summary = f"At {look.end.time / 1e9:.3f} s {look.node} {said}."
        details: dict[str, Any] = {"kind": kind, "node": look.node}
        self.evidence.append(
            Evidence(kind=describe.slug(kind), summary=summary, operations=events, details=details)
        )


def _text(name: Any) -> str:
    return describe.value_text(name)
