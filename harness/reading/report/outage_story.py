"""Tells a failure that is an outage: after which fault the service or the work stopped, what the nodes did
meanwhile, and what ended it.

Work has stopped if a check lacks every ID since a fault, but has earlier ones. The fault is the nearest in
time, which does not prove a cause.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace

from splitbrain.checkers._invariant.stalls import STALL, Stall
from splitbrain.checkers.service_account import DECLINE, SUCCESS, Period, get_service_account
from splitbrain.checkers.service_record import select_requests
from splitbrain.harness.faults.kinds import get_fault_kind
from splitbrain.harness.faults.kinds.narration import quote
from splitbrain.harness.history import History
from splitbrain.harness.reading.report import outages
from splitbrain.harness.reading.report.fault_spans import FaultSpan
from splitbrain.harness.reading.report.findings import Finding
from splitbrain.harness.reading.report.logs import Log
from splitbrain.harness.reading.report.outage_evidence import OutageEvidence, find_outage_evidence
from splitbrain.harness.reading.report.run_files import StoredRun
from splitbrain.harness.store import FAILED, Results
from splitbrain.harness.verdict import Evidence

_NODES_MAX = 3
_CLEAN_ANSWERS_MIN = 20
"""So many answers with hardly an error show that lasting errors began later."""
_SELF_REPAIR_NS = 100_000_000
"""An outage that ends at least so long before its period has not lasted to the next change of the faults."""
_ROUNDING_NS = 1_000_000


@dataclass(frozen=True, slots=True)
class OutageStory:
    """The sentences on one outage, the most telling first. Times are in seconds since the run began."""

    since: float
    until: float
    sentences: Sequence[str]

    def to_finding(self) -> Finding:
        """Return the outage in the form by which a story chooses its faults."""
        return Finding("", self.since, (), self.sentences[0], (self.since, self.until))


def may_be_outage(results: Results) -> bool:
    """Return whether `tell_outage` may have a story, which needs the logs."""
    details = (evidence.details for verdict in results.verdicts for evidence in verdict.evidence)
    return results.outcome == "no liveness" or any(STALL in one for one in details)


def tell_outage(
    run: StoredRun, finding: Finding | None, spans: Sequence[FaultSpan], logs: Sequence[Log]
) -> OutageStory | None:
    """Return the story of the run's subject, or None if that is no outage, or no request shows it."""
    results, history = run.subject, run.history
    if results is None or history is None or not len(history):
        return None
    if results.outcome == "no liveness":
        return _tell_missing_service(run, history, find_outage_evidence(results), spans, logs)
    if finding and finding.evidence and STALL in finding.evidence.details:
        with suppress(TypeError):  # a user's checker may have other data there
            return _tell_stall(run, finding.evidence, finding.detected_at, spans, logs)
    return None


def _tell_stall(
    run: StoredRun, evidence: Evidence, until: float, spans: Sequence[FaultSpan], logs: Sequence[Log]
) -> OutageStory:
    stall = Stall(**evidence.details[STALL])
    fault = outages.find_nearest_fault(spans, stall.since, stall.stopped_by)
    hosts = [*dict.fromkeys([*run.nodes, *(log.node for log in logs)])]
    spared = [node for node in hosts if fault is None or node not in fault.hit_nodes]
    fronts = (run.test.roles.requests_to if run.test else ()) or hosts
    workers = [node for node in hosts if node not in fronts]
    what = f"no {'job' if workers else 'work'} was finished"
    if evidence.kind != "missing":
        what = f"every request stayed in the check “{evidence.details.get('check')}”"
    active = {log.node for log in logs if any(at is None or at >= stall.since - 1 for at in log.times[-1:])}
    suspects = [node for node in workers or hosts if node in spared or node in active] or workers or hosts
    suspects = sorted(suspects, key=lambda node: (node not in spared, node not in active))
    sentences = [
        f"{outages.describe_onset(fault, stall.since)}, {what}.",
        *_describe_nodes(run, suspects, stall.since, until, spans, logs),
    ]
    return OutageStory(stall.since, until, sentences)


def _tell_missing_service(
    run: StoredRun,
    history: History,
    place: OutageEvidence | None,
    spans: Sequence[FaultSpan],
    logs: Sequence[Log],
) -> OutageStory | None:
    periods = get_service_account(history).periods
    at_ns = place.at * 1e9 + _ROUNDING_NS if place else math.inf
    period = next((one for one in reversed(periods) if one.begin_ns <= at_ns and one.state), periods[-1])
    if place and period.end_ns - place.until * 1e9 > _SELF_REPAIR_NS:
        period = replace(period, end_ns=round(place.until * 1e9) - _ROUNDING_NS)
    end = period.end_ns / 1e9
    earlier = [span for span in spans if span.requested < end]
    nodes = place.nodes if place else []
    background = outages.find_background_fault(spans, period.begin_ns / 1e9)
    is_fault_free = period.kind == "recovery" and not background
    if outage := outages.find_lasting_outage(history, period.begin_ns, period.end_ns, nodes):
        since, nodes = outage.since, [*outage.nodes]
        fault = outages.find_nearest_fault(earlier, since, since)
        first = f"{outages.describe_onset(fault, since)}, {outage.describe()}."
        if fault and is_fault_free:
            first += f" No fault was active from {period.begin_ns / 1e9:.1f} s to {outage.until:.1f} s."
        error = outage.describe_error()
    elif errors := _count_errors(history, period, nodes, is_fault_free):
        onset = _find_onset_of_errors(history, period, nodes)
        since = onset.faults[0].begin_ns / 1e9 if onset.faults else onset.begin_ns / 1e9
        first = (
            f"{outages.describe_onset(outages.find_nearest_fault(earlier, since, since), since)}, {errors}"
        )
        nodes, error = nodes or outages.list_failing_nodes(history, period), ""
    else:
        return None
    ending = _describe_ending(history, period, nodes, spans) if outage else ""
    states = [*_describe_nodes(run, nodes, since, end, earlier, logs)]
    if ending and states:
        states[0] = f"During the outage, {states[0]}"
    sentences = [first, ending, *states, error]
    return OutageStory(since, math.nextafter(end, 0), [*filter(None, sentences)])


def _find_onset_of_errors(history: History, period: Period, nodes: Sequence[str]) -> Period:
    """Return the first of the consecutive recoveries, up to `period`, whose errors lasted to their end."""
    requests = select_requests(history).on_nodes(nodes) if nodes else select_requests(history)
    baseline, *later = get_service_account(history).periods
    before, onset = requests.measure(0, baseline.end_ns), period
    for one in reversed(later) if period.kind == "recovery" else ():
        if one.kind == "recovery" and one.begin_ns < period.begin_ns:
            second_half = requests.measure((one.begin_ns + one.end_ns) // 2, one.end_ns)
            if second_half.answers and outages.has_more_errors(second_half, before):
                onset = one
            elif second_half.answers >= _CLEAN_ANSWERS_MIN:
                break
    return onset


def _count_errors(history: History, period: Period, nodes: Sequence[str], is_fault_free: bool) -> str:
    """Compare the errors of a period that had some service with those before the faults, or return ""."""
    requests = select_requests(history)
    requests = requests.on_nodes(nodes) if nodes else requests
    before = requests.measure(0, get_service_account(history).periods[0].end_ns)
    during = requests.measure(period.begin_ns, period.end_ns)
    if period.kind == "baseline" or not outages.has_more_errors(during, before):
        return ""
    when = "with no fault active" if is_fault_free else "during the fault"
    return (
        f"{during.errors:,} of {during.attempts:,} requests failed {when}. "
        f"Before the faults, {before.errors:,} of {before.attempts:,} did."
    )


def _describe_ending(
    history: History, period: Period, nodes: Sequence[str], spans: Sequence[FaultSpan]
) -> str:
    """Say when every operation that failed in the period was answered again, and after what."""
    requests, end = select_requests(history).on_nodes(nodes), period.end_ns / 1e9
    answers_ns = [  # also of requests that had waited since the period
        attempts.ended_ns[(attempts.result <= DECLINE) & (attempts.ended_ns >= period.end_ns)]
        for attempts in requests.group_by_operation().values()
        if attempts.measure(period.begin_ns, period.end_ns).outage and len(attempts.between(period.end_ns))
    ]
    if not answers_ns or not all(map(len, answers_ns)):
        # The chart shows a check's success, which looks like the return of the service.
        last_ns = int(requests.began_ns.max(initial=0))
        checks = get_service_account(history).attempts.on_nodes(nodes).between(last_ns + 1)
        if not (passed := checks.take(checks.result == SUCCESS)):
            return ""
        return f"Only a final check succeeded, at {passed.ended_ns[0] / 1e9:.1f} s, after the last request."
    at = max(int(times.min()) for times in answers_ns) / 1e9
    if period.kind == "fault":
        is_healed = any(fault.end_ns / 1e9 <= at for fault in period.faults)
        return f"Service returned only at {at:.1f} s, {'after' if is_healed else 'before'} the fault ended."
    if not (later_faults := [span for span in spans if end <= span.requested <= at]):
        return f"Service returned by itself at {at:.1f} s."
    last = later_faults[-1]
    if _ends_processes(last) and last.hit_nodes and last.end <= at:
        cause = f"another fault had restarted {outages.join_nodes(sorted(last.hit_nodes))}"
    else:
        cause = outages.name_fault(last)
    return f"Service returned only at {at:.1f} s, after {cause}."


def _ends_processes(span: FaultSpan) -> bool:
    return get_fault_kind(span.kind).kills


def _describe_nodes(
    run: StoredRun,
    nodes: Sequence[str],
    since: float,
    until: float,
    spans: Sequence[FaultSpan],
    logs: Sequence[Log],
) -> Iterator[str]:
    """Yield for the first nodes whether they ran between the two times, and their last words."""
    assert run.history is not None
    is_at_end = until * 1e9 > get_service_account(run.history).periods[-1].begin_ns + _ROUNDING_NS
    has_failed = run.results is not None and run.results.outcome in FAILED  # a pass quotes no log
    for node in nodes[:_NODES_MAX]:
        log = next((log for log in logs if log.node == node and not log.error), None)
        words = _describe_last_line(log, math.inf if is_at_end else until) if log and has_failed else ""
        if clauses := [*filter(None, [_describe_process(run, node, since, until, spans), words])]:
            yield f"{node} {', and '.join(clauses)}."


def _describe_process(
    run: StoredRun, node: str, since: float, until: float, spans: Sequence[FaultSpan]
) -> str:
    """Return a predicate such as "kept running", or "" if the run does not show it."""
    assert run.results is not None
    problems = (*run.results.problems, *run.results.tolerated)
    if any(one.kind in ("crash", "probe") and one.node == node for one in problems):
        return "exited during the run"
    own = [span for span in spans if node in span.nodes and span.requested < until and since <= span.end]
    if kills := [span for span in own if _ends_processes(span)]:
        return f"was started again at {kills[-1].end:.1f} s" if kills[-1].end < until else "was down"
    kinds = [get_fault_kind(span.kind) for span in own]
    if node not in run.nodes or any(kind.restarts != "never" or kind.pauses for kind in kinds):
        return ""
    return "kept running"


def _describe_last_line(log: Log, until: float) -> str:
    """Quote the last line up to a time. The indented lines of a stack trace say little on their own."""
    if not log.size:
        return "logged nothing"
    telling = [
        position
        for position, line in enumerate(log.lines)
        if line[:1].strip() and any(map(str.isalpha, line))
    ]
    timed = [(position, at) for position in telling if (at := log.times[position]) is not None]
    if timed and math.isfinite(until):
        telling = [position for position, at in timed if at <= until]
    if not telling or any(position == telling[-1] + 1 for position, _ in log.gaps):
        return ""
    line = quote(log.lines[telling[-1]].strip())
    if (logged_at := log.times[telling[-1]]) is not None and logged_at >= 0:
        return f"last logged {line} at {logged_at:.1f} s of the run"  # the log's clock has another origin
    return f"last logged {line}" if timed or math.isinf(until) else f"has a log that ends with {line}"
