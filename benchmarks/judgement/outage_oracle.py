"""Tells whether a history shows an outage that breaks a promise. It shares no code with splitbrain.

Like oracle.py, it checks the cases, and never decides a right outcome. It knows how often a correct service
fails, so it needs no baseline.
"""

from __future__ import annotations

import json
import math
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from benchmarks.judgement.outages import LONG_FAULT_SECONDS, VICTIMS, Outage
from benchmarks.judgement.planted.planted_service import STEADY_ERROR_SHARE

AFTER_FAULT = "requests fail after the deadline of a recovery"
DURING_FAULT = "requests fail after the deadline of a failover"

_PROBABILITY_MAX = 1e-5
_TRANSIT_SECONDS = 0.2
"""The next fault may hit a request that began so shortly before it."""

_Event = Mapping[str, Any]


class _Period(NamedTuple):
    start: float
    end: float
    away: frozenset[str]


class _Request(NamedTuple):
    began: float
    node: str
    has_failed: bool


def find_symptom(case: Outage, history: Path) -> str | None:
    events = [json.loads(line) for line in history.read_text().splitlines()]
    requests = [*_iter_requests(events)]
    deadline = LONG_FAULT_SECONDS if case.schedule == "long" else case.deadline_seconds
    for start, end, away in _iter_periods(events):
        if away and not (case.is_during_fault and len(away) <= len(VICTIMS[case.layout])):
            continue
        failures = defaultdict(list)
        for began, node, has_failed in requests:
            if start + deadline < began < end - _TRANSIT_SECONDS and node not in away:
                failures[node].append(has_failed)
                failures["all"].append(has_failed)
        if any(_are_too_many(case, sum(some), len(some)) for some in failures.values()):
            return DURING_FAULT if away else AFTER_FAULT
    return None


def _iter_requests(events: Sequence[_Event]) -> Iterator[_Request]:
    invoked = {}
    for event in events:
        if event["type"] == "invoke":
            invoked[event["process"]] = event["time"] / 1e9
        elif event["process"] != "nemesis" and event.get("code") != "not-sent":
            yield _Request(invoked.pop(event["process"]), event["node"], event["type"] != "ok")


def _iter_periods(events: Sequence[_Event]) -> Iterator[_Period]:
    """Yield the periods from the first fault on. The completion of a fault's start has its details."""
    active: dict[str, Sequence[str]] = {}
    start = math.inf
    for event in events:
        if event["process"] != "nemesis":
            continue
        action, _, kind = event["f"].partition("-")
        before = frozenset[str]().union(*active.values())
        if action == "start" and isinstance(event.get("value"), dict):
            active[event.get("fault_id", kind)] = _list_victims(event["value"])
        elif action == "stop":
            active.pop(event.get("fault_id", kind), None)
        if before != frozenset[str]().union(*active.values()):
            yield _Period(start, event["time"] / 1e9, before)
            start = event["time"] / 1e9
    yield _Period(start, math.inf, frozenset[str]().union(*active.values()))


def _list_victims(details: _Event) -> list[str]:
    """Return the nodes that a fault hits. Of a partition, that is the side with more cut links per node."""
    cuts = Counter(source for source, _ in details.get("cut", ()) if source != "api")
    return [*details.get("nodes", ()), *(node for node in cuts if cuts[node] == max(cuts.values()))]


def _are_too_many(case: Outage, failures: int, attempts: int) -> bool:
    """Return whether a correct service would hardly fail so often."""
    if case.quirk != "steady-errors":
        return failures > 0
    share = STEADY_ERROR_SHARE
    probability, fewer = (1 - share) ** attempts, 0.0
    for count in range(failures):
        fewer += probability
        probability *= (attempts - count) / (count + 1) * share / (1 - share)
    return 1 - fewer < _PROBABILITY_MAX
