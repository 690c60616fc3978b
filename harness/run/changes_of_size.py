"""Finds the changes of a cluster's size that no fault has made, or that the system has not confirmed.

`membership:add,membership:remove` is one kind of fault, which either change would count as tested.
"""

from __future__ import annotations

from splitbrain.harness.faults.kinds.operators import ADD, REMOVE, ActionRecord
from splitbrain.harness.faults.operations import list_fault_operations
from splitbrain.harness.faults.timeline import list_effective_faults
from splitbrain.harness.history import History
from splitbrain.harness.run.problems import Problems
from splitbrain.harness.test import FaultSeries, Test


def list_missing_changes(test: Test, history: History) -> list[tuple[FaultSeries, str]]:
    """Return each such change with its series. An addition comes first, to make room for a removal."""
    if not any(series.kind.changes_members for series in test.nemesis.series):
        return []
    records = (fault.record for fault in list_effective_faults(history))
    made = {record.change for record in records if isinstance(record, ActionRecord)}
    return [
        (series, change)
        for series in test.nemesis.series
        if series.kind.changes_members
        and {ADD, REMOVE} <= {*series.fault.words}
        and not series.fault.is_optional
        for change in (ADD, REMOVE)
        if change not in made
    ]


def report_missing_changes(test: Test, history: History, problems: Problems) -> None:
    for _, change in list_missing_changes(test, history):
        message = f"No fault membership:{change} took effect, not even alone after the other faults."
        problems.add("doubt", message, code="missing-change")


def report_undecided_change(node: str, history: History, problems: Problems) -> None:
    """Report the node's addition or removal, with the error of the last attempt."""
    message = f"The system never confirmed the addition or removal of {node}, even after the heal."
    attempts = (one.record for one in list_fault_operations(history) if one.names_members)
    if notes := [record.note for record in attempts if node in record.undecided and record.note]:
        message = f"The system never confirmed a change of its members, even after the heal. {notes[-1]}"
    problems.add("doubt", message, code="undecided-member", node=node)
