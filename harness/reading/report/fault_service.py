"""Measures which nodes served during a fault, and when those that had stopped served again.

Rules
-----
1. A fault's counts are of the requests that began between its effect and its stop.
2. A node *did not serve* if it answered nothing, and a request to it was unserved
   (`checkers.service_account`).
3. Only a node that did not serve in the fault's second half can serve *again*, with its next success.
4. If the clients choose their servers themselves, the history does not show which node served.
"""

from __future__ import annotations

import math
from bisect import bisect_right
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

import numpy as np

from splitbrain.checkers.service_account import NEVER_NS, SUCCESS, Attempts, Service
from splitbrain.checkers.service_record import select_requests
from splitbrain.harness.faults.kinds import get_fault_kind
from splitbrain.harness.faults.members import find_former_members, list_member_changes
from splitbrain.harness.history import History
from splitbrain.harness.reading.report.fault_spans import FaultSpan
from splitbrain.harness.reading.report.formatting import describe_side, format_duration, format_seconds
from splitbrain.harness.reading.report.outages import join_nodes
from splitbrain.harness.reading.report.run_files import StoredRun

_REQUESTS_MIN = 5
"""Fewer requests without a success say nothing about a node."""
_SLOW_HEAL_SECONDS = 0.1
"""The checkers count from a heal's end, and give tenths of a second."""


class Side(NamedTuple):
    """The nodes that a fault treated alike, and how their clients were served meanwhile."""

    name: str
    nodes: Sequence[str]
    service: Service
    is_unharmed: bool = False
    note: str = ""
    """Which of the nodes served, if some did and others did not."""
    requests: Attempts | None = None
    """None if the history was not kept."""


class FaultService:
    """The service during and after each fault of a run."""

    def __init__(self, run: StoredRun, spans: Sequence[FaultSpan]) -> None:
        self._requests = select_requests(run.history or History([]))
        self._by_node = self._requests.group_by_node()
        self._successes_ns = {
            k: np.sort(own.ended_ns[own.result == SUCCESS]) for k, own in self._by_node.items()
        }
        self._starts = [*(span.begin for span in spans if not span.has_missed), math.inf]
        self._has_resized = bool(run.history and list_member_changes(run.history))
        self._former_members = find_former_members(run.history) if run.history else set()
        self._is_routed = run.leadership.has_routing_clients

    def list_sides(self, span: FaultSpan, stored: Sequence[Mapping[str, Any]]) -> list[Side]:
        """Measure the groups that `checkers.faults` has `stored`, and the other hosts that got requests."""
        groups = [(describe_side(one), one["nodes"], one["side"] in ("majority", "spared")) for one in stored]
        if not groups and (hit := sorted(span.hit_nodes & self._by_node.keys())):
            groups = [(join_nodes(hit), hit, False)]
        begin_ns, end_ns = round(span.begin * 1e9), round(span.stopped * 1e9)
        during, sides = self._requests.between(begin_ns, end_ns), []
        # A node without requests may have been no member at that time.
        hosts = during.collect_nodes() if self._has_resized else self._by_node.keys()
        if rest := sorted(hosts - {node for _, nodes, _ in groups for node in nodes}):
            groups.append((join_nodes(rest), rest, True))
        for name, nodes, is_unharmed in (group for group in groups if group[1] and self._by_node):
            own = during.on_nodes(nodes)
            served, silent = (sorted(some) for some in _divide_nodes(own, begin_ns, end_ns))
            is_split = served and silent and not self._is_routed
            note = f"{join_nodes(served)} served, but {join_nodes(silent)} did not" if is_split else ""
            sides.append(Side(name, nodes, own.measure_watched(begin_ns, end_ns), is_unharmed, note, own))
        return sides if span.is_confirmed else []

    def describe_returns(self, span: FaultSpan) -> list[str]:
        """Return a clause on the nodes that served again after the fault, and one on those that did not."""
        if self._is_routed or math.isinf(span.end):
            return []
        end_ns, stopped = round(span.end * 1e9), self._list_stopped_nodes(span)
        next_start = self._starts[bisect_right(self._starts, span.end)]
        later_ns = {node: self._successes_ns[node] for node in stopped}
        returns = {
            k: int(own[i]) / 1e9 for k, own in later_ns.items() if (i := own.searchsorted(end_ns)) < len(own)
        }
        clauses = []
        if returns:
            first, last = format_seconds(min(returns.values())), format_seconds(at := max(returns.values()))
            when = f"at {last} (" if first == last else f"between {first} and {last} (up to "
            clauses.append(
                f"{join_nodes([*returns])} served again {when}{_describe_delay(span, at, next_start)})"
            )
        if missing := [node for node in stopped if node not in returns and node not in self._former_members]:
            later = self._requests.between(end_ns).on_nodes(missing)
            count = int((later.ended_ns < min(next_start * 1e9, NEVER_NS)).sum())
            proof = f": none of the next {count:,} requests succeeded" * (count >= _REQUESTS_MIN)
            clauses.append(
                f"{join_nodes(missing)} {'were' if missing[1:] else 'was'} not seen to serve again{proof}"
            )
        return clauses

    def _list_stopped_nodes(self, span: FaultSpan) -> list[str]:
        begin_ns, end_ns, kind = round(span.begin * 1e9), round(span.end * 1e9), get_fault_kind(span.kind)
        during = self._requests.between(begin_ns, end_ns)
        served, stopped = _divide_nodes(during, (begin_ns + end_ns) // 2, end_ns)
        if kind.kills or kind.pauses:  # their clients may have sent nothing meanwhile
            stopped |= (span.hit_nodes & self._by_node.keys()) - served
        return sorted(stopped)


def _describe_delay(span: FaultSpan, at: float, next_start: float) -> str:
    """Say how long after the fault the time `at` is. If its end took long, say from when it counts."""
    if 0 < span.replaced < at:
        return f"{format_duration(at - span.replaced)} after the next partition had replaced this one"
    since = "the fault"
    if span.extension:
        since = "the next partition was requested"
    elif span.heal_seconds >= _SLOW_HEAL_SECONDS and span.end == span.stopped:
        since = f"the start of the heal, which took {format_duration(span.heal_seconds)}"
    other = "another" if since == "the fault" else "another fault"
    return f"{format_duration(at - span.end)} after {since}" + f", once {other} had begun" * (next_start < at)


def _divide_nodes(requests: Attempts, since_ns: int, end_ns: int) -> tuple[set[str], set[str]]:
    """Return the nodes that served, and those that did not, in the part of a fault from `since_ns` on."""
    requests = requests.take(requests.ended_ns >= since_ns)
    served = requests.take(requests.is_answered(end_ns)).collect_nodes()
    return served, requests.take(requests.is_unserved(end_ns)).collect_nodes() - served
