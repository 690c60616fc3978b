"""The input and the results of a monitor."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers._common import describe
from splitbrain.checkers.linearizability.models import (
    Model,
)
from splitbrain.harness.history import INFO, History, Operations

Rows = NDArray[np.int64]
"""Positions in `History.operations`, ascending."""


class MonitorCannotDecide(Exception):
    """Raised if the fast linearizability check for a data type cannot decide a history.

    The general search then checks `parts`, the groups of operations that are undecided, or the whole history
    if `parts` is None.
    """

    def __init__(self, why: str, parts: list[Rows] | None = None) -> None:
        super().__init__(why)
        self.parts = parts
        """The independent parts that are undecided, or None for the whole history."""


@dataclass(frozen=True, slots=True)
class Violation:
    """A set of operations that is not linearizable, with an explanation."""

    kind: str
    """The name of the anomaly: "Out of order", "Lost element", ..."""
    summary: str
    rows: list[int]
    """The operations that show the violation, as positions in `History.operations`."""
    stuck: int
    """The row of the operation that the summary blames."""


@dataclass(frozen=True, slots=True)
class CallColumns:
    """The operations on one object, as columns in invocation order.

    This is the input of a monitor: a fast linearizability check for one data type.
    """

    history: History
    model: Model
    rows: Rows
    operations: Operations
    start: NDArray[np.int64]
    """The position of the invocation among this object's events."""
    finish: NDArray[np.int64]
    """The position of the completion, or `horizon` if the operation crashed."""
    horizon: int
    """A position after all events."""

    @classmethod
    def from_history(cls, history: History, model: Model, rows: Rows) -> CallColumns:
        operations = history.operations.take(rows)
        start, complete = operations.invoke.astype(np.int64), operations.complete.astype(np.int64)
        crashed = operations.outcome >= INFO
        horizon = len(history)
        # renumber the events of one object among many, because the monitors scan all positions
        if 4 * len(rows) < horizon:
            events = np.sort(np.concatenate([start, complete[~crashed]]))
            start, complete = np.searchsorted(events, start), np.searchsorted(events, complete)
            horizon = len(events)
        finish = np.where(crashed, horizon, complete)
        return cls(history, model, rows, operations, start, finish, horizon)

    def __len__(self) -> int:
        return len(self.rows)

    @property
    def crashed_mask(self) -> NDArray[np.bool_]:
        crashed: NDArray[np.bool_] = self.finish == self.horizon
        return crashed

    def mask_operations_by_function(self, f: str) -> NDArray[np.bool_]:
        """Return a mask of the operations with the function `f`."""
        named = np.array([name == f for name in self.history.fs], np.bool_)
        return named[self.operations.f]

    def arguments(self, which: NDArray[Any]) -> list[Any]:
        return self.history.arguments(self.operations.take(which))

    def results(self, which: NDArray[Any]) -> list[Any]:
        return self.history.results(self.operations.take(which))

    def describe_operation(self, at: int) -> str:
        """Return a description of the operation at position `at`, for use in a message."""
        return describe.describe_operation(self.history, int(self.rows[at]))

    def build_violation(self, kind: str, summary: str, positions: Iterable[int], stuck: int) -> Violation:
        """Build a `Violation` that shows the operations at `positions`, and blames the one at `stuck`."""
        rows = sorted({int(self.rows[at]) for at in positions})
        return Violation(kind, summary, rows, int(self.rows[stuck]))


Monitor = Callable[[CallColumns], Violation | None]
"""A function that checks one object. Raises MonitorCannotDecide, or `models.ModelFailed` for a malformed
operation."""
