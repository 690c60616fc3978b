"""Converts a finished `EventTable` to the data of a `History`, without an object for each event."""

from __future__ import annotations

import numpy as np
from numpy.typing import NDArray

from splitbrain.harness.history.cells import Column, Mask
from splitbrain.harness.history.columns import (
    NEMESIS_CODE,
    NOTHING,
    OTHER,
    PAIR,
    PLAIN,
    EventColumns,
    Values,
    build_value_columns,
    make_empty_version_column,
)
from splitbrain.harness.history.op import Op
from splitbrain.harness.history.stored import EventData, LazyEvents
from splitbrain.harness.history.table import EventTable

LAZY_EVENTS = 20_000
"""A history with fewer events has them in a list."""


def build_event_data(table: EventTable) -> EventData:
    (fs, f), (keys, key), (nodes, node) = table.f.number(), table.key.number(), table.node.number()
    has_versions = table.version.is_natural().any()
    columns = EventColumns(
        time=table.time.cells.astype(np.int64, copy=False),
        type=table.encode_types(),
        process=np.maximum(table.process.cells, NEMESIS_CODE, dtype=np.int64),
        f=f,
        key=key,
        node=node,
        version=table.version.cells.astype(np.int64)
        if has_versions
        else make_empty_version_column(len(table)),
        fs=fs,
        keys=keys,
        nodes=nodes,
        client=table.client,
    )
    rows = _TableEvents(table)
    if len(table) < LAZY_EVENTS:
        return EventData(list(rows), columns)
    return EventData(rows, columns, values=_encode_values(table.value), value_column=table.value)


def _encode_values(column: Column) -> Values:
    is_plain, first = _encode_plain_values(column)
    values = Values(np.full(len(column), PLAIN, np.int8), first, np.zeros(len(column), np.int64))
    rows = np.flatnonzero(~is_plain)
    values.kind[rows] = OTHER
    others = column[rows]
    is_pair = others.count_items() == 2
    (has_old, old), (has_new, new) = (_encode_plain_values(others.get_item(at, is_pair)) for at in (0, 1))
    is_pair &= has_old & has_new
    rows = rows[is_pair]
    values.kind[rows], values.first[rows], values.second[rows] = PAIR, old[is_pair], new[is_pair]
    return values


def _encode_plain_values(column: Column) -> tuple[Mask, NDArray[np.int64]]:
    """Return which values are PLAIN, and their `Values.first`."""
    first = np.where(column.is_natural(), column.cells, np.array([NOTHING]))
    is_integer = column.test(lambda one: type(one) is int, column.is_object())
    first[is_integer] = column[is_integer].compute(lambda integers: build_value_columns(integers).first)
    return (first != NOTHING) | column.is_in(None), first


class _TableEvents(LazyEvents):
    def __init__(self, table: EventTable) -> None:
        self._table = table
        self._has_fault_id = np.isin(table.source, [*table.fault_ids])

    def __len__(self) -> int:
        return len(self._table)

    def list_error_codes(self, events: NDArray[np.int64]) -> list[str | None]:
        codes = {source: code for source, (code, _) in self._table.codes.items()}
        return [*map(codes.get, self._table.source[events].tolist())]

    def _read_range(self, first: int, last: int) -> list[Op]:
        return self.take(np.arange(first, last))

    def take(self, events: NDArray[np.int64]) -> list[Op]:
        table, sources = self._table, self._table.source[events]
        names = ("time", "type", "process", "f", "key", "value", "error", "node", "version")
        ops = list(map(Op, events.tolist(), *(getattr(table, name)[events] for name in names)))
        for at, source in enumerate(sources.tolist() if table.codes else ()):
            if source in table.codes and ops[at].type != "invoke":
                ops[at].code, ops[at].status = table.codes[source]
        for at in np.flatnonzero(self._has_fault_id[events]).tolist():
            ops[at].fault_id = table.fault_ids[int(sources[at])]
        if table.client is not None:
            client = table.client[events]
            for at in np.flatnonzero((client >= 0) & (client != table.process.cells[events])).tolist():
                ops[at].first_process = int(client[at])
        return ops
