"""Finds the violations that a writer outside a scripted test's history could explain.

Rules
-----
1. A value that no recorded request wrote shows such a writer, if one can have run before the read: a command,
   a request without a model, or the test's own client.
2. Any other violation is explained only by a writer that overlaps its proof. That is a command, a client's
   method without a model, a DELETE, or an HTTP request that names the key. The test's own client may write at
   any time, so its recorded calls could never fail if it counted too.
"""

from __future__ import annotations

import math
import re
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from splitbrain.checkers._common.values import make_hashable
from splitbrain.harness.history import NEMESIS, Op
from splitbrain.harness.verdict import Verdict

_SAFE_METHODS = ("GET", "HEAD", "OPTIONS")
_AIMED_METHODS = ("PUT", "POST", "PATCH")


class Writer(NamedTuple):
    """Something that may have changed keys between the events `begin` and `end`."""

    begin: float
    end: float
    text: str | None = None
    """The path and body of a request, which name the keys that it is likely to change."""

    def is_aimed_at(self, key: object) -> bool:
        return self.text is None or re.search(rf"(?<!\w){re.escape(str(key))}(?!\w)", self.text) is not None


@dataclass(frozen=True)
class UnrecordedWriters:
    """What may have changed keys, besides the requests that a model understands."""

    writers: Sequence[Writer]
    has_address: bool = False
    needs_evidence: bool = False
    """Whether only rule 1 applies. A test that calls `check()` vouches for its keys."""

    def find_changed_keys(self, events: Sequence[Op], verdict: Verdict) -> set[Any]:
        """Return the keys whose violation in `verdict` these writers can explain."""
        changed = set()
        for proof in (one.operations for one in verdict.evidence if one.operations):
            for key in {one.key for one in events if one.index in proof and one.process != NEMESIS}:
                own = [one for one in events if one.key == key and one.process != NEMESIS]
                last = _find_completion(own, max(proof))
                earlier = [one for one in self.writers if one.begin < last]
                if _has_unwritten_value(own):
                    is_explained = self.has_address or bool(earlier)
                else:
                    overlaps = (one.end > min(proof) and one.is_aimed_at(key) for one in earlier)
                    is_explained = not self.needs_evidence and any(overlaps)
                if is_explained:
                    changed.add(key)
        return changed


def list_writing_requests(events: Sequence[Op], functions: Collection[str]) -> list[Writer]:
    """Return the requests that may have written, and that are not among the model's `functions`."""
    latest: dict[int | str, Writer] = {}
    ended = []
    for event in events:
        if event.process == NEMESIS or event.f in functions or event.f in _SAFE_METHODS:
            continue
        if event.type == "invoke":
            text = str(event.value) if event.f.upper() in _AIMED_METHODS and event.key is None else None
            latest[event.process] = Writer(event.index, math.inf, text)
        elif event.type == "ok":
            ended.append(latest.pop(event.process)._replace(end=event.index))
        elif event.type == "fail":
            del latest[event.process]
    return [*ended, *latest.values()]


def _find_completion(events: Sequence[Op], index: int) -> float:
    """Return the index of the completion of the operation that has the event `index`."""
    process = next((one.process for one in events if one.index == index), None)
    later = (one for one in events if one.index >= index and one.process == process)
    return next((one.index for one in later if one.type != "invoke"), math.inf)


def _has_unwritten_value(events: Sequence[Op]) -> bool:
    """Return whether a value was seen that no request wrote, and that the key did not show before a write."""
    known, seen, is_initial = set[Any]({None}), set[Any](), True
    for event in events:
        is_swap = event.f == "cas" and isinstance(event.value, list) and len(event.value) == 2
        if event.type == "invoke" and event.f != "read":
            known.add(make_hashable(event.value[1] if is_swap else event.value))
            is_initial = False
        elif event.type == "ok" and event.f != "write":
            value = make_hashable(event.value[0] if is_swap else event.value)
            (known if is_initial else seen).add(value)
            is_initial = False
    return not seen <= known
