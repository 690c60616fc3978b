"""Checks user events that spread by gossip: every agent delivers each event in time, and only once.

A `fire` operation fires an event from its node. Its value is the event's unique name. An `events` operation
returns the names of all events that its node has delivered, in delivery order.

Verifies
    that none of these errors occurs:
    - *lost*: an agent never delivers an event, although it was fully connected to the sender from `join`
      before the event until more than `spread` after it;
    - *late*: such an agent is seen to deliver the event only after `spread`;
    - *duplicated*: an agent delivers an event twice;
    - *unexpected*: an agent delivers an event that was never fired;
    - *forgotten*: an agent that has not restarted no longer lists an event that it delivered.

Does not verify
    the order of events, which gossip does not promise. Nor the spread through disturbed components, which an
    event may reach in part or through a later state exchange. A delivery that was not sampled in time makes
    the verdict unknown.

Algorithm and source
    An event infects the whole group in O(log n) rounds (SWIM, section 4.1; memberlist's retransmit limit). An
    agent that misses all copies needs one more push/pull exchange. The caller derives the bound from the
    protocol's parameters, and explains it in `formula`.

Complexity
    O(events x agents + samples x events).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

from splitbrain.checkers._common import describe
from splitbrain.checkers._common.describe import format_value_shortened
from splitbrain.checkers._common.findings import select_examples
from splitbrain.checkers._common.quantiles import compute_quantiles
from splitbrain.checkers._common.time_bounds import NEEDS_RUNNING_NODES, build_lateness_excuse_details
from splitbrain.checkers.membership._instances import get_target_node
from splitbrain.checkers.membership._membership import MembershipHistory, StablePeriod
from splitbrain.harness.history import History, Op
from splitbrain.harness.verdict import Evidence, Validity, Verdict, pick_most_severe_validity

EVIDENCE_MAX = 5
_TIMED_KINDS = ("late", "lost")


@dataclass(frozen=True, slots=True)
class UserEvents:
    """Checks that every user event reaches every connected agent once, within `spread` seconds.

    A user event is a message that a client asks an agent to broadcast through gossip.
    """

    spread: float
    formula: str = ""
    """An explanation of how the bound was derived, for the summary."""
    nodes: Sequence[str] = ()
    """All agents. By default, every node that received an operation."""
    join: float = 0.0
    """The seconds that a returning agent needs to rejoin. Events fired earlier need not reach it."""

    @property
    def name(self) -> str:
        return "rumours"

    def check(self, history: History) -> Verdict:
        fired, looks = _read_fired_events(history), _read_delivered_events_reports(history)
        bound = f"bound: {self.spread:g} s" + (f" ({self.formula})" if self.formula else "")
        if not fired or not looks:
            missing = "no event was fired" if not fired else "no agent was asked what it had delivered"
            return Verdict(
                checker=self.name, valid="unknown", summary=f"There is nothing to judge: {missing}; {bound}."
            )
        nodes = tuple(self.nodes) or tuple(
            sorted({look.node for look in looks} | {one.node for one in fired})
        )
        check = _UserEventCheck(self, MembershipHistory.from_history(history, nodes), fired, looks)
        check.check_reports_of_delivered_events()
        check.check_delivery_deadlines()
        doubts: list[Evidence] = []
        if check.unseen:
            reason = f"No client checked in time whether {check.unseen} deliveries were made"
            doubts.append(Evidence(kind="not-read", summary=reason))
        validities: list[Validity] = ["valid"]
        if check.evidence:
            validities.append("invalid")
            summary = check.evidence[0].summary.rstrip(".")
        elif doubts:
            validities.append("unknown")
            summary = doubts[0].summary
        elif not check.seconds:
            validities.append("unknown")
            summary = "There is nothing to judge: no event had undisturbed agents to spread to"
        else:
            summary = (
                "Events reached every connected agent, and none arrived twice. "
                f"The slowest of {len(check.seconds):,} deliveries was seen after {max(check.seconds):.3g} s"
            )
        valid = pick_most_severe_validity(validities)
        return Verdict(
            checker=self.name,
            valid=valid,
            summary=f"{summary}." if valid == "valid" else f"{summary}; {bound}.",
            evidence=select_examples(check.evidence, EVIDENCE_MAX),
            doubts=doubts,
            details={
                "events": len(fired),
                "looks": len(looks),
                "deliveries judged": len(check.seconds),
                "deliveries not checked in time": check.unseen,
                "spread seconds": compute_quantiles(check.seconds),
                "violations by kind": dict(Counter(str(one.details["kind"]) for one in check.evidence)),
                "spread seconds bound": self.spread,
                "formula": self.formula,
                **build_lateness_excuse_details(check.evidence, _TIMED_KINDS, NEEDS_RUNNING_NODES),
            },
        )


@dataclass(frozen=True, slots=True)
class _FiredEvent:
    """A user event that an agent fired, or may have fired."""

    name: Any
    node: str
    begin: Op
    end: Op | None
    """The successful completion of the `fire`, or None if it is indeterminate."""


@dataclass(frozen=True, slots=True)
class _DeliveredEventsReport:
    """The user events that one agent reported as delivered, when a client asked it."""

    node: str
    begin: Op
    end: Op
    names: Counter[Any]


def _read_fired_events(history: History) -> list[_FiredEvent]:
    found = []
    for invoke, completion in history.pairs():
        if invoke.f == "fire" and (completion is None or completion.type != "fail"):
            ok = completion is not None and completion.type == "ok"
            found.append(
                _FiredEvent(invoke.value, get_target_node(invoke), invoke, completion if ok else None)
            )
    return found


def _read_delivered_events_reports(history: History) -> list[_DeliveredEventsReport]:
    found = []
    for invoke, completion in history.pairs():
        if invoke.f == "events" and completion is not None and completion.type == "ok":
            if not isinstance(completion.value, list):
                raise ValueError(f"event {completion.index}: what was delivered must be a list of names")
            found.append(
                _DeliveredEventsReport(get_target_node(invoke), invoke, completion, Counter(completion.value))
            )
    return found


@dataclass(slots=True)
class _UserEventCheck:
    """One run of the `UserEvents` checker. It collects violations, and measures how long events took to be
    delivered."""

    checker: UserEvents
    membership: MembershipHistory
    fired: list[_FiredEvent]
    looks: list[_DeliveredEventsReport]
    evidence: list[Evidence] = field(default_factory=list)
    seconds: list[float] = field(default_factory=list)
    unseen: int = 0

    def check_reports_of_delivered_events(self) -> None:
        """Check each agent's lists of the user events that it has delivered.

        A list must have only events that a client fired, and none twice. It must also have every event of the
        agent's previous list, unless the agent may have restarted or left in between.
        """
        begun = {one.name: one for one in self.fired}
        last: dict[str, _DeliveredEventsReport] = {}
        reported: set[tuple[str, Any]] = set()
        for look in self.looks:
            for name, count in look.names.items():
                if (look.node, name) in reported:
                    continue
                if count > 1:
                    reported.add((look.node, name))
                    self._record_violation(
                        "duplicated", f"delivered {format_value_shortened(name)} {count} times", look
                    )
                one = begun.get(name)
                if one is None or one.begin.index > look.end.index:
                    reported.add((look.node, name))
                    self._record_violation(
                        "unexpected",
                        f"delivered {format_value_shortened(name)}, which no client had fired",
                        look,
                    )
            before = last.get(look.node)
            if before is None or before.end.index < look.begin.index:
                last[look.node] = look
            if before is None or before.end.index > look.begin.index:
                continue
            forgotten = [name for name in before.names if name not in look.names]
            if forgotten and self.membership.was_running_throughout(
                look.node, before.begin.time, look.end.time
            ):
                text = (
                    f"had delivered {format_value_shortened(forgotten[0])} at "
                    f"{_format_time(before.end)}, and no longer knows of it"
                )
                self._record_violation("forgotten", text, look, before.begin, before.end)

    def check_delivery_deadlines(self) -> None:
        """Check that every agent which was fully connected to an event's sender delivered the event in
        time."""
        stretches = list(self.membership.find_fully_connected_periods())
        by_node: dict[str, list[_DeliveredEventsReport]] = {}
        for look in self.looks:
            by_node.setdefault(look.node, []).append(look)
        for one in self.fired:
            if one.end is None:
                continue
            for stretch, component in stretches:
                joined_ns = stretch.begin_ns + (self.checker.join * 1e9 if stretch.begin_ns else 0)
                if one.node in component and joined_ns <= one.begin.time <= stretch.end_ns:
                    for node in sorted(component):
                        self._check_event_delivered_in_time(
                            one, one.end, node, stretch, by_node.get(node, [])
                        )

    def _check_event_delivered_in_time(
        self,
        fired_event: _FiredEvent,
        end: Op,
        node: str,
        period: StablePeriod,
        reports: list[_DeliveredEventsReport],
    ) -> None:
        due = end.time + int(self.checker.spread * 1e9)
        inside = [look for look in reports if look.end.time <= period.end_ns]
        # An event was delivered by the end of the first sample that lists it.
        first = next((look for look in inside if fired_event.name in look.names), None)
        missed = next((look for look in inside if look is first or look.begin.time >= due), None)
        if missed is first or missed is None:
            if first is not None and first.begin.time <= due:
                self.seconds.append(max(0, first.end.time - end.time) / 1e9)
            else:
                self.unseen += due <= period.end_ns
            return
        kind = "late" if any(fired_event.name in look.names for look in reports) else "lost"
        after = (missed.begin.time - end.time) / 1e9
        text = (
            f"had not delivered {format_value_shortened(fired_event.name)}, "
            f"which {fired_event.node} had fired by {_format_time(end)}, {after:.1f} s "
            f"before, although the two had been connected without a fault"
        )
        self._record_violation(kind, text, missed, fired_event.begin, end)

    def _record_violation(self, kind: str, problem: str, report: _DeliveredEventsReport, *others: Op) -> None:
        events = sorted({op.index for op in (report.begin, report.end, *others)})
        details: dict[str, Any] = {"kind": kind, "node": report.node}
        summary = f"At {_format_time(report.end)} {report.node} {problem}."
        self.evidence.append(
            Evidence(kind=describe.slugify(kind), summary=summary, operations=events, details=details)
        )


def _format_time(op: Op) -> str:
    return f"{op.time / 1e9:.3f} s"
