"""Collects the state of each Raft server at a broken invariant, which is the proof of that failure."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from splitbrain.harness.reading.report.raft_rules import RULES
from splitbrain.harness.reading.report.run_files import StoredRun
from splitbrain.harness.reading.report.topology import Topology
from splitbrain.harness.store import ProblemRecord
from splitbrain.harness.store.protocol_trace import ProtocolEvent


class ServerState(NamedTuple):
    """What the trace last recorded of a server."""

    last: ProtocolEvent
    since: float
    """When it took this role in this term."""
    votes: Sequence[str]
    """The candidates for which it has voted in this term, in order."""
    is_running: bool


def list_server_states(run: StoredRun, violation: ProblemRecord | None) -> list[ServerState]:
    """Return the states in the Raft group that broke an invariant, or [] if `violation` is not about Raft.

    The violation stopped the run, so these are the last states of the trace.
    """
    if violation is None or violation.detail not in RULES:
        return []
    topology = Topology.from_run(run)
    end = max((step.at for step in run.steps if not step.ended), default=0.0)
    states = []
    for node in topology.datacenters.get(topology.find_datacenter(violation.node or ""), ()):
        steps = [step for step in run.steps if step.node == node and (step.role or step.ended)]
        if not (roles := [step for step in steps if step.role]):
            continue
        last = roles[-1]
        in_term = [step for step in roles if step.term == last.term]
        since = next(step.at for step in in_term if step.role == last.role)
        votes = [*dict.fromkeys(step.vote for step in in_term if step.vote)]
        has_stopped = any(step.ended and last.at <= step.at < end for step in steps)
        states.append(ServerState(last, since, votes, not has_stopped))
    return states
