"""Finds the writes that a failure has lost, also where its checker names only a wrong read."""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from typing import NamedTuple

from splitbrain.harness.faults.timeline import list_injected_faults
from splitbrain.harness.history import History, Op
from splitbrain.harness.history.standard_functions import identify_value, is_change, list_stored_values
from splitbrain.harness.reading.judge.losses import LostWrites, find_lost_writes, is_acknowledged
from splitbrain.harness.records.failure_kinds import LOST_WRITE
from splitbrain.harness.store.failures import Failure

_Call = tuple[Op, Op | None]
_Fate = tuple[Op, bool]
"""A write's acknowledgement, and whether the write is lost."""

_OBSERVING = ("check", "probe", "stop-load", "poll", "drain")


class _Deficit(NamedTuple):
    """How many acknowledged increments a read lacks. Those that are under way make that uncertain."""

    time_ns: int
    least: int
    most: int


def list_acknowledgement_times(history: History) -> list[int]:
    """Return when the clients' writes were acknowledged, in ascending order."""
    return sorted(
        done.time
        for invoke, done in history.pairs()
        if done and invoke.f not in _OBSERVING and is_acknowledged(invoke, done) and is_change(invoke, done)
    )


def find_writes(history: History, failures: Sequence[Failure]) -> LostWrites | None:
    """Return the lost and the surviving writes of the failures with one key, or None if it is no loss."""
    evidence = [failure.evidence for failure in failures if failure.evidence is not None]
    named = find_lost_writes(history, evidence)
    if named and any("affected" in found.details for found in evidence):
        return named
    sends = [
        index
        for found in evidence
        if found.kind == "lost-message"
        for index in found.details.get("sends", ())
    ]
    if lost := {*named.lost_ns} if named else {history.ops[index].time for index in sends}:
        return LostWrites(sorted(lost), [at for at in list_acknowledgement_times(history) if at not in lost])
    if not evidence or failures[0].kind not in (LOST_WRITE, "counter"):
        return None
    by_key: dict[object, list[_Call]] = defaultdict(list)
    for invoke, done in history.pairs():
        if done is None or done.type != "fail":
            by_key[invoke.key].append((invoke, done))
    if "write" in history.fs:
        shown = {index for failure in failures for index in failure.operations}
        fates = [fate for calls in by_key.values() for fate in _trace_register(calls, shown)]
    else:
        faults_ns = sorted(fault.end_ns for fault in list_injected_faults(history))
        fates = [fate for calls in by_key.values() for fate in _trace_counter(calls, faults_ns)]
    lost = {done.time for done, is_lost in fates if is_lost}
    survived = {done.time for done, _ in fates} - lost
    return LostWrites(sorted(lost), sorted(survived)) if lost else None


def _select_successes(calls: Sequence[_Call], *functions: str) -> list[tuple[Op, Op]]:
    """Return the successful calls of these functions, in the order of their completions."""
    found = [(invoke, done) for invoke, done in calls if done and done.type == "ok" and invoke.f in functions]
    return sorted(found, key=lambda call: call[1].index)


def _trace_register(calls: Sequence[_Call], shown: Collection[int]) -> Iterator[_Fate]:
    """Compare the last read, and those among the `shown` events, with the writes before them."""
    reads, writes = _select_successes(calls, "read"), _select_successes(calls, "write", "cas")
    for read, result in [call for call in reads if call[1].index in shown] + reads[-1:]:
        token = identify_value(read.key, result.value)
        sources = [
            call for call in calls if call[0].index < result.index and token in list_stored_values(call[0])
        ]
        if any(done is None or done.type != "ok" for _, done in sources):  # it may have taken effect late
            continue
        written = max((done.index for _, done in sources if done), default=-1)
        yield from ((done, invoke.index > written) for invoke, done in writes if done.index < read.index)


def _trace_counter(calls: Sequence[_Call], faults_ns: Sequence[int]) -> Iterator[_Fate]:
    """Blame each lasting rise of the deficit on the newest increments before it.

    It has risen at the latest fault, unless a later read rules that out.
    """
    reads, additions = _select_successes(calls, "read"), _select_successes(calls, "add")
    if any(invoke.value != 1 for invoke, _ in additions) or any(
        type(done.value) is not int for _, done in reads
    ):
        return
    acknowledged = [done for _, done in additions]
    indices = [done.index for done in acknowledged]
    invocations = sorted(invoke.index for invoke, _ in additions)
    periods: dict[int, list[_Deficit]] = defaultdict(list)
    """The reads after each number of faults."""
    for read, result in reads:
        least, most = bisect_left(indices, read.index), bisect_left(invocations, result.index)
        deficit = _Deficit(read.time, least - result.value, most - result.value)
        periods[bisect_left(faults_ns, result.time)].append(deficit)
    peaks = {faults: max(deficit.least for deficit in period) for faults, period in periods.items()}
    lost: set[int] = set()

    def blame(total: int, time_ns: int) -> None:
        rest = [done for done in acknowledged if done.index not in lost]
        rest.sort(key=lambda done: (done.time > time_ns, abs(done.time - time_ns)))
        lost.update(done.index for done in rest[: max(0, total - len(lost))])

    for faults, period in periods.items():
        final = periods[max(periods)][-1].least
        lasting = min(final, *(peak for later, peak in peaks.items() if later >= faults))
        if faults:
            blame(min(lasting, *(deficit.most for deficit in period)), faults_ns[faults - 1])
        blame(lasting, next(deficit.time_ns for deficit in period if deficit.least >= lasting))
    yield from ((done, done.index in lost) for done in acknowledged)
