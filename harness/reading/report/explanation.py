"""Explains a failed run in a few sentences: its worst event, the faults around it, and what it hit.

"A fault around n2" involved n2, but hit another node. "n3 served again" means that an operation sent to it
succeeded after its restart. "First anomaly" heads operations that contradict each other, of which any could
be the wrong one. "Unserved requests" heads an outage that outlasted its deadline, in which no single request
is wrong.

Rules
-----
1. The sentences state what happened in which order. They never name a cause.
2. The faults are those that `key_faults` chooses. If none had touched the wrong event's node, they say so.
3. An operation goes "via" the node of its client, which may only have forwarded it (`involved_nodes`).
4. The failure in the headline comes first, even if a lesser one showed earlier.
5. Only an event that is wrong in itself is called wrong. A write that is lost later is not.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

from splitbrain.harness.faults.wording import format_nodes
from splitbrain.harness.history import Op
from splitbrain.harness.reading.report import call_diagram, involved_nodes, leader_sentences, operation_table
from splitbrain.harness.reading.report.account import RunAccount
from splitbrain.harness.reading.report.fault_spans import FaultSpan
from splitbrain.harness.reading.report.findings import (
    ANOMALY,
    FAILED_CHECK,
    WRONG_EVENT,
    Finding,
    locate_failures,
)
from splitbrain.harness.reading.report.formatting import format_duration, format_seconds, format_value
from splitbrain.harness.reading.report.key_faults import choose_key_faults
from splitbrain.harness.reading.report.leaders import DEPOSED, LEADER, RIVAL
from splitbrain.harness.reading.report.run_files import StoredRun
from splitbrain.harness.records.system_files import is_system_file

GROUPS_MAX = 12
"""The number of groups of affected operations that the report lists."""
_CLIENT_ACTIONS = ("compact",)
"""The operator actions that workloads run as client operations."""


@dataclass(frozen=True, slots=True)
class AffectedOperationGroup:
    """A group of operations that one failure affected, such as lost writes, and that share their context.

    The operations of a group completed on the same node, under the same role, leader and faults.
    """

    node: str
    role: str
    count: int
    first: float
    last: float
    faults: str
    """The faults on the node at that time, or else its last and its next one."""
    leader: str = ""
    """The leader at that time, if it is known."""


@dataclass(frozen=True, slots=True)
class Explanation:
    """An account of one failure: what happened, and the nodes' roles and faults at that time."""

    finding: Finding
    title: str
    context: list[str]
    """The sentences about roles, faults and operator actions."""
    summary: str
    """The sentence about the affected operations, or "" if there is only one."""
    groups: list[AffectedOperationGroup]
    """The largest groups, in the order of time."""
    omitted: int
    """The number of affected operations in the other groups."""
    involved: Sequence[involved_nodes.InvolvedNode] = ()
    """The client's node, the leader and the fault's victim, if the cluster has several nodes."""
    operations: Sequence[operation_table.OperationRow] = ()
    omitted_operations: int = 0
    calls: call_diagram.CallDiagram | None = None

    @property
    def sentences(self) -> list[str]:
        rest = [" ".join(map(str, self.involved)), *self.context, self.summary]
        return [f"{self.title}: {self.finding.text}", *filter(None, rest)]


def list_findings(run: StoredRun) -> list[Finding]:
    """Return the run's first failure and its most serious one, which may be the same."""
    if run.history is None or (results := run.subject) is None:
        return []
    return locate_failures(run.history, results, run.steps, is_routed=run.leadership.has_routing_clients)


def build_explanations(account: RunAccount, findings: Sequence[Finding]) -> list[Explanation]:
    """Return an explanation for each of the run's `findings`, the most serious first."""
    if (run := account.run).history is None or not findings:
        return []
    narrator = _FindingExplainer(account)
    if all(one.title == FAILED_CHECK for one in findings):
        return [narrator.explain(one, one.title) for one in reversed(findings)]
    is_allowed = run.results is not None and run.results.outcome == "allowed"
    is_excused = is_allowed and findings[0].title == WRONG_EVENT
    titles = [(replace(findings[0], title=ANOMALY) if is_excused else findings[0]).heading]
    if len(findings) > 1:
        titles = [
            f"{rank} ({one.headline})" for rank, one in zip((*titles, "Most serious"), findings, strict=True)
        ]
    first, *rest = map(narrator.explain, reversed(findings), reversed(titles))
    return [first, *(_remove_text_already_shown(one, first) for one in rest)]


def _remove_text_already_shown(explanation: Explanation, earlier: Explanation) -> Explanation:
    if explanation.summary == earlier.summary:
        explanation = replace(explanation, summary="", groups=[], omitted=0)
    return replace(explanation, context=[one for one in explanation.context if one not in earlier.context])


class _FindingExplainer:
    """A builder of `Explanation`s. It describes the faults and the nodes' roles at the time of a failure."""

    def __init__(self, account: RunAccount) -> None:
        run = account.run
        assert run.history is not None
        self._history = run.history
        self._workload = run.test.workload if run.test is not None else ""
        self._has_peers = len(run.nodes) > 1
        self._faults = account.spans
        self._roles = account.leaders
        self._leadership = run.leadership
        self._logs = account.complete_logs
        self._calls = run.calls
        self._is_application = run.test is not None and not run.test.roles.has_majority
        self._has_leaders = not is_system_file(run.system) or bool(self._roles.steps or self._roles.periods)

    def explain(self, finding: Finding, title: str) -> Explanation:
        nearby = choose_key_faults(self._faults, finding, (), None).spans
        nearby.sort(key=lambda one: (one.is_ambient, one.compute_distance_seconds(finding.at)))
        announced = leader_sentences.format_announced_leaders(
            self._leadership, self._workload, self._logs, finding.at
        )
        involved = self._list_involved_nodes(finding, nearby, announced)
        earlier = [one for one in self._faults if one.requested <= finding.detected_at]
        rows, omitted_rows = operation_table.list_rows(self._history, finding)
        calls = [one for one in self._calls if one.sent <= finding.detected_at]
        if hit := call_diagram.find_nearest_faulted_call(calls, rows):
            nearby = [one for one in nearby if not one.is_at_request]
        context = [
            *([call_diagram.describe_faulted_call(hit, calls, rows)] if hit else []),
            *(() if involved else self._describe_roles(finding, announced)),
            *leader_sentences.describe_reused_term(self._roles, earlier, finding.at),
            *self._describe_faults(finding, nearby),
            *self._describe_leader_at_loss(finding),
            *self._describe_client_action(finding.at),
        ]
        groups = self._group_operations(finding.affected) if len(finding.affected) > 1 else []
        largest = sorted(groups, key=lambda group: -group.count)
        by = "for clients on" if self._leadership.has_routing_clients else "via"
        return Explanation(
            finding,
            title,
            context,
            _summarize_affected_operations(finding, groups, by) if groups else "",
            sorted(largest[:GROUPS_MAX], key=lambda group: group.first),
            sum(group.count for group in largest[GROUPS_MAX:]),
            involved,
            rows,
            omitted_rows,
            # A fault on a call is marked at its arrow.
            call_diagram.lay_out_diagram(calls, rows, [one for one in self._faults if not one.is_at_request]),
        )

    def _list_involved_nodes(
        self, finding: Finding, nearby: Sequence[FaultSpan], announced: str
    ) -> list[involved_nodes.InvolvedNode]:
        # The finding names an application's service, and no other replica acts for it.
        if not (finding.client_node and self._has_peers) or self._is_application:
            return []
        return [
            involved_nodes.describe_contacted_node(finding, self._roles, self._leadership),
            *[involved_nodes.describe_leader(finding, self._roles, self._leadership, announced)]
            * self._has_leaders,
            *map(involved_nodes.describe_victims, nearby[:1]),
        ]

    def _describe_roles(self, finding: Finding, announced: str) -> Iterator[str]:
        if len(finding.nodes) == 1 and (role := self._roles.find_role(node := finding.nodes[0], finding.at)):
            leader = self._roles.find_leader(node, finding.at)
            other = "" if leader in (None, node) else f", and {leader} was the leader"
            yield f"At {format_seconds(finding.at)}, {node} was {role}{other}."
        if announced:
            yield f"The last node to become the {self._leadership.title}: {announced}."

    def _describe_faults(self, finding: Finding, spans: Sequence[FaultSpan]) -> Iterator[str]:
        at, where = finding.at, format_nodes(finding.nodes)
        for span in spans:
            state = "Earlier" if span.end < at else "In effect" if span.begin <= at else "Afterwards"
            # A fault that cuts off another node touches this one too, but is not a fault "on" it.
            place = f" {'around' if span.hit_nodes.isdisjoint(finding.nodes) else 'on'} {where}"
            place = " elsewhere" if span.nodes.isdisjoint(finding.nodes) else place
            title = "Starting" if span.requested <= at < span.begin else state
            yield f"{title}{place * bool(where)}: {self._describe_span(span, at)}."
            if finding.began is not None and finding.began < span.begin and span.end < at:
                yield f"The operation spanned the fault that began at {format_seconds(span.begin)}."
            yield from filter(
                None, [span.mechanism, leader_sentences.describe_succession(self._roles, span, at)]
            )
        earlier = [one for one in self._faults if one.requested <= at]
        if not self._faults:
            yield "No fault took effect in this run."
        elif all(where and one.nodes.isdisjoint(finding.nodes) for one in earlier):
            yield f"No fault had touched {where or 'any node'} by {format_seconds(at)}."

    def _describe_leader_at_loss(self, finding: Finding) -> Iterator[str]:
        if finding.is_loss and self._has_peers:
            at, title = finding.detected_at, self._leadership.title
            if leader := self._roles.find_leader(finding.client_node, at):
                yield f"When it was found missing, at {format_seconds(at)}, {leader} was the {title}."

    def _describe_client_action(self, at: float) -> Iterator[str]:
        requests = (
            begun
            for begun, ended in (self._history.pairs() if {*_CLIENT_ACTIONS} & {*self._history.fs} else ())
            if begun.f in _CLIENT_ACTIONS
            and begun.time / 1e9 <= at
            and (ended is None or ended.type != "fail")
        )
        if last := max(requests, key=lambda op: op.index, default=None):
            yield (
                f"The last operator action of a client: “{last.f} {format_value(last.value)}”, sent to "
                f"{last.node} at {format_seconds(last.time / 1e9)}, "
                f"{format_duration(at - last.time / 1e9)} earlier."
            )

    def _describe_span(self, span: FaultSpan, at: float) -> str:
        event = f"the event at {format_seconds(at)}"
        if span.requested <= at < span.begin:
            order = f"was requested {format_duration(at - span.requested)} before {event}, "
            order += "and may already have taken effect"
        elif span.begin > at:
            order = f"began {format_duration(span.begin - at)} after {event}"
        elif span.end < at:
            order = f"ended {format_duration(at - span.end)} before {event}"
        else:
            order = f"began {format_duration(at - span.begin)} before {event}"
        role = LEADER if span.has_hit_leader else self._roles.find_role(span.victim or "", span.requested)
        later_role = self._roles.find_role(span.victim or "", min(span.end, at)) if at >= span.begin else ""
        if role == LEADER and later_role not in ("", LEADER, RIVAL):
            role += ", and was deposed meanwhile"
        victim = f" ({span.victim} was {role})" if role else ""
        end = "the end" if math.isinf(span.end) else format_seconds(span.end)
        return f"{span.text}{victim}, from {format_seconds(span.begin)} to {end}, which {order}"

    def _group_operations(self, operations: Sequence[Op]) -> list[AffectedOperationGroup]:
        times: defaultdict[tuple[str, str, str, str], list[float]] = defaultdict(list)
        for op in operations:
            node, at = op.node or "", op.time / 1e9
            role, faults = self._describe_role_since_fault(node, at), self._describe_faults_on_node(node, at)
            times[node, role, faults, self._roles.find_leader(node, at) or ""].append(at)
        return [
            AffectedOperationGroup(
                node or "an unknown node", role, len(found), found[0], found[-1], faults, leader
            )
            for (node, role, faults, leader), found in times.items()
        ]

    def _describe_faults_on_node(self, node: str, at: float) -> str:
        faults = [one for one in self._faults if node in one.nodes]
        if active := [one for one in faults if one.begin <= at <= one.end]:
            return "; ".join(f"{one.text}, since {format_seconds(one.begin)}" for one in active)
        last = [
            f"last: {one.text} until {format_seconds(one.end)}"
            for one in _select_most_recent_spans([one for one in faults if one.end < at], at)
        ]
        later = [f"next: {one.text}, from {format_seconds(one.begin)}" for one in faults if one.end >= at]
        return "; ".join([*last, *later[:1]]) or "none"

    def _describe_role_since_fault(self, node: str, at: float) -> str:
        """Return the node's role, and say so if it was the leader until its most recent fault."""
        role = self._roles.find_role(node, at)
        recent = _select_most_recent_spans([one for one in self._faults if node in one.nodes], at)
        if role not in ("", LEADER, DEPOSED) and any(
            lead.node == node for one in recent for lead in one.leaders
        ):
            return f"{role} that led before the fault"
        return role


def _select_most_recent_spans(spans: Sequence[FaultSpan], at: float) -> list[FaultSpan]:
    """Return the spans that are active at the time `at`, the newest first.

    If none is active, return a list with the span that ended most recently before `at`, or an empty list.
    """
    active = [one for one in reversed(spans) if one.is_active(at)]
    return active or sorted((one for one in spans if one.end < at), key=lambda one: one.end)[-1:]


def _summarize_affected_operations(
    finding: Finding, groups: Sequence[AffectedOperationGroup], by: str
) -> str:
    """Return a sentence such as "All 32 lost writes were acknowledged via n2 (the leader), between ..."."""
    by_node: defaultdict[str, list[AffectedOperationGroup]] = defaultdict(list)
    for group in groups:
        by_node[group.node].append(group)
    total = len(finding.affected)
    what = finding.affected_phrase
    period = (
        f"between {format_seconds(min(one.first for one in groups))} "
        f"and {format_seconds(max(one.last for one in groups))}"
    )
    leader = groups[0].leader
    is_common = leader and all(one.leader == leader for one in groups) and [*by_node] != [leader]
    led = f" Each time, {leader} was the leader." if is_common else ""
    if len(by_node) == 1:
        roles = list(dict.fromkeys(one.role or "in an unknown role" for one in groups))
        role = f" ({', then '.join(roles)})" if any(one.role for one in groups) else ""
        return (
            f"{'Both' if total == 2 else f'All {total:,}'} {what} {by} {groups[0].node}{role}, {period}.{led}"
        )
    counts = sorted(
        ((sum(one.count for one in some), node) for node, some in by_node.items()), key=lambda one: -one[0]
    )
    shares = ", ".join(f"{count:,} {by} {node}" for count, node in counts[:5]) + ", …" * (len(counts) > 5)
    return f"The {total:,} {what} {period}: {shares}.{led}"
