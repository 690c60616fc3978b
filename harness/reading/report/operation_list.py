"""Encodes a history's client operations for operations.js, which derives the list, the totals and the charts.

An operation's `place` is its index in `History.operations`.
"""

from __future__ import annotations

import base64
from collections import defaultdict
from collections.abc import Iterable, Sequence
from typing import Any

import numpy as np
from numpy.typing import ArrayLike, NDArray

from splitbrain.harness.history import INFO, OPEN, History, Op
from splitbrain.harness.reading.report.formatting import format_operation, format_outcome
from splitbrain.harness.support.terminal import make_lines_printable, make_printable

ROWS_MAX = 120
"""If its clients need more rows than this, the timeline has one row per node."""
_DETAIL_LENGTH_MAX = 200


def measure_operations(history: History) -> tuple[NDArray[np.int64], NDArray[np.int64]]:
    """Return each operation's start and end in microseconds. One without a completion ends with the run."""
    columns = history.operations
    return (history.time[columns.invoke] + 500) // 1000, (history.time[columns.complete] + 500) // 1000


def assign_rows(history: History, concurrency: int, nodes: Sequence[str]) -> tuple[list[int], list[str]]:
    """Return each operation's row of the timeline, and each row's node. The rows of one node are adjacent.

    A row belongs to a client thread. Probes may share a thread's number, and get a further row if they
    overlap its operations. `concurrency` is 0 if the number of threads is unknown.
    """
    columns, order = history.operations, {node: place for place, node in enumerate(nodes)}
    names = [history.nodes[code] or "" for code in history.node[columns.invoke].tolist()]
    threads = columns.process % concurrency if concurrency else columns.process
    ends = np.where(columns.complete < 0, len(history), columns.complete)
    busy_until: defaultdict[tuple[str, int], list[int]] = defaultdict(list)
    rows = []
    for name, thread, start, end in zip(
        names, threads.tolist(), columns.invoke.tolist(), ends.tolist(), strict=True
    ):
        lanes = busy_until[name, thread]
        lane = next((lane for lane, until in enumerate(lanes) if until < start), len(lanes))
        lanes[lane : lane + 1] = [end]
        rows.append((name, thread, lane))
    if len(set(rows)) > ROWS_MAX:
        rows = [(name, 0, 0) for name in names]
    ordered = sorted(set(rows), key=lambda row: (order.get(row[0], len(order)), row))
    numbers = {row: number for number, row in enumerate(ordered)}
    return [numbers[row] for row in rows], [name for name, *_ in ordered]


def encode_operations(history: History, rows: Sequence[int]) -> dict[str, Any]:
    """Return the operations as columns. A facet has the names by which one filter finds each operation."""
    start, end = measure_operations(history)
    outcomes = history.operations.outcome.tolist()
    invocations, texts, details = [], [], {}
    for place, ((begun, ended), outcome) in enumerate(zip(history.pairs(), outcomes, strict=True)):
        invocations.append(begun)
        key = "" if begun.key is None else f" · key {str(begun.key)[:40]}"
        texts.append(make_printable(format_operation(begun, ended, outcome) + key))
        if detail := (ended.error or ended.response) if ended else "no completion was recorded":
            details[place] = make_lines_printable(str(detail)[:_DETAIL_LENGTH_MAX])
    return {
        # Differences compress better than absolute times.
        "since": _encode_column(np.diff(start, prepend=0)),
        "took": _encode_column(end - start),
        "open": _encode_column(history.operations.outcome == OPEN),
        "row": _encode_column(rows),
        "text": texts,
        "details": details,
        "facets": {
            "node": _encode_facet((op.node,) if op.node else () for op in invocations),
            "process": _encode_facet((op.process,) for op in invocations),
            "key": _encode_facet(map(_list_keys, invocations)),
            "f": _encode_facet((op.f,) for op in invocations),
            "outcome": _encode_facet((format_outcome(min(code, INFO)),) for code in outcomes),
        },
    }


def _list_keys(invocation: Op) -> tuple[object, ...]:
    """Return the operation's key, or else the keys of a transaction's steps."""
    if invocation.key is not None:
        return (invocation.key,)
    steps = invocation.value if isinstance(invocation.value, list) else ()
    return tuple(str(step[1]) for step in steps if isinstance(step, list) and len(step) == 3)


def _encode_facet(names: Iterable[tuple[object, ...]]) -> dict[str, Any]:
    numbers: dict[tuple[object, ...], int] = {}
    codes = [numbers.setdefault(one, len(numbers)) for one in names]
    return {
        "codes": _encode_column(codes),
        "names": [[make_printable(str(name)) for name in one] for one in numbers],
    }


def _encode_column(values: ArrayLike) -> dict[str, str]:
    """Encode whole numbers as the smallest of JavaScript's typed arrays that holds them."""
    column = np.asarray(values, np.int64)
    fits = column.min() >= 0 and column.max() < 2**32
    column = column.astype(np.min_scalar_type(column.max()) if fits else np.float64)
    return {"type": column.dtype.name, "base64": base64.b64encode(column.tobytes()).decode()}
