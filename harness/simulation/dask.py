"""Distributes the seeds of a sweep over the workers of a Dask cluster.

Rules
-----
1. A worker gets a batch of seeds, and runs it in a subprocess, because a simulated world needs a whole
   process.
2. If a worker dies, the scheduler gives its batch to another worker. Each result is returned only once.
3. A seed that kills its process counts as a failure, and the remaining seeds still run.
"""

from __future__ import annotations

import os
import subprocess
import sys
import time
from collections.abc import Generator, Iterator
from itertools import islice
from typing import Any

import msgspec

from splitbrain.harness.simulation.seeds import SeedResult, SweepPlan, make_worker_death_result, run_seed
from splitbrain.harness.workers import dask

_BATCH_SIZE = 16
"""The batch size: large enough to amortize a process start, and small enough that a lost batch costs
little."""


class SeedBatch(msgspec.Struct):
    """A batch of seeds for one worker."""

    plan: SweepPlan
    work: list[tuple[str, int]]
    """The (workload, seed) pairs to run."""
    seconds: float | None = None
    """The time after which the remaining pairs are dropped."""


def run_seeds_on_cluster(
    address: str, plan: SweepPlan, work: Iterator[tuple[str, int]], deadline: float | None = None
) -> Generator[SeedResult]:
    """Simulate each (workload, seed) pair in `work` on the Dask cluster at `address`.

    Yield the results as they arrive. No seed starts after `deadline`, a reading of `time.monotonic`.
    Raises `dask.DaskClusterUnavailable`.
    """
    client = dask.connect(address)
    try:
        from distributed import as_completed

        results: Any = as_completed(loop=client.loop)  # type: ignore[no-untyped-call]
        waiting = 0
        batches_per_thread = 2 if deadline is None else 1  # a batch's time must not pass in a queue
        while True:
            while waiting < batches_per_thread * dask.count_worker_threads(client) and (
                batch := [*islice(work, _BATCH_SIZE)]
            ):
                seconds = None if deadline is None else deadline - time.monotonic()
                results.add(
                    client.submit(
                        _run_batch, msgspec.json.encode(SeedBatch(plan, batch, seconds)), pure=False
                    )
                )
                waiting += 1
            if not waiting:
                return
            yield from msgspec.json.decode(next(results).result(), type=list[SeedResult])
            waiting -= 1
    finally:
        client.close()


# --- On the worker's machine -------------------------------------------------------------------------------


def _run_batch(encoded: bytes) -> bytes:
    """Simulate the seeds of a JSON-encoded `SeedBatch` in a subprocess, and return the results as JSON.

    If the subprocess dies, its current seed counts as failed, and a new subprocess runs the rest.
    """
    batch = msgspec.json.decode(encoded, type=SeedBatch)
    done: list[SeedResult] = []
    received = time.monotonic()
    while left := batch.work[len(done) :]:
        began = time.monotonic()
        seconds = None if batch.seconds is None else batch.seconds - (began - received)
        process = subprocess.run(
            [sys.executable, "-P", "-m", "splitbrain.harness.simulation.dask"],
            input=msgspec.json.encode(SeedBatch(batch.plan, left, seconds)),
            capture_output=True,
            env=os.environ | {"PYTHONPATH": os.pathsep.join(filter(None, sys.path))},
            check=False,
        )
        complete_lines = process.stdout.rpartition(b"\n")[0]
        done += [msgspec.json.decode(line, type=SeedResult) for line in complete_lines.splitlines()]
        if process.returncode != 0:
            last_error = process.stderr.decode(errors="replace").splitlines()[-1:] or [
                "the process printed no error"
            ]
            done.append(
                make_worker_death_result(*batch.work[len(done)], last_error[0], time.monotonic() - began)
            )
        elif seconds is not None:
            break
    return msgspec.json.encode(done)


def _main() -> None:
    output = os.fdopen(os.dup(1), "wb")
    os.dup2(2, 1)
    batch = msgspec.json.decode(sys.stdin.buffer.read(), type=SeedBatch)
    began = time.monotonic()
    for workload, seed in batch.work:
        if batch.seconds is not None and time.monotonic() - began >= batch.seconds:
            break
        output.write(msgspec.json.encode(run_seed(batch.plan, workload, seed)) + b"\n")
        output.flush()


if __name__ == "__main__":
    _main()
