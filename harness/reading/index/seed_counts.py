"""Counts the seeds that a night's simulated order has run."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator

from splitbrain.harness.store.night import OUT_OF_TIME, NightRecord


def describe_seed_counts(night: NightRecord) -> Iterator[str]:
    """Yield a sentence with the seeds of each workload and core, and one that names those without a seed."""
    counts: Counter[str] = Counter()
    for row in (entry for entry in night.entries if entry.stride):
        counts[row.workload] += row.tried * row.batch
    if seeded := [f"{name} {count:,}" for name, count in counts.most_common() if count]:
        yield f"Simulated seeds: {', '.join(seeded)}."
    late = {row.workload for row in night.entries if row.stride and row.reason_code == OUT_OF_TIME}
    if unseeded := [name for name, count in counts.items() if not count and name in late]:
        yield f"Not simulated within the budget: {', '.join(unseeded)}."
