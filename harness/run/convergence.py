"""The interface through which the final phase waits for replicas that converge only eventually."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol, runtime_checkable

from splitbrain.harness.generator import Operation
from splitbrain.harness.history import History, Op
from splitbrain.harness.test import Test


class ConvergenceWatch(Protocol):
    """The keys on which the nodes have yet to converge, according to their final reads."""

    due_ns: int
    """The time by which they must have converged."""
    pause_seconds: float
    """The time between two rounds of reads."""

    def record(self, completion: Op) -> None: ...

    def list_pending_reads(self) -> Sequence[Operation]: ...


@runtime_checkable
class Converging(Protocol):
    """A workload that can test the model "eventual"."""

    def watch_convergence(self, test: Test, history: History) -> ConvergenceWatch: ...
