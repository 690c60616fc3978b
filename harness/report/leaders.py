"""Describes the leaders before a failure, from the nodes' logs and role changes."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence

from splitbrain.harness.records.leadership import LeadershipRecord
from splitbrain.harness.report.fault_spans import FaultSpan
from splitbrain.harness.report.formatting import format_seconds
from splitbrain.harness.report.logs import Log
from splitbrain.harness.store.protocol_trace import ProtocolEvent

_GROUPS_MAX = 5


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


def describe_reused_term(
    steps: Sequence[ProtocolEvent], faults: Sequence[FaultSpan], datacenters: Mapping[str, str], at: float
) -> Iterator[str]:
    """Yield a sentence about the fault nearest to `at` after which a restarted node won an old term.

    Raft's terms only grow, so the voters have forgotten theirs, and that fault is a suspect.
    """
    latest: dict[str | None, ProtocolEvent] = {}
    ends: dict[str, tuple[float, ProtocolEvent]] = {}
    elections = []
    for step in steps:
        home = datacenters.get(step.node)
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
