"""Reconstructs protocol steps from the nodes' logs, for worlds that cannot trace the nodes.

The logs give each node's role, term, vote, leader and view of the membership. They do not show messages or
log entries.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence

import msgspec

from splitbrain.harness.faults.kinds import CrashPointRecord
from splitbrain.harness.faults.operations import list_fault_operations
from splitbrain.harness.faults.timeline import (
    list_cluster_fault_states,
    list_injected_faults,
)
from splitbrain.harness.history import History
from splitbrain.harness.reading.report.logs import Log
from splitbrain.harness.records.log_patterns import LogPatterns
from splitbrain.harness.records.raft_logs import COMMON_PATTERNS
from splitbrain.harness.store.protocol_trace import ProtocolEvent

_TERM_EVENTS = ("role", "vote", "leader")
"""The kinds of log event that include a Raft term."""


def extract_protocol_events(
    logs: Iterable[Log], history: History | None, patterns: Sequence[LogPatterns] = COMMON_PATTERNS
) -> Sequence[ProtocolEvent]:
    """Parse the nodes' logs for protocol events, such as elections, and return them sorted by time.

    If there are any, the kills of nodes are added from the history.
    """
    logs = list(logs)
    ids = map_ids_to_nodes(logs, patterns)
    parsed = [one for log in logs for one in _parse_events_from_log(patterns, log, ids)]
    if parsed and history is not None:
        kills = _extract_node_kill_events(history, [step for step, _ in parsed if step.role])
        parsed += [(kill, False) for kill in kills]
    return [*_end_roles_at_kills(sorted(parsed, key=lambda one: one[0].at))]


def map_ids_to_nodes(logs: Iterable[Log], patterns: Sequence[LogPatterns]) -> dict[str, str]:
    """Return the node of each ID that a node has logged as its own."""
    return {
        found[1]: log.node
        for log in logs
        for line in log.lines
        if (found := _match_log_line(patterns, "started", line))
    }


def parse_role_change(line: str, patterns: Sequence[LogPatterns]) -> tuple[str, int] | None:
    """Return the role and the term that a log line announces, or None."""
    found = _match_log_line(patterns, "role", line)
    return found and (found[1], int(found[2]))


def _end_roles_at_kills(parsed: Iterable[tuple[ProtocolEvent, bool]]) -> Iterator[ProtocolEvent]:
    """Make a killed node a follower until it states another role. Its log does not show the kill."""
    killed: set[str] = set()
    for step, states_role in parsed:
        if step.ended:
            killed.add(step.node)
        elif states_role:
            killed.discard(step.node)
        yield msgspec.structs.replace(step, role="follower") if step.role and step.node in killed else step


def _extract_node_kill_events(history: History, roles: Sequence[ProtocolEvent]) -> Iterator[ProtocolEvent]:
    dead: frozenset[str] = frozenset()
    for condition in list_cluster_fault_states(history):
        yield from (
            ProtocolEvent(condition.begin_ns / 1e9, node, ended=True)
            for node in sorted(condition.dead - dead)
        )
        dead = condition.dead
    for fault in list_injected_faults(history):
        begin, end = fault.begin_ns / 1e9, fault.end_ns / 1e9
        yield from (
            ProtocolEvent(begin + at, node, ended=True) for at, node in fault.record.list_kill_times()
        )
        for node in (fault.record.fell or ()) if isinstance(fault.record, CrashPointRecord) else ():
            # A role that was logged during the fault may be that of the restarted process.
            if not any(step.node == node and begin <= step.at <= end for step in roles):
                yield ProtocolEvent(end, node, ended=True)
    # Other crashes have no recorded time, but a node that a stop restarts was down by then.
    for stop in list_fault_operations(history):
        if stop.is_stop and stop.kind.stop_starts != "none" and not stop.kind.kills:
            yield from (
                ProtocolEvent(stop.begun.time / 1e9, node, ended=True) for node in stop.record.nodes or ()
            )


def _match_log_line(patterns: Sequence[LogPatterns], event: str, line: str) -> re.Match[str] | None:
    """Return the first match of a log line for `event`, which is a field name of `LogPatterns`."""
    for one in patterns:
        pattern: re.Pattern[str] | None = getattr(one, event)
        if (
            pattern is not None
            and (found := pattern.search(line))
            and (event not in _TERM_EVENTS or (found[2] or "").isdecimal())
        ):
            return found
    return None


def _parse_events_from_log(
    patterns: Sequence[LogPatterns], log: Log, ids: Mapping[str, str]
) -> Iterator[tuple[ProtocolEvent, bool]]:
    """Yield each event, and whether its own line states the role. Other events have the last stated one."""
    role, term, vote, leader = "follower", 0, "", ""
    for at, line in zip(log.times, log.lines, strict=True):
        if at is None:
            continue
        if found := _match_log_line(patterns, "member", line):
            yield ProtocolEvent(at, log.node, member=found[1], believes=found[2]), False
            continue
        if _match_log_line(patterns, "started", line):
            event = "started"
            role, term, vote, leader = "follower", 0, "", ""
        elif events := [
            (name, match) for name in _TERM_EVENTS if (match := _match_log_line(patterns, name, line))
        ]:
            event, found = events[0]
            what, of_term = found.groups()
            if int(of_term) != term:  # a new term resets the role, the vote and the leader
                role, term, vote, leader = "follower", int(of_term), "", ""
            if event == "role":
                role, vote = what, log.node if what == "candidate" else vote
            elif event == "vote":
                vote = ids.get(what, what)
            else:
                leader = ids.get(what, what)
        else:
            continue
        yield ProtocolEvent(at, log.node, role=role, term=term, vote=vote, leader=leader), event == "role"
