"""The requirements for a pass that several workloads share."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from splitbrain.checkers.evidence.operations import OperationsRecover
from splitbrain.checkers.evidence.requirement import Requirement
from splitbrain.checkers.evidence.visibility import Access, WritesAreSeen, list_register_accesses
from splitbrain.harness.history import Op
from splitbrain.harness.run_view import RunView


def require_visible_writes(
    test: RunView, write: str, list_accesses: Callable[[Op], Iterable[Access]] = list_register_accesses
) -> list[Requirement]:
    """Require that the kind of operation `write` succeeds after the last heal, and that nodes see it."""
    staleness = 0.0 if test.promise is None else test.promise.staleness or 0.0
    lag_seconds = min(staleness, test.time_limit)  # a promise may allow hours
    return [OperationsRecover([write]), WritesAreSeen(list_accesses, grace_seconds=lag_seconds)]
