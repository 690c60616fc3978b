"""Explains a failed run in a few sentences: its worst event, the faults around it, and what it hit.

"A fault around n2" involved n2, but hit another node. "n3 served again" means that an operation sent to it
succeeded after its restart. "First anomaly" heads operations that contradict each other, of which any could
be the wrong one. "Unserved requests" heads an outage that outlasted its deadline, in which no single request
is wrong.

Rules
-----
1. The sentences state what happened in which order. They never name a cause.
2. The faults nearest in time come first. If none had touched the node of the wrong event, they say so.
3. An operation goes "via" the node of its client, which may only have forwarded it (`involved_nodes`).
4. The failure in the headline comes first, even if a lesser one showed earlier.
5. Only an event that is wrong in itself is called wrong. A write that is lost later is not.
6. A long fault does not hide the short ones that it spans.
7. A recent fault does not hide earlier ones that may have changed the node's disk.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

from splitbrain.harness.faults.wording import format_nodes
from splitbrain.harness.history import Op
from splitbrain.harness.records.system_files import is_system_file
from splitbrain.harness.report import call_diagram, involved_nodes, leader_sentences, operation_table
from splitbrain.harness.report.account import RunAccount
from splitbrain.harness.report.fault_spans import FaultSpan, select_background
from splitbrain.harness.report.findings import ANOMALY, FAILED_CHECK, WRONG_EVENT, Finding, locate_failures
from splitbrain.harness.report.formatting import format_duration, format_seconds, format_value
from splitbrain.harness.report.leaders import DEPOSED, LEADER
from splitbrain.harness.report.run_files import StoredRun

GROUPS_MAX = 12
"""The number of groups of affected operations that the report lists."""
_FAULTS_MAX = 3
"""The number of faults that one sentence names."""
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


class _FaultGroup(NamedTuple):
    """The faults that one sentence names, and their distance from the failure."""

    distance_seconds: float
    title: str
    spans: Sequence[FaultSpan]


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
    titles = [ANOMALY if is_allowed and findings[0].title == WRONG_EVENT else findings[0].title]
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
        run, spans = account.run, account.spans
        assert run.history is not None
        self._history = run.history
        self._workload = run.test.workload if run.test is not None else ""
        self._has_peers = len(run.nodes) > 1
        faults = [span for span in spans if not span.is_action]
        self._background = select_background(faults)
        self._faults = [span for span in faults if span not in self._background]
        self._actions = [span for span in spans if span.is_action]
        self._roles = account.leaders
        self._leadership = run.leadership
        self._logs = account.complete_logs
        self._calls = run.calls
        self._is_application = run.test is not None and not run.test.roles.has_majority
        self._has_leaders = not is_system_file(run.system) or bool(self._roles.steps or self._roles.periods)

    def explain(self, finding: Finding, title: str) -> Explanation:
        faults = self._select_most_recent_faults(finding)
        nearby = self._group_faults(finding, faults)
        announced = leader_sentences.format_announced_leaders(
            self._leadership, self._workload, self._logs, finding.at
        )
        involved = self._list_involved_nodes(finding, nearby, announced)
        earlier = [one for one in self._faults if one.requested <= finding.detected_at]
        rows, omitted_rows = operation_table.list_rows(self._history, finding)
        calls = [one for one in self._calls if one.sent <= finding.detected_at]
        if hit := call_diagram.find_nearest_faulted_call(calls, rows):
            nearby = [group for group in nearby if not all(one.is_at_request for one in group.spans)]
        context = [
            *([call_diagram.describe_faulted_call(hit, calls, rows)] if hit else []),
            *(() if involved else self._describe_roles(finding, announced)),
            *leader_sentences.describe_reused_term(self._roles, earlier, finding.at),
            *self._describe_faults(finding, nearby, is_touched=bool(faults)),
            *self._describe_leader_at_loss(finding),
            *self._describe_operator_actions(finding, faults),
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
        self, finding: Finding, nearby: Sequence[_FaultGroup], announced: str
    ) -> list[involved_nodes.InvolvedNode]:
        # The finding names an application's service, and no other replica acts for it.
        if not (finding.client_node and self._has_peers) or self._is_application:
            return []
        # The faults between a write and its loss come first, although another may be nearer to the write.
        reach = nearby[0].spans[0].compute_distance_seconds(finding.at) if nearby else 0.0
        nearest = [span for one in nearby if one.distance_seconds <= reach for span in one.spans]
        return [
            involved_nodes.describe_contacted_node(finding, self._roles, self._leadership),
            *[involved_nodes.describe_leader(finding, self._roles, self._leadership, announced)]
            * self._has_leaders,
            *([involved_nodes.describe_victims(nearest)] if nearest else []),
        ]

    def _describe_roles(self, finding: Finding, announced: str) -> Iterator[str]:
        if len(finding.nodes) == 1 and (role := self._roles.find_role(node := finding.nodes[0], finding.at)):
            leader = self._roles.find_leader(node, finding.at)
            other = "" if leader in (None, node) else f", and {leader} was the leader"
            yield f"At {format_seconds(finding.at)}, {node} was {role}{other}."
        if announced:
            yield f"The last node to become the {self._leadership.title}: {announced}."

    def _select_most_recent_faults(self, finding: Finding) -> list[FaultSpan]:
        """Return the faults that were active on the finding's nodes at the time of the finding.

        If none was active, return only the fault on those nodes that had ended most recently, if any.
        """
        return _select_most_recent_spans(
            [one for one in self._faults if _is_fault_relevant_to_finding(one, finding)], finding.at
        )

    def _group_faults(self, finding: Finding, faults_on_nodes: Sequence[FaultSpan]) -> list[_FaultGroup]:
        """Return the faults on the finding's nodes, on the leader and elsewhere, the nearest first."""
        at, where = finding.at, format_nodes(finding.nodes) or "the cluster"
        groups: list[_FaultGroup] = []

        def add_group(
            spans: Sequence[FaultSpan], place: str, if_inactive: str = "The last fault before it"
        ) -> None:
            if spans:
                state = "In effect" if any(one.begin <= at for one in spans) else "Starting"
                title = f"{state if spans[0].is_active(at) else if_inactive} {place}"
                groups.append(_FaultGroup(spans[0].compute_distance_seconds(at), title, spans))

        def is_around(span: FaultSpan) -> bool:
            # A fault that cuts off another node touches this one too, but is not a fault "on" it.
            return bool(finding.nodes) and span.hit_nodes.isdisjoint(finding.nodes)

        add_group([one for one in faults_on_nodes if not is_around(one)], f"on {where}")
        add_group([one for one in faults_on_nodes if is_around(one)], f"around {where}")
        # A fault that has just ended may matter more than an older one that still lasts.
        ended = [one for one in self._faults if one.end < at and _is_fault_relevant_to_finding(one, finding)]
        for last in _select_most_recent_spans([one for one in ended if not is_around(one)], at):
            if all(one.is_active(at) and one.begin < last.end for one in faults_on_nodes):
                add_group([last], f"on {where}", "The last fault that had ended")
        if (later := self._select_faults_in_window(finding)) and finding.is_loss:
            groups.append(_FaultGroup(0.0, "Before it was found missing", later))  # the loss may be as late
        else:
            direct = [one for one in later if not is_around(one)]
            add_group(direct or later, f"{'on' if direct else 'around'} {where}", "Afterwards")
        may_forward = finding.client_node and self._roles.find_role(finding.client_node, at) != DEPOSED
        leader = self._roles.find_leader(finding.client_node, at) if may_forward else None
        on_leader = _select_most_recent_spans([one for one in self._faults if leader in one.hit_nodes], at)
        named = [span for group in groups for span in group.spans]
        add_group([one for one in on_leader if one not in named], f"on the leader, {leader}")
        # Any other fault matters to the reader only if it is at least as recent.
        since = min(at, max((one.end for one in faults_on_nodes), default=0.0))
        others = _select_most_recent_spans(
            [one for one in self._faults if not _is_fault_relevant_to_finding(one, finding)], at
        )
        others = [one for one in others if one.end >= since and one not in on_leader]
        add_group(others, "elsewhere", "The most recent fault was")
        return sorted(groups, key=lambda group: group.distance_seconds)

    def _describe_faults(
        self, finding: Finding, groups: Sequence[_FaultGroup], *, is_touched: bool
    ) -> Iterator[str]:
        at = finding.at
        for place, (_, title, spans) in enumerate(groups):
            yield f"{title}: {self._format_spans(spans, at)}."
            for span in spans[: 1 if place else _FAULTS_MAX]:
                if finding.began is not None and finding.began < span.begin and span.end < at:
                    yield f"The operation spanned the fault that began at {format_seconds(span.begin)}."
                succession = leader_sentences.describe_succession(self._roles, span, at)
                yield from filter(None, [span.mechanism, succession])
        yield from self._describe_earlier_disk_faults(finding, groups)
        if self._background:
            periods = (f"{one.text}, from {format_seconds(one.begin)}" for one in self._background)
            yield f"In the background of all faults: {'; '.join(periods)}."
        if not self._faults:
            yield f"No fault took effect in this run{', apart from operator actions' * bool(self._actions)}."
        elif not is_touched:
            subject = "Apart from the background, no fault" if self._background else "No fault"
            where = format_nodes(finding.nodes) or "any node"
            yield f"{subject} had touched {where} by {format_seconds(at)}."

    def _describe_earlier_disk_faults(self, finding: Finding, groups: Sequence[_FaultGroup]) -> Iterator[str]:
        named = [span for group in groups for span in group.spans]
        earlier = [
            one
            for one in reversed(self._faults)
            if one.may_lose_data
            and one.end < finding.at
            and one not in named
            and not one.hit_nodes.isdisjoint(finding.nodes)
        ]
        if earlier:
            where, faults = format_nodes(finding.nodes), self._format_spans(earlier, finding.at)
            yield f"Earlier faults that can lose data on {where}: {faults}."

    def _describe_leader_at_loss(self, finding: Finding) -> Iterator[str]:
        if finding.is_loss and self._has_peers:
            at, title = finding.detected_at, self._leadership.title
            if leader := self._roles.find_leader(finding.client_node, at):
                yield f"When it was found missing, at {format_seconds(at)}, {leader} was the {title}."

    def _select_faults_in_window(self, finding: Finding) -> list[FaultSpan]:
        """Return the faults that may have caused a failure that was detected late, such as a lost write.

        A fault is returned if it began after `finding.at` and overlaps `finding.window`, the period in which
        the damage happened. It must also have hit one of the finding's nodes, unless the finding is about
        lost data.
        """
        if finding.window is None:
            return []
        begin, end = finding.window
        return [
            one
            for one in self._faults
            if finding.at < one.requested
            and (one.begin if one.mechanism else one.requested) <= end  # a mechanism states an exact time
            and one.end >= begin
            and (finding.is_loss or _is_fault_relevant_to_finding(one, finding))
        ]

    def _describe_operator_actions(self, finding: Finding, faults: Sequence[FaultSpan]) -> Iterator[str]:
        at = finding.at
        periods = [(at, at), *((one.begin, min(one.end, at)) for one in faults)]
        periods += [(one.begin, one.begin) for one in self._select_faults_in_window(finding)[:1]]
        if finding.is_loss and finding.window is not None and not self._faults:
            periods.append(finding.window)  # an upgrade or a replacement can lose data too
        overlapping = [
            one
            for one in self._actions
            if any(one.begin <= end and begin <= one.end for begin, end in periods)
        ]
        if overlapping:
            yield f"Operator action during the event or its faults: {self._format_spans(overlapping, at)}."
        elif earlier := _select_most_recent_spans(self._actions, at):
            yield f"The last operator action before it: {self._format_spans(earlier, at)}."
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

    def _format_spans(self, spans: Sequence[FaultSpan], at: float) -> str:
        more = f"; and {len(spans) - _FAULTS_MAX} more" if len(spans) > _FAULTS_MAX else ""
        return "; ".join(self._describe_span(one, at) for one in spans[:_FAULTS_MAX]) + more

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
        if role == LEADER and later_role not in ("", LEADER):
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
        return "; ".join([*last, *later[:1]]) or ("none but the background" if self._background else "none")

    def _describe_role_since_fault(self, node: str, at: float) -> str:
        """Return the node's role, and say so if it was the leader until its most recent fault."""
        role = self._roles.find_role(node, at)
        recent = _select_most_recent_spans([one for one in self._faults if node in one.nodes], at)
        if role not in ("", LEADER, DEPOSED) and any(
            lead.node == node for one in recent for lead in one.leaders
        ):
            return f"{role} that led before the fault"
        return role


def _is_fault_relevant_to_finding(span: FaultSpan, finding: Finding) -> bool:
    return not finding.nodes or not span.nodes.isdisjoint(finding.nodes)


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
