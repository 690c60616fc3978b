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


class Ambiguous(Exception):
    """A monitor cannot decide this history, or only some of it: the search must, for each of `parts`."""

    def __init__(self, why: str, parts: list[Rows] | None = None) -> None:
        super().__init__(why)
        self.parts = parts
        """Independent of each other; None: all of it."""


@dataclass(frozen=True, slots=True)
class Violation:
    """Operations that fit in no order."""

    kind: str
    """What people call it: "Out of order", "Lost element", ..."""
    summary: str
    rows: list[int]
    """The operations that show it."""
    stuck: int
    """The one of them that the sentence is about."""


@dataclass(frozen=True, slots=True)
class Calls:
    """One object's operations that count, as columns of one length in the order of their invocations."""

    history: History
    model: Model
    rows: Rows
    operations: Operations
    start: NDArray[np.int64]
    """The moment of the invocation: its place among this object's events."""
    finish: NDArray[np.int64]
    """The moment of the completion; `horizon` if it crashed."""
    horizon: int
    """Later than all events."""

    @classmethod
    def of(cls, history: History, model: Model, rows: Rows) -> Calls:
        operations = history.operations.take(rows)
        start, complete = operations.invoke.astype(np.int64), operations.complete.astype(np.int64)
        crashed = operations.outcome >= INFO
        horizon = len(history)
        if 4 * len(rows) < horizon:  # one object of many: kernels walk along all events
            events = np.sort(np.concatenate([start, complete[~crashed]]))
            start, complete = np.searchsorted(events, start), np.searchsorted(events, complete)
            horizon = len(events)
        finish = np.where(crashed, horizon, complete)
        return cls(history, model, rows, operations, start, finish, horizon)

    def __len__(self) -> int:
        return len(self.rows)

    @property
    def crashed(self) -> NDArray[np.bool_]:
        crashed: NDArray[np.bool_] = self.finish == self.horizon
        return crashed

    def are(self, f: str) -> NDArray[np.bool_]:
        """Which have that function."""
        named = np.array([name == f for name in self.history.fs], np.bool_)
        return named[self.operations.f]

    def arguments(self, which: NDArray[Any]) -> list[Any]:
        return self.history.arguments(self.operations.take(which))

    def results(self, which: NDArray[Any]) -> list[Any]:
        return self.history.results(self.operations.take(which))

    def describe(self, at: int) -> str:
        """The operation at that position, in words."""
        return describe.describe(self.history, int(self.rows[at]))

    def violation(self, kind: str, summary: str, positions: Iterable[int], stuck: int) -> Violation:
        """What operations at these positions show."""
        rows = sorted({int(self.rows[at]) for at in positions})
        return Violation(kind, summary, rows, int(self.rows[stuck]))


Monitor = Callable[[Calls], Violation | None]
"""Raises Ambiguous, or `models.ModelFailed` of operations that the model does not have."""
