"""Explains stale reads of a value that may have been written more than once, where that needs no search.

A read is stale if every possible write of its value completed before a write of another value began, and that
write completed before the read began.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

import numpy as np

from splitbrain.checkers._common import describe
from splitbrain.checkers._common.register_kinds import CAS, READ, WRITE
from splitbrain.checkers.linearizability._register_picture import build_register_diagram
from splitbrain.checkers.linearizability._search import Ints, SearchProblem
from splitbrain.harness.history import History
from splitbrain.harness.verdict import Evidence

KIND = "Stale read"


@dataclass(frozen=True, slots=True)
class StaleRead:
    """A stale read and the writes that prove it stale, as indices into a `SearchProblem`'s operations."""

    read: int
    replaced: int
    """The first write that certainly overwrote the read's value before the read began."""
    writer: int
    """The last write of the read's value, or -1 if that is the initial value."""


def find_stale_read(problem: SearchProblem, read: int) -> StaleRead | None:
    """Check whether the operation at index `read` of `problem` is a read of an already overwritten value.

    Return the read with the writes that prove this, or None if there is no such proof.
    """
    if problem.kind[read] != READ:
        return None
    value, writes = problem.observed[read], np.isin(problem.kind, (WRITE, CAS))
    same = np.flatnonzero(writes & (problem.written == value) & (problem.start < problem.finish[read]))
    if not len(same) and value != problem.initial:
        return None
    writer = int(same[np.argmax(problem.finish[same])]) if len(same) else -1
    over = problem.finish[writer] if writer >= 0 else -1
    others = writes & (problem.written != value)
    late = np.flatnonzero(others & (problem.start > over) & (problem.finish < problem.start[read]))
    return StaleRead(read, int(late[np.argmin(problem.finish[late])]), writer) if len(late) else None


def build_stale_read_evidence(
    history: History, key: int, rows: Ints, stale_read: StaleRead, initial: Any
) -> Evidence:
    """Build the evidence for a stale read on `key`, a register whose initial value is `initial`.

    `stale_read` identifies operations by their index in a search problem, and `rows` maps those indices to
    positions in `history.operations`.
    """
    read, replaced = int(rows[stale_read.read]), int(rows[stale_read.replaced])
    operations, time = history.operations, history.time
    gap = (time[operations.invoke[read]] - time[operations.complete[replaced]]) / 1e9
    shown = describe.format_value_shortened(history.results(operations.take(np.array([read])))[0])
    summary = (
        f"{describe.describe_operation(history, read)}, but {describe.format_gap(gap)} before that began, "
    )
    summary += f"{describe.describe_operation(history, replaced)}. "
    named = [replaced, read]
    if stale_read.writer >= 0:
        writer = int(rows[stale_read.writer])
        named = [writer, *named]
        older = describe.name_as_subject(shown)
        summary += f"And {older} is the older value: {describe.describe_operation(history, writer)}."
    elif shown == describe.format_value_shortened(None):
        summary += "It found no value, although the register had been written."
    else:
        summary += f"And {shown} is the initial value."
    name = history.keys[key]
    where = "" if name is None else f" on key {name}"
    return Evidence(
        kind=describe.slugify(KIND),
        summary=f"{KIND}{where}: {summary}",
        operations=describe.list_event_indices(history, named),
        accused=int(operations.invoke[read]),
        key=name,
        details={
            "kind": KIND,
            "function": history.fs[operations.f[read]],
            "operations": [describe.describe_operation(history, row) for row in named],
            **build_register_diagram(
                history,
                named,
                read,
                assumed_legal_cas_rows=[row for row in named if history.fs[operations.f[row]] == "cas"],
                initial=initial,
            ),
        },
    )
