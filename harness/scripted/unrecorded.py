"""Finds the violations that a writer outside a scripted test's history could explain.

A command on a node, and a request without a model, may change any key while they run. So they explain a
violation if they overlap its proof, and a value that no request wrote if they precede its read. A test that
has a node's address may write at any time. Only such an unwritten value counts as evidence of that, because
its recorded calls could otherwise never fail.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import Any

from splitbrain.checkers._common.values import make_hashable
from splitbrain.harness.history import NEMESIS, Op
from splitbrain.harness.verdict import Verdict

Span = tuple[float, float]
"""The indices of the events between which a key may have changed."""

_SAFE_METHODS = ("GET", "HEAD", "OPTIONS")


@dataclass(frozen=True)
class UnrecordedWriters:
    """What may have changed keys, besides the requests that a model understands."""

    spans: Sequence[Span]
    has_address: bool
    needs_evidence: bool
    """Whether only an unwritten value counts. A test that calls `check()` vouches for its keys."""

    def find_changed_keys(self, events: Sequence[Op], verdict: Verdict) -> set[Any]:
        """Return the keys whose violation in `verdict` these writers can explain."""
        changed = set()
        for proof in (one.operations for one in verdict.evidence if one.operations):
            proved = [one for one in events if one.index in proof and one.process != NEMESIS]
            for key in {one.key for one in proved}:
                own = [one for one in events if one.key == key and one.process != NEMESIS]
                first, last = min(proof), _find_completion(own, max(proof))
                if _has_unwritten_value(own):
                    is_explained = self.has_address or self._overlaps(-1, last)
                else:
                    is_explained = not self.needs_evidence and self._overlaps(first, last)
                if is_explained:
                    changed.add(key)
        return changed

    def _overlaps(self, first: float, last: float) -> bool:
        return any(begin < last and first < end for begin, end in self.spans)


def list_unmodelled_spans(events: Sequence[Op], functions: Collection[str]) -> list[Span]:
    """Return the spans of the requests that may write, and that are not among the model's `functions`."""
    spans: dict[int, Span] = {}
    begun: dict[int | str, int] = {}
    for event in events:
        if event.process == NEMESIS or event.f in functions or event.f in _SAFE_METHODS:
            continue
        if event.type == "invoke":
            begun[event.process] = event.index
            spans[event.index] = event.index, math.inf
        elif event.type == "ok":
            spans[begun[event.process]] = begun[event.process], event.index
        elif event.type == "fail":
            del spans[begun[event.process]]
    return [*spans.values()]


def _find_completion(events: Sequence[Op], index: int) -> float:
    """Return the index of the completion of the operation that has the event `index`."""
    process = next((one.process for one in events if one.index == index), None)
    later = (one for one in events if one.index >= index and one.process == process)
    return next((one.index for one in later if one.type != "invoke"), math.inf)


def _has_unwritten_value(events: Sequence[Op]) -> bool:
    """Return whether a read, or a successful compare-and-set, saw a value that no request wrote."""
    written, seen = {None}, set()
    for event in events:
        is_swap = event.f == "cas" and isinstance(event.value, list) and len(event.value) == 2
        if event.type == "invoke" and event.f != "read":
            written.add(make_hashable(event.value[1] if is_swap else event.value))
        elif event.type == "ok" and event.f != "write":
            seen.add(make_hashable(event.value[0] if is_swap else event.value))
    return not seen <= written
