"""Lays out the calls between services around a failed request as a sequence diagram.

The record does not say which request caused a call. So calls are chosen by their time and their caller, and
some may belong to other requests.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Literal, NamedTuple

from splitbrain.harness.faults.requests import ACTIONS
from splitbrain.harness.report.fault_spans import FaultSpan
from splitbrain.harness.report.formatting import format_seconds
from splitbrain.harness.report.operation_table import OperationRow
from splitbrain.harness.store.calls import Call
from splitbrain.harness.worlds.cluster import CLIENT

CALLS_MAX = 10
_NEAR_SECONDS = 1.0
"""How far from a request the diagram still shows calls and faults, such as those of a worker."""
_REQUEST_MARKS = {"delay": "held back", "reset": "connection reset", "kill-caller": "caller killed"}


class Message(NamedTuple):
    """An arrow of the diagram, or, without a sender, a note across all lanes."""

    at: float
    sender: str
    receiver: str
    text: str
    kind: Literal["request", "response", "event"]
    fault: Literal["", "late", "dropped"] = ""


class CallDiagram(NamedTuple):
    lanes: list[str]
    messages: list[Message]


def find_nearest_faulted_call(calls: Sequence[Call], rows: Sequence[OperationRow]) -> Call | None:
    """Return the call with a fault that is nearest in time to an operation, preferably at its node."""
    pairs = [(call, row) for call in calls if call.fault for row in rows]
    return min(pairs, key=lambda pair: _rank_call(*pair))[0] if pairs else None


def describe_faulted_call(call: Call, calls: Sequence[Call], rows: Sequence[OperationRow]) -> str:
    """Describe the nearest faulted call, and up to two others that arrived late during the operations.

    If it is not at their nodes, add the next two. A worker handles a queued job at an unknown time, so the
    nearest fault may have hit another job.
    """
    text = f"The nearest fault on a call: {_format_fault(call)}."
    arrivals = [
        f"{_format_fault(one)} until {format_seconds(at)}"
        for one in calls
        if one.fault and one != call and (at := one.delivered) is not None
        if any(row.sent <= at <= (row.ended or row.sent) for row in rows)
    ]
    if arrivals:
        text += f" Arrived late during the operations: {'; '.join(arrivals[:2])}."
    later = sorted((one for one in calls if one.fault and one.sent > call.sent), key=lambda one: one.sent)
    if later and {call.caller, call.callee}.isdisjoint(row.node for row in rows):
        text += f" Queued work may have met a later one: {'; '.join(map(_format_fault, later[:2]))}."
    return text


def _format_fault(call: Call) -> str:
    clause = ACTIONS[call.fault].format(f"{call.request} from {call.caller} to {call.callee}")
    return f"at {format_seconds(call.sent)}, {clause}"


def lay_out_diagram(
    calls: Sequence[Call], rows: Sequence[OperationRow], faults: Sequence[FaultSpan]
) -> CallDiagram | None:
    """Return the diagram for a finding's operations, or None if no call near them was recorded."""
    subjects = [row for row in rows if row.is_marked]
    if hit := find_nearest_faulted_call(calls, rows):
        _, nearest = min((_rank_call(hit, row), number) for number, row in enumerate(rows))
        if _compute_distance(hit, rows[nearest]) > _NEAR_SECONDS:
            hit = None if faults else hit  # the only kind of fault is worth showing at any distance
        elif rows[nearest] not in subjects:
            subjects.append(rows[nearest])
    shown = _select_calls(calls, subjects, hit)
    if not shown:
        return None
    messages = [message for call in shown for message in _iter_messages(call)]
    if all(call.caller != CLIENT for call in shown):  # only a client library's requests are recorded
        messages += [message for row in subjects for message in _iter_client_messages(row)]
    messages.sort(key=lambda one: one.at)
    names = dict.fromkeys([CLIENT, *(name for one in messages for name in (one.sender, one.receiver))])
    first, last = messages[0].at, messages[-1].at
    for span in faults:
        if span.requested <= last and first <= span.end:
            messages.append(Message(span.requested, "", "", f"Begins: {span.text}", "event"))
            messages += [Message(span.end, "", "", f"Ends: {span.text}", "event")] * (span.end <= last)
    return CallDiagram([*names], sorted(messages, key=lambda one: one.at))


def _compute_distance(call: Call, row: OperationRow) -> float:
    """Return the seconds between an operation and a call. A delayed call also counts when it arrives."""
    times = call.sent, call.delivered or call.sent
    return min(max(row.sent - at, at - (row.ended or row.sent), 0.0) for at in times)


def _rank_call(call: Call, row: OperationRow) -> tuple[float, bool, bool, float]:
    is_elsewhere = row.node not in (call.caller, call.callee)
    return _compute_distance(call, row), is_elsewhere, not row.is_marked, abs(call.sent - row.sent)


def _select_calls(calls: Sequence[Call], rows: Sequence[OperationRow], hit: Call | None) -> list[Call]:
    """Return the faulted call `hit`, and the calls that are nearest to it and to the operations."""
    near = [
        call
        for row in rows
        for call in calls
        if row.node == (call.callee if call.caller == CLIENT else call.caller)
        and not _compute_distance(call, row)
    ]
    if hit and hit not in near:
        around = [
            one for one in calls if one.caller == hit.caller and abs(one.sent - hit.sent) < _NEAR_SECONDS
        ]
        # A busy worker must not crowd out the operations' own calls.
        near += sorted(around, key=lambda one: abs(one.sent - hit.sent))[: CALLS_MAX // 2]
    # A retry after a timeout is just before the operation's end, and far from the fault.
    anchors = [at for row in rows for at in (row.sent, row.ended) if at is not None]
    anchors += [hit.sent, hit.delivered or hit.sent] if hit else []
    near.sort(key=lambda call: (call != hit, min(abs(call.sent - at) for at in anchors)))
    return [*dict.fromkeys(near)][:CALLS_MAX]


def _iter_client_messages(row: OperationRow) -> Iterator[Message]:
    yield Message(row.sent, CLIENT, row.node, row.text, "request")
    if row.ended is not None:
        yield Message(row.ended, row.node, CLIENT, row.outcome, "response")


def _iter_messages(call: Call) -> Iterator[Message]:
    request = Message(call.sent, call.caller, call.callee, call.request, "request")
    if mark := _REQUEST_MARKS.get(call.fault):
        yield request._replace(text=f"{call.request}: {mark}", fault="dropped")
        if call.delivered is None:
            return
        request = request._replace(at=call.delivered, text=f"{call.request}: arrives late", fault="late")
    yield request
    text = {"closed": "connection closed", "unanswered": "no response"}.get(call.outcome, call.outcome)
    response = Message(call.ended or request.at, call.callee, call.caller, text, "response")
    if call.fault == "lose-response":
        yield response._replace(text=f"{text}: response lost", fault="dropped")
    elif call.ended is not None:
        yield response
