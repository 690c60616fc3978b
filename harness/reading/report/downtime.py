"""States the longest outages during a run's faults and after them. They need not break a promise.

An outage is a second or more in which no request is served, or none of one kind, on a side in the table of
faults: an unharmed one, if that got requests. Without `-v`, the terminal states outages from 5 s on.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import NamedTuple

from msgspec import structs

from splitbrain.checkers.service_account import DECLINE, Attempts, Service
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
    served = requests.take(requests.result <= DECLINE).group_by_operation().keys()
    found = [one for row in rows if row.span and (one := _find_downtime(row.span, row.sides, served))]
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
    counts = f"{period}, {service.successes:,} of {service.attempts:,} of them succeeded."
    text = f"{onset} no {subject} {lack}. {counts}"
    return f"{text} {pluralize(len(found) - 1, 'other fault')} had an outage too." if found[1:] else text


def measure_longest_outage(results: Results) -> float:
    """Return the most seconds for which no request, or none of one operation, was served."""
    periods = read_periods(results.verdicts)
    outages = (one.outage for period in periods for one in (period.service, *period.by_operation.values()))
    return max(outages, default=0.0)


def describe_downtime_after_heals(results: Results | None, spans: Sequence[FaultSpan]) -> str:
    """Return a sentence on the longest outage after a heal, or ""."""
    periods = read_periods(results.verdicts if results else ())
    found = [
        (period, *outage)
        for period in periods
        if period.kind == "recovery" and (outage := _find_healed_outage(period, periods[0]))
    ]
    if not found:
        return ""
    period, subject, seconds = max(found, key=lambda one: one[2])
    when = f"With no fault active, after the heal at {period.at:.1f} s"
    if lasting := outages.find_background_fault(spans, period.at):
        when = f"After another fault was healed at {period.at:.1f} s, with the {lasting.text} still active"
    return f"{when}, no {subject} was served for {format_duration(seconds)}."


def _find_healed_outage(period: PeriodRecord, baseline: PeriodRecord) -> tuple[str, float] | None:
    """Return the subject and length of an outage: of all requests, or of those that did not recover."""
    asked = [node for node, own in period.by_node.items() if own.attempts]
    via = f" via {outages.join_nodes(asked)}" if 0 < len(asked) < len(baseline.by_node) else ""
    services = {f"request{via}": period.service}
    if period.recovery != "recovered":
        for name, own in period.by_operation.items():
            if baseline.by_operation.get(name, Service()).answers:
                services[quote(name)] = own
        for node, own in period.by_node.items():
            if baseline.by_node.get(node, Service()).answers:
                services[f"request via {node}"] = own
    found = [(subject, own.outage) for subject, own in services.items() if own.errors >= outages.ATTEMPTS_MIN]
    seconds_min = max([_HEALED_SECONDS_MIN, *(seconds / 2 for _, seconds in found)])
    return next(((subject, seconds) for subject, seconds in found if seconds >= seconds_min), None)


def _measure_first_wait(span: FaultSpan, requests: Attempts, service: Service) -> float:
    """Return for how long requests waited for the fault's first answer, or 0 if that was not unusual.

    `Service.outage` leaves out the requests that waited for a new leader, and were then answered.
    """
    if service.returned is None or not service.successes:
        return 0.0
    answered = span.begin + service.returned
    waiting = requests.between(round(span.begin * 1e9), round(answered * 1e9))
    if len(waiting) < outages.ATTEMPTS_MIN:
        return 0.0
    seconds = answered - int(waiting.began_ns[0]) / 1e9
    return seconds if seconds > 2 * (service.latency or 0.0) else 0.0


def _find_downtime(span: FaultSpan, sides: Sequence[Side], operations: Collection[str]) -> _Downtime | None:
    """Return an outage of the side that was served best: of all its requests, or else of a failing kind."""
    asked = [side for side in sides if side.service.attempts]
    side = min(asked, key=lambda one: (not one.is_unharmed, one.service.outage), default=None)
    if side is None or side.requests is None or span.stopped - span.begin < _SECONDS_MIN:
        return None
    service, candidates = side.service, []
    via = f" via {outages.join_nodes(side.nodes)}" * (len(asked) > 1)
    if service.attempts - service.answers >= outages.ATTEMPTS_MIN or not service.answers:
        candidates.append(_Downtime(span, f"request{via}", service))
    if wait := _measure_first_wait(span, side.requests, service):
        candidates.append(_Downtime(span, f"request{via}", structs.replace(service, outage=wait)))
    for name, attempts in side.requests.group_by_operation().items() if service.answers else ():
        own = attempts.measure(round(span.begin * 1e9), round(span.stopped * 1e9))
        if name in operations and own.errors >= max(_OPERATION_ERRORS_MIN, own.answers):
            candidates.append(_Downtime(span, f"{quote(name)}{via}", own))
    longest = max((one.service.outage for one in candidates), default=0.0)
    return next((one for one in candidates if one.service.outage >= max(_SECONDS_MIN, longest / 2)), None)
