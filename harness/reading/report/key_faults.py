"""Chooses the few faults with which a failure's story is told.

Rules
-----
1. A fault that missed, or that began after the failure had shown, is never chosen.
2. Evidence comes first: a fault on a call that carried the failed operation's ID, and the kinds of fault with
   which a rerun failed.
3. Among the rest, each kind gets its nearest fault before any kind gets a second. So ten partitions do not
   hide one power cut.
4. The choice says what it rests on, because nearness in time shows no cause.
5. A crash image ends with its crash, which comes first. Earlier faults can only have shaped its files.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Sequence
from typing import NamedTuple

from splitbrain.harness.faults.kinds import get_fault_kind
from splitbrain.harness.reading.report.fault_spans import FaultSpan
from splitbrain.harness.reading.report.findings import Finding
from splitbrain.harness.store.calls import Call
from splitbrain.harness.store.repeats import Repeats
from splitbrain.harness.support.terminal import pluralize

FAULTS_MAX = 4
_REPEATED_FAULTS_MAX = 6
"""The limit for a set of faults with which a rerun failed. Without one of them, its story is incomplete."""


class KeyFaults(NamedTuple):
    spans: list[FaultSpan]
    """The most relevant first."""
    basis: str
    """A sentence that says how they were chosen, or "" if the run had no others."""


def choose_key_faults(
    spans: Sequence[FaultSpan], finding: Finding | None, carrying: Sequence[Call], repeats: Repeats | None
) -> KeyFaults:
    """Choose among a run's faults. The calls in `carrying` had the ID of the finding's operation."""
    spans = [one for one in spans if not one.has_missed]
    crashes = [number for number, span in enumerate(spans) if get_fault_kind(span.kind).follows_run]
    if repeats is not None and repeats.is_image and crashes:
        basis = (
            "The files after the crash were rebuilt from a record of all writes. "
            "Changes in other directories may have been due before the one that is named."
        )
        if others := crashes[0]:
            basis += f" {pluralize(others, 'earlier fault')} may have shaped them; the last is shown."
        shown = [
            span
            for number, span in enumerate(spans)
            if number >= others - 1
            if number <= crashes[-1] or finding is None or span.requested <= finding.detected_at
        ]
        return KeyFaults(sorted(shown, key=lambda span: get_fault_kind(span.kind).follows_run)[::-1], basis)
    earlier = [one for one in spans if finding is None or one.requested <= finding.detected_at]
    if not earlier:
        return KeyFaults([], "It showed before the first fault began." if spans else "No fault took effect.")
    if repeats and repeats.without_faults == "same failure":
        return KeyFaults([], "No fault is needed: a run without faults failed in the same way.")
    at_requests = [one for one in earlier if one.is_at_request]
    hits = [
        min(at_requests, key=lambda one: (not has_refused(one, call), abs(one.begin - get_fault_time(call))))
        for call in carrying
        if call.fault and at_requests
    ]
    hits = [*dict.fromkeys(hits)]
    candidates = [one for one in earlier if not (hits and one.is_at_request)]
    limit, smallest = FAULTS_MAX, repeats.smallest_set if repeats else None
    is_narrowed = False
    if smallest and (repeated := [one for one in (*hits, *candidates) if one.kind in smallest.kinds]):
        is_narrowed = any(one.kind not in smallest.kinds for one in candidates)
        candidates = [one for one in repeated if one not in hits]
        limit = max(smallest.size, 2) if smallest.size <= _REPEATED_FAULTS_MAX else FAULTS_MAX
    chosen = [*hits, *_rank(candidates, finding)][:limit]
    if len(chosen) == len(earlier):
        return KeyFaults(
            chosen, _describe_later_faults([one for one in spans if one not in earlier], finding)
        )
    if repeats and smallest and smallest.is_looped and repeats.original and smallest.size <= len(chosen):
        loop = f"This rerun injected {pluralize(smallest.size, 'fault')} in a loop"
        return KeyFaults(
            chosen, f"{loop}. Shown: {len(chosen)} of the {len(earlier)} injections before the failure."
        )
    if finding is None:
        count = f"{len(chosen)} of the run's {len(earlier)} faults"
        return KeyFaults(
            chosen, f"Shown: {count}, namely the last of each kind. It is unknown when the failure began."
        )
    reasons = ["those on calls with the failed request's ID"] * bool(hits)
    if len(chosen) > len(hits):
        kinds = "the kinds with which a rerun failed" if is_narrowed else "each kind"
        reasons.append(f"the nearest in time of {kinds}, which does not prove a cause")
    count = f"{len(chosen)} of the {len(earlier)} faults before the failure"
    return KeyFaults(chosen, f"Shown: {count}, namely {' and '.join(reasons)}.")


def _describe_later_faults(later: Sequence[FaultSpan], finding: Finding | None) -> str:
    """Count the faults after the finding, and the affected operations in which they may have had a part."""
    if not later or finding is None:
        return ""
    text = f"{pluralize(len(later), 'more fault')} came after this case of the failure."
    begin_ns = min(one.requested for one in later) * 1e9
    if count := sum(one.time >= begin_ns for one in finding.affected):
        share = f"{count:,} of the {len(finding.affected):,} affected operations"
        text += f" {share} completed after the next fault had begun."
    return text


def has_refused(span: FaultSpan, call: Call) -> bool:
    """Return whether the call got its injected error from this fault, which may have hit many."""
    return bool(call.error) and span.is_at_request and span.begin <= get_fault_time(call) <= span.end


def get_fault_time(call: Call) -> float:
    """Return when a call met its fault. The response to a long poll comes long after the request."""
    return call.ended or call.sent if call.fault in ("lose-response", "error") else call.sent


def _rank(spans: Sequence[FaultSpan], finding: Finding | None) -> list[FaultSpan]:
    def measure(span: FaultSpan) -> tuple[float, ...]:
        if finding is None:  # such as a failure to recover
            return span.is_ambient, -span.begin
        begin, end = finding.window or (finding.at if finding.began is None else finding.began, finding.at)
        distance = max(span.requested - end, begin - span.end, 0.0)
        is_elsewhere = bool(finding.nodes) and span.hit_nodes.isdisjoint(finding.nodes)
        # A fault on another node may destroy a write, but seldom keeps this node from starting.
        is_unlikely = is_elsewhere and not finding.client_node
        loses_nothing = finding.is_loss and not span.may_lose_data
        since = math.fabs(span.begin - begin)
        return (
            span.is_ambient,
            is_unlikely,
            distance,
            loses_nothing,
            is_elsewhere and not finding.is_loss,
            since,
        )

    turns: Counter[str] = Counter()
    ranked = []
    for position, span in enumerate(sorted(spans, key=measure)):
        ranked.append((turns[span.kind], position, span))
        turns[span.kind] += 1
    return [span for _, _, span in sorted(ranked)]
