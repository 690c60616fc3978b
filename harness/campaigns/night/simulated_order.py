"""The order of proconsul's simulated runs, which the built-in night and `splitbrain sweep --order` share.

Rules
-----
1. The order deals seeds to rows, which are entries of the night: the simulators of the bare cores, the
   claims' commands, each workload, and the quick seeds of the main job. A claim gets one seed.
2. Every row gets a seed before any gets a second. After that, the rows share the time by their
   `sweep_weight` (stride scheduling).
3. A seed's cost is a constant and not measured, so every machine has the same order.
4. A hash of the row chooses its range of seeds, because equal seeds would draw equal settings and faults.
"""

from __future__ import annotations

import heapq
import zlib
from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from splitbrain.harness.assembly import find_workload
from splitbrain.harness.options import RunOptions, rerun
from splitbrain.harness.simulation.cores import CORES, CoreBatch
from splitbrain.harness.simulation.seeds import SweepPlan
from splitbrain.harness.simulation.stored_run import build_core_record
from splitbrain.harness.simulation.sweep import get_sweep_weights
from splitbrain.harness.store import TestRecord, format_current_time
from splitbrain.harness.store.night import EntryRecord

MIXTURE = "swarm"
"""The nemesis of a workload's row. Some of its seeds draw a named plan instead."""
QUICK_NEMESES = ("partition", "kill")
"""The nemeses of the rows of quick seeds (`harness.simulation.quick`)."""
ROW_SEEDS = 100_000
"""The seeds of a row: more than a night can run."""
GATE_RUNS, GATE_SEED = 52, 1
"""The start of the order that CI runs for each change, and the `--seed` of the night that begins with it."""
_QUICK_SECONDS, _QUICK_WEIGHT = 1.0, 3.0
"""The quick rows together get about a third of the time."""
_USUAL_SECONDS = 2.5
_COSTLY_SECONDS = {
    "agent": 12,
    "failover": 7,
    "coordinates": 6,
    "services": 5,
    "lock": 5,
    "mutex": 5,
    "gossip": 4,
    "model": 4,
}
"""The rough processor time of a seed, from a few runs. An error only shifts the workloads' shares."""
_RATE_MAX = 100.0
"""Higher rates would take half of the time for a fifth of the faults."""
_SLOW_SECONDS, _SLOW_RATE_MAX = 30.0, 15.0
"""A longer workload waits for timers, and a high rate only repeats its reads."""


def make_row(entry: EntryRecord, seeds: int) -> EntryRecord:
    """Return a simulated entry as a row with this many seeds. Its own `seed` shifts their range.

    Raises ValueError if the workload's `sweep_weight` is not positive.
    """
    if core := CORES.get(entry.workload):
        entry, seconds, weight = replace(entry, batch=core.batch), core.seconds, core.sweep_weight
    elif _is_quick(entry, seeds):
        seconds, weight = _QUICK_SECONDS, _QUICK_WEIGHT
    else:
        seconds = _COSTLY_SECONDS.get(entry.workload, _USUAL_SECONDS)
        weight = get_sweep_weights(SweepPlan(workloads=(entry.workload,)))[entry.workload]
    name = " ".join(word for word in entry.key if not word.startswith("--bug="))
    offset = zlib.crc32(name.encode()) % 1000 * ROW_SEEDS
    stride = max(round(seconds / weight, 3), 0.001)  # an entry without a stride is no row
    return replace(entry, seed=entry.seed + offset, seeds=seeds, stride=stride)


def _is_quick(row: EntryRecord, seeds: int) -> bool:
    return row.nemesis in QUICK_NEMESES and seeds > 1  # a claim may have such a nemesis too


def deal_seeds(rows: Sequence[EntryRecord]) -> Iterator[tuple[int, int]]:
    """Yield the order, as the index of a row and a seed."""

    def list_turns(number: int, row: EntryRecord) -> Iterator[tuple[float, int, int]]:
        return ((tried * row.stride, number, row.seed + tried) for tried in range(row.seeds))

    return (turn[1:] for turn in heapq.merge(*map(list_turns, range(len(rows)), rows)))


def build_sweep_plan(entry: EntryRecord, options: RunOptions) -> SweepPlan:
    """Return the plan of the seeds of a simulated entry, whether it is a row or not."""
    if entry.workload in CORES:
        return SweepPlan(workloads=(entry.workload,), system=entry.system, bug=options.bug)
    plan = SweepPlan.from_options(options, [entry.workload])
    if not entry.stride:
        return plan
    if _is_quick(entry, entry.seeds):
        return replace(plan, is_quick=True)
    rate_max = _SLOW_RATE_MAX if find_workload(entry.workload).time_limit > _SLOW_SECONDS else _RATE_MAX
    return replace(plan, rate_max=rate_max, retries_longer=True, draws_plans=entry.nemesis == MIXTURE)


def build_seed_record(
    entry: EntryRecord, plan: SweepPlan, seed: int, swept: TestRecord | None = None
) -> TestRecord:
    """Describe the run of one of an entry's seeds for the store. `swept` has its options, if it has run."""
    if core := CORES.get(entry.workload):
        batch = CoreBatch(entry.workload, seed * core.batch, core.batch, plan.bug)
        return replace(build_core_record(plan, batch, seed), fallback=entry.fallback)
    record = swept or plan.build_test_record(entry.workload, seed)
    command = rerun.build_rerun_command(record)
    return replace(record, started=format_current_time(), command=command, fallback=entry.fallback)
