"""Finds in the account of service the requests that went unanswered, and names the fault before them."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass, replace

import numpy as np

from splitbrain.checkers.service_account import ERROR, Attempts, Period, Service
from splitbrain.checkers.service_record import select_requests
from splitbrain.harness.faults.kinds import get_fault_kind
from splitbrain.harness.faults.kinds.narration import join_words, quote
from splitbrain.harness.faults.wording import format_nodes
from splitbrain.harness.history import History
from splitbrain.harness.reading.report.fault_spans import FaultSpan
from splitbrain.harness.reading.report.formatting import format_duration

ATTEMPTS_MIN = 3
"""Fewer failed attempts are no outage."""

_ERROR_SHARE_MIN = 0.1
_RELAPSE_NS_MIN = 2_000_000_000
"""After answers, a shorter series of errors may be chance."""
_NAMES_MAX = 4
_NEAR_SECONDS = 1.0


@dataclass(frozen=True, slots=True)
class Outage:
    """An unbroken series of requests without an answer. Times are in seconds since the run began."""

    since: float
    until: float
    attempts: int
    nodes: Sequence[str]
    """The nodes that got the requests."""
    last_error: str
    subject: str = "request"
    """Which requests, such as "request via n2"."""

    def describe(self) -> str:
        """Return a clause such as "no request was served for 25.0 s (249 were sent from 2.0 s to 27.0 s)"."""
        duration = format_duration(self.until - self.since)
        sent = f"{self.attempts:,} were sent from {self.since:.1f} s to {self.until:.1f} s"
        return f"no {self.subject} was served for {duration} ({sent})"

    def describe_error(self) -> str:
        return f"The last error was {quote(self.last_error)}." if self.last_error else ""


def find_lasting_outage(
    history: History, begin_ns: int, end_ns: int, nodes: Sequence[str] = ()
) -> Outage | None:
    """Return the outage that lasted to the end of an interval: of all `nodes`, of some, or of one operation.

    It may have begun before the interval. Without `nodes`, all count.
    """
    requests = select_requests(history).between(0, end_ns)
    asked = requests.group_by_node().keys()
    requests = requests.on_nodes(nodes) if nodes else requests

    def find(attempts: Attempts) -> Outage | None:
        return _find_unanswered_tail(history, attempts, begin_ns, end_ns)

    by_node = requests.group_by_node()
    silent = [node for node, attempts in by_node.items() if find(attempts)]
    total = find(requests.on_nodes(silent) if silent else requests)
    # At the end, a run sends only the operation that fails, which then looks like an outage of all.
    latest = total.since - _RELAPSE_NS_MIN / 1e9 if total else math.inf
    for name, attempts in requests.group_by_operation().items():
        if attempts.is_answered().any() and (outage := find(attempts)) and outage.since < latest:
            return replace(outage, subject=quote(name))
    if total and len(total.nodes) < len(asked):
        return replace(total, subject=f"request via {join_nodes(total.nodes)}")
    return total


def _find_unanswered_tail(history: History, attempts: Attempts, begin_ns: int, end_ns: int) -> Outage | None:
    answers = np.flatnonzero(attempts.is_answered(end_ns))
    tail = attempts.take(slice(answers[-1] + 1, None)) if len(answers) else attempts
    errors = tail.take(tail.has_error(end_ns))
    unserved = tail.take(tail.is_unserved(end_ns)).between(begin_ns)
    # One or two errors at the very end may be chance.
    has_lasted = len(unserved.between(begin_ns, end_ns - int(_NEAR_SECONDS * 1e9))) > 0
    if len(tail) < ATTEMPTS_MIN or not (has_lasted or len(unserved) >= ATTEMPTS_MIN):
        return None
    error = history.ops[int(history.operations.complete[errors.row[-1]])].error if len(errors) else ""
    since_ns, until_ns = int(tail.began_ns[0]), min(end_ns, int(tail.ended_ns.max()))
    if len(attempts.between(begin_ns, since_ns)) > len(tail) and until_ns - since_ns < _RELAPSE_NS_MIN:
        return None
    return Outage(since_ns / 1e9, until_ns / 1e9, len(tail), [*tail.group_by_node()], error or "")


def has_more_errors(service: Service, before: Service) -> bool:
    """Return whether errors are so much more frequent than before that a story should mention them."""
    share = before.errors / max(before.attempts, 1) + _ERROR_SHARE_MIN
    return service.errors >= max(ATTEMPTS_MIN, share * service.attempts)


def list_failing_nodes(history: History, period: Period) -> list[str]:
    """Return the nodes with errors in the period, the one with the most first."""
    requests = select_requests(history).between(period.begin_ns, period.end_ns)
    errors = requests.take(requests.result == ERROR).group_by_node()
    return sorted(errors, key=lambda node: -len(errors[node]))


def find_nearest_fault(spans: Sequence[FaultSpan], begin: float, end: float) -> FaultSpan | None:
    """Return the fault that best explains a change between two times, or None if all came later."""

    def rank(span: FaultSpan) -> tuple[bool, bool, float]:
        is_over = span.end + _NEAR_SECONDS < begin
        distance = begin - span.end if is_over else min(abs(span.requested - begin), abs(span.begin - begin))
        return is_over, span.is_ambient, distance

    return min((span for span in spans if span.requested <= end + _NEAR_SECONDS), key=rank, default=None)


def find_background_fault(spans: Sequence[FaultSpan], at: float) -> FaultSpan | None:
    """Return a fault that outlasted the heal at a time. A period of recovery ignores a slow disk."""
    return next((one for one in spans if one.is_ambient and one.begin <= at < one.end - _NEAR_SECONDS), None)


def name_fault(span: FaultSpan) -> str:
    """Return the words that follow "after", such as "redis was killed at 2.0 s"."""
    kind, nodes = get_fault_kind(span.kind), sorted(span.hit_nodes)
    subject = f"{join_nodes(nodes)} {'was' if len(nodes) == 1 else 'were'}" if nodes else ""
    if not nodes or span.is_action or not (kind.kills or kind.pauses):
        event = f"the {span.text}"
        if span.has_time_in_text:
            return event
    elif kind.changes_addresses:
        event = f"{subject} moved to a new address"
    elif kind.loses_unsynced:
        event = f"{join_nodes(nodes)} lost power"
    elif kind.is_silent:
        event = f"{subject} killed silently"
    elif kind.is_graceful:
        event = f"{subject} stopped gracefully"
    else:
        event = f"{subject} {'killed' if kind.kills else 'frozen'}"
    return f"{event} at {span.begin:.1f} s"


def describe_onset(fault: FaultSpan | None, since: float) -> str:
    """Return the start of a sentence on something that began at the time `since`."""
    if fault is None:
        return f"From {since:.1f} s on"
    if since > fault.begin + _NEAR_SECONDS:
        return f"From {since:.1f} s on, after {name_fault(fault)}"
    return f"After {name_fault(fault)}"


def join_nodes(nodes: Sequence[str]) -> str:
    return join_words(nodes) if len(nodes) <= _NAMES_MAX else format_nodes(nodes)
