"""Checks eventual convergence: once writes and faults have ended, all nodes come to show the same data.

Verifies
    from each node's final read of each key, that by a deadline
    - the nodes agree. If not, the replicas have *diverged*, and the evidence says what each node has;
    - what they agree on includes the acknowledged writes. If not, those are *lost*. So is the update of an
      old register whose value the node had just shown.
    `EventualCounter` and `EventualRegister` also verify that no read shows what no client wrote. For sets,
    `checkers.set_full` applies the same rules.
Does not verify
    any order of reads before the deadline, or which of a register's other values wins. The verdict is
    unknown if the reads ended before the deadline, and the nodes had not converged.
Algorithm and source
    Compares the final reads. Eventual consistency has no bound (W. Vogels, "Eventually Consistent", CACM
    52(1), 2009), so no finite history could violate it without the deadline.
Complexity
    O(operations).
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import islice, takewhile
from typing import Any, NamedTuple

import msgspec
import numpy as np

from splitbrain.checkers._common import describe
from splitbrain.checkers._common.decimals import is_number
from splitbrain.checkers._common.time_bounds import NEEDS_QUORUM
from splitbrain.checkers._common.values import make_hashable
from splitbrain.checkers.counter import Counter, StaleCounter
from splitbrain.harness.faults.operations import is_fault_operation, list_fault_operations
from splitbrain.harness.history import OK, History, Op
from splitbrain.harness.verdict import BY_NODE, EXCUSED_BY, Evidence, Verdict

EVENTUAL = "eventual"
DIVERGED, LOST = "diverged", "lost"

Key = int | str | None
Goals = Mapping[Key, Callable[[Any], bool]]
"""For each key, whether a value that was read includes the acknowledged writes."""

_EVIDENCE_MAX = 5
_STUCK_READS_MIN = 3
_CLOCK_ERROR_MAX_NS = 1_000_000_000


@dataclass(frozen=True, slots=True)
class Deadline:
    """How long the replicas may take to converge after the last write and the last fault."""

    seconds: float
    origin: str = ""
    """Where the number comes from, such as "the default of `recovery`"."""

    def __str__(self) -> str:
        return f"{self.seconds:g} s" + f", {self.origin}" * bool(self.origin)


class Read(NamedTuple):
    invoke: Op
    completion: Op

    @property
    def value(self) -> Any:
        return self.completion.value


def find_last_change_ns(history: History) -> int:
    """Return the time of the last event of a write or a fault."""
    changes = (op for op in history.ops if op.f in ("add", "write", "cas") or is_fault_operation(op.f))
    return max((op.time for op in changes), default=0)


def advise_on_lag(workload: str) -> str:
    """Return the sentence that names the keys which would decide a run whose replicas still lag."""
    return (
        f'To decide this, bound the lag: promise `{workload} = "{EVENTUAL}"`, which must converge within '
        "`recovery`, or give the promise a `staleness`"
    )


class FinalReads:
    """The successful reads that began after the last write and the last fault."""

    def __init__(self, history: History, deadline: Deadline) -> None:
        self._deadline = deadline
        self._quiet_ns = find_last_change_ns(history)
        self._due_ns = self._quiet_ns + deadline.seconds * 1e9
        self._reads: dict[Key, dict[str, list[Read]]] = defaultdict(lambda: defaultdict(list))
        self._asked: dict[Key, set[str]] = defaultdict(set)
        for invoke, done in history.pairs():
            if invoke.f == "read" and invoke.time >= self._quiet_ns:
                node = invoke.node or f"process {invoke.process}"
                self._asked[invoke.key].add(node)
                if done is not None and done.type == "ok":
                    self._reads[invoke.key][node].append(Read(invoke, done))

    def get_last_reads(self, key: Key) -> dict[str, Read]:
        return {node: reads[-1] for node, reads in sorted(self._reads[key].items())}

    def has_silent_node(self, key: Key) -> bool:
        """Return whether a node answered no read of the key. It may have what the others lack."""
        return not self._asked[key] <= self._reads[key].keys()

    def is_overdue(self, read: Read) -> bool:
        return read.invoke.time >= self._due_ns

    def is_early(self, time_ns: int) -> bool:
        """Return whether half of the allowed time was still left at `time_ns`."""
        return time_ns <= (self._quiet_ns + self._due_ns) / 2

    def is_stuck(self, key: Key, node: str) -> bool:
        """Return whether the node kept answering for half of the allowed time, always with its last value."""
        reads = self._reads[key][node]
        same = list(takewhile(lambda one: one.value == reads[-1].value, reversed(reads)))
        seconds = (same[0].invoke.time - same[-1].invoke.time) / 1e9
        return len(same) >= _STUCK_READS_MIN and seconds >= self._deadline.seconds / 2

    def build_excuses(self, evidence: Iterable[Evidence]) -> dict[str, list[str]]:
        """Return the `Verdict.details` with the problems that could have delayed the convergence.

        A slow machine slows replication, but does not explain nodes that answer and make no progress.
        """
        is_stuck = any(all(self.is_stuck(one.key, node) for node in self._reads[one.key]) for one in evidence)
        excuses = [one for one in NEEDS_QUORUM if not (is_stuck and one == "crowded")]
        return {EXCUSED_BY: [*excuses, "speed", "clock"]}

    def build_divergence(self, key: Key, reads: Mapping[str, Read], text: str, by_node: Any) -> Evidence:
        """Return the evidence of replicas that differ. `text` says what each node has."""
        where = "" if key is None else f" on key {key}"
        return Evidence(
            kind="diverged",
            summary=f"Replicas did not converge{where}: {self.describe_time(reads.values())}, {text}.",
            operations=sorted(op.index for read in reads.values() for op in read),
            key=key,
            details={"kind": DIVERGED, BY_NODE: by_node},
        )

    def describe_time(self, reads: Iterable[Read]) -> str:
        seconds = (max(read.invoke.time for read in reads) - self._quiet_ns) / 1e9
        return f"{seconds:.1f} s after the last write or fault (bound {self._deadline})"

    def judge(self, checker: str, goals: Goals, describe_loss: Callable[[Key], str]) -> Verdict:
        """Return the verdict on keys that hold a single value. `describe_loss` says what a key must hold."""
        evidence: list[Evidence] = []
        undecided: list[Key] = []
        for key, is_complete in goals.items():
            reads = self.get_last_reads(key)
            if has_converged([read.value for read in reads.values()], is_complete):
                continue
            values = {node: read.value for node, read in reads.items()}
            are_equal = len(set(map(make_hashable, values.values()))) == 1
            is_overdue = bool(reads) and all(map(self.is_overdue, reads.values()))
            if not is_overdue or (are_equal and self.has_silent_node(key)):
                undecided.append(key)
                continue
            shown = {node: _format_value(value) for node, value in values.items()}
            found = self.build_divergence(key, reads, ", ".join(map(" has ".join, shown.items())), values)
            if are_equal:
                summary = (
                    f"Lost on every node: {self.describe_time(reads.values())}, key {key} holds "
                    f"{next(iter(shown.values()))}, although {describe_loss(key)}."
                )
                details = {**found.details, "kind": LOST}
                found = msgspec.structs.replace(found, kind=LOST, summary=summary, details=details)
            evidence.append(found)
        return self._build_verdict(checker, len(goals), evidence, undecided)

    def _build_verdict(
        self, checker: str, keys: int, evidence: Sequence[Evidence], undecided: Sequence[Key]
    ) -> Verdict:
        by_kind = {kind: [one for one in evidence if one.kind == kind] for kind in (LOST, DIVERGED)}
        details: dict[str, Any] = {"keys": keys, **{kind: len(found) for kind, found in by_kind.items()}}
        doubts: list[Evidence] = []
        if undecided:
            why = (
                f"Key {undecided[0]} had not converged, but not every node was read when its time was up "
                f"({self._deadline}). A final read is missing."
            )
            doubts.append(Evidence(kind="not-read", summary=why))
        if shown := [one for found in by_kind.values() for one in found[:_EVIDENCE_MAX]]:
            more = f" Of {keys:,} keys, {details[LOST]:,} are lost and {details[DIVERGED]:,} differ."
            return Verdict(
                checker=checker,
                valid="invalid",
                summary=shown[0].summary + more * (len(evidence) > 1),
                evidence=shown,
                doubts=doubts,
                details=details | self.build_excuses(evidence),
            )
        if doubts or not keys:
            summary = doubts[0].summary if keys else "There is nothing to judge: no write was attempted."
            return Verdict(checker=checker, valid="unknown", summary=summary, details=details)
        summary = f"The nodes converged on {'their key' if keys == 1 else f'all {keys:,} keys'}."
        return Verdict(checker=checker, valid="valid", summary=summary, details=details)


def has_converged(values: Sequence[Any], is_complete: Callable[[Any], bool]) -> bool:
    """Return whether the nodes' values of one key are equal, and include the acknowledged writes."""
    return bool(values) and all(one == values[0] for one in values) and is_complete(values[0])


def _format_value(value: Any) -> str:
    return "nothing" if value is None else describe.format_value_shortened(value)


# --- Sets


def list_set_goals(history: History) -> Goals:
    acknowledged: dict[Key, set[Any]] = defaultdict(set)
    for op in history.ops:
        if op.f == "add" and op.type == "ok":
            acknowledged[op.key].add(make_hashable(op.value))
    return {key: _require_elements(elements) for key, elements in acknowledged.items()}


def _require_elements(elements: set[Any]) -> Callable[[Any], bool]:
    return lambda value: elements.issubset(map(make_hashable, value or ()))


# --- Counters


def _sum_acknowledged_additions(history: History) -> dict[Key, Any]:
    totals: dict[Key, Any] = defaultdict(int)
    for invoke, done in history.pairs():
        if invoke.f == "add":
            totals[invoke.key] += invoke.value if done is not None and done.type == "ok" else 0
    return totals


def list_counter_goals(history: History) -> Goals:
    return {key: _require_at_least(total) for key, total in _sum_acknowledged_additions(history).items()}


def _require_at_least(total: Any) -> Callable[[Any], bool]:
    return lambda value: is_number(value) and value >= total


@dataclass(frozen=True, slots=True)
class EventualCounter:
    """Checks that the nodes' values of a counter, which only grows, converge on the sum of the additions."""

    deadline: Deadline

    @property
    def name(self) -> str:
        return "counter"

    def check(self, history: History) -> Verdict:
        if (bounded := Counter(stale_reads=True).check(history)).valid != "valid":
            return bounded
        totals = _sum_acknowledged_additions(history)
        return FinalReads(history, self.deadline).judge(
            self.name, list_counter_goals(history), lambda key: f"{totals[key]:,} additions were acknowledged"
        )


@dataclass(frozen=True, slots=True)
class LaggingCounter:
    """A `StaleCounter` that tells replicas which differ from lost additions. Its deadline is optional."""

    deadline: Deadline | None

    @property
    def name(self) -> str:
        return "counter"

    def check(self, history: History) -> Verdict:
        found = StaleCounter(None if self.deadline is None else self.deadline.seconds).check(history)
        if self.deadline is None and found.valid == "unknown" and found.evidence:
            return msgspec.structs.replace(found, summary=f"{found.summary} {advise_on_lag('counter')}.")
        if self.deadline is not None and found.valid == "invalid":
            final = EventualCounter(self.deadline).check(history)
            return final if final.valid == "invalid" else found
        return found


# --- Registers


def _iter_writes(history: History) -> Iterator[tuple[Key, Any, bool]]:
    """Yield the key and value of each write that may have taken effect, and whether it was acknowledged."""
    for invoke, done in history.pairs():
        if invoke.f in ("write", "cas") and (done is None or done.type != "fail"):
            value = invoke.value[1] if invoke.f == "cas" else invoke.value
            yield invoke.key, value, done is not None and done.type == "ok"


def list_register_goals(history: History) -> Goals:
    """Require a value of each key that had an acknowledged write, unless a client may have deleted it."""
    writes = list(_iter_writes(history))
    filled = {key for key, _, is_acknowledged in writes if is_acknowledged}
    filled -= {key for key, value, _ in writes if value is None}
    goals = {key: _is_present if key in filled else _is_anything for key, _, _ in writes}
    replaced = _find_replaced_values(history)
    return {**goals, **{key: _require_other_than(value) for key, value in replaced.items() if key in filled}}


def _find_replaced_values(history: History) -> dict[Key, Any]:
    """Return the values that cannot win, because they were read and then updated after the last fault.

    Such a value is the first of its key, and the node that acknowledged the update had shown it before any
    other write began. Timestamps may decide the winner, so the update must come much later, and no clock may
    have been wrong.
    """
    faults = list_fault_operations(history)
    if any(one.kind.skews_clocks for one in faults):
        return {}
    quiet_ns = max(((one.completed or one.begun).time for one in faults), default=0)
    operations = history.operations
    writes = operations.take(np.isin(operations.f, [n for n, f in enumerate(history.fs) if f != "read"]))
    writes = writes.take(np.argsort(writes.key, kind="stable"))
    _, firsts, counts = np.unique(writes.key, return_index=True, return_counts=True)
    replaced: dict[Key, Any] = {}
    for row in firsts[(counts > 1) & (writes.outcome[firsts] == OK)].tolist():
        first, second = history.ops[int(writes.complete[row])], history.ops[int(writes.invoke[row + 1])]
        if first.f != "write" or second.time < max(quiet_ns, first.time + _CLOCK_ERROR_MAX_NS):
            continue
        ops = [history.ops[index] for index in np.flatnonzero(history.key == writes.key[row]).tolist()]
        reads = (op for op in ops if (op.type, op.f) == ("ok", "read") and op.index < second.index)
        informed = {op.node for op in reads if op.value == first.value and op.time >= quiet_ns}
        updates = [op for op in ops if op.f != "read" and op.index >= second.index]
        are_new = all(op.f == "write" and op.value != first.value for op in updates)
        if are_new and any(op.type == "ok" and op.node in informed for op in updates):
            replaced[first.key] = first.value
    return replaced


def _require_other_than(old: Any) -> Callable[[Any], bool]:
    return lambda value: value is not None and value != old


def _is_present(value: Any) -> bool:
    return value is not None


def _is_anything(value: Any) -> bool:
    return True


@dataclass(frozen=True, slots=True)
class EventualRegister:
    """Checks that reads of registers show only written values, and that the nodes converge on one of them."""

    deadline: Deadline

    @property
    def name(self) -> str:
        return "convergence"

    def check(self, history: History) -> Verdict:
        if invented := list(islice(self._find_unexpected_reads(history), _EVIDENCE_MAX)):
            return Verdict(checker=self.name, valid="invalid", summary=invented[0].summary, evidence=invented)
        reads = FinalReads(history, self.deadline)

        def describe_loss(key: Key) -> str:
            is_missing = all(read.value is None for read in reads.get_last_reads(key).values())
            return f"{'a write' if is_missing else 'a later update'} of it was acknowledged"

        return reads.judge(self.name, list_register_goals(history), describe_loss)

    def _find_unexpected_reads(self, history: History) -> Iterator[Evidence]:
        written = {(key, make_hashable(value)) for key, value, _ in _iter_writes(history)}
        for invoke, done in history.pairs():
            has_value = invoke.f == "read" and done and done.type == "ok" and done.value is not None
            if has_value and done and (invoke.key, make_hashable(done.value)) not in written:
                yield Evidence(
                    kind="unexpected",
                    summary=(
                        f"Process {invoke.process} read {_format_value(done.value)} from key {invoke.key}, "
                        "but no write of that value can have taken effect."
                    ),
                    operations=[invoke.index, done.index],
                    accused=invoke.index,
                    key=invoke.key,
                    details={"kind": "unexpected"},
                )
