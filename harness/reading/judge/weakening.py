"""Rewrites a history so that a permitted loss no longer shows in it, and everything else still does.

A write that may vanish is like one that timed out, and every checker already accepts those. Events keep their
indices, so a checker's evidence points into the original history.

Rules
-----
1. An acknowledged operation in a loss's window is *exposed*, and gets an unknown outcome.
2. A write that a read shows once the loss has settled has survived, and counts as before. For a counter, the
   first such read tells how many additions did.
3. Until then, a read may or may not show the exposed writes. A read of a set is corrected for just those. Any
   other read is dropped, unless they cannot have changed its result. So is the mismatch of a cas.
"""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from collections.abc import Hashable, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Any, Literal

import numpy as np
from msgspec.structs import replace
from numpy.typing import NDArray

from splitbrain.harness.errors import ErrorCode
from splitbrain.harness.history import FAIL, INFO, OK, History, Op
from splitbrain.harness.history.standard_functions import (
    PUBLISHING,
    STORING,
    identify_value,
    is_change,
    list_shown_values,
    list_stored_values,
)

Reads = Literal["fresh", "lagging", "eventual"]
"""What a promise requires of reads."""


@dataclass(frozen=True, slots=True)
class Loss:
    """The writes that may vanish in one fault. Times are in nanoseconds."""

    since_ns: float
    """They were acknowledged at this time or later."""
    until_ns: float
    """They began at this time or earlier."""
    settled_ns: float
    """A fresh read that begins later no longer sees those that vanish."""
    has_two_primaries: bool = False
    """Whether a read may also miss later writes until then."""

    def covers(self, invoke: Op, completion: Op) -> bool:
        return self.since_ns <= completion.time and invoke.time <= self.until_ns


def weaken_history(
    history: History,
    losses: Sequence[Loss],
    reads: Reads,
    lag_seconds: float,
    reads_since_ns: float = -math.inf,
) -> History:
    """Return the history without what the losses permit, and without the reads that ended before a time.

    Unless reads are fresh, a replica may show lost writes for `lag_seconds` longer.
    """
    weakening = _Weakening(history, losses, 0 if reads == "fresh" else lag_seconds * 1e9)
    # Eventual reads may show anything until the end, and a lost transfer does not change a bank's total.
    if reads != "eventual" and "transfer" not in history.fs:
        weakening.find_unsettled_reads()
    if is_counter := weakening.is_counter():
        weakening.settle_additions()
    weakening.drop_reads_before(reads_since_ns)
    if not is_counter:
        weakening.restore_survivors()
    if reads == "eventual":
        weakening.restore_overwritten()
    weakened = weakening.build_history()
    return hide_unacknowledged_writes(weakened) if reads == "lagging" and not is_counter else weakened


def hide_unacknowledged_writes(history: History) -> History:
    """Return a copy of the history in which no read shows a write whose outcome is unknown.

    A read of a set loses the elements that such writes added, unless it repeats them. A read of a register
    that returned such a write's value is marked as failed.
    """
    begun: dict[Hashable, int] = {}
    for invoke, completion in history.pairs():
        if invoke.f in STORING and (completion is None or completion.type == "info"):
            begun.setdefault(list_stored_values(invoke)[0], invoke.index)

    def hide(op: Op) -> Op:
        if op.f != "read" or op.type != "ok" or op.value is None:
            return op
        shown = [*list_shown_values(op)]
        # A read that ended before the write began stays, and is a violation.
        hidden = {
            one for one, count in Counter(shown).items() if count == 1 and begun.get(one, math.inf) < op.index
        }
        if isinstance(op.value, list):
            return replace(
                op, value=[one for one, token in zip(op.value, shown, strict=True) if token not in hidden]
            )
        return replace(op, type="fail", value=None) if hidden else op

    return History(map(hide, history.ops))


class _Weakening:
    """The operations of a history as columns, with the outcomes that they are to have."""

    def __init__(self, history: History, losses: Sequence[Loss], lag_ns: float) -> None:
        self._history, self._losses, self._lag_ns = history, losses, lag_ns
        self._rows = rows = history.operations
        self._ops = [*history.ops]
        self._invokes = [self._ops[index] for index in rows.invoke.tolist()]
        self._results = [self._ops[index] for index in np.maximum(rows.invoke, rows.complete).tolist()]
        self._began = history.time[rows.invoke]
        self._ended = np.where(rows.complete < 0, math.inf, history.time[rows.complete])
        self._is_change = np.array([*map(is_change, self._invokes, self._results)], np.bool_)
        self._exposed_to = np.full(len(rows), -1)
        """For each change, the number of the last loss that may take it, or -1."""
        for number, loss in enumerate(losses):
            self._exposed_to[self._is_change & self._overlaps(loss.since_ns, loss.until_ns)] = number
        self._unsettled_by = np.full(len(rows), -1)
        """For each read, the number of the last loss that had not settled, or -1."""
        self._is_exposed = (self._exposed_to >= 0) & (rows.outcome == OK)
        self._outcome = np.where(self._is_exposed, INFO, rows.outcome)

    def _overlaps(self, since_ns: float, until_ns: float) -> NDArray[np.bool_]:
        return np.logical_and(self._ended >= since_ns, self._began <= until_ns)

    @property
    def _is_read(self) -> NDArray[np.bool_]:
        is_ok: NDArray[np.bool_] = self._outcome == OK
        return is_ok & ~self._is_change

    def find_unsettled_reads(self) -> None:
        for number, loss in enumerate(self._losses):
            # A write can be read before it is acknowledged.
            begun = self._began[self._is_exposed & self._overlaps(loss.since_ns, loss.until_ns)]
            since_ns = min(loss.since_ns, begun.min()) if len(begun) else loss.since_ns
            self._unsettled_by[self._is_read & self._overlaps(since_ns, loss.settled_ns)] = number
            self._withdraw_mismatches(self._overlaps(since_ns, loss.settled_ns))

    def drop_reads_before(self, time_ns: float) -> None:
        self._outcome[self._is_read & (self._ended < time_ns)] = FAIL
        self._withdraw_mismatches(self._ended < time_ns)

    def _withdraw_mismatches(self, where: NDArray[np.bool_]) -> None:
        for done in (self._results[row] for row in _list_rows(where & (self._rows.outcome == FAIL))):
            if done.error_code == ErrorCode.MISMATCH:
                self._ops[done.index] = replace(done, code=ErrorCode.CONFLICT)

    def is_counter(self) -> bool:
        values = (self._results[row].value for row in _list_rows(self._is_read))
        return all(one.f in ("add", "read") for one in self._invokes) and all(
            isinstance(value, int | float) for value in values
        )

    def settle_additions(self) -> None:
        """Decide the exposed additions that have certainly survived, and those that certainly have not.

        Otherwise they would leave room for just as many later ones to be lost or repeated.
        """
        if any(one.f == "add" and one.value != 1 for one in self._invokes):
            return  # only equal additions can stand for each other
        rows, exposed = self._rows, self._is_exposed
        for number, key in sorted(
            {*zip(self._exposed_to[exposed].tolist(), rows.key[exposed].tolist(), strict=True)}
        ):
            is_member = exposed & (self._exposed_to == number) & (rows.key == key)
            settled_ns = max(self._losses[number].settled_ns + self._lag_ns, self._ended[is_member].max())
            is_later = (
                self._is_read & (self._unsettled_by < 0) & (rows.key == key) & (self._began > settled_ns)
            )
            if not is_later.any():
                continue
            read, group = int(is_later.argmax()), np.flatnonzero(is_member)
            count, is_other = int(self._results[read].value), self._is_change & (rows.key == key) & ~is_member
            possible = is_other & (self._outcome != FAIL) & (rows.invoke < rows.complete[read])
            certain = is_other & (self._outcome == OK) & (rows.complete < rows.invoke[read])
            self._outcome[group[: max(0, count - int(possible.sum()))]] = OK
            if not self._lag_ns:
                self._outcome[group[max(0, count - int(certain.sum())) :]] = FAIL

    def restore_survivors(self) -> None:
        """Acknowledge again each exposed write that is the only source of a value in a settled read."""
        last_seen: dict[Hashable, int] = {}
        for row in _list_rows((self._outcome == OK) & (self._unsettled_by < 0)):
            # A lagging register may show a value for any time after it has vanished.
            if not self._lag_ns or isinstance(self._results[row].value, list):
                last_seen.update(
                    dict.fromkeys(list_shown_values(self._results[row]), self._invokes[row].time)
                )
        stored = [*map(list_stored_values, self._invokes)]
        sources = Counter(token for tokens in stored for token in tokens)
        for row in _list_rows(self._is_exposed):
            settled_ns = self._losses[self._exposed_to[row]].settled_ns + self._lag_ns
            if any(sources[token] == 1 and last_seen.get(token, -1) > settled_ns for token in stored[row]):
                self._outcome[row] = OK

    def restore_overwritten(self) -> None:
        """Acknowledge again each exposed write to a register that also has a lasting write.

        The register must have a value anyway, and a write that timed out would be allowed to win.
        """
        writes = [row for row, invoke in enumerate(self._invokes) if invoke.f == "write"]
        filled = {self._invokes[row].key for row in writes if self._outcome[row] == OK}
        for row in writes:
            if self._is_exposed[row] and self._invokes[row].key in filled:
                self._outcome[row] = OK

    def build_history(self) -> History:
        self._loosen_unsettled_reads()
        self._withdraw_receipts()
        process = int(self._history.process.max(initial=0))
        for row in _list_rows(self._outcome != self._rows.outcome):
            invoke, done = self._invokes[row], self._results[row]
            changed = replace(
                done, type="fail", value=invoke.value, version=None, code=ErrorCode.INDETERMINATE
            )
            if self._outcome[row] == INFO:
                process += 1  # a process ends with such an operation
                value = {"received": done.value} if done.f == "dequeue" else invoke.value
                changed = replace(changed, type="info", process=process, value=value)
                self._ops[invoke.index] = replace(invoke, process=process)
            self._ops[done.index] = changed
        return History(self._ops)

    def _loosen_unsettled_reads(self) -> None:
        # An exposed write may be missed in any window. A later one may only beside a deposed primary.
        is_missable = (self._exposed_to >= 0) & (self._rows.outcome != FAIL)
        for loss in self._losses:
            if loss.has_two_primaries:
                is_missable |= self._is_change & self._overlaps(loss.since_ns, loss.settled_ns)
        by_key: dict[object, list[int]] = defaultdict(list)
        for row in _list_rows(self._is_change & (self._rows.outcome != FAIL)):
            by_key[self._invokes[row].key].append(row)
        changes = {key: np.array(rows) for key, rows in by_key.items()}
        for row in _list_rows(self._is_read & (self._unsettled_by >= 0)):
            read = self._results[row]
            earlier = changes.get(read.key, np.array([], np.int64))
            earlier = earlier[: self._rows.invoke[earlier].searchsorted(read.index)]
            missable = earlier[is_missable[earlier]]
            if read.f == "read" and isinstance(read.value, list) and "add" in self._history.fs:
                self._ops[read.index] = replace(read, value=self._correct_set(row, missable.tolist()))
            elif read.f != "read" or not self._is_overwritten(row, missable, earlier):
                self._outcome[row] = FAIL

    def _correct_set(self, read_row: int, missable: Sequence[int]) -> list[Any]:
        """Return the read's elements, with exactly those `missable` additions that have lasted.

        One with an unknown outcome stays only if a settled read has shown it before this read began.
        """
        read, began = self._results[read_row], self._invokes[read_row].index
        counts = Counter(list_shown_values(read))
        rows = {identify_value(read.key, self._invokes[row].value): row for row in missable}
        rows = {token: row for token, row in rows.items() if counts[token] <= 1}
        others = [one for one in read.value if identify_value(read.key, one) not in rows]
        return others + [
            self._invokes[row].value
            for token, row in rows.items()
            if self._outcome[row] == OK or (counts[token] and self._first_shown.get(token, math.inf) < began)
        ]

    @cached_property
    def _first_shown(self) -> dict[Hashable, int]:
        """For each value, the index of the first completion of a settled read that shows it."""
        reads = (self._results[row] for row in _list_rows(self._is_read & (self._unsettled_by < 0)))
        first: dict[Hashable, int] = {}
        for read in sorted(reads, key=lambda one: one.index, reverse=True):
            first.update(dict.fromkeys(list_shown_values(read), read.index))
        return first

    def _is_overwritten(self, read: int, missable: NDArray[np.int64], earlier: NDArray[np.int64]) -> bool:
        """Return whether a lasting write to a register lies between the `missable` changes and the read."""
        if "write" not in self._history.fs or not len(missable):
            return "write" in self._history.fs
        is_between = (self._began[earlier] > self._ended[missable].max()) & (
            self._ended[earlier] < self._began[read]
        )
        return bool((is_between & (self._outcome[earlier] == OK)).any())

    def _withdraw_receipts(self) -> None:
        """Remove the acknowledgements of exposed messages, which a publisher may report much later."""
        publishes = [row for row, invoke in enumerate(self._invokes) if invoke.f in PUBLISHING]
        exposed = {
            one for row in publishes if self._exposed_to[row] >= 0 for one in self._invokes[row].value or ()
        }
        for done in (self._results[row] for row in publishes if self._outcome[row] == OK):
            rest = [one for one in done.value["acknowledged"] if one[1] not in exposed]
            self._ops[done.index] = replace(done, value={**done.value, "acknowledged": rest})


def _list_rows(mask: NDArray[np.bool_]) -> list[int]:
    return [*np.flatnonzero(mask).tolist()]
