"""`History`: the events of a run, as columns and as objects."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, fields, replace
from functools import cached_property
from itertools import zip_longest
from pathlib import Path
from typing import Any

import msgspec
import numpy as np
from numpy.typing import NDArray

from splitbrain.harness.history import sidecar, stored
from splitbrain.harness.history.cells import Column, Integers, Mask, Pool, find_first
from splitbrain.harness.history.columns import (
    NEMESIS_CODE,
    NOTHING,
    OTHER,
    PAIR,
    PLAIN,
    Values,
    build_columns,
    build_value_columns,
    encode_process,
)
from splitbrain.harness.history.op import (
    INFO,
    INVOKE,
    OPEN,
    BrokenHistory,
    Op,
)
from splitbrain.harness.history.order import find_previous_events
from splitbrain.harness.history.stored import EventData


@dataclass(frozen=True, slots=True)
class Operations:
    """The client operations of a history, as columns of equal length in invocation order."""

    invoke: NDArray[np.int64]
    """The index of each operation's invocation event."""
    complete: NDArray[np.int64]
    """The index of each operation's completion event, or -1 if it never completed."""
    outcome: NDArray[np.int8]
    """OK, FAIL, INFO, or OPEN if no completion was recorded. Checkers treat OPEN like INFO."""
    process: NDArray[np.int64]
    f: NDArray[np.int32]
    """Index into `History.fs`."""
    key: NDArray[np.int32]
    """Index into `History.keys`."""

    def __len__(self) -> int:
        return len(self.invoke)

    def take(self, which: NDArray[Any]) -> Operations:
        """Return the operations selected by a boolean mask or an array of positions."""
        return Operations(*(getattr(self, column.name)[which] for column in fields(self)))


class _ReorderedEvents(stored.LazyEvents):
    def __init__(self, ops: Sequence[Op], order: NDArray[np.int64]) -> None:
        self._ops, self._order = ops, order

    def __len__(self) -> int:
        return len(self._order)

    def _read_range(self, first: int, last: int) -> list[Op]:
        sources = enumerate(self._order[first:last].tolist(), first)
        return [msgspec.structs.replace(self._ops[at], index=index) for index, at in sources]


class History:
    """The events of a run in real-time order: the input of every checker.

    Load one with `History.read`, or build one from `Op` objects:

        history = History([
            Op(index=0, time=0, type="invoke", process=0, f="write", value=7),
            Op(index=1, time=5, type="ok", process=0, f="write", value=7),
        ])
        for invocation, completion in history.pairs():
            print(invocation.f, completion and completion.type)

    `ops` and `pairs()` give the events as objects. `operations`, `time`, `type` and the other numpy columns
    are faster for large histories. Do not modify a history: all checkers of a run share it.

    `source` names the history in messages, and `lines` has each event's line number in that file (by default,
    one event per line). `warnings`, `by_time` and `absent_results` set the attributes of those names.

    Raises BrokenHistory if the events violate the rules of `splitbrain.harness.history`.
    """

    def __init__(
        self,
        ops: Iterable[Op] | EventData,
        *,
        source: str | Path = "history",
        warnings: Iterable[str] = (),
        lines: Sequence[int] | None = None,
        by_time: bool = False,
        absent_results: Sequence[int] | Integers = (),
    ) -> None:
        if not isinstance(ops, EventData):
            rows = ops if isinstance(ops, list) else list(ops)
            index = np.fromiter([op.index for op in rows], np.int64, len(rows))
            ops = EventData(rows, build_columns(rows), index=index)
        self.ops: Sequence[Op] = ops.rows
        """The events as `Op` objects, in order."""
        self.source = str(source)
        self.lines = lines
        """Each event's line number in `source`, or None if there is one event per line."""
        self.by_time = by_time
        """Whether only the timestamps order the events. If so, the order of events with equal timestamps is
        unknown (`harness.history.order`)."""
        self.absent_results: NDArray[np.int64] = np.asarray(absent_results, np.int64)
        """The completions that an imported file has as `ok`, but without their results. A read among them is
        now `fail`, and a dequeue `info` (`harness.history.absent_results`)."""
        self.warnings: list[str] = list(warnings)
        """What was assumed or skipped while reading, such as an incomplete last line."""
        columns = ops.columns
        self.time: NDArray[np.int64] = columns.time
        """The time of each event, in nanoseconds since the run began."""
        self.type: NDArray[np.int8] = columns.type
        """The type of each event: INVOKE, OK, FAIL or INFO."""
        self.process: NDArray[np.int64] = columns.process
        """The process of each event. The nemesis is -1."""
        self.f: NDArray[np.int32] = columns.f
        """The function of each event, as an index into `fs`."""
        self.fs: list[str] = columns.fs
        self.key: NDArray[np.int32] = columns.key
        """The key of each event, as an index into `keys`."""
        self.keys: list[int | str | None] = columns.keys
        """The distinct keys. Includes None if some event has no key."""
        self.node: NDArray[np.int32] = columns.node
        """The node of each event, as an index into `nodes`."""
        self.nodes: list[str | None] = columns.nodes
        """The distinct node names. Includes None if some event has no node."""
        self.version: NDArray[np.int64] = columns.version
        """The `Op.version` of each event, or -1 if it has none."""
        self._events = ops
        if ops.partner is not None:
            self._partner = ops.partner
            return
        previous = find_previous_events(self.process)
        previous[self.process < 0] = -1
        before = np.append(self.type, np.int8(OPEN))[previous]
        # A process runs one operation at a time, so its next event after an invocation is the completion.
        ended = np.flatnonzero((before == INVOKE) & (self.type != INVOKE))
        begun = previous[ended].astype(np.int64)
        self._partner = np.full(len(self), -1, np.int64)
        self._partner[begun], self._partner[ended] = ended, begun
        broken = self._find_first_malformed_event(before, begun, ended, ops.index)
        if broken is not None:
            position, why = broken
            raise BrokenHistory(self.source, self.get_line_number(position), why)

    @classmethod
    def read(
        cls,
        path: str | Path,
        *,
        keep: bool = False,
        load: Callable[[Path], bytes] = Path.read_bytes,
        inspect: stored.Inspect | None = None,
    ) -> History:
        """Read the `history.jsonl` of a stored run. `splitbrain.harness.history.formats` reads other formats.

        With `keep`, save a cache beside the file, which makes later reads faster. `load` reads the file's
        bytes, and `inspect` is called with lines before they are decoded. `formats.read` uses
        these two hooks to enforce its limits.

        Raises BrokenHistory if the file is damaged, and OSError if it cannot be read.
        """
        path = Path(path)
        warnings: list[str] = []
        copy = sidecar.load(path, warnings)
        if copy is not None:
            return cls(copy, source=path, warnings=warnings)
        data = load(path)
        history = cls(stored.parse(path, data, warnings, inspect), source=path, warnings=warnings)
        if keep:
            sidecar.save(
                path, sidecar.compute_checksum(data), replace(history._events, partner=history._partner)
            )
        return history

    def __len__(self) -> int:
        """Return the number of events."""
        return len(self.time)

    def __repr__(self) -> str:
        return f"<History of {len(self)} events from {self.source}>"

    def copy_with_events_reordered(self, order: NDArray[np.int64]) -> History:
        """Return a copy with the events rearranged: `order` lists their indices in the new order.

        In the copy, a process may invoke an operation before its previous one has completed.
        """
        place = np.empty_like(order)
        place[order] = np.arange(len(order))
        rows, partner, old = _ReorderedEvents(self.ops, order), self._partner[order], self._events
        names = ("time", "type", "process", "f", "key", "node", "version", "client")
        events = EventData(
            list(rows) if isinstance(self.ops, list) else rows,
            replace(old.columns, **{name: getattr(self, name)[order] for name in names}),
            partner=np.where(partner >= 0, place[partner], -1),
            values=old.values and Values(*(getattr(old.values, one.name)[order] for one in fields(Values))),
            value_column=old.value_column and old.value_column[order],
        )
        lines = (
            self.lines[order]
            if isinstance(self.lines, Column)
            else list(map(self.get_line_number, order.tolist()))
        )
        absent = np.sort(place[self.absent_results])
        return History(events, source=self.source, lines=lines, by_time=self.by_time, absent_results=absent)

    def get_line_number(self, event: int) -> int:
        """Return the 1-based line number, in the file `self.source`, of the event with index `event`."""
        return event + 1 if self.lines is None else self.lines[event]

    @cached_property
    def values(self) -> Values:
        """The events' values, encoded as numpy columns. See `Values` for the encoding."""
        return self._events.values or build_value_columns([op.value for op in self.ops])

    @cached_property
    def client(self) -> NDArray[np.int64]:
        """The `Op.client` of each event. Locks and sessions belong to a client, and not to a process."""
        if (client := self._events.columns.client) is not None:
            return client
        if isinstance(self.ops, list) and any(op.first_process is not None for op in self.ops):
            return np.array([encode_process(op.client) for op in self.ops], np.int64)
        return self.process

    def list_error_codes(self, events: NDArray[np.int64]) -> list[str | None]:
        """Return the `Op.error_code` of the events with these indices."""
        if isinstance(self.ops, stored.LazyEvents):
            return self.ops.list_error_codes(events)
        return [self.ops[at].error_code for at in events.tolist()]

    @cached_property
    def operations(self) -> Operations:
        """The client operations, as numpy columns in invocation order."""
        clients = self.process >= 0
        invoke = np.flatnonzero(clients & (self.type == INVOKE))
        complete = self._partner[invoke]
        outcome = np.where(complete >= 0, self.type[complete], np.int8(OPEN)).astype(np.int8)
        return Operations(invoke, complete, outcome, self.process[invoke], self.f[invoke], self.key[invoke])

    def arguments(self, operations: Operations) -> list[Any]:
        """Return the value of each operation's invocation."""
        return self.list_event_values(operations.invoke)

    def results(self, operations: Operations) -> list[Any]:
        """Return the value of each operation's completion, or None if it never completed."""
        return self.list_event_values(operations.complete)

    def list_event_values(self, events: NDArray[np.int64]) -> list[Any]:
        """Return the values of the events with these indices. The index -1 gives None."""
        if isinstance(self.ops, list):
            ops = self.ops
            return [ops[i].value if i >= 0 else None for i in events.tolist()]
        if self._events.value_column is not None:
            column = self._events.value_column[events]
            column[events < 0] = None
            return column.tolist()
        values = self.values
        kind = np.where(events >= 0, values.kind[events], PLAIN)
        first = np.where(events >= 0, values.first[events], NOTHING)
        found: list[Any] = first.tolist()
        for i in np.flatnonzero(first == NOTHING).tolist():
            found[i] = None
        for i in np.flatnonzero(kind == PAIR).tolist():
            second = int(values.second[events[i]])
            found[i] = [found[i], None if second == NOTHING else second]
        for i in np.flatnonzero(kind == OTHER).tolist():
            found[i] = self.ops[events[i]].value
        return found

    @property
    def has_value_column(self) -> bool:
        """Whether the events' values are held as a column, as after reading most large files."""
        return self._events.value_column is not None

    def _copy_with_value_column(self, values: Column) -> History:
        events = replace(self._events, partner=self._partner, value_column=values)
        return History(events, source=self.source, warnings=self.warnings)

    def _build_value_column(self, events: NDArray[np.int64]) -> Column:
        """Return `list_event_values` as a column with a pool of its own."""
        if (values := self._events.value_column) is None:
            return Pool().build_column(self.list_event_values(events))
        column = Column(values.pool.copy(), values.cells[events])
        column[events < 0] = None
        return column

    def pairs(self) -> Iterator[tuple[Op, Op | None]]:
        """Yield the invocation and the completion of each client operation, in invocation order.

        The completion is None if the operation never completed.
        """
        operations = self.operations
        for invoke, complete in zip(operations.invoke.tolist(), operations.complete.tolist(), strict=True):
            yield self.ops[invoke], self.ops[complete] if complete >= 0 else None

    @cached_property
    def nemesis(self) -> list[tuple[Op, Op | None]]:
        """The invocation and completion of each nemesis operation, in invocation order.

        Operations may overlap. An event completes the open operation that has its `f` and `fault_id`. If no
        event has a `fault_id` and completions have names of their own, as Jepsen allows, consecutive events
        are paired.
        """
        ops, rows = self.ops, np.flatnonzero(self.process < 0)
        events = ops.take(rows) if isinstance(ops, stored.LazyEvents) else [ops[i] for i in rows.tolist()]
        renamed = {one.f for one in events[1::2]} - {one.f for one in events[::2]}
        is_overlap = all(f.startswith(("start-", "stop-")) for f in renamed)
        if not is_overlap and all(one.fault_id is None for one in events):
            return [*zip_longest(events[::2], events[1::2])]
        pairs: list[tuple[Op, Op | None]] = []
        open_positions: dict[tuple[str, object], int] = {}
        for event in events:
            if (position := open_positions.pop((event.f, event.fault_id), None)) is None:
                open_positions[event.f, event.fault_id] = len(pairs)
                pairs.append((event, None))
            else:
                pairs[position] = pairs[position][0], event
        return pairs

    def _find_first_malformed_event(
        self, before: Integers, begun: Integers, ended: Integers, index: NDArray[np.int64] | None
    ) -> tuple[int, str] | None:
        """Return (position, reason) for the first malformed event, or None if all events are well-formed.

        An example is a completion without an invocation. `before` has the type of the same client's
        previous event, or OPEN. `begun` and `ended` have the events of the completed operations. `index` has
        the sequence number that each event carries, which must equal its position, or is None.
        """
        found: list[tuple[int, str]] = []

        def record(is_malformed: Mask, reason: str, positions: Integers | None = None) -> None:
            if (at := find_first(is_malformed)) is not None:
                found.append((at if positions is None else int(positions[at]), reason))

        is_client, begins = self.process >= 0, self.type == INVOKE
        if index is not None:
            record(
                index != np.arange(len(self)), "the index is not the previous one plus 1: events are missing"
            )
        record(np.append(False, self.time[1:] < self.time[:-1]), "the time is before the previous event's")
        record(~is_client & (self.type != INFO), "the nemesis's events are all info")
        record(self.process < NEMESIS_CODE, "a process is a number from 0 up, or the nemesis")
        record(
            begins & (before == INVOKE), "the process begins an operation while its last one is still open"
        )
        record(
            before == INFO,
            "the process is dead: its last operation ended as info, and it may do nothing more",
        )
        record(is_client & ~begins & (before != INVOKE), "a completion without an operation that is open")
        record(self.f[ended] != self.f[begun], "the completion's f is not its invocation's", ended)
        record(self.key[ended] != self.key[begun], "the completion's key is not its invocation's", ended)
        if not found:
            return None
        position, reason = min(found)
        op = self.ops[position]
        return position, f"{reason} (index {op.index}, process {op.process}, {op.type} {op.f})"
