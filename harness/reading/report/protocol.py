"""Prepares the data of the report's protocol view, in which `protocol.js` draws the nodes' steps."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Sequence
from typing import Any

from splitbrain.harness.history import History, Op
from splitbrain.harness.reading.report.fault_table import FaultRow
from splitbrain.harness.reading.report.findings import Finding
from splitbrain.harness.reading.report.formatting import format_value
from splitbrain.harness.reading.report.raft_rules import RULES
from splitbrain.harness.store import Results
from splitbrain.harness.store.protocol_trace import ProtocolEvent
from splitbrain.harness.verdict import Evidence

MESSAGES_MAX = 20_000
"""The maximum number of messages in a report; more would slow the page. The run's directory has them all."""
EVIDENCE_MAX = 8
_NEVER_SECONDS = 1e9
"""The end of a fault that was not healed. JSON has no infinity."""


def build_protocol_diagram_data(
    steps: Sequence[ProtocolEvent],
    nodes: Sequence[str],
    faults: Iterable[FaultRow],
    results: Results | None,
    history: History | None,
    proof: Finding | None,
) -> dict[str, Any]:
    """Return the data that `protocol.js` draws, with the violation of the report's `proof`, in seconds."""
    evidence = _find_first_evidence(results) if results else None
    broken = _find_violation_time(steps, results, history)
    if proof and proof.evidence and proof.evidence.operations and not _has_broken_rule(results):
        evidence, broken = proof.evidence, proof.detected_at
    messages = steps[0].about == "message"
    drawn = _select_events_to_draw(steps, broken) if messages else steps
    return {
        "nodes": nodes,
        "steps": drawn,
        "messages": _describe_traffic(steps, nodes, results) if messages else "",
        "evidence": _list_responses_in_evidence(evidence, history),
        "faults": [
            {"start": one.start, "end": min(one.end, _NEVER_SECONDS), "colour": one.colour, "text": one.label}
            for one in faults
        ],
        "broken": broken,
        "why": _explain_violation(results, evidence),
        "omitted": steps[0].left_out + len(steps) - len(drawn),
        "has_gossip": any(step.member or step.about == "gossip" for step in drawn),
        "has_raft": any(step.role for step in drawn),
        "looked_into": any(step.terms for step in steps),
    }


def _has_broken_rule(results: Results | None) -> bool:
    problems = results.problems if results else ()
    return any(problem.kind == "violation" and problem.error is None for problem in problems)


def _explain_violation(results: Results | None, evidence: Evidence | None) -> str:
    """Return a text that explains which rule or promise the run violated, or "" if it violated none."""
    if results is None:
        return ""
    for problem in results.problems:
        if problem.kind == "violation" and problem.error is None:
            return f"{problem.message.removesuffix('.')}. {RULES.get(problem.detail or '', '')}".strip()
    return "" if evidence is None else evidence.summary


def _select_events_to_draw(steps: Sequence[ProtocolEvent], broken: float | None) -> Sequence[ProtocolEvent]:
    """Choose at most MESSAGES_MAX consecutive protocol events from `steps` for the diagram.

    `broken` is the time of the violation, or None if there was none. With a violation, choose the events that
    lead up to it and a few after it. Without one, choose the first events of the run.
    """
    end = 0 if broken is None else bisect_right(steps, broken, key=lambda step: step.at) + MESSAGES_MAX // 10
    start = max(0, min(end, len(steps)) - MESSAGES_MAX)
    return steps[start : start + MESSAGES_MAX]


def _describe_traffic(steps: Sequence[ProtocolEvent], nodes: Sequence[str], results: Results | None) -> str:
    count = sum(step.node in nodes and step.to in nodes for step in steps)
    least = "more than " if steps[0].left_out else ""
    each = (
        f", {least}{count / results.operations:.1f} for each operation"
        if results and results.operations
        else ""
    )
    return f"The nodes sent each other {least}{count:,} messages{each}."


def _list_responses_in_evidence(evidence: Evidence | None, history: History | None) -> list[dict[str, Any]]:
    """Return the time and text of the last few successful responses in the evidence."""
    if evidence is None or history is None:
        return []
    answers = [op for index in sorted(evidence.operations) if (op := history.ops[index]).type == "ok"]
    return [{"at": op.time / 1e9, "text": _describe_response(op)} for op in answers[-EVIDENCE_MAX:]]


def _describe_response(op: Op) -> str:
    key = "" if op.key is None else f" {op.key}"
    return f"{op.node} responds to {op.f}{key}: {format_value(op.value, 24)}"


def _find_first_evidence(results: Results) -> Evidence | None:
    broken = (verdict for verdict in results.verdicts if verdict.valid in ("invalid", "allowed"))
    return next((one for verdict in broken for one in verdict.evidence if one.operations), None)


def _find_violation_time(
    steps: Sequence[ProtocolEvent], results: Results | None, history: History | None
) -> float | None:
    """Return the time at which the violation happened, in seconds, or None if there was none.

    If the violation stopped the run, that is the time of the last protocol step. Otherwise it is when the
    offending operation completed.
    """
    if results is None:
        return None
    if _has_broken_rule(results):
        return max((step.at for step in steps if not step.ended), default=None)
    if history is None or (evidence := _find_first_evidence(results)) is None:
        return None
    ends = history.operations.complete[history.operations.invoke == evidence.accused]
    return int(history.time[ends[0] if len(ends) and ends[0] >= 0 else max(evidence.operations)]) / 1e9
