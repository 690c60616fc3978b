"""Converts a monitor's violation to evidence."""

from __future__ import annotations

from splitbrain.checkers._common import describe
from splitbrain.checkers.linearizability._picture import build_diagram
from splitbrain.checkers.linearizability.models import Model
from splitbrain.checkers.linearizability.monitors._calls import Violation
from splitbrain.harness.history import History
from splitbrain.harness.verdict import Evidence

SHOWN_MAX = 100
"""The maximum number of operations shown for one violation. The last ones are kept."""


def build_evidence(history: History, model: Model, violation: Violation, key: int | str | None) -> Evidence:
    """Build the evidence, including the diagram, for a violation on one key."""
    where = "" if key is None else f" on key {key}"
    shown = violation.rows[-SHOWN_MAX:]
    drawn = build_diagram(history, model, violation.rows, violation.summary)
    return Evidence(
        kind=describe.slugify(violation.kind),
        summary=f"{violation.kind}{where}: {violation.summary}",
        operations=describe.list_event_indices(history, shown),
        key=key,
        details={
            "kind": violation.kind,
            "stuck": describe.describe_operation(history, violation.stuck),
            "operations": [describe.describe_operation(history, row) for row in shown],
            "operations not shown": len(violation.rows) - len(shown),
            **({} if drawn is None else {"picture": drawn}),
        },
    )
