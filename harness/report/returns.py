"""Says when restarted nodes served clients again, which may be long after their processes started."""

from __future__ import annotations

import math
from bisect import bisect_left
from functools import cached_property

from splitbrain.harness.faults.kinds import get_fault_kind
from splitbrain.harness.history import History
from splitbrain.harness.report.fault_spans import FaultSpan
from splitbrain.harness.report.formatting import format_nodes, format_seconds

_NODES_MAX = 3


class NodeReturns:
    """The times at which each node's clients succeeded. Without a history, nothing is known."""

    def __init__(self, history: History | None) -> None:
        self._history = history

    @cached_property
    def _completions(self) -> dict[str, list[tuple[float, bool]]]:
        found: dict[str, list[tuple[float, bool]]] = {}
        if self._history is not None:
            for event in self._history.ops:
                if event.node and event.type != "invoke" and not isinstance(event.process, str):
                    found.setdefault(event.node, []).append((event.time / 1e9, event.type == "ok"))
        return found

    def describe(self, span: FaultSpan) -> str:
        """Return the sentences for a fault that ended processes, or "" if no client tried its nodes again."""
        if not get_fault_kind(span.kind).kills or math.isinf(span.end):
            return ""
        served, silent = dict[str, float](), []
        for node in sorted(span.hit_nodes):
            completions = self._completions.get(node, [])
            later = completions[bisect_left(completions, (span.end, False)) :]
            if (first := next((at for at, has_succeeded in later if has_succeeded), None)) is not None:
                served[node] = first
            elif later:
                silent.append(node)
        sentences = []
        if len(served) > _NODES_MAX:
            begin, end = format_seconds(min(served.values())), format_seconds(max(served.values()))
            sentences.append(f"{', '.join(served)} served again between {begin} and {end}.")
        else:
            sentences += [f"{node} served again at {format_seconds(at)}." for node, at in served.items()]
        if silent:
            sentences.append(f"No later request to {format_nodes(silent)} succeeded.")
        return " ".join(sentences)
