"""Puts the events of a foreign file into real-time order (rules 1 and 2 of `harness.history.events`)."""

from __future__ import annotations

from typing import Any

import numpy as np

from splitbrain.harness.history import NEMESIS, edn
from splitbrain.harness.history.cells import Column, Integers, narrow
from splitbrain.harness.history.order import order_by_time
from splitbrain.harness.history.records import format_truncated_repr
from splitbrain.harness.history.table import EventTable

_REMEDY = "sort the lines, or pass --field=time=index or --ignore-field=index"


def check_event_index_order(table: EventTable, indices: Column) -> None:
    """Raise BrokenHistory if the events' `index` fields contradict the order of the file's lines.

    The contradiction is ignored if the events have timestamps, because those then determine the order.
    """
    is_absent = indices.test(lambda index: index in (None, -1), ~indices.is_natural())
    known = indices[~is_absent] if is_absent.any() else indices
    numbers = known.cells if known.is_natural().all() else np.fromiter(known, object, len(known))
    if set(map(type, known[~known.is_natural()])) <= {int} and (numbers[:-1] < numbers[1:]).all():
        skipped = known[-1] - known[0] + 1 - len(known) if len(known) == len(indices) else 0
        if skipped:
            table.warn(f"the indices skip {format_truncated_repr(skipped)} numbers: events may be missing")
        return
    if None in table.time or table.time.is_in(table.time[0]).all():
        _check_indices_of_each_process(table, indices.tolist())


def _check_indices_of_each_process(table: EventTable, indices: list[Any]) -> None:
    processes = _encode_processes_as_integers(table).tolist()
    last: dict[int, float] = {}
    previous: float = -np.inf
    descent = None
    for at, (index, process) in enumerate(zip(indices, processes, strict=True)):
        if index is None or index == -1:
            continue
        if isinstance(index, str) and index.isascii() and index.isdecimal() and len(index) < 20:
            index = indices[at] = int(index)
        if not isinstance(index, int | float):
            raise table.make_error_at(
                at, f"the index {format_truncated_repr(index)} is no number: pass --ignore-field=index"
            )
        if index <= last.get(process, -np.inf):
            raise table.make_error_at(
                at,
                f"index {format_truncated_repr(index)} "
                f"follows index {format_truncated_repr(last[process])}: {_REMEDY}",
            )
        if descent is None and index <= previous:
            descent = (
                at,
                f"index {format_truncated_repr(index)} "
                f"follows index {format_truncated_repr(previous)}: {_REMEDY}",
            )
        last[process] = previous = index
    if descent is not None:
        numbers = [index for index in indices if index is not None and index != -1]
        if len(set(numbers)) == len(numbers):  # they may be the true order, or a range per client
            raise table.make_error_at(*descent)
        table.warn("each process counts its own indices, so they do not order the events")


def sort_events_by_time(table: EventTable) -> None:
    """Sort the table's events by time, in place. An event without a time gets the time of the previous event.

    The times are unusable if they decrease within one process, or if they decrease anywhere while some are
    missing. Unusable times are discarded, and the events stay in the order of the file's lines.

    Raises BrokenHistory if the times are unusable, and the times and the line order also disagree about which
    of two operations came first.
    """
    times, has_time = table.time.cells.astype(np.int64, copy=False), table.time.is_natural()
    untimed = len(table) - np.count_nonzero(has_time)
    if untimed:
        times = table.time.cells = np.append(0, times[has_time])[np.cumsum(has_time)]
        table.warn(f"{untimed} of {len(table)} events have no time; their order is that of the lines")
    backward = int(np.count_nonzero(times[1:] < times[:-1]))
    if not backward and not table.by_time:
        return
    process = _encode_processes_as_integers(table)
    if table.by_time:  # whole operations, among which only those of the nemesis may overlap
        is_nemesis = table.process.is_in(NEMESIS)
        process[is_nemesis] = -1 - np.arange(np.count_nonzero(is_nemesis))
    if not untimed and len(order := order_by_time(times, narrow(process), table.encode_types())):
        if not table.by_time:
            table.warn(f"times go back at {backward} events; the times decide")
        table.keep_events(order)
        table.by_time = True
        return
    _check_line_order_matches_times(table, process.tolist())
    table.time[:] = 0
    table.warn(
        "times go back, and some are missing, or a single process's own go back: they are left out, and the "
        "order of the lines decides"
    )


def _encode_processes_as_integers(table: EventTable) -> Integers:
    names = table.process.map(
        lambda one: repr(one) if type(one) in (int, str) else f"={edn.dumps(one)}",
        ~table.process.is_natural(),
    )
    return names.number()[1]


def _check_line_order_matches_times(table: EventTable, processes: list[int]) -> None:
    """Raise BrokenHistory if the order of the lines and the timestamps disagree on which operation came
    first."""
    latest = 0  # the latest start among the operations that have ended
    begun: dict[int, tuple[int, int]] = {}
    for at, (process, type_, time) in enumerate(zip(processes, table.type, table.time, strict=True)):
        if type_ == "invoke":
            begun[process] = time, latest
        elif process in begun:
            start, before = begun.pop(process)
            if time < before:
                why = (
                    "the times and the order of the lines contradict each other here, and the times of one "
                    "process go back: sort the lines, or leave the times out (--ignore-field=time)"
                )
                raise table.make_error_at(at, why)
            latest = max(latest, start)
