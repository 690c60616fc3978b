"""A simple reader of histories that tells whether a bug shows. It shares no code with splitbrain's checkers.

It checks the cases, and never decides a right outcome. The planted server is one process, so apart from the
loss that its exemption permits, each twin is linearizable.
"""

from __future__ import annotations

import json
import math
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from benchmarks.judgement.cases import Case

_LAST_WRITES = 10
_WRITES = ("write", "add", "submit")
_READS = ("read", "check")


@dataclass(frozen=True)
class Call:
    f: str
    key: Any
    value: Any
    began: float
    ended: float
    type: str
    response: str

    @property
    def is_acknowledged(self) -> bool:
        return self.response in ("200 stored", "200 queued")

    @property
    def may_be_applied(self) -> bool:
        return self.is_acknowledged or (self.type == "info" and not self.response)


@dataclass(frozen=True)
class History:
    calls: Sequence[Call]
    fault: tuple[float, float]
    """The first fault's start and end, in seconds."""


def read_history(file: Path) -> History:
    calls, invoked, starts, stops = [], {}, [], []
    for event in map(json.loads, file.read_text().splitlines()):
        process, seconds = event["process"], event["time"] / 1e9
        if process == "nemesis":
            if event["f"].startswith("start"):
                starts.append(seconds)
            elif starts and event["f"].startswith("stop"):
                stops.append(seconds)
        elif event["type"] == "invoke":
            invoked[process] = event
        else:
            first = invoked.pop(process)
            value = (first if event["f"] in _WRITES else event).get("value")
            times = first["time"] / 1e9, seconds
            calls.append(
                Call(event["f"], event.get("key"), value, *times, event["type"], event.get("response", ""))
            )
    # The second event of a stop is its completion.
    return History(calls, (starts[0] if starts else math.inf, stops[1] if stops[1:] else math.inf))


def find_symptom(case: Case, history: History) -> str | None:
    """Return a sign of a bug that the case's exemption does not permit, or None."""
    crash = history.fault[1] if case.behaviour.loses else math.inf
    check = {"register": _check_register, "counter": _check_counter}.get(
        case.workload.promise, _check_listing
    )
    by_key = defaultdict(list)
    for call in history.calls:
        by_key[call.key if check is not _check_listing else None].append(call)
    symptoms = list(_check_responses(history))
    for calls in by_key.values():
        writes = [call for call in calls if call.f in _WRITES]
        reads = [call for call in calls if call.f in _READS and call.type == "ok" and call.key != "doubled"]
        for read in reads if case.workload.promise else reads[-1:]:
            # Once the server has lost data, only what followed its restart binds it.
            since = crash if read.ended > history.fault[0] and crash < math.inf else -math.inf
            symptoms += check(read, writes, reads, since)
    return symptoms[0] if symptoms else None


def _check_responses(history: History) -> Iterator[str]:
    start, end = history.fault
    received = [
        call for call in history.calls if call.f in _WRITES and (call.response or call.type == "info")
    ]
    if any(not call.response and not (call.ended >= start and call.began <= end + 1) for call in received):
        yield "a write got no response outside the fault"
    last = sorted(received, key=lambda call: call.began)[-_LAST_WRITES:]
    if 2 * sum(call.response.startswith(("409", "500")) for call in last) > len(last):
        yield "most of the last writes were rejected"
    if any("checksum" in call.response for call in history.calls):
        yield "a value is unreadable"


def _list_binding(writes: Sequence[Call], since: float, read: Call) -> list[Call]:
    return [one for one in writes if one.is_acknowledged and since < one.began and one.ended < read.began]


def _check_register(read: Call, writes: Sequence[Call], reads: Sequence[Call], since: float) -> Iterator[str]:
    newest = max((one.began for one in _list_binding(writes, since, read)), default=None)
    possible = [
        one.value
        for one in writes
        if one.may_be_applied
        and one.began < read.ended
        and (newest is None or one.ended >= newest or not one.is_acknowledged)
    ]
    if read.value not in possible and not (read.value is None and newest is None):
        yield "a read has a wrong value"


def _check_counter(read: Call, writes: Sequence[Call], reads: Sequence[Call], since: float) -> Iterator[str]:
    base, began, ended = 0, -math.inf, -math.inf
    if since > -math.inf:
        first = next((one for one in reads if one.began > since and one.ended < read.began), None)
        if first is None:
            return
        base, began, ended = first.value, first.began, first.ended
    least = base + sum(one.value for one in _list_binding(writes, ended, read))
    open_writes = [one for one in writes if one.ended > began or not one.is_acknowledged]
    most = base + sum(one.value for one in open_writes if one.may_be_applied and one.began < read.ended)
    if not least <= read.value <= most:
        yield "a count is out of bounds"


def _check_listing(read: Call, writes: Sequence[Call], reads: Sequence[Call], since: float) -> Iterator[str]:
    is_check = isinstance(read.value, dict)
    listed = Counter([one for row in read.value["ids"] for one in row] if is_check else read.value)
    if any(one.value not in listed for one in _list_binding(writes, since, read)):
        yield "an acknowledged write is missing"
    if any(count > 1 for count in listed.values()):
        yield "a write is listed twice"
    # A check also lists the orders of the set-up.
    known = {one.value for one in writes} if is_check else listed.keys()
    if (listed.keys() & known) - {one.value for one in writes if one.may_be_applied}:
        yield "a listed value was refused or never written"
