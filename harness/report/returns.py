"""Says when restarted nodes served clients again, which may be long after their processes started."""

from __future__ import annotations

import math
from bisect import bisect_left
from collections.abc import Sequence
from functools import cached_property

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
    def _completions(self) -> dict[str, list[tuple[float, bool]]]:
        found: dict[str, list[tuple[float, bool]]] = {}
        if self._history is not None:
            for event in self._history.ops:
                if event.node and event.type != "invoke" and not isinstance(event.process, str):
                    found.setdefault(event.node, []).append((event.time / 1e9, event.type == "ok"))
        return found

    def describe(self, span: FaultSpan) -> str:
        """Return the sentences for a fault that ended processes, or "" if too few clients tried again."""
        if not get_fault_kind(span.kind).kills or math.isinf(span.end):
            return ""
        served, silent = dict[str, float](), []
        for node in sorted(span.hit_nodes):
            completions = self._completions.get(node, [])
            later = completions[bisect_left(completions, (span.end, False)) :]
            if (first := next((at for at, has_succeeded in later if has_succeeded), None)) is not None:
                served[node] = first
            elif len(failed := self._list_times_until_next_kill(node, span, later)) >= _REQUESTS_MIN:
                until = format_seconds(failed[-1])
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

    def _list_times_until_next_kill(
        self, node: str, span: FaultSpan, completions: Sequence[tuple[float, bool]]
    ) -> list[float]:
        kills = (kill.requested for kill in self._kills if kill.begin > span.begin and node in kill.hit_nodes)
        end = min(kills, default=math.inf)
        return [at for at, _ in completions if at < end]
