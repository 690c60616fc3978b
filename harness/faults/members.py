"""The members at each time, in the history of a cluster that has grown or shrunk."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from splitbrain.harness.faults.operations import list_fault_operations
from splitbrain.harness.faults.timeline import ClusterFaultState
from splitbrain.harness.history import History


def find_members_at(history: History, first_nodes: Sequence[str], time_ns: int) -> ClusterFaultState:
    """Return a state without faults that has the members of this time.

    The nodes of a change that is under way are undecided.
    """
    state = ClusterFaultState(time_ns, time_ns)
    for operation in list_fault_operations(history):
        record, completed = operation.record, operation.completed
        if completed is None or not operation.names_members:
            continue
        if completed.time <= time_ns:
            state = replace(state, members=record.members, undecided=record.undecided)
        elif operation.begun.time <= time_ns:
            undecided = tuple(dict.fromkeys([*state.undecided, *record.aimed_nodes]))
            members = tuple(node for node in state.list_voters(first_nodes) if node not in undecided)
            state = replace(state, members=members, undecided=undecided)
    return state


def list_all_members(history: History, first_nodes: Sequence[str]) -> list[str]:
    """Return the run's first nodes, and then each other one that it has tried to add or remove."""
    records = (one.record for one in list_fault_operations(history) if one.names_members)
    changed = (node for record in records for node in record.aimed_nodes)
    return [*dict.fromkeys([*first_nodes, *changed])]


def find_former_members(history: History) -> set[str]:
    """Return the nodes that got requests, but were no certain members when the run ended."""
    changes = list_member_changes(history)
    if not changes:
        return set()
    return {node for node in history.nodes if node}.difference(changes[-1].members or ())


def list_member_changes(history: History) -> list[ClusterFaultState]:
    """Return a state without faults or duration for each completion that names other members."""
    changes: list[ClusterFaultState] = []
    named: list[tuple[Sequence[str] | None, Sequence[str]]] = []
    for operation in list_fault_operations(history):
        record, completed = operation.record, operation.completed
        if completed is None or not operation.names_members:
            continue
        if named[-1:] != [(record.members, record.undecided)]:
            named.append((record.members, record.undecided))
            at_ns = completed.time
            changes.append(
                ClusterFaultState(at_ns, at_ns, members=record.members, undecided=record.undecided)
            )
    return changes
