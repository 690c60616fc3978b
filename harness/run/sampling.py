"""Samples the nodes' processes during a run.

Samples are taken twice a second in the worlds `netns`, `docker` and `ssh`, so a process that lives for less
than that may be missed.

Rules
-----
1. Each node is sampled by a task of its own, so a node that does not respond delays no other, nor the run.
2. A node with so many threads that a sample is costly is sampled less often (`_CORE_SHARE_MAX`).
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from splitbrain.harness.records.finding_rules import FindingRules
from splitbrain.harness.store.samples import Sample, SampleRecord
from splitbrain.harness.worlds import InjectionError
from splitbrain.harness.worlds.cluster import SamplingCluster
from splitbrain.harness.worlds.fast_loop import convert_real_to_loop_seconds

INTERVAL_SECONDS = 0.5
_CORE_SHARE_MAX = 0.006
"""The share of a core that a node's init may spend on samples."""


class Sampler:
    """The collector of a run's samples."""

    def __init__(self, cluster: SamplingCluster, now_ns: Callable[[], int], rules: FindingRules) -> None:
        """Begin to sample. `now_ns` is the history's clock."""
        self._now_ns, self._rules = now_ns, rules
        self._final_phase: float | None = None
        self._samples: dict[str, list[Sample]] = {node: [] for node in cluster.list_sampled_nodes()}
        self._tasks = [asyncio.create_task(self._sample_node(cluster, node)) for node in self._samples]

    def on_phase(self, phase: str) -> None:
        if phase == "final" and self._final_phase is None:
            self._final_phase = self._now_ns() / 1e9

    def stop(self) -> SampleRecord:
        """End the sampling, and return the run's record."""
        for task in self._tasks:
            task.cancel()
        return self.build_record()

    def build_record(self) -> SampleRecord:
        rules = self._rules
        return SampleRecord(
            nodes=self._samples, final_phase=self._final_phase, fail=rules.fail, ignore=rules.ignore
        )

    async def _sample_node(self, cluster: SamplingCluster, node: str) -> None:
        previous: float | None = None
        while True:
            asked = self._now_ns() / 1e9
            try:
                usage = await cluster.measure_usage(node)
            except (InjectionError, OSError):  # the run reports a lost node
                usage = None
            now = self._now_ns() / 1e9
            if usage is not None and previous is not None:
                sample = Sample(
                    begin=round(previous, 3),
                    end=round(now, 3),
                    process=usage.process,
                    cores=round(usage.cores, 3),
                    waiting=None if usage.waiting is None else round(usage.waiting, 3),
                    threads=usage.threads,
                    descriptors=usage.descriptors,
                    accepted=usage.accepted,
                    delay=round(max(0.0, now - asked - usage.cost_seconds), 4),
                )
                self._samples[node].append(sample)
            previous = None if usage is None else now
            cost_seconds = 0.0 if usage is None else usage.cost_seconds
            pause = max(INTERVAL_SECONDS, cost_seconds / _CORE_SHARE_MAX)
            await asyncio.sleep(convert_real_to_loop_seconds(pause))
