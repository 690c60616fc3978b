"""The table of who was a member when, for a run that has added or removed nodes."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from splitbrain.harness.faults.kinds.narration import join_words
from splitbrain.harness.faults.members import list_member_changes
from splitbrain.harness.reading.report.run_files import StoredRun


@dataclass(frozen=True, slots=True)
class MemberRow:
    """The members from one operation of the nemesis to the next."""

    at: float
    """The seconds at which the operation completed. The change itself came earlier."""
    members: Sequence[str]
    change: str


def list_member_rows(run: StoredRun) -> list[MemberRow]:
    """Return a row for the first members and for each change, or none if they never changed."""
    if run.test is None or run.history is None:
        return []
    rows = [MemberRow(0.0, run.test.nodes, "the first members")]
    known = {*run.test.nodes}  # without regard to an undecided change
    for state in list_member_changes(run.history):
        members = state.members or ()
        undecided = {
            node: "may have been removed" if node in known else "may have been added"
            for node in state.undecided
        }
        changed = {
            "added": [node for node in members if node not in known],
            "removed": sorted(known.difference(members, undecided)),
        }
        phrases = [f"{join_words(nodes)} {verb}" for verb, nodes in changed.items() if nodes]
        phrases += [f"{node} {doubt}" for node, doubt in undecided.items()]
        known = known.union(members).difference(changed["removed"])
        if phrases:
            rows.append(MemberRow(state.begin_ns / 1e9, members, "; ".join(phrases)))
    return rows if len(rows) > 1 else []
