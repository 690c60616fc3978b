"""Reconstructs protocol steps from the nodes' logs, for worlds that cannot trace the nodes.

The logs give each node's role, term, vote, leader and view of the membership. They do not show messages or
log entries.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence

from splitbrain.harness.faults.timeline import conditions
from splitbrain.harness.history import History
from splitbrain.harness.report.logs import Log
from splitbrain.harness.store.protocol_trace import Step
from splitbrain.harness.systems import etcd, proconsul

_PATTERNS = (proconsul.LOG_PATTERNS, etcd.LOG_PATTERNS)
"""The log patterns to try. All are tried on every system, because many systems use etcd's Raft library."""
_OF_TERMS = ("role", "vote", "leader")
"""The kinds of log event that include a Raft term."""


def steps(logs: Iterable[Log], history: History | None) -> Sequence[Step]:
    """Return the protocol steps in the logs, sorted by time. Kills are taken from the history."""
    logs = list(logs)
    ids = {found[1]: log.node for log in logs for line in log.lines if (found := _search("started", line))}
    told = [step for log in logs for step in _of(log, ids)]
    if told and history is not None:
        told += _ended(history)
    return sorted(told, key=lambda step: step.at)


def _ended(history: History) -> Iterator[Step]:
    dead: frozenset[str] = frozenset()
    for condition in conditions(history):
        yield from (
            Step(condition.begin_ns / 1e9, node, ended=True) for node in sorted(condition.dead - dead)
        )
        dead = condition.dead


def _search(event: str, line: str) -> re.Match[str] | None:
    """Match the line against every system's pattern for one field of `LogPatterns`."""
    for patterns in _PATTERNS:
        pattern: re.Pattern[str] | None = getattr(patterns, event)
        if pattern is not None and (found := pattern.search(line)):
            return found
    return None


def _of(log: Log, ids: Mapping[str, str]) -> Iterator[Step]:
    role, term, vote, leader = "follower", 0, "", ""
    for at, line in zip(log.times, log.lines, strict=True):
        if at is None:
            continue
        if found := _search("member", line):
            yield Step(at, log.node, member=found[1], believes=found[2])
            continue
        if _search("started", line):
            role, term, vote, leader = "follower", 0, "", ""
        elif events := [(name, match) for name in _OF_TERMS if (match := _search(name, line))]:
            event, found = events[0]
            what, of_term = found.groups()
            if int(of_term) != term:  # a new term resets the vote and the leader
                term, vote, leader = int(of_term), "", ""
            if event == "role":
                role, vote = what, log.node if what == "candidate" else vote
            elif event == "vote":
                vote = ids.get(what, what)
            else:
                leader = ids.get(what, what)
        else:
            continue
        yield Step(at, log.node, role=role, term=term, vote=vote, leader=leader)
