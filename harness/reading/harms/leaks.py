"""Finds threads and file descriptors that grow with each fault.

A count must grow by 4 with each of two faults, by 2 with three, or by 1 with four. In all it must grow by a
quarter or by 50. Two unequal steps must double the count, or add 50.

Rules
-----
1. Only the counts of one process are compared, and only those without a fault. A count is the lowest from
   then on, so whatever is released later is no leak.
2. A step is the growth across a fault, less what the time alone would have added, as with data files.
3. A connection that a peer keeps open, or has lost in a partition, is not the node's leak. Nor is the thread
   or process that serves it.
4. One step is a pool that fills. So are several, if the same fault later adds nothing, or the last is small.
   A pool also grows again whenever more requests than ever are open at once.
5. The smaller the steps, the more of them are needed (`_STEPS_BY_SIZE`).
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from itertools import accumulate, groupby, pairwise
from operator import attrgetter
from statistics import median
from typing import NamedTuple

from splitbrain.checkers.service_account import Period
from splitbrain.harness.reading.harms.rises import Harm
from splitbrain.harness.records.finding_rules import LEAK
from splitbrain.harness.store.samples import Sample, SampleRecord, select_samples

_LARGE_STEP = 4
_LARGE_TOTAL = 50
_STEPS_BY_SIZE = {_LARGE_STEP: 2, 2: 3, 1: 4}
_RESOURCES = {"threads": "threads", "descriptors": "file descriptors"}
_COUNTS_SHOWN = 6


class _Level(NamedTuple):
    """A count in a period without a fault."""

    period: Period
    lowest: int
    """The lowest count from the end of the period on."""
    sample: Sample
    """The period's own last sample, or the one before it if that has a lower count."""
    peak_accepted: int
    """The most accepted connections so far."""
    end: float
    growth_per_second: float
    """The growth in the period's second half, when the fault's own effect should be over."""
    release_seconds: float
    """How long the count took to fall to about `lowest`."""


def find_leaks(
    periods: Sequence[Period], record: SampleRecord, services: Mapping[str, str]
) -> Iterator[Harm]:
    """Yield a harm for each leaking resource of each process. `services` names the nodes in titles."""
    calm = [period for period in periods if period.kind in ("baseline", "recovery")]
    for node, samples in record.nodes.items():
        for _, group in groupby(samples, key=lambda sample: sample.process):
            life = [sample for sample in group if sample.accepted is not None]  # rule 3 needs that count
            for field, noun in _RESOURCES.items():
                levels = _measure_levels(
                    calm, [one for one in life if getattr(one, field) is not None], field
                )
                if steps := _list_leaking_steps(levels, field):
                    first = levels[0].sample
                    sentence = (
                        f"{node} seems to leak {noun}: it had {getattr(first, field)} at {first.end:.1f} s, "
                        f"and more after each of {len(steps)} faults: {_format_counts(steps)}."
                    )
                    title = f"{noun.capitalize()} leak on {services[node]}"
                    yield Harm(LEAK, title, sentence, steps[1].end, node)


def _measure_levels(periods: Sequence[Period], life: Sequence[Sample], field: str) -> list[_Level]:
    parts = [
        (period, some) for period in periods if (some := select_samples(life, period.begin_ns, period.end_ns))
    ]
    highest = accumulate((sample.accepted or 0 for sample in life), max)
    peaks = dict(zip((sample.end for sample in life), highest, strict=True))
    levels: list[_Level] = []
    for period, samples in reversed(parts):
        counts: list[int] = [getattr(sample, field) for sample in samples]
        floors = [*accumulate(reversed(counts), min)][::-1]
        # The last sample alone may have caught requests in flight.
        own = min(samples[-2:], key=attrgetter(field))
        lowest = min(counts[-2:] + [level.lowest for level in levels[-1:]])
        middle, end = (len(samples) - 1) // 2, samples[-1].end
        seconds = samples[-2].end - samples[middle].end if len(samples) > 1 else 0.0
        growth = max(0, lowest - floors[middle]) / seconds if seconds > 0 else 0.0
        pairs = zip(samples, counts, strict=True)
        released = next((sample.end for sample, count in pairs if count < lowest + _LARGE_STEP), end)
        release_seconds = released - period.begin_ns / 1e9 if released > samples[0].end else 0.0
        levels.append(_Level(period, lowest, own, peaks[end], end, growth, release_seconds))
    levels.reverse()
    if levels[1:] and levels[-1].period.seconds < max(level.release_seconds for level in levels[:-1]):
        levels.pop()  # the process had no time to release what the last fault took
    return levels


def _list_leaking_steps(levels: Sequence[_Level], field: str) -> list[_Level]:
    """Return the levels after the faults that leaked, or none if the growth is no leak."""
    if len(levels) < 3:
        return []
    usual = getattr(levels[0].sample, field)
    total = levels[-1].lowest - usual
    if total < min(usual / 4, _LARGE_TOTAL):
        return []
    steps = [*_measure_steps(levels, field)]
    for size_min, count_min in _STEPS_BY_SIZE.items():
        grown = [level for level, size in steps if size >= size_min]
        if len(grown) < count_min or (size_min < _LARGE_STEP and len(grown) <= len(steps) / 2):
            continue
        causes = {_identify_faults(level.period) for level in grown}
        *earlier, last = [size for level, size in steps if _identify_faults(level.period) in causes]
        if len(grown) == 2 and abs(last - max(earlier)) > 1 and total < min(usual, _LARGE_TOTAL):
            continue  # two steps must be alike, or large
        if median(earlier) >= size_min and last >= max(size_min, min(earlier) / 3):
            return grown
    return []


def _measure_steps(levels: Sequence[_Level], field: str) -> Iterator[tuple[_Level, float]]:
    """Yield each level after a fault, with the growth that nothing else explains."""
    drift = median(level.growth_per_second for level in levels)
    has_grown = False
    for before, after in pairwise(levels):
        size = _measure_own_growth(before, after, field) - 2 * drift * (after.end - before.end)
        if has_grown and (further_requests := after.peak_accepted - before.peak_accepted) >= _LARGE_STEP:
            size -= 2 * further_requests
        has_grown |= size >= 1
        yield after, size


def _measure_own_growth(before: _Level, after: _Level, field: str) -> float:
    """Return the growth of a count, without what newly accepted connections explain (rule 3)."""
    old, new = before.sample, after.sample
    assert old.accepted is not None and new.accepted is not None
    explained: float = max(0, new.accepted - old.accepted)
    if field == "descriptors" and new.descriptors is not None and new.threads > old.threads:
        servers = min(explained, new.threads - old.threads)
        explained += 2 * servers * max(0, new.descriptors - new.accepted) / new.threads
    return after.lowest - before.lowest - explained


def _identify_faults(period: Period) -> frozenset[tuple[str, frozenset[str]]]:
    return frozenset((fault.kind, fault.nodes) for fault in period.faults)


def _format_counts(levels: Sequence[_Level]) -> str:
    counts = [str(level.lowest) for level in levels]
    if len(counts) > _COUNTS_SHOWN:
        counts[_COUNTS_SHOWN - 2 : -1] = ["…"]
    return ", ".join(counts)
