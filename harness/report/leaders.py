"""Describes the leaders before a failure, from the nodes' logs and role changes."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from splitbrain.harness.report.fault_spans import FaultSpan
from splitbrain.harness.report.formatting import format_seconds
from splitbrain.harness.report.logs import Log
from splitbrain.harness.store.protocol_trace import ProtocolEvent
from splitbrain.harness.systems.leadership import Leadership

_GROUPS_MAX = 5


def describe_announced_leaders(leadership: Leadership, logs: Sequence[Log], at: float) -> Iterator[str]:
    """Yield a sentence with the last node that announced its takeover by the time `at`, for each group."""
    if leadership.announcement is None:
        return
    announcements = sorted(
        (since, log.node, "".join(found.groups()))
        for log in logs
        for since, line in zip(log.times, log.lines, strict=True)
        if since is not None and since <= at and (found := leadership.announcement.search(line))
    )
    latest = {
        group: f"{node}{f' for {group}' if group else ''} ({_format_time(since)})"
        for since, node, group in announcements
    }
    if latest:
        names = ", ".join(latest[group] for group in sorted(latest)[:_GROUPS_MAX])
        more = f", and {len(latest) - _GROUPS_MAX} more" if len(latest) > _GROUPS_MAX else ""
        yield f"The last node to become the {leadership.title}: {names}{more}."


def describe_reused_term(
    steps: Sequence[ProtocolEvent], faults: Sequence[FaultSpan], at: float
) -> Iterator[str]:
    """Yield a sentence about the election nearest to `at` whose winner had seen its term before a restart.

    Raft's terms only grow, so that node has forgotten its term, and the fault that ended it is a suspect.
    """
    highest: dict[str, int] = {}
    ends: dict[str, tuple[float, int]] = {}
    elections = []
    for step in steps:
        if step.ended:
            ends[step.node] = step.at, highest.pop(step.node, 0)
        elif step.role:
            highest[step.node] = max(step.term, highest.get(step.node, 0))
            if step.role == "leader" and step.node in ends:
                ended, term = ends.pop(step.node)
                # A line from just before the kill may be placed just after it, while the fault still lasts.
                hits = [one for one in faults if step.node in one.nodes and one.is_active(ended)]
                if step.term <= term and hits and hits[-1].end <= step.at:
                    elections.append((step, term, hits[-1]))
    if elections:
        step, term, fault = min(elections, key=lambda one: abs(one[0].at - at))
        yield (
            f"A term was used again after the {fault.text} at {format_seconds(fault.begin)}: {step.node} had "
            f"reached term {term} before it, but was elected in term {step.term} {_format_time(step.at)}."
        )


def _format_time(at: float) -> str:
    return "before the workload began" if at < 0 else f"at {format_seconds(at)}"
