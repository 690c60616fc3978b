"""Computes the charts' data from a history: operations, faults, rates, quantiles and membership.

All times are seconds since the run began. An operation's `place` is its index in `History.operations`.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final

import numpy as np
from numpy.typing import NDArray

from splitbrain.harness.faults.operations import CHECK_OFFSETS, list_nemesis_operations
from splitbrain.harness.faults.timeline import list_injected_faults
from splitbrain.harness.history import FAIL, INFO, OK, History
from splitbrain.harness.report.formatting import (
    describe_fault_effect,
    explain_unsuccessful_outcome,
    format_duration,
    format_operation,
)
from splitbrain.harness.store import FaultChartStyleRecord, TestRecord

Floats = NDArray[np.float64]

FAULT_ROWS_MAX = 10
ROWS_MAX = 120
"""With more clients than this, the timeline has one row per node."""
BINS_MAX = 240
BIN_OPERATIONS_MIN = 20
"""The minimum average number of operations per bin. Rates over fewer operations are noise."""
_QUANTILE_METHOD: Final = "higher"
"""The checkers' method, so that the tables agree with their verdicts."""
OBSERVERS_MAX = 12
"""In a cluster larger than this, each node gets one membership row, with the worst status that was
observed."""
STATUSES = ("alive", "suspect", "failed", "left", "unknown")
UNLISTED = "not listed"
_WORST = ("alive", "left", "suspect", "failed")


@dataclass(frozen=True, slots=True)
class OperationColumns:
    """The data for the report's charts of client operations.

    Each array has one entry per operation, in order of invocation.
    """

    start: Floats
    end: Floats
    """Each completion time. An operation without a completion ends with the run."""
    outcome: NDArray[np.uint8]
    f: NDArray[np.uint8]
    process: NDArray[np.int32]
    row: NDArray[np.uint16]
    fs: list[str]
    rows: list[str]
    """Each row's node, or "" if the history names none. The rows of one node are adjacent."""
    text: list[str]
    hints: dict[int, str]
    """The outcome and error of each operation that is not ok, by index."""


@dataclass(frozen=True, slots=True)
class FaultInterval:
    """An interval during which one fault was active."""

    mark: int
    """Index into the test's marks."""
    start: float
    end: float
    text: str


@dataclass(frozen=True, slots=True)
class RateAndLatencySeries:
    """The completion rates and latency quantiles of a run, for each time bin. `edges` has the bins'
    boundaries.

    Rates are per second. Quantiles are in seconds, cover only `ok` operations, and are NaN for an empty bin.
    """

    edges: Floats
    ok: Floats
    fail: Floats
    info: Floats
    quantiles: dict[str, Floats]


@dataclass(frozen=True, slots=True)
class LatencyTableRow:
    """One row of the report's latency table: the counts and latencies of one type of operation."""

    f: str
    ok: int
    fail: int
    info: int
    quantiles: list[str]
    """The formatted p50, p95, p99 and maximum latency of the `ok` operations."""


@dataclass(frozen=True, slots=True)
class ObservedStatusInterval:
    """An interval during which the node `observer` kept reporting the same `status` for `target`."""

    observer: str
    target: str
    status: str
    start: float
    end: float


def get_duration_seconds(history: History) -> float:
    """Return the time of the history's last event, in seconds."""
    return float(history.time[-1]) / 1e9 if len(history) else 0.0


def build_operation_columns(
    history: History, test: TestRecord | None, nodes: Sequence[str]
) -> OperationColumns:
    columns = history.operations
    start = history.time[columns.invoke] / 1e9
    completed = columns.complete >= 0
    end = np.where(completed, history.time[columns.complete] / 1e9, get_duration_seconds(history))
    row, rows = _assign_timeline_rows(history, test, nodes)
    text: list[str] = []
    hints: dict[int, str] = {}
    for place, ((invoke, complete), outcome) in enumerate(
        zip(history.pairs(), columns.outcome.tolist(), strict=True)
    ):
        key = "" if invoke.key is None else f" · key {str(invoke.key)[:40]}"
        text.append(format_operation(invoke, complete, outcome) + key)
        if outcome != OK:
            hints[place] = explain_unsuccessful_outcome(
                outcome, complete.error if complete is not None else None
            )[:200]
    return OperationColumns(
        start=start,
        end=end,
        outcome=columns.outcome.astype(np.uint8),
        f=np.minimum(columns.f, 255).astype(np.uint8),
        process=columns.process.astype(np.int32),
        row=row,
        fs=history.fs,
        rows=rows,
        text=text,
        hints=hints,
    )


def _assign_timeline_rows(
    history: History, test: TestRecord | None, nodes: Sequence[str]
) -> tuple[NDArray[np.uint16], list[str]]:
    """Assign the operations to rows of the timeline chart. Return each operation's row, and each row's node
    name.

    There is one row per client thread. If that would exceed ROWS_MAX, there is one row per node.
    """
    columns = history.operations
    order = {node: place for place, node in enumerate(nodes)}
    place = np.array([order.get(history.ops[i].node or "", len(order)) for i in columns.invoke.tolist()], int)
    threads = columns.process % test.concurrency if test is not None else columns.process
    combined = place * (int(threads.max(initial=0)) + 1) + threads
    found, row = np.unique(combined, return_inverse=True)
    if len(found) > ROWS_MAX:
        found, row = np.unique(place, return_inverse=True)
        places = found
    else:
        places = found // (int(threads.max(initial=0)) + 1)
    names = [*nodes, ""]
    return row.astype(np.uint16), [names[i] for i in places.tolist()]


def extract_fault_intervals(
    history: History, marks: Sequence[FaultChartStyleRecord], nodes: Sequence[str]
) -> list[FaultInterval]:
    """Return the interval during which each fault was active, sorted by start.

    `marks` names the operations that start and stop each type of fault. An interval begins when the fault
    takes effect. It ends when the fault is stopped, when a start with its key replaces it, or when the
    run ends.
    """
    found: list[FaultInterval] = []
    missed = {
        one.start
        for one in list_injected_faults(history)
        # An operator action that no node completed may still have been partly done.
        if not (one.kind_definition.operator_action or one.record.has_taken_effect)
    }
    for number, mark in enumerate(marks):
        active: dict[int | str | None, tuple[float, str]] = {}
        for operation in list_nemesis_operations(history):
            f, key = operation.begun.f, operation.fault.key
            if f not in mark.start and f not in mark.stop:
                continue
            at = (operation.completed or operation.begun).time / 1e9
            for ended in [*active] if key is None and f not in mark.start else active.keys() & {key}:
                since, text = active.pop(ended)
                found.append(FaultInterval(number, since, at, text))
            if f in mark.start:
                text = describe_fault_effect(
                    nodes, operation.record if operation.completed else operation.begun.value
                )
                if operation in missed:
                    text = f"no effect ({text})" if text else "no effect"
                active[key] = operation.effect_ns / 1e9, text
        end = get_duration_seconds(history)
        found += [FaultInterval(number, since, end, text) for since, text in active.values()]
    return sorted(found, key=lambda fault: fault.start)


def assign_fault_rows(faults: Sequence[FaultInterval]) -> list[list[FaultInterval]]:
    """Divide the faults, which are sorted by start, into the rows of a chart.

    Each kind has a row, and further ones for faults that overlap, up to `FAULT_ROWS_MAX`.
    """
    by_mark: dict[int, list[list[FaultInterval]]] = {}
    for fault in faults:
        rows = by_mark.setdefault(fault.mark, [])
        free = next((row for row in rows if row[-1].end <= fault.start), None)
        if free is None and len(rows) < FAULT_ROWS_MAX:
            rows.append([fault])
        else:
            (free or rows[-1]).append(fault)
    return [row for mark in sorted(by_mark) for row in by_mark[mark]]


Offsets = Mapping[str, tuple[list[float], list[float]]]
"""For each node, the times at which its wall clock was read, and its offsets in seconds (NaN if unknown)."""


def extract_clock_offsets(history: History) -> Offsets:
    found: dict[str, tuple[list[float], list[float]]] = {}
    for _, completed in history.nemesis:
        if completed is not None and completed.f == CHECK_OFFSETS and isinstance(completed.value, dict):
            read = completed.value.get("offsets", {})
            for node in found.keys() | read.keys():
                times, values = found.setdefault(node, ([], []))
                times.append(completed.time / 1e9)
                values.append(float(read.get(node, np.nan)))
    return found


def compute_rates(history: History) -> RateAndLatencySeries:
    columns = history.operations
    total = max(get_duration_seconds(history), 1e-6)
    width = round_up_bin_width(total / min(max(len(columns) / BIN_OPERATIONS_MIN, 10), BINS_MAX))
    count = max(1, round(total / width))
    edges = np.append(np.arange(count, dtype=np.float64) * width, total)  # the last bin takes the remainder
    done = columns.complete >= 0
    bins = np.minimum(history.time[columns.complete[done]] / 1e9 / width, count - 1).astype(np.int64)
    outcome = columns.outcome[done]
    latency = (history.time[columns.complete[done]] - history.time[columns.invoke[done]]) / 1e9

    def compute_outcome_rate(which: int) -> Floats:
        return np.bincount(bins[outcome == which], minlength=count) / np.diff(edges)

    quantiles = {name: np.full(count, np.nan) for name in ("p50", "p95", "p99", "max")}
    ok = np.flatnonzero(outcome == OK)
    ok = ok[np.argsort(bins[ok], kind="stable")]
    bounds = np.searchsorted(bins[ok], np.arange(count + 1))
    for i in np.flatnonzero(np.diff(bounds)).tolist():
        values = np.quantile(
            latency[ok[bounds[i] : bounds[i + 1]]], [0.5, 0.95, 0.99, 1.0], method=_QUANTILE_METHOD
        )
        for series, value in zip(quantiles.values(), values.tolist(), strict=True):
            series[i] = value
    return RateAndLatencySeries(
        edges, compute_outcome_rate(OK), compute_outcome_rate(FAIL), compute_outcome_rate(INFO), quantiles
    )


def build_latency_table(history: History) -> list[LatencyTableRow]:
    """Return a row of counts and latency quantiles for each type of operation, such as "read".

    If there are several types, a last row covers all of them.
    """
    columns = history.operations
    latency = (history.time[columns.complete] - history.time[columns.invoke]) / 1e9
    groups = [(f, columns.f == code) for code, f in enumerate(history.fs) if (columns.f == code).any()]
    if len(groups) > 1:
        groups.append(("all", np.ones(len(columns), np.bool_)))
    table = []
    for f, chosen in groups:
        outcome = columns.outcome[chosen]
        ok = latency[chosen][outcome == OK]
        quantiles = (
            np.quantile(ok, [0.5, 0.95, 0.99, 1.0], method=_QUANTILE_METHOD).tolist() if len(ok) else []
        )
        succeeded, failed = (int((outcome == which).sum()) for which in (OK, FAIL))
        unknown = len(outcome) - succeeded - failed
        table.append(
            LatencyTableRow(f, succeeded, failed, unknown, [format_duration(value) for value in quantiles])
        )
    return table


def condense_views(
    views: Sequence[ObservedStatusInterval], members: Sequence[str]
) -> list[ObservedStatusInterval]:
    """Return the views, or each member's worst status if there are more than OBSERVERS_MAX members."""
    return [*views] if len(members) <= OBSERVERS_MAX else _merge_intervals_by_worst_status([*views])


def extract_views(history: History, f: str, *, with_unlisted: bool = False) -> list[ObservedStatusInterval]:
    """Return the statuses that the operations `f`, such as "members", reported for each member.

    Each lasts until the observing node's next such operation, and is unknown after one that failed.
    `with_unlisted` gives the status UNLISTED to a member that an observer has listed before, and now lacks.
    """
    if f not in history.fs:
        return []
    columns = history.operations
    chosen = columns.take(columns.f == history.fs.index(f))
    end = get_duration_seconds(history)
    latest: dict[str, dict[str, str]] = {}
    held: dict[str, dict[str, tuple[str, float]]] = {}
    bands: list[ObservedStatusInterval] = []
    order = np.argsort(np.where(chosen.complete >= 0, chosen.complete, chosen.invoke), kind="stable").tolist()
    for i in order:
        complete = int(chosen.complete[i])
        op = history.ops[complete if complete >= 0 else int(chosen.invoke[i])]
        observer, at = op.node or "?", op.time / 1e9
        seen = op.value if op.type == "ok" and isinstance(op.value, dict) else {}
        if with_unlisted and seen:
            seen = latest[observer] = dict.fromkeys(latest.get(observer, ()), UNLISTED) | seen
        opinions = held.setdefault(observer, {})
        for target, (status, since) in list(opinions.items()):
            if status != seen.get(target):
                bands.append(ObservedStatusInterval(observer, target, status, since, at))
                del opinions[target]
        for target, status in seen.items():
            opinions.setdefault(target, (str(status), at))
    for observer, opinions in held.items():
        bands += [
            ObservedStatusInterval(observer, target, status, since, end)
            for target, (status, since) in opinions.items()
        ]
    return bands


NOWHERE = "nowhere"


def extract_datacenter_intervals(history: History) -> list[ObservedStatusInterval]:
    """Return the intervals during which each node's `nearest` queries were served by one datacenter.

    Only the most queried service counts. The probes of the recovery ask for one that does not exist.
    """
    services = Counter(str(op.key) for op in history.ops if op.f == "nearest")
    if not services:
        return []
    service = max(services, key=services.__getitem__)
    bands: dict[tuple[str, str], ObservedStatusInterval] = {}
    found: list[ObservedStatusInterval] = []
    for asked, answered in history.pairs():
        if asked.f != "nearest" or str(asked.key) != service or answered is None:
            continue
        lane = answered.node or "?", str(asked.key)
        if answered.type != "ok":
            if lane in bands:
                found.append(bands.pop(lane))
            continue
        datacenter, at = answered.value[0] or NOWHERE, answered.time / 1e9
        known = bands.get(lane)
        if known is not None and known.status == datacenter:
            bands[lane] = replace(known, end=at)
            continue
        if known is not None:
            found.append(replace(known, end=at))
        bands[lane] = ObservedStatusInterval(*lane, datacenter, at, at)
    return [*found, *bands.values()]


def _merge_intervals_by_worst_status(bands: list[ObservedStatusInterval]) -> list[ObservedStatusInterval]:
    """Merge the intervals of all observers into one timeline for each member.

    At each moment, the timeline has the worst status that any observer reported for the member. A member's
    reports about itself are ignored.
    """
    changes: dict[str, dict[float, list[tuple[str, int]]]] = {}
    for band in bands:
        if band.observer != band.target and band.status in _WORST:
            at = changes.setdefault(band.target, {})
            at.setdefault(band.start, []).append((band.status, 1))
            at.setdefault(band.end, []).append((band.status, -1))
    merged: list[ObservedStatusInterval] = []
    for target, moments in changes.items():
        held = dict.fromkeys(_WORST, 0)
        worst, since = "", 0.0
        for moment, steps in sorted(moments.items()):
            for status, step in steps:
                held[status] += step
            now = max(
                (status for status, observers in held.items() if observers), key=_WORST.index, default=""
            )
            if now != worst:
                if worst:
                    merged.append(ObservedStatusInterval("any node", target, worst, since, moment))
                worst, since = now, moment
    return merged


def round_up_bin_width(least: float) -> float:
    """Return the smallest width of a chart's time bins that is at least `least`, and a round number.

    A round number is 1, 2 or 5 times a power of ten.
    """
    power = 10.0 ** np.floor(np.log10(least))
    return float(next(step * power for step in (1, 2, 5, 10) if step * power >= least * 0.999999))
