"""Checks total availability: a running node serves its clients despite any network fault.

Verifies
    that every operation succeeded, as long as all faults were on the links between nodes.

Does not verify
    operations that end after any other fault has begun. A killed or paused node need not respond, and its
    recovery time is not specified.

Algorithm and source
    Counting, as in Maelstrom's `--availability total`; P. Bailis et al., "Highly Available Transactions",
    2013.

Complexity
    O(operations).
"""

from __future__ import annotations

import numpy as np

from splitbrain.checkers._common import describe
from splitbrain.harness.faults.operations import list_fault_operations, parse_fault_name
from splitbrain.harness.faults.timeline import find_first_non_link_fault
from splitbrain.harness.history import OK, History, Op
from splitbrain.harness.verdict import Evidence, Verdict


def _find_first_excusing_fault(history: History) -> Op | None:
    """Return the invocation of the first fault that may hit a node itself, or that has hit the client."""
    on_client = (one.begun for one in list_fault_operations(history) if one.record.client_links)
    faults = filter(None, (find_first_non_link_fault(history), *on_client))
    return min(faults, key=lambda begun: begun.index, default=None)


class TotalAvailability:
    """Checks that every operation succeeds. Errors whose code or prefix is in `excused` do not count."""

    name = "total-availability"

    def __init__(self, excused: tuple[str, ...]) -> None:
        self._excused = excused

    def check(self, history: History) -> Verdict:
        operations = history.operations
        other = _find_first_excusing_fault(history)
        end = len(history) if other is None else other.index
        scope = "" if other is None else f" before the first {parse_fault_name(other.f)}"
        judged = (operations.complete >= 0) & (operations.complete < end)
        count = int(judged.sum())
        unserved = [
            row
            for row in np.flatnonzero(judged & (operations.outcome != OK)).tolist()
            if not history.ops[int(operations.complete[row])].has_error(self._excused)
        ]
        if not count:
            return Verdict(checker=self.name, valid="unknown", summary=f"No operation ended{scope}.")
        if not unserved:
            summary = f"All {count} operations{scope} were served."
            return Verdict(checker=self.name, valid="valid", summary=summary)
        first = Evidence(
            kind="unserved",
            summary=f"{describe.describe_operation(history, unserved[0])}.",
            operations=describe.list_event_indices(history, unserved[:1]),
        )
        summary = f"{len(unserved)} of {count} operations{scope} were not served: {first.summary}"
        return Verdict(checker=self.name, valid="invalid", summary=summary, evidence=[first])
