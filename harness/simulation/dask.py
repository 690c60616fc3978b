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
from collections.abc import Iterator
from itertools import islice
from typing import Any

import msgspec

from splitbrain.harness.simulation.seeds import Plan, Seed, died, run_seed
from splitbrain.harness.workers import dask

_SEEDS_AT_ONCE = 16
"""The batch size: large enough to amortize a process start, and small enough that a lost batch costs
little."""


class Share(msgspec.Struct):
    """A batch of seeds for one worker."""

    plan: Plan
    work: list[tuple[str, int]]
    """The (workload, seed) pairs to run."""


def run_all(address: str, plan: Plan, work: Iterator[tuple[str, int]]) -> Iterator[Seed]:
    """Run all seeds on the cluster, and yield each result as it arrives. Raises `dask.NoCluster`."""
    client = dask.connect(address)
    try:
        from distributed import as_completed

        results: Any = as_completed(loop=client.loop)  # type: ignore[no-untyped-call]
        waiting = 0
        while True:
            while waiting < 2 * dask.threads(client) and (share := [*islice(work, _SEEDS_AT_ONCE)]):
                results.add(client.submit(_do, msgspec.json.encode(Share(plan, share)), pure=False))
                waiting += 1
            if not waiting:
                return
            yield from msgspec.json.decode(next(results).result(), type=list[Seed])
            waiting -= 1
    finally:
        client.close()


# --- On the worker's machine -------------------------------------------------------------------------------


def _do(asked: bytes) -> bytes:
    """Run an encoded batch in subprocesses, and return the encoded results."""
    share = msgspec.json.decode(asked, type=Share)
    done: list[Seed] = []
    while left := share.work[len(done) :]:
        began = time.monotonic()
        process = subprocess.run(
            [sys.executable, "-P", "-m", "splitbrain.harness.simulation.dask"],
            input=msgspec.json.encode(Share(share.plan, left)),
            capture_output=True,
            env=os.environ | {"PYTHONPATH": os.pathsep.join(filter(None, sys.path))},
            check=False,
        )
        whole = process.stdout.rpartition(b"\n")[0]
        done += [msgspec.json.decode(line, type=Seed) for line in whole.splitlines()]
        if process.returncode != 0:
            said = process.stderr.decode(errors="replace").splitlines()[-1:] or [
                "the process printed no error"
            ]
            done.append(died(*share.work[len(done)], said[0], time.monotonic() - began))
    return msgspec.json.encode(done)


def _main() -> None:
    told = os.fdopen(os.dup(1), "wb")
    os.dup2(2, 1)
    share = msgspec.json.decode(sys.stdin.buffer.read(), type=Share)
    for workload, seed in share.work:
        told.write(msgspec.json.encode(run_seed(share.plan, workload, seed)) + b"\n")
        told.flush()


if __name__ == "__main__":
    _main()
