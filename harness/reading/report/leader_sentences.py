"""Describes the leaders during a fault and before a failure."""

from __future__ import annotations

import math
import re
from collections.abc import Iterator, Sequence
from itertools import groupby

from splitbrain.harness.reading.report.fault_spans import FaultSpan
from splitbrain.harness.reading.report.formatting import format_duration, format_seconds
from splitbrain.harness.reading.report.leaders import LeaderPeriod, Leaders
from splitbrain.harness.reading.report.logs import Log
from splitbrain.harness.records.leadership import LeadershipRecord
from splitbrain.harness.store.protocol_trace import ProtocolEvent
from splitbrain.harness.support.terminal import pluralize

_GROUPS_MAX = 5
_CHANGES_MAX = 3
_PROMPT_SECONDS = 0.05
"""A leader that steps down this soon after its successor's election is not late."""


def describe_leaders_during(leaders: Leaders, span: FaultSpan) -> list[str]:
    """Return a clause for each datacenter, such as "n2 was leader, n4 became leader after 1.30 s"."""
    clauses = {name: _describe_changes(own, span, leaders.is_polled) for name, own in leaders.periods.items()}
    return [f"in {name}, {clause}" if name else clause for name, clause in clauses.items() if clause]


def _describe_changes(periods: Sequence[LeaderPeriod], span: FaultSpan, is_polled: bool) -> str:
    before = [one for one in span.leaders if one in periods]
    since = before[0].start if before else span.begin
    during = [*before, *(one for one in periods if since <= one.start < span.stopped and one not in before)]
    if not during:
        return ""
    is_unknown_at_end = during[-1].end < span.stopped
    if is_polled:  # a response that names no leader shows no change of leader
        during = [next(same) for _, same in groupby(during, key=lambda one: one.node)]
    clauses = []
    for place, one in [*enumerate(during)][len(before) :][:_CHANGES_MAX]:
        # The first polled node may have led for long, and a node that is cut off names an old leader.
        is_election = not is_polled or (place and all(old.node != one.node for old in during[:place]))
        when = f"after {format_duration(one.start - span.begin)}" if one.start > span.begin else "meanwhile"
        clauses.append(f"{one.node} {'became' if is_election else 'was named'} leader {when}")
    if (more := len(during) - len(before) - _CHANGES_MAX) > 0:
        clauses.append(f"{pluralize(more, 'more change' if is_polled else 'more election')} followed")
    clauses += ["then no leader was known"] * is_unknown_at_end
    return ", ".join([*(f"{one.node} {'was' if clauses else 'stayed'} leader" for one in before), *clauses])


def describe_succession(leaders: Leaders, span: FaultSpan, at: float) -> str:
    """Say which node had replaced the fault's victim as the leader by the time `at`, or return ""."""
    lead = next((one for one in span.leaders if one.node == span.victim), None)
    if lead is None or leaders.is_polled:
        return ""
    periods = leaders.list_periods_until(lead.node, min(at, max(span.end, span.stopped)))
    successor = next((one for one in periods if one.start > lead.start), None)
    if successor is None or successor.node == lead.node:
        return ""
    text = f"{successor.node} replaced {lead.node} as the leader at {format_seconds(successor.start)}."
    if successor.start + _PROMPT_SECONDS < (until := leaders.find_step_down(lead)) < math.inf:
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
