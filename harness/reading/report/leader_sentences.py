"""Describes the leaders during a fault and before a failure."""

from __future__ import annotations

import math
import re
from collections.abc import Iterator, Sequence
from itertools import groupby

from splitbrain.harness.reading.report.fault_spans import FaultSpan
from splitbrain.harness.reading.report.formatting import format_duration, format_seconds
from splitbrain.harness.reading.report.leaders import RIVAL, Leaders
from splitbrain.harness.reading.report.logs import Log
from splitbrain.harness.records.leadership import LeadershipRecord
from splitbrain.harness.store.protocol_trace import ProtocolEvent
from splitbrain.harness.support.terminal import pluralize

_GROUPS_MAX = 5
_CHANGES_MAX = 3
PROMPT_SECONDS = 0.05
"""A leader that steps down this soon after its successor's election is not late."""


def describe_leaders_during(leaders: Leaders, span: FaultSpan) -> list[str]:
    """Return a clause for each group, such as "n2 was leader, n4 became leader after 1.30 s"."""
    clauses = {name: _describe_changes(leaders, name, span) for name in leaders.periods}
    return [f"in {name}, {clause}" if name else clause for name, clause in clauses.items() if clause]


def _describe_changes(leaders: Leaders, group: str, span: FaultSpan) -> str:
    periods = sorted((*leaders.periods[group], *leaders.rivals[group]))
    is_polled = not leaders.has_elections(group)
    before = [one for one in span.leaders if one in periods]
    since = before[0].start if before else span.begin
    beside = [one for one in periods if before and one.start <= span.begin < one.end and one not in before]
    later = [one for one in periods if since <= one.start < span.stopped and one not in (*before, *beside)]
    during = [*before, *(one for one in later if one.end >= span.requested)]
    if not during:
        return ""
    is_unknown_at_end = all(one.end < span.stopped for one in (*during, *beside))
    if is_polled:  # a response that names no leader shows no change of leader
        during = [next(same) for _, same in groupby(during, key=lambda one: one.node)]
    clauses = [f"{one.node} led too" for one in beside]
    for place, one in [*enumerate(during)][len(before) :][:_CHANGES_MAX]:
        is_again = any(old.node == one.node for old in during[:place])
        # The first polled node may have led for long, and a node that is cut off names an old leader.
        if is_polled and (is_again or not place):
            change = "was named leader"
        elif any(old.start < one.start < old.end for old in periods):
            is_repeated = any(old.node == one.node for old in during[len(before) : place])
            change = f"became {RIVAL} again" if is_repeated else f"became {RIVAL}"
        else:
            change = "became leader again" if is_again else "became leader"
        when = f"after {format_duration(one.start - span.begin)}" if one.start > span.begin else "meanwhile"
        clauses.append(f"{one.node} {change} {when}")
    if (more := len(during) - len(before) - _CHANGES_MAX) > 0:
        clauses.append(f"{pluralize(more, 'more change' if is_polled else 'more election')} followed")
    if is_unknown_at_end:
        clauses.append("then no leader was known")
    return ", ".join([*(f"{one.node} {'was' if clauses else 'stayed'} leader" for one in before), *clauses])


def describe_overlaps(leaders: Leaders) -> str:
    """Say when two nodes first led at once, and how often that happened, or return ""."""
    if not (overlaps := leaders.list_overlaps()):
        return ""
    start, end, nodes, terms = overlaps[0]
    until = "on" if math.isinf(end) else f"to {format_seconds(end)}"
    if terms[0] == terms[1]:
        who = f"{nodes[0]} and {nodes[1]} both led term {terms[0]}"
    else:
        who = f"{nodes[0]} led term {terms[0]} while {nodes[1]} led term {terms[1]}"
    source = "" if leaders.is_traced else ", by their own logs"
    text = f"From {format_seconds(start)} {until}, {who}{source}."
    return f"{text} The run has {len(overlaps):,} such periods." if overlaps[1:] else text


def describe_succession(leaders: Leaders, span: FaultSpan, at: float) -> str:
    """Say which node had replaced the fault's victim as the leader by the time `at`, or return ""."""
    lead = next((one for one in span.leaders if one.node == span.victim), None)
    if lead is None or not leaders.has_elections(leaders.homes.get(lead.node, "")):
        return ""
    periods = leaders.list_periods_until(lead.node, min(at, max(span.end, span.stopped)))
    successor = next((one for one in periods if one.start > lead.start), None)
    if successor is None or successor.node == lead.node or successor.start < lead.end:
        return ""
    text = f"{successor.node} replaced {lead.node} as the leader at {format_seconds(successor.start)}."
    if successor.start + PROMPT_SECONDS < (until := leaders.find_step_down(lead)) < math.inf:
        text += f" {lead.node} stepped down only at {format_seconds(until)}."
    return text


def list_takeovers(leadership: LeadershipRecord, logs: Sequence[Log]) -> list[tuple[float, str]]:
    """Return when which node announced that it leads the whole cluster, and not only one group."""
    return [(since, node) for since, node, group in _list_announcements(leadership, logs) if not group]


def _list_announcements(leadership: LeadershipRecord, logs: Sequence[Log]) -> list[tuple[float, str, str]]:
    if leadership.announcement is None:
        return []
    return sorted(
        (since, log.node, "".join(found.groups("")))
        for log in logs
        for since, line in zip(log.times, log.lines, strict=True)
        if since is not None and (found := re.search(leadership.announcement, line))
    )


def format_announced_leaders(
    leadership: LeadershipRecord, workload: str, logs: Sequence[Log], at: float
) -> str:
    """List the last node that announced its takeover by the time `at`, for each group, or return "".

    If the group that serves `workload` is among them, the others are left out.
    """
    latest = {
        group: f"{node}{f' for {group}' if group else ''} ({_format_time(since)})"
        for since, node, group in _list_announcements(leadership, logs)
        if since <= at
    }
    if (used := leadership.group_by_workload.get(workload)) in latest:
        return latest[used]
    names = ", ".join(latest[group] for group in sorted(latest)[:_GROUPS_MAX])
    more = f", and {len(latest) - _GROUPS_MAX} more" if len(latest) > _GROUPS_MAX else ""
    return names + more


def describe_reused_term(leaders: Leaders, faults: Sequence[FaultSpan], at: float) -> Iterator[str]:
    """Yield a sentence about the fault nearest to `at` after which a restarted node won an old term.

    Raft's terms only grow, so the voters have forgotten theirs, and that fault is a suspect.
    """
    latest: dict[str | None, ProtocolEvent] = {}
    ends: dict[str, tuple[float, ProtocolEvent]] = {}
    elections = []
    for step in leaders.steps:
        home = leaders.homes.get(step.node)
        if step.ended and home in latest:
            ends[step.node] = step.at, latest[home]
        elif step.role == "leader":
            latest[home] = step
            if step.node in ends:
                ended, former = ends.pop(step.node)
                hits = [one for one in faults if step.node in one.nodes and one.is_active(ended)]
                # A line from just before the kill may be placed just after it, while the fault still lasts.
                if step.term <= former.term and hits and hits[-1].end <= step.at:
                    elections.append((hits[-1], former, step))
    if elections:
        fault, former, step = min(elections, key=lambda one: one[0].compute_distance_seconds(at))
        elected = "it was elected again" if step.node == former.node else f"{step.node} was elected"
        yield (
            f"A term was used again after the {fault.text} at {format_seconds(fault.begin)}: {former.node} "
            f"had led in term {former.term} before it, but {elected} in term {step.term} "
            f"{_format_time(step.at)}."
        )


def _format_time(at: float) -> str:
    return "before the workload began" if at < 0 else f"at {format_seconds(at)}"
