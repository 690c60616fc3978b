"""Checks that acknowledged updates, purges and deletions of objects stay, and affect nothing else.

Verifies
    for each item and the configuration of each object (`ManagingObjects` describes the operations):
    - a read shows the result of a change that no acknowledged change had replaced when the read began.
      Otherwise the item is *lost*, *resurrected* or *reverted*, or its value is *unexpected*;
    - sequence numbers increase, unless the object may have been deleted in between.
Does not verify
    that changes or reads are atomic, or that reads agree on the order of concurrent changes. A removal of
    unknown outcome explains every later absence of its items.
Algorithm and source
    Each item is a regular register (Lamport, "On Interprocess Communication", 1986) with several writers.
Complexity
    O(events x items), and a scan of an object's deletions for each removal and sequence number.
"""

from __future__ import annotations

import math
from bisect import bisect
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from splitbrain.checkers._common import describe
from splitbrain.checkers._common.findings import EVIDENCE_MAX, select_examples
from splitbrain.harness.faults.operations import is_fault_operation
from splitbrain.harness.history import History, Op
from splitbrain.harness.support.terminal import pluralize
from splitbrain.harness.verdict import Evidence, Validity, Verdict

CONFIG, SEQUENCE = "config", "sequence"
_UNDONE_MAX = 100


@dataclass(frozen=True, slots=True)
class ObjectLifecycle:
    """The checker of the workload `lifecycle`."""

    converges: float | None = None
    """The seconds after the last change and fault until which reads may be stale. None if they never may."""

    @property
    def name(self) -> str:
        return "lifecycle"

    def compute_freshness_time_ns(self, history: History) -> float:
        """Return the time from which reads must show every acknowledged change."""
        if self.converges is None:
            return 0
        times = (
            op.time
            for op in history.ops
            if is_fault_operation(op.f) or (op.type == "invoke" and op.f != "read")
        )
        return max(times, default=0) + self.converges * 1e9

    def check(self, history: History) -> Verdict:
        calls = defaultdict(list)
        for invoke, done in history.pairs():
            if done is None or done.type != "fail":
                calls[invoke.key].append(_Call(invoke, done if done and done.type == "ok" else None))
        fresh_ns = self.compute_freshness_time_ns(history)
        evidence = [one for own in calls.values() for one in _ObjectHistory(own, fresh_ns).find_violations()]
        # The oldest undone change comes first, because it is the hardest to excuse. Each is reported once.
        evidence = [*{one.operations[0]: one for one in reversed(evidence)}.values()]
        evidence.sort(key=lambda one: (one.kind != "unexpected", one.operations[0]))
        acknowledged = [one.invoke for own in calls.values() for one in own if one.ok]
        changes = sum(op.f != "read" for op in acknowledged)
        reads = sum(op.f == "read" and op.time >= fresh_ns for op in acknowledged)
        valid: Validity = "invalid" if evidence else "valid" if changes and reads else "unknown"
        summary = f"{reads:,} reads agree with {pluralize(changes, 'acknowledged change')}."
        return Verdict(
            checker=self.name,
            valid=valid,
            summary=evidence[0].summary if evidence else summary,
            evidence=_abridge(evidence),
            details={"changes": changes, "reads": reads, "violations": len(evidence)},
        )


def _abridge(evidence: Sequence[Evidence]) -> list[Evidence]:
    """Return a few examples. The last of each kind also names the changes that the omitted ones undo."""
    examples = select_examples(evidence, EVIDENCE_MAX)
    last_by_kind = {one.kind: one for one in examples}
    for one in evidence[EVIDENCE_MAX:]:
        if "undone" in one.details and one is not last_by_kind[one.kind]:
            last_by_kind[one.kind].details["undone"] += one.details["undone"]
    return examples


@dataclass(frozen=True, slots=True)
class _Call:
    """An operation that did not fail."""

    invoke: Op
    ok: Op | None

    @property
    def end(self) -> float:
        return self.ok.index if self.ok else math.inf

    def __str__(self) -> str:
        op = self.ok or self.invoke
        request = "" if op.f == "read" else f" ({op.value['request']}, value {op.value['value']})"
        return f"the {op.f}{request} on {op.node} at {op.time / 1e9:.3f} s"


@dataclass(slots=True)
class _Item:
    """The changes of one item, up to some event."""

    ends: dict[int | None, float] = field(default_factory=lambda: {None: -1})
    """For each value, the last event at which a change that has begun may write it. None is absence."""
    latest: _Call | None = None
    """Of the acknowledged changes, the one that began last."""
    acknowledged: list[_Call] = field(default_factory=list)

    def list_changes_between(self, begin: float, end: float) -> list[_Call]:
        """Return the first changes that began and were acknowledged between two events."""
        first = bisect(self.acknowledged, begin, key=lambda one: one.end)
        later = self.acknowledged[first : first + _UNDONE_MAX]
        return [one for one in later if begin < one.invoke.index and one.end < end]


class _ObjectHistory:
    """The operations on one object."""

    def __init__(self, calls: list[_Call], fresh_ns: float) -> None:
        self._calls = calls
        self._fresh_ns = fresh_ns
        self._deletions = [one for one in calls if one.invoke.f == "delete"]
        self._removals = {one.invoke.value["value"]: one for one in calls if one.invoke.f == "remove"}
        names = {one.invoke.value["item"] for one in calls if one.invoke.f in ("put", "remove")}
        names.update(*(one.ok.value for one in calls if one.ok and one.ok.f == "read"))
        self._names = sorted(names - {CONFIG, SEQUENCE})
        self._items = {name: _Item() for name in (CONFIG, *self._names)}

    def find_violations(self) -> Iterator[Evidence]:
        events = [(op, call) for call in self._calls for op in (call.invoke, call.ok) if op]
        known_at: dict[int, dict[str, _Call | None]] = {}
        highest: _Call | None = None
        for op, call in sorted(events, key=lambda event: event[0].index):
            if op.f != "read":
                self._record_change(call, is_acknowledged=op is call.ok)
            if op is call.invoke:
                if op.f != "read" or op.time >= self._fresh_ns:
                    known_at[op.index] = {name: one.latest for name, one in self._items.items()}
                    known_at[op.index][SEQUENCE] = highest
                continue
            known = known_at.pop(call.invoke.index, {})
            if op.f == "read":
                for name in self._items:
                    yield from self._check_item(call, name, op.value.get(name), known.get(name))
            if (number := op.value.get(SEQUENCE)) is None:
                continue
            before = known.get(SEQUENCE)
            if before and number < self._compute_sequence_floor(before, call):
                text = f"the sequence number {number}, which does not follow that of"
                yield _build_evidence("decreasing", call, text, before)
            if op.f != "read" and (highest is None or number >= self._compute_sequence_floor(highest, call)):
                highest = call

    def _compute_sequence_floor(self, earlier: _Call, call: _Call) -> int:
        if earlier.ok is None or self._may_be_deleted(earlier, call):
            return 0
        return int(earlier.ok.value[SEQUENCE]) + (call.invoke.f != "read")

    def _may_be_deleted(self, first: _Call, last: _Call) -> bool:
        return any(one.end > first.invoke.index and one.invoke.index < last.end for one in self._deletions)

    def _record_change(self, call: _Call, *, is_acknowledged: bool) -> None:
        op = call.invoke
        writes = _list_writes(op, self._names)
        if not is_acknowledged:
            if op.f == "remove" and self._may_be_deleted(call, call):
                writes = dict.fromkeys(self._names)  # it may name a position that the next object has reused
            for name, value in writes.items():
                ends = self._items[name].ends
                ends[value] = max(ends.get(value, -1), call.end)
        elif op.f != "trim":
            for item in map(self._items.__getitem__, writes):
                item.acknowledged.append(call)
                if item.latest is None or item.latest.invoke.index < op.index:
                    item.latest = call

    def _check_item(
        self, read: _Call, name: str, value: int | None, latest: _Call | None
    ) -> Iterator[Evidence]:
        shown = f"no {name}" if value is None else f"{name} = {value}"
        end, removal = self._items[name].ends.get(value), self._removals.get(value)
        if removal and removal.invoke.value["item"] == name and removal.invoke.index < read.end:
            if latest and removal.end < read.invoke.index:
                yield _build_evidence("resurrected", read, f"{shown}, after", removal)
        elif end is None:
            yield _build_evidence("unexpected", read, f"{shown}, which no accepted request wrote")
        elif latest and end < latest.invoke.index:
            is_removed = _list_writes(latest.invoke, self._names)[name] is None
            kind = "lost" if value is None else "resurrected" if is_removed else "reverted"
            older = self._items[name].list_changes_between(end, latest.end)
            yield _build_evidence(kind, read, f"{shown}, after", latest, older)


def _list_writes(change: Op, items: list[str]) -> dict[str, int | None]:
    """Return the values that a change gives to items and the configuration. None is absence."""
    match change.f:
        case "create" | "update" | "put":
            return {change.value["item"]: change.value["value"]}
        case "remove" | "purge" | "clear" | "trim":
            return dict.fromkeys(one for one in items if one.startswith(change.value["item"]))
        case "delete":
            return dict.fromkeys((CONFIG, *items))
    return {}


def _build_evidence(
    kind: str, call: _Call, text: str, undone: _Call | None = None, older: Sequence[_Call] = ()
) -> Evidence:
    return Evidence(
        kind=describe.slugify(kind),
        summary=f"{kind.capitalize()} in {call.invoke.key}: {call} shows {text} {undone or 'there'}.",
        operations=sorted(op.index for one in (call, undone) if one for op in (one.invoke, one.ok) if op),
        accused=call.invoke.index,
        key=call.invoke.key,
        details={"kind": kind} | ({"undone": [one.end for one in (*older, undone)]} if undone else {}),
    )
