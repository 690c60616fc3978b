"""Finds nodes that keep a processor busy after a fault, or for as long as one lasts.

A node must keep using half a core and three times as much as before, or ten times as much until a fault ends.

Rules
-----
1. A node is busy if its threads run or wait for a processor most of the time, so a loop also shows on a
   saturated machine. Ordinary work waits there too, so the processor time itself must also have risen.
2. The reference is the busiest replica of the service before the faults, because leadership may move.
3. A start is no loop: the time counts from the first answer to a client after the fault.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from itertools import groupby
from statistics import median

import numpy as np

from splitbrain.checkers.service_account import DECLINE, Attempts, Period, ServiceAccount
from splitbrain.harness.reading.harms.rises import Harm, Reading, Rise, describe_faults, list_lasting_rises
from splitbrain.harness.records.finding_rules import BUSY_LOOP
from splitbrain.harness.store.samples import Sample, SampleRecord, select_samples

_BUSY_CORES = 0.5
_BUSY_DEMAND = 0.8
"""A node is busy if it uses that many cores, or has this many runnable threads on average."""
_CORES_MIN = 0.06
_FACTOR = 3
_FACTOR_DURING_FAULT = 10
_SECONDS_DURING_FAULT = 2.5
_START_SECONDS = 5.0
"""How long a new process may be busy, if a kill then hides whether it would have calmed down."""


def find_busy_loops(
    account: ServiceAccount, record: SampleRecord, services: Mapping[str, str], speed: float
) -> Iterator[Harm]:
    """Yield a harm for each node with a busy loop. `services` gives equal replicas the same name."""
    usual = {
        node: median(sample.cores for sample in baseline)
        for node, samples in record.nodes.items()
        if (baseline := select_samples(samples, 0, account.periods[0].end_ns))
    }
    for node, own in usual.items():
        samples = record.nodes[node]
        reference = max(cores for other, cores in usual.items() if services[other] == services[node])
        if sum(_is_busy(sample, _FACTOR * reference) for sample in samples) < 3:
            continue
        title, before = f"A busy loop on {services[node]}", f"against {own:.0%} before the faults"
        readings = [*_read_calm_periods(account, node, samples, reference)]
        rises = [rise for rise in list_lasting_rises(readings, speed) if _is_loop(rise, readings, record)]
        if rises:
            first = rises[0].readings[0]
            used = _describe_use(select_samples(samples, first.begin * 1e9, first.period.end_ns))
            sentence = (
                f"After {describe_faults(first.period)}, {node} seems to run a busy loop: it used {used}, "
                f"{before}. It was busy {rises[0].describe_end()}."
            )
            yield Harm(BUSY_LOOP, title, sentence, first.begin, node, is_ongoing=readings[-1].is_high)
        elif found := _find_loop_during_fault(account.periods, samples, reference, speed):
            period, busy = found
            sentence = (
                f"During {describe_faults(period)}, {node} seems to have run a busy loop: for "
                f"{busy[-1].end - busy[0].begin:.1f} s it used {_describe_use(busy)}, {before}."
            )
            yield Harm(BUSY_LOOP, f"{title} during a fault", sentence, busy[0].begin, node)


def _is_busy(sample: Sample, cores_min: float) -> bool:
    is_demanding = sample.cores >= _BUSY_CORES or sample.cores + (sample.waiting or 0.0) >= _BUSY_DEMAND
    return is_demanding and sample.cores >= max(_CORES_MIN, cores_min)


def _read_calm_periods(
    account: ServiceAccount, node: str, samples: Sequence[Sample], reference: float
) -> Iterator[Reading]:
    answered_ns = account.attempts.began_ns[account.attempts.result <= DECLINE]
    process = samples[0].process
    for period in account.periods:
        if period.kind not in ("baseline", "recovery"):
            continue
        calm = select_samples(samples, period.begin_ns, period.end_ns)
        if calm and calm[0].process != process:
            process = calm[0].process
            calm = select_samples(calm, _find_first_answer_ns(account.select(period), node), period.end_ns)
        for sample in calm:
            is_high = period.kind == "recovery" and _is_busy(sample, _FACTOR * reference)
            work = int(answered_ns.searchsorted(int(sample.end * 1e9)))
            yield Reading(period, sample.begin, sample.end, sample.cores, is_high, work, sample.process)


def _find_first_answer_ns(attempts: Attempts, node: str) -> float:
    own = attempts.on_nodes([node])
    chosen = own if len(own) else attempts
    answers_ns = chosen.ended_ns[chosen.result <= DECLINE]
    return float(answers_ns.min()) if len(answers_ns) else np.inf


def _is_loop(rise: Rise, readings: Sequence[Reading], record: SampleRecord) -> bool:
    """Return whether neither the final reads nor the start of a process explain the rise."""
    first = rise.readings[0]
    if record.final_phase is not None and first.end > record.final_phase:
        return False
    is_start = next(one for one in readings if one.process == first.process).period is first.period
    seconds = sum(one.end - one.begin for one in rise.readings if one.process == first.process)
    return not (is_start and rise.is_cured and seconds < _START_SECONDS)


def _find_loop_during_fault(
    periods: Sequence[Period], samples: Sequence[Sample], reference: float, speed: float
) -> tuple[Period, Sequence[Sample]] | None:
    """Return a fault during which a process that was calm became busy, and stayed so, with those samples."""
    previous: Sequence[Sample] = ()
    for period in periods:
        inside = select_samples(samples, period.begin_ns, period.end_ns)
        if period.kind in ("baseline", "recovery"):
            previous = inside
        elif period.kind == "fault" and inside and previous and not _is_busy(previous[-1], 0):
            groups = groupby(reversed(inside), lambda one: _is_busy(one, _FACTOR_DURING_FAULT * reference))
            is_busy, group = next(groups)
            last = [*group][::-1]
            is_long = last[-1].end - last[0].begin >= speed * _SECONDS_DURING_FAULT
            if is_busy and is_long and last[-1].process == previous[-1].process:
                return period, last
    return None


def _describe_use(samples: Sequence[Sample]) -> str:
    cores, waiting = median(one.cores for one in samples), median(one.waiting or 0.0 for one in samples)
    crowding = " (and waited for more on this busy machine)" if waiting >= 0.2 else ""
    return f"{cores:.0%} of a core{crowding}"
