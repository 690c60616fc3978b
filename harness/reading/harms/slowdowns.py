"""Finds operations whose latency stayed high after a fault.

The median must stay four times as high and 20 ms higher, or the 90th percentile four times as high and 100 ms
higher. Operations that are meant to block are left out.

Rules
-----
1. Each operation is compared with its own latency before the faults: on all nodes together, and then on
   each node. The reference is the slowest node's, because leadership may move.
2. A rise does not count as far as the machine's load explains it. The control is the time in which the
   nodes' inits respond, and the time that the nodes' threads wait for a processor. If they could not be
   measured, they may explain any rise.
3. A latency that is falling comes from a backlog that drains.
4. A larger response may take longer in proportion, as a read of a growing set does.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterator, Sequence
from math import inf
from statistics import fmean, median
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.service_account import DECLINE, NEVER_NS, Attempts, Period, get_service_account
from splitbrain.harness.history import History, Op
from splitbrain.harness.reading.harms.rises import Harm, Reading, describe_faults, list_lasting_rises
from splitbrain.harness.records.finding_rules import LATENCY
from splitbrain.harness.store.samples import Sample, SampleRecord

_FACTOR = 4
_WINDOW_SECONDS = 0.5
_WINDOWS_MAX = 20
_ATTEMPTS_MAX = 30_000
"""A longer history is thinned out at random."""
_EVENTS_READ = 30
_SMALL_RESPONSE = 32
"""The number of characters below which the size of a response makes no difference."""
_WAKE_UPS = 8
"""How many of an init's round trips a request may take, with all the processes that it wakes."""


class _Statistic(NamedTuple):
    name: str
    quantile: float
    reference_quantile: float
    answers_min: int
    """The size of a window. The baseline needs twice as many."""
    rise_seconds_min: float


_STATISTICS = (
    _Statistic("median latency", 0.5, 0.5, 3, 0.02),
    _Statistic("90th percentile of the latency", 0.9, 0.97, 12, 0.1),
)


class SlowdownSearch:
    """The search of one run for lasting latency."""

    def __init__(self, history: History, record: SampleRecord, speed: float) -> None:
        account = get_service_account(history)
        self._history = history
        self._speed = speed
        self._baseline = account.periods[0]
        self._recoveries = [period for period in account.periods if period.kind == "recovery"]
        self._samples = sorted((one for series in record.nodes.values() for one in series), key=_get_end)
        self._usual_delay = _average_delay(self._select_samples(0, self._baseline.end_ns / 1e9))
        end_ns = NEVER_NS if record.final_phase is None else int(record.final_phase * 1e9)
        attempts = account.attempts.between(0, end_ns)
        self._thinning = max(1.0, len(attempts) / _ATTEMPTS_MAX)
        if self._thinning > 1:
            usual = len(account.select(self._baseline))
            drawn = np.random.default_rng(0).integers(len(attempts), size=_ATTEMPTS_MAX)
            attempts = attempts.take(np.union1d(np.arange(min(usual, _ATTEMPTS_MAX)), drawn))
        self._answers = attempts.take(attempts.result <= DECLINE)
        self._answered = np.cumsum(account.attempts.result <= DECLINE, dtype=np.int32)

    def find_harms(self, is_meant_to_block: Callable[[Op], bool]) -> Iterator[Harm]:
        """Yield a harm for each slow operation, unless the workload means it to block."""
        for name, answers in self._answers.group_by_operation().items():
            harms = (harm for statistic in _STATISTICS for harm in self._search(name, answers, statistic))
            if harm := next(harms, None):
                events = self._pick_events(answers, self._history.operations.invoke)
                if not any(map(is_meant_to_block, events)):
                    yield harm

    def _pick_events(self, answers: Attempts, indices: NDArray[np.int64]) -> list[Op]:
        rows = answers.row[:: len(answers) // _EVENTS_READ + 1]
        return [self._history.ops[index] for index in indices[rows].tolist()]

    def _measure_response_size(self, answers: Attempts) -> float:
        events = self._pick_events(answers, self._history.operations.complete)
        return max(_SMALL_RESPONSE, fmean(len(str(event.value)) for event in events))

    def _search(self, name: str, answers: Attempts, statistic: _Statistic) -> Iterator[Harm]:
        usual = _select_answers(answers, self._baseline)
        parts = (usual, *usual.group_by_node().values())
        references = [
            _compute_quantile(part, statistic.reference_quantile)
            for part in parts
            if len(part) >= statistic.answers_min
        ]
        if len(usual) < 2 * statistic.answers_min:
            return
        limit = max(_FACTOR * max(references), max(references) + self._speed * statistic.rise_seconds_min)
        before = _compute_quantile(usual, statistic.quantile)
        start = Reading(
            self._baseline, 0.0, self._baseline.end_ns / 1e9, before, False, self._count_work(usual), 0
        )
        for node, part in [(None, answers), *answers.group_by_node().items()]:
            if np.count_nonzero(part.list_latencies() >= limit) < 6:
                continue
            readings = [start, *self._read_recoveries(part, statistic, limit)]
            for rise in list_lasting_rises(readings, self._speed):
                if _is_falling(rise.longest) or rise.level - before < self._estimate_load_seconds(
                    rise.readings
                ):
                    continue
                slow = part.between(int(rise.readings[0].begin * 1e9), int(rise.readings[-1].end * 1e9))
                growth = self._measure_response_size(slow) / self._measure_response_size(usual)
                if rise.level < _FACTOR * before * growth:
                    continue
                first, via = rise.readings[0], f" via {node}" if node else ""
                sentence = (
                    f"After {describe_faults(first.period)}, the {statistic.name} of {name}{via} stayed at "
                    f"{_format_latency(rise.level)}, against {_format_latency(before)} before the faults. "
                    f"It was high {rise.describe_end()}."
                )
                title = f"The latency of {name} stayed high"
                yield Harm(LATENCY, title, sentence, first.begin, node, is_ongoing=readings[-1].is_high)

    def _read_recoveries(self, answers: Attempts, statistic: _Statistic, limit: float) -> Iterator[Reading]:
        restarts = 0
        for period in self._recoveries:
            restarts += any(fault.kind_definition.kills or fault.record.exits for fault in period.faults)
            for window in _split_into_windows(_select_answers(answers, period), statistic.answers_min):
                level = _compute_quantile(window, statistic.quantile)
                begin, end = int(window.began_ns[0]) / 1e9, int(window.ended_ns[-1]) / 1e9
                yield Reading(period, begin, end, level, level >= limit, self._count_work(window), restarts)

    def _count_work(self, window: Attempts) -> int:
        return int(self._answered[window.row[len(window) // 2]])

    def _estimate_load_seconds(self, readings: Sequence[Reading]) -> float:
        """Return how much latency the machine's load may have added during the readings (rule 2)."""
        samples = {one for reading in readings for one in self._select_samples(reading.begin, reading.end)}
        waited = sum(inf if one.waiting is None else one.waiting * (one.end - one.begin) for one in samples)
        answers = self._thinning * sum(
            len(self._answers.between(int(reading.begin * 1e9), int(reading.end * 1e9)))
            for reading in readings
        )
        added_delay = max(0.0, _average_delay([*samples]) - self._usual_delay)
        return _WAKE_UPS * added_delay + 2 * waited / max(1.0, answers)

    def _select_samples(self, begin: float, end: float) -> Sequence[Sample]:
        first, last = (bisect_left(self._samples, time, key=_get_end) for time in (begin, end))
        return self._samples[first:last]


def _select_answers(answers: Attempts, period: Period) -> Attempts:
    begun = answers.between(period.begin_ns, period.end_ns)
    return begun.take(begun.ended_ns <= period.end_ns)


def _split_into_windows(answers: Attempts, size_min: int) -> Iterator[Attempts]:
    if len(answers) < size_min:
        return
    seconds = int(answers.ended_ns[-1] - answers.began_ns[0]) / 1e9
    count = min(len(answers) // size_min, int(seconds / _WINDOW_SECONDS) + 1, _WINDOWS_MAX)
    for number in range(count):
        yield answers.take(slice(len(answers) * number // count, len(answers) * (number + 1) // count))


def _compute_quantile(answers: Attempts, quantile: float) -> float:
    durations_ns = np.sort(answers.ended_ns - answers.began_ns)
    return int(durations_ns[round(quantile * (len(durations_ns) - 1))]) / 1e9


def _is_falling(readings: Sequence[Reading]) -> bool:
    levels = [reading.level for reading in readings]
    third = len(levels) // 3
    early, middle, late = map(median, (levels[:third], levels[third:-third], levels[-third:]))
    return middle < 0.92 * early and late < 0.92 * middle


def _average_delay(samples: Sequence[Sample]) -> float:
    return fmean(sample.delay for sample in samples) if samples else 0.0


def _get_end(sample: Sample) -> float:
    return sample.end


def _format_latency(seconds: float) -> str:
    return f"{seconds * 1e3:,.0f} ms" if seconds >= 0.01 else f"{seconds * 1e3:.2g} ms"
