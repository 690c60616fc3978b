"""Stale reads of a value that was written more than once, or may have been: told plainly where no search is
needed to see them.

A read is stale if everybody who can have written its value was done before another value was written, and
that was over before the read began.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

import numpy as np

from splitbrain.checkers._common import describe
from splitbrain.checkers._common.register_kinds import CAS, READ, WRITE
from splitbrain.checkers.linearizability._register_picture import register_picture
from splitbrain.checkers.linearizability._search import Ints, Problem
from splitbrain.harness.history import History
from splitbrain.harness.verdict import Evidence

KIND = "Stale read"


@dataclass(frozen=True, slots=True)
class Stale:
    """Operations of a problem, by position."""

    read: int
    replaced: int
    """The first write of another value that came too late for the read's value, and was over in time."""
    writer: int
    """The last that wrote the read's value; -1: it was the first value."""


def stale(problem: Problem, read: int) -> Stale | None:
    """Whether this operation is a read that is openly stale."""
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
    return Stale(read, int(late[np.argmin(problem.finish[late])]), writer) if len(late) else None


def evidence(history: History, key: int, rows: Ints, found: Stale, initial: Any) -> Evidence:
    """The stale read in words. `rows`: the operations of the problem, in the history."""
    read, replaced = int(rows[found.read]), int(rows[found.replaced])
    operations, time = history.operations, history.time
    gap = (time[operations.invoke[read]] - time[operations.complete[replaced]]) / 1e9
    shown = describe.value_text(history.results(operations.take(np.array([read])))[0])
    summary = f"{describe.describe(history, read)}, but {gap:.3f} s before that began, "
    summary += f"{describe.describe(history, replaced)}. "
    named = [replaced, read]
    if found.writer >= 0:
        writer = int(rows[found.writer])
        named = [writer, *named]
        summary += f"And {shown} is the older value: {describe.describe(history, writer)}."
    else:
        summary += f"And {shown} is the initial value."
    name = history.keys[key]
    where = "" if name is None else f" on key {name}"
    return Evidence(
        kind=describe.slug(KIND),
        summary=f"{KIND}{where}: {summary}",
        operations=describe.events(history, named),
        accused=int(operations.invoke[read]),
        key=name,
        details={
            "kind": KIND,
            "operations": [describe.describe(history, row) for row in named],
            **register_picture(
                history,
                named,
                read,
                trusted=[row for row in named if history.fs[operations.f[row]] == "cas"],
                initial=initial,
            ),
        },
    )
