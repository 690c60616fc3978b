"""What the checkers of this package share: the periods in which time bounds hold, and the form of a verdict.

All times are seconds since the run began.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from math import inf
from typing import Any, ClassVar, NamedTuple

from splitbrain.checkers._common.calls import Anomaly, Call, build_evidence_per_anomaly_kind
from splitbrain.checkers._common.time_bounds import NEEDS_QUORUM, build_lateness_excuse_details
from splitbrain.harness.faults import kinds
from splitbrain.harness.faults.operations import list_fault_operations
from splitbrain.harness.faults.timeline import NodeRestartTimeline, RestartSpan
from splitbrain.harness.history import History
from splitbrain.harness.verdict import Validity, Verdict

SLACK = 1.0
"""An allowance for an agent that is not scheduled for a while, and for a few round trips."""


class Span(NamedTuple):
    """A closed interval of time."""

    begin: float
    end: float

    def overlaps_any(self, others: Iterable[Span]) -> bool:
        return any(other.begin <= self.end and self.begin <= other.end for other in others)


def get_span(call: Call) -> Span:
    """Return when an operation may have taken effect. The span of a crashed operation has no end."""
    return Span(call.begun.time / 1e9, call.ended.time / 1e9 if call.ended else inf)


def _convert_restart(restart: RestartSpan) -> Span:
    return get_span(Call(restart.first, restart.last))


def compute_deadline(begin: float, seconds: float, interruptions: Iterable[Span]) -> float:
    """Return the end of the first `seconds` after `begin` that no interruption overlaps."""
    for span in sorted(interruptions):
        if span.begin <= begin + seconds:
            begin = max(begin, span.end)
    return begin + seconds


class Disturbance(NamedTuple):
    """A fault, from the invocation of its start to the completion of its stop."""

    span: Span
    kind: kinds.FaultKind
    record: kinds.FaultRecord

    def is_aimed_at(self, node: str) -> bool:
        return self.record.nodes is None or node in self.record.nodes

    def may_hit(self, node: str) -> bool:
        return not self.kind.victims_known or self.is_aimed_at(node)


class Disturbances:
    """The faults of a history. The cluster is *settled* once there has been none for `settle_seconds`."""

    def __init__(self, history: History, settle_seconds: float) -> None:
        self.settle_seconds = settle_seconds
        self.faults: list[Disturbance] = []
        operations = list_fault_operations(history)
        for number, one in enumerate(operations):
            record = one.record if one.has_succeeded else kinds.FaultRecord()
            own = get_span(Call(one.begun, one.completed))
            if one.is_start:
                # A start without a value may have been any variant, and an empty value gives the worst.
                kind = one.kind if record.is_readable else kinds.get_fault_kind(one.fault.kind, {})
                stops = (stop for stop in operations[number:] if stop.is_stop and stop.ends(one.fault))
                ends = (get_span(Call(stop.begun, stop.completed)).end for stop in stops)
                end = inf if kind.safety_only else next(ends, inf)
                self.faults.append(Disturbance(Span(own.begin, end), kind, record))
        self._restarts = NodeRestartTimeline(history)
        for restart in self._restarts.spans:
            if restart.node is not None:
                killed = kinds.FaultRecord(nodes=(restart.node,))
                self.faults.append(Disturbance(_convert_restart(restart), kinds.KILL, killed))
        self.clock_faults = [
            Span(one.span.begin, inf)
            if isinstance(one.record, kinds.ClockRecord) and one.record.constant
            else one.span
            for one in self.faults
            if one.kind.skews_clocks
        ]

    def find_settling_time(self, before: float) -> float:
        """Return when the cluster has recovered from its start and the faults that began by `before`."""
        ends = (one.span.end for one in self.faults if one.span.begin <= before)
        return max(ends, default=0.0) + self.settle_seconds

    def is_settled(self, span: Span) -> bool:
        return self.find_settling_time(span.end) <= span.begin

    def list_stalls(self, node: str) -> list[Span]:
        """Return when the node's timers and disk writes may have been late."""
        return [one.span for one in self.faults if one.may_hit(node) and not one.kind.affects_only_links]

    def list_restarts(self, node: str) -> list[Span]:
        """Return when the node may have been restarted."""
        return [*map(_convert_restart, self._restarts.list_spans(node))]

    def list_disk_losses(self, node: str) -> list[Span]:
        """Return when the node's disk may have been wiped, exchanged or damaged."""
        return [
            one.span
            for one in self.faults
            if one.is_aimed_at(node)
            and (
                one.kind.damages_disk
                or one.kind.name not in kinds.KINDS
                or (one.kind.replaces_nodes and {*one.record.variants}.isdisjoint(_KEEP_THE_DISK))
            )
        ]


_KEEP_THE_DISK = ("restart", "restart-minority", "hand-over", "rename", "leave")


class AnomalyChecker(ABC):
    """A checker that reports the first anomaly of each kind, and counts what it was able to check."""

    name: str
    function: ClassVar[str]
    """The function whose responses it checks. A shrunk history may have only those of another checker."""
    timed_kinds: ClassVar[tuple[str, ...]] = ()
    """The kinds of evidence that a crashed node or a saturated machine can explain."""
    expected_counts: ClassVar[tuple[str, ...]] = ()
    """What a run of the usual length checks. The verdict reports those that a run did not reach."""

    @abstractmethod
    def find_anomalies(
        self, history: History, calls: Sequence[Call], counts: Counter[str]
    ) -> Iterator[Anomaly]:
        """Yield the anomalies in `calls`, the operations that did not fail. Add each check to `counts`."""

    def list_untested(self, history: History, counts: Counter[str]) -> list[str]:
        """Return what the run should have checked, and did not."""
        return [what for what in self.expected_counts if what not in counts]

    def describe_counts(self, counts: Counter[str]) -> str:
        return ", ".join(f"{count} {what}" for what, count in sorted(counts.items()))

    def check(self, history: History) -> Verdict:
        calls = [
            Call(begun, ended if ended and ended.type == "ok" else None)
            for begun, ended in history.pairs()
            if ended is None or ended.type != "fail"
        ]
        counts: Counter[str] = Counter()
        evidence = build_evidence_per_anomaly_kind(self.find_anomalies(history, calls, counts))
        valid: Validity = "valid"
        summary = f"Checked {self.describe_counts(counts)}."
        if evidence:
            valid, summary = "invalid", evidence[0].summary
        elif not counts and calls and self.function not in history.fs:
            summary = f"The history has no {self.function}."
        elif not counts:
            valid, summary = "unknown", "There is nothing to check: no response could be judged."
        details: dict[str, Any] = {
            "checked": dict(counts),
            **build_lateness_excuse_details(evidence, self.timed_kinds, NEEDS_QUORUM),
        }
        if valid == "valid" and (missed := self.list_untested(history, counts)):
            details["untested"] = f"No {' or '.join(missed)} could be checked."
            summary += f" {details['untested']}"
        return Verdict(checker=self.name, valid=valid, summary=summary, evidence=evidence, details=details)
