"""Says when restarted nodes served clients again, which may be long after their processes started."""

from __future__ import annotations

import math
from collections.abc import Sequence
from functools import cached_property

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.service_account import NEVER_NS, SUCCESS, Attempts
from splitbrain.checkers.service_record import select_requests
from splitbrain.harness.faults.kinds import get_fault_kind
from splitbrain.harness.history import History
from splitbrain.harness.report.fault_spans import FaultSpan
from splitbrain.harness.report.formatting import format_seconds

_NODES_MAX = 3
_REQUESTS_MIN = 5
"""Fewer requests without a success say nothing about a node."""


class NodeReturns:
    """The times at which each node's clients succeeded. Without a history, nothing is known."""

    def __init__(self, history: History | None, spans: Sequence[FaultSpan] = ()) -> None:
        self._history = history
        self._kills = [span for span in spans if get_fault_kind(span.kind).kills]

    @cached_property
    def _attempts(self) -> dict[str, Attempts]:
        return {} if self._history is None else select_requests(self._history).group_by_node()

    @cached_property
    def _successes_ns(self) -> dict[str, NDArray[np.int64]]:
        return {node: np.sort(own.ended_ns[own.result == SUCCESS]) for node, own in self._attempts.items()}

    def describe(self, span: FaultSpan) -> str:
        """Return the sentences for a fault that ended processes, or "" if too few clients tried again."""
        if not get_fault_kind(span.kind).kills or math.isinf(span.end):
            return ""
        served, silent = dict[str, float](), []
        for node in sorted(span.hit_nodes & self._attempts.keys()):
            successes_ns = self._successes_ns[node]
            if len(later_ns := successes_ns[successes_ns.searchsorted(round(span.end * 1e9)) :]):
                served[node] = int(later_ns[0]) / 1e9
            elif len(failed := self._list_times_until_next_kill(node, span)) >= _REQUESTS_MIN:
                until = format_seconds(failed.max())
                silent.append(
                    f"None of the next {len(failed):,} requests to {node} succeeded, up to {until}."
                )
        sentences = []
        if len(served) > _NODES_MAX:
            begin, end = format_seconds(min(served.values())), format_seconds(max(served.values()))
            sentences.append(f"{', '.join(served)} served again between {begin} and {end}.")
        else:
            sentences += [f"{node} served again at {format_seconds(at)}." for node, at in served.items()]
        return " ".join([*sentences, *silent])

    def _list_times_until_next_kill(self, node: str, span: FaultSpan) -> NDArray[np.float64]:
        kills = (kill.requested for kill in self._kills if kill.begin > span.begin and node in kill.hit_nodes)
        ended = self._attempts[node].ended_ns / 1e9
        return ended[(span.end <= ended) & (ended < min(kills, default=NEVER_NS / 1e9))]
