"""The time that the faults of a history add to a deadline.

Rules
-----
1. A client with exponential backoff may sleep for about as long as it has been failing. So a default deadline
   is at least twice the outage before it. A declared deadline gets no such allowance.
2. Work that one node schedules by its clock is due on another one later, by the difference of their clocks.
   Work from before a clock was set back is due later too.
"""

from __future__ import annotations

from splitbrain.checkers.service_account import ERROR, Period, ServiceAccount, get_service_account
from splitbrain.harness.faults.kinds import ClockRecord
from splitbrain.harness.faults.operations import list_fault_operations
from splitbrain.harness.faults.timeline import list_injected_faults
from splitbrain.harness.history import History

BACKOFF_SECONDS_MAX = 600.0

_BACKOFF_FACTOR = 2
_LAST_ATTEMPTS = 10


def allow_for_backoff(history: History, default_seconds: float, position: int = -1) -> float:
    """Return the default deadline of the recovery at this position in the periods, by rule 1."""
    account = get_service_account(history)
    outage_seconds = 0.0
    for period in reversed(account.periods[1:position]):
        if outage_seconds >= BACKOFF_SECONDS_MAX or _has_ended_outage(account, period):
            break
        outage_seconds += period.seconds
    return extend_for_outage(default_seconds, outage_seconds)


def extend_for_outage(default_seconds: float, outage_seconds: float) -> float:
    """Return the default deadline of the recovery from an outage of this length, by rule 1."""
    return max(default_seconds, min(round(_BACKOFF_FACTOR * outage_seconds, 0), BACKOFF_SECONDS_MAX))


def _has_ended_outage(account: ServiceAccount, period: Period) -> bool:
    if period.kind != "recovery":
        return False
    results = account.attempts.within(period).result[-_LAST_ATTEMPTS:]
    return len(results) > 0 and ERROR not in results


def list_setback_ends_ns(history: History) -> list[tuple[int, int]]:
    """Return when each heal set a clock back, and when that clock showed its earlier time again."""
    return [
        (one.completed.time, one.completed.time + round(max(one.record.set_back.values()) * 1e9))
        for one in list_fault_operations(history)
        if one.completed and isinstance(one.record, ClockRecord) and one.record.set_back
    ]


def compute_skew_seconds(history: History, node_count: int, at_ns: int) -> float:
    """Return by how much the clocks can delay work at a time after the last heal, by rule 2."""
    offsets: dict[str, float] = {}
    for fault in list_injected_faults(history):
        if isinstance(fault.record, ClockRecord) and fault.record.constant:
            for node, skew in (fault.record.clocks or {}).items():
                offsets[node] = offsets.get(node, 0.0) + skew.offset
    clocks = [*offsets.values()] if len(offsets) >= node_count else [0.0, *offsets.values()]
    behind_ns = max([0, *(until_ns - at_ns for _, until_ns in list_setback_ends_ns(history))])
    return max(clocks) - min(clocks) + behind_ns / 1e9
