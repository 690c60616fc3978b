"""Operations and anomalies, for checkers that name each kind of violation and report the first of each."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import NamedTuple

import msgspec

from splitbrain.checkers._common import describe
from splitbrain.harness.history import History, Op
from splitbrain.harness.verdict import Evidence


class Call(NamedTuple):
    """An operation that succeeded or has an unknown outcome, as a pair of events.

    `begun` is the invocation. `ended` is the completion, or None if the outcome is unknown.
    """

    begun: Op
    ended: Op | None

    def __str__(self) -> str:
        node = f" on {self.begun.node}" if self.begun.node else ""
        time = describe.format_op_time(self.begun)
        return f"the {self.begun.f} of process {self.begun.process}{node} at {time}"

    def is_on_same_node(self, other: Call) -> bool:
        return self.begun.node is not None and self.begun.node == other.begun.node

    @property
    def last_index(self) -> int:
        return (self.ended or self.begun).index

    @property
    def last_time(self) -> int:
        return (self.ended or self.begun).time


class Anomaly(NamedTuple):
    """A violation, with the operations that prove it."""

    kind: str
    text: str
    calls: tuple[Call, ...]
    """The offending operation is the last."""

    @property
    def last_index(self) -> int:
        """The history index of the last event among the operations that prove the anomaly."""
        return max(call.last_index for call in self.calls)


def build_evidence_per_anomaly_kind(anomalies: Iterable[Anomaly]) -> list[Evidence]:
    """Return one piece of evidence for each kind of anomaly, built from the first anomaly of that kind.

    The result is ordered by each kind's first appearance in `anomalies`. In each piece of evidence,
    `details["affected"]` lists the event index of the offending operation of every anomaly of that kind.
    """
    first: dict[str, Anomaly] = {}
    affected: dict[str, set[int]] = {}
    for anomaly in anomalies:
        first.setdefault(anomaly.kind, anomaly)
        affected.setdefault(anomaly.kind, set()).add(anomaly.calls[-1].last_index)
    return [
        Evidence(
            kind=describe.slugify(kind),
            summary=f"{kind.capitalize()}: {text}.",
            operations=sorted({event.index for call in calls for event in call if event is not None}),
            details={"kind": kind, "affected": sorted(affected[kind])},
        )
        for kind, text, calls in first.values()
    ]


@contextmanager
def add_location_to_errors(history: History, invocation: Op) -> Iterator[None]:
    """Add an operation's position in the history file to any parsing error that the `with` block raises.

    The position is that of `invocation`. The error is raised again as a ValueError that starts with
    "file:line".
    """
    try:
        yield
    except (ValueError, msgspec.ValidationError) as error:
        place = f"{history.source}:{history.get_line_number(invocation.index)}"
        raise ValueError(f"{place}: this {invocation.f} cannot be checked: {error}") from error
