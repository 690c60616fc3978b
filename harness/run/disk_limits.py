"""Reports how the nodes' disks have differed from ordinary ones."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from splitbrain.harness.reading.judge.refusals import REFUSED_CALL
from splitbrain.harness.run.problems import Problems
from splitbrain.harness.worlds import Cluster, InjectionError
from splitbrain.harness.worlds.cluster import ClusterWithDiskLimits, DiskLimits

_TIMEOUT_SECONDS = 10.0
UNSEEN_SYNCS = (
    "`sync` and `syncfs`: seeing them needs a seccomp listener, and Linux 5.19 on x86-64 or aarch64. "
    "A system that relies on them loses more data in a power cut here than on a real disk."
)
_UNSEEN_SYNC_RANGES = (
    "The range of `msync`: a file was changed through both `write` and `mmap`, and the harness's disk cannot "
    "tell `msync` from `fdatasync`. A real power cut can also lose the writes outside that range."
)


async def report_disk_limits(
    cluster: Cluster, problems: Problems, now: Callable[[], int] | None, speed: int
) -> None:
    """Add a note for each limit. `now` is the history's clock, or None if the set-up has failed."""
    seconds = None if now is None else now() / 1e9
    if not isinstance(cluster, ClusterWithDiskLimits):
        return
    disks = await asyncio.gather(*(_read_limits(cluster, node) for node in cluster.nodes))
    for node, disk in zip(cluster.nodes, disks, strict=True):
        for call, age in disk.refused.items():
            message = f"What {node} does if {call} succeeds, because the harness's disk refused that call."
            at = None if seconds is None else seconds - age * speed
            problems.add("untested", message, at, code=REFUSED_CALL, node=node, detail=call)
    if not all(disk.sees_syncs for disk in disks):
        problems.add("untested", UNSEEN_SYNCS, code="unseen-syncs")
    if not all(disk.sees_sync_ranges for disk in disks):
        problems.add("untested", _UNSEEN_SYNC_RANGES, code="unseen-sync-ranges")


async def _read_limits(cluster: ClusterWithDiskLimits, node: str) -> DiskLimits:
    try:
        return await asyncio.wait_for(cluster.read_disk_limits(node), _TIMEOUT_SECONDS)
    except (InjectionError, OSError):  # a lost node has its own problem
        return DiskLimits({})
