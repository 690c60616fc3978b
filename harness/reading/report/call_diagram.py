"""Lays out the calls between services around a failed request as a sequence diagram.

The diagram follows the operation's ID through all services. If no call carried it, calls are chosen by their
time and their caller, and some may belong to other requests.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Literal, NamedTuple

from splitbrain.harness.faults.requests import ALL_ACTIONS, CLIENT, shorten_request_name
from splitbrain.harness.reading.report.fault_spans import FaultSpan
from splitbrain.harness.reading.report.formatting import format_seconds
from splitbrain.harness.reading.report.operation_table import OperationRow
from splitbrain.harness.store.calls import Call

CALLS_MAX = 10
FOLLOWED_CALLS_MAX = 20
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
    followed: str = ""
    """The ID that the calls carried, or "" if they were chosen only by time."""
    left_out: int = 0
    """How many more calls carried the ID."""


def list_carrying_calls(calls: Sequence[Call], rows: Sequence[OperationRow]) -> list[Call]:
    """Return the calls that carried the marked operation's ID, in the order in which it passed."""
    if (row := _find_followed_row(rows)) is None:
        return []
    found = [one for one in calls if row.identifier in (*one.request_ids, *one.response_ids)]
    return sorted(found, key=lambda call: _get_passing_time(call, row))


def _find_followed_row(rows: Sequence[OperationRow]) -> OperationRow | None:
    return next((row for row in rows if row.is_marked and row.identifier is not None), None)


def _get_passing_time(call: Call, row: OperationRow) -> float:
    """Return when the call first carried the operation's ID. A poll may be much older than its response."""
    return call.sent if row.identifier in call.request_ids else call.ended or call.sent


def find_nearest_faulted_call(calls: Sequence[Call], rows: Sequence[OperationRow]) -> Call | None:
    """Return the first call with a fault that carried the operation's ID.

    Without one, return the call with a fault that is nearest in time to an operation or to a call with the
    ID, preferably at the same node.
    """
    carrying = list_carrying_calls(calls, rows)
    if hit := next((call for call in carrying if call.fault), None):
        return hit
    ends = {(call.caller, call.callee, call.ended) for call in carrying if call.outcome == "closed"}
    if hit := next((one for one in calls if one.fault and (one.caller, one.callee, one.ended) in ends), None):
        return hit  # it reset a connection that the operation shared
    steps = [*rows, *_list_steps(carrying, rows)]
    hits = [call for call in calls if call.fault]
    if carrying:  # a call with other IDs belongs to other operations
        hits = [call for call in hits if not (call.request_ids or call.response_ids)] or hits
    pairs = [(call, step) for call in hits for step in steps]
    return min(pairs, key=lambda pair: _rank_call(*pair))[0] if pairs else None


def _list_steps(carrying: Sequence[Call], rows: Sequence[OperationRow]) -> list[OperationRow]:
    """Return a row for each time and node at which the followed operation was seen."""
    if (row := _find_followed_row(rows)) is None:
        return []
    return [
        row._replace(sent=_get_passing_time(call, row), ended=call.ended, node=call.caller)
        for call in _select_carrying_calls(carrying, row)
    ]


def describe_faulted_call(call: Call, calls: Sequence[Call], rows: Sequence[OperationRow]) -> str:
    """Describe the nearest faulted call, and up to two others that arrived late during the operations.

    If it is not at their nodes, add the next two. A worker handles a queued job at an unknown time, so the
    nearest fault may have hit another job. If the call carried the operation's ID, there is no such doubt,
    and only other calls with that ID are added.
    """
    carrying, row = list_carrying_calls(calls, rows), _find_followed_row(rows)
    if row and call in carrying:
        hits = [one for one in carrying if one.fault]
        subject = "A fault hit a call" if len(hits) == 1 else f"Faults hit {len(hits)} calls"
        return f"{subject} with the ID {row.identifier}: {'; '.join(map(_format_fault, hits[:3]))}."
    text = f"The nearest fault on a call: {_format_fault(call)}."
    if row and carrying:
        return f"{text} The ID {row.identifier} was not seen in that call."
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
    clause = ALL_ACTIONS[call.fault].format(
        f"{shorten_request_name(call.request)} from {call.caller} to {call.callee}"
    )
    return f"at {format_seconds(call.sent)}, {clause}"


def lay_out_diagram(
    calls: Sequence[Call], rows: Sequence[OperationRow], faults: Sequence[FaultSpan]
) -> CallDiagram | None:
    """Return the diagram for a finding's operations, or None if no call near them was recorded."""
    if (followed := _find_followed_row(rows)) and (carrying := list_carrying_calls(calls, rows)):
        return _follow_operation(followed, carrying, find_nearest_faulted_call(calls, rows), faults)
    subjects = [row for row in rows if row.is_marked]
    if hit := find_nearest_faulted_call(calls, rows):
        _, nearest = min((_rank_call(hit, row), number) for number, row in enumerate(rows))
        if _compute_distance(hit, rows[nearest]) > _NEAR_SECONDS:
            hit = None if faults else hit  # the only kind of fault is worth showing at any distance
        elif rows[nearest] not in subjects:
            subjects.append(rows[nearest])
    shown = _select_calls([one for one in calls if one.outcome != "pushed"], subjects, hit)
    if not shown:
        return None
    messages = [message for call in shown for message in _iter_messages(call)]
    if all(call.caller != CLIENT for call in shown):  # only a client library's requests are recorded
        messages += [message for row in subjects for message in _iter_client_messages(row)]
    return _arrange_messages(messages, faults)


def _follow_operation(
    row: OperationRow, carrying: Sequence[Call], hit: Call | None, faults: Sequence[FaultSpan]
) -> CallDiagram:
    shown, messages = _select_carrying_calls(carrying, row), []
    for call in shown:
        arrows = [*_iter_messages(call)]
        if row.identifier not in call.request_ids and call.fault not in _REQUEST_MARKS:
            # The request, such as a worker's poll, had nothing to do with the operation yet.
            arrows = [arrows[-1]._replace(text=f"{arrows[0].text}: {arrows[-1].text}")]
        messages += arrows
    if all(call.caller != CLIENT for call in shown):
        messages += _iter_client_messages(row)
    # A call without the ID, such as the acknowledgement of a job, may still belong to the operation.
    if hit and hit not in carrying:
        steps = [one for one in (row, *_list_steps(carrying, [row])) if one.node in (hit.caller, hit.callee)]
        if any(_compute_distance(hit, step) <= _NEAR_SECONDS for step in steps):
            messages += [one._replace(text=f"{one.text} (without the ID)") for one in _iter_messages(hit)]
    diagram = _arrange_messages(messages, faults)
    return diagram._replace(followed=str(row.identifier), left_out=len(carrying) - len(shown))


def _select_carrying_calls(carrying: Sequence[Call], row: OperationRow) -> list[Call]:
    """Return the calls to draw. Repetitions give way to faults, to the last effect and to rarer calls."""
    requests = [call for call in carrying if row.identifier in call.request_ids]
    last = requests[-1] if requests else None
    counts, ranks = Counter[tuple[str, ...]](), dict[Call, int]()
    for call in carrying:
        counts[kind := (call.caller, call.callee, call.request, call.outcome)] += 1
        is_after_last_effect = last is None or _get_passing_time(call, row) > last.sent
        if call.fault or call is last:
            ranks[call] = -(call is last)
        elif counts[kind] <= 2 or not is_after_last_effect:  # two may be a redelivery; more are listings
            ranks[call] = counts[kind]
    chosen = {*sorted(ranks, key=ranks.__getitem__)[:FOLLOWED_CALLS_MAX]}
    return [call for call in ranks if call in chosen]


def _arrange_messages(arrows: Sequence[Message], faults: Sequence[FaultSpan]) -> CallDiagram:
    messages = sorted(arrows, key=lambda one: one.at)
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
    name = shorten_request_name(call.request)
    request = Message(call.sent, call.caller, call.callee, name, "request")
    if mark := _REQUEST_MARKS.get(call.fault):
        yield request._replace(text=f"{name}: {mark}", fault="dropped")
        if call.delivered is None:
            return
        request = request._replace(at=call.delivered, text=f"{name}: arrives late", fault="late")
    yield request
    text = {"closed": "closed without a response", "unanswered": "no response"}.get(
        call.outcome, call.outcome
    )
    response = Message(call.ended or request.at, call.callee, call.caller, text, "response")
    if call.fault == "lose-response":
        yield response._replace(text=f"{text}: response lost", fault="dropped")
    elif call.error and call.outcome == "error":
        yield response._replace(text=f"{call.error}: injected error", fault="late")
    elif call.ended is not None:
        yield response
