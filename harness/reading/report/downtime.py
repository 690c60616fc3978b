"""States the longest outages during a run's faults and after them. They need not break a promise.

`checkers.service_account` defines an outage. One of a second or more is stated, for all requests or those of
one kind, on a side in the table of faults: an unharmed one, if that got requests. Without `-v`, the terminal
states outages from 5 s on. What the clients miss during a fault on their own links is no outage.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import NamedTuple

from splitbrain.checkers.service_account import Attempts, Service
from splitbrain.checkers.service_record import PeriodRecord, read_periods, select_requests
from splitbrain.harness.faults.kinds.narration import quote
from splitbrain.harness.history import History
from splitbrain.harness.reading.report import outages
from splitbrain.harness.reading.report.fault_service import Side
from splitbrain.harness.reading.report.fault_spans import FaultSpan
from splitbrain.harness.reading.report.fault_table import FaultRow
from splitbrain.harness.reading.report.formatting import format_duration
from splitbrain.harness.store import Results
from splitbrain.harness.support.terminal import pluralize

_SECONDS_MIN = 1.0
_HEALED_SECONDS_MIN = 3.0
"""A shorter outage after a heal is an ordinary restart."""
_OPERATION_ERRORS_MIN = 5


class _Downtime(NamedTuple):
    span: FaultSpan
    subject: str
    service: Service


def describe_downtime(history: History, rows: Sequence[FaultRow]) -> str:
    """Return a sentence on the longest outage, and one that counts the others, or ""."""
    requests = select_requests(history)
    served = requests.take(requests.is_answered()).group_by_operation().keys()
    found = [one for row in rows if row.span and (one := _find_downtime(row.span, row.sides, served))]
    found = [downtime for downtime in found if not _overlaps_fault_on_client(downtime.span, rows)]
    # The outage under a fault in the background is usually that of another one.
    found = [downtime for downtime in found if not downtime.span.is_ambient] or found
    if not found:
        return ""
    span, subject, service = max(found, key=lambda one: (round(one.service.outage, 1), one.span.begin))
    is_later = service.returned is not None and service.returned < service.outage / 2
    onset = f"After {outages.name_fault(span)},{' service went on at first, but then' * is_later}"
    lack = f"was served for {format_duration(service.outage)}"
    if service.first_success is not None and service.first_success >= service.outage:  # as in the table
        lack = f"succeeded for {format_duration(service.first_success)}"
    period = f"In {span.counted_part} of the fault" if span.counted_part else "During the whole fault"
    counts = f"{period}, {service.successes:,} of {service.attempts:,} attempts succeeded."
    text = f"{onset} no {subject} {lack}. {counts}"
    return f"{text} {pluralize(len(found) - 1, 'other fault')} had an outage too." if found[1:] else text


def _overlaps_fault_on_client(span: FaultSpan, rows: Sequence[FaultRow]) -> bool:
    on_client = (row.span for row in rows if row.span and row.span.hits_client)
    return any(other.begin < span.stopped and span.begin < other.stopped for other in on_client)


def measure_longest_outage(results: Results) -> float:
    """Return the most seconds for which no request, or none of one operation, was served."""
    periods = read_periods(results.verdicts)
    outages = (one.outage for period in periods for one in (period.service, *period.by_operation.values()))
    return max(outages, default=0.0)


def describe_downtime_after_heals(
    history: History, results: Results | None, spans: Sequence[FaultSpan]
) -> str:
    """Return a sentence on the longest outage after a heal, or ""."""
    periods = read_periods(results.verdicts if results else ())
    requests = select_requests(history)
    found = [
        (period, *outage)
        for period in periods
        if period.kind == "recovery" and (outage := _find_healed_outage(requests, period, periods[0]))
    ]
    if not found:
        return ""
    period, subject, seconds = max(found, key=lambda one: one[2])
    when = f"With no fault active, after the heal at {period.at:.1f} s"
    if lasting := outages.find_background_fault(spans, period.at):
        when = f"After another fault was healed at {period.at:.1f} s, with the {lasting.text} still active"
    return f"{when}, no {subject} was served for {format_duration(seconds)}."


def _find_healed_outage(
    requests: Attempts, period: PeriodRecord, baseline: PeriodRecord
) -> tuple[str, float] | None:
    """Return the subject and length of an outage: of all requests, or of those that did not recover."""
    end_ns = round((period.at + period.seconds) * 1e9)
    sent = requests.between(round(period.at * 1e9), end_ns)
    asked = [node for node, own in period.by_node.items() if own.attempts]
    via = f" via {outages.join_nodes(asked)}" if 0 < len(asked) < len(baseline.by_node) else ""
    subjects = [(f"request{via}", period.service, sent)]
    if period.recovery != "recovered":
        for name, own in period.by_operation.items():
            if baseline.by_operation.get(name, Service()).answers:
                subjects.append((quote(name), own, sent.of_operations([name])))
        for node, own in period.by_node.items():
            if baseline.by_node.get(node, Service()).answers:
                subjects.append((f"request via {node}", own, sent.on_nodes([node])))
    found = [(subject, own.outage) for subject, own, some in subjects if _has_outage(some, end_ns)]
    seconds_min = max([_HEALED_SECONDS_MIN, *(seconds / 2 for _, seconds in found)])
    return next(((subject, seconds) for subject, seconds in found if seconds >= seconds_min), None)


def _has_outage(requests: Attempts, end_ns: int) -> bool:
    """Return whether enough of the requests went unserved to speak of an outage."""
    return int(requests.is_unserved(end_ns).sum()) >= outages.ATTEMPTS_MIN


def _find_downtime(span: FaultSpan, sides: Sequence[Side], operations: Collection[str]) -> _Downtime | None:
    """Return an outage of the side that was served best: of all its requests, or else of a failing kind."""
    asked = [side for side in sides if side.service.attempts]
    side = min(asked, key=lambda one: (not one.is_unharmed, one.service.outage), default=None)
    if side is None or side.requests is None or span.stopped - span.begin < _SECONDS_MIN:
        return None
    service, candidates = side.service, []
    via = f" via {outages.join_nodes(side.nodes)}" * (len(asked) > 1)
    end_ns = round(span.stopped * 1e9)
    if _has_outage(side.requests, end_ns) or not service.answers:
        candidates.append(_Downtime(span, f"request{via}", service))
    for name, attempts in side.requests.group_by_operation().items() if service.answers else ():
        own = attempts.measure_watched(round(span.begin * 1e9), end_ns)
        if name in operations and own.errors >= max(_OPERATION_ERRORS_MIN, own.answers):
            candidates.append(_Downtime(span, f"{quote(name)}{via}", own))
    longest = max((one.service.outage for one in candidates), default=0.0)
    return next((one for one in candidates if one.service.outage >= max(_SECONDS_MIN, longest / 2)), None)
