"""Dates the symptoms of a failed trial, and tells its causes from their likely consequences.

Rules
-----
1. A crash, or a violation that a node itself reported, is always a cause. It excuses no wrong response.
2. Lasting damage, such as a lost write, explains every later violation. It is dated by the earliest time at
   which it may have happened.
3. A wrong response explains only other wrong responses, and only those that follow within `_ECHO_SECONDS`
   and share its key or an operation. Two frequent bugs often show at about the same time. The violations
   of a system file's checks never explain each other.
4. Any other symptom explains a failure to recover, and a crash does so best.
5. The first key of a family, such as the anomalies of transactions, explains the others.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

from msgspec.structs import replace

from splitbrain.harness.faults.wording import format_nodes
from splitbrain.harness.history import History
from splitbrain.harness.reading.report.call_diagram import describe_faulted_call, find_nearest_faulted_call
from splitbrain.harness.reading.report.fault_spans import list_fault_spans
from splitbrain.harness.reading.report.findings import Finding, locate_failures
from splitbrain.harness.reading.report.formatting import format_seconds
from splitbrain.harness.reading.report.operation_table import list_rows
from splitbrain.harness.records.failure_kinds import NOT_RECOVERED, get_kind, get_row, is_same_family
from splitbrain.harness.records.run import FailureRecord
from splitbrain.harness.store import Results, signatures
from splitbrain.harness.store.calls import Call

_ECHO_SECONDS = 2.0


def list_failures(
    history: History,
    results: Results,
    nodes: Sequence[str],
    known_causes: Collection[str] = (),
    calls: Sequence[Call] = (),
    open_keys: Collection[str] = (),
) -> list[FailureRecord]:
    """Return a record for each symptom of a failed run: first the causes, the earliest first.

    The `known_causes` have occurred on their own in other trials, so they are no sign of a divergence. The
    `open_keys` come after the other causes, and are neither the causes nor the consequences of those.
    """
    end = int(history.time[-1]) / 1e9 if len(history) else 0.0
    parts = signatures.split_by_symptom(results)
    found = {name: one for name, part in parts.items() for one in locate_failures(history, part, ())[:1]}
    reported = {name for name, part in parts.items() if signatures.is_reported_by_node(part)}
    wrong = [one for name, one in found.items() if name not in (*reported, *known_causes)]
    subjects = {name: _list_subjects(found.get(name)) for name in parts}
    failures = []
    for name, part in parts.items():
        failure = FailureRecord(
            symptom=name, evidence=part.summary.strip().partition("\n")[0], at=end, seen=end
        )
        if (finding := found.get(name)) is not None:
            failure.at, failure.seen = finding.window or (finding.at, finding.at)
            rows = list_rows(history, finding)[0] if calls else []
            if call := find_nearest_faulted_call(calls, rows):
                failure.evidence += f" {describe_faulted_call(call, calls, rows)}"
            if name == signatures.DIVERGED:
                failure = _explain_divergence(failure, finding, wrong, history, nodes)
        failures.append(failure)
    # A family keeps the checker's order, so that its first key does not change from trial to trial.
    times = {
        one.symptom: min(
            [one.at, *(other.at for other in failures if is_same_family(one.symptom, other.symptom))]
        )
        for one in failures
    }
    failures.sort(key=lambda one: (get_kind(one.symptom) == NOT_RECOVERED, times[one.symptom]))
    for position, failure in enumerate(failures):
        is_open = failure.symptom in open_keys
        alike = (other for other in failures[:position] if (other.symptom in open_keys) == is_open)
        earlier = (one for one in alike if _explains(one, failure, reported, subjects))
        failure.follows = next(
            (
                one.follows or one.symptom
                for one in sorted(earlier, key=lambda one: one.symptom not in reported)
            ),
            "",
        )
    return sorted(failures, key=lambda one: (bool(one.follows), one.symptom in open_keys))


def put_cause_first(
    failures: Sequence[FailureRecord], symptom: str, known_causes: Collection[str]
) -> list[FailureRecord]:
    """Make this symptom the first cause. The others follow from it, unless they are known causes."""
    first = [replace(one, follows="") for one in failures if one.symptom == symptom]
    others = (one for one in failures if one.symptom != symptom)
    return first + [one if one.symptom in known_causes else replace(one, follows=symptom) for one in others]


def find_faulted_call(history: History, results: Results, symptom: str, calls: Sequence[Call]) -> Call | None:
    """Return the call with a fault that most likely belongs to the operations which show a symptom."""
    findings = locate_failures(history, signatures.split_by_symptom(results).get(symptom, results), ())
    return find_nearest_faulted_call(calls, list_rows(history, findings[0])[0]) if findings else None


def describe_missing_verdict(results: Results) -> str:
    """Return in one line why a run has no verdict, with the log of a node that ended in the set-up."""
    line = results.summary_with_hint.strip().partition("\n")[0]
    errors = (
        one.error for one in results.problems if one.kind == "crash" and results.outcome == "setup failed"
    )
    logged = next((error for error in errors if error is not None and error.line), None)
    return f"{line} ({logged.node}| {logged.title})" if logged else line


def _list_subjects(finding: Finding | None) -> set[object]:
    if finding is None or (evidence := finding.evidence) is None or "check" in evidence.details:
        return set()
    return {*evidence.operations, *[str(evidence.key)] * (evidence.key is not None)}


def _explains(
    earlier: FailureRecord, later: FailureRecord, reported: set[str], subjects: Mapping[str, set[object]]
) -> bool:
    if get_kind(later.symptom) == NOT_RECOVERED or is_same_family(earlier.symptom, later.symptom):
        return True
    if earlier.symptom in reported or later.symptom in reported:
        return False
    is_echo = not get_row(later.symptom).is_lasting and later.at - earlier.at <= _ECHO_SECONDS
    is_related = not subjects[earlier.symptom].isdisjoint(subjects[later.symptom])
    return (is_echo and is_related) or get_row(earlier.symptom).is_lasting


def _explain_divergence(
    failure: FailureRecord, finding: Finding, wrong: Sequence[Finding], history: History, nodes: Sequence[str]
) -> FailureRecord:
    """Date a divergence by the first violation that involves an odd node, and name the fault before that.

    The comparison at the end sees only the last write of each key, which may be much later. The earlier
    violation may be another bug, so `seen` stays, and reruns keep the faults up to then.
    """
    text, odd = failure.evidence, set(nodes)
    if finding.evidence is not None and finding.evidence.kind == "diverged":
        text, odd = finding.text, set(finding.nodes or nodes)

    def involves_odd_node(one: Finding) -> bool:
        events = one.evidence.operations if one.evidence else ()
        return any(history.ops[event].node in odd for event in events if 0 <= event < len(history))

    at = min([failure.at, *(one.detected_at for one in wrong if involves_odd_node(one))])
    faults = [one for one in list_fault_spans(history, nodes) if one.requested <= at and one.hit_nodes & odd]
    where = "" if odd == set(nodes) else f" on {format_nodes(sorted(odd))}"
    text += f" The first sign is at {format_seconds(at)}"
    if last := [one for one in faults if not one.is_ambient][-1:] or faults[-1:]:
        text += f". The last fault{where} before it: {last[0].text}, from {format_seconds(last[0].begin)}."
    else:
        text += f", before any fault{where}."
    return replace(failure, evidence=text, at=at)
